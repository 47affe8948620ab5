//! Query metrics: counters that TraceQL queries over a tenant's recent spans increase.
//!
//! A span counts in the period in which it ended. A period is evaluated when no more of its spans are
//! accepted: `ingestion_time_range_slack` after its end. So each span counts once, and counters never
//! decrease. The time until which periods are evaluated is stored beside the spans, so that a restart leaves
//! no gap.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use lifecycle::Shutdown;
use model::{Clock, ClockState, LabelSetBuf, TenantId};
use overrides::tenant_config::processors::Processor;
use overrides::{CounterQuery, TenantConfig};
use registry::{
    InvalidLabels, KeyHasher, LaneKey, MAX_METRICS, Metric, MetricKind, Registry, Schema, TableId,
    Update,
};
use span_store::{QueryConfig, QueryRunner, QueryScope, Snapshot, SpanStore, TenantSpans};
use traceql::results::Series;
use traceql::{Options, Plan, TimeRange, Value};

use super::Instance;
use crate::labels::{LabelLimits, LabelWriter};
use crate::tenant_instances::Tenants;

/// How often tenants are checked for periods that can be evaluated.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time that a push may need from the check of its spans to the log, in nanoseconds.
const APPEND_TIME_NS: u64 = 1_000_000_000;

/// The time limit of a query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory for the columns of a query, in bytes.
const MAX_COLUMN_BYTES: usize = 128 << 20;

/// The maximum number of series that a query can add in one period. The limits of the tenant apply, too.
const MAX_SERIES: usize = 100_000;

/// A counter and its query.
#[derive(Debug)]
pub(crate) struct QueryCounter {
    name: String,
    query: CounterQuery,
    table: TableId,
}

/// The counters of a tenant.
#[derive(Debug, Default)]
pub(crate) struct QueryCounters {
    counters: Vec<QueryCounter>,
}

impl QueryCounters {
    /// Creates the counters of the settings. A counter that existed `before` keeps its series.
    pub(crate) fn new(
        config: &TenantConfig,
        registry: &Registry,
        before: Option<&Self>,
        now_ms: i64,
    ) -> Self {
        let has_spans = config.processors.contains(Processor::LocalBlocks);
        let queries = config.queries.iter().filter(|_| has_spans);
        let before = before.map_or(&[][..], |before| &before.counters);
        let mut counters = Vec::new();
        for setting in queries {
            // Invalid settings are rejected before they get here.
            let Ok(query) = setting.parse() else { continue };
            let known = before.iter().find(|known| known.name == setting.name);
            counters.push(QueryCounter {
                name: setting.name.clone(),
                query,
                table: match known {
                    Some(known) => known.table.clone(),
                    None => registry.resume_table(schema(&setting.name), now_ms),
                },
            });
        }
        let is_obsolete = |known: &&QueryCounter| counters.iter().all(|it| it.name != known.name);
        for obsolete in before.iter().filter(is_obsolete) {
            registry.retire_table(&obsolete.table);
        }
        Self { counters }
    }

    /// Returns whether the tenant has no query metrics.
    pub(crate) fn is_empty(&self) -> bool {
        self.counters.is_empty()
    }
}

impl QueryCounter {
    fn add(&self, series: &[Series], limits: LabelLimits, registry: &Registry, now_ms: i64) {
        let hasher = KeyHasher::new();
        let mut updates = Vec::with_capacity(series.len());
        let mut sources = Vec::with_capacity(series.len());
        for series in series {
            // A sum of negative values would decrease the counter.
            let value = series.samples.first().map_or(0.0, |sample| sample.value);
            if !(value >= 0.0 && value.is_finite()) {
                continue;
            }
            let labels = self.labels(series);
            updates.push(update(hasher.key(format!("{labels:?}").as_bytes()), value));
            sources.push(labels);
        }
        registry.apply(&self.table, &updates, now_ms, |index, labels| {
            let source = sources.get(index).ok_or(InvalidLabels)?;
            write_labels(source, limits, labels);
            Ok(())
        });
    }

