//! The faults that a cluster must tolerate. Each case bounds the wait for commits, and checks the whole history.

use prost::Message as _;

use super::cluster::{ALL_TRAFFIC, Cluster};
use super::seeds;
use super::workload::propose;
use crate::config::REQUIRED_BYTES;
use crate::file::LogFile as _;
use crate::simulation::file::Handle;
use crate::simulation::runtime::{OUTSIDE, now_ms, run, wait};
use crate::simulation::world::Traffic::{Answers, Gossip, Requests};
use crate::wire::{Call, Request};
use crate::{
    AnswerError, Claim, Collection, Command, LogIdentity, Operation, Outcome, ProposeError,
};

/// The delay that the cluster promises at most while it has a quorum.
const FAILOVER_MS: u64 = 5_000;
/// The wait that counts as no interruption.
const SMOOTH_MS: u64 = 1_500;
/// The wait after the end of a fault that has taken the quorum.
const RECOVERY_MS: u64 = 10_000;

fn with_cluster(layout: &str, case: impl AsyncFn(&Cluster)) {
    with_machines(layout, async |cluster| {
        cluster.form().await;
        case(cluster).await;
        assert_eq!(
            cluster.world.lock().history.logs(),
            1,
            "counters were reset"
        );
    });
}

fn with_machines(layout: &str, case: impl AsyncFn(&Cluster)) {
    for seed in seeds(0..1) {
        run(seed, async { case(&Cluster::new(layout)).await });
    }
}

#[test]
fn full_disks_delay_nothing_and_survive_a_restart() {
    with_cluster("abc", async |cluster| {
        cluster.each(|it| it.volume.lock().is_full = true);
        wait(60_000).await;
        cluster.expect_commits("full disks", SMOOTH_MS, &[]).await;
        cluster.crash(&cluster.all()).await;
        cluster.start_all();
        cluster
            .expect_commits("restart on full disks", RECOVERY_MS, &[])
            .await;
    });
}

#[test]
fn node_without_room_for_a_log_proposes_and_votes_later() {
    with_machines("abc", async |cluster| {
        cluster.machine(2).volume.lock().is_full = true;
        cluster.form().await;
        cluster
            .expect_commits("no room to reserve", SMOOTH_MS, &[])
            .await;
        assert!(cluster.node(2).status().failure.is_some());
        cluster.machine(2).volume.lock().is_full = false;
        wait(7_000).await;
        assert_eq!(
            (cluster.voters(), cluster.node(2).status().failure.clone()),
            (vec![0, 1, 2], None)
        );
    });
}

