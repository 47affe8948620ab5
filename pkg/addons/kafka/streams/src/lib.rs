//! Exactly-once counting of records from a log such as Kafka, as state machines without I/O.
//!
//! A tenant's state has its [`Positions`] in all streams, so its home recognizes repeated records. A [`Reader`]
//! repeats records until a saved state covers them, and only then commits. docs/concepts/kafka-guarantees.md has the rules.

mod clock;
mod messages;
mod outage;
mod positions;
mod reader;
mod sharing;
mod start;
mod watermarks;

pub use self::clock::EventClock;
pub use self::messages::{
    Answer, Batch, DelayedTenant, FirstTenant, Origin, Place, Position, Push, RecordEnd, Report,
    Request, Response, StreamId, StreamTime, TopicTime,
};
pub use self::outage::Outage;
pub use self::positions::Positions;
pub use self::reader::{
    Call, Cursor, Generators, Now, Reader, Record, Repetition, Room, StreamStatus,
};
pub use self::sharing::{ALL_BROKERS, COORDINATOR, Claim, Peer, Sharing};
pub use self::start::{Commit, Log, Progress, Start, StartReason, Unopened};
pub use self::watermarks::{Reports, Watermark, Watermarks};
