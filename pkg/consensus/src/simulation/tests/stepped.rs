//! Founding, expiry and scale, through the interface that other crates use.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::seeds;
use crate::simulation::Simulation;
use crate::{Claim, Command, Config, Log, Member, Operation, Record, Role, Standing};

/// Nodes with perfect gossip. The one with the name `w` is a witness.
struct Nodes {
    simulation: Simulation,
    logs: BTreeMap<String, Log>,
    now_ms: u64,
}

impl Nodes {
    fn new(seed: u64, names: &[impl AsRef<str>]) -> Self {
        let mut nodes = Self {
            simulation: if seed % 3 == 1 {
                Simulation::with_redb(seed)
            } else {
                Simulation::new(seed)
            },
            logs: BTreeMap::new(),
            now_ms: 0,
        };
        names.iter().for_each(|it| nodes.start(it.as_ref()));
        nodes.wait(100);
        nodes
    }

    fn founded(names: &[impl AsRef<str>]) -> Self {
        let mut nodes = Self::new(0, names);
        let first = &nodes.logs[names[0].as_ref()];
        first.adopt(&first.plan(0).unwrap());
        nodes.wait(2_000);
        nodes
    }

    fn start(&mut self, name: &str) {
        let role = if name == "w" {
            Role::Witness
        } else {
            Role::Generator
        };
        self.logs.insert(
            name.to_owned(),
            self.simulation.start(Config::new(name.to_owned(), role)),
        );
    }

    fn crash(&mut self, name: &str) {
        self.simulation.crash(name);
        self.logs.remove(name);
    }

    fn wait(&mut self, millis: u64) {
        let end_ms = self.now_ms + millis;
        while self.now_ms < end_ms {
            self.now_ms = end_ms.min(self.now_ms + 100);
            self.simulation.advance_to(self.now_ms);
            let members = self.logs.iter().map(|(name, log)| Member {
                name: name.clone(),
                zone: String::new(),
                role: log.shared.config.role,
                standing: Standing::Present,
                announcement: log.announcement(),
            });
            let members: Arc<[_]> = members.collect();
            self.logs
                .values()
                .for_each(|it| it.set_members(members.clone()));
        }
    }

    /// Runs a command for the tenant `x`, which must succeed within five seconds.
    #[track_caller]
    fn decide(&mut self, name: &str, operation: Operation) -> Option<Record> {
        let log = self.logs[name].clone();
        log.submit(
            log.status().log.unwrap().number(),
            Command::new("x", 0, operation),
        );
        for _ in 0..50 {
            self.wait(100);
            if let Some((_, answer)) = log.take_answers().pop() {
                return answer.unwrap().record;
            }
        }
        panic!("no answer: {:?}", self.logs);
    }
}

#[test]
fn forall_moments_a_founding_survives_the_loss_of_any_node() {
    for seed in seeds(0..40) {
        println!("seed {seed}");
        let mut random = SmallRng::seed_from_u64(seed);
        let layouts = [
            &["a", "b"][..],
            &["a", "b", "w"],
            &["a", "b", "c"],
            &["a", "b", "c", "d", "e"],
        ];
        let names = layouts[seed as usize % 4];
        let mut nodes = Nodes::new(seed, names);
        let founding = nodes.logs["a"].plan(7).unwrap();
        nodes.logs.values().for_each(|it| it.adopt(&founding));
        nodes.wait(random.random_range(0..600) >> random.random_range(0..8));
        let lost = names[random.random_range(0..names.len())];
        nodes.crash(lost);
        // A single voter must return with its volume.
        if names.len() > 2 {
            nodes.simulation.lose_volume(lost);
        }
        if names.len() == 2 || random.random() {
            nodes.start(lost);
        }
        let survivor = if lost == "a" { "b" } else { "a" };
        assert!(
            nodes
                .decide(survivor, Operation::Claim(Claim::default()))
                .is_some()
        );
        assert_eq!(nodes.logs[survivor].status().log, Some(founding.log));
    }
}

#[test]
fn simultaneous_foundings_end_in_the_oldest_log() {
    let mut nodes = Nodes::new(0, &["a", "b", "c"]);
    for (now_ms, log) in (1..).zip(nodes.logs.values()) {
        log.adopt(&log.plan(now_ms).unwrap());
    }
    nodes.wait(1_000);
    nodes.decide("c", Operation::Read(()));
    assert!(
        nodes
            .logs
            .values()
            .all(|it| it.status().log.unwrap().founded_ms == 1)
    );
}

