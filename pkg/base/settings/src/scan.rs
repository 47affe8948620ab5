//! Splits words off the start of a text.

/// Returns the characters at the start of a text that `belongs` accepts, and the rest.
pub(crate) fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Splits the name of a variable off the start of a text; `None` if there is none.
pub(crate) fn split_name(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = split_while(text, |c| c.is_ascii_alphanumeric() || c == '_');
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
    is_name.then_some((name, rest))
}
