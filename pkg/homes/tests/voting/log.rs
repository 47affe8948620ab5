//! The start of a log, the switch to it and its replacement, against a model of a log with fixed voters.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt as _;
use spanmill_homes::{LogId, LogStatus, LogView, PlannedLog, Roster, Stored};

use crate::cluster::{Cluster, SECOND};
use crate::seeds;

#[derive(Default)]
pub(crate) struct Logs {
    /// The log that each node has on its volume. Its `founding` has pairs of a voter and its volume.
    followed: BTreeMap<usize, PlannedLog>,
    /// The keys of all logs that were started.
    started: BTreeSet<u64>,
    /// The log that has followed each roster, by its origin.
    switches: BTreeMap<u64, LogView>,
    is_switch_requested: bool,
    /// The leader, if there is a witness.
    leader: Option<usize>,
}

impl Cluster {
    pub(crate) fn log_status(&self, node: usize) -> LogStatus {
        let Some(log) = self.logs.followed.get(&node) else {
            return LogStatus::default();
        };
        let seats = log
            .founding
            .chunks(2)
            .map(|it| (usize::from(it[0]), u64::from(it[1])));
        let id = |node: usize| self.nodes[node].own.id.clone();
        let voters: BTreeSet<_> = seats.clone().map(|(voter, _)| id(voter)).collect();
        let kept = seats.filter(|(voter, volume)| {
            self.nodes[*voter].volume == *volume && !self.forgotten.contains(voter)
        });
        LogStatus {
            current: Some(log.log),
            generation: log.generation,
            is_lost: 2 * kept.count() <= voters.len(),
            voters: voters.into_iter().collect(),
            has_witness: self.logs.leader.is_some(),
            leader: self.logs.leader.map(id),
            has_handed_over: false,
        }
    }

    pub(crate) fn requested_log(&self, node: usize) -> Option<PlannedLog> {
        self.logs.is_switch_requested.then(|| self.plan(node))?
    }

    /// Starts the log that a node asks for, and sometimes lets it hear of those of others.
    pub(crate) fn tick_log(&mut self, node: usize) {
        let Some(voting) = &mut self.nodes[node].voting else {
            return;
        };
        let mut logs = Vec::from_iter(voting.chosen_log().cloned());
        if let Some(generation) = voting.take_need_for_log() {
            logs.extend(self.plan(node).filter(|it| it.generation == generation));
        }
        self.logs
            .started
            .extend(logs.iter().map(|it| it.log.id.key));
        let gossips = !self.logs.started.is_empty() && self.random.random_bool(0.4);
        let sources = self.heard_by(node).filter(|it| gossips || *it == node);
        logs.extend(sources.filter_map(|it| self.logs.followed.get(&it).cloned()));
        let best = logs
            .into_iter()
            .max_by_key(|it| (it.generation, Reverse(it.log.id.key)));
        self.logs.followed.extend(best.map(|log| (node, log)));
    }

    pub(crate) fn check_switch(&mut self, last: &Roster, log: LogView) {
        assert_eq!(
            *self.logs.switches.entry(last.origin).or_insert(log),
            log,
            "two logs use the same old votes"
        );
        assert!(
            !self
                .successors
                .contains_key(&(last.origin, last.current.number))
        );
        assert!(
            !self.has_unsealed_quorum(last),
            "the old voting still works"
        );
        assert!(log.id.number > last.current.number);
    }

    fn of_generators(seed: u64, count: usize) -> Self {
        let mut cluster = Self::empty(seed);
        (0..count).for_each(|_| _ = cluster.join(true));
        cluster
    }

    fn heard_by(&self, node: usize) -> impl Iterator<Item = usize> {
        self.generators()
            .filter(move |it| *it == node || !self.cuts.contains(&(*it, node)))
    }

