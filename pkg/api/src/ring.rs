//! The status of the cluster: the response of `/ring`, and the requests that change the cluster.

use std::collections::BTreeMap;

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
    /// The protocol by which the generators agree on the homes of tenants.
    #[serde(default)]
    pub agreement: Agreement,
    /// The id of the Raft log's leader; none during an election, without a majority, and under the old voting.
    #[serde(default)]
    pub leader: Option<String>,
    /// The ids of the nodes that vote, sorted, also of those that have stopped. Empty if no voter is alive.
    #[serde(default)]
    pub voters: Vec<String>,
    /// The number of the log's entries that each voter or learner has not stored yet. Empty without a leader.
    #[serde(default)]
    pub lag: BTreeMap<String, u64>,
    /// The tenants with the most load, largest first. Empty on a port that clients of tenants may use.
    #[serde(default)]
    pub large_tenants: Vec<LargeTenant>,
}

/// The protocol by which the generators agree on the homes of tenants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Agreement {
    /// The voting of 0.2.0, which an upgraded cluster keeps until `spanmillctl ring switch-to-log`.
    OldVoting,
    /// That switch has begun.
    Switching,
    /// The Raft log.
    Log,
    /// No generator reports its protocol.
    #[default]
    #[serde(other)]
    Unknown,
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

/// The body of `POST /ring/switch-to-log`. A misspelled `dry_run` must not start the switch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SwitchRequest {
    /// Whether to only check the cluster and report the progress.
    pub dry_run: bool,
}

/// The progress of the switch to the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SwitchResponse {
    /// Whether all live generators use the log, and it has a leader.
    pub is_done: bool,
    /// The ids of the live generators that do not use the log yet.
    pub waiting_for: Vec<String>,
    /// The problems that `/ring` lists. They can delay the switch.
    pub problems: Vec<String>,
}

impl RingResponse {
    /// Returns the protocol, the leader, the voters and their lag for people, each with its label.
    pub fn consensus_facts(&self) -> Vec<(&'static str, String)> {
        let mut facts = Vec::from_iter(match self.agreement {
            Agreement::OldVoting => Some(("Agreement", "the voting of 0.2.0".to_owned())),
            Agreement::Switching => Some(("Agreement", "switching to the Raft log".to_owned())),
            Agreement::Log => Some((
                "Leader",
                self.leader.as_deref().unwrap_or("none").to_owned(),
            )),
            Agreement::Unknown => None,
        });
        if !self.voters.is_empty() {
            facts.push(("Voters", self.voters.join(", ")));
        }
        if !self.lag.is_empty() {
            let lags = self
                .lag
                .iter()
                .map(|(id, entries)| format!("{entries} at {id}"));
            facts.push(("Lag in entries", Vec::from_iter(lags).join(", ")));
        }
        facts
    }
}
