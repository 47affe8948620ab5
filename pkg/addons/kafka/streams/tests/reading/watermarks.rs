//! The streams for which tenants wait.

use spanmill_streams::{Report, Reports, StreamId, StreamTime};

const START_MS: i64 = 10_000_000;

/// Returns whether tenants wait for a stream after two minutes of these times, beside a stream that is live.
fn is_awaited(time_ms: fn(i64) -> i64) -> bool {
    let mut reports = Reports::default();
    let mut add = |elapsed_ms: i64, time_ms| {
        let streams = [(0, elapsed_ms), (1, time_ms)].map(|(partition, time_ms)| StreamTime {
            stream: StreamId {
                partition,
                ..StreamId::default()
            },
            time_ms: START_MS + time_ms,
            ..StreamTime::default()
        });
        let report = Report {
            streams: streams.into(),
            ..Report::default()
        };
        reports.add(report, 3_000_000, START_MS + elapsed_ms);
    };
    add(0, 0);
    (1..=120).for_each(|second| add(second * 1_000, time_ms(second * 1_000)));
    reports.watermarks(START_MS + 120_000).lagging.is_empty()
}

#[test]
fn stream_that_goes_back_is_awaited_only_while_it_reads_on() {
    type Time = fn(i64) -> i64;
    let cases: [(&str, Time, bool); 4] = [
        ("reads a slow clock", |ms| 2 * ms - 1_800_000, true),
        ("reads it too slowly", |ms| ms / 4 - 1_800_000, false),
        ("stands", |_| -1_800_000, false),
        (
            "crashes again and again",
            |ms| ms % 9_000 * 2 - 20_000,
            false,
        ),
    ];
    for (name, time_ms, expected) in cases {
        assert_eq!(is_awaited(time_ms), expected, "{name}");
    }
}
