//! Replays the corpus of the fuzz target `view`, and the recorded requests of the conformance
//! tests.

use std::path::Path;

use crate::compare_with_prost;

#[test]
fn stored_corpus_passes() {
    let corpus = replay(Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/fuzz/corpus/view"
    )));
    assert!(corpus > 100, "only {corpus} inputs");
}

#[test]
fn recorded_requests_pass() {
    let recorded = replay(Path::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../integration/testdata/conformance/inputs"
    )));
    assert!(recorded > 10, "only {recorded} inputs");
}

/// Checks all files below a directory; returns how many there are.
fn replay(directory: &Path) -> usize {
    let mut inputs = 0;
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            inputs += replay(&path);
            continue;
        }
        eprintln!("{}", path.display());
        compare_with_prost::check(&std::fs::read(&path).unwrap());
        inputs += 1;
    }
    inputs
}
