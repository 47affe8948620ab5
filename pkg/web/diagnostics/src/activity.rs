//! The recent activity of a tenant's services, for the web pages: requests, errors and durations
//! of the last minute, one value a minute for the last hour, and the verdict on their problems.
//!
//! Rates are computed without Prometheus, from the difference between the registry's counts and a
//! copy of them ([`Baseline`]). There are two copies, and the newer one is replaced every 30 s.
//! A third one is replaced with each verdict. Pushes only add to the [`SpanTallies`].

mod discrepancies;
mod edge_failures;
mod environments;
mod hours;
mod instances;
mod last_hour;
mod mixed_names;
mod namespaces;
mod queues;
mod registry_reader;
mod report;
mod request_shares;
mod saved;
mod tenant_label;
mod verdict_input;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::problems::{Problem, Verdict};
use model::LabelSet;
use parking_lot::Mutex;
use registry::Baseline;
use scheduler::MemoryLimit;
use verdict::Detector;

pub use self::report::{
    ActivityReport, Durations, EdgeActivity, EndpointActivity, InstanceActivity, MinuteActivity,
    Requests, ServiceActivity, ServiceDetail, SpanMetricNames, TraceActivity,
};

use self::discrepancies::Discrepancies;
use self::environments::{Environments, is_call_of, is_in};
use self::hours::Hours;
pub use self::mixed_names::MixedNames;
pub use self::namespaces::Namespaces;
use self::registry_reader::{read_report, tables, traced_requests};
use self::request_shares::Operations;
pub use self::request_shares::SpanTallies;
pub use self::tenant_label::TenantLabel;
use crate::TenantSeries;

/// The age at which the newer baseline is replaced, in milliseconds. Rates are computed since the
/// older one, so they cover 30 to 60 s, and up to one collection interval more.
const BASELINE_INTERVAL_MS: i64 = 30_000;

/// The age from which a collection or a view renews the verdict, in milliseconds.
const VERDICT_INTERVAL_MS: i64 = 4_000;

/// The time for which a tenant's activity is recorded after its last page view, even if the memory
/// limit is reached, in milliseconds.
const RECORDED_AFTER_VIEW_MS: i64 = 60 * 60_000;

/// The size of a series in the three baselines, in bytes. A native histogram takes more.
const BASELINE_BYTES_PER_SERIES: usize = 12;

/// The memory limit for the activity of all tenants.
#[derive(Clone, Debug)]
pub struct ActivityMemory(Arc<Memory>);

impl Default for ActivityMemory {
    /// Returns a limit of 0: activity is recorded only for tenants whose pages are viewed.
    fn default() -> Self {
        Self::new(0)
    }
}

#[derive(Debug)]
struct Memory {
    limit: MemoryLimit,
    /// The higher limit for viewed tenants together, and for each tenant with the processor `problems`.
    ceiling: MemoryLimit,
    used: AtomicUsize,
}

/// The recorded activity of one tenant.
#[derive(Debug)]
pub struct Activity {
    memory: ActivityMemory,
    recorded: Mutex<Recorded>,
    /// Outside of `recorded`, whose lock is held too long for a push to wait.
    pub namespaces: Namespaces,
    /// Outside of it for the same reason.
    pub tallies: SpanTallies,
    /// Outside of it for the same reason.
    pub mixed_names: MixedNames,
    /// The label in which a scraper stores the tenant's id.
    target_label: Mutex<Option<Box<str>>>,
}

#[derive(Debug, Default)]
struct Recorded {
    /// `None` while nothing is recorded.
    baselines: Option<Baselines>,
    /// The time at which the baselines last started again for a replaced table.
    renewed_ms: Option<i64>,
    /// The last hour of all environments together.
    hours: Hours,
    /// Judges the series that belong to none of the `environments`.
    detector: Detector,
    environments: Environments,
    /// The setting `separate_namespaces`, by which the services in the hours and in the detectors are named.
    has_namespaces: bool,
    /// Whether spans may be waiting in Kafka, as of the last collection.
    lacks_records: bool,
    operations: Operations,
    discrepancies: Discrepancies,
    /// The size of the tallies at the last verdict, in bytes.
    tally_bytes: usize,
    /// The part of [`Memory::used`] that this tenant takes, in bytes.
    bytes: usize,
    /// The time of the last page view, in milliseconds since the Unix epoch.
    viewed_ms: Option<i64>,
}

#[derive(Debug)]
struct Baselines {
    older: Baseline,
    newer: Baseline,
    /// The counts at the last verdict.
    judged: Baseline,
}

