//! The log of a distributor's own records. Each other distributor has a position in it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use server::recent_requests::DEDUPLICATION_PERIOD;
use tokio::time::Instant;

use super::record::PushRecords;
use super::{MAX_PER_GENERATION, PushRecord};

/// The memory of the log in bytes. Above it, a distributor that is silent or new misses the oldest records.
const MAX_BYTES: usize = 8 << 20;

/// The size in bytes from which a message takes no more records.
const MESSAGE_BYTES: usize = 256 << 10;

/// The largest record that is sent, in bytes. It is that of a split request with a million spans.
const MAX_RECORD_BYTES: usize = 1 << 20;

/// The number of routine records that a distributor gets from all others in a second. It could not keep more for the
/// whole period, and the traffic must not grow with the square of the number of distributors.
pub(super) const ROUTINE_PER_SECOND: usize =
    MAX_PER_GENERATION / DEDUPLICATION_PERIOD.as_secs() as usize;

/// The time without a tick of the replication after which this process has stalled.
const STALL: Duration = Duration::from_millis(1_500);

/// The time after a stall in which the other distributors send what this one has missed.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// How soon other distributors need a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The push was complete at once. Only a lost response causes a retry.
    Routine,
    /// A retry is likely.
    AtOnce,
}

#[derive(Debug, Default)]
pub(super) struct RecordLog {
    records: VecDeque<(Instant, PushRecord)>,
    /// The position of the first record.
    start: u64,
    bytes: usize,
    /// The position after the last urgent record.
    pub(super) urgent_end: u64,
    /// The position up to which all distributors that respond have the records.
    pub(super) replicated: u64,
    /// The number of other distributors that are alive.
    peers: usize,
    /// The start of the current second, and the routine records in it.
    routine: Option<(Instant, usize)>,
    /// The last tick of the replication; `None` if there is no other distributor.
    last_tick: Option<Instant>,
    stall_ended: Option<Instant>,
}

impl RecordLog {
    pub(super) fn append(&mut self, record: &PushRecord, urgency: Urgency, now: Instant) {
        if memory_bytes(record) > MAX_RECORD_BYTES {
            return;
        }
        match urgency {
            Urgency::AtOnce => self.urgent_end = self.end() + 1,
            Urgency::Routine if self.admits_routine(now) => {}
            Urgency::Routine => return,
        }
        self.bytes += memory_bytes(record);
        self.records.push_back((now, record.clone()));
        self.truncate(now);
    }

    pub(super) fn make_urgent(&mut self) {
        self.urgent_end = self.end();
    }

    /// Returns the position after the last record.
    pub(super) fn end(&self) -> u64 {
        self.start + self.records.len() as u64
    }

    /// Returns whether there is another distributor, alive or not.
    pub(super) fn is_shared(&self) -> bool {
        self.last_tick.is_some()
    }

    /// Returns a message with the records from a position on, and the position after them.
    pub(super) fn read(&self, position: u64, now: Instant) -> (Bytes, u64) {
        let position = position.max(self.start);
        let (mut message, mut bytes) = (PushRecords::default(), 0);
        for (at, record) in self.records.iter().skip((position - self.start) as usize) {
            let mut record = record.clone();
            record.age_seconds = (now - *at).as_secs() as u32;
            bytes += record.encoded_len();
            message.records.push(record);
            if bytes >= MESSAGE_BYTES {
                break;
            }
        }
        let end = position + message.records.len() as u64;
        (message.encode_to_vec().into(), end)
    }

    /// Notes that the replication runs, with `alive` of `known` other distributors.
    pub(super) fn tick(&mut self, alive: usize, known: usize, now: Instant) {
        self.outdated_until(now);
        self.last_tick = (known > 0).then_some(now);
        self.peers = alive;
        self.truncate(now);
    }

    /// Returns until when the records of other distributors may be missing, because this process has stalled. It then
    /// reads requests whose clients have long retried elsewhere.
    pub(super) fn outdated_until(&mut self, now: Instant) -> Option<Instant> {
        if now - self.last_tick? >= STALL {
            (self.last_tick, self.stall_ended) = (Some(now), Some(now));
        }
        Some(self.stall_ended? + CATCH_UP_TIME).filter(|until| now < *until)
    }

    fn admits_routine(&mut self, now: Instant) -> bool {
        self.routine
            .take_if(|(since, _)| now - *since >= Duration::from_secs(1));
        let (_, count) = self.routine.get_or_insert((now, 0));
        *count += 1;
        *count <= ROUTINE_PER_SECOND / self.peers.max(1)
    }

    fn truncate(&mut self, now: Instant) {
        while let Some((at, record)) = self.records.front()
            && (self.bytes > MAX_BYTES || now - *at >= DEDUPLICATION_PERIOD)
        {
            self.bytes -= memory_bytes(record);
            self.start += 1;
            self.records.pop_front();
        }
    }
}

fn memory_bytes(record: &PushRecord) -> usize {
    size_of::<(Instant, PushRecord)>() + record.progress.as_ref().map_or(0, |it| it.memory_bytes())
}
