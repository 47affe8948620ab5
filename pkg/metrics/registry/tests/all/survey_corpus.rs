//! Replays the fuzzing corpus of surveys as an ordinary test.

use std::path::Path;

#[path = "../../fuzz/surveys.rs"]
mod surveys;

#[test]
fn stored_corpus_passes_and_contains_valid_surveys() {
    let corpus = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/survey"));
    let mut read = Vec::new();
    for entry in std::fs::read_dir(corpus).unwrap() {
        let path = entry.unwrap().path();
        eprintln!("{}", path.display());
        if surveys::check(&std::fs::read(&path).unwrap()) {
            read.push(path.file_name().unwrap().to_string_lossy().into_owned());
        }
    }
    read.sort_unstable();
    assert_eq!(read, ["none", "one", "two_families"]);
}