impl ActivityMemory {
    /// Creates a limit in bytes. With 0, activity is recorded only for tenants whose pages are
    /// viewed.
    pub fn new(limit: usize) -> Self {
        Self::with_ceiling(limit, usize::MAX)
    }

    /// Creates a limit, and a higher one for tenants that are viewed or have the processor `problems`.
    pub fn with_ceiling(limit: impl Into<MemoryLimit>, ceiling: impl Into<MemoryLimit>) -> Self {
        Self(Arc::new(Memory {
            limit: limit.into(),
            ceiling: ceiling.into(),
            used: AtomicUsize::new(0),
        }))
    }

    /// Returns the memory in use, in bytes.
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }

    fn has_room(&self, more_bytes: usize) -> bool {
        self.used() + more_bytes < self.0.limit.bytes()
    }

    /// Replaces the size of one tenant's activity.
    fn replace(&self, before: usize, now: usize) {
        self.0.used.fetch_add(now, Ordering::Relaxed);
        self.0.used.fetch_sub(before, Ordering::Relaxed);
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.memory.replace(self.recorded.get_mut().bytes, 0);
    }
}

impl Activity {
    /// Starts recording, if the memory limit of all tenants allows it.
    pub fn start(memory: ActivityMemory, source: TenantSeries<'_>, now_ms: i64) -> Self {
        let mut recorded = Recorded::default();
        let tallies = SpanTallies::default();
        if memory.has_room(0) || source.has_problem_gauge {
            recorded.start(source, &tallies, now_ms);
        }
        Self {
            memory,
            recorded: Mutex::new(recorded),
            namespaces: Namespaces::default(),
            mixed_names: MixedNames::default(),
            tallies,
            target_label: Mutex::default(),
        }
    }

    /// Records the label in which a scraper stores the tenant's id.
    pub fn note_target_label(&self, name: &str) {
        *self.target_label.lock() = Some(name.into());
    }

    /// Starts again with another registry, whose counts so far do not belong to the recent activity.
    pub fn restart(&self, source: TenantSeries<'_>, now_ms: i64) {
        let mut recorded = self.recorded.lock();
        (recorded.hours, recorded.detector, recorded.operations) = Default::default();
        recorded.environments = Environments::default();
        self.tallies.stop();
        if recorded.baselines.is_some() {
            recorded.start(source, &self.tallies, now_ms);
        }
        self.account(&mut recorded);
    }

    /// Renews the verdict. An idle tenant needs this, too: it may be silent, unless it `lacks_records`.
    ///
    /// Returns the current problems; `None` if the memory limit does not allow a verdict.
    pub fn judge(
        &self,
        source: TenantSeries<'_>,
        lacks_records: bool,
        now_ms: i64,
    ) -> Option<Vec<Problem>> {
        self.mixed_names.resume();
        let mut recorded = self.recorded.lock();
        if !self.retain_if_allowed(&mut recorded, source, now_ms) {
            return None;
        }
        recorded.lacks_records = lacks_records;
        recorded.judge(source, &self.tallies, now_ms);
        Some(recorded.verdict(None).problems)
    }

    /// Returns the last verdict. Unlike a report, this does not renew it and is no page view.
    pub fn last_verdict(&self) -> Verdict {
        self.recorded.lock().verdict(None)
    }

    /// Moves the baselines forward for a tenant that was idle since the last call. Without this,
    /// the idle time would lower the rates of the spans after it.
    pub fn skip_idle_time(&self, now_ms: i64) {
        if let Some(baselines) = &mut self.recorded.lock().baselines {
            baselines.older.postpone(now_ms);
            baselines.newer.postpone(now_ms);
        }
    }

    /// Records the activity since the last call. This must run before each collection, because a
    /// collection removes the exemplars that it sends.
    pub fn record(&self, source: TenantSeries<'_>, now_ms: i64) {
        let mut recorded = self.recorded.lock();
        if self.retain_if_allowed(&mut recorded, source, now_ms) {
            recorded.record_traces(source, now_ms);
            recorded.advance(source, &self.tallies, now_ms);
            self.account(&mut recorded);
        }
    }

    /// Returns whether the tenant may be recorded, and deletes its activity if not. This comes before the counts
    /// are copied, because one copy of a flood of series can make the process reject all tenants.
    fn retain_if_allowed(
        &self,
        recorded: &mut Recorded,
        source: TenantSeries<'_>,
        now_ms: i64,
    ) -> bool {
        let is_viewed = recorded
            .viewed_ms
            .is_some_and(|viewed_ms| now_ms - viewed_ms < RECORDED_AFTER_VIEW_MS);
        let baselines = source.registry.active().series as usize * BASELINE_BYTES_PER_SERIES;
        let (more_bytes, ceiling) = (
            baselines.saturating_sub(recorded.bytes),
            self.memory.0.ceiling.bytes(),
        );
        let is_allowed = self.memory.has_room(more_bytes)
            || is_viewed && self.memory.used() + more_bytes < ceiling
            // Alerts on the gauge must not depend on the memory that other tenants use.
            || source.has_problem_gauge && baselines < ceiling;
        if !is_allowed {
            self.tallies.stop();
            self.memory.replace(std::mem::take(recorded).bytes, 0);
        }
        is_allowed
    }

