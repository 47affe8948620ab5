//! Replays the fuzzing corpus of responses as an ordinary test, and tries some more inputs.

use std::path::Path;
use std::time::Duration;

use proptest::prelude::*;
use spanmill_remote_write::response::{Attempt, FailureCause};
use spanmill_remote_write::{DropReason, ValidSamples, WrittenCounts};

#[path = "../../fuzz/responses.rs"]
mod responses;

#[test]
fn stored_corpus_holds() {
    let corpus = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz/corpus/response"));
    let mut inputs = 0;
    for entry in std::fs::read_dir(corpus).unwrap() {
        let path = entry.unwrap().path();
        eprintln!("{}", path.display());
        responses::check(&std::fs::read(&path).unwrap());
        inputs += 1;
    }
    assert!(inputs >= 12, "only {inputs} inputs");
}

#[test]
fn responses_have_the_documented_meaning() {
    let read = |text: &str| responses::check(text.as_bytes()).unwrap();
    let [one, two] = read("204\r\n\r\n");
    assert_eq!(one, Attempt::Delivered(None));
    let unsupported = |problem: &str, reason| Attempt::Unsupported {
        problem: problem.to_owned(),
        reason,
    };
    let problem = "204 No Content, but no header says how much was written";
    assert_eq!(two, unsupported(problem, DropReason::NotWritten));

    let name = "X-Prometheus-Remote-Write-Samples-Written";
    let [_, two] = read(&format!("200\r\n{name}: 17\r\n\r\n"));
    let counts = |samples| WrittenCounts {
        samples,
        exemplars: 0,
    };
    assert_eq!(two, Attempt::Delivered(Some(counts(17))));

    let [one, _] = read("503\nRetry-After: 99999999999999999999\n\na\nb\x1bc\n");
    let busy = Attempt::Failed {
        problem: "503 Service Unavailable: a b c".to_owned(),
        retry_after: Some(Duration::from_secs(300)),
        cause: FailureCause::Unavailable,
    };
    assert_eq!(one, busy);

    let [one, two] = read(&format!("400\n{name}: 2\n\nout of bounds\n"));
    let rejected = |written| Attempt::Rejected {
        problem: "400 Bad Request: out of bounds".to_owned(),
        reason: DropReason::TooOld,
        written,
        valid_samples: ValidSamples::RejectedUnlessCounted,
    };
    assert_eq!([one, two], [rejected(None), rejected(Some(counts(2)))]);

    let [one, _] = read("500\n\ntoo old sample\n");
    let Attempt::Rejected {
        reason,
        valid_samples,
        ..
    } = one
    else {
        panic!("{one:?}");
    };
    assert_eq!(
        (reason, valid_samples),
        (DropReason::TooOld, ValidSamples::Rejected)
    );

    let [one, _] = read("308\nLocation: https://new/api/v1/push\n\nmoved\n");
    let moved = Attempt::Redirected {
        problem: "308 Permanent Redirect".to_owned(),
        location: Some("https://new/api/v1/push".to_owned()),
    };
    assert_eq!(one, moved);

    let [_, two] = read("415\n\nno\n");
    let problem = "415 Unsupported Media Type: no";
    assert_eq!(two, unsupported(problem, DropReason::UnsupportedMediaType));
}

proptest! {
    /// forall statuses, values of a header and bodies: the response is interpreted.
    #[test]
    fn any_response_is_interpreted(
        status in 100_u16..1000,
        asked in "[ -~]{0,40}",
        body in prop::collection::vec(any::<u8>(), 0..600),
    ) {
        let head = format!(
            "{status}\nRetry-After:{asked}\nX-Prometheus-Remote-Write-Samples-Written:{asked}\n\n"
        );
        prop_assert!(responses::check(&[head.as_bytes(), &body].concat()).is_some());
    }
}
