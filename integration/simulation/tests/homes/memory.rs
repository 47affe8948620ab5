//! Generators with limited memory. A plain model adds up what each one holds, and the kernel kills it above its limit.
//!
//! Some tenants have long ids in their span names. The two tenants of all other scenarios are the small ones here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use generator::MemoryUse;
use generator::simulation_access::{Homes, Outlet as _};
use model::TenantId;
use parking_lot::Mutex;

use super::cluster::{Cluster, GENERATORS, Options, TICK_MS, request};
use super::node::COLLECTION_INTERVAL_MS;
use super::seeds;

/// The limit of a generator, and the memory at which the kernel kills it.
const LIMIT: u64 = 36 << 20;
const KILLED_AT: u64 = LIMIT / 9 * 10;

/// The bytes of a span name, and the memory of its series. A held sample takes as much.
const NAME_BYTES: usize = 2_000;
const SERIES_BYTES: u64 = 2_500;

/// The collection interval of the tenants with ids.
const INTERVAL_MS: u64 = 20_000;

/// The memory of one process.
#[derive(Debug, Default)]
struct Model {
    /// The memory that belongs to no tenant.
    base: AtomicU64,
    /// The memory for the states and samples of each tenant, when it was last unlocked.
    states: Mutex<BTreeMap<TenantId, u64>>,
}

struct Run {
    cluster: Cluster,
    /// A planted bug: generators do not know their limit.
    ignores_limit: bool,
    models: BTreeMap<usize, Arc<Model>>,
    /// The tenants with ids, and their acknowledged spans.
    large: Vec<(TenantId, u64)>,
    rejected: u64,
    _directory: tempfile::TempDir,
}

impl Model {
    fn used(&self, homes: &Homes) -> u64 {
        let series = |tenant: &TenantId| {
            let instance = homes.tenants().get(tenant);
            instance.map_or(0, |it| it.registry().active().series) * SERIES_BYTES
        };
        let mut states = self.states.lock();
        let before = std::mem::take(&mut *states);
        for (tenant, entry) in homes.internals().entries() {
            let bytes = entry.try_read(|entry| {
                let machine = entry.machine;
                let own = machine.largest_state_bytes() as u64 * u64::from(machine.is_home());
                let round = (own + series(&tenant)) * u64::from(machine.has_round_with_data());
                // A new home shares its first state with the copy or the final state that it has continued.
                own.max(machine.copy_bytes() as u64) + round
            });
            let bytes = bytes.or(before.get(&tenant).copied());
            states.insert(tenant, bytes.unwrap_or(0));
        }
        let series: u64 = homes.tenants().all().iter().map(|(id, _)| series(id)).sum();
        self.base.load(Ordering::Relaxed) + series + states.values().sum::<u64>()
    }
}

impl Run {
    fn new(seed: u64, generators: usize, ignores_limit: bool) -> Self {
        let directory = super::data_directory();
        let mut run = Self {
            cluster: Cluster::new(seed, Options::default(), directory.path()),
            ignores_limit,
            models: BTreeMap::new(),
            large: Vec::new(),
            rejected: 0,
            _directory: directory,
        };
        run.cluster.start(0);
        GENERATORS.take(generators).for_each(|it| run.start(it));
        run.cluster.wait(3_000);
        run.cluster.start_sending();
        run
    }

    fn homes(&self, number: usize) -> &Homes {
        let process = self.cluster.nodes[number].process.as_ref().unwrap();
        process.homes.as_ref().unwrap()
    }

    fn start(&mut self, number: usize) {
        self.cluster.start(number);
        let model = Arc::clone(self.models.entry(number).or_default());
        if self.ignores_limit {
            return;
        }
        let upgrade = self.homes(number).downgrade();
        self.homes(number).limit_memory(move || {
            let used = model.used(&upgrade().unwrap());
            MemoryUse { used, limit: LIMIT }
        });
    }