    fn account(&self, recorded: &mut Recorded) {
        let bytes = recorded.size();
        let before = std::mem::replace(&mut recorded.bytes, bytes);
        self.memory.replace(before, bytes);
    }

    /// Returns the activity of the last minute and hour in one environment or in all, with details of the service `detail`.
    pub fn report(
        &self,
        source: TenantSeries<'_>,
        environment: Option<&str>,
        detail: Option<&str>,
        now_ms: i64,
    ) -> ActivityReport {
        let scraped = self.target_label.lock().clone();
        let tenant_label = detail.and_then(|_| TenantLabel::of(source, scraped.as_deref(), now_ms));
        let mut recorded = self.recorded.lock();
        recorded.viewed_ms = Some(now_ms);
        let is_allowed = self.retain_if_allowed(&mut recorded, source, now_ms);
        recorded.judge(source, &self.tallies, now_ms);
        let verdict = recorded.verdict(environment);
        let Some(baselines) = &recorded.baselines else {
            // This is the first view of a tenant that was not recorded. The report has averages
            // since the start of its series, and the next one has rates since this view.
            let report = read_report(
                source,
                (&recorded.operations, &verdict.problems),
                &Baseline::default(),
                environment,
                detail,
                now_ms,
            );
            if is_allowed {
                recorded.start(source, &self.tallies, now_ms);
                self.account(&mut recorded);
            }
            return ActivityReport {
                verdict,
                tenant_label,
                ..report
            };
        };
        // Baselines that have just been renewed cover too few pushes, so this view has averages, too.
        let is_too_new = recorded
            .renewed_ms
            .is_some_and(|renewed_ms| (now_ms - renewed_ms).abs() < VERDICT_INTERVAL_MS);
        let totals = Baseline::default();
        let mut report = read_report(
            source,
            (&recorded.operations, &verdict.problems),
            if is_too_new {
                &totals
            } else {
                &baselines.older
            },
            environment,
            detail,
            now_ms,
        );
        if let Some(detail) = &mut report.detail {
            detail.discrepancy = recorded.discrepancies.of(&detail.name, now_ms);
            recorded.record_traces(source, now_ms);
        }
        let hours = match environment {
            Some(name) => recorded.environments.by_name.get(name).map(|it| &it.hours),
            None => Some(&recorded.hours),
        };
        if let Some(hours) = hours {
            hours.fill(&mut report);
        }
        ActivityReport {
            verdict,
            tenant_label,
            ..report
        }
    }
}

impl Recorded {
    fn verdict(&self, environment: Option<&str>) -> Verdict {
        self.environments.verdict(&self.detector, environment)
    }

    fn start(&mut self, source: TenantSeries<'_>, tallies: &SpanTallies, now_ms: i64) {
        if self.is_renamed(source) {
            // The former names would seem silent.
            (self.hours, self.detector, self.environments) = Default::default();
            self.has_namespaces = source.config.separate_namespaces;
        }
        self.discrepancies = Discrepancies::default();
        tallies.allow(source.registry.active().series as usize);
        let newer = source.registry.baseline(&tables(source), now_ms);
        self.baselines = Some(Baselines {
            older: newer.clone(),
            judged: newer.clone(),
            newer,
        });
    }

    fn is_renamed(&self, source: TenantSeries<'_>) -> bool {
        self.has_namespaces != source.config.separate_namespaces
    }

    /// Starts the baselines again if settings have renamed the services, or replaced a table, as by one with other buckets.
    /// Otherwise the time since the baselines would look like a time without spans.
    fn renew_if_outdated(&mut self, source: TenantSeries<'_>, tallies: &SpanTallies, now_ms: i64) {
        let current = tables(source);
        let is_outdated = self
            .baselines
            .iter()
            .flat_map(|it| [&it.older, &it.newer, &it.judged])
            .any(|baseline| {
                // A new table of requests replaces that of spans as their source.
                baseline.is_outdated(&current) || baseline.is_outdated(source.requests.as_slice())
            });
        if is_outdated || self.baselines.is_some() && self.is_renamed(source) {
            self.start(source, tallies, now_ms);
            self.renewed_ms = Some(now_ms);
            // They belong to the time that is left out.
            tallies.take_late_spans();
        }
    }

