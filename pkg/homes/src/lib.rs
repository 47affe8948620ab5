//! Consensus on the one generator that writes a tenant's series, as two state machines without I/O.
//!
//! - [`Voting`] runs once in each node. It finds the generators that answer, and decides when a log is started.
//! - [`Tenant`] runs for each tenant in each generator. It claims the tenant in the log, and commits each collection.
//!
//! States and counts are bytes here; a [`Host`] makes and reads them. Times are durations since any fixed moment,
//! unless their name ends in `_ms`. docs/internals/home-protocol.md has the rules and the reasons.

mod earlier_versions;
mod host;
pub mod limits;
mod messages;
mod old_voting;
mod tenant;
mod view;
mod voting;

pub use host::{Collection, Event, Host, Need, Snapshot};
pub use messages::{Answer, Increments, Kind, Mark, Outcome, Request, State, Ticket, Version};
pub use old_voting::{Epoch, PlannedLog, Roster, SampleBound, SampleBounds};
pub use tenant::{Counts, Exposure, Saved, Step, Tenant, Tenure, Vote};
pub use view::{Awaited, LogId, LogView, NodeId, Peer, View, Voters};
pub use voting::{
    Failure, Gossip, Heartbeat, Identity, LogStatus, Phase, Sighting, Stored, Voting,
};
