use std::io::Write as _;

use super::record::{PushSummary, Selection};
use super::segment::Segment;
use crate::gaps::{Gap, GapReason, modified_ns};

fn summary(spans: u32, first_start_ns: u64, last_end_ns: u64) -> PushSummary {
    PushSummary {
        arrival_ns: 7,
        selection: Selection {
            min_end_ns: 5,
            max_end_ns: 500,
            has_only_server_spans: true,
        },
        spans,
        first_start_ns,
        last_end_ns,
    }
}

#[test]
fn pushes_are_read_as_they_were_appended() {
    let directory = tempfile::tempdir().unwrap();
    let (segment, file) = Segment::create(directory.path(), 3).unwrap();
    segment.append(&file, &summary(2, 10, 30), b"one").unwrap();
    segment.append(&file, &summary(1, 8, 20), b"").unwrap();
    let [chunk] = segment.chunks()[..] else {
        panic!("one chunk")
    };
    assert_eq!(
        (chunk.spans, chunk.first_start_ns, chunk.last_end_ns),
        (3, 8, 30)
    );
    let records = segment.read(&chunk).unwrap();
    let read: Vec<_> = records
        .iter()
        .map(|it| (it.summary, &it.request[..]))
        .collect();
    assert_eq!(
        read,
        [(summary(2, 10, 30), &b"one"[..]), (summary(1, 8, 20), b"")]
    );
    let (again, gap) = Segment::recover(segment.path().to_owned(), 3, &file.metadata().unwrap());
    assert_eq!((again.chunks(), gap), (segment.chunks(), None));
}

#[test]
fn a_damaged_end_is_a_gap_and_the_rest_is_kept() {
    for tail in [&b"half a header"[..], &[0; 100], &[0xff; 100]] {
        let directory = tempfile::tempdir().unwrap();
        let (segment, file) = Segment::create(directory.path(), 1).unwrap();
        // Larger than the buffer for the recovery.
        segment
            .append(&file, &summary(1, 1, 2), &vec![7; 600_000])
            .unwrap();
        (&file).write_all(tail).unwrap();
        let metadata = file.metadata().unwrap();
        let (again, gap) = Segment::recover(segment.path().to_owned(), 1, &metadata);
        assert_eq!(
            gap,
            Some(Gap::new(GapReason::Damaged, (5, modified_ns(&metadata))))
        );
        assert_eq!(again.chunks(), segment.chunks());
    }
}
