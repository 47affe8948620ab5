//! A home crashes while it catches up with Kafka, and has not delivered its last sample.

use super::cluster::{Cluster, Options, TICK_MS};

/// The length of the backlog, in milliseconds. Its samples are a tenth of their delay apart.
const BACKLOG_MS: u64 = 120_000;

/// Returns the longest distance between two samples, in milliseconds.
fn crash_in_a_backlog(seed: u64) -> i64 {
    let directory = super::data_directory();
    let options = Options {
        has_topic: true,
        ..Options::default()
    };
    let mut cluster = Cluster::new(seed, options, directory.path());
    (0..=3).for_each(|number| cluster.start(number));
    cluster.wait(1_500);
    cluster.start_sending();
    cluster.wait(10_000);
    let tenant = cluster.tenants[0].clone();
    let times_ms = |cluster: &Cluster| cluster.destination.times_ms(&tenant, "name-0");
    let home = cluster.order(0, &tenant)[0];
    cluster.nodes[0].is_frozen = true;
    cluster.wait(BACKLOG_MS);
    cluster.nodes[0].is_frozen = false;
    let before = times_ms(&cluster).len();
    while times_ms(&cluster).len() < before + 2 {
        cluster.wait(TICK_MS);
        assert!(cluster.now_ms < 2 * BACKLOG_MS, "no samples");
    }
    cluster.is_destination_down = true;
    cluster.wait_between(500..1_500);
    cluster.nodes[home].process.take().unwrap();
    (cluster.is_destination_down, cluster.is_sending) = (false, false);
    cluster.wait(40_000);
    assert_eq!(cluster.destination.violations, [""; 0]);
    assert_eq!(
        cluster.destination.spans(),
        cluster.sent.values().sum::<u64>()
    );
    let times_ms = times_ms(&cluster);
    times_ms.windows(2).map(|it| it[1] - it[0]).max().unwrap()
}

#[test]
fn crash_in_a_backlog_leaves_out_no_sample() {
    // Calls with records create a timer, but never wait for it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let _context = runtime.enter();
    for seed in 0..6 {
        let distance_ms = crash_in_a_backlog(seed);
        assert!(distance_ms <= 14_000, "seed {seed}: {distance_ms} ms");
    }
}
