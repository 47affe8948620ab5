//! Validates remote-write destinations beyond what their types check. The rules depend on who wrote
//! the settings.

use url::Url;

use super::cloud::{AzureAdConfig, SigV4Config};
use super::headers;
use super::proxy::ip_address;
use super::tenant_header::ORG_ID;
use super::{Author, EndpointConfig, ExportProtocol, Temporality};

/// The reason why settings from the API cannot name files.
pub(super) const FILES_ONLY: &str = "files can only be named in configuration files";

/// Returns the problems of a list of destinations, as pairs of a key below the list and a message.
/// Does not read files.
pub fn validate_list(endpoints: &[EndpointConfig]) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    for (index, endpoint) in endpoints.iter().enumerate() {
        let own = endpoint.validate().into_iter();
        problems.extend(own.map(|(key, problem)| (format!("[{index}].{key}"), problem)));
        let same = |other: &EndpointConfig| other.name == endpoint.name;
        if !endpoint.name.is_empty() && endpoints.iter().take(index).any(same) {
            problems.push((
                format!("[{index}].name"),
                format!("{:?} is already the name of another entry", endpoint.name),
            ));
        }
    }
    problems
}

impl EndpointConfig {
    /// Returns the problems of a destination, as pairs of a key and a message. Does not read files
    /// or resolve names.
    ///
    /// The author decides which addresses and files are allowed.
    pub fn validate(&self) -> Vec<(String, String)> {
        let mut found = EndpointProblems(Vec::new());
        found.addresses(self);
        found.protocol(self);
        if self.remote_timeout.is_zero() {
            found.add("remote_timeout", "must be longer than 0s");
        }
        found.headers(self);
        if let Err(problem) = self.parsed_tenant_header() {
            found.add("tenant_header", problem);
        }
        found.authentication(self);
        found.proxy(self);
        for (key, problem) in self.queue_config.validate() {
            found.add(&format!("queue_config.{key}"), problem);
        }
        if let Some((key, problem)) = self.tls_config.problem() {
            found.add(&format!("tls_config.{key}"), problem);
        }
        for (index, rule) in self.write_relabel_configs.iter().enumerate() {
            if let Err(problem) = rule.compile() {
                found.add(&format!("write_relabel_configs[{index}]"), problem);
            }
        }
        if matches!(self.author, Author::Tenant(_)) {
            found.reject_host_resources(self);
        }
        found.0
    }

    /// Returns the parsed URL.
    ///
    /// # Errors
    ///
    /// The reason why it cannot be used. It does not contain the URL.
    pub fn parsed_url(&self) -> Result<Url, String> {
        if self.url.is_empty() {
            return Err("is required".to_owned());
        }
        self.usable_url(self.url.expose())
    }

    /// Returns the parsed URL of the proxy, if one is set.
    ///
    /// # Errors
    ///
    /// The reason why it cannot be used. It does not contain the URL.
    pub fn parsed_proxy_url(&self) -> Result<Option<Url>, String> {
        if self.proxy_url.is_empty() {
            return Ok(None);
        }
        self.usable_url(self.proxy_url.expose()).map(Some)
    }

    /// Parses a URL and checks that the author may use its address. The addresses of a host name
    /// are checked when connecting.
    ///
    /// # Errors
    ///
    /// The reason why it cannot be used. It does not contain the URL.
    pub fn usable_url(&self, text: &str) -> Result<Url, String> {
        let url: Url = text
            .parse()
            .map_err(|error| format!("is not a URL: {error}"))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(format!(
                "has the scheme {:?}; http and https are accepted",
                url.scheme()
            ));
        }
        if url.host_str().is_none_or(str::is_empty) {
            return Err("has no host".to_owned());
        }
        if let (Some(address), Some(allowed)) = (ip_address(&url), self.author.allowed_addresses())
            && !allowed.allows(address)
        {
            return Err(format!(
                "has the address {address}, which overrides may not reach; \
                 overrides.remote_write_allowed_addresses can allow it"
            ));
        }
        Ok(url)
    }
}

