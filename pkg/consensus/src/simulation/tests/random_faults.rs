//! Random, overlapping faults. The history must stay correct throughout, and the cluster must recover by itself.

use std::collections::BTreeSet;
use std::thread;

use super::cluster::{ALL_TRAFFIC, Cluster};
use super::seeds;
use crate::simulation::runtime::{now_ms, random, run, wait};

fn pick<T: Copy>(items: &[T]) -> T {
    items[random(0..items.len() as u64) as usize]
}

async fn inject(cluster: &Cluster, may_restart: impl Fn(usize) -> bool) {
    let one = cluster
        .try_leader()
        .filter(|_| random(0..2) == 0)
        .unwrap_or_else(|| pick(&cluster.all()));
    let mut some = cluster.all();
    some.retain(|it| *it == one || random(0..3) == 0);
    let millis = random(0..5_000);
    let until_ms = now_ms() + millis;
    match random(0..14) {
        0 | 1 => {
            some.retain(|it| may_restart(*it));
            cluster.crash(&some).await;
        }
        2 if may_restart(one) => cluster.stop(one).await,
        3 => cluster.isolate(&some),
        4 => cluster.cut(&[pick(ALL_TRAFFIC)], &[one], &some),
        5 => cluster.cut(&[pick(ALL_TRAFFIC)], &some, &[one]),
        6 => cluster.process(one, |it| it.frozen_until_ms = until_ms),
        7 => cluster.process(one, |it| it.period_ms = millis / 3),
        8 => some
            .iter()
            .for_each(|it| cluster.machine(*it).disk.flush_ms = millis / 2),
        9 => cluster.machine(one).volume.lock().is_broken = true,
        10 => cluster.world.lock().loss_percent = random(0..20),
        11 => cluster.start_all(),
        _ => cluster.heal(),
    }
}

async fn scenario() {
    let layout = pick(&["ab", "abC", "abc", "abcaB", "abcab", "aabbccA"]);
    let cluster = Cluster::new(layout);
    cluster.each(|it| {
        (it.test.drift_percent, it.test.clock_lead_ms) =
            (random(0..20) as i32 - 10, random(0..60_000) as i64)
    });
    cluster.form().await;
    cluster.each(|it| it.volume.lock().is_full = true);
    let loses_volume = cluster.voters().len() > 1 && random(0..3) == 0;
    if loses_volume {
        cluster.lose_volumes(&[pick(&cluster.all())]).await;
    }
    for _ in 0..15 {
        // The restart of a witness would be a second lost volume, after which only an operator can help.
        inject(&cluster, |it| {
            !loses_volume || cluster.machine(it).test.letter.is_lowercase()
        })
        .await;
        wait(random(0..pick(&[500, 4_000, 12_000]))).await;
        cluster.check();
    }
    cluster.heal();
    cluster.reset_waits();
    println!(
        "wait: after random faults: {} ms",
        cluster.longest_wait(25_000, &[]).await
    );
    cluster
        .expect_commits(&format!("recovered {layout}"), 1_500, &[])
        .await;
    let seats = (layout.len().min(5) - 1) | 1;
    assert_eq!(cluster.voters().len(), seats, "{:?}", cluster.statuses());
    assert_eq!(cluster.world.lock().history.logs(), 1);
}

#[test]
#[ignore = "slow"]
fn forall_faults_no_confirmed_collection_is_lost_and_the_cluster_recovers() {
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed, scenario())).is_err();
    assert_eq!(seeds(0..5).filter(fails).collect::<Vec<_>>(), [0; 0]);
}

#[test]
#[ignore = "slow"]
fn seed_repeats_every_poll_call_and_write() {
    let mut traces = BTreeSet::new();
    for seed in seeds(5..7) {
        // Each thread has other keys for hash tables, and other random numbers in tokio.
        let trace = || {
            thread::spawn(move || run(seed, scenario()).1)
                .join()
                .unwrap()
        };
        let first = trace();
        println!("trace of seed {seed}: {first:016x}");
        assert_eq!(first, trace(), "seed {seed}");
        assert!(traces.insert(first), "two seeds have the same trace");
    }
}