    /// Adds a tenant whose home is this generator.
    fn add_tenant(&mut self, home: usize, series: u64) {
        let id = |it| TenantId::parse(&format!("ids-{}-{it}", self.large.len())).unwrap();
        let tenant = (0..1_000)
            .map(id)
            .find(|it| self.cluster.order(0, it)[0] == home);
        self.large.push((tenant.unwrap(), 0));
        for name in 0..series {
            self.push(self.large.len() - 1, name, home);
        }
    }

    fn push(&mut self, index: usize, name: u64, to: usize) {
        let (tenant, spans) = self.large[index].clone();
        if self.homes(to).generator().waits_for_memory(&tenant) {
            self.rejected += 1;
            return;
        }
        let wall_ms = self.cluster.nodes[0].wall_ms(self.cluster.now_ms);
        let push = request(tenant, &format!("{name:x<NAME_BYTES$}"), spans + 1, wall_ms);
        self.homes(to).tenants().push(&push).unwrap().unwrap();
        self.large[index].1 += 1;
    }

    /// Lets a generator use this percentage of its limit.
    fn fill(&self, number: usize, percent: u64) {
        let model = &self.models[&number];
        model.base.store(0, Ordering::Relaxed);
        let base = (LIMIT / 100 * percent).saturating_sub(model.used(self.homes(number)));
        model.base.store(base, Ordering::Relaxed);
    }

    /// Lets time pass, and fails if a generator is killed or a small tenant stops.
    fn wait(&mut self, millis: u64) -> Result<(), String> {
        for _ in 0..millis / TICK_MS {
            self.cluster.wait(TICK_MS);
            let now_ms = self.cluster.now_ms;
            for index in 0..self.large.len() {
                if self.cluster.is_sending && now_ms.is_multiple_of(1_000) {
                    self.push(index, 0, self.cluster.order(0, &self.large[index].0)[0]);
                }
            }
            for number in self.cluster.started() {
                let homes = self.homes(number);
                for (tenant, _) in &self.large {
                    if now_ms.is_multiple_of(INTERVAL_MS) {
                        homes.collect(tenant, self.cluster.now());
                    }
                }
                if self.models[&number].used(homes) > KILLED_AT {
                    return Err(format!("node {number} is killed at {now_ms} ms"));
                }
            }
            // Each small tenant sends a span in each tick.
            let most = (2 * COLLECTION_INTERVAL_MS + 8_000) / TICK_MS;
            if now_ms.is_multiple_of(2_000)
                && self.missing_of_small() > most + self.cluster.may_lose
            {
                return Err(format!("a small tenant has no samples at {now_ms} ms"));
            }
        }
        Ok(())
    }

    fn counted(&self, tenant: &TenantId) -> u64 {
        let series = self.cluster.destination.series_of(tenant);
        series.map(|(_, value)| value).sum()
    }

    fn missing_of_small(&self) -> u64 {
        let missing = self.cluster.tenants.iter().map(|tenant| {
            let sent = self.cluster.sent.iter().filter(|((of, _), _)| of == tenant);
            sent.map(|(_, spans)| spans).sum::<u64>() - self.counted(tenant)
        });
        missing.max().unwrap()
    }

    fn homes_of(&self, index: usize) -> Vec<usize> {
        let mut numbers = self.cluster.started();
        let instance = |number| self.homes(number).tenants().get(&self.large[index].0);
        numbers.retain(|number| instance(*number).is_some_and(|it| it.is_home()));
        numbers
    }

    fn stop(&mut self, number: usize) -> Result<(), String> {
        self.cluster.begin_stop(number);
        while self.cluster.nodes[number].process.is_some() {
            self.wait(TICK_MS)?;
        }
        Ok(())
    }

    fn waiting(&self, number: usize) -> i64 {
        self.cluster.nodes[number].counts().without_memory
    }

