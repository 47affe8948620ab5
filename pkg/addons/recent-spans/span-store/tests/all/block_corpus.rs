//! Replays the fuzzing corpus of blocks as an ordinary test, also with changed and missing bytes.

use std::path::Path;

#[path = "../../fuzz/blocks.rs"]
mod blocks;

#[test]
fn stored_corpus_holds() {
    let directory = blocks::Directory::new();
    let corpus = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/block"));
    let valid = std::fs::read(corpus.join("valid")).unwrap();
    assert!(directory.check(&valid));
    for entry in std::fs::read_dir(corpus).unwrap() {
        directory.check(&std::fs::read(entry.unwrap().path()).unwrap());
    }
    for position in (0..valid.len()).step_by(977) {
        directory.check(&valid[..position]);
        let mut changed = valid.clone();
        changed[position] ^= 0x55;
        directory.check(&changed);
    }
}
