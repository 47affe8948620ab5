//! Determines the members of the cluster from the state of all nodes that gossip reports.
//!
//! A node id can appear several times: after a restart, or if two nodes are configured with the
//! same id. One of them counts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use placement::{Member, Role};

use super::advertised_state::AdvertisedState;
use super::failure_detector::{FailureDetector, IncarnationId};
use crate::cluster_id::ClusterId;
use crate::protocol_versions::ProtocolVersions;

/// A member, with details for status pages.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberStatus {
    /// The member as the ring uses it.
    pub member: Member,
    /// The address of its gossip.
    pub gossip_address: SocketAddr,
    /// The time since its heartbeat last increased.
    pub heartbeat_age: Duration,
    /// Its load as a share of its capacity; 1 is fully loaded.
    pub load: f64,
    /// Whether it hashes traces with the same cluster seed as this node. If not, they disagree on
    /// owners.
    pub has_our_cluster_seed: bool,
    /// Its protocol versions; `None` if this version cannot read them.
    pub protocols: Option<ProtocolVersions>,
    /// Its cluster id, final or proposed; `None` until gossip has brought it.
    pub cluster_id: Option<ClusterId>,
    /// The digest of its tenants' settings, if it has published one.
    pub settings_digest: Option<u64>,
    /// Its latest changes of stored overrides; empty if it has published none.
    pub change_notice: Arc<str>,
    /// The tenants of which it has data; empty if it has published no announcement.
    pub announcement: Arc<str>,
    /// Its [`NodeReport`](placement::NodeReport) as JSON; empty until gossip has brought it.
    pub report: Arc<str>,
    /// Whether it is this node.
    pub is_self: bool,
}

/// A generator that has left the cluster in the last ten minutes, and has not returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedGenerator {
    /// Its id.
    pub id: Arc<str>,
    /// Its last incarnation.
    pub incarnation: u64,
    /// The seed of its tokens, which is stored in its data directory.
    pub token_seed: u64,
    /// Whether it has left for good, after copying its spans to object storage.
    pub is_removed: bool,
    /// Its last [announcement](MemberStatus::announcement).
    pub announcement: Arc<str>,
}

/// The current members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Membership {
    /// Sorted by id, one for each.
    pub(crate) members: Vec<MemberStatus>,
    /// Another node with the id of this one, if there is one.
    pub(crate) duplicate: Option<Duplicate>,
    /// Sorted by id, one for each.
    pub(crate) stopped: Vec<StoppedGenerator>,
    /// The last incarnation of each node that an operator asked to forget.
    pub(crate) forgotten: BTreeMap<String, u64>,
}

/// Another node with the id of this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Duplicate {
    /// The address of its gossip.
    pub(crate) gossip_address: SocketAddr,
    /// Whether it started earlier. Then this node must accept no spans.
    pub(crate) is_earlier: bool,
}

impl MemberStatus {
    /// Returns whether it is alive and should have the same settings as a node with this role and
    /// version. Other roles may have their own files, and other versions have other defaults.
    pub fn is_comparable_to(&self, role: Role, version: &str) -> bool {
        let member = &self.member;
        let has_role = member.role == role || member.role.generates() && role.generates();
        member.is_alive && has_role && &*member.version == version
    }
}

impl Membership {
    /// Chooses one incarnation of each id from the state of all known ones, this node included.
    ///
    /// After a restart at the same address, the later incarnation counts at once. At another
    /// address, the earlier one counts as long as it is alive: the later one may be another node
    /// with the same id, and must not take over the tokens of the earlier one.
    ///
    /// Nodes that have left do not count. Neither do dead nodes that an operator asked to forget;
    /// `forgotten` has their last incarnation by id.
    pub(crate) fn determine(
        nodes: Vec<(IncarnationId, AdvertisedState)>,
        own: &IncarnationId,
        detector: &FailureDetector,
        forgotten: &BTreeMap<String, u64>,
        now: Instant,
    ) -> Self {
        let is_alive = |id: &IncarnationId| id == own || detector.is_alive(id, now);
        let own_seed = nodes
            .iter()
            .find(|(id, _)| id == own)
            .map(|(_, state)| state.cluster_seed.clone());
        // The latest incarnation at each address. A living one has precedence over dead ones with a
        // higher number, because the clock that gives the numbers may have been set back.
        let mut latest: BTreeMap<_, (IncarnationId, AdvertisedState)> = BTreeMap::new();
        for (id, state) in nodes {
            let address = (id.node.clone(), id.gossip_address);
            let is_later = latest.get(&address).is_none_or(|(known, _)| {
                let rank = |id: &IncarnationId| (is_alive(id), id.incarnation);
                rank(known) < rank(&id)
            });
            if is_later {
                latest.insert(address, (id, state));
            }
        }
        let duplicate = latest
            .values()
            .map(|(id, _)| id)
            .find(|id| {
                id.node == own.node && *id != own && is_alive(id) && detector.is_established(id)
            })
            .map(|id| Duplicate {
                gossip_address: id.gossip_address,
                is_earlier: id < own,
            });
        let mut members: BTreeMap<_, (IncarnationId, AdvertisedState)> = BTreeMap::new();
        let mut stopped: BTreeMap<_, StoppedGenerator> = BTreeMap::new();
        for (id, state) in latest.into_values() {
            let until = forgotten.get(&*id.node);
            let is_forgotten = until.is_some_and(|until| id.incarnation <= *until);
            let is_later = |known: &StoppedGenerator| known.incarnation < id.incarnation;
            if state.has_left
                && !is_forgotten
                && state.member.role.generates()
                && stopped.get(&id.node).is_none_or(is_later)
            {
                let generator = StoppedGenerator {
                    id: id.node.clone(),
                    incarnation: id.incarnation,
                    token_seed: state.member.token_seed,
                    is_removed: state.is_removed,
                    announcement: Arc::clone(&state.announcement),
                };
                stopped.insert(id.node.clone(), generator);
            }
            if state.has_left || (is_forgotten && !is_alive(&id)) {
                continue;
            }
            let counts = members.get(&id.node).is_none_or(|(known, _)| {
                match (is_alive(known), is_alive(&id)) {
                    (true, true) => id < *known,
                    (false, false) => id > *known,
                    (known_is_alive, _) => !known_is_alive,
                }
            });
            if counts {
                members.insert(id.node.clone(), (id, state));
            }
        }
        stopped.retain(|id, _| !members.contains_key(id));
        let members = members.into_values().map(|(id, state)| {
            let mut member = state.member;
            member.is_alive = is_alive(&id);
            MemberStatus {
                member,
                gossip_address: id.gossip_address,
                heartbeat_age: detector.age(&id, now),
                load: state.load,
                has_our_cluster_seed: Some(&state.cluster_seed) == own_seed.as_ref(),
                protocols: state.protocols,
                cluster_id: state.cluster_id,
                settings_digest: state.settings_digest,
                change_notice: Arc::clone(&state.change_notice),
                announcement: state.announcement,
                report: state.report,
                is_self: id == *own,
            }
        });
        Self {
            members: members.collect(),
            duplicate,
            stopped: stopped.into_values().collect(),
            forgotten: forgotten.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
