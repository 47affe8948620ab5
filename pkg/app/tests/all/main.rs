//! Tests that compare the manual with the program.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod documentation;
mod tempo_keys;
