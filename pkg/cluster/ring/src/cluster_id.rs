//! The cluster id: a number that keeps clusters apart even if they have the same
//! `cluster_label` and gossip key.
//!
//! The nodes of a new cluster start at the same time, so none of them can choose the id alone. Each
//! proposes one, the lowest proposal spreads, and it becomes final when all members have agreed on it
//! for some time. Nodes with different final ids reject each other's gossip.
//!
//! Nodes with `memberlist.installation` propose the id that is derived from it, so parts that start
//! apart choose the same one. Their cluster may be older than that setting, and have a random id. A
//! derived id therefore gives way to any other id of the same installation. Such an older cluster may
//! also have nodes with different names, so names keep nodes apart only if one has a derived id.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

/// How long all members must have the same proposal before it is final.
const AGREEMENT_TIME: Duration = Duration::from_secs(10);
/// How long they must have it if a seed node has not joined yet. That node may bring a lower
/// proposal, or a final id.
const AGREEMENT_TIME_WITHOUT_SEED: Duration = Duration::from_secs(10 * 60);
/// How long a node without a final id waits for further seed nodes after it has heard the first
/// final id.
const VOTE_TIME: Duration = Duration::from_millis(500);
/// How long the final id that another node reported counts as a vote.
const VOTE_LIFETIME: Duration = Duration::from_secs(15);
/// The maximum number of stored votes.
const MAX_VOTES: usize = 1024;

/// The id of a cluster. Its text is 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub(crate) u64);

/// The cluster id of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClaimedId {
    pub(crate) id: ClusterId,
    /// Whether it is chosen. Otherwise it is a proposal.
    pub(crate) is_final: bool,
    /// The id that is derived from the node's installation, if it has one.
    pub(crate) installation: Option<ClusterId>,
}

/// Whether a message may be processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Accepted,
    /// This node has not chosen its cluster yet.
    Undecided,
    /// The sender belongs to another cluster, or its id has no majority of the votes.
    Rejected,
}

/// Chooses the cluster id of this node.
#[derive(Debug)]
pub(crate) struct IdElection {
    own: ClaimedId,
    agreed_since: Option<Instant>,
    first_vote: Option<Instant>,
    /// The final ids of other nodes, while this one has none.
    votes: BTreeMap<SocketAddr, (ClusterId, Instant)>,
}