struct EndpointProblems(Vec<(String, String)>);

impl EndpointProblems {
    fn add(&mut self, key: &str, problem: impl Into<String>) {
        self.0.push((key.to_owned(), problem.into()));
    }

    fn addresses(&mut self, config: &EndpointConfig) {
        if let Err(problem) = config.parsed_url() {
            self.add("url", problem);
        }
        if let Err(problem) = config.parsed_proxy_url() {
            self.add("proxy_url", problem);
        }
    }

    fn protocol(&mut self, config: &EndpointConfig) {
        let (has_names, has_delta, is_grpc) = match config.protocol {
            ExportProtocol::RemoteWrite => (false, false, false),
            ExportProtocol::OtlpHttp => (true, true, false),
            ExportProtocol::OtlpGrpc => (true, true, true),
        };
        for (key, names) in [
            ("otlp_names.metrics", &config.otlp_names.metrics),
            ("otlp_names.attributes", &config.otlp_names.attributes),
        ] {
            let mut seen = std::collections::BTreeSet::new();
            if !has_names && !names.is_empty() {
                self.add(
                    key,
                    "has no effect on remote write; set protocol to otlp-http or otlp-grpc",
                );
            } else if names
                .values()
                .any(|name| name.is_empty() || name.len() > 255 || !seen.insert(name))
            {
                self.add(key, "the new names must differ, and have 1 to 255 bytes");
            }
        }
        if !has_delta && config.temporality == Temporality::Delta {
            self.add(
                "temporality",
                "remote write is always cumulative; set protocol to otlp-http or otlp-grpc",
            );
        }
        if !is_grpc {
            return;
        }
        if !config.enable_http2 {
            self.add(
                "enable_http2",
                "gRPC needs HTTP/2; remove this, or set protocol: otlp-http",
            );
        }
        let Ok(url) = config.parsed_url() else {
            return;
        };
        if url.path() != "/" || url.query().is_some() {
            self.add(
                "url",
                "has a path or query, which gRPC does not use; write it as http://host:4317, or \
                 set protocol: otlp-http",
            );
        }
        if url.scheme() == "http" && !config.proxy_url.is_empty() {
            self.add(
                "proxy_url",
                "gRPC passes a proxy only with TLS; use an https url, or set protocol: otlp-http",
            );
        }
    }

    fn headers(&mut self, config: &EndpointConfig) {
        for (name, value) in &config.headers {
            self.header(&format!("headers.{name}"), config, name, [value.expose()]);
        }
        for (name, header) in &config.http_headers {
            let key = format!("http_headers.{name}");
            let values = header.values.iter().map(String::as_str);
            let secrets = header.secrets.iter().map(settings::Secret::expose);
            // The content of files is checked when they are read. The empty value checks the
            // header's name.
            self.header(&key, config, name, values.chain(secrets).chain([""]));
            if config
                .headers
                .keys()
                .any(|other| other.eq_ignore_ascii_case(name))
            {
                self.add(&key, "is in headers as well; keep one");
            }
        }
    }

