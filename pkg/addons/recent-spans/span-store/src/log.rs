//! A tenant's write-ahead log: segment files of pushes, in the order of their arrival.
//!
//! Appending does not decode spans. A record says which of its spans are stored, so that every reader
//! makes the same selection, whatever the settings are then.

pub(crate) mod excluded_attributes;
pub mod record;
pub mod segment;

#[cfg(test)]
mod tests;
