//! Arbitrary bytes as the files of a block: see `blocks::Directory::check`.

#![no_main]

// Its name in the crate whose test shares the module below.
extern crate spanmill_query_syntax as query_syntax;
extern crate spanmill_traceql as traceql;

#[path = "../blocks.rs"]
mod blocks;

thread_local! {
    static DIRECTORY: blocks::Directory = blocks::Directory::new();
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    DIRECTORY.with(|directory| directory.check(bytes));
});
