//! HTTP headers of remote-write requests, and the names that are reserved.

use http::{HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

/// Headers that the protocol or the HTTP connection sets. Settings cannot change them.
///
/// See <https://prometheus.io/docs/specs/prw/remote_write_spec/#protocol> and
/// <https://www.rfc-editor.org/rfc/rfc9110#section-7.6.1>.
pub const RESERVED_HEADERS: [&str; 16] = [
    "accept-encoding",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "x-prometheus-remote-write-version",
];

/// Values of one header. Each is sent as a separate header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HttpHeader {
    /// Values that may be shown.
    pub values: Vec<String>,
    /// Secret values.
    pub secrets: Vec<Secret>,
    /// Files with secret values. They are read again when they change.
    pub files: Vec<String>,
}

/// Parses a header of remote-write requests.
///
/// # Errors
///
/// The reason why the header cannot be sent. It does not contain the value.
pub fn parse(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (name, value) = parse_any(name, value)?;
    if RESERVED_HEADERS.contains(&name.as_str()) {
        return Err("is set by the protocol and cannot be changed".to_owned());
    }
    Ok((name, value))
}

/// Parses a header without checking reserved names, for requests that may have any header, such as
/// those to a proxy.
///
/// # Errors
///
/// As [`parse`].
pub fn parse_any(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), String> {
    let parsed = HeaderName::try_from(name).map_err(|_| "is not a header name".to_owned())?;
    let mut value =
        HeaderValue::try_from(value).map_err(|_| "is not a valid header value".to_owned())?;
    value.set_sensitive(true);
    Ok((parsed, value))
}
