//! Replays the corpus of the fuzz target: its first inputs, and those that once failed.

#[path = "../fuzz/round_trip.rs"]
mod round_trip;

#[test]
fn corpus_is_rejected_or_printed_as_the_same_query() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/query");
    let mut inputs = 0;
    for entry in std::fs::read_dir(corpus).unwrap() {
        round_trip::check(&std::fs::read(entry.unwrap().path()).unwrap());
        inputs += 1;
    }
    assert!(inputs >= 6, "{inputs} inputs in {corpus}");
}
