//! Fuzzes the views of an OTLP request: see `compare_with_prost::check`.

#![no_main]

#[path = "../compare_with_prost.rs"]
mod compare_with_prost;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| compare_with_prost::check(bytes));
