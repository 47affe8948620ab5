//! Cost attribution: counts received bytes and spans of each tenant by labels that the tenant
//! chooses from its attributes, so that the cost of tracing can be divided among its teams.
//!
//! The bytes of all label sets of a tenant add up exactly to the bytes received from it.

mod byte_shares;
mod labels;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use model::{Clock, TenantId};
use otlp::fields::{request, resource_spans, scope_spans};
use otlp::{KeyValue, ResourceSpans, Span};
use overrides::Overrides;
use parking_lot::{Mutex, RwLock};
use server::{Access, Route, RouteTable, gzip};

use self::byte_shares::{SpanContent, Submessage, submessages};
use self::labels::{LabelMapping, LabelValues};
use crate::config::CostAttributionConfig;

/// The path of the metrics, as in Tempo.
const PATH: &str = "/usage_metrics";

const NOT_ENABLED: &str =
    "cost attribution is disabled: set distributor.usage.cost_attribution.enabled to true\n";

const CONTENT_TYPE_OF_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The largest number of tenants with their own label sets, as clients can send any tenant id
/// unless a proxy or `authentication` checks it.
const MAX_TENANTS: usize = 20_000;

/// The `tenant` label of all tenants beyond [`MAX_TENANTS`]. It is not a valid tenant id.
const OTHER_TENANTS: &str = "<other>";

/// The average size of a label set at which a tenant with all of its label sets is at its limit, in
/// bytes. Clients choose how long values are, so that a limit for the number of sets is not enough.
const MAX_LABEL_BYTES_PER_SET: u64 = 1_024;

/// The interval at which stale label sets are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// Attributes received bytes and spans to labels. Clones share the counters.
///
/// The default is disabled, which costs nothing.
#[derive(Clone, Debug, Default)]
pub struct UsageTracker(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    config: CostAttributionConfig,
    overrides: Overrides,
    clock: Clock,
    max_tenants: usize,
    tenants: RwLock<HashMap<Arc<str>, Arc<Mutex<TenantUsage>>>>,
    /// The time of the last sweep, in nanoseconds since the Unix epoch.
    last_sweep: Mutex<u64>,
}

/// The usage of one tenant, by label set.
#[derive(Debug, Default)]
struct TenantUsage {
    mapping: LabelMapping,
    values: LabelValues,
    /// The keys are labels in Prometheus' text format.
    by_labels: HashMap<Box<str>, Usage>,
    max_label_sets: u64,
    /// The size of all keys together.
    label_bytes: u64,
    /// The time of the current push, in nanoseconds since the Unix epoch.
    now: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    bytes: u64,
    spans: u64,
    /// The time of the last span, in nanoseconds since the Unix epoch.
    last_used: u64,
}

impl UsageTracker {
    /// Makes a tracker, which is disabled unless `config` enables it. The overrides of each tenant
    /// have its labels.
    pub fn new(config: &CostAttributionConfig, overrides: Overrides, clock: Clock) -> Self {
        Self(config.enabled.then(|| {
            Arc::new(Shared {
                config: config.clone(),
                overrides,
                last_sweep: Mutex::new(clock.unix_nanos()),
                clock,
                max_tenants: MAX_TENANTS,
                tenants: RwLock::default(),
            })
        }))
    }

    /// Attributes the bytes and spans of a valid request.
    pub(crate) fn received(&self, tenant: &TenantId, request: &[u8]) {
        if let Some(shared) = &self.0 {
            shared.received(tenant, request);
        }
    }

    /// Removes the usage of a tenant.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        if let Some(shared) = &self.0 {
            shared.tenants.write().remove(tenant.as_str());
        }
    }

    /// Returns the route `/usage_metrics`, which Prometheus scrapes.
    pub fn routes(&self) -> Router {
        Self::route_table().router.with_state(self.clone())
    }

    /// Declares the route.
    pub fn declared_routes() -> Vec<Route> {
        Self::route_table().routes
    }

    fn route_table() -> RouteTable<Self> {
        RouteTable::default().get(PATH, Access::Monitoring, usage_metrics)
    }

    /// Returns all usage in Prometheus' text format 0.0.4; `None` if this is disabled.
    pub fn text(&self) -> Option<String> {
        Some(self.0.as_ref()?.text())
    }
}

