//! A seeded simulation of [`Voting`] alone: lost and late calls, one-way cuts, crashes, joins and planned stops.
#![cfg(test)]

mod cluster;

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use self::cluster::{Cluster, MINUTE, Message, SECOND};

fn seeds(default: u64) -> impl Iterator<Item = u64> {
    let setting = |name| {
        std::env::var(name)
            .ok()
            .map(|value| value.parse::<u64>().unwrap())
    };
    // `make test-full` starts at a random seed.
    let first = std::env::var("SPANMILL_SIMULATION_SEEDS").map_or(0, |seeds| {
        seeds.split("..").next().unwrap().parse().unwrap()
    });
    let all = first..first + default * setting("SPANMILL_VOTING_SCALE").unwrap_or(1);
    let seeds = setting("SPANMILL_VOTING_SEED").map_or(all, |seed| seed..seed + 1);
    seeds.inspect(|seed| println!("seed {seed}"))
}

#[test]
fn each_epoch_has_one_successor_and_all_work_after_healing() {
    for seed in seeds(150) {
        let mut cluster = Cluster::new(seed, 1 + seed as usize % 7);
        for _ in 0..30 {
            cluster.add_random_fault();
            let pause_ms = cluster.random.random_range(0..3 * SECOND);
            cluster.run(pause_ms);
        }
        cluster.heal();
    }
}

#[test]
fn each_epoch_has_one_successor_although_a_volume_is_lost() {
    for seed in seeds(100) {
        let mut cluster = Cluster::new(seed, 3 + seed as usize % 5);
        let (unlucky, loss_step) = (cluster.voters(0)[seed as usize % 3], 5 + seed % 20);
        for step in 0..30 {
            if step == loss_step && cluster.never_decided_alone(unlucky) {
                cluster.lose_volume(unlucky);
            }
            cluster.add_random_fault();
            let pause_ms = cluster.random.random_range(0..3 * SECOND);
            cluster.run(pause_ms);
        }
        cluster.heal();
    }
}

#[test]
fn voters_that_return_empty_on_the_other_side_of_a_split_give_it_no_quorum() {
    for seed in seeds(20) {
        let generators = 3 + seed as usize % 3;
        let mut cluster = Cluster::new(seed, generators);
        // With the first mover, the minority has most voters, or half of them and all witnesses.
        let first_mover = (generators - 1) / 2;
        let in_majority = |node| (first_mover..generators).contains(&node);
        let mut sides: Vec<_> = (0..cluster.nodes.len()).map(in_majority).collect();
        // Two successors keep the majority working without the movers.
        for _ in 0..2 {
            cluster.join(true);
        }
        sides.extend([true; 2]);
        cluster.split(&sides);
        cluster.run(20 * SECOND);
        // It is enough that one of the earlier voters stays behind.
        for mover in first_mover..generators - 1 {
            sides[mover] = false;
            cluster.split(&sides);
            cluster.lose_volume(mover);
            cluster.run(20 * SECOND);
            let writes = (0..sides.len()).map(|node| cluster.can_write(node));
            assert_eq!(writes.collect::<Vec<_>>(), sides);
        }
        cluster.heal();
    }
}

#[test]
fn voters_that_return_empty_continue_once_all_answer() {
    for (seed, (generators, empty)) in seeds(12).zip([(2, 1), (3, 2), (5, 4)].into_iter().cycle()) {
        let mut cluster = Cluster::new(seed, generators);
        let origin = |cluster: &Cluster| cluster.nodes[0].view.roster.as_ref().unwrap().origin;
        let before = origin(&cluster);
        (0..empty).for_each(|node| cluster.lose_volume(node));
        cluster.run(5 * SECOND);
        cluster.assert_all_work();
        assert_eq!(origin(&cluster), before);
        // They count like any voter again.
        if generators > 2 {
            cluster.nodes[generators - 1].voting = None;
            (0..empty).for_each(|node| cluster.start(node));
            cluster.run(8 * SECOND);
            assert!(cluster.can_write(0));
        }
    }
}

