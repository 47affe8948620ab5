//! Tests of a single generator's endpoints: Tempo's push service, and scrapes.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod harness;
mod scrape_responses;
mod scraped_rates;
mod tempo_push;
