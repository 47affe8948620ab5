//! Fuzzes the decoding of Kafka records: see `batches` and `records`.

#![no_main]

extern crate spanmill_distributor as distributor;
extern crate spanmill_otlp as otlp;

#[path = "../batches.rs"]
mod batches;
#[path = "../records.rs"]
mod records;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for codec in 0..=4 {
        let _ = batches::values(bytes, codec, 4_096);
    }
    for encoding in records::ENCODINGS {
        records::check(bytes, *encoding);
    }
});