#[test]
fn a_minority_with_new_generators_has_no_quorum_in_a_split_of_an_hour() {
    for seed in seeds(1) {
        let mut cluster = Cluster::new(seed, 3);
        // The minority also has all distributors.
        let mut is_majority: Vec<_> = (0..cluster.nodes.len()).map(|node| node < 2).collect();
        for minute in 0..65 {
            cluster.forgets = minute >= 10;
            if minute == 15 {
                for _ in 0..3 {
                    cluster.join(true);
                }
                is_majority.resize(cluster.nodes.len(), false);
            }
            if minute == 30 {
                cluster.start(2);
            }
            cluster.split(&is_majority);
            cluster.run_long(MINUTE);
            let has_quorum = cluster.nodes.iter().map(|node| node.view.own.has_quorum);
            assert_eq!(
                has_quorum.collect::<Vec<_>>(),
                is_majority,
                "minute {minute}"
            );
        }
        cluster.heal();
    }
}

#[test]
fn exactly_one_side_of_a_split_writes() {
    for seed in seeds(30) {
        let generators = 2 + seed as usize % 5;
        let mut cluster = Cluster::new(seed, generators);
        let sides: Vec<bool> = (0..cluster.nodes.len())
            .map(|_| cluster.random.random())
            .collect();
        cluster.split(&sides);
        cluster.run(5 * SECOND);
        let winners = (0..generators).map(|node| cluster.can_write(node) == sides[node]);
        assert_eq!(winners.collect::<BTreeSet<_>>().len(), 1, "{sides:?}");
        assert!((0..generators).any(|node| cluster.can_write(node)));
    }
}

#[test]
fn the_roster_comes_to_rest_under_a_lasting_partial_cut() {
    for seed in seeds(30) {
        let generators = 3 + seed as usize % 4;
        let mut cluster = Cluster::new(seed, generators);
        for one in 0..cluster.nodes.len() {
            for other in 0..one {
                match cluster.random.random_range(0..6) {
                    0 => cluster.cut(one, other),
                    1 => _ = cluster.cuts.insert((one, other)),
                    2 => _ = cluster.cuts.insert((other, one)),
                    _ => {}
                }
            }
        }
        cluster.start(0);
        // Absent voters are removed after ten minutes.
        for pause_ms in [20 * SECOND, 10 * MINUTE] {
            cluster.run_long(pause_ms);
            let before = cluster.successors.len();
            cluster.run(15 * SECOND);
            let views = cluster
                .nodes
                .iter()
                .map(|node| (&node.own.id, node.view.peers.keys()));
            // A voter that few others reach is removed and added again, once in ten minutes.
            assert!(
                cluster.successors.len() <= before + 2,
                "{:?}",
                views.collect::<Vec<_>>()
            );
        }
        cluster.heal();
    }
}

#[test]
fn cluster_that_has_replaced_a_lost_generator_tolerates_the_next_loss() {
    for seed in seeds(12) {
        let generators = 3 + seed as usize % 6;
        let mut cluster = Cluster::new(seed, generators);
        let mut last = 0;
        for _ in 0..6 {
            let mut lost = cluster.voters(last);
            lost.shuffle(&mut cluster.random);
            for node in lost.into_iter().take(if generators < 5 { 1 } else { 2 }) {
                cluster.nodes[node].voting = None;
                let pause_ms = cluster.random.random_range(0..4 * SECOND);
                cluster.run(pause_ms);
                last = cluster.join(true);
            }
            cluster.run(18 * SECOND);
            cluster.assert_all_work();
        }
    }
}

#[test]
fn most_of_the_last_voters_continue_after_all_have_stopped_one_after_the_other() {
    for seed in seeds(25) {
        let mut order = Vec::from_iter(0..3 + seed as usize % 5);
        let mut cluster = Cluster::new(seed, order.len());
        order.shuffle(&mut cluster.random);
        for node in &order {
            cluster.stop(*node);
            let pause_ms = cluster.random.random_range(0..15 * SECOND);
            cluster.run(pause_ms);
        }
        let mut voters = cluster.voters(*order.last().unwrap());
        assert_eq!(voters.len(), 3);
        voters.shuffle(&mut cluster.random);
        voters[..2].iter().for_each(|node| cluster.start(*node));
        cluster.run(3 * SECOND);
        assert!(voters[..2].iter().all(|node| cluster.can_write(*node)));
    }
}

