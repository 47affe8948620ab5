//! Reads configuration files: YAML into typed settings, with precise error messages.
//!
//! [`read_file`] parses a file into a tree that knows the line and column of each value.
//! [`decode()`] turns the tree into a typed struct. All problems are reported at once, each with
//! file, line and key. `decode` also rejects unknown keys, so settings types need no
//! `deny_unknown_fields`.

pub mod byte_size;
mod closest_name;
pub mod comma_separated;
mod confusable_characters;
pub mod decode;
pub mod diff_from_defaults;
pub mod document_tree;
pub mod duration;
pub mod expand_env;
mod list_gaps;
mod loopback;
pub mod problem;
pub mod remove_entry;
mod scan;
mod schema;
pub mod schema_tree;
pub mod secret;
pub mod source_text;
pub mod tempo_keys;
mod text_file;
mod text_lint;
pub mod yaml;

pub use byte_size::ByteSize;
pub use closest_name::closest_name;
pub use decode::{decode, decode_partly, default_if_empty};
pub use diff_from_defaults::{changed_values, diff_from_defaults};
pub use document_tree::{Content, Entry, Node};
pub use list_gaps::list_gaps;
pub use loopback::is_loopback_host;
pub use problem::{Problem, Problems};
pub use remove_entry::{PathStep, remove_entry};
pub use secret::Secret;
pub use source_text::{Place, Source};
pub use text_file::read_text;
pub use text_lint::lint_text;
pub use yaml::{read_file, read_str, to_yaml};
