//! Finds the gaps in the lists of a document: empty items, and keys of items without a value.
//!
//! Decoding takes such a key as absent. In a list, it is rather what a template or a variable has left of a value.

use crate::document_tree::{Content, Node};
use crate::problem::Problem;

/// Lists in which empty text has a meaning: a header without a value, and all interfaces.
const WITH_EMPTY_TEXT: [&str; 2] = [".values", ".bind_addr"];

/// Returns a warning for each gap below the node at the dotted `path`. `accepts_null` tells by its path
/// whether a written `null` is a value of a key.
pub fn list_gaps(node: &Node, path: &str, accepts_null: fn(&str) -> bool) -> Vec<Problem> {
    let mut gaps = Vec::new();
    for (index, item) in node.items().iter().enumerate() {
        let is_empty = matches!(item.content(), Content::Text(text) if text.is_empty())
            && !WITH_EMPTY_TEXT.iter().any(|list| path.ends_with(list));
        let path = format!("{path}[{index}]");
        if is_empty || item.is_null() {
            let message = "is empty; write a value, or remove the item";
            gaps.push(Problem::new(path, message).at(item.place().clone()));
        } else {
            gaps.extend(list_gaps(item, &path, accepts_null));
        }
    }
    let is_in_item = path.contains('[');
    for entry in node.entries().iter().filter(|it| !it.value().is_scalar()) {
        let (path, value) = (format!("{path}.{}", entry.key()), entry.value());
        if !value.is_null() {
            gaps.extend(list_gaps(value, &path, accepts_null));
        } else if is_in_item && (value.is_blank() || !accepts_null(&path)) {
            let message = "has no value, so it counts as not set; write a value, or remove the key";
            gaps.push(Problem::new(path, message).at(entry.place().clone()));
        }
    }
    gaps
}
