//! Consistent hashing: the generators that a tenant and a trace belong to.
//!
//! The [`Placement`] of tokens is a pure function of the [`Member`]s and their reports. So all distributors that know
//! the same members send a trace to the same generator. A [`Shard`] is the part that one tenant uses, and the
//! [`Balancer`] adapts it to the load. This crate does no I/O: `ring` finds the members.

mod balancer;
mod member;
mod node_report;
mod placement;
mod placement_hash;
mod shuffle_shard;
#[cfg(test)]
mod test_members;
pub mod tokens;
mod zone;

pub use balancer::{Balancer, MeasuredTenant};
pub use member::{DEAD, Member, MemberState, Role};
pub use node_report::{Assignment, Assignments, HomeChoice, NodeReport, TenantReport};
pub use placement::{MemberIndex, Placement};
pub use placement_hash::placement_hash;
pub use shuffle_shard::{Shard, ShardSettings};
pub use zone::Zone;
