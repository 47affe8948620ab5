//! Tests that read stored files.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod block_corpus;
mod formats;
