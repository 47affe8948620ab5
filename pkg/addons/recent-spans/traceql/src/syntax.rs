//! The text of a query: `lexer` and `parser` build the tree of [`ast`], `validate` checks its types, and `display`
//! prints it.

pub mod ast;
pub(crate) mod display;
pub(crate) mod error;
pub(crate) mod fields;
pub(crate) mod lexer;
pub(crate) mod parser;
pub(crate) mod tag_search;
pub(crate) mod validate;
