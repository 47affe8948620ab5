//! Fuzzes the conversions of Zipkin and Jaeger spans: see `conversions`.

#![no_main]

extern crate spanmill_otlp as otlp;

#[path = "../conversions.rs"]
mod conversions;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for (_, conversion) in conversions::ALL {
        conversions::check(bytes, conversion);
    }
});