    fn generators(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len())
            .filter(|it| self.nodes[*it].own.is_generator && self.nodes[*it].voting.is_some())
    }

    fn plan(&self, node: usize) -> Option<PlannedLog> {
        let number = self.nodes[node]
            .voting
            .as_ref()?
            .new_log_ms()
            .unsigned_abs();
        let known = self
            .heard_by(node)
            .filter_map(|it| self.logs.followed.get(&it));
        let voters = self.heard_by(node).take(5);
        let key = number * 100 + node as u64;
        Some(PlannedLog {
            log: LogView {
                id: LogId { number, key },
                horizon_ms: 0,
            },
            generation: known.map(|it| it.generation + 1).max().unwrap_or(0),
            founding: voters
                .flat_map(|it| [it as u8, self.nodes[it].volume as u8])
                .collect(),
        })
    }

    fn lose_volume(&mut self, node: usize) {
        self.nodes[node].disk = Stored::default();
        self.nodes[node].volume += 1;
        self.logs.followed.remove(&node);
        self.start(node);
    }

    fn quorums(&self) -> Vec<bool> {
        self.generators()
            .map(|it| self.nodes[it].view.own.has_quorum)
            .collect()
    }

    /// Checks that all running generators have a quorum in the same log or epoch, and returns their log.
    fn common_log(&self) -> Option<LogView> {
        let views: Vec<_> = self.generators().map(|it| &self.nodes[it].view).collect();
        for view in &views {
            assert!(
                view.own.has_quorum && view.epoch() == views[0].epoch(),
                "{view:?}"
            );
        }
        views[0].log
    }
}

#[test]
fn only_a_majority_of_a_new_cluster_starts_a_log() {
    for seed in seeds(40) {
        let count = 1 + seed as usize % 7;
        let mut cluster = Cluster::of_generators(seed, count);
        let sides: Vec<bool> = (0..count).map(|_| cluster.random.random()).collect();
        cluster.split(&sides);
        cluster.run(8 * SECOND);
        let is_majority = |side| 2 * sides.iter().filter(|it| *it == side).count() > count;
        assert_eq!(
            cluster.quorums(),
            Vec::from_iter(sides.iter().map(is_majority))
        );
        cluster.end_faults();
        assert!(cluster.common_log().is_some());
        assert_eq!(
            (cluster.logs.started.len(), cluster.successors.len()),
            (1, 0)
        );
    }
}

#[test]
fn one_old_node_or_state_keeps_a_new_cluster_on_the_old_voting() {
    for seed in seeds(12) {
        let mut cluster = Cluster::of_generators(seed, 2);
        let has_state = seed % 2 == 0;
        cluster.starts_on_old_voting = has_state;
        let old = cluster.join(has_state);
        (
            cluster.nodes[old].lacks_log,
            cluster.logs.is_switch_requested,
        ) = (!has_state, !has_state);
        cluster.run(8 * SECOND);
        assert_eq!(
            (cluster.common_log(), cluster.logs.started.len()),
            (None, 0)
        );
    }
}

#[test]
fn switch_takes_no_quorum_away_and_new_generators_learn_the_old_epochs() {
    for seed in seeds(21) {
        let mut cluster = Cluster::new(seed, 1 + seed as usize % 7);
        let last = cluster.nodes[0].view.epoch();
        cluster.logs.is_switch_requested = true;
        for _ in 0..30 {
            cluster.run(100);
            assert!(!cluster.quorums().contains(&false));
        }
        let new = cluster.join(true);
        for _ in 0..50 {
            cluster.run(100);
            let view = &cluster.nodes[new].view;
            let known = view.roster.as_ref().map(|it| it.current.number);
            assert!(!view.own.has_quorum || known == Some(last));
        }
        assert!(cluster.common_log().is_some());
    }
}

#[test]
fn forall_faults_the_switch_ends_the_old_voting_and_chooses_one_log() {
    for seed in seeds(150) {
        let mut cluster = Cluster::new(seed, 1 + seed as usize % 7);
        for fault in 0..20 {
            cluster.logs.is_switch_requested = fault >= seed % 10;
            cluster.add_random_fault();
            let pause_ms = cluster.random.random_range(0..SECOND);
            cluster.run(pause_ms);
        }
        cluster.end_faults();
        assert!(cluster.common_log().is_some());
        assert_eq!(cluster.logs.started.len(), cluster.logs.switches.len());
    }
}