    /// Checks that no counter was reset, and that each tenant with ids has all but `may_lose` of its spans.
    fn check_counts(&mut self, may_lose: u64) -> Result<(), String> {
        self.cluster.is_sending = false;
        self.wait(INTERVAL_MS + 5_000)?;
        for (tenant, sent) in &self.large {
            let counted = self.counted(tenant);
            if !(counted..=counted + may_lose).contains(sent) {
                return Err(format!("{tenant} has {counted} of {sent} spans"));
            }
        }
        assert!(self.missing_of_small() <= self.cluster.may_lose);
        assert_eq!(self.cluster.destination.resets(), 0);
        assert_eq!(self.cluster.destination.violations, [""; 0]);
        assert!(
            self.cluster
                .started()
                .iter()
                .all(|it| self.waiting(*it) == 0)
        );
        Ok(())
    }
}

/// Restarts or crashes one of some nearly full generators. Returns the number of rejected pushes.
fn restart(seed: u64, ignores_limit: bool) -> Result<u64, String> {
    let generators = 3 + usize::from(seed % 4 == 3);
    let mut run = Run::new(seed, generators, ignores_limit);
    for home in [1, 1, 1, 1, 1, 2, 3] {
        let series = run.cluster.random(300..900);
        run.add_tenant(home, series);
    }
    run.wait(INTERVAL_MS + 2_000)?;
    for number in run.cluster.started() {
        let percent = run.cluster.random(65..79);
        run.fill(number, percent);
    }
    assert_eq!(run.homes_of(0), [1]);
    let crashes = run.cluster.random(0..2) == 0;
    match crashes {
        true => run.cluster.crash(1, run.cluster.now_ms),
        false => run.stop(1)?,
    }
    let away_ms = run.cluster.random(5_000..50_000);
    run.wait(away_ms)?;
    run.start(1);
    run.wait(40_000)?;
    run.check_counts(u64::from(crashes) * INTERVAL_MS / 1_000)?;
    Ok(run.rejected)
}

#[test]
fn no_generator_is_killed_whatever_happens_to_another() {
    let run = |seed| restart(seed, false).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let rejected: u64 = seeds().step_by(15).map(run).sum();
    assert!(rejected > 0, "no tenant had to wait");
}

/// With this seed, a new epoch makes five homes on one generator repeat their marks at once.
#[test]
fn rounds_that_only_repeat_a_mark_take_no_memory() -> Result<(), String> {
    restart(62_406_162, false).map(drop)
}

#[test]
fn generator_that_ignores_its_limit_is_killed_by_a_restart_of_another() {
    let is_killed = |error: String| error.contains("is killed") && !error.starts_with("node 1");
    assert!((0..10).any(|seed| restart(seed, true).is_err_and(is_killed)));
}

#[test]
fn tenant_moves_to_the_only_generator_with_room() -> Result<(), String> {
    let mut run = Run::new(1, 7, false);
    run.add_tenant(1, 500);
    run.wait(INTERVAL_MS)?;
    let order = run.cluster.order(0, &run.large[0].0);
    order[1..6].iter().for_each(|number| run.fill(*number, 79));
    run.stop(1)?;
    run.wait(15_000)?;
    assert_eq!(run.homes_of(0), [order[6]]);
    run.check_counts(0)
}

#[test]
fn tenant_without_a_copy_waits_for_a_home_that_is_away_for_minutes() -> Result<(), String> {
    let mut run = Run::new(2, 3, false);
    [2, 3].iter().for_each(|number| run.fill(*number, 83));
    run.add_tenant(1, 900);
    run.wait(INTERVAL_MS)?;
    assert_eq!(run.cluster.nodes[1].counts().unconfirmed_collections, 1);
    run.stop(1)?;
    run.wait(15_000)?;
    let (first, accepted) = (run.cluster.order(0, &run.large[0].0)[0], run.large[0].1);
    for _ in 0..120 {
        run.wait(1_000)?;
        assert_eq!((run.waiting(first), run.large[0].1), (1, accepted));
    }
    run.start(1);
    run.wait(20_000)?;
    run.check_counts(0)
}

