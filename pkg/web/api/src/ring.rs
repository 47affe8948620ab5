//! The status of the cluster: the response of `/ring`, and the request of `/ring/forget`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `/ring?format=json`: the cluster as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RingResponse {
    /// The id of the node that responds.
    pub id: String,
    /// The id of the cluster; none until its nodes have agreed on one.
    #[serde(default)]
    pub cluster_id: Option<String>,
    /// Sentences about wrong clocks, rejected gossip and differing settings.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Whether another node has the same id. The one that started later accepts no spans.
    pub has_duplicate_id: bool,
    /// Seconds since the last heartbeat of any other node; none if there was none.
    pub last_heard_seconds: Option<f64>,
    /// Distributors that accept spans from clients.
    pub live_distributors: u64,
    /// The number of generators that would have a load of 70 % each with the current traffic.
    pub desired_generators: u64,
    /// All members that it knows, sorted by id, itself included.
    pub members: Vec<MemberSummary>,
    /// The ids of the generators that vote, sorted, also of those that have stopped. Empty if no voter is alive, or
    /// all live ones run version 0.1.0.
    #[serde(default)]
    pub voters: Vec<String>,
    /// The tenants with the most load, largest first. Empty on a port that clients of tenants may use.
    #[serde(default)]
    pub large_tenants: Vec<LargeTenant>,
}

/// A tenant that uses at least half a percent of a generator.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LargeTenant {
    /// Its id.
    pub tenant: String,
    /// The id of the generator that should write its series; empty if none is active.
    pub home: String,
    /// The number of generators that get its spans.
    pub generators: u64,
    /// The CPU time that it uses, in generators: 1 is all CPUs of one.
    pub load: f64,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MemberSummary {
    /// Its id.
    pub id: String,
    /// The time of its start, in milliseconds since the Unix epoch. It increases with each start.
    pub incarnation: u64,
    /// `distributor`, `generator`, `all` or `unknown`.
    pub role: String,
    /// `joining`, `active`, `leaving`, `read_only`, `unknown`, or `dead` if it is silent.
    pub state: String,
    /// Its availability zone, or empty.
    pub zone: String,
    /// The address of its internal gRPC.
    pub address: String,
    /// The address of its gossip.
    pub gossip_address: String,
    /// The number of tokens for which it accepts spans.
    pub tokens: u16,
    /// The share of the traces that it owns of a tenant that uses all generators, from 0 to 1.
    pub share: f64,
    /// The number of tenants whose home it is.
    #[serde(default)]
    pub homes: u64,
    /// Its load as a share of its capacity; 1 is fully loaded.
    pub load: f64,
    /// Seconds since its last heartbeat; 0 for the node that responds.
    pub heartbeat_age_seconds: f64,
    /// Its version.
    pub version: String,
    /// Whether it has the same cluster seed as the node that responds, as all members should.
    pub has_same_cluster_seed: bool,
}

/// The body of `POST /ring/forget`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ForgetRequest {
    /// The id of the member to forget.
    pub id: String,
}