    fn judge(&mut self, source: TenantSeries<'_>, tallies: &SpanTallies, now_ms: i64) {
        self.renew_if_outdated(source, tallies, now_ms);
        if let Some(Baselines { judged, .. }) = &mut self.baselines
            // A view can read the clock before a collection, and get the lock after it.
            && (now_ms - judged.at_ms()).abs() >= VERDICT_INTERVAL_MS
        {
            self.tally_bytes = self.operations.learn(tallies, judged.at_ms(), now_ms);
            tallies.allow(source.registry.active().series as usize);
            let (environments, operations) = (&mut self.environments, &mut self.operations);
            let have_moved = environments.renew(source, judged, now_ms);
            // In the period of a change, the rest has spans that now count elsewhere.
            let is_mixed = have_moved && self.detector.size() > 0;
            if have_moved {
                self.detector = Detector::default();
            }
            for (name, environment) in &mut environments.by_name {
                let is_own = |labels: LabelSet<'_>| is_in(Some(name), labels);
                let detector = &mut environment.detector;
                verdict_input::read(detector, source, is_own, operations, judged, now_ms);
            }
            let callers = environments.services_only_in(&self.detector);
            let is_own = |labels: LabelSet<'_>| {
                !is_mixed && (environments.is_rest(labels) || is_call_of(&callers, labels))
            };
            let rest = &mut self.detector;
            verdict_input::read(rest, source, is_own, operations, judged, now_ms);
            let seconds = now_ms.abs_diff(judged.at_ms()) as f32 / 1e3;
            let late_spans = tallies.take_late_spans() as f32;
            // Before the rule runs, because spans between the reading and the copy are not judged.
            *judged = source.registry.baseline(&tables(source), now_ms);
            let wait_seconds = source.config.processor.service_graphs.wait.as_secs_f32();
            let mut detectors = environments.detectors(rest);
            for (_, detector) in &mut detectors {
                detector.note_late_spans(late_spans, seconds);
                detector.judge(wait_seconds);
            }
            Detector::locate_problems(&mut detectors, wait_seconds);
        }
        if self.lacks_records {
            for (_, detector) in self.environments.detectors(&mut self.detector) {
                detector.forget_silence();
            }
        }
    }

    fn advance(&mut self, source: TenantSeries<'_>, tallies: &SpanTallies, now_ms: i64) {
        self.renew_if_outdated(source, tallies, now_ms);
        let Some(baselines) = &mut self.baselines else {
            self.start(source, tallies, now_ms);
            return;
        };
        let since_ms = baselines.newer.at_ms();
        // If the clock was set back, the baseline is in the future and is replaced at once.
        if (0..BASELINE_INTERVAL_MS).contains(&(now_ms - since_ms)) {
            return;
        }
        let read = |environment: Option<&str>, verdict: &Verdict| {
            let known = (&self.operations, &*verdict.problems);
            read_report(source, known, &baselines.newer, environment, None, now_ms)
        };
        let verdict = self.environments.verdict(&self.detector, None);
        let all = read(None, &verdict);
        self.hours.add(&all, since_ms);
        // During a problem, the failures of edges include answers such as 404.
        let excused = (!verdict.problems.is_empty()).then(|| read(None, &Verdict::default()));
        self.discrepancies.add(&excused.unwrap_or(all), source);
        for (name, environment) in &mut self.environments.by_name {
            let report = read(Some(name), environment.detector.verdict());
            environment.hours.add(&report, since_ms);
        }
        let next = source.registry.baseline(&tables(source), now_ms);
        baselines.older = std::mem::replace(&mut baselines.newer, next);
    }

    /// Stores the traces of current exemplars.
    fn record_traces(&mut self, source: TenantSeries<'_>, now_ms: i64) {
        let environments = &mut self.environments.by_name;
        traced_requests(source, &self.operations, now_ms, |request| {
            self.hours.add_trace(&request);
            if let Some(own) = request
                .environment
                .and_then(|name| environments.get_mut(name))
            {
                own.hours.add_trace(&request);
            }
        });
    }

    fn size(&self) -> usize {
        let baselines = self.baselines.as_ref();
        let baselines = baselines.map_or(0, |baselines| {
            baselines.older.size() + baselines.newer.size() + baselines.judged.size()
        });
        baselines
            + self.detector.size()
            + self.operations.size()
            + self.discrepancies.size()
            + self.tally_bytes
            + self.hours.size()
            + self.environments.size()
    }
}
