//! Removes secrets from responses that repeat parts of the request, before they are logged or shown.
//!
//! AWS sends such responses: if a signature does not match, the text has the request as it should
//! have been signed, session token included.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};

/// The header with the session token of temporary AWS credentials.
const SECURITY_TOKEN: &str = "x-amz-security-token";

/// The starts of the names of headers that have no secrets. Any other header can have an API key.
const PUBLIC_HEADERS: [&str; 9] = [
    "accept",
    "content-",
    "grpc-",
    "host",
    "user-agent",
    "x-amz-content-",
    "x-amz-date",
    "x-prometheus-",
    "x-scope-orgid",
];

/// Form fields of requests to token endpoints that are secrets.
const FORM_FIELDS: [&str; 4] = [
    "assertion",
    "client_assertion",
    "client_secret",
    "refresh_token",
];

/// The length in bytes from which a secret is replaced. A shorter one may be an ordinary word of
/// the response.
const MIN_BYTES: usize = 8;

/// The secrets that a request was sent with.
#[derive(Debug, Default)]
pub struct SentSecrets {
    headers: Vec<HeaderValue>,
    /// Values of a form or a query, tokens in a path, and passwords.
    form: Vec<String>,
}

impl SentSecrets {
    /// Remembers the secrets in the headers of a request.
    pub(crate) fn of_headers(headers: &HeaderMap) -> Self {
        let values = [
            headers.get(header::AUTHORIZATION),
            headers.get(SECURITY_TOKEN),
        ];
        Self {
            headers: values.into_iter().flatten().cloned().collect(),
            form: Vec::new(),
        }
    }

    /// Remembers the secrets in a request with samples: headers, parts of the URL and the password.
    pub fn of_write(url: &reqwest::Url, headers: &HeaderMap) -> Self {
        let is_public =
            |name: &str| name == "te" || PUBLIC_HEADERS.iter().any(|start| name.starts_with(start));
        let private = headers.iter().filter(|(name, _)| !is_public(name.as_str()));
        let encoded = url.query().map(str::to_owned).into_iter();
        let decoded = url.query_pairs().map(|(_, value)| value.into_owned());
        Self {
            headers: private.map(|(_, value)| value.clone()).collect(),
            form: encoded
                .chain(decoded)
                .chain(path_tokens(url))
                .chain(basic_password(headers))
                .collect(),
        }
    }

    /// Remembers the secrets in a request to a token endpoint, whose body is a form.
    pub(crate) fn of_request(request: &reqwest::Request) -> Self {
        let form = request.body().and_then(reqwest::Body::as_bytes);
        let fields = form_urlencoded::parse(form.unwrap_or_default());
        let secrets = fields.filter(|(name, _)| FORM_FIELDS.contains(&&**name));
        Self {
            form: secrets.map(|(_, value)| value.into_owned()).collect(),
            ..Self::of_headers(request.headers())
        }
    }

    fn secrets(&self) -> impl Iterator<Item = &str> {
        let headers = self.headers.iter().filter_map(|value| value.to_str().ok());
        // The secret follows the scheme, as in `Bearer ...`.
        let headers = headers.filter_map(|value| value.split_whitespace().last());
        let secrets = headers.chain(self.form.iter().map(String::as_str));
        secrets.filter(|secret| secret.len() >= MIN_BYTES)
    }

    /// Overwrites the secrets in a protobuf message, whose length must not change.
    pub fn overwrite_in(&self, message: &mut [u8]) {
        for secret in self.secrets() {
            for start in 0..message.len() {
                let part = message.get_mut(start..start + secret.len());
                if let Some(part) = part.filter(|part| *part == secret.as_bytes()) {
                    part.fill(b'*');
                }
            }
        }
    }

    /// Replaces the secrets in the body of a response.
    pub fn remove_from(&self, body: &mut Vec<u8>) {
        for secret in self.secrets() {
            let replaced = {
                let text = String::from_utf8_lossy(body);
                text.contains(secret)
                    .then(|| text.replace(secret, "[redacted]"))
            };
            if let Some(replaced) = replaced {
                *body = replaced.into_bytes();
            }
        }
    }
}

/// Returns the segments of a path that may be tokens. Plain words and the name of the gRPC service
/// stay, because they explain a 404.
fn path_tokens(url: &reqwest::Url) -> impl Iterator<Item = String> {
    let may_be_token = |segment: &&str| {
        !segment.starts_with("opentelemetry.")
            && segment.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase())
    };
    url.path()
        .split('/')
        .filter(may_be_token)
        .map(str::to_owned)
}

fn basic_password(headers: &HeaderMap) -> Option<String> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let pair = STANDARD.decode(value.strip_prefix("Basic ")?).ok()?;
    Some(str::from_utf8(&pair).ok()?.split_once(':')?.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_in_a_repeated_path_is_removed() {
        let url = "http://destination.invalid/prometheus/f3a9c1d07b/v1/push"
            .parse()
            .unwrap();
        let mut body = b"Cannot POST /prometheus/f3a9c1d07b/v1/push".to_vec();
        SentSecrets::of_write(&url, &HeaderMap::new()).remove_from(&mut body);
        assert_eq!(body, b"Cannot POST /prometheus/[redacted]/v1/push");
    }
}
