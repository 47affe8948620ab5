//! Replays the corpus of the fuzz target. It has a file with one span for each encoding.

#[path = "../../fuzz/records.rs"]
mod fuzz;

use distributor::config::receivers::kafka::RecordEncoding::{
    self, JaegerJson, JaegerProto, OtlpJson, OtlpProto, Tempo,
};
use fuzz::{ENCODINGS, check};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/record");

fn decoded(encoding: RecordEncoding) -> Vec<u8> {
    check(
        &std::fs::read(format!("{CORPUS}/{encoding}")).unwrap(),
        encoding,
    )
}

#[test]
fn encodings_of_one_span_give_the_same_request() {
    for (one, other) in [
        (OtlpProto, OtlpJson),
        (OtlpProto, Tempo),
        (JaegerProto, JaegerJson),
    ] {
        assert!(!decoded(one).is_empty());
        assert_eq!(decoded(one), decoded(other), "{other}");
    }
}

#[test]
fn truncated_records_and_those_of_other_encodings_leave_the_request_intact() {
    for file in std::fs::read_dir(CORPUS).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        for length in 0..=bytes.len() {
            for encoding in ENCODINGS {
                check(&bytes[..length], *encoding);
            }
        }
    }
}
