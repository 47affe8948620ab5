//! The JSON of the HTTP API: one type for each response and request body.
//!
//! The server writes these types; `spanmillctl`, the web pages and other nodes read them.
//! Later versions may add fields. No field changes its meaning.
//!
//! [`processors`] declares the processors that settings, responses and metrics name.

pub mod accounts;
pub mod attention;
pub mod backup;
pub mod billing;
pub mod changes;
pub mod condition;
pub mod environments;
pub mod failures;
pub mod kafka;
pub mod listeners;
pub mod log_level;
pub mod missing_service;
pub mod namespaces;
pub mod overrides;
pub mod plans;
pub mod problems;
pub mod processors;
pub mod receivers;
pub mod requests;
pub mod ring;
pub mod services;
pub mod settings;
pub mod tenants;
pub mod usage;
