//! The values of headers with credentials, and the user agent.

use base64::Engine as _;
use http::HeaderValue;
use percent_encoding::percent_decode_str;

/// The value of the header `User-Agent`.
pub const USER_AGENT: &str = concat!("spanmill/", env!("CARGO_PKG_VERSION"));

/// Returns the value of the header `Authorization` for basic authentication.
pub fn basic_credentials(user: &str, password: &str) -> String {
    let pair = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
    format!("Basic {pair}")
}

/// Decodes the percent encoding of a URL's user name or password, or of a gRPC error.
pub fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Returns the value of a header that is never logged; `None` if the text is not allowed in one.
pub fn secret_header(text: String) -> Option<HeaderValue> {
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}