impl Shared {
    fn received(&self, tenant: &TenantId, request: &[u8]) {
        let now = self.clock.unix_nanos();
        self.sweep_if_due(now);
        let config = self.overrides.for_tenant(tenant);
        let (usage, is_other) = self.tenant_usage(tenant);
        let mut usage = usage.lock();
        let none = BTreeMap::new();
        let config = &config.cost_attribution;
        usage.max_label_sets = match config.max_cardinality {
            0 => self.config.max_cardinality,
            limit => limit,
        };
        usage.now = now;
        // Tenants beyond the limit share one mapping, so their own dimensions cannot apply.
        let dimensions = if is_other { &none } else { &config.dimensions };
        if !usage.mapping.is_for(dimensions) {
            usage.mapping = LabelMapping::new(dimensions);
        }
        usage.attribute(request);
    }

    /// Returns the usage of a tenant, and whether it is the shared one of tenants beyond the limit.
    fn tenant_usage(&self, tenant: &TenantId) -> (Arc<Mutex<TenantUsage>>, bool) {
        if let Some(usage) = self.tenants.read().get(tenant.as_str()) {
            return (Arc::clone(usage), false);
        }
        let mut tenants = self.tenants.write();
        let is_full = tenants.len() >= self.max_tenants && !tenants.contains_key(tenant.as_str());
        let name = if is_full {
            OTHER_TENANTS
        } else {
            tenant.as_str()
        };
        let usage = tenants.entry(Arc::from(name)).or_default();
        (Arc::clone(usage), is_full)
    }

    fn sweep_if_due(&self, now: u64) {
        // If the lock is taken, another push is sweeping.
        let Some(mut last_sweep) = self.last_sweep.try_lock() else {
            return;
        };
        if Duration::from_nanos(now.saturating_sub(*last_sweep)) >= SWEEP_INTERVAL {
            *last_sweep = now;
            self.sweep(now);
        }
    }

    /// Removes stale label sets, and tenants without others.
    ///
    /// Each push in flight holds a clone of its tenant's usage, and no clone can be made while the
    /// map is locked. So nothing is added to usage that was removed.
    fn sweep(&self, now: u64) {
        let stale = u64::try_from(self.config.stale_duration.as_nanos()).unwrap_or(u64::MAX);
        // The map is unlocked during the scan, so that pushes of new tenants do not wait for it.
        let tenants: Vec<_> = self.tenants.read().values().cloned().collect();
        for usage in tenants {
            let mut usage = usage.lock();
            usage
                .by_labels
                .retain(|_, row| now.saturating_sub(row.last_used) < stale);
            usage.label_bytes = usage
                .by_labels
                .keys()
                .map(|labels| labels.len() as u64)
                .sum();
        }
        let is_in_use = |usage: &mut Arc<Mutex<TenantUsage>>| {
            Arc::get_mut(usage).is_none_or(|usage| !usage.get_mut().by_labels.is_empty())
        };
        self.tenants.write().retain(|_, usage| is_in_use(usage));
    }

    fn text(&self) -> String {
        self.sweep(self.clock.unix_nanos());
        let mut tenants: Vec<_> = {
            let tenants = self.tenants.read();
            let pairs = tenants.iter();
            pairs
                .map(|(name, usage)| (Arc::clone(name), Arc::clone(usage)))
                .collect()
        };
        tenants.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        // The first name is Tempo's. Tempo has no counterpart of the second one.
        const BYTES: &str = "tempo_usage_tracker_bytes_received_total";
        const SPANS: &str = "spanmill_usage_tracker_spans_received_total";
        let mut bytes = format!(
            "# HELP {BYTES} Bytes of requests received, as decompressed protobuf\n\
             # TYPE {BYTES} counter\n"
        );
        let mut spans = format!("# HELP {SPANS} Spans received\n# TYPE {SPANS} counter\n");
        for (tenant, usage) in tenants {
            let usage = usage.lock();
            let mut by_labels: Vec<_> = usage.by_labels.iter().collect();
            by_labels.sort_unstable_by_key(|(labels, _)| *labels);
            for (labels, usage) in by_labels {
                let own = format!("tenant=\"{tenant}\",tracker=\"cost-attribution\"");
                // Writing to a string does not fail.
                let _ = writeln!(bytes, "{BYTES}{{{labels}{own}}} {}", usage.bytes);
                let _ = writeln!(spans, "{SPANS}{{{labels}{own}}} {}", usage.spans);
            }
        }
        bytes + &spans
    }
}

