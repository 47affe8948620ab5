//! Runs the log and the old voting through the same cases, and prints what each costs. Both must stay safe.

use super::cluster::{Cluster, Options};
use super::replicas::Protocol;

/// A case: its name, its number of generators, whether its distributor is a separate node, and its faults.
type Case = (&'static str, usize, bool, fn(&mut Cluster));

const CASES: [Case; 14] = [
    ("idle", 3, true, idle),
    ("idle", 5, true, idle),
    ("no fault", 3, true, |_| ()),
    ("no witness, the first loses its volume", 2, false, |it| {
        replace_volume(it, 1)
    }),
    ("no witness, the second loses its volume", 2, false, |it| {
        replace_volume(it, 2)
    }),
    ("one loses its volume", 2, true, |it| replace_volume(it, 1)),
    (
        "one loses its volume while the witness restarts",
        2,
        true,
        |it| {
            it.crash(0, it.now_ms);
            it.start(0);
            replace_volume(it, 1);
        },
    ),
    ("the leader crashes", 3, true, |it| crash_leader(it, 0)),
    ("the leader crashes, flushes of 0.3 s", 3, true, |it| {
        crash_leader(it, 300)
    }),
    ("the leader crashes, flushes of 1 s", 3, true, |it| {
        crash_leader(it, 1_000)
    }),
    ("round trips of 0.8 s", 3, true, |it| it.delay_ms = 370),
    ("round trips of 1.5 s", 3, true, |it| it.delay_ms = 720),
    ("all but the home crash for 3 s", 3, true, |it| {
        let home = it.homes_of_small_tenant()[0];
        crash_all_but(it, home);
    }),
    (
        "all but the holder of the copy crash for 3 s",
        3,
        true,
        |it| {
            let holder = it.newest_copy(&it.tenants[0]).unwrap().0;
            crash_all_but(it, holder);
        },
    ),
];

/// The time after the faults in which messages are counted.
const SECONDS: u64 = 30;

fn idle(cluster: &mut Cluster) {
    cluster.is_sending = false;
    cluster.wait(6_000);
}

fn replace_volume(cluster: &mut Cluster, number: usize) {
    cluster.lose_volume(number);
    cluster.wait(3_000);
    cluster.start(number);
}

/// The old voting has no leader, so it loses the home of a tenant.
fn crash_leader(cluster: &mut Cluster, flush_ms: u64) {
    cluster
        .nodes
        .iter_mut()
        .for_each(|it| it.disk.flush_ms = flush_ms);
    cluster.wait(5_000);
    let home = cluster.homes_of_small_tenant()[0];
    cluster.crash(cluster.leader().unwrap_or(home), cluster.now_ms);
}

fn crash_all_but(cluster: &mut Cluster, survivor: usize) {
    let all = cluster.started();
    for number in all.iter().filter(|it| **it != survivor) {
        cluster.crash(*number, cluster.now_ms);
    }
    cluster.wait(3_000);
    cluster.heal(&all);
}

/// Returns the number of tenants with a reset, the longest gap, and the calls and bytes of a second.
fn run((name, generators, has_witnesses, play): Case, protocol: Protocol, seed: u64) -> [u64; 4] {
    let options = Options {
        protocol,
        has_witnesses,
        ..Options::default()
    };
    let directory = super::data_directory();
    let mut cluster = Cluster::new(seed, options, directory.path());
    cluster.destination.allows_late_samples = true;
    (0..=generators).for_each(|number| cluster.start(number));
    cluster.wait(3_000);
    cluster.start_sending();
    cluster.wait_between(6_000..8_000);
    play(&mut cluster);
    // Both ends count a call of the log.
    let of_log = |cluster: &Cluster| {
        let ids = cluster.nodes.iter().map(|it| &it.id);
        let calls: u64 = ids.clone().map(|id| cluster.replicas.calls(id)).sum();
        (
            calls / 2,
            ids.map(|id| cluster.replicas.bytes(id)).sum::<u64>() / 2,
        )
    };
    let before = of_log(&cluster);
    cluster.traffic = Some((0, 0));
    cluster.wait(SECONDS * 1_000);
    let (after, (calls, bytes)) = (of_log(&cluster), cluster.traffic.unwrap());
    let destination = &cluster.destination;
    let falls = destination
        .falls(false)
        .chain(destination.violations.clone());
    assert_eq!(
        Vec::from_iter(falls),
        [""; 0],
        "{name}, {protocol:?}, seed {seed}"
    );
    assert!(destination.spans() <= cluster.sent.values().sum());
    [
        cluster
            .tenants
            .iter()
            .filter(|it| destination.has_reset(it))
            .count() as u64,
        destination.longest_gap_ms(cluster.now_ms),
        (calls + after.0 - before.0) / SECONDS,
        (bytes + after.1 - before.1) / SECONDS,
    ]
}

#[test]
#[ignore = "slow"]
fn both_protocols_are_safe_in_the_same_cases() {
    println!("tenants with a reset, longest gap, most calls and bytes of a second");
    println!("| Generators | Case | Old voting | Log |");
    for case in CASES {
        let [old, log] = [Protocol::OldVoting, Protocol::Log].map(|protocol| {
            let seeds = super::seeds().step_by(50).take(10);
            let runs = Vec::from_iter(seeds.map(|seed| run(case, protocol, seed)));
            let resets: u64 = runs.iter().map(|it| it[0]).sum();
            let [gap_ms, calls, bytes] =
                [1, 2, 3].map(|part| runs.iter().map(|it| it[part]).max().unwrap());
            format!(
                "{resets} of {}, {gap_ms} ms, {calls}, {bytes} B",
                2 * runs.len()
            )
        });
        println!("| {} | {} | {old} | {log} |", case.1, case.0);
    }
}