#[test]
fn helper_rejects_pushes_while_the_home_has_no_room_for_its_counts() -> Result<(), String> {
    let mut run = Run::new(3, 3, false);
    run.add_tenant(1, 300);
    run.wait(INTERVAL_MS)?;
    run.fill(1, 84);
    for name in 300..2_300 {
        run.push(0, name, 2);
        run.wait(u64::from(name % 20 == 0) * TICK_MS)?;
    }
    assert!(run.rejected > 1_000, "{}", run.rejected);
    assert_eq!(run.waiting(2), 1);
    // The acknowledged counts have arrived, but the home has grown little further.
    assert!(run.models[&1].used(run.homes(1)) < LIMIT / 100 * 88);
    run.check_counts(0)
}

#[test]
fn size_of_a_tenant_outlasts_a_time_without_pushes() -> Result<(), String> {
    let mut run = Run::new(2, 3, false);
    [2, 3].iter().for_each(|number| run.fill(*number, 83));
    run.add_tenant(1, 900);
    run.wait(INTERVAL_MS)?;
    run.cluster.is_sending = false;
    run.stop(1)?;
    run.wait(60_000)?;
    run.cluster.is_sending = true;
    run.wait(120_000)?;
    assert_eq!(run.homes_of(0), [0_usize; 0]);
    run.start(1);
    run.wait(20_000)?;
    run.check_counts(0)
}

#[test]
fn large_increments_with_long_labels_reach_a_home_that_has_room() -> Result<(), String> {
    let mut run = Run::new(4, 3, false);
    run.add_tenant(1, 1_400);
    run.wait(INTERVAL_MS + 2_000)?;
    run.fill(1, 62);
    (0..1_400).for_each(|name| run.push(0, name, 2));
    run.check_counts(0)
}

#[test]
fn helper_accepts_pushes_of_a_large_tenant_that_has_stopped_growing() -> Result<(), String> {
    let mut run = Run::new(4, 3, false);
    run.add_tenant(1, 1_400);
    run.wait(INTERVAL_MS + 2_000)?;
    run.fill(1, 70);
    for name in 0..50 {
        run.push(0, name, 2);
        run.wait(TICK_MS)?;
    }
    assert_eq!(run.rejected, 0);
    run.check_counts(0)
}

#[test]
fn undelivered_samples_skip_a_generator_that_is_too_full_for_their_tenant() -> Result<(), String> {
    let mut run = Run::new(1, 3, false);
    run.add_tenant(1, 500);
    run.wait(2 * INTERVAL_MS - 4_000)?;
    let order = run.cluster.order(0, &run.large[0].0);
    run.fill(order[1], 79);
    // The tenant has a collection in this second.
    run.cluster.is_destination_down = true;
    run.wait(1_500)?;
    run.stop(1)?;
    assert_eq!(run.homes_of(0), [order[2]]);
    let has_none = |number: usize| {
        run.cluster.nodes[number]
            .spool
            .is_delivered(&run.large[0].0)
    };
    assert!(has_none(1) && has_none(order[1]));
    run.cluster.is_destination_down = false;
    run.check_counts(0)
}

#[test]
fn undelivered_samples_skip_a_generator_that_has_given_up_its_claim() -> Result<(), String> {
    let mut run = Run::new(1, 3, false);
    run.add_tenant(1, 500);
    run.wait(2 * INTERVAL_MS - 4_000)?;
    let tenant = run.large[0].0.clone();
    let order = run.cluster.order(0, &tenant);
    // The tenant has a collection in this second.
    run.cluster.is_destination_down = true;
    run.wait(1_500)?;
    run.cluster.begin_stop(1);
    run.wait(1_000)?;
    let successor = |run: &Run, after_ms| {
        let at = run.cluster.now() + Duration::from_millis(after_ms);
        let member = run.homes(1).successor_of(&tenant, at);
        member.map(|it| it.token_seed as usize)
    };
    assert_eq!(successor(&run, 0), Some(order[1]));
    // No further claim has arrived by then.
    assert_eq!(successor(&run, 1_000), None);
    Ok(())
}