impl TenantUsage {
    fn attribute(&mut self, request: &[u8]) {
        let whole = request.len() as u64;
        let content = SpanContent::of_request(request);
        let mut shares = content.shares(whole);
        if content.spans == 0 {
            // A request without spans counts too, or the label sets would not add up to the received
            // bytes.
            if whole > 0 {
                self.values.begin_resource(&self.mapping);
                self.add(whole, 0);
            }
            return;
        }
        for resource in submessages(request, request::RESOURCE_SPANS) {
            let content = SpanContent::of_resource(resource.message);
            if content.spans == 0 {
                continue;
            }
            self.values.begin_resource(&self.mapping);
            let attributes = ResourceSpans::new(resource.message).attributes();
            for attribute in attributes.map_while(Result::ok) {
                self.values.resource_attribute(&self.mapping, attribute);
            }
            if !self.mapping.uses_span_attributes() {
                self.add(resource.bytes + shares.take(content.spans), content.spans);
                continue;
            }
            let mut of_resource = content.shares(resource.bytes);
            for scope in submessages(resource.message, resource_spans::SCOPE_SPANS) {
                let mut of_scope = SpanContent::of_scope(scope.message).shares(scope.bytes);
                for span in submessages(scope.message, scope_spans::SPANS) {
                    let enclosing_bytes = of_scope.take(1) + of_resource.take(1) + shares.take(1);
                    self.add_span(span, enclosing_bytes);
                }
            }
        }
    }

    /// Adds a span, with its share of `enclosing_bytes` from its scope, resource and request.
    fn add_span(&mut self, span: Submessage<'_>, enclosing_bytes: u64) {
        self.values.begin_span(&self.mapping);
        let (mapping, values) = (&self.mapping, &mut self.values);
        // If a span is not valid protobuf, the attributes before the error count.
        let _ = Span::parse_with(span.message, |attribute| {
            values.span_attribute(mapping, KeyValue::parse(attribute)?);
            Ok(())
        });
        self.add(span.bytes + enclosing_bytes, 1);
    }

    /// Adds usage to the label set of the current values.
    fn add(&mut self, bytes: u64, spans: u64) {
        let labels = self.values.labels(&self.mapping);
        let label_bytes = self.label_bytes + labels.len() as u64;
        let is_full = self.by_labels.len() as u64 >= self.max_label_sets
            || label_bytes > self.max_label_sets.saturating_mul(MAX_LABEL_BYTES_PER_SET);
        let labels = match is_full && !self.by_labels.contains_key(labels) {
            true => self.mapping.overflow_labels(),
            false => labels,
        };
        let usage = match self.by_labels.get_mut(labels) {
            Some(usage) => usage,
            None => {
                self.label_bytes += labels.len() as u64;
                self.by_labels.entry(labels.into()).or_default()
            }
        };
        usage.bytes += bytes;
        usage.spans += spans;
        usage.last_used = self.now;
    }
}

async fn usage_metrics(State(usage): State<UsageTracker>, headers: HeaderMap) -> Response {
    if usage.0.is_none() {
        return (StatusCode::NOT_FOUND, NOT_ENABLED).into_response();
    }
    let write = move || usage.text().unwrap_or_default();
    gzip::text_page(&headers, CONTENT_TYPE_OF_TEXT, write).await
}

#[cfg(test)]
mod tests;
