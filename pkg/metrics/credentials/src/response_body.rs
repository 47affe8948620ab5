//! Bounds on the bodies of responses: how much is read, and how much is logged.

/// The most bytes of a response that are read. With more, the connection is closed.
///
/// Destinations respond with a line or two, and issuers with a token.
pub const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The most characters of a response that are logged.
const MAX_LOGGED_CHARACTERS: usize = 1024;

/// Reads the body of a response into `body`, up to [`MAX_RESPONSE_BYTES`]. Cancel-safe.
///
/// # Errors
///
/// The connection ended before the body did.
pub async fn read_capped(
    response: &mut reqwest::Response,
    body: &mut Vec<u8>,
) -> reqwest::Result<()> {
    while body.len() < MAX_RESPONSE_BYTES
        && let Some(chunk) = response.chunk().await?
    {
        let room = MAX_RESPONSE_BYTES - body.len();
        body.extend_from_slice(chunk.get(..room).unwrap_or(&chunk));
    }
    Ok(())
}

/// Returns the beginning of a response on one line, without control characters.
pub fn printable(response: &str) -> String {
    response
        .trim()
        .chars()
        .take(MAX_LOGGED_CHARACTERS)
        .map(|c| if c.is_control() { ' ' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_logged_on_one_short_line() {
        let response = format!("  bad\nlabel \u{1b}[31m{}", "x".repeat(2000));
        let shown = printable(&response);
        assert!(shown.starts_with("bad label  [31mxxx"), "{shown}");
        assert_eq!(shown.chars().count(), MAX_LOGGED_CHARACTERS);
    }
}