    /// Adds the first problem of a header and its values.
    fn header<'a>(
        &mut self,
        key: &str,
        config: &EndpointConfig,
        name: &str,
        values: impl IntoIterator<Item = &'a str>,
    ) {
        let problem = values
            .into_iter()
            .find_map(|value| headers::parse(name, value).err());
        if let Some(problem) = problem {
            self.add(key, problem);
        } else if name.eq_ignore_ascii_case("authorization") {
            self.add(key, "is set by basic_auth, authorization or bearer_token");
        } else if name.eq_ignore_ascii_case(ORG_ID.as_str())
            && matches!(config.author, Author::Tenant(_))
        {
            self.add(key, "selects a tenant, which tenants may not do");
        }
    }

    fn authentication(&mut self, config: &EndpointConfig) {
        let ways = [
            config.basic_auth.is_some(),
            config.authorization.is_some(),
            !config.bearer_token.is_empty() || !config.bearer_token_file.is_empty(),
            config.sigv4.is_some(),
            config.oauth2.is_some(),
            config.azuread.is_some(),
            config.google_iam.is_some(),
        ];
        if ways.iter().filter(|way| **way).count() > 1 {
            self.add(
                "authorization",
                "only one of basic_auth, authorization, bearer_token, sigv4, oauth2, azuread and \
                 google_iam can be set",
            );
        }
        let sigv4 = config.sigv4.as_ref().map(SigV4Config::problems);
        for (key, problem) in sigv4.unwrap_or_default() {
            self.add(&format!("sigv4.{key}"), problem);
        }
        let oauth2 = config.oauth2.as_ref();
        let oauth2 = oauth2.map(|oauth2| oauth2.problems(&config.author));
        self.0.extend(oauth2.unwrap_or_default());
        let azure = config.azuread.as_ref().map(AzureAdConfig::problems);
        for (key, problem) in azure.unwrap_or_default() {
            self.add(&format!("azuread.{key}"), problem);
        }
    }

    /// Checks the combination of proxy settings. See
    /// <https://prometheus.io/docs/prometheus/latest/configuration/configuration/#http_config>.
    fn proxy(&mut self, config: &EndpointConfig) {
        let by_url = !config.proxy_url.is_empty();
        if config.proxy_from_environment && by_url {
            self.add(
                "proxy_url",
                "proxy_from_environment is set as well; keep one",
            );
        }
        if !config.no_proxy.is_empty() && !by_url {
            self.add("no_proxy", "needs proxy_url");
        }
        if !config.proxy_connect_header.is_empty() && !by_url && !config.proxy_from_environment {
            self.add(
                "proxy_connect_header",
                "needs proxy_url or proxy_from_environment",
            );
        }
        for (name, values) in &config.proxy_connect_header {
            let problem = values
                .iter()
                .find_map(|value| headers::parse_any(name, value.expose()).err());
            if let Some(problem) = problem {
                self.add(&format!("proxy_connect_header.{name}"), problem);
            }
        }
    }

    /// Rejects settings that use files, environment variables or credentials of this host. Tenants
    /// may not use them.
    fn reject_host_resources(&mut self, config: &EndpointConfig) {
        let tls = &config.tls_config;
        let basic = config.basic_auth.clone().unwrap_or_default();
        let authorization = config.authorization.clone().unwrap_or_default();
        for (key, file) in [
            ("bearer_token_file", &config.bearer_token_file),
            ("basic_auth.username_file", &basic.username_file),
            ("basic_auth.password_file", &basic.password_file),
            (
                "authorization.credentials_file",
                &authorization.credentials_file,
            ),
            ("tls_config.ca_file", &tls.ca_file),
            ("tls_config.cert_file", &tls.cert_file),
            ("tls_config.key_file", &tls.key_file),
        ] {
            if !file.is_empty() {
                self.add(key, FILES_ONLY);
            }
        }
        for (name, header) in &config.http_headers {
            if !header.files.is_empty() {
                let key = format!("http_headers.{name}.files");
                self.add(&key, FILES_ONLY);
            }
        }
        if config.proxy_from_environment {
            self.add(
                "proxy_from_environment",
                "tenants may not use the environment of this process",
            );
        }
        let sigv4 = config.sigv4.as_ref();
        let azure = config.azuread.as_ref();
        for (key, is_of_this_host) in [
            (
                "sigv4.access_key",
                sigv4.is_some_and(|of| of.access_key.is_empty() || !of.profile.is_empty()),
            ),
            ("azuread.oauth", azure.is_some_and(|of| of.oauth.is_none())),
            ("google_iam", config.google_iam.is_some()),
        ] {
            if is_of_this_host {
                self.add(
                    key,
                    "tenants may not use the credentials of this host; set the tenant's own",
                );
            }
        }
    }
}