#[test]
fn planned_downscale_can_leave_one_voter() {
    for seed in seeds(12) {
        let generators = 2 + seed as usize % 6;
        let mut cluster = Cluster::new(seed, generators);
        for node in 1..generators {
            cluster.nodes[node].is_retiring = true;
            cluster.stop(node);
        }
        cluster.assert_all_work();
    }
}

#[test]
fn restarts_and_short_pauses_make_an_epoch_only_if_a_seat_moves() {
    for (seed, generators) in seeds(4).zip([3, 6, 9, 12].into_iter().cycle()) {
        let mut cluster = Cluster::new(seed, generators);
        let (epochs, voters) = (cluster.successors.len(), cluster.voters(0));
        for node in (0..generators).filter(|node| generators == 3 || !voters.contains(node)) {
            cluster.stop(node);
            cluster.run(15 * SECOND);
            cluster.start(node);
            cluster.run(2 * SECOND);
        }
        let sides: Vec<_> = (0..cluster.nodes.len()).map(|it| it == voters[0]).collect();
        cluster.split(&sides);
        cluster.run(8 * SECOND);
        cluster.heal();
        assert_eq!(cluster.successors.len(), epochs);
    }
}

#[test]
fn voters_with_slow_disks_keep_their_quorum_and_choose_the_next_roster() {
    for seed in seeds(10) {
        let generators = 3 + seed as usize % 4;
        let mut cluster = Cluster::new(seed, generators);
        for node in &mut cluster.nodes {
            node.disk_ms = cluster.random.random_range(SECOND..3 * SECOND);
        }
        let (crashed, other) = (cluster.voters(0)[0], cluster.voters(0)[1]);
        cluster.start(crashed);
        for _ in 0..60 {
            cluster.run(SECOND);
            assert!(cluster.nodes[other].view.own.has_quorum);
        }
        cluster.assert_all_work();
    }
}

#[test]
fn generators_without_seats_notice_crashes_restarts_and_cuts_of_each_other() {
    for seed in seeds(10) {
        let mut cluster = Cluster::new(seed, 7);
        let voters = cluster.voters(0);
        let mut others = (0..7).filter(|node| !voters.contains(node));
        let (one, other) = (others.next().unwrap(), others.next().unwrap());
        let id = cluster.nodes[other].own.id.clone();
        let memory_after = |cluster: &mut Cluster, duration_ms| {
            cluster.run(duration_ms);
            cluster.nodes[one].view.peers.get(&id).map(|it| it.memory)
        };
        cluster.start(other);
        assert_eq!(memory_after(&mut cluster, 2 * SECOND), Some(2));
        let sides: Vec<_> = (0..cluster.nodes.len()).map(|it| it == other).collect();
        cluster.run(3 * SECOND);
        cluster.split(&sides);
        assert_eq!(memory_after(&mut cluster, 3 * SECOND), None);
        cluster.heal();
        cluster.cut(one, other);
        cluster.nodes[one].voting.as_mut().unwrap().suspect(&id);
        assert_eq!(memory_after(&mut cluster, SECOND), None);
        cluster.heal();
        assert_eq!(memory_after(&mut cluster, 0), Some(2));
        cluster
            .cuts
            .extend(voters.iter().map(|voter| (*voter, other)));
        cluster.run(8 * SECOND);
        assert!(!cluster.can_write(other), "no voter can call it");
        cluster.heal();
        cluster.nodes[other].voting = None;
        assert_eq!(memory_after(&mut cluster, 2 * SECOND), None);
    }
}

#[test]
fn heartbeats_without_news_do_not_grow_with_the_cluster() {
    let mut cluster = Cluster::new(1, 30);
    cluster.run(5 * SECOND);
    let mut sizes = Vec::new();
    // Long enough that messages are in transit whenever the simulation stops.
    cluster.max_delay_ms = 300;
    cluster.run(SECOND);
    for (_, message) in cluster.network.values().flatten() {
        if let Message::Request(heartbeat) | Message::Answer(Ok(heartbeat)) = message {
            sizes.push(serde_json::to_vec(heartbeat).unwrap().len());
        }
    }
    let largest = sizes.into_iter().max().unwrap();
    assert!(largest < 320, "{largest} bytes");
}
