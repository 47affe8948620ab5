//! The protobuf messages between a reader and a generator. Times are in milliseconds since the Unix epoch.
//!
//! They are declared here and not generated, because the state machines sort by them and keep them.

use std::ops::Range;

use bytes::Bytes;
use prost::Message;

use crate::outage::Outage;

/// One partition of one topic. A topic that is created again has other streams.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct StreamId {
    /// The upper half of the topic's id.
    #[prost(fixed64, tag = "1")]
    pub topic_high: u64,
    /// The lower half of the topic's id.
    #[prost(fixed64, tag = "2")]
    pub topic_low: u64,
    /// The number of the partition.
    #[prost(int32, tag = "3")]
    pub partition: i32,
}

/// The position of a record. The epoch is compared first, because a new leader may use offsets again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Position {
    /// The leader epoch plus 1, or 0 if it is unknown.
    #[prost(int32, tag = "1")]
    pub epoch: i32,
    /// The offset in the partition.
    #[prost(int64, tag = "2")]
    pub offset: i64,
}

/// A position with the time that its stream has there.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Place {
    /// The position.
    #[prost(message, required, tag = "1")]
    pub position: Position,
    /// The stream's time.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
}

/// A call from a reader to a generator.
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    /// Records, and questions about positions.
    #[prost(message, repeated, tag = "1")]
    pub pushes: Vec<Push>,
    /// The reader's progress.
    #[prost(message, optional, tag = "2")]
    pub report: Option<Report>,
    /// The age from which the reader skips records.
    #[prost(int64, tag = "3")]
    pub max_backlog_ms: i64,
    /// Whether the response should have [`Response::progress`].
    #[prost(bool, tag = "4")]
    pub asks_progress: bool,
}

/// The next records of one tenant in one stream. Without any, it only asks for the tenant's position.
#[derive(Clone, PartialEq, Message)]
pub struct Push {
    /// The tenant's id.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The stream.
    #[prost(message, required, tag = "2")]
    pub stream: StreamId,
    /// The place before which saved states have covered all records of the tenant.
    #[prost(message, required, tag = "3")]
    pub floor: Place,
    /// The position that the home must have reached. The tenant has no records between it and the batches.
    #[prost(message, required, tag = "4")]
    pub from: Position,
    /// The records, in order.
    #[prost(message, repeated, tag = "5")]
    pub batches: Vec<Batch>,
    /// The stream's time at the tenant's next record, even if the push lacks that record.
    #[prost(int64, tag = "6")]
    pub time_ms: i64,
    /// The log that the positions refer to; `None` in format 1, that of 0.1.0.
    #[prost(message, optional, tag = "7")]
    pub origin: Option<Origin>,
}

/// The facts by which a home notices that a stream continues another log, such as the source of a mirror.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Origin {
    /// The hash of the topic's name. It equals [`StreamId::topic_high`] if the broker has no topic ids.
    #[prost(fixed64, tag = "1")]
    pub topic: u64,
    /// The [`StreamId::topic_high`] of the topic from which the commit was copied, or 0. A mirror can have another name.
    #[prost(fixed64, tag = "2")]
    pub former: u64,
    /// A number that distinguishes logs with the same stream id. 0 matches any.
    #[prost(int64, tag = "3")]
    pub generation: i64,
    /// The time from which the group reads this log.
    #[prost(int64, tag = "4")]
    pub since_ms: i64,
}

/// Consecutive records of a tenant that have about the same timestamp.
#[derive(Clone, PartialEq, Message)]
pub struct Batch {
    /// The rounded timestamp of the records, against which the time slack is measured.
    #[prost(int64, tag = "1")]
    pub timestamp_ms: i64,
    /// The time of the first record: its timestamp unless that is in the future, but at least the stream's time.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    /// The records.
    #[prost(message, repeated, tag = "3")]
    pub records: Vec<RecordEnd>,
    /// The OTLP requests of the records. Any sequence of them is an OTLP request, too.
    #[prost(bytes = "bytes", tag = "4")]
    pub requests: Bytes,
}

/// A record in a batch.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct RecordEnd {
    /// Its position.
    #[prost(message, required, tag = "1")]
    pub position: Position,
    /// The bytes of the batch up to the end of this record.
    #[prost(uint32, tag = "2")]
    pub bytes: u32,
    /// The spans of the batch up to the end of this record.
    #[prost(uint32, tag = "3")]
    pub spans: u32,
}

/// The times up to which homes have counted the records of one reader. Every generator gets it.
#[derive(Clone, PartialEq, Message)]
pub struct Report {
    /// The id of the reader's node.
    #[prost(string, tag = "1")]
    pub reader: String,
    /// The streams of this reader, the latest first.
    #[prost(message, repeated, tag = "2")]
    pub streams: Vec<StreamTime>,
    /// The number of streams of all readers; `None` until a broker has named them.
    #[prost(uint32, optional, tag = "3")]
    pub all_streams: Option<u32>,
    /// The recent outages of Kafka.
    #[prost(message, repeated, tag = "4")]
    pub outages: Vec<Outage>,
}

