//! Decodes a document tree into typed settings and collects all errors.
//!
//! Settings types only derive `Deserialize`. A serde error normally ends decoding at the first
//! problem. Here, the faulty node is noted and skipped, and the document is decoded again, until no
//! new problem turns up. Unknown keys are reported as well.

use std::cell::RefCell;
use std::collections::HashSet;

use serde::de::{Deserialize, DeserializeOwned, Deserializer};

use crate::document_tree::Node;
use crate::problem::{Problem, Problems};

mod collections;
mod decode_error;
mod node_deserializer;

use decode_error::ErrorKind;
use node_deserializer::{NodeDeserializer, PathTo};

/// Number of problems in one document after which decoding stops.
const MAX_PROBLEMS: usize = 100;

/// Decodes a document into settings.
///
/// A key without a value (null) counts as absent, and a missing mapping as an empty one. Some
/// values are converted: unquoted YAML 1.1 words (`yes`, `off`) to booleans, any unquoted scalar to
/// text as it is written, and `15e6` to a whole number.
///
/// # Errors
///
/// Every unknown key and every value that does not fit.
pub fn decode<T: DeserializeOwned>(node: &Node) -> Result<T, Problems> {
    match decode_partly(node, "") {
        (Some(value), problems) => problems.or(value),
        (None, problems) => problems.or(()).and_then(|()| Err(Problems::new())),
    }
}

/// Decodes like [`decode`], and returns settings even if there are problems: the faulty values
/// are left out, so that the rest can be validated. Returns no settings if too much is wrong.
/// `path` is the dotted path of the node, for messages.
pub fn decode_partly<T: DeserializeOwned>(node: &Node, path: &str) -> (Option<T>, Problems) {
    let state = State::default();
    loop {
        let deserializer = NodeDeserializer::root(node, PathTo::Root(path), &state);
        let error = match T::deserialize(deserializer) {
            Ok(value) => return (Some(value), state.problems.into_inner()),
            Err(error) => error,
        };
        let mut problems = state.problems.borrow_mut();
        let Some(at) = error.at else {
            // All parts were accepted, but the type rejects the document as a whole.
            problems.push(Problem::new(path, error.kind.message(node)).at(node.place.clone()));
            break;
        };
        match error.kind {
            ErrorKind::Null => {}
            // The key exists. It was skipped because its value did not fit, which is reported
            // already.
            ErrorKind::Missing(_) if state.broken.borrow().contains(&at.address) => {}
            fault => problems.push(Problem::new(at.path, fault.to_string()).at(at.place)),
        }
        let fresh = state.skipped.borrow_mut().insert(at.address);
        if let Some(parent) = at.parent {
            state.broken.borrow_mut().insert(parent);
        }
        if !fresh || at.parent.is_none() || problems.iter().count() >= MAX_PROBLEMS {
            break;
        }
    }
    let mut problems = state.problems.into_inner();
    if problems.is_empty() {
        problems.push(Problem::new(path, "the document cannot be read").at(node.place.clone()));
    }
    (None, problems)
}

/// State that is kept while one document is decoded repeatedly.
///
/// Nodes are identified by their address in memory, because the tree does not move meanwhile.
#[derive(Debug, Default)]
struct State {
    problems: RefCell<Problems>,
    /// Nodes to skip, because they do not fit or are null.
    skipped: RefCell<HashSet<usize>>,
    /// Nodes with a skipped child.
    broken: RefCell<HashSet<usize>>,
    /// Unknown keys that were reported already.
    unknown: RefCell<HashSet<usize>>,
}

/// Deserializes an optional block that is enabled by its key alone: `grpc:` without a value is
/// `Some` with the defaults, and only a missing key is `None`.
///
/// Use it with `#[serde(default, deserialize_with = "settings::default_if_empty")]`.
///
/// # Errors
///
/// If the value does not fit.
pub fn default_if_empty<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::<T>::deserialize(deserializer).map(|value| Some(value.unwrap_or_default()))
}

#[cfg(test)]
mod tests;
