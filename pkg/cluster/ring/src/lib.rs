//! The membership of a cluster: nodes find each other and exchange their state by [`gossip`].
//!
//! Start at [`Ring`], the membership of this node. Its [`RingView`] has the current [`placement`] of tokens.

mod advertised_address;
mod cluster_id;
pub mod config;
pub mod gossip;
pub mod lifecycler;
pub mod metrics;
pub mod node_file;
mod peers;
pub mod protocol_versions;
mod remembered_peers;
pub mod ring;
pub mod ring_view;
#[cfg(test)]
mod test_members;
mod time;

pub use cluster_id::ClusterId;
pub use config::{GossipSettings, MemberlistConfig, RingConfig};
pub use gossip::{DatagramSocket, MemberStatus, StoppedGenerator, own_address};
pub use metrics::RingMetrics;
pub use node_file::{Node, NodeFileError};
pub use peers::Isolation;
pub use protocol_versions::ProtocolVersions;
pub use ring::{ForgetError, FormerGenerator, Identity, Ring, StartRingError};
pub use ring_view::{RingView, shares};
