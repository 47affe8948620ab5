//! The tenant 0 has a random wrong clock. The samples of the others must still have the records of their times.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::Bug;
use super::cluster::Cluster;
use super::kafka::{LEADERS, PARTITIONS, TENANTS};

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

fn run(seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(seed, bug);
    cluster.kafka.keep_one_producer();
    // In the worst case, the tenant 0 is fast, and alone in all partitions for longer than a reader can look ahead.
    let is_worst = random.random_bool(0.3);
    // The tenants have the same partitions, some in common, or none.
    let are_same = is_worst || random.random_bool(0.3);
    for (tenant, partitions) in cluster.kafka.partitions.iter_mut().enumerate() {
        let first = random.random_range(0..=tenant);
        let own = first..random.random_range(first + 1..PARTITIONS);
        *partitions = if are_same { 0..2 } else { own };
    }
    let mut pause_ms = || [400, 2_000, 4_000][random.random_range(0..3)];
    cluster.kafka.pauses_ms = [Some(400), Some(pause_ms()), Some(pause_ms())];
    cluster.queue_bytes = [6_000, 20_000, 1 << 20][random.random_range(0..3)];
    let sign = [1, 1, -1][random.random_range(0..3)];
    let mut clock = WrongClock {
        since_ms: cluster.now_ms + random.random_range(10_000..120_000),
        offset_ms: sign * [0, 8_000, 30_000, 200_000][random.random_range(0..4)],
        drift: [0.0, 0.0, 0.5, -0.5][random.random_range(0..4)],
        share: [0.05, 0.5, 1.0, 1.0][random.random_range(0..4)],
    };
    let (mut seconds, mut trouble) = (random.random_range(20..200), random.random_range(0..3));
    if is_worst {
        (clock.offset_ms, clock.share) = (random.random_range(30_000..60_000), 1.0);
        (cluster.queue_bytes, seconds, trouble) = (6_000, 200, 0);
    }
    cluster.kafka.wrong_clock = Some(clock);
    cluster.run(random.random_range(60..80));
    match trouble {
        0 => cluster.crash(),
        1 => cluster.kafka.is_down = true,
        _ => (cluster.readers.iter_mut()).for_each(|it| it.cut_from = 0..LEADERS),
    }
    // The others pause at first, except in an outage of Kafka, where a pause is a reason to omit samples.
    let alone = random.random_range(0..seconds) * i64::from(trouble == 0);
    let pauses_ms = cluster.kafka.pauses_ms;
    cluster.kafka.pauses_ms[1..].fill(None);
    cluster.run(alone);
    cluster.kafka.pauses_ms = pauses_ms;
    cluster.run(seconds - alone);
    (cluster.is_running, cluster.kafka.is_down) = (true, false);
    for reader in &mut cluster.readers {
        reader.cut_from = 0..0;
        reader.connects_ms = cluster.now_ms + random.random_range(0..3_000);
    }
    // With the smallest queues, readers catch up at only twice the real time.
    cluster.run(300);
    let (clock, partitions) = (
        cluster.kafka.wrong_clock.take(),
        cluster.kafka.partitions.clone(),
    );
    cluster.run(10);
    cluster.kafka.is_sending = false;
    cluster.run(15);
    let max_delay_ms = seconds * 1_000 + if trouble == 0 { 30_000 } else { 80_000 };
    let checked = (1..TENANTS).try_for_each(|it| cluster.check_samples(it, None, max_delay_ms));
    // The last records of a fast clock wait for their time.
    cluster.run(120);
    checked.and(cluster.check_counts()).map_err(|fault| {
        format!(
            "{fault}; trouble {trouble}, {seconds} s, {}, {partitions:?}, {pauses_ms:?}, {clock:?}",
            cluster.queue_bytes
        )
    })
}

#[test]
fn forall_wrong_clocks_other_tenants_have_all_their_samples_and_right_ones() {
    // With these two, tenants are just behind the pass of a fast clock.
    let seeds = fixtures::simulation_seeds(0..50).unwrap();
    let seeds = seeds.chain([130_741_457, 130_741_537]);
    let failed = seeds.filter_map(|seed| Some((seed, run(seed, None).err()?)));
    assert_eq!(failed.collect::<Vec<_>>(), []);
}

/// Stops the readers for some minutes. The home of the tenant 0 then counts at about four times real time.
fn catch_up_slowly(mut cluster: Cluster, minutes: i64) -> Result<(), String> {
    cluster.kafka.keep_one_producer();
    cluster.queue_bytes = 100_000;
    cluster.run(70);
    cluster.restart_readers();
    cluster.is_running = false;
    cluster.run(minutes * 60);
    (cluster.is_running, cluster.batches_per_push) = (true, 2);
    cluster.run(1);
    // A new reader's first cursor exceeds its later share. It would stand, and take the tenant 0 for a flood.
    cluster.queue_bytes *= 3;
    cluster.run(minutes * 40);
    cluster.kafka.is_sending = false;
    cluster.run(15);
    cluster.check_counts()?;
    (1..TENANTS).try_for_each(|it| cluster.check_samples(it, None, (minutes + 4) * 60_000))
}

#[test]
fn records_do_not_expire_while_they_wait_for_a_tenant_that_is_alone_in_its_partition() {
    let mut cluster = Cluster::new(0, None);
    cluster.kafka.partitions = [0..1, 1..2, 1..2];
    cluster.kafka.pauses_ms = [Some(400), Some(2_000), Some(4_000)];
    assert_eq!(catch_up_slowly(cluster, 45), Ok(()));
}

#[test]
fn long_backlog_of_a_slow_clock_gives_others_no_spike() {
    let mut cluster = Cluster::new(0, None);
    cluster.kafka.partitions = [0..1, 0..1, 1..2];
    cluster.kafka.pauses_ms = [Some(400), Some(20_000), Some(20_000)];
    cluster.kafka.wrong_clock = Some(WrongClock {
        since_ms: cluster.now_ms + 30_000,
        offset_ms: -30 * 60_000,
        drift: 0.0,
        share: 1.0,
    });
    assert_eq!(catch_up_slowly(cluster, 10), Ok(()));
}

#[test]
fn fast_clock_shifts_others_if_one_tenant_is_trusted() {
    let shows_it =
        |seed| run(seed, Some(Bug::TrustsOneTenant)).is_err_and(|it| it.contains("too low"));
    let found = (0..50).filter(|seed| shows_it(*seed));
    assert_eq!(found.take(3).count(), 3);
}
