//! A parsed YAML or JSON document: a tree of nodes that know their line and column.

use serde_json::{Number, Value};

use crate::source_text::Place;

/// A value in a document.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) place: Place,
    pub(crate) content: Content,
    /// The source text of an unquoted scalar. Text settings use it, so that `1.10` and `no` stay as
    /// they were written instead of becoming a number or a boolean. It is empty for a key without a value.
    pub(crate) plain: Option<String>,
}

/// The content of a [`Node`].
#[derive(Clone, Debug)]
pub enum Content {
    /// `null`, `~`, or no value after the key.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Integer(i128),
    /// Any other number.
    Float(f64),
    /// Text.
    Text(String),
    /// A list.
    Sequence(Vec<Node>),
    /// Keys and values in document order, each key once.
    Mapping(Vec<Entry>),
}

/// A key and its value.
#[derive(Clone, Debug)]
pub struct Entry {
    pub(crate) key: String,
    pub(crate) key_place: Place,
    pub(crate) value: Node,
}

impl Entry {
    /// Creates an entry whose key has the location of its value.
    #[must_use]
    pub fn new(key: &str, value: Node) -> Self {
        Self {
            key: key.to_owned(),
            key_place: value.place.clone(),
            value,
        }
    }

    /// Returns the key, without quotes.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the location of the key.
    pub fn key_place(&self) -> &Place {
        &self.key_place
    }

    /// Returns the value.
    pub fn value(&self) -> &Node {
        &self.value
    }

    /// Returns the entry under another key.
    #[must_use]
    pub fn renamed(mut self, key: &str) -> Self {
        key.clone_into(&mut self.key);
        self
    }

    /// Returns the entry with an empty mapping as its value.
    #[must_use]
    pub fn emptied(mut self) -> Self {
        self.value = Node::empty(self.value.place);
        self
    }

    /// Returns the location to show for this setting: that of the value, or that of the key if the
    /// value spans several lines.
    pub fn place(&self) -> &Place {
        if self.value.is_scalar() {
            &self.value.place
        } else {
            &self.key_place
        }
    }
}

impl Node {
    /// Creates an empty mapping at a location.
    pub fn empty(place: Place) -> Self {
        Self {
            place,
            content: Content::Mapping(Vec::new()),
            plain: None,
        }
    }

    /// Returns the location of the value.
    pub fn place(&self) -> &Place {
        &self.place
    }

    /// Returns the content.
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Returns whether the value is null.
    pub fn is_null(&self) -> bool {
        matches!(self.content, Content::Null)
    }

    /// Returns whether nothing is written after the key. Such a value is null, too.
    pub fn is_blank(&self) -> bool {
        self.is_null() && self.plain.is_some()
    }

    /// Returns the source text of a number, such as `20.000`. A tree from JSON has none.
    pub fn written_number(&self) -> Option<&str> {
        let is_number = matches!(self.content, Content::Integer(_) | Content::Float(_));
        self.plain.as_deref().filter(|_| is_number)
    }

    /// Returns whether the value is a mapping.
    pub fn is_mapping(&self) -> bool {
        matches!(self.content, Content::Mapping(_))
    }

    /// Returns whether two values are written alike, apart from their locations.
    pub fn has_same_content(&self, other: &Self) -> bool {
        let is_same_entry = |(own, other): (&Entry, &Entry)| {
            own.key == other.key && own.value.has_same_content(&other.value)
        };
        let is_same_item = |(own, other): (&Self, &Self)| own.has_same_content(other);
        self.plain == other.plain
            && match (&self.content, &other.content) {
                (Content::Null, Content::Null) => true,
                (Content::Bool(own), Content::Bool(other)) => own == other,
                (Content::Integer(own), Content::Integer(other)) => own == other,
                (Content::Float(own), Content::Float(other)) => own.to_bits() == other.to_bits(),
                (Content::Text(own), Content::Text(other)) => own == other,
                (Content::Sequence(own), Content::Sequence(other)) => {
                    own.len() == other.len() && own.iter().zip(other).all(is_same_item)
                }
                (Content::Mapping(own), Content::Mapping(other)) => {
                    own.len() == other.len() && own.iter().zip(other).all(is_same_entry)
                }
                _ => false,
            }
    }

    pub(crate) fn is_scalar(&self) -> bool {
        match &self.content {
            Content::Sequence(_) | Content::Mapping(_) | Content::Null => false,
            Content::Bool(_) | Content::Integer(_) | Content::Float(_) | Content::Text(_) => true,
        }
    }

    /// Returns the entries; none if the value is not a mapping.
    pub fn entries(&self) -> &[Entry] {
        match &self.content {
            Content::Mapping(entries) => entries,
            _ => &[],
        }
    }

    /// Returns the items; none if the value is not a list.
    pub fn items(&self) -> &[Node] {
        match &self.content {
            Content::Sequence(items) => items,
            _ => &[],
        }
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entry(key).map(Entry::value)
    }

