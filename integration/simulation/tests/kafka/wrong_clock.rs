//! The tenant 0 has a random wrong clock. The samples of the tenant 1 must still have the records of their times.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::cluster::Cluster;
use super::kafka::{LEADERS, PARTITIONS};

/// The error of a clock: an offset, a drift, or both.
#[derive(Debug)]
pub(super) struct WrongClock {
    since_ms: i64,
    offset_ms: i64,
    drift: f64,
    /// The share of the tenant's records that have it.
    share: f64,
}

impl WrongClock {
    pub(super) fn error_ms(&self, now_ms: i64, random: &mut StdRng) -> i64 {
        let drift_ms = (now_ms - self.since_ms) as f64 * self.drift;
        let applies = now_ms >= self.since_ms && random.random_bool(self.share);
        (self.offset_ms + drift_ms as i64) * i64::from(applies)
    }
}

fn run(seed: u64) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(seed, None);
    cluster.kafka.keep_one_producer();
    // The tenants have the same partitions, some in common, or none.
    let (first, end) = (
        random.random_range(0..4),
        random.random_range(1..PARTITIONS),
    );
    cluster.kafka.partitions = [0..end, first..random.random_range(first + 1..PARTITIONS)];
    cluster.kafka.pauses_ms = [400, [400, 2_000][random.random_range(0..2)]];
    let sign = [1, 1, -1][random.random_range(0..3)];
    cluster.kafka.wrong_clock = Some(WrongClock {
        since_ms: cluster.now_ms + random.random_range(10_000..150_000),
        offset_ms: sign * [0, 8_000, 30_000, 200_000][random.random_range(0..4)],
        drift: [0.0, 0.0, 0.5, -0.5][random.random_range(0..4)],
        share: [0.05, 0.5, 1.0][random.random_range(0..3)],
    });
    cluster.run(random.random_range(60..80));
    let (seconds, trouble) = (random.random_range(20..200), random.random_range(0..3));
    match trouble {
        0 => cluster.crash(),
        1 => cluster.kafka.is_down = true,
        _ => (cluster.readers.iter_mut()).for_each(|it| it.cut_from = 0..LEADERS),
    }
    cluster.run(seconds);
    (cluster.is_running, cluster.kafka.is_down) = (true, false);
    for reader in &mut cluster.readers {
        reader.cut_from = 0..0;
        reader.connects_ms = cluster.now_ms + random.random_range(0..3_000);
    }
    cluster.run(100);
    let (clock, partitions) = (
        cluster.kafka.wrong_clock.take(),
        cluster.kafka.partitions.clone(),
    );
    cluster.run(10);
    cluster.kafka.is_sending = false;
    cluster.run(15);
    let max_delay_ms = seconds * 1_000 + if trouble == 0 { 20_000 } else { 80_000 };
    let checked = cluster.check_samples(1, None, max_delay_ms);
    // The last records of a fast clock wait for their time.
    cluster.run(120);
    checked
        .and(cluster.check_counts())
        .map_err(|fault| format!("{fault}; trouble {trouble}, {partitions:?}, {clock:?}"))
}

#[test]
fn forall_wrong_clocks_another_tenant_has_all_its_samples_and_right_ones() {
    let seeds = fixtures::simulation_seeds(0..50).unwrap();
    let failed = seeds.filter_map(|seed| Some((seed, run(seed).err()?)));
    assert_eq!(failed.collect::<Vec<_>>(), []);
}
