//! Lists that may also be written as comma-separated text, where Tempo accepts both.
//!
//! On a `Vec<String>`, use `#[serde(deserialize_with = "settings::comma_separated::deserialize")]`
//! and `#[schemars(with = "settings::comma_separated::Texts")]`.

use std::fmt;

use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};

/// The JSON schema of such a list.
#[derive(Clone, Copy, Debug)]
pub struct Texts;

/// Deserializes a list or a comma-separated text. Drops empty parts and spaces around commas.
///
/// # Errors
///
/// If the value is neither.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(TextsVisitor)
}

struct TextsVisitor;

impl<'de> Visitor<'de> for TextsVisitor {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list, or text with commas")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        let parts = text.split(',').map(str::trim);
        Ok(parts
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(items))
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default)]
    struct Example {
        #[serde(deserialize_with = "deserialize")]
        members: Vec<String>,
    }

    fn members(text: &str) -> Result<Vec<String>, String> {
        let node = crate::read_str("x.yaml", text).unwrap();
        crate::decode::<Example>(&node)
            .map(|example| example.members)
            .map_err(|problems| problems.to_string())
    }

    #[test]
    fn reads_lists_and_comma_separated_text() {
        for text in ["members: [a:1, b]", "members: a:1,b", "members: 'a:1, b,'"] {
            assert_eq!(members(text).unwrap(), ["a:1", "b"], "{text}");
        }
        for empty in ["members:", "members: ''", "members: []"] {
            assert_eq!(members(empty).unwrap(), [""; 0], "{empty}");
        }
        let rejected = members("members: {a: 1}").unwrap_err();
        assert!(
            rejected.contains("a mapping is not accepted; expected a list, or text with commas"),
            "{rejected}"
        );
    }
}