    /// Returns the entry of a key.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    /// Returns the value at a path of keys.
    pub fn get_path(&self, keys: &[&str]) -> Option<&Node> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// Returns the value of a key for modification.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        match &mut self.content {
            Content::Mapping(entries) => entries
                .iter_mut()
                .find(|entry| entry.key == key)
                .map(|entry| &mut entry.value),
            _ => None,
        }
    }

    /// Returns the keys and their values for modification; none if the value is not a mapping.
    pub fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &mut Node)> {
        let entries = match &mut self.content {
            Content::Mapping(entries) => entries.as_mut_slice(),
            _ => &mut [],
        };
        let entries = entries.iter_mut();
        entries.map(|entry| (entry.key.as_str(), &mut entry.value))
    }

    /// Returns the value at a path of keys for modification.
    pub fn get_path_mut(&mut self, keys: &[&str]) -> Option<&mut Node> {
        keys.iter().try_fold(self, |node, key| node.get_mut(key))
    }

    /// Inserts an entry into the nested block at the path `blocks`. Creates missing blocks, with
    /// the location of the entry's key.
    pub fn insert_below(&mut self, blocks: &[&str], entry: Entry) {
        let Some((first, rest)) = blocks.split_first() else {
            self.insert(entry);
            return;
        };
        if self.get(first).is_none_or(Node::is_null) {
            self.insert(Entry::new(first, Node::empty(entry.key_place.clone())));
        }
        if let Some(block) = self.get_mut(first) {
            block.insert_below(rest, entry);
        }
    }

    /// Returns the mapping with another key and value.
    #[must_use]
    pub fn with(mut self, key: &str, value: Node) -> Self {
        self.insert(Entry::new(key, value));
        self
    }

    /// Removes a key and returns its entry.
    pub fn remove(&mut self, key: &str) -> Option<Entry> {
        let Content::Mapping(entries) = &mut self.content else {
            return None;
        };
        let index = entries.iter().position(|entry| entry.key == key)?;
        Some(entries.remove(index))
    }

    /// Inserts an entry, or replaces the one with the same key. A value that is not a mapping
    /// becomes one.
    pub fn insert(&mut self, entry: Entry) {
        if !self.is_mapping() {
            self.content = Content::Mapping(Vec::new());
            self.plain = None;
        }
        if let Content::Mapping(entries) = &mut self.content {
            match entries.iter_mut().find(|old| old.key == entry.key) {
                Some(old) => *old = entry,
                None => entries.push(entry),
            }
        }
    }

    /// Keeps only the entries for which `keep` returns true.
    pub fn retain(&mut self, keep: impl FnMut(&Entry) -> bool) {
        if let Content::Mapping(entries) = &mut self.content {
            entries.retain(keep);
        }
    }

    /// Keeps only the items of a list for which `keep` returns true. It gets each with its original index.
    pub fn retain_items(&mut self, mut keep: impl FnMut(usize, &mut Node) -> bool) {
        if let Content::Sequence(items) = &mut self.content {
            let mut indexes = 0..;
            items.retain_mut(|item| indexes.next().is_some_and(|index| keep(index, item)));
        }
    }

    /// Returns the location of the setting at a dotted path (`a.b[2].c`), or of its nearest parent
    /// in the document.
    pub fn locate(&self, path: &str) -> &Place {
        self.locate_below(path, &self.place)
    }

    fn locate_below<'a>(&'a self, path: &str, place: &'a Place) -> &'a Place {
        let path = path.trim_start_matches('.');
        if path.is_empty() {
            return place;
        }
        match &self.content {
            // Keys may contain dots, so the longest matching key is used.
            Content::Mapping(entries) => entries
                .iter()
                .filter_map(|entry| Some((entry, rest_after(path, &entry.key)?)))
                .max_by_key(|(entry, _)| entry.key.len())
                .map_or(place, |(entry, rest)| {
                    entry.value.locate_below(rest, entry.place())
                }),
            Content::Sequence(items) => path
                .strip_prefix('[')
                .and_then(|path| path.split_once(']'))
                .and_then(|(index, rest)| Some((items.get(index.parse::<usize>().ok()?)?, rest)))
                .map_or(place, |(item, rest)| item.locate_below(rest, &item.place)),
            _ => place,
        }
    }

    /// Builds a tree from JSON. All its nodes get the same location.
    pub fn from_json(value: &Value, place: &Place) -> Self {
        let content = match value {
            Value::Null => Content::Null,
            Value::Bool(value) => Content::Bool(*value),
            Value::Number(number) => match number.as_i128() {
                Some(value) => Content::Integer(value),
                None => Content::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => Content::Text(text.clone()),
            Value::Array(items) => {
                let items = items.iter().map(|item| Self::from_json(item, place));
                Content::Sequence(items.collect())
            }
            Value::Object(entries) => {
                let entries = entries.iter();
                let entries =
                    entries.map(|(key, value)| Entry::new(key, Self::from_json(value, place)));
                Content::Mapping(entries.collect())
            }
        };
        Self {
            place: place.clone(),
            content,
            plain: None,
        }
    }

    /// Converts the tree to JSON, without locations. Numbers that JSON cannot represent become
    /// null.
    pub fn to_json(&self) -> Value {
        match &self.content {
            Content::Null => Value::Null,
            Content::Bool(value) => Value::Bool(*value),
            Content::Integer(value) => Number::from_i128(*value).map_or(Value::Null, Value::Number),
            Content::Float(value) => Value::from(*value),
            Content::Text(value) => Value::String(value.clone()),
            Content::Sequence(items) => items.iter().map(Node::to_json).collect(),
            Content::Mapping(entries) => entries
                .iter()
                .map(|entry| (&entry.key, entry.value.to_json()))
                .collect(),
        }
    }
}

fn rest_after<'a>(path: &'a str, key: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(key)?;
    (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
}
