//! Removes a single entry from a YAML file that people maintain, and keeps the rest byte for byte.

use std::ops::Range;

use serde_json::Value;

use crate::document_tree::{Content, Entry, Node};
use crate::source_text::Place;
use crate::yaml::read_str;

/// One step of a path: from a value to a value inside it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathStep<'a> {
    /// To the value of a key.
    Key(&'a str),
    /// To an item of a list, counted from 0.
    Item(usize),
}

/// Returns the document's text without the entry at `path`. Everything else is unchanged, including
/// comments.
///
/// Returns `None` if there is no such entry, or if it cannot be removed on its own: an alias refers
/// to it, or the layout is unusual.
pub fn remove_entry(root: &Node, path: &[PathStep<'_>]) -> Option<String> {
    let (last, above) = path.split_last()?;
    let parent = above.iter().try_fold(root, |node, step| step.from(node))?;
    let (places, index): (Vec<&Place>, usize) = match (last, parent.content()) {
        (PathStep::Key(key), Content::Mapping(entries)) => (
            entries.iter().map(Entry::key_place).collect(),
            entries.iter().position(|entry| entry.key() == *key)?,
        ),
        (PathStep::Item(index), Content::Sequence(items)) => {
            (items.iter().map(Node::place).collect(), *index)
        }
        _ => return None,
    };
    let source = root.place().source();
    let text = source.text();
    let range = match block_lines(text, places.get(index)?, last)? {
        Some(lines) => lines,
        None => within_line(text, &places, index)?,
    };
    let rest = [text.get(..range.start)?, text.get(range.end..)?].concat();

    // The text was edited by layout rules. Parsing it again proves that only this entry is gone.
    let found = read_str(source.name(), rest.clone()).ok()?.to_json();
    let mut wanted = root.to_json();
    let around = above
        .iter()
        .try_fold(&mut wanted, |value, step| match step {
            PathStep::Key(key) => value.get_mut(key),
            PathStep::Item(index) => value.get_mut(index),
        })?;
    match (around, last) {
        (Value::Object(entries), PathStep::Key(key)) => drop(entries.remove(*key)),
        (Value::Array(items), PathStep::Item(index)) => drop(items.remove(*index)),
        _ => return None,
    }
    (without_empty(found) == without_empty(wanted)).then_some(rest)
}

impl PathStep<'_> {
    fn from<'a>(&self, node: &'a Node) -> Option<&'a Node> {
        match (self, node.content()) {
            (PathStep::Key(key), _) => node.get(key),
            (PathStep::Item(index), Content::Sequence(items)) => items.get(*index),
            (PathStep::Item(_), _) => None,
        }
    }
}

/// Replaces empty lists and mappings by null: a key whose last item was removed reads as null.
fn without_empty(value: Value) -> Value {
    match value {
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Array(items) => items.into_iter().map(without_empty).collect(),
        Value::Object(entries) if entries.is_empty() => Value::Null,
        Value::Object(entries) => entries
            .into_iter()
            .map(|(key, value)| (key, without_empty(value)))
            .collect(),
        value => value,
    }
}

/// Returns the byte range of the lines of an entry. The inner `None` means that it shares its line
/// with something else.
fn block_lines(text: &str, place: &Place, step: &PathStep<'_>) -> Option<Option<Range<usize>>> {
    let start = offset(text, place)?;
    let begin = text[..start].rfind('\n').map_or(0, |end| end + 1);
    let before = &text[begin..start];
    let is_item = matches!(step, PathStep::Item(_));
    if before.trim() != if is_item { "-" } else { "" } {
        return Some(None);
    }
    let indent = before.find('-').unwrap_or(before.len());
    let mut lines = text[begin..].split_inclusive('\n');
    let mut at = begin + lines.next()?.len();
    let mut end = at;
    for line in lines {
        at += line.len();
        let content = line.trim();
        if content.is_empty() || content.starts_with('#') {
            // Blank lines and comments belong to the next entry, if there is one at this depth.
            continue;
        }
        let depth = line.len() - line.trim_start().len();
        // YAML allows list items at the same indentation as their key.
        let is_below_key = !is_item && (content == "-" || content.starts_with("- "));
        if depth < indent || depth == indent && !is_below_key {
            break;
        }
        end = at;
    }
    Some(Some(begin..end))
}

