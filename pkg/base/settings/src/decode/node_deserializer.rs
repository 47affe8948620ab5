//! The serde `Deserializer` of a document tree.

use serde::de::{Deserializer, Error, Visitor};

use super::State;
use super::collections::{Entries, Items, Variant};
use super::decode_error::{DecodeError, ErrorKind, ErrorLocation, describe, list};
use crate::document_tree::{Content, Entry, Node};
use crate::source_text::{Place, has_secret_key};

/// The path to a node, as a linked list on the stack. It becomes text only in error messages, so
/// that decoding does not allocate for it.
#[derive(Clone, Copy)]
pub(super) enum PathTo<'p> {
    Root(&'p str),
    Key(&'p PathTo<'p>, &'p str),
    Index(&'p PathTo<'p>, usize),
}

impl PathTo<'_> {
    pub(super) fn text(&self) -> String {
        match self {
            PathTo::Root(path) => (*path).to_owned(),
            PathTo::Key(above, key) => match above.text() {
                above if above.is_empty() => (*key).to_owned(),
                above => format!("{above}.{key}"),
            },
            PathTo::Index(above, index) => format!("{}[{index}]", above.text()),
        }
    }
}

pub(super) fn address(node: &Node) -> usize {
    std::ptr::from_ref(node).addr()
}

/// Deserializes one node.
#[derive(Clone, Copy)]
pub(super) struct NodeDeserializer<'n, 'p> {
    pub(super) node: &'n Node,
    pub(super) path: PathTo<'p>,
    /// The location that messages show.
    pub(super) place: &'n Place,
    pub(super) parent: Option<usize>,
    pub(super) state: &'p State,
}

impl<'n, 'p> NodeDeserializer<'n, 'p> {
    pub(super) fn root(node: &'n Node, path: PathTo<'p>, state: &'p State) -> Self {
        Self {
            node,
            path,
            place: &node.place,
            parent: None,
            state,
        }
    }

    /// Returns the deserializer of a value in this node.
    pub(super) fn child(&self, node: &'n Node, place: &'n Place, path: PathTo<'p>) -> Self {
        Self {
            node,
            path,
            place,
            parent: Some(address(self.node)),
            state: self.state,
        }
    }

    /// Returns whether an earlier attempt found a node invalid or null.
    pub(super) fn skips(&self, node: &Node) -> bool {
        self.state.skipped.borrow().contains(&address(node))
    }

    /// Adds this node's location to an error that has none yet. The innermost node calls this
    /// first.
    pub(super) fn locate<T>(&self, result: Result<T, DecodeError>) -> Result<T, DecodeError> {
        result.map_err(|mut error| {
            error.at.get_or_insert_with(|| ErrorLocation {
                path: self.path.text(),
                place: self.place.clone(),
                address: address(self.node),
                parent: self.parent,
            });
            error
        })
    }

    pub(super) fn reject<T>(&self, accepted: &str) -> Result<T, DecodeError> {
        if self.node.is_null() {
            return self.locate(Err(ErrorKind::Null.into()));
        }
        let value = match self.node.is_scalar() && has_secret_key(&self.path.text()) {
            true => "a single value".to_owned(),
            false => describe(self.node),
        };
        let message = format!("{value} is not accepted; expected {accepted}");
        self.locate(Err(DecodeError::custom(message)))
    }

    fn whole_number(&self, min: i128, max: i128) -> Result<i128, DecodeError> {
        let number = match &self.node.content {
            Content::Integer(number) => Some(*number),
            Content::Float(number) => exact_integer(*number),
            _ => None,
        };
        match number {
            Some(number) if (min..=max).contains(&number) => Ok(number),
            _ if max >= i64::MAX.into() && min == 0 => self.reject("a whole number from 0"),
            _ if max >= i64::MAX.into() => self.reject("a whole number"),
            _ => self.reject(&format!("a whole number from {min} to {max}")),
        }
    }

    fn mapping<V: Visitor<'n>>(
        &self,
        entries: &'n [Entry],
        fields: Option<&'static [&'static str]>,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.locate(visitor.visit_map(Entries {
            parent: self,
            entries: entries.iter(),
            value: None,
            fields,
        }))
    }

    fn sequence<V: Visitor<'n>>(
        &self,
        items: &'n [Node],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.locate(visitor.visit_seq(Items {
            parent: self,
            items: items.iter().enumerate(),
        }))
    }
}

/// Converts a float without a fraction, such as `15e6`, to an integer.
fn exact_integer(number: f64) -> Option<i128> {
    (number.fract() == 0.0 && number.abs() <= 9_007_199_254_740_992.0).then_some(number as i128)
}

/// Returns the name in a mapping such as `- name: http.method`, to suggest writing it without the
/// key.
fn name_within(entries: &[Entry]) -> Option<&str> {
    let keys = ["name", "key"].into_iter();
    let mut names = keys.filter_map(|key| entries.iter().find(|entry| entry.key == key));
    match &names.next()?.value.content {
        Content::Text(name) => Some(name),
        _ => None,
    }
}

