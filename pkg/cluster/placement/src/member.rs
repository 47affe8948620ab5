//! A member of the cluster: the properties of a node that the others know.

use std::net::SocketAddr;
use std::sync::Arc;

use strum::{EnumString, IntoStaticStr, VariantArray};

/// The name of the state of dead members, whatever state they advertised.
pub const DEAD: &str = "dead";

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id, unique in the cluster and the same after restarts.
    pub id: Arc<str>,
    /// A number that increases with each start.
    pub incarnation: u64,
    /// Its role.
    pub role: Role,
    /// Its state.
    pub state: MemberState,
    /// Its availability zone, or empty.
    pub zone: Arc<str>,
    /// The address of its internal gRPC.
    pub address: SocketAddr,
    /// The seed of its tokens, the same after restarts.
    pub token_seed: u64,
    /// The number of its tokens for which it accepts spans, in
    /// `0..=`[`TOKENS`](crate::tokens::TOKENS). A generator that joins gets them in steps.
    pub tokens: u16,
    /// The version of its software.
    pub version: Arc<str>,
    /// Whether it is alive, according to the failure detector.
    pub is_alive: bool,
}

/// The role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Receives spans and sends them to generators. It has no tokens.
    Distributor,
    /// Turns spans into series.
    Generator,
    /// Both.
    All,
    /// Answers queries over the spans of generators. It has no tokens.
    Querier,
    /// A role that this version does not know.
    Unknown,
}

impl Role {
    /// Whether nodes with this role have tokens.
    pub fn generates(self) -> bool {
        matches!(self, Self::Generator | Self::All)
    }

    /// Whether nodes with this role receive spans from clients.
    pub fn distributes(self) -> bool {
        matches!(self, Self::Distributor | Self::All)
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum MemberState {
    /// It restores its state, and accepts no spans yet.
    Joining,
    /// It accepts spans.
    Active,
    /// It accepts no new spans, and is about to stop.
    Leaving,
    /// It accepts no new spans, and keeps running.
    ReadOnly,
    /// A state that this version does not know.
    Unknown,
}

impl Member {
    /// Returns the name of its state in metrics and on pages.
    pub fn state_name(&self) -> &'static str {
        match self.is_alive {
            true => self.state.into(),
            false => DEAD,
        }
    }

    /// Whether it owns tokens and gets spans: it is an active generator, and alive.
    pub fn owns_tokens(&self) -> bool {
        self.role.generates() && self.state == MemberState::Active && self.is_alive
    }
}
