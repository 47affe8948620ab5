//! Automatic sizing and load balancing of tenants.
//!
//! Each generator measures its tenants, and decides from the reports of all generators what its own report says.
//! A tenant grows at once and shrinks slowly, and keeps helpers only if they relieve its home.
//! Large tenants move to generators with more CPU and memory to spare.

mod absences;
mod moves;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::node_report::{BULKY_MEMORY, HomeChoice, NodeReport, TenantReport};
use crate::placement::Placement;

/// The number of tenants in a report, and of the busiest tenants of the cluster, which move for their CPU use.
const LARGE_TENANTS: usize = 64;

/// The share of a generator from which a tenant is large.
const MIN_LOAD: f64 = 0.005;

/// The share of each of its generators above which a tenant grows.
const GROW_ABOVE: f64 = 0.5;

/// The share of each of its generators that a tenant has after growing, at most.
const GROW_TO: f64 = 0.35;

/// A tenant shrinks if it would use less than this share of each remaining generator.
const SHRINK_BELOW: f64 = 0.25;

/// How long that must be true before a tenant loses one generator.
const SHRINK_AFTER: Duration = Duration::from_secs(5 * 60);

/// Helpers relieve a home if it has less than this part of the load that it would have alone.
const RELIEF: f64 = 0.9;

/// The share of its home above which a tenant grows even if helpers were of no use before.
const OVERLOAD: f64 = 0.9;

/// How long a tenant does not grow after its helpers were of no use.
const GROWTH_BACKOFF: Duration = Duration::from_secs(60 * 60);

/// The least time between two moves of a generator. The reports show the effect of one move before the next.
const MOVE_INTERVAL: Duration = Duration::from_secs(10);

/// The share of a generator's memory below which a tenant without load returns to the home of its hash.
const MIN_KEPT_MEMORY: f64 = MIN_LOAD / 16.0;

/// The number of reports in which a former home repeats its choice, until the new one has restored the series.
const REPEATED_REPORTS: u32 = 60;

/// The load of a tenant on this generator in the last second.
#[derive(Clone, Debug)]
pub struct MeasuredTenant {
    /// The tenant.
    pub id: TenantId,
    /// The share of the generator's CPUs that it used, for its spans and for the counts of its helpers.
    pub load: f64,
    /// The estimated memory of its series; 0 unless this is its home.
    pub memory_bytes: u64,
    /// The number of generators in its settings; see [`ShardSettings::size`](crate::ShardSettings::size).
    pub fixed_size: Option<u64>,
    /// Whether its settings allow the cluster to choose its home.
    pub is_movable: bool,
    /// Whether its processors need all spans of a trace.
    pub needs_traces: bool,
}

/// Makes the reports of one generator.
#[derive(Debug)]
pub struct Balancer {
    id: Arc<str>,
    /// The smoothed load of all tenants.
    load: f64,
    /// The share of `memory_bytes` that all tenants use.
    memory: f64,
    memory_bytes: u64,
    tenants: BTreeMap<TenantId, LargeTenant>,
    next_move: Instant,
    /// The placement at the last report.
    previous: Arc<Placement>,
    /// The chosen generators that take no tenants, each with the time since when.
    absent: BTreeMap<String, Instant>,
}

/// The load, size and home of a large tenant on this generator.
#[derive(Debug, Default)]
struct LargeTenant {
    /// Its smoothed load on this generator.
    load: f64,
    /// Its share of this generator's memory.
    memory: f64,
    /// The number of reports for which it stays although it is no longer large here.
    reports_left: u32,
    /// The size that this generator asks for.
    size: usize,
    /// The largest size that any generator asked for at the last report.
    assigned_size: usize,
    /// Since when it could do with one generator less.
    small_since: Option<Instant>,
    /// Since when its helpers do not relieve its home.
    unrelieved_since: Option<Instant>,
    /// The end of the [`GROWTH_BACKOFF`].
    backoff_until: Option<Instant>,
    home: Option<HomeChoice>,
    fixed_size: Option<u64>,
    is_movable: bool,
    needs_traces: bool,
}

