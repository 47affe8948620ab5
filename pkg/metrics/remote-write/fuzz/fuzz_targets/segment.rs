//! Arbitrary bytes as a segment of the spool: see `segments::Directory::check`.

#![no_main]

#[path = "../segments.rs"]
mod segments;

thread_local! {
    static DIRECTORY: segments::Directory = segments::Directory::new();
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| DIRECTORY.with(|directory| directory.check(bytes)));
