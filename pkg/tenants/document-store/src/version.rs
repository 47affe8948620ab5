//! Versions (ETags) of a tenant's stored settings, and `If-Match` conditions.

use std::fmt;

use xxhash_rust::xxh3::xxh3_128;

/// The version of a stored document: a hash of its bytes. No two writes store the same bytes, so
/// every write has another version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version(String);

impl Version {
    /// Returns the version of stored bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self(format!("{:032x}", xxh3_128(bytes)))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A condition in the header `If-Match`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IfMatch {
    /// `0`: there is no document yet.
    New,
    /// `*`: there is a document.
    Any,
    /// The document has one of these versions.
    Versions(Vec<String>),
}

impl IfMatch {
    /// Parses the header: versions separated by commas, with or without quotes.
    pub fn parse(header: &str) -> Self {
        let tags: Vec<String> = header
            .split(',')
            .map(|tag| tag.trim().trim_matches('"').to_owned())
            .collect();
        match tags.as_slice() {
            [tag] if tag == "0" => Self::New,
            [tag] if tag == "*" => Self::Any,
            _ => Self::Versions(tags),
        }
    }

    /// Returns whether the condition is true for the stored version.
    pub fn holds_for(&self, stored: Option<&Version>) -> bool {
        match self {
            Self::New => stored.is_none(),
            Self::Any => stored.is_some(),
            Self::Versions(versions) => stored.is_some_and(|stored| versions.contains(&stored.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_if_match_with_and_without_quotes() {
        let (one, two) = (Version::of(b"1"), Version::of(b"2"));
        let header = |text: String| IfMatch::parse(&text);
        for (text, none, first, second) in [
            ("0".to_owned(), true, false, false),
            ("\"0\"".to_owned(), true, false, false),
            ("*".to_owned(), false, true, true),
            (one.to_string(), false, true, false),
            (format!("\"{one}\""), false, true, false),
            (format!("\"x\", \"{two}\""), false, false, true),
            // A weak ETag never matches here:
            // <https://www.rfc-editor.org/rfc/rfc9110#section-13.1.1>.
            (format!("W/\"{one}\""), false, false, false),
            (String::new(), false, false, false),
        ] {
            let if_match = header(text.clone());
            let holds = [None, Some(&one), Some(&two)].map(|stored| if_match.holds_for(stored));
            assert_eq!(holds, [none, first, second], "{text}");
        }
    }
}