/// Reads the words that YAML 1.1, and so Go's YAML library, accepts as booleans
/// (<https://yaml.org/type/bool.html>).
fn boolean_word(word: &str) -> Option<bool> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Some(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Some(false)
        }
        _ => None,
    }
}

macro_rules! whole_numbers {
    ($($method:ident $visit:ident $type:ty),*) => {$(
        fn $method<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            let number = self.whole_number(<$type>::MIN.into(), <$type>::MAX.into())?;
            let number = <$type>::try_from(number).map_err(DecodeError::custom);
            self.locate(number.and_then(|number| visitor.$visit(number)))
        }
    )*};
}

impl<'n> Deserializer<'n> for NodeDeserializer<'n, '_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match &self.node.content {
            Content::Null => {
                let result = visitor.visit_unit();
                // Types that do not accept null use their default.
                self.locate(result.map_err(|_: DecodeError| ErrorKind::Null.into()))
            }
            Content::Bool(value) => self.locate(visitor.visit_bool(*value)),
            Content::Integer(value) => self.locate(match i64::try_from(*value) {
                Ok(value) => visitor.visit_i64(value),
                Err(_) => match u64::try_from(*value) {
                    Ok(value) => visitor.visit_u64(value),
                    Err(_) => Err(DecodeError::custom(format!("{value} is too large"))),
                },
            }),
            Content::Float(value) => self.locate(visitor.visit_f64(*value)),
            Content::Text(value) => self.locate(visitor.visit_borrowed_str(value)),
            Content::Sequence(items) => self.sequence(items, visitor),
            Content::Mapping(entries) => self.mapping(entries, None, visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let value = match &self.node.content {
            Content::Bool(value) => Some(*value),
            _ => self.node.plain.as_deref().and_then(boolean_word),
        };
        match value {
            Some(value) => self.locate(visitor.visit_bool(value)),
            None => self.reject("true or false"),
        }
    }

    whole_numbers!(
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64,
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64
    );

    fn deserialize_f64<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match &self.node.content {
            Content::Integer(value) => self.locate(visitor.visit_f64(*value as f64)),
            Content::Float(value) => self.locate(visitor.visit_f64(*value)),
            _ => self.reject("a number"),
        }
    }

    fn deserialize_str<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match (&self.node.content, &self.node.plain) {
            (Content::Text(text), _)
            | (Content::Bool(_) | Content::Integer(_) | Content::Float(_), Some(text)) => {
                self.locate(visitor.visit_borrowed_str(text))
            }
            (Content::Bool(_) | Content::Integer(_) | Content::Float(_), None) => {
                self.locate(visitor.visit_string(describe(self.node)))
            }
            (Content::Mapping(entries), _) => match name_within(entries) {
                Some(name) if !has_secret_key(&self.path.text()) => {
                    self.reject(&format!("text; write {name} without a key"))
                }
                _ => self.reject("text"),
            },
            _ => self.reject("text"),
        }
    }

    fn deserialize_string<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.locate(if self.node.is_null() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'n>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.locate(visitor.visit_newtype_struct(self))
    }

    fn deserialize_seq<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match &self.node.content {
            Content::Sequence(items) => self.sequence(items, visitor),
            _ => self.reject("a list"),
        }
    }

    fn deserialize_map<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match &self.node.content {
            Content::Mapping(entries) => self.mapping(entries, None, visitor),
            _ => self.reject("a mapping of keys to values"),
        }
    }

    fn deserialize_struct<V: Visitor<'n>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        match &self.node.content {
            Content::Mapping(entries) => self.mapping(entries, Some(fields), visitor),
            Content::Null => self.mapping(&[], Some(fields), visitor),
            _ if fields.len() == 1 => {
                self.reject(&format!("a mapping with the key {}", list(fields)))
            }
            _ => self.reject(&format!("a mapping with the keys {}", list(fields))),
        }
    }

    fn deserialize_enum<V: Visitor<'n>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let (name, content) = match (&self.node.content, &self.node.plain, self.node.entries()) {
            (Content::Text(name), ..)
            | (Content::Bool(_) | Content::Integer(_) | Content::Float(_), Some(name), _) => {
                (name, None)
            }
            (.., [entry]) => (&entry.key, Some(entry)),
            _ => return self.reject(&format!("one of {}", list(variants))),
        };
        let content = content.map(|entry| self.child(&entry.value, entry.place(), self.path));
        self.locate(visitor.visit_enum(Variant { name, content }))
    }

    fn deserialize_ignored_any<V: Visitor<'n>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.locate(visitor.visit_unit())
    }

    // No setting has one of these types.
    serde::forward_to_deserialize_any! {
        <V: Visitor<'n>>
        f32 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}
