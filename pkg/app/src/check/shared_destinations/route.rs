//! The parts of a request by which a destination can choose a tenant.

use std::collections::BTreeMap;

use http::{HeaderName, header};
use overrides::EndpointConfig;
use tenant_config::remote_write::ExportProtocol;
use tenant_config::remote_write::cloud::{AzureAdConfig, GoogleIamConfig, SigV4Config};
use tenant_config::remote_write::oauth2::OAuth2Config;

use super::Writer;

/// The headers and credentials of a tenant's requests. The name of a file stands for its content.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Route<'a> {
    /// Values by name in lower case.
    headers: BTreeMap<String, Vec<&'a str>>,
    certificate: [&'a str; 2],
    /// `None` if a header replaces them.
    credentials: Option<Credentials<'a>>,
}

#[derive(PartialEq, Eq, Hash)]
struct Credentials<'a> {
    /// The parts of a login or a token, which several settings can give.
    texts: Vec<String>,
    oauth2: Option<&'a OAuth2Config>,
    sigv4: Option<&'a SigV4Config>,
    azuread: Option<&'a AzureAdConfig>,
    google_iam: Option<&'a GoogleIamConfig>,
}

impl<'a> Route<'a> {
    /// Returns the route of a writer. `id_header` gets the tenant's id, unless a setting has it.
    pub(super) fn of(writer: Writer<'a>, id_header: Option<HeaderName>) -> Self {
        let Writer { tenant, endpoint } = writer;
        let mut headers = BTreeMap::new();
        for (name, value) in &endpoint.headers {
            headers.insert(name.to_ascii_lowercase(), vec![value.expose()]);
        }
        for (name, given) in &endpoint.http_headers {
            let values = headers.entry(name.to_ascii_lowercase()).or_default();
            values.extend(given.values.iter().chain(&given.files).map(String::as_str));
            values.extend(given.secrets.iter().map(settings::Secret::expose));
        }
        headers.retain(|_, values| !values.is_empty());
        for (name, value) in &tenant.config.remote_write_headers {
            headers.insert(name.to_ascii_lowercase(), vec![value.expose()]);
        }
        if let Some(name) = id_header {
            headers.entry(name.to_string()).or_insert(vec![&tenant.id]);
        }
        let is_replaced = headers.contains_key(header::AUTHORIZATION.as_str());
        Self {
            headers,
            certificate: [&endpoint.tls_config.cert, &endpoint.tls_config.cert_file],
            credentials: (!is_replaced).then(|| Credentials::of(endpoint)),
        }
    }

    pub(super) fn has_header(&self, name: &HeaderName) -> bool {
        self.headers.contains_key(name.as_str())
    }
}

impl<'a> Credentials<'a> {
    fn of(endpoint: &'a EndpointConfig) -> Self {
        let url = endpoint.parsed_url();
        let mut texts = vec![endpoint.bearer_token.expose(), &endpoint.bearer_token_file];
        if let Ok(url) = &url {
            texts.extend([url.username(), url.password().unwrap_or_default()]);
        }
        if let Some(basic) = &endpoint.basic_auth {
            texts.extend([basic.username.as_str(), &basic.username_file]);
            texts.extend([basic.password.expose(), &basic.password_file]);
        }
        if let Some(given) = &endpoint.authorization {
            texts.extend([given.credentials.expose(), &given.credentials_file]);
        }
        texts.retain(|text| !text.is_empty());
        Self {
            texts: texts.into_iter().map(str::to_owned).collect(),
            oauth2: endpoint.oauth2.as_ref(),
            sigv4: endpoint.sigv4.as_ref(),
            azuread: endpoint.azuread.as_ref(),
            google_iam: endpoint.google_iam.as_ref(),
        }
    }
}

/// Returns a destination's URL without its login, in one spelling.
pub(super) fn address(endpoint: &EndpointConfig) -> Option<String> {
    let url = endpoint.parsed_url().ok()?;
    let path = match url.path().trim_end_matches('/') {
        "" if endpoint.protocol == ExportProtocol::OtlpHttp => "/v1/metrics",
        path => path,
    };
    let origin = url.origin().ascii_serialization();
    Some(format!(
        "{origin}{path}?{}",
        url.query().unwrap_or_default()
    ))
}
