//! The hash ring of a cluster: its members, and the generator that owns each token.
//!
//! Nodes find each other and exchange their state by [`gossip`]. The [`Placement`] of tokens is a
//! pure function of the member list. So all distributors that know the same members send a trace to
//! the same generator, and placement can be tested without a network.
//!
//! Start at [`Ring`], the membership of this node. Its [`RingView`] has the current placement, and a
//! [`Shard`] is the part of it that one tenant uses.

mod advertised_address;
mod balancer;
mod cluster_id;
pub mod config;
pub mod gossip;
pub mod lifecycler;
pub mod member;
pub mod metrics;
pub mod node_file;
mod node_report;
mod peers;
pub mod placement;
mod placement_hash;
pub mod protocol_versions;
pub mod ring;
pub mod ring_view;
pub mod shuffle_shard;
#[cfg(test)]
mod test_members;
mod time;
pub mod tokens;

pub use balancer::{Balancer, MeasuredTenant};
pub use cluster_id::ClusterId;
pub use config::{GossipSettings, MemberlistConfig, RingConfig};
pub use gossip::{DatagramSocket, MemberStatus, StoppedGenerator, own_address};
pub use member::{Member, MemberState, Role};
pub use metrics::RingMetrics;
pub use node_file::{Node, NodeFileError};
pub use node_report::{Assignment, Assignments, HomeChoice, NodeReport, TenantReport};
pub use peers::Isolation;
pub use placement::{MemberIndex, Placement};
pub use placement_hash::placement_hash;
pub use protocol_versions::ProtocolVersions;
pub use ring::{ForgetError, Identity, Ring, StartRingError};
pub use ring_view::{RingView, shares};
pub use shuffle_shard::{Shard, ShardSettings};
