//! The behaviors that only `make test-full` tests.

mod aging;
mod collector;
mod cortex;
mod decompression_bombs;
mod many_tenants;
mod outages;
mod shared_collector;
