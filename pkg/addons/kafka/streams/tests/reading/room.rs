//! Admission of records while half of the reader's queues is used.

use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use spanmill_streams::{Cursor, Generators, Now, Position, Reader, Record, StreamId};

struct NoGenerators;

impl Generators for NoGenerators {
    fn all(&self) -> Vec<Arc<str>> {
        Vec::new()
    }

    fn first_of(&self, _: &TenantId) -> Option<Arc<str>> {
        None
    }
}

#[test]
fn only_older_records_are_admitted_unless_the_queued_ones_are_blocked() {
    let at = |seconds| Now {
        elapsed: Duration::from_secs(seconds),
        unix_ms: 900_000,
    };
    let (stream, cursor, position) = (StreamId::default(), Cursor::Main, Position::default());
    let mut reader = Reader::new("reader", Duration::from_secs(900), 10_000);
    reader.open(stream, position, "");
    let (record, tenant) = (
        Record {
            stream,
            cursor,
            position,
            timestamp_ms: 1_000,
        },
        TenantId::single(),
    );
    reader.read(&record, Some(&tenant), at(0));
    reader.add(&record, &tenant, &[0; 6_000], 1);
    reader.calls(&NoGenerators, at(0));
    let room = reader.room(cursor, at(0));
    assert_eq!((room.before_ms, room.admits_live), (1_000, true));
    assert_eq!(reader.room(cursor, at(2)).before_ms, i64::MAX);
}
