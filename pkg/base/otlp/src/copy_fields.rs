//! Copies a protobuf message, with some of its submessages changed or left out.

use encoding::protobuf::put_field;

use crate::protobuf_reader::{Fields, WireError};

/// Whether a submessage is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Keep it, with the content that was written.
    Yes,
    /// Leave it out.
    No,
}

/// Copies the fields of a message. `rewrite` writes the new content of each field with number
/// `inner`.
///
/// # Errors
///
/// [`WireError`] if the message is not protobuf, or the error of `rewrite`.
pub fn copy_fields(
    message: &[u8],
    inner: u32,
    out: &mut Vec<u8>,
    mut rewrite: impl FnMut(&[u8], &mut Vec<u8>) -> Result<Keep, WireError>,
) -> Result<Keep, WireError> {
    let mut fields = Fields::new(message);
    let mut scratch = Vec::new();
    loop {
        let before = fields.rest();
        let Some((number, value)) = fields.read()? else {
            return Ok(Keep::Yes);
        };
        if number != inner {
            let length = before.len() - fields.rest().len();
            out.extend_from_slice(before.get(..length).unwrap_or_default());
            continue;
        }
        scratch.clear();
        if matches!(rewrite(value.bytes(number)?, &mut scratch)?, Keep::Yes) {
            put_field(out, inner, &scratch);
        }
    }
}