impl ClusterId {
    /// Parses 16 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let id = u64::from_str_radix(text, 16).ok()?;
        (text.len() == 16).then_some(Self(id))
    }

    /// Derives the id of an installation. All releases must derive the same one.
    pub(crate) fn of_installation(label: &str, installation: &str) -> Self {
        Self(xxh3_64(format!("{label}/{installation}").as_bytes()))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl ClaimedId {
    fn is_derived(self) -> bool {
        self.installation == Some(self.id)
    }

    /// Returns whether this id excludes a node of another installation. A proposal does not exclude a
    /// final id: distributors store none, and must find that of their cluster after each start.
    fn excludes_foreign(self, other: Self) -> bool {
        self.is_derived() && self.id != other.id && (self.is_final || !other.is_final)
    }
}

impl IdElection {
    /// Starts with a known id. Without one, it proposes that of the installation, or else a random one.
    pub(crate) fn new(
        known: Option<ClusterId>,
        installation: Option<ClusterId>,
        random: u64,
    ) -> Self {
        Self {
            own: ClaimedId {
                id: known.or(installation).unwrap_or(ClusterId(random)),
                is_final: known.is_some(),
                installation,
            },
            agreed_since: None,
            first_vote: None,
            votes: BTreeMap::new(),
        }
    }

    pub(crate) fn own(&self) -> ClaimedId {
        self.own
    }

    /// Processes the id in a message. `seeds` are the other seed nodes.
    pub(crate) fn receive(
        &mut self,
        from: SocketAddr,
        theirs: ClaimedId,
        seeds: &BTreeSet<SocketAddr>,
        now: Instant,
    ) -> Admission {
        let installations = self.own.installation.zip(theirs.installation);
        let is_same_installation = installations.is_some_and(|(own, other)| own == other);
        let is_foreign = installations.is_some() && !is_same_installation;
        if is_foreign && (theirs.excludes_foreign(self.own) || self.own.excludes_foreign(theirs)) {
            return Admission::Rejected;
        }
        match (self.own.is_final, theirs.is_final) {
            (_, true) if theirs.id == self.own.id => self.own.is_final = true,
            (true, true) if is_same_installation && self.own.is_derived() => {
                self.own.id = theirs.id;
            }
            // The sender adopts this node's id when it gets the response.
            (true, true) if is_same_installation && theirs.is_derived() => {}
            (true, true) => return Admission::Rejected,
            (false, true) => return self.vote(from, theirs.id, seeds, now),
            (false, false) if theirs.id < self.own.id => {
                self.own.id = theirs.id;
                self.agreed_since = None;
            }
            (_, false) => {}
        }
        Admission::Accepted
    }

    /// Adopts the final id that most seed nodes have. Other nodes count only if no seed node
    /// responds: another cluster still gossips to an address that one of its nodes had before.
    fn vote(
        &mut self,
        from: SocketAddr,
        candidate: ClusterId,
        seeds: &BTreeSet<SocketAddr>,
        now: Instant,
    ) -> Admission {
        self.agreed_since = None;
        self.votes
            .retain(|_, (_, at)| now.duration_since(*at) < VOTE_LIFETIME);
        if self.votes.len() < MAX_VOTES {
            self.votes.insert(from, (candidate, now));
        }
        let has_seed = self.votes.keys().any(|voter| seeds.contains(voter));
        let votes = self
            .votes
            .iter()
            .filter(|(voter, _)| !has_seed || seeds.contains(voter));
        let total = votes.clone().count();
        let in_favor = votes.filter(|(_, (id, _))| *id == candidate).count();
        let can_decide_now = seeds.is_empty() || has_seed && 2 * in_favor > seeds.len();
        if !can_decide_now && now.duration_since(*self.first_vote.get_or_insert(now)) < VOTE_TIME {
            return Admission::Undecided;
        }
        if 2 * in_favor <= total {
            return Admission::Rejected;
        }
        (self.own.id, self.own.is_final) = (candidate, true);
        self.votes.clear();
        Admission::Accepted
    }

    /// Makes the proposal final if the members have agreed on it for long enough.
    pub(crate) fn update(&mut self, members_agree: bool, has_all_seeds: bool, now: Instant) {
        if !members_agree {
            self.agreed_since = None;
            return;
        }
        let required = match has_all_seeds {
            true => AGREEMENT_TIME,
            false => AGREEMENT_TIME_WITHOUT_SEED,
        };
        self.own.is_final |= now.duration_since(*self.agreed_since.get_or_insert(now)) >= required;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    fn claimed(id: u64, is_final: bool) -> ClaimedId {
        ClaimedId {
            id: ClusterId(id),
            is_final,
            installation: None,
        }
    }

    #[test]
    fn lowest_proposal_becomes_final_when_all_seed_nodes_agree() {
        let (now, seeds) = (Instant::now(), BTreeSet::new());
        let mut election = IdElection::new(None, None, 5);
        for proposal in [3, 4] {
            election.receive(address(1), claimed(proposal, false), &seeds, now);
        }
        election.update(true, false, now);
        election.update(true, false, now + AGREEMENT_TIME);
        assert_eq!(election.own(), claimed(3, false));
        election.update(true, true, now + AGREEMENT_TIME);
        election.receive(address(1), claimed(1, false), &seeds, now);
        assert_eq!(election.own(), claimed(3, true));
    }

    #[test]
    fn node_without_an_id_joins_the_cluster_of_most_seed_nodes() {
        let seeds = [1, 2, 3].map(address).into();
        for (case, votes, want) in [
            ("one wrong address", &[(1, 8), (2, 7), (3, 7)][..], Some(7)),
            ("only one seed node runs", &[(1, 7)], Some(7)),
            ("strangers are first", &[(8, 8), (9, 8), (1, 7)], Some(7)),
            ("no seed node runs", &[(9, 7)], Some(7)),
            ("a tie", &[(1, 8), (2, 7)], None),
        ] {
            let (mut election, start) = (IdElection::new(None, None, 1), Instant::now());
            for now in [start, start + VOTE_TIME] {
                for (port, id) in votes {
                    election.receive(address(*port), claimed(*id, true), &seeds, now);
                }
            }
            let own = election.own();
            assert_eq!(own.is_final.then_some(own.id.0), want, "{case}");
        }
    }

    #[test]
    fn parts_of_one_installation_reunite_and_others_stay_apart() {
        let (a, b) = (Some(10), Some(20));
        // Each part has a stored id and an installation. Without an id, it chooses one while it is alone.
        for (case, parts, want) in [
            ("both have empty disks", [(None, a), (None, a)], Some(10)),
            (
                "one has an empty disk",
                [(None, a), (Some(10), a)],
                Some(10),
            ),
            ("the cluster is older", [(None, a), (Some(77), a)], Some(77)),
            (
                "a rolling upgrade",
                [(Some(7), a), (Some(7), None)],
                Some(7),
            ),
            ("two older clusters", [(Some(7), a), (Some(8), a)], None),
            ("two installations", [(None, a), (None, b)], None),
            ("two namespaces", [(Some(7), a), (Some(7), b)], Some(7)),
            ("a new name", [(Some(10), a), (Some(10), b)], Some(10)),
            ("two older ones", [(Some(7), a), (Some(8), b)], None),
            ("a foreign older one", [(None, a), (Some(7), b)], None),
            ("an unnamed cluster", [(None, a), (Some(7), None)], None),
        ] {
            for order in [[0, 1], [1, 0]] {
                let (now, seeds) = (Instant::now(), BTreeSet::new());
                let [mut first, mut second] = order.map(|index: usize| {
                    let (known, installation) = parts[index];
                    let (known, installation) = (known.map(ClusterId), installation.map(ClusterId));
                    let mut part = IdElection::new(known, installation, index as u64);
                    part.update(true, true, now);
                    part.update(true, true, now + AGREEMENT_TIME);
                    part
                });
                let admissions = [
                    second.receive(address(1), first.own(), &seeds, now),
                    first.receive(address(2), second.own(), &seeds, now),
                ];
                if let Some(id) = want {
                    assert_eq!(admissions, [Admission::Accepted; 2], "{case}");
                    assert_eq!([first.own().id.0, second.own().id.0], [id; 2], "{case}");
                } else {
                    assert_eq!(admissions, [Admission::Rejected; 2], "{case}");
                }
            }
        }
    }

    #[test]
    fn new_node_joins_an_older_cluster_of_any_name_but_no_other_installation() {
        let other = Some(ClusterId(5));
        for (case, known, installation, joins) in [
            ("an earlier version", Some(77), None, true),
            ("an older cluster in two namespaces", Some(77), other, true),
            ("another installation", Some(5), other, false),
            ("another one that is starting", None, other, false),
        ] {
            let (now, seeds) = (Instant::now(), BTreeSet::from([address(1)]));
            let mut seed = IdElection::new(known.map(ClusterId), installation, 0);
            let mut new = IdElection::new(None, Some(ClusterId(10)), 0);
            let admissions = [
                seed.receive(address(2), new.own(), &seeds, now),
                new.receive(address(1), seed.own(), &seeds, now),
            ];
            let (admission, id) = match joins {
                true => (Admission::Accepted, 77),
                false => (Admission::Rejected, 10),
            };
            assert_eq!(admissions, [admission; 2], "{case}");
            assert_eq!((new.own().id.0, new.own().is_final), (id, joins), "{case}");
        }
    }
}