/// The time up to which a stream is read.
#[derive(Clone, PartialEq, Message)]
pub struct StreamTime {
    /// The stream.
    #[prost(message, required, tag = "1")]
    pub stream: StreamId,
    /// The time; 0 until the reader has seen a record or the end.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    /// The tenants whose homes may lack earlier records, unless a stream with a later time delays them as much.
    #[prost(message, repeated, tag = "3")]
    pub delayed: Vec<DelayedTenant>,
    /// The number of empty streams that this entry stands for; 0 if it is a stream itself.
    #[prost(uint32, tag = "4")]
    pub empty_streams: u32,
    /// The only tenant to which the time applies; `None` if it applies to all, as up to format 2.
    #[prost(message, optional, tag = "5")]
    pub first_tenant: Option<FirstTenant>,
}

/// A tenant whose timestamps are the only evidence for the time of a stream.
#[derive(Clone, PartialEq, Message)]
pub struct FirstTenant {
    /// The tenant's id.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The stream's time for all other tenants; 0 if it is not known yet.
    #[prost(int64, tag = "2")]
    pub others_ms: i64,
}

/// A tenant whose home may lack records that were read.
#[derive(Clone, PartialEq, Message)]
pub struct DelayedTenant {
    /// The tenant's id.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The time of the oldest such record.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
}

/// The response of a generator.
#[derive(Clone, PartialEq, Message)]
pub struct Response {
    /// One answer for each push, in their order.
    #[prost(message, repeated, tag = "1")]
    pub answers: Vec<Answer>,
    /// On request: the times up to which its tenants have counted.
    #[prost(message, repeated, tag = "2")]
    pub progress: Vec<TopicTime>,
    /// Whether that list may lack tenants, because they have no home yet; `None` in format 1, which has no list.
    #[prost(bool, optional, tag = "3")]
    pub is_starting: Option<bool>,
}

/// The time before which all tenants of a generator have counted their records of one log of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TopicTime {
    /// [`Origin::topic`]. For positions that 0.1.0 has saved, it equals `log`.
    #[prost(fixed64, tag = "1")]
    pub topic: u64,
    /// The time; `i64::MAX` if all positions in this log are continued in another one.
    #[prost(int64, tag = "2")]
    pub time_ms: i64,
    /// [`StreamId::topic_high`].
    #[prost(fixed64, tag = "3")]
    pub log: u64,
}

/// The answer to a push.
#[derive(Clone, PartialEq, Message)]
pub struct Answer {
    /// The reason for which the generator has no positions to report; empty if it has.
    #[prost(string, tag = "1")]
    pub refusal: String,
    /// With a refusal: the id of the home, if the generator knows it.
    #[prost(string, tag = "2")]
    pub home: String,
    /// The position before which records were counted earlier, in this log or in the one that it continues.
    #[prost(message, required, tag = "3")]
    pub before: Position,
    /// The place before which all records are counted.
    #[prost(message, required, tag = "4")]
    pub counted: Place,
    /// The place before which all records are in a saved state.
    #[prost(message, required, tag = "5")]
    pub safe: Place,
    /// The latest time of a batch that the home takes now. Later ones wait for its next samples.
    #[prost(int64, tag = "6")]
    pub until_ms: i64,
}

impl Position {
    /// Returns the lowest position after this one.
    pub fn next(self) -> Self {
        Self {
            offset: self.offset.saturating_add(1),
            ..self
        }
    }
}

impl Push {
    /// Returns the size of its records.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.requests.len()).sum()
    }
}

impl Batch {
    /// Returns the records in a range as one OTLP request, with its number of spans; `None` if there are none.
    pub fn between(&self, range: Range<Position>) -> Option<(Bytes, u64)> {
        let last_before = |position| {
            let count = self
                .records
                .partition_point(|record| record.position < position);
            self.records.get(count.checked_sub(1)?).copied()
        };
        let (start, end) = (
            last_before(range.start).unwrap_or_default(),
            last_before(range.end)?,
        );
        let request = self
            .requests
            .get(start.bytes as usize..end.bytes as usize)?;
        let spans = end.spans.saturating_sub(start.spans);
        (!request.is_empty()).then(|| (self.requests.slice_ref(request), spans.into()))
    }

    pub(crate) fn start(&self) -> Place {
        let position = self.records.first().map(|record| record.position);
        Place {
            position: position.unwrap_or_default(),
            time_ms: self.time_ms,
        }
    }

    pub(crate) fn end(&self) -> Place {
        let position = self.records.last().map(|record| record.position.next());
        Place {
            position: position.unwrap_or_default(),
            time_ms: self.time_ms,
        }
    }
}

impl Answer {
    /// Returns a refusal.
    pub fn refused(reason: impl Into<String>) -> Self {
        Self {
            refusal: reason.into(),
            ..Self::default()
        }
    }
}