impl Balancer {
    /// Creates the balancer of the generator with this id, which rejects spans above `memory_bytes`.
    pub fn new(id: Arc<str>, memory_bytes: u64, now: Instant) -> Self {
        Self {
            id,
            load: 0.0,
            memory: 0.0,
            memory_bytes,
            tenants: BTreeMap::new(),
            next_move: now + MOVE_INTERVAL,
            previous: Arc::default(),
            absent: BTreeMap::new(),
        }
    }

    /// Changes the memory above which this generator rejects spans.
    pub fn set_memory_bytes(&mut self, memory_bytes: u64) {
        self.memory_bytes = memory_bytes;
    }

    /// Returns the next report. Call this every second. `others` has the reports of the other live nodes, and
    /// `now_ms` is the time in milliseconds since the Unix epoch.
    pub fn report(
        &mut self,
        measured: &[MeasuredTenant],
        others: &[(Arc<str>, NodeReport)],
        placement: &Arc<Placement>,
        (now, now_ms): (Instant, i64),
    ) -> NodeReport {
        self.keep_choices_of_absent(placement, now);
        self.measure(measured, placement);
        let mut elsewhere = HashMap::<&str, (f64, f64)>::new();
        for tenant in others.iter().flat_map(|(_, report)| &report.tenants) {
            let (total, highest) = elsewhere.entry(&tenant.id).or_default();
            (*total, *highest) = (*total + tenant.load, highest.max(tenant.load));
        }
        let generators = placement.members().iter().filter(|it| it.owns_tokens());
        let generators = generators.count().max(1);
        for (id, tenant) in &mut self.tenants {
            let assigned = placement.assignments().get(id.as_str());
            let (total, highest) = elsewhere.get(id.as_str()).copied().unwrap_or_default();
            let loads = (total + tenant.load, highest.max(tenant.load));
            let (before, assigned_size) = (tenant.size, assigned.map_or(1, |it| it.size));
            tenant.resize(loads, assigned_size, generators, now);
            let is_new = tenant.size != before.max(1) && tenant.size != assigned_size;
            if is_new && tenant.fixed_size.is_none() {
                tracing::info!(
                    tenant = id.as_str(),
                    generators = tenant.size,
                    cpu_share = format_args!("{:.3}", loads.0),
                    "asking for another number of generators for a tenant, because of its load"
                );
            }
            // The chosen generator repeats the choice, because the previous home soon forgets the tenant.
            let choice = assigned
                .and_then(|it| it.home.clone())
                .max(tenant.home.take())
                .filter(|_| tenant.is_movable);
            tenant.home = choice.filter(|choice| !absences::has_expired(&self.absent, choice, now));
        }
        self.tenants
            .retain(|_, it| it.load >= MIN_LOAD || it.size > 1 || it.reports_left > 0);
        if now >= self.next_move {
            // Without jitter, two generators could move tenants to a third one together, and get them back forever.
            let jitter = xxh3_64_with_seed(self.id.as_bytes(), now_ms.unsigned_abs()) % 1_000;
            self.next_move = now + MOVE_INTERVAL.mul_f64(1.0 + jitter as f64 / 1_000.0);
            self.move_one_tenant(others, placement, now_ms);
        }
        self.current_report()
    }

    /// Updates the moving averages of the loads, and the memory.
    fn measure(&mut self, measured: &[MeasuredTenant], placement: &Placement) {
        self.load = f64::midpoint(self.load, measured.iter().map(|it| it.load).sum());
        for tenant in self.tenants.values_mut() {
            (tenant.load, tenant.memory) = (tenant.load / 2.0, 0.0);
            tenant.reports_left = tenant.reports_left.saturating_sub(1);
        }
        self.memory = 0.0;
        for measured in measured {
            let memory = measured.memory_bytes as f64 / self.memory_bytes.max(1) as f64;
            self.memory += memory;
            let assigned = placement.assignments().get(measured.id.as_str());
            let has_choice = assigned.is_some_and(|it| it.home.is_some());
            let is_large = memory
                >= if has_choice {
                    MIN_KEPT_MEMORY
                } else {
                    MIN_LOAD
                };
            if (is_large || measured.load >= MIN_LOAD) && !self.tenants.contains_key(&measured.id) {
                let new = LargeTenant {
                    // The other half is added below. So the average starts at the full load, and the
                    // tenant can grow at once.
                    load: measured.load / 2.0,
                    ..LargeTenant::default()
                };
                self.tenants.insert(measured.id.clone(), new);
            }
            if let Some(tenant) = self.tenants.get_mut(&measured.id) {
                tenant.load += measured.load / 2.0;
                (tenant.fixed_size, tenant.is_movable) = (measured.fixed_size, measured.is_movable);
                tenant.memory = memory;
                if is_large {
                    tenant.reports_left = REPEATED_REPORTS;
                }
                tenant.needs_traces = measured.needs_traces;
            }
        }
    }