#[test]
fn forall_losses_a_new_log_starts_only_if_the_old_one_can_have_no_quorum() {
    for seed in seeds(100) {
        let (generators, voters) = [(3, 3), (5, 5), (7, 5)][seed as usize % 3];
        let mut cluster = Cluster::new(seed, generators);
        cluster.logs.is_switch_requested = true;
        cluster.run(3 * SECOND);
        let first = cluster.common_log().unwrap();
        let (mut emptied, mut stopped) = (0, 0);
        // One generator must remember the log, or the cluster is a new one.
        for node in usize::from(generators == voters)..voters {
            match cluster.random.random_range(0..4) {
                0 => {}
                1 => {
                    cluster.lose_volume(node);
                    emptied += 1;
                }
                kind => {
                    cluster.nodes[node].voting = None;
                    cluster.forgotten.extend((kind == 2).then_some(node));
                    stopped += 1;
                }
            }
        }
        cluster.run(12 * SECOND);
        let left = voters - cluster.forgotten.len();
        let is_lost = 2 * (left - emptied) <= voters;
        let is_replaced = is_lost && (left == 0 || 2 * (voters - stopped) > left);
        assert_eq!(cluster.logs.started.len(), 1 + usize::from(is_replaced));
        if is_replaced {
            assert!(cluster.common_log().unwrap().id.number > first.id.number);
            assert!(
                cluster
                    .generators()
                    .all(|it| cluster.nodes[it].view.roster.is_none())
            );
        } else if is_lost {
            assert!(!cluster.quorums().contains(&true));
        }
    }
}

#[test]
fn witness_counts_only_for_the_side_of_the_leader() {
    let mut cluster = Cluster::of_generators(0, 2);
    cluster.run(5 * SECOND);
    cluster.cut(0, 1);
    for leader in [0, 1] {
        cluster.logs.leader = Some(leader);
        cluster.run(3 * SECOND);
        assert_eq!(cluster.quorums(), [leader == 0, leader == 1]);
    }
}

#[test]
fn larger_cluster_stays_when_a_log_meets_the_old_voting() {
    for (seed, on_log) in seeds(12).zip((1..5).cycle()) {
        let mut cluster = Cluster::of_generators(seed, on_log);
        (cluster.starts_on_old_voting, cluster.forgets) = (true, true);
        (on_log..5).for_each(|_| _ = cluster.join(true));
        cluster.split(&Vec::from_iter((0..5).map(|it| it < on_log)));
        cluster.run(6 * SECOND);
        assert_eq!(cluster.quorums(), [true; 5]);
        cluster.end_faults();
        assert_eq!(cluster.common_log().is_some(), on_log >= 3);
    }
}

#[test]
fn roster_of_a_log_gives_an_old_release_no_voter_that_runs_or_can_be_forgotten() {
    let mut cluster = Cluster::of_generators(0, 3);
    cluster.run(5 * SECOND);
    for node in &cluster.nodes {
        let stored = serde_json::to_value(&node.disk).unwrap();
        let voters = stored["roster"]["current"]["voters"].as_object().unwrap();
        assert_eq!(voters.len(), 1);
        for (name, memory) in voters {
            assert!(name.contains("upgrade this node"));
            assert!(memory.as_u64().unwrap() >= 1 << 62);
        }
    }
}

#[test]
fn log_without_a_quorum_waits_for_its_voters_before_it_yields_to_a_smaller_roster() {
    for (seconds, stays) in [(30, true), (80, false)] {
        let mut cluster = Cluster::of_generators(0, 3);
        (cluster.starts_on_old_voting, cluster.forgets) = (true, true);
        cluster.join(true);
        cluster.split(&[true, true, true, false]);
        cluster.run(6 * SECOND);
        (1..3).for_each(|it| cluster.nodes[it].voting = None);
        cluster.run(3 * SECOND);
        assert_eq!(cluster.quorums(), [false, true]);
        cluster.cuts.clear();
        cluster.run(seconds * SECOND);
        assert_eq!(cluster.nodes[0].view.log.is_some(), stays);
    }
}
