//! Selects the proxy for requests to a destination.

use http::{HeaderMap, HeaderValue, header};
use reqwest::{Proxy, Url};
use tenant_config::remote_write::EndpointConfig;
use tenant_config::remote_write::headers::parse_any;
use tenant_config::remote_write::proxy::{NoProxy, is_loopback};

use crate::environment::Environment;
use crate::error::SetupError;
use crate::headers::{USER_AGENT, basic_credentials, decoded, secret_header};

/// Returns the URL of the proxy for requests to `url`; `None` if they are sent directly.
///
/// # Errors
///
/// A proxy that cannot be used.
pub(super) fn url_for(
    url: &Url,
    config: &EndpointConfig,
    environment: &Environment,
) -> Result<Option<Url>, SetupError> {
    if !config.proxy_from_environment {
        // As in Prometheus, loopback addresses bypass the proxy only if `no_proxy` is set.
        let direct = !config.no_proxy.is_empty()
            && (is_loopback(url) || NoProxy::parse(&config.no_proxy).covers(url));
        let proxy = config.parsed_proxy_url();
        let proxy = proxy.map_err(|problem| SetupError::invalid("proxy_url", problem))?;
        return Ok(proxy.filter(|_| !direct));
    }
    if is_loopback(url) {
        return Ok(None);
    }
    let either_case = |name: &str| {
        let lower_case = || environment.get(&name.to_lowercase());
        environment.get(name).or_else(lower_case)
    };
    let name = match url.scheme() {
        "https" => "HTTPS_PROXY",
        _ => "HTTP_PROXY",
    };
    let no_proxy = NoProxy::parse(either_case("NO_PROXY").unwrap_or_default());
    let Some(text) = either_case(name).filter(|_| !no_proxy.covers(url)) else {
        return Ok(None);
    };
    // Other programs accept a host and a port without a scheme, too.
    let text = match text.contains("://") {
        true => text.to_owned(),
        false => format!("http://{text}"),
    };
    let proxy = config.usable_url(&text);
    proxy.map(Some).map_err(|problem| {
        SetupError::invalid("proxy_from_environment", format!("{name} {problem}"))
    })
}

/// Returns reqwest's settings for a proxy.
///
/// # Errors
///
/// A proxy or a header for it that cannot be used.
pub(super) fn through(
    mut proxy: Url,
    url: &Url,
    config: &EndpointConfig,
) -> Result<Proxy, SetupError> {
    let (user, password) = (
        decoded(proxy.username()),
        decoded(proxy.password().unwrap_or_default()),
    );
    // The user name and password are sent as a header, and must not appear in the text of an error.
    let _ = proxy.set_username("");
    let _ = proxy.set_password(None);
    // Requests to the proxy name the destination's path, never one of the proxy.
    proxy.set_path("");
    proxy.set_query(None);
    proxy.set_fragment(None);
    let mut through = Proxy::all(proxy).map_err(|source| SetupError::Client { source })?;
    if !user.is_empty() || !password.is_empty() {
        let value = secret_header(basic_credentials(&user, &password)).ok_or_else(|| {
            let problem = "has credentials with characters that are not allowed in a header";
            SetupError::invalid("proxy_url", problem)
        })?;
        through = through.custom_http_auth(value);
    }
    // Only for tunnels, which HTTPS needs: without one the proxy would forward them to the
    // destination.
    if url.scheme() == "https" {
        through = through.headers(connect_headers(config)?);
    }
    Ok(through)
}

fn connect_headers(config: &EndpointConfig) -> Result<HeaderMap, SetupError> {
    let mut headers = HeaderMap::new();
    for (name, values) in &config.proxy_connect_header {
        for value in values {
            let (name, value) = parse_any(name, value.expose()).map_err(|problem| {
                SetupError::invalid(format!("proxy_connect_header.{name}"), problem)
            })?;
            headers.append(name, value);
        }
    }
    let agent = HeaderValue::from_static(USER_AGENT);
    headers.entry(header::USER_AGENT).or_insert(agent);
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn config(document: Value) -> EndpointConfig {
        serde_json::from_value(document).unwrap()
    }

    #[test]
    fn proxy_is_read_from_the_environment_if_that_is_configured() {
        let environment = Environment::from([
            ("HTTP_PROXY", "http://upper:1"),
            ("http_proxy", "http://lower:1"),
            ("https_proxy", "secure:2"),
            ("NO_PROXY", "direct.example,10.0.0.0/8"),
        ]);
        for (url, settings, want) in [
            ("http://a/", json!({}), None),
            (
                "http://a/",
                json!({"proxy_from_environment": true}),
                Some("http://upper:1/"),
            ),
            (
                "https://a/",
                json!({"proxy_from_environment": true}),
                Some("http://secure:2/"),
            ),
            (
                "https://direct.example/",
                json!({"proxy_from_environment": true}),
                None,
            ),
            (
                "http://localhost:9009/",
                json!({"proxy_from_environment": true}),
                None,
            ),
            (
                "https://127.0.0.2/",
                json!({"proxy_from_environment": true}),
                None,
            ),
            (
                "http://[::1]/",
                json!({"proxy_url": "http://p", "no_proxy": "a"}),
                None,
            ),
            (
                "http://localhost/",
                json!({"proxy_url": "http://p"}),
                Some("http://p/"),
            ),
            (
                "http://10.1.1.1/",
                json!({"proxy_from_environment": true}),
                None,
            ),
            (
                "https://a/",
                json!({"proxy_url": "https://p"}),
                Some("https://p/"),
            ),
            (
                "http://direct.example/",
                json!({"proxy_url": "http://p"}),
                Some("http://p/"),
            ),
            (
                "http://b.a/",
                json!({"proxy_url": "http://p", "no_proxy": "a"}),
                None,
            ),
        ] {
            let mut document = settings.clone();
            document["url"] = json!(url);
            let proxy = url_for(&url.parse().unwrap(), &config(document), &environment).unwrap();
            assert_eq!(proxy.as_ref().map(Url::as_str), want, "{url} {settings}");
        }
        let unusable = Environment::from([("HTTP_PROXY", "socks5://p")]);
        let config = config(json!({"url": "http://a", "proxy_from_environment": true}));
        let error = url_for(&"http://a".parse().unwrap(), &config, &unusable).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("proxy_from_environment: HTTP_PROXY has the scheme")
        );
    }
}