    fn current_report(&self) -> NodeReport {
        // Each change is sent to all nodes, so loads are rounded.
        let rounded = |load: f64| (load * 200.0).round() / 200.0;
        let tenants = self.tenants.iter();
        let tenants = tenants.filter(|(_, it)| {
            it.load >= MIN_LOAD || it.memory >= BULKY_MEMORY || it.size > 1 || it.home.is_some()
        });
        let tenants = tenants.map(|(id, tenant)| TenantReport {
            id: id.to_string(),
            load: rounded(tenant.load),
            memory: rounded(tenant.memory),
            size: tenant.size,
            home: tenant.home.clone(),
            // For a tenant with one generator, this would only change the assignments more often.
            takes_any_span: !tenant.needs_traces
                && (tenant.fixed_size.is_some() || tenant.size > 1),
        });
        let mut tenants: Vec<_> = tenants.collect();
        // A tenant that no generator reports falls back to the one generator of its hash.
        let assigned = |it: &TenantReport| (it.size, it.home.is_some());
        tenants.sort_by(|a, b| {
            assigned(b)
                .cmp(&assigned(a))
                .then(b.load.total_cmp(&a.load))
        });
        tenants.truncate(LARGE_TENANTS);
        let leaving = self.tenants.values();
        let leaving = leaving.filter(|it| self.chosen(it).is_some_and(|id| id != &*self.id));
        NodeReport {
            load: rounded(self.load),
            memory: rounded(self.memory - leaving.map(|it| it.memory).sum::<f64>()),
            memory_bytes: self.memory_bytes,
            tenants,
            ..NodeReport::default()
        }
    }
}

impl LargeTenant {
    /// Updates the size that this generator asks for, by the tenant's load in the cluster and on its busiest
    /// generator. That one is its home, which also merges the counts of all helpers.
    fn resize(
        &mut self,
        (total, at_home): (f64, f64),
        assigned: usize,
        generators: usize,
        now: Instant,
    ) {
        // All generators of the tenant ask for a new size, so that it stays when one of them stops.
        if assigned > std::mem::replace(&mut self.assigned_size, assigned) {
            self.size = self.size.max(assigned);
        }
        // Spans are spread evenly, so the load of the helpers tells what all spans would cost the home.
        let members = assigned.min(generators);
        let is_unrelieved = members > 1
            && at_home >= RELIEF * (total - at_home) * members as f64 / (members - 1) as f64;
        // Below this range, the tenant shrinks anyway. Above it, it could grow again at once.
        if !is_unrelieved || !(SHRINK_BELOW..RELIEF * OVERLOAD).contains(&at_home) {
            self.unrelieved_since = None;
        } else if now.duration_since(*self.unrelieved_since.get_or_insert(now)) >= SHRINK_AFTER {
            (self.size, self.backoff_until) = (1, Some(now + GROWTH_BACKOFF));
        }
        let backs_off = self.backoff_until.is_some_and(|until| now < until);
        let limit = if backs_off { OVERLOAD } else { GROW_ABOVE };
        if self.fixed_size.is_some() {
            self.size = 1;
        } else if !is_unrelieved && self.load.min(total / assigned.max(self.size) as f64) > limit {
            // The total alone is too high after a move, while the previous generator still reports the tenant.
            let needed = (total / GROW_TO).ceil() as usize;
            self.size = self.size.max(needed.min(generators));
        }
        if self.size == 1 || total / (self.size - 1) as f64 >= SHRINK_BELOW {
            self.small_since = None;
        } else if now.duration_since(*self.small_since.get_or_insert(now)) >= SHRINK_AFTER {
            self.size -= 1;
            self.small_since = None;
        }
    }
}

#[cfg(test)]
mod tests;
