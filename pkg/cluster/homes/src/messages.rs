//! The requests and answers about one tenant.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::roster::NodeId;

/// The position of a state among all states of a tenant.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Version {
    /// Increases with each new home.
    pub term: u64,
    /// Increases with each state that a home makes. The state that it continued has 0.
    pub number: u64,
}

/// The announcement that destinations may get the samples of a state. A quorum has it before they do.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Mark {
    /// The version of the state.
    pub version: Version,
    /// The home has shown that no later version was written before this epoch.
    pub epoch: u64,
    /// The time of the newest sample, in milliseconds since the Unix epoch.
    pub last_sample_ms: i64,
    /// How long voters reserve the tenant for its home, in milliseconds. 0 unless that has a backlog of samples.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub reserved_ms: u64,
}

/// Everything that the next home needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// Its version.
    pub mark: Mark,
    /// The states of earlier terms that it continues, oldest first. A start at 0 empties the list.
    pub ancestry: Vec<Version>,
    /// The number of spans that were added in its term.
    pub spans: u64,
    /// The series; empty if there are none.
    pub body: Bytes,
}

/// Counts on their way to the home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Increments {
    /// The incarnation of the sender, and a number that increases within it. Both are 0 until they are sent.
    pub id: (u64, u64),
    /// The memory of the only generator that may take them. With 0 any home may, as in the second 0.1.0, and its
    /// state says whether it has them already.
    pub for_memory: u64,
    /// The number of their spans.
    pub spans: u64,
    /// The counts.
    pub body: Bytes,
}

/// A request to another generator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request {
    /// The epoch of the sender.
    pub epoch: u64,
    /// Whether the sender's settings give the tenant no processor.
    pub lacks_processors: bool,
    /// The requested operation.
    pub kind: Kind,
}

/// The kinds of requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Asks whether the sender can become the home, and changes nothing (a pre-vote).
    Probe,
    /// Asks for the promise to reject lower terms than this one, and for the newest mark and state.
    Claim(u64),
    /// Stores a state and its mark.
    Copy(State),
    /// Stores a mark.
    Mark(Mark),
    /// Frees the memory of a copy that is older than this version.
    Forget(Version),
    /// Adds counts to the series of the home.
    Increments(Increments),
    /// Passes counts on to a home that the sender does not reach.
    Relay(Increments),
    /// Asks the receiver to become the home, or to say what it has published. The sender knows this term.
    Invite(u64),
}

/// The answer to a request. The default stands for a call that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Answer {
    /// The decision.
    pub outcome: Outcome,
    /// The memory of the generator that answers.
    pub memory: u64,
    /// The highest term that it knows.
    pub term: u64,
    /// Another generator that it takes for the home. For an accepted claim: the home that has sent `mark`.
    pub home: Option<NodeId>,
    /// From a home: the last version that a quorum has confirmed, or the default before the first.
    pub published: Option<Version>,
    /// For an invitation: the ancestry of that version.
    pub ancestry: Option<Vec<Version>>,
    /// For a claim: its newest mark. For a probe: that of its newest state.
    pub mark: Mark,
    /// For a claim: its newest state.
    pub state: Option<State>,
    /// For a claim: its [horizon](crate::View::horizon_ms).
    pub horizon_ms: i64,
}

/// The decision on a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// There is no decision, or it is not known.
    #[default]
    Unavailable,
    /// The request has certainly not arrived.
    Unsent,
    /// The request was carried out.
    Accepted,
    /// The term is old, or the receiver does not take the counts or the tenant.
    Rejected,
    /// The tenant has a home that stays. For a copy: the receiver has no memory for it.
    Occupied,
}

/// Says which request an answer belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ticket {
    /// The poll with this number.
    Poll(u64),
    /// The copy that precedes the poll with this number.
    Copy(u64),
    /// The increments with this id.
    Increments((u64, u64)),
    /// An invitation.
    Invite,
    /// A request whose answer does not matter.
    None,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