/// Returns the byte range of an entry that shares its line with others, including one comma.
fn within_line(text: &str, places: &[&Place], index: usize) -> Option<Range<usize>> {
    let place = places.get(index)?;
    let start = offset(text, place)?;
    if let Some(next) = places.get(index + 1) {
        return Some(start..offset(text, next)?);
    }
    let length = text[start..].chars().take(place.length as usize);
    let end = start + length.map(char::len_utf8).sum::<usize>();
    let comma = text[..start].rfind(',').filter(|_| index > 0);
    Some(comma.unwrap_or(start)..end)
}

/// Converts line and column to a byte offset.
fn offset(text: &str, place: &Place) -> Option<usize> {
    let mut lines = text.split_inclusive('\n');
    let before: usize = lines
        .by_ref()
        .take(place.line() as usize - 1)
        .map(str::len)
        .sum();
    let line = lines.next()?.chars();
    let within = line.take(place.column() as usize - 1).map(char::len_utf8);
    Some(before + within.sum::<usize>())
}

#[cfg(test)]
mod tests {
    use super::PathStep::{Item, Key};
    use super::*;

    fn remove_from(text: &str, path: &[PathStep<'_>]) -> Option<String> {
        remove_entry(&read_str("x.yaml", text).unwrap(), path)
    }

    #[test]
    fn removes_only_the_lines_of_the_entry() {
        let text = "# ours\noverrides:\n  # large\n  acme:\n    a: 1   # why\n    list:\n    - 1\n\n  # small\n  \"é\": {a: 2}\n  last:\n  - 1\n  - 2\nother: é\n";
        for (path, gone) in [
            (
                &[Key("overrides"), Key("acme")][..],
                "  acme:\n    a: 1   # why\n    list:\n    - 1\n",
            ),
            (&[Key("overrides"), Key("é")], "  \"é\": {a: 2}\n"),
            (&[Key("overrides"), Key("last")], "  last:\n  - 1\n  - 2\n"),
            (&[Key("overrides"), Key("last"), Item(0)], "  - 1\n"),
            (&[Key("other")], "other: é\n"),
        ] {
            let (before, after) = text.rsplit_once(gone).unwrap();
            let rest = [before, after].concat();
            assert_eq!(remove_from(text, path), Some(rest), "{path:?}");
        }
        assert_eq!(remove_from(text, &[Key("overrides"), Key("initech")]), None);
    }

    #[test]
    fn removes_an_item_from_every_list_style() {
        for (text, item, rest) in [
            ("a: [x, 'y', z] # c", 0, "a: ['y', z] # c"),
            ("a: [x, 'y', z] # c", 1, "a: [x, z] # c"),
            ("a: [x, 'y', z] # c", 2, "a: [x, 'y'] # c"),
            ("a: [x, \"y\"]", 1, "a: [x]"),
            ("a: [x]", 0, "a: []"),
            ("a:\n- b: 1\n  c: 2\n- b: 3\n", 0, "a:\n- b: 3\n"),
            ("a:\n- b: 1\n  c: 2\n- b: 3", 1, "a:\n- b: 1\n  c: 2\n"),
            ("a:\n  - b: 1\n", 0, "a:\n"),
            ("a:\n- [x, y]\n", 0, "a:\n"),
        ] {
            let path = [Key("a"), Item(item)];
            assert_eq!(remove_from(text, &path).as_deref(), Some(rest), "{text}");
        }
    }

    #[test]
    fn keeps_an_anchor_that_is_in_use() {
        assert_eq!(remove_from("a: &a {x: 1}\nb: *a\n", &[Key("a")]), None);
    }
}
