//! The web pages, rendered on the server from the responses of the JSON API.
//!
//! Each page is a function from a response to HTML. Nothing here does I/O, so that pages can be
//! tested as text. `maud` escapes all text and checks the markup at compile time.
//!
//! Start at the function `page` of a module such as [`services`]. It takes a [`Frame`], which
//! describes the viewer and adds the navigation. Pages share [`chart`], [`mod@format`], [`links`] and
//! the small elements in `elements.rs`.

pub mod account;
pub mod assets;
pub mod attention;
pub mod change_settings;
pub mod changes;
pub mod chart;
pub mod cluster;
pub mod discards;
mod elements;
pub mod environments;
pub mod format;
pub mod frame;
pub mod health;
mod kafka;
pub mod links;
pub mod map;
pub mod missing;
mod palette;
pub mod prepared_queries;
pub mod query;
mod same_requests;
pub mod send;
pub mod service;
pub mod services;
pub mod session;
mod settings;
pub mod tenant;
pub mod tenants;
pub mod trace;
pub mod usage;
pub mod why;
pub mod yaml;

pub use frame::{Frame, Page, SpanAccess};
