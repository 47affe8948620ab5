//! Serde access to the mappings, lists and enums of a parsed YAML or JSON document.

use serde::de::value::StrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::decode_error::{DecodeError, ErrorKind, list};
use super::node_deserializer::{NodeDeserializer, PathTo, address};
use crate::closest_name::closest_name;
use crate::document_tree::{Entry, Node};
use crate::problem::Problem;
use crate::source_text::Place;

/// The entries of a mapping, without those that an earlier attempt found invalid or null.
pub(super) struct Entries<'n, 'p> {
    pub(super) parent: &'p NodeDeserializer<'n, 'p>,
    pub(super) entries: std::slice::Iter<'n, Entry>,
    pub(super) value: Option<&'n Entry>,
    /// The accepted keys; `None` if any key is accepted.
    pub(super) fields: Option<&'static [&'static str]>,
}

impl<'n> MapAccess<'n> for Entries<'n, '_> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'n>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, DecodeError> {
        while let Some(entry) = self.entries.next() {
            if self.parent.skips(&entry.value) {
                continue;
            }
            if let Some(fields) = self.fields
                && !fields.contains(&entry.key.as_str())
            {
                self.unknown(entry, fields);
                continue;
            }
            self.value = Some(entry);
            let key = StrDeserializer::new(&entry.key);
            let at_key = self.child(entry, &entry.key_place);
            return at_key.locate(seed.deserialize(key)).map(Some);
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'n>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, DecodeError> {
        let Some(entry) = self.value.take() else {
            return Err(DecodeError::custom("a value was asked for before its key"));
        };
        let deserializer = self.child(entry, entry.place());
        deserializer.locate(seed.deserialize(deserializer))
    }
}

impl<'n, 'p> Entries<'n, 'p> {
    fn child(&self, entry: &'n Entry, place: &'n Place) -> NodeDeserializer<'n, 'p> {
        let path = PathTo::Key(&self.parent.path, &entry.key);
        self.parent.child(&entry.value, place, path)
    }

    fn unknown(&self, entry: &Entry, fields: &'static [&'static str]) {
        let state = self.parent.state;
        if !state.unknown.borrow_mut().insert(address(&entry.value)) {
            return;
        }
        let message = match closest_name(&entry.key, fields) {
            // The wrong character may look like the right one, such as a Cyrillic letter, so its
            // code is shown.
            Some(meant) if let Some(letter) = entry.key.chars().find(|c| !c.is_ascii()) => {
                let code = u32::from(letter);
                format!("unknown key: {letter:?} in it is U+{code:04X}; did you mean {meant:?}?")
            }
            Some(meant) => format!("unknown key; did you mean {meant:?}?"),
            None if fields.is_empty() => "unknown key; none is accepted here".to_owned(),
            None => format!("unknown key; accepted here: {}", list(fields)),
        };
        let path = PathTo::Key(&self.parent.path, &entry.key).text();
        let problem = Problem::new(path, message).at(entry.key_place.clone());
        state.problems.borrow_mut().push(problem);
    }
}

/// The items of a list, without those that an earlier attempt found invalid or null.
pub(super) struct Items<'n, 'p> {
    pub(super) parent: &'p NodeDeserializer<'n, 'p>,
    pub(super) items: std::iter::Enumerate<std::slice::Iter<'n, Node>>,
}

impl<'n> SeqAccess<'n> for Items<'n, '_> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'n>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        for (index, item) in self.items.by_ref() {
            if self.parent.skips(item) {
                continue;
            }
            let path = PathTo::Index(&self.parent.path, index);
            let deserializer = self.parent.child(item, &item.place, path);
            let mut result = deserializer.locate(seed.deserialize(deserializer));
            // A missing key has a default, but an empty list item has none, so this is an error.
            if item.is_null()
                && let Err(error) = &mut result
                && matches!(error.kind, ErrorKind::Null)
            {
                error.kind = ErrorKind::Other("an item of a list may not be empty".to_owned());
            }
            return result.map(Some);
        }
        Ok(None)
    }
}

/// An enum value: the name of the variant, and its content if it has any.
pub(super) struct Variant<'n, 'p> {
    pub(super) name: &'n str,
    pub(super) content: Option<NodeDeserializer<'n, 'p>>,
}

impl<'n, 'p> EnumAccess<'n> for Variant<'n, 'p> {
    type Error = DecodeError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'n>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self), DecodeError> {
        let name = StrDeserializer::<DecodeError>::new(self.name);
        Ok((seed.deserialize(name)?, self))
    }
}

impl<'n> Variant<'n, '_> {
    fn content(&self) -> Result<NodeDeserializer<'n, '_>, DecodeError> {
        self.content
            .ok_or_else(|| DecodeError::custom(format!("{:?} needs a value", self.name)))
    }
}

impl<'n> VariantAccess<'n> for Variant<'n, '_> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<(), DecodeError> {
        match self.content {
            Some(content) if !content.node.is_null() => content.reject("nothing"),
            _ => Ok(()),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'n>>(
        self,
        seed: T,
    ) -> Result<T::Value, DecodeError> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'n>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.content()?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'n>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.content()?.deserialize_struct("", fields, visitor)
    }
}
