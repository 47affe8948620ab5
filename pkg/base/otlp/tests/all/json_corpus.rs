//! Replays the corpus of the fuzz target `json`.

use std::collections::BTreeMap;
use std::path::Path;

#[path = "../../fuzz/json.rs"]
mod json;

#[test]
fn stored_corpus_passes_and_valid_requests_keep_their_spans() {
    let corpus = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/json"));
    let mut spans = BTreeMap::new();
    for entry in std::fs::read_dir(corpus).unwrap() {
        let path = entry.unwrap().path();
        eprintln!("{}", path.display());
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if let Some(found) = json::check(&std::fs::read(&path).unwrap()) {
            spans.insert(name, found);
        }
    }
    let of = |name: &str| spans.get(name).copied();
    assert_eq!(of("example"), Some(1));
    assert_eq!(of("nulls"), Some(1));
    assert_eq!(of("other_ids"), Some(1), "only this span is rejected");
    assert_eq!(of("empty"), Some(0));
    assert_eq!(of("deep"), None, "nested too deeply");
}