    /// Returns the labels of a series: names from the settings, values as text.
    fn labels<'a>(&'a self, series: &Series) -> Vec<(&'a str, String)> {
        let missing = Value::String("nil".into());
        if let [only] = series.labels.as_slice()
            && only.value == missing
        {
            // TraceQL marks series without any value like this.
            return Vec::new();
        }
        let labels = series.labels.iter().filter_map(|label| {
            let known = &self.query.labels;
            let known = known.iter().find(|known| *known.attribute == *label.key)?;
            Some((known.name.as_str(), text(&label.value)))
        });
        labels.collect()
    }
}

/// A period of a tenant, and the means to evaluate its queries.
struct Period<'a> {
    tenant: &'a TenantId,
    runner: &'a QueryRunner,
    snapshot: Snapshot,
    from_ns: u64,
    until_ns: u64,
    now_ms: i64,
}

impl Period<'_> {
    fn run(&self, query: &CounterQuery) -> Result<Vec<Series>, String> {
        let range =
            TimeRange::instant(self.from_ns, self.until_ns).map_err(|error| error.to_string())?;
        let is_canceled = Arc::<AtomicBool>::default();
        let options = Options {
            exemplars: 0,
            max_series: MAX_SERIES,
            counts_by_end: true,
            is_canceled: Arc::clone(&is_canceled),
            ..Options::default()
        };
        let plan = Plan::new(&query.query, range, options).map_err(|error| error.to_string())?;
        let scope = QueryScope {
            tenant: self.tenant.clone(),
            snapshot: self.snapshot.clone(),
            // Blocks and parts of the log that have spans in this period are read, whenever these started.
            from_ns: self.from_ns,
            until_ns: self.until_ns,
            deadline: Instant::now() + QUERY_TIMEOUT,
            max_bytes: MAX_COLUMN_BYTES,
            is_canceled,
        };
        let outcome = self
            .runner
            .run(&plan, &scope)
            .map_err(|error| error.to_string())?;
        let result = outcome
            .part
            .finish(&plan)
            .map_err(|error| error.to_string())?;
        Ok(result.series)
    }
}

impl Instance {
    /// Evaluates the query metrics, if a period is over for which no more spans are accepted.
    fn evaluate_queries(
        &self,
        tenant: &TenantId,
        spans: &TenantSpans,
        runner: &QueryRunner,
        now_ns: u64,
    ) {
        let settings = self.settings.load();
        let config = &settings.config;
        let nanoseconds =
            |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let slack_ns = nanoseconds(config.ingestion_time_range_slack);
        let until_ns = now_ns.saturating_sub(slack_ns.saturating_add(APPEND_TIME_NS));
        let interval_ns = nanoseconds(config.registry.collection_interval);
        let Some(from_ns) = spans.evaluated_until_ns() else {
            // The first period begins now: older spans may be from a time without query metrics.
            note_evaluated(tenant, spans, until_ns);
            return;
        };
        if until_ns < from_ns.saturating_add(interval_ns) {
            return;
        }
        // Stored before counting, so that no span counts twice. With a full disk, the period waits.
        if !note_evaluated(tenant, spans, until_ns) {
            return;
        }
        let period = Period {
            tenant,
            runner,
            snapshot: spans.snapshot(),
            from_ns,
            until_ns,
            now_ms: (now_ns / 1_000_000) as i64,
        };
        let limits = LabelLimits::new(&config.registry);
        for counter in &settings.query_counters.counters {
            match period.run(&counter.query) {
                Ok(series) => self.add_query_result(&counter.name, &series, limits, period.now_ms),
                Err(error) => {
                    let metric = &counter.name;
                    tracing::warn!(%tenant, metric, error, "cannot evaluate a query metric; the spans of this period are missing in it");
                }
            }
        }
    }