#[test]
fn older_log_without_a_leader_yields_and_its_node_gets_a_new_id() {
    let mut nodes = Nodes::new(0, &["a", "b", "c"]);
    let [older, newer] = [1, 2].map(|it| nodes.logs["a"].plan(it).unwrap());
    let id = nodes.logs["a"].announcement().replica;
    nodes.logs["a"].adopt(&older);
    nodes.simulation.advance_to(nodes.now_ms + 50);
    nodes.crash("a");
    nodes.logs["b"].adopt(&newer);
    nodes.wait(2_000);
    nodes.start("a");
    nodes.wait(12_000);
    assert!(
        nodes
            .logs
            .values()
            .all(|it| it.status().log == Some(newer.log))
    );
    assert_ne!(nodes.logs["a"].announcement().replica, id);
}

#[test]
fn non_voter_remembers_the_voters_and_notices_their_loss() {
    let mut nodes = Nodes::founded(&["a", "b"]);
    assert_eq!(nodes.logs["b"].status().leader.as_deref(), Some("a"));
    nodes.crash("a");
    nodes.start("b");
    nodes.wait(1_000);
    let status = nodes.logs["b"].status();
    assert!(
        status.voters().map(|it| &it.name).eq(["a"]) && !status.is_lost,
        "{status:?}"
    );
    nodes.simulation.lose_volume("a");
    nodes.start("a");
    nodes.wait(12_000);
    assert!(nodes.logs.values().all(|it| it.status().is_lost));
}

#[test]
fn stall_of_followers_or_of_all_nodes_causes_no_election() {
    let mut nodes = Nodes::founded(&["a", "b", "c"]);
    let before = nodes.logs["a"].status();
    for (spared, millis) in [
        (None, 3_000),
        (None, 30_000),
        (before.leader.as_deref(), 3_000),
        (before.leader.as_deref(), 30_000),
    ] {
        for (is_paused, millis) in [(true, millis), (false, 4_000)] {
            for name in ["a", "b", "c"] {
                nodes
                    .simulation
                    .set_paused(name, is_paused && spared != Some(name));
            }
            nodes.wait(millis);
        }
        nodes.decide("a", Operation::Read(()));
        assert_eq!(
            nodes.logs["a"].status().term,
            before.term,
            "{spared:?}, {millis} ms"
        );
    }
}

#[test]
#[ignore = "slow"]
fn leader_ages_the_table_once_an_hour() {
    let mut nodes = Nodes::founded(&["a"]);
    nodes.now_ms += 65 * 60_000;
    nodes.wait(1);
    let record = nodes.decide("a", Operation::Claim(Claim::default()));
    assert_eq!(record.unwrap().used_hour, 1);
}

#[test]
#[ignore = "slow"]
fn leader_of_300_busy_generators_has_a_bounded_rate_of_calls() {
    let names: Vec<_> = (0..300).map(|it| it.to_string()).collect();
    let mut nodes = Nodes::founded(&names);
    let status = nodes.logs["0"].status();
    for step in 0..100 {
        for (name, log) in &nodes.logs {
            let command = Command::new(
                format!("{name}-{step}"),
                0,
                Operation::Claim(Claim::default()),
            );
            log.submit(status.log.unwrap().number(), command);
        }
        nodes.wait(40);
    }
    let rate = nodes.simulation.calls(status.leader.as_ref().unwrap()) / 4;
    println!("{rate} calls a second");
    assert!(rate < 2_500);
    nodes.wait(1_000);
    for log in nodes.logs.values() {
        assert_eq!(
            log.take_answers().iter().filter(|it| it.1.is_ok()).count(),
            100
        );
    }
}

#[test]
fn witness_does_not_pass_on_the_log_of_replaced_generators() {
    let mut nodes = Nodes::founded(&["a", "w"]);
    nodes.crash("a");
    nodes.start("b");
    nodes.wait(1_000);
    assert_eq!(nodes.logs["b"].status().log, None);
    let founding = nodes.logs["b"].plan(1).unwrap();
    nodes.logs["b"].adopt(&founding);
    nodes.wait(3_000);
    assert_eq!(
        (founding.log.generation, nodes.logs["w"].status().log),
        (0, Some(founding.log))
    );
}

#[test]
fn cloned_volume_is_a_new_replica() {
    let mut nodes = Nodes::founded(&["a"]);
    let clone = nodes.simulation.machine("a", |it| it.stored.clone());
    nodes.simulation.machine("b", |it| it.stored = clone);
    nodes.start("b");
    nodes.wait(1_000);
    let [a, b] = ["a", "b"].map(|it| nodes.logs[it].announcement().replica.unwrap());
    assert_ne!(a, b);
}

#[test]
fn idle_log_makes_five_calls_a_second_for_each_follower() {
    let mut nodes = Nodes::founded(&["a", "b", "c"]);
    nodes.wait(3_000);
    let leader = nodes.logs["a"].status().leader.clone().unwrap();
    let before = nodes.simulation.calls(&leader);
    nodes.wait(10_000);
    let calls = nodes.simulation.calls(&leader) - before;
    assert!(calls <= 110, "{calls}");
}