#[test]
fn commits_wait_only_while_most_disks_fail() {
    with_cluster("abc", async |cluster| {
        cluster.machine(0).volume.lock().is_broken = true;
        cluster
            .expect_commits("leader's disk fails", FAILOVER_MS, &[])
            .await;
        cluster.machine(1).volume.lock().is_broken = true;
        cluster.expect_no_commits().await;
        assert_eq!(cluster.statuses().len(), 3, "a process has ended");
        cluster.heal();
        cluster
            .expect_commits("disks work again", RECOVERY_MS, &[])
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn volumes_can_be_lost_one_after_the_other() {
    for layout in ["abc", "abC"] {
        with_cluster(layout, async |cluster| {
            for number in cluster.all() {
                cluster.lose_volumes(&[number]).await;
                cluster.start(number);
                cluster
                    .expect_commits("lost volume", FAILOVER_MS, &[])
                    .await;
                assert_eq!(cluster.voters(), [0, 1, 2]);
            }
        });
    }
}

#[test]
fn loss_of_most_volumes_is_noticed_and_needs_a_new_log() {
    with_machines("abc", async |cluster| {
        cluster.form().await;
        cluster.lose_volumes(&[1, 2]).await;
        cluster.start_all();
        cluster.expect_no_commits().await;
        assert!(cluster.statuses().iter().all(|it| it.1.is_lost));
        cluster.found(1, 1);
        cluster.expect_commits("new log", RECOVERY_MS, &[]).await;
        assert_eq!(cluster.voters(), [0, 1, 2]);
    });
}

#[test]
fn stray_log_yields_to_a_larger_one_whatever_its_age_and_generation() {
    for (foundings, do_disks_fail) in [(1, false), (2, false), (1, true)] {
        with_machines("abca", async |cluster| {
            cluster.isolate(&[3]);
            cluster.form().await;
            let larger = cluster.node(0).status().log;
            for _ in 0..foundings {
                cluster.found(3, -1);
                wait(2_000).await;
            }
            (0..3).for_each(|it| cluster.machine(it).volume.lock().is_broken = do_disks_fail);
            wait(15_000).await;
            cluster.world.lock().cuts.clear();
            wait(3_000).await;
            cluster.heal();
            wait(RECOVERY_MS).await;
            assert!(cluster.statuses().iter().all(|it| it.1.log == larger));
        });
    }
}

#[test]
fn replaced_log_does_not_return_with_its_voters() {
    with_machines("abc", async |cluster| {
        cluster.form().await;
        cluster.isolate(&[2]);
        wait(7_000).await;
        cluster.found(2, 1);
        let successor = cluster.node(2).status().log;
        cluster.heal();
        wait(RECOVERY_MS).await;
        assert!(cluster.statuses().iter().all(|it| it.1.log == successor));
    });
}

#[test]
fn older_of_two_logs_stays() {
    with_machines("abcabc", async |cluster| {
        cluster.isolate(&[3, 4, 5]);
        cluster.form().await;
        let older = cluster.node(0).status().log;
        cluster.found(3, 1);
        cluster.longest_wait(5_000, &[]).await;
        cluster.heal();
        cluster
            .expect_commits("two logs meet", FAILOVER_MS, &[])
            .await;
        assert_eq!(
            (cluster.node(3).status().log, cluster.voters().len()),
            (older, 5)
        );
    });
}

#[test]
#[ignore = "slow"]
fn one_way_cuts_of_the_leader_end_in_a_failover() {
    let cuts: [(_, &[_], &[_]); 7] = [
        ("nothing from the leader", ALL_TRAFFIC, &[]),
        ("nothing to the leader", &[], ALL_TRAFFIC),
        ("no calls from the leader", &[Requests], &[]),
        ("no calls to the leader", &[], &[Requests]),
        ("no answers from the leader", &[Answers], &[]),
        ("no answers to the leader", &[], &[Answers]),
        ("no gossip with the leader", &[Gossip], &[Gossip]),
    ];
    for (name, from, to) in cuts {
        with_cluster("abc", async |cluster| {
            let leader = [cluster.leader()];
            cluster.cut(from, &leader, &cluster.all());
            cluster.cut(to, &cluster.all(), &leader);
            cluster.expect_commits(name, 3_500, &leader).await;
            let term = cluster.term();
            cluster
                .expect_commits("lasting cut", SMOOTH_MS, &leader)
                .await;
            assert_eq!(cluster.term(), term, "{name}: the elections go on");
        });
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_miss_only_the_leader_propose_through_others() {
    for traffic in [Requests, Answers] {
        with_cluster("abcabc", async |cluster| {
            let (leader, term) = ([cluster.leader()], cluster.term());
            cluster.cut(&[traffic], &leader, &[1, 5]);
            cluster.cut(&[traffic], &[1, 5], &leader);
            wait(20_000).await;
            cluster.expect_commits("relay", FAILOVER_MS, &[]).await;
            assert_eq!(cluster.term(), term);
        });
    }
}

#[test]
#[ignore = "slow"]
fn any_of_three_zones_can_be_lost() {
    for zone in [[0, 1], [2, 3], [4, 5]] {
        with_cluster("aabbcc", async |cluster| {
            cluster.crash(&zone).await;
            cluster.expect_commits("lost zone", FAILOVER_MS, &[]).await;
            wait(4_000).await;
            assert!(cluster.voters().iter().all(|it| !zone.contains(it)));
            cluster.start_all();
            cluster
                .expect_commits("zone returns", FAILOVER_MS, &[])
                .await;
            assert_eq!(cluster.voters().len(), 5);
        });
    }
}

#[test]
fn of_two_zones_the_one_with_most_distributors_continues() {
    with_cluster("aabbABB", async |cluster| {
        cluster.crash(&[0, 1, 4]).await;
        cluster
            .expect_commits("one of two zones", FAILOVER_MS, &[])
            .await;
    });
}

#[test]
fn either_of_two_generators_can_fail() {
    with_cluster("abC", async |cluster| {
        for number in [0, 1] {
            cluster.crash(&[number]).await;
            cluster.expect_commits("one of two", FAILOVER_MS, &[]).await;
            assert_eq!(cluster.leader(), 1 - number);
            cluster.start(number);
            cluster.longest_wait(4_000, &[]).await;
        }
    });
}

#[test]
fn witness_passes_on_entries_that_the_surviving_generator_lacks() {
    with_cluster("abC", async |cluster| {
        cluster.cut(&[Requests], &[0], &[1]);
        cluster.longest_wait(3_000, &[]).await;
        cluster.crash(&[0]).await;
        cluster
            .expect_commits("one of two, survivor lags", FAILOVER_MS, &[])
            .await;
        assert_eq!(cluster.leader(), 1);
    });
}

#[test]
fn two_generators_need_each_other_once_the_witness_has_restarted() {
    for crashed in [&[0, 1, 2][..], &[1, 2]] {
        with_cluster("abC", async |cluster| {
            cluster.crash(crashed).await;
            cluster.start(0);
            cluster.start(2);
            cluster.expect_no_commits().await;
            cluster.start(1);
            cluster
                .expect_commits("second of two returns", RECOVERY_MS, &[])
                .await;
        });
    }
}

#[test]
fn two_of_four_generators_restart_with_their_witness_and_three_without_it() {
    for (crashed, started) in [(&[0, 1, 2, 3][..], 2), (&[0, 1, 2, 3, 4], 3)] {
        with_cluster("ababC", async |cluster| {
            cluster.crash(crashed).await;
            (0..started).for_each(|it| cluster.start(it));
            cluster
                .expect_commits("restart of four", RECOVERY_MS, &[])
                .await;
        });
    }
}

#[test]
fn failover_needs_no_gossip() {
    for layout in ["abC", "abcabc"] {
        with_cluster(layout, async |cluster| {
            cluster.cut(&[Gossip], &cluster.all(), &cluster.all());
            cluster.expect_commits("no gossip", SMOOTH_MS, &[]).await;
            cluster.crash(&[cluster.leader()]).await;
            cluster
                .expect_commits("failover without gossip", FAILOVER_MS, &[])
                .await;
            assert!(cluster.statuses().iter().all(|it| !it.1.is_lost));
        });
    }
}

#[test]
fn witness_can_restart_as_planned_while_one_of_two_generators_is_down() {
    with_cluster("abC", async |cluster| {
        cluster.crash(&[1]).await;
        cluster.stop(2).await;
        cluster.start(2);
        cluster
            .expect_commits("witness restarts", SMOOTH_MS, &[])
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn rolling_restart_hands_over_seats_and_leadership() {
    for layout in ["ab", "abC", "abc", "abcab"] {
        with_cluster(layout, async |cluster| {
            for number in cluster.all() {
                cluster.stop(number).await;
                let longest = cluster.longest_wait(3_000, &[]).await;
                println!("wait: planned stop: {longest} ms");
                assert!(longest <= SMOOTH_MS, "{layout}, {number}: {longest} ms");
                cluster.start(number);
                cluster.longest_wait(4_000, &[]).await;
            }
            cluster.check();
        });
    }
}

#[test]
fn wrong_clocks_cause_no_election_and_no_older_sample() {
    with_machines("abc", async |cluster| {
        cluster.machine(0).test.drift_percent = -30;
        cluster.machine(1).test.drift_percent = 50;
        cluster.form().await;
        let term = cluster.term();
        for (number, lead_ms) in [(0, 3_600_000), (0, 0), (1, -3_600_000)] {
            cluster.machine(number).test.clock_lead_ms = lead_ms;
            cluster.expect_commits("wrong clocks", SMOOTH_MS, &[]).await;
        }
        assert_eq!(cluster.term(), term);
        cluster.crash(&[0]).await;
        cluster
            .expect_commits("failover with wrong clocks", FAILOVER_MS, &[])
            .await;
    });
}

#[test]
fn frozen_leader_is_replaced_and_fenced() {
    with_cluster("abc", async |cluster| {
        let until_ms = now_ms() + 13_000;
        cluster.process(0, |it| it.frozen_until_ms = until_ms);
        cluster
            .expect_commits("frozen leader", FAILOVER_MS, &[0])
            .await;
        cluster
            .expect_commits("end of the freeze", FAILOVER_MS, &[])
            .await;
    });
}

#[test]
fn leader_whose_disk_hangs_is_replaced() {
    with_cluster("abc", async |cluster| {
        cluster.machine(0).disk.flush_ms = 1_000_000;
        wait(20_000).await;
        cluster
            .expect_commits("leader's disk hangs", FAILOVER_MS, &[])
            .await;
        assert_ne!(cluster.leader(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn slow_disks_cause_no_election_and_let_one_finish() {
    for disks_ms in [[300; 3], [1_000; 3], [3_000; 3], [3_000, 3_000, 0]] {
        with_cluster("abc", async |cluster| {
            let term = cluster.term();
            (0..3).for_each(|it| cluster.machine(it).disk.flush_ms = disks_ms[it]);
            cluster
                .expect_commits(
                    &format!("disks {disks_ms:?}"),
                    SMOOTH_MS + 4 * disks_ms[0],
                    &[],
                )
                .await;
            assert_eq!(cluster.term(), term);
            cluster.crash(&[0]).await;
            cluster
                .expect_commits(
                    &format!("failover, disks {disks_ms:?}"),
                    FAILOVER_MS + 14 * disks_ms[0],
                    &[],
                )
                .await;
            assert!(cluster.term() <= term + 3);
        });
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_rarely_get_the_cpu_keep_committing() {
    for period_ms in [300, 700, 1_200] {
        with_cluster("abc", async |cluster| {
            (0..3).for_each(|number| cluster.process(number, |it| it.period_ms = period_ms));
            cluster
                .expect_commits(&format!("CPU every {period_ms} ms"), 15 * period_ms, &[])
                .await;
            cluster.crash(&[0]).await;
            cluster
                .expect_commits(
                    &format!("failover, CPU every {period_ms} ms"),
                    FAILOVER_MS + 20 * period_ms,
                    &[],
                )
                .await;
        });
    }
}

#[test]
fn slow_calls_only_delay_commits() {
    for delay_ms in [400, 750, 1_500] {
        with_cluster("abc", async |cluster| {
            cluster.world.lock().delay_ms = delay_ms;
            cluster
                .expect_commits(
                    &format!("round trips of {} ms", 2 * delay_ms),
                    12 * delay_ms,
                    &[],
                )
                .await;
        });
    }
}

#[test]
fn crash_of_most_or_all_voters_loses_no_confirmed_collection() {
    with_cluster("abcab", async |cluster| {
        for crashed in [&[0, 1, 2][..], &[0, 1, 2, 3, 4]] {
            cluster.crash(crashed).await;
            cluster.expect_no_commits().await;
            cluster.start_all();
            cluster
                .expect_commits("most voters return", RECOVERY_MS, &[])
                .await;
        }
    });
}

#[test]
fn check_notices_disks_that_ignore_flushes() {
    with_cluster("abc", async |cluster| {
        cluster.each(|it| it.volume.lock().ignores_flushes = true);
        wait(5_000).await;
        cluster.crash(&cluster.all()).await;
        cluster.start_all();
        wait(15_000).await;
        assert!(cluster.world.lock().history.check().is_err());
    });
}

#[test]
fn misdirected_and_malformed_calls_are_rejected() {
    with_cluster("a", async |cluster| {
        let (node, garbage) = (
            cluster.machine(0).running().unwrap().1,
            Call::Propose(vec![0xff].into()),
        );
        let log = node.log().unwrap();
        let cases = [
            ("unknown call", log, None, AnswerError::Malformed),
            (
                "other log",
                LogIdentity::default(),
                Some(garbage.clone()),
                AnswerError::WrongRecipient,
            ),
            (
                "other replica",
                log,
                Some(Call::PreVote(())),
                AnswerError::WrongRecipient,
            ),
            (
                "malformed proposal",
                log,
                Some(garbage),
                AnswerError::Unavailable,
            ),
        ];
        for (name, log, call, error) in cases {
            let request = Request {
                log,
                call,
                ..Request::default()
            }
            .encode_to_vec();
            assert_eq!(node.answer(request.into()).await, Err(error), "{name}");
        }
        cluster.expect_commits("bad calls", 100, &[]).await;
    });
}

#[test]
#[ignore = "slow"]
fn reserved_space_is_enough_on_a_full_disk() {
    // The disk fills before the log has more than the required space, before the claims, or after them.
    for (tenants, full_from, rounds) in
        [(300, None, 40), (2_000, Some(0), 10), (20_000, Some(2), 8)]
    {
        run(0, async {
            let mut cluster = Cluster::new("a");
            cluster.has_default_limits = true;
            let volume = cluster.machine(0).volume.clone();
            Handle(volume.clone(), OUTSIDE)
                .allocate(REQUIRED_BYTES)
                .unwrap();
            volume.lock().is_full = full_from.is_none();
            cluster.form().await;
            let (node, term, mut most_bytes) = (cluster.node(0), cluster.term(), 0);
            let other = propose(&node, LogIdentity::default(), vec![Command::default()]).await;
            assert_eq!(other, Err(ProposeError::OtherLog));
            for number in 0..rounds {
                volume.lock().is_full |= full_from == Some(number);
                let collection = Collection {
                    number,
                    last_sample_ms: 1 << 41,
                    holder: Some("1".to_owned()),
                    reserved_ms: 0,
                };
                let command = |it: u64| match number {
                    0 => Command::new(
                        format!("{it:60}"),
                        0,
                        Operation::Claim(Claim {
                            lowest_term: 1 << 60,
                            ends_reservation: false,
                        }),
                    ),
                    _ => Command::new(
                        format!("{it:60}"),
                        (1 << 60) + it,
                        Operation::Commit(collection.clone()),
                    ),
                };
                for first in (0..tenants).step_by(100) {
                    let answers = propose(
                        &node,
                        node.status().log.unwrap(),
                        (first..first + 100).map(command).collect(),
                    )
                    .await;
                    assert!(
                        answers
                            .unwrap()
                            .iter()
                            .all(|it| it.outcome() == Outcome::Accepted)
                    );
                    most_bytes = most_bytes.max(u64::from_le_bytes(
                        volume.lock().cached[16..24].try_into().unwrap(),
                    ));
                }
            }
            println!(
                "{tenants} tenants: redb has used {most_bytes} of {} bytes",
                volume.lock().cached.len()
            );
            assert_eq!(cluster.term(), term, "the log has failed");
        });
    }
}
