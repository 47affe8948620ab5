//! Attributes of spans, events and resources during a conversion.

use std::borrow::Cow;

use super::MAX_ITEMS;

/// Text as bytes. It is only checked for valid UTF-8 if it becomes a label.
pub(super) type Text<'a> = Cow<'a, [u8]>;

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value<'a> {
    Text(Text<'a>),
    Bool(bool),
    Int(i64),
    Double(f64),
    Bytes(&'a [u8]),
}

/// The attributes of one span, event or resource, in no particular order.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Attributes<'a> {
    list: Vec<(Text<'a>, Value<'a>)>,
    /// The number of attributes that were dropped: those beyond [`MAX_ITEMS`], and those without a
    /// key.
    pub(super) dropped: u64,
}

impl<'a> Value<'a> {
    pub(super) fn text(text: impl Into<Text<'a>>) -> Self {
        Self::Text(text.into())
    }

    /// Returns the text; empty for other types.
    pub(super) fn into_text(self) -> Text<'a> {
        match self {
            Self::Text(text) => text,
            _ => Text::default(),
        }
    }

    /// Returns an integer, which may also be written as text.
    pub(super) fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Text(text) => std::str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        }
    }
}

impl<'a> Attributes<'a> {
    /// Adds an attribute, also if there is one with the same key.
    pub(super) fn push(&mut self, key: impl Into<Text<'a>>, value: Value<'a>) {
        let key = key.into();
        if !key.is_empty() && self.list.len() < MAX_ITEMS {
            self.list.push((key, value));
        } else {
            self.dropped += 1;
        }
    }

    /// Keeps only the last attribute with each key, as implementations do that read them into a
    /// map.
    pub(super) fn deduplicate(&mut self) {
        let list = &self.list;
        let key = |index: usize| list.get(index).map(|(key, _)| key);
        let mut order: Vec<usize> = (0..list.len()).collect();
        // The sort must be stable, so that the last of equal keys stays last.
        order.sort_by(|one, other| key(*one).cmp(&key(*other)));
        let mut kept = vec![true; list.len()];
        for pair in order.windows(2) {
            if let [earlier, later] = pair
                && key(*earlier) == key(*later)
                && let Some(kept) = kept.get_mut(*earlier)
            {
                *kept = false;
            }
        }
        let mut kept = kept.into_iter();
        let count = self.list.len();
        self.list.retain(|_| kept.next().unwrap_or(true));
        // Frees memory, since a span may have many events, each with its own list.
        if self.list.len() < count / 2 {
            self.list.shrink_to_fit();
        }
    }

    /// Removes and returns an attribute. Call [`deduplicate`](Self::deduplicate) before.
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Value<'a>> {
        let index = self.list.iter().position(|(known, _)| **known == *key)?;
        Some(self.list.swap_remove(index).1)
    }

    /// Removes an attribute and returns its text, which is empty for other types.
    pub(super) fn take_text(&mut self, key: &[u8]) -> Option<Text<'a>> {
        self.take(key).map(Value::into_text)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Value<'a>> {
        let mut list = self.list.iter();
        list.find(|(known, _)| **known == *key)
            .map(|(_, value)| value)
    }

    /// Sets an attribute, and replaces one with the same key.
    pub(super) fn set(&mut self, key: &'static str, value: Value<'a>) {
        self.take(key.as_bytes());
        self.push(key.as_bytes(), value);
    }

    /// Removes and returns the attributes whose keys fulfil a condition.
    pub(super) fn take_all(&mut self, wanted: impl Fn(&[u8]) -> bool) -> Self {
        let (taken, kept) = std::mem::take(&mut self.list)
            .into_iter()
            .partition(|(key, _)| wanted(key));
        self.list = kept;
        Self {
            list: taken,
            dropped: 0,
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(Text<'a>, Value<'a>)> {
        self.list.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut (Text<'a>, Value<'a>)> {
        self.list.iter_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_attribute_of_each_key_is_kept() {
        let mut attributes = Attributes::default();
        for (key, value) in [("a", 1), ("b", 2), ("a", 3), ("c", 4), ("a", 5)] {
            attributes.push(key.as_bytes(), Value::Int(value));
        }
        attributes.deduplicate();
        let left: Vec<_> = attributes.iter().map(|(_, value)| value.clone()).collect();
        assert_eq!(left, [Value::Int(2), Value::Int(4), Value::Int(5)]);
    }

    #[test]
    fn attributes_beyond_the_limit_are_counted() {
        let mut attributes = Attributes::default();
        for number in 0..1_030_i64 {
            attributes.push(number.to_string().into_bytes(), Value::Int(number));
        }
        assert_eq!((attributes.iter().count(), attributes.dropped), (1_024, 6));
    }
}
