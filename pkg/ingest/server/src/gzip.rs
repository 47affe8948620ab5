//! Compresses responses with gzip if the client accepts it.

use std::io::{self, Write};

use axum::response::{IntoResponse as _, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use tokio::task::spawn_blocking;

/// The value of `Content-Encoding` for a compressed response.
pub const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// The bytes that are compressed between two checkpoints.
const PIECE_BYTES: usize = 64 << 10;

/// Is [`text_response`] for a request that is not a job: writes the text on a thread for blocking tasks.
pub async fn text_page(
    headers: &HeaderMap,
    content_type: &'static str,
    write: impl FnOnce() -> String + Send + 'static,
) -> Response {
    let headers = headers.clone();
    let response = spawn_blocking(move || text_response(&headers, content_type, write())).await;
    response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

/// Responds with a long text, compressed if the client accepts that. Blocks, so call it in a job.
pub fn text_response(headers: &HeaderMap, content_type: &'static str, text: String) -> Response {
    let takes_gzip = is_accepted(headers);
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::VARY, "accept-encoding"),
    ];
    if !takes_gzip {
        return (headers, text).into_response();
    }
    match compress(&text) {
        Ok(body) => (headers, [(header::CONTENT_ENCODING, GZIP)], body).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Compresses at the fastest level: the text has similar lines, and shrinks to a tenth at that level as well.
fn compress(text: &str) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    for piece in text.as_bytes().chunks(PIECE_BYTES) {
        scheduler::checkpoint().map_err(io::Error::other)?;
        encoder.write_all(piece)?;
    }
    encoder.finish()
}

/// Whether the client of a request accepts gzip:
/// <https://www.rfc-editor.org/rfc/rfc9110#section-12.5.3>.
pub fn is_accepted(headers: &HeaderMap) -> bool {
    let mut any = false;
    for value in headers.get_all(header::ACCEPT_ENCODING) {
        for coding in value.to_str().unwrap_or_default().split(',') {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            let weight = weight.trim().strip_prefix("q=").unwrap_or("1");
            let is_wanted = weight.parse::<f32>().is_ok_and(|weight| weight > 0.0);
            match name.trim().to_ascii_lowercase().as_str() {
                // An explicit entry overrides `*`, wherever that is in the list.
                "gzip" | "x-gzip" => return is_wanted,
                "*" => any = is_wanted,
                _ => {}
            }
        }
    }
    any
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_accepted_if_the_header_says_so() {
        for (values, want) in [
            (&[] as &[&str], false),
            (&["gzip"], true),
            (&["deflate, GZIP;q=0.5"], true),
            (&["br", "x-gzip"], true),
            (&["identity"], false),
            (&["*"], true),
            (&["*, gzip;q=0"], false),
            (&["gzip; q=0.0, *"], false),
            (&["*;q=0"], false),
        ] {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(header::ACCEPT_ENCODING, value.parse().unwrap());
            }
            assert_eq!(is_accepted(&headers), want, "{values:?}");
        }
    }
}
