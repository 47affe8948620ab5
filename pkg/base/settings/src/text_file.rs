//! Reads text files in UTF-8 or UTF-16.

use std::path::Path;

use crate::problem::{Problem, Problems};
use crate::source_text::{Place, Source};

/// Reads a text file, for [`read_str`](crate::read_str). Accepts UTF-8, and UTF-16 as some Windows
/// editors and shells write it.
///
/// # Errors
///
/// One problem if the file cannot be read or is not text.
pub fn read_text(path: &Path) -> Result<String, Problems> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path)
        .map_err(|error| Problem::new("", format!("{name}: cannot read the file: {error}")))?;
    if let Some(text) = utf16(&bytes) {
        return Ok(text);
    }
    String::from_utf8(bytes).map_err(|error| not_utf8(&name, &error).into())
}

/// Decodes UTF-16; `None` if the bytes are not UTF-16. The first two bytes decide: a byte-order
/// mark, or an ASCII character next to its zero byte. See
/// <https://yaml.org/spec/1.2.2/#52-character-encodings>.
fn utf16(bytes: &[u8]) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] | [1..=255, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=255, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<_> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units).ok()?;
    rest.is_empty().then_some(text)
}

fn not_utf8(name: &str, error: &std::string::FromUtf8Error) -> Problem {
    let bytes = error.as_bytes();
    let valid = error.utf8_error().valid_up_to();
    let byte = bytes.get(valid).copied().unwrap_or_default();
    let before = String::from_utf8_lossy(bytes.get(..valid).unwrap_or_default());
    let source = Source::new(name, String::from_utf8_lossy(bytes));
    let message = format!("has the byte 0x{byte:02X}, which is not UTF-8; save the file as UTF-8");
    Problem::new("", message).at(Place::at_offset(&source, before.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let name = file.path().display().to_string();
        read_text(file.path()).map_err(|problems| problems.to_string().replace(&name, "x.yaml"))
    }

    #[test]
    fn reads_the_unicode_encodings_of_common_editors() {
        let text = "a: \u{e9}\u{1f600}\n";
        let little: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<_> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), &little, &big] {
            assert_eq!(read(bytes).unwrap(), text);
        }
        let marked = [&[0xff, 0xfe], little.as_slice()].concat();
        assert_eq!(read(&marked).unwrap(), format!("\u{feff}{text}"));
        assert_eq!(read(b"").unwrap(), "");
    }

    #[test]
    fn reports_invalid_unicode_with_its_line() {
        let rejected = read(b"a: 1\nb: Z\xfcrich\n").unwrap_err();
        assert!(
            rejected.starts_with("x.yaml:2:5: has the byte 0xFC, which is not UTF-8"),
            "{rejected}"
        );
    }
}