    /// Adds the result of a query to its counter.
    fn add_query_result(&self, name: &str, series: &[Series], limits: LabelLimits, now_ms: i64) {
        // The registry may have been replaced while the query ran.
        let _updating = self.updating.read();
        let settings = self.settings.load();
        let mut counters = settings.query_counters.counters.iter();
        if let Some(counter) = counters.find(|counter| counter.name == name) {
            counter.add(series, limits, &settings.registry, now_ms);
        }
    }
}

/// Evaluates the query metrics of all tenants once, as far as periods are over. `counted` has the tenants
/// that had query metrics the last time.
pub(crate) fn evaluate(
    tenants: &Tenants,
    store: &SpanStore,
    runner: &QueryRunner,
    counted: &mut HashSet<TenantId>,
    now_ns: u64,
) {
    // Only these tenants can have query metrics, and there are few of them.
    for tenant in store.tenants() {
        let (Some(instance), Some(spans)) = (tenants.get(&tenant), store.tenant(&tenant)) else {
            continue;
        };
        let has_counters = !instance.settings.load().query_counters.is_empty();
        if !has_counters && !counted.contains(&tenant) {
            continue;
        }
        if has_counters {
            instance.evaluate_queries(&tenant, &spans, runner, now_ns);
            counted.insert(tenant);
        } else {
            // Counters that are added later begin at that time.
            spans.remove_evaluation_mark();
            counted.remove(&tenant);
        }
    }
}

/// Evaluates the query metrics of all tenants until shutdown.
pub(crate) fn run(tenants: &Tenants, store: &SpanStore, clock: &Clock, shutdown: &Shutdown) {
    let runner = runner();
    let mut counted = HashSet::new();
    while !shutdown.wait_blocking(CHECK_INTERVAL) {
        let now_ns = clock.unix_nanos();
        // A time in the future would mark spans as counted that have not arrived yet.
        if clock.state() == ClockState::Trusted {
            evaluate(tenants, store, &runner, &mut counted, now_ns);
        }
    }
}

/// Returns a runner that uses one core and little memory: a period has few spans.
pub(crate) fn runner() -> QueryRunner {
    QueryRunner::new(&QueryConfig {
        threads: 1,
        footer_cache_bytes: 1 << 20,
        log_cache_bytes: 16 << 20,
    })
}

/// Stores until when the spans of a tenant are counted. Returns whether the disk took it.
fn note_evaluated(tenant: &TenantId, spans: &TenantSpans, until_ns: u64) -> bool {
    let stored = spans.set_evaluated_until_ns(until_ns);
    if let Err(error) = &stored {
        tracing::warn!(%tenant, %error, "cannot store until when query metrics are evaluated; they wait");
    }
    stored.is_ok()
}

fn schema(name: &str) -> Schema {
    Schema::new([Metric {
        name: name.to_owned(),
        help: "Result of a TraceQL query over spans",
        unit: "",
        kind: MetricKind::Counter,
        sparse: false,
    }])
}

fn update(key: LaneKey, value: f64) -> Update {
    let mut values = [f64::NAN; MAX_METRICS];
    if let Some(first) = values.first_mut() {
        *first = value;
    }
    Update {
        values,
        ..Update::info(key)
    }
}

fn write_labels(source: &[(&str, String)], limits: LabelLimits, labels: &mut LabelSetBuf) {
    let mut writer = LabelWriter::new(labels, limits);
    for (name, value) in source {
        writer.text(name, value);
    }
}

/// Returns a value as the text of a label.
fn text(value: &Value) -> String {
    match value {
        Value::Nil | Value::Array(_) => String::new(),
        Value::String(text) => text.to_string(),
        Value::Int(number) | Value::Duration(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Status(status) => status.as_str().to_owned(),
        Value::Kind(kind) => kind.as_str().to_owned(),
    }
}
