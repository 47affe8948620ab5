//! The voting of 0.2.0, frozen: a roster of voters that changes by Paxos, and votes on tenants in their memory.
//!
//! A cluster of an earlier release uses it until an operator switches to the log. Only bugs are fixed here. Entries that
//! return an `Option` return `None` where the rules of the log apply.

mod agreement;
mod limits;
mod next_roster;
mod node;
mod roster;
mod sample_bound;
mod seats;
mod switch;
pub(crate) mod tenant;
mod view;

pub(crate) use agreement::{Acceptor, Motion};
pub(crate) use limits::MAX_PROPOSAL_TIME;
pub(crate) use node::OldVoting;
pub use roster::{Epoch, Roster};
pub use sample_bound::{SampleBound, SampleBounds};
pub use switch::PlannedLog;
