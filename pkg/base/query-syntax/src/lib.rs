//! The syntax of TraceQL: parses the text of a query into a tree, and prints it. Start at [`parse`].
//!
//! `lexer` and `parser` build the tree of [`ast`], `validate` checks its types, and `display` prints it. Settings
//! check their queries with this crate, and so do not need the engine, `traceql`.

pub mod arithmetic;
pub mod ast;
mod display;
mod error;
mod fields;
mod lexer;
mod parser;
mod tag_search;
mod validate;
pub mod value;

pub use error::ParseError;
pub use parser::{MAX_DEPTH, MAX_QUERY_BYTES, parse, parse_setting};
pub use tag_search::tag_condition;
pub use value::Value;
