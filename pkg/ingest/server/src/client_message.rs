//! Builds the text that tells a client why spans were rejected.

/// The longest reason from another server that is passed on to clients and logs, in bytes.
const MAX_REASON_BYTES: usize = 256;

/// Appends a sentence to a message for the client, unless it is empty.
#[inline]
pub fn append_message(message: &mut String, sentence: &str) {
    if !message.is_empty() && !sentence.is_empty() {
        message.push_str("; ");
    }
    message.push_str(sentence);
}

/// Returns the start of a reason that another server gave.
pub fn truncated(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
    reason.shrink_to_fit();
    reason
}
