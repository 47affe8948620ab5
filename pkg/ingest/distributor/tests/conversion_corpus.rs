//! Replays the corpus of the fuzz target `conversion`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

#[path = "../fuzz/conversions.rs"]
mod conversions;

#[test]
fn stored_corpus_passes_and_recorded_requests_are_converted() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/conversion");
    let mut spans: Vec<_> = conversions::ALL.map(|(name, _)| (name, 0)).into();
    for entry in std::fs::read_dir(corpus).unwrap() {
        let path = entry.unwrap().path();
        let bytes = std::fs::read(&path).unwrap();
        let stem = path.file_name().unwrap().to_str().unwrap();
        for ((name, conversion), (_, count)) in conversions::ALL.into_iter().zip(&mut spans) {
            let found = conversions::check(&bytes, conversion);
            // Requests that were recorded from clients have the name of their protocol.
            if stem.starts_with(name) {
                *count += found;
            }
        }
    }
    for (name, count) in spans {
        assert_eq!(count, 6, "{name}");
    }
}
