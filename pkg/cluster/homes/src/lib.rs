//! Consensus on the one generator that writes a tenant's series, as two state machines without I/O.
//!
//! - [`Voting`] runs once in each node. It finds the generators that answer, and agrees on the [`Roster`] of voters.
//! - [`Tenant`] runs for each tenant in each generator. It elects the home, and gets a quorum for each collection.
//!
//! States and counts are bytes here; a [`Host`] makes and reads them. Times are durations since any fixed moment,
//! unless their name ends in `_ms`. docs/internals/home-protocol.md has the rules and the reasons.

mod earlier_versions;
mod host;
pub mod limits;
mod messages;
mod roster;
mod sample_bound;
mod tenant;
mod view;
mod voting;

pub use host::{Collection, Event, Host, Need, Snapshot};
pub use messages::{Answer, Increments, Kind, Mark, Outcome, Request, State, Ticket, Version};
pub use roster::{Epoch, NodeId, Roster, Voters};
pub use sample_bound::{SampleBound, SampleBounds};
pub use tenant::{Counts, Exposure, Saved, Step, Tenant, Tenure, Vote};
pub use view::{Awaited, Peer, View};
pub use voting::{Failure, Gossip, Heartbeat, Identity, Phase, Sighting, Stored, Voting};
