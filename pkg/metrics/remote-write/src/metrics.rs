//! Metrics of remote write, all named `remote_write_*`.

mod drop_reason;
mod holders;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use telemetry::{MetricsRegistry, gauge_value};
use tokio::time::Instant;

pub use self::drop_reason::DropReason;
use self::holders::Holders;

/// How long the counters of dropped samples outlast their queue: the window of the alert
/// `SpanmillRemoteWriteDrops`. Otherwise no scrape would see what a removed destination has lost.
const KEEP_DROPS: Duration = Duration::from_secs(15 * 60);

/// Upper bounds of request durations, in seconds, up to the usual timeout.
const DURATION_BUCKETS: [f64; 10] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0];

type Seconds = Gauge<f64, AtomicU64>;

/// Upper bounds of the time from a push to its delivery, in seconds. Usually most of it is the
/// collection interval, and during an outage nearly all is waiting.
const DELIVERY_BUCKETS: [f64; 12] = [
    0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 20.0, 30.0, 60.0, 300.0, 1800.0, 7200.0,
];

/// Metrics of remote write, of all tenants and endpoints.
///
/// Cloning is cheap and shares the underlying counters.
#[derive(Clone, Debug)]
pub struct RemoteWriteMetrics {
    samples_collected: Family<OfTenant, Counter>,
    samples_spooled: Family<OfTenant, Counter>,
    samples_sent: Family<ByEndpoint, Counter>,
    exemplars_sent: Family<ByEndpoint, Counter>,
    bytes_sent: Family<ByEndpoint, Counter>,
    samples_retried: Family<ByEndpoint, Counter>,
    samples_dropped: Family<ByReason, Counter>,
    /// Only its name is used: dashboards may still query it.
    _samples_handed_over: Family<ByEndpoint, Counter>,
    samples_taken_over: Family<OfTenant, Counter>,
    samples_pending: Family<ByEndpoint, Gauge>,
    shards: Family<ByEndpoint, Gauge>,
    spool_age: Family<ByEndpoint, Seconds>,
    lag: Family<ByEndpoint, Seconds>,
    highest_sent_timestamp: Family<ByEndpoint, Seconds>,
    delivery: Family<ByEndpoint, Histogram>,
    highest_spooled_timestamp: Family<OfTenant, Seconds>,
    spool_bytes: Family<OfTenant, Gauge>,
    spool_write_errors: Family<OfTenant, Counter>,
    pub(crate) spool_unreadable_files: Counter,
    request_duration: Family<OfEndpoint, Histogram>,
    fallbacks: Family<OfEndpoint, Counter>,
    /// The metrics of a new queue may be made before those of the one that it replaces are dropped.
    queues: Holders<ByEndpoint>,
    /// The same holds for the spool of a tenant that returns.
    spools: Holders<OfTenant>,
    /// Destinations with different settings can have the same name.
    destinations: Holders<OfEndpoint>,
    /// When the counters of dropped samples expire, for queues that are gone.
    kept_drops: Arc<Mutex<HashMap<ByEndpoint, Instant>>>,
}

/// The metrics of all destinations with one name.
///
/// When the last is dropped, they are no longer exported.
#[derive(Debug)]
pub(crate) struct DestinationMetrics {
    families: RemoteWriteMetrics,
    labels: OfEndpoint,
    pub(crate) request_duration: Histogram,
    /// Counts requests that had to be sent again in 1.0.
    pub(crate) fallbacks: Counter,
}

/// The metrics of one tenant at one endpoint.
///
/// When it is dropped, they are no longer exported. Dropped samples stay for [`KEEP_DROPS`].
#[derive(Debug)]
pub(crate) struct TenantMetrics {
    families: RemoteWriteMetrics,
    labels: ByEndpoint,
    pub(crate) samples_sent: Counter,
    exemplars_sent: Counter,
    bytes_sent: Counter,
    pub(crate) samples_retried: Counter,
    samples_pending: Gauge,
    shards: Gauge,
    spool_age: Seconds,
    lag: Seconds,
    highest_sent_timestamp: Seconds,
    delivery: Histogram,
}

/// The metrics of one tenant's spool.
///
/// When it is dropped, they are no longer exported.
#[derive(Debug)]
pub(crate) struct SpoolMetrics {
    families: RemoteWriteMetrics,
    labels: OfTenant,
    pub(crate) samples_collected: Counter,
    samples_spooled: Counter,
    highest_spooled_timestamp: Seconds,
    spool_bytes: Gauge,
    pub(crate) spool_write_errors: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfTenant {
    tenant: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByEndpoint {
    tenant: Arc<str>,
    endpoint: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    tenant: Arc<str>,
    endpoint: Arc<str>,
    reason: DropReason,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfEndpoint {
    endpoint: Arc<str>,
}

impl RemoteWriteMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("remote_write");
        Self {
            samples_collected: registry.add(
                "samples_collected",
                "Samples that were collected for remote write; those that are neither in the spool nor dropped wait in memory until they can be written to disk",
            ),
            samples_spooled: registry.add(
                "samples_spooled",
                "Samples that were collected and written to the spool",
            ),
            samples_sent: registry.add(
                "samples_sent",
                "Samples that a destination has acknowledged",
            ),
            exemplars_sent: registry.add(
                "exemplars_sent",
                "Exemplars that a destination has acknowledged",
            ),
            bytes_sent: registry.add(
                "bytes_sent",
                "Compressed bytes of requests that a destination has acknowledged",
            ),
            samples_retried: registry.add(
                "samples_retried",
                "Samples of requests that failed and will be sent again, once for each attempt",
            ),
            samples_dropped: registry.add(
                "samples_dropped",
                "Samples that will never be delivered, by reason; partly_refused is an upper bound, all samples of requests of which the destination may have stored the valid ones without saying how many",
            ),
            _samples_handed_over: registry.add(
                "samples_handed_over",
                "Has no series: a generator hands samples over only when it stops, and logs their number",
            ),
            samples_taken_over: registry.add(
                "samples_taken_over",
                "Samples that another generator has handed over to this one; also counted as collected and spooled",
            ),
            samples_pending: registry.add(
                "samples_pending",
                "Samples in the spool that are neither acknowledged nor dropped, nor handed over",
            ),
            shards: registry.add(
                "shards",
                "Requests that may be in flight at the same time, each with other series",
            ),
            spool_age: registry.add(
                "spool_age_seconds",
                "Age of the oldest pending sample, at the last update",
            ),
            lag: registry.add(
                "lag_seconds",
                "Time from the latest acknowledged sample to the latest sample in the spool, at the last update",
            ),
            delivery: registry.add_histograms(
                "push_to_delivery_seconds",
                "Time from the earliest push of a request's samples to the destination's acknowledgement",
                || Histogram::new(DELIVERY_BUCKETS),
            ),
            highest_spooled_timestamp: registry.add(
                "highest_spooled_timestamp_seconds",
                "Time of the latest sample that was written to the spool, since the Unix epoch",
            ),
            spool_bytes: registry.add("spool_bytes", "Bytes of the spool on disk"),
            spool_write_errors: registry.add(
                "spool_write_errors",
                "Collections that could not be written to disk completely; the rest is retried",
            ),
            spool_unreadable_files: registry.add(
                "spool_unreadable_files",
                "Files of the spool that could not be read at the start",
            ),
            highest_sent_timestamp: registry.add(
                "highest_sent_timestamp_seconds",
                "Time of the latest sample that a destination has acknowledged, since the Unix epoch",
            ),
            request_duration: registry.add_histograms(
                "request_duration_seconds",
                "Time from the start of a request to its response or failure",
                || Histogram::new(DURATION_BUCKETS),
            ),
            fallbacks: registry.add(
                "fallbacks",
                "Requests in remote write 2.0 that were sent again in 1.0, because the destination does not support 2.0",
            ),
            queues: Holders::new(),
            spools: Holders::new(),
            destinations: Holders::new(),
            kept_drops: Arc::default(),
        }
    }

    /// Makes the metrics of one tenant at one endpoint.
    pub(crate) fn for_tenant(&self, tenant: &TenantId, endpoint: &str) -> TenantMetrics {
        let labels = ByEndpoint {
            tenant: tenant.as_str().into(),
            endpoint: endpoint.into(),
        };
        self.queues.add(&labels);
        self.kept_drops.lock().remove(&labels);
        TenantMetrics {
            samples_sent: self.samples_sent.get_or_create_owned(&labels),
            exemplars_sent: self.exemplars_sent.get_or_create_owned(&labels),
            bytes_sent: self.bytes_sent.get_or_create_owned(&labels),
            samples_retried: self.samples_retried.get_or_create_owned(&labels),
            samples_pending: self.samples_pending.get_or_create_owned(&labels),
            shards: self.shards.get_or_create_owned(&labels),
            spool_age: self.spool_age.get_or_create_owned(&labels),
            lag: self.lag.get_or_create_owned(&labels),
            highest_sent_timestamp: self.highest_sent_timestamp.get_or_create_owned(&labels),
            delivery: self.delivery.get_or_create_owned(&labels),
            families: self.clone(),
            labels,
        }
    }

    /// Makes the metrics of one tenant's spool.
    pub(crate) fn for_spool(&self, tenant: &TenantId) -> SpoolMetrics {
        let labels = OfTenant {
            tenant: tenant.as_str().into(),
        };
        self.spools.add(&labels);
        SpoolMetrics {
            samples_collected: self.samples_collected.get_or_create_owned(&labels),
            samples_spooled: self.samples_spooled.get_or_create_owned(&labels),
            highest_spooled_timestamp: self.highest_spooled_timestamp.get_or_create_owned(&labels),
            spool_bytes: self.spool_bytes.get_or_create_owned(&labels),
            spool_write_errors: self.spool_write_errors.get_or_create_owned(&labels),
            families: self.clone(),
            labels,
        }
    }

    /// Makes the metrics of a destination.
    pub(crate) fn for_destination(&self, endpoint: &str) -> DestinationMetrics {
        let labels = OfEndpoint {
            endpoint: endpoint.into(),
        };
        self.destinations.add(&labels);
        DestinationMetrics {
            request_duration: self.request_duration.get_or_create_owned(&labels),
            fallbacks: self.fallbacks.get_or_create_owned(&labels),
            families: self.clone(),
            labels,
        }
    }

    /// Removes the counters of dropped samples whose queue has been gone for [`KEEP_DROPS`].
    pub(crate) fn expire_drops(&self, now: Instant) {
        let mut kept = self.kept_drops.lock();
        for (labels, _) in kept.extract_if(|_, until| *until <= now) {
            self.remove_drops(&labels);
        }
    }

    /// Removes the counters of dropped samples that former queues of a deleted tenant have left.
    pub(crate) fn forget_drops(&self, tenant: &TenantId) {
        let mut kept = self.kept_drops.lock();
        for (labels, _) in kept.extract_if(|labels, _| *labels.tenant == *tenant.as_str()) {
            self.remove_drops(&labels);
        }
    }

    fn remove_drops(&self, labels: &ByEndpoint) {
        for reason in <DropReason as strum::VariantArray>::VARIANTS {
            self.samples_dropped.remove(&labels.with_reason(*reason));
        }
    }
}

impl Drop for DestinationMetrics {
    fn drop(&mut self) {
        let families = &self.families;
        families.destinations.release(&self.labels, || {
            families.request_duration.remove(&self.labels);
            families.fallbacks.remove(&self.labels);
        });
    }
}

impl TenantMetrics {
    /// Counts an acknowledged request.
    pub(crate) fn sent(&self, samples: u64, exemplars: u64, bytes: usize, newest_ms: i64) {
        self.samples_sent.inc_by(samples);
        self.exemplars_sent.inc_by(exemplars);
        self.bytes_sent.inc_by(bytes as u64);
        let timestamp = seconds(newest_ms);
        self.highest_sent_timestamp
            .set(timestamp.max(self.highest_sent_timestamp.get()));
    }

    /// Counts samples that will never be delivered.
    pub(crate) fn dropped(&self, reason: DropReason, samples: u64) {
        if samples > 0 {
            self.families
                .samples_dropped
                .get_or_create(&self.labels.with_reason(reason))
                .inc_by(samples);
        }
    }

    /// Sets the gauges of pending samples.
    pub(crate) fn pending(&self, samples: u64, age_ms: i64, lag_ms: i64) {
        self.samples_pending.set(gauge_value(samples));
        self.spool_age.set(seconds(age_ms));
        self.lag.set(seconds(lag_ms));
    }

    /// Sets the number of shards.
    pub(crate) fn shards(&self, shards: usize) {
        self.shards.set(gauge_value(shards));
    }

    /// Observes the time from a push to its delivery.
    pub(crate) fn delivery(&self, milliseconds: i64) {
        self.delivery.observe(seconds(milliseconds));
    }

    /// Returns the dropped samples by reason, without reasons that have not occurred.
    pub(crate) fn samples_dropped(&self) -> Vec<(&'static str, u64)> {
        let reasons = <DropReason as strum::VariantArray>::VARIANTS.iter();
        let dropped = reasons.filter_map(|reason| {
            let labels = self.labels.with_reason(*reason);
            let samples = self.families.samples_dropped.get(&labels)?.get();
            Some((reason.into(), samples))
        });
        dropped.collect()
    }

    /// Removes the counters of dropped samples at once, because the tenant is deleted.
    pub(crate) fn forget_drops(&self) {
        self.families.remove_drops(&self.labels);
    }
}

impl Drop for TenantMetrics {
    fn drop(&mut self) {
        let families = &self.families;
        families.queues.release(&self.labels, || {
            families.samples_sent.remove(&self.labels);
            families.exemplars_sent.remove(&self.labels);
            families.bytes_sent.remove(&self.labels);
            families.samples_retried.remove(&self.labels);
            families.samples_pending.remove(&self.labels);
            families.shards.remove(&self.labels);
            families.spool_age.remove(&self.labels);
            families.lag.remove(&self.labels);
            families.highest_sent_timestamp.remove(&self.labels);
            families.delivery.remove(&self.labels);
            if !self.samples_dropped().is_empty() {
                let mut kept = families.kept_drops.lock();
                kept.insert(self.labels.clone(), Instant::now() + KEEP_DROPS);
            }
        });
    }
}

impl SpoolMetrics {
    /// Counts samples that were written to disk. `newest_ms` is the time of the latest.
    pub(crate) fn spooled(&self, samples: u64, newest_ms: i64) {
        self.samples_spooled.inc_by(samples);
        self.highest_spooled_timestamp.set(seconds(newest_ms));
    }

    /// Counts samples that another generator has handed over.
    pub(crate) fn taken_over(&self, samples: u64) {
        if samples > 0 {
            let taken_over = &self.families.samples_taken_over;
            taken_over.get_or_create(&self.labels).inc_by(samples);
        }
    }

    /// Sets the size of the spool in bytes.
    pub(crate) fn bytes(&self, bytes: u64) {
        self.spool_bytes.set(gauge_value(bytes));
    }
}

impl Drop for SpoolMetrics {
    fn drop(&mut self) {
        let families = &self.families;
        families.spools.release(&self.labels, || {
            families.samples_collected.remove(&self.labels);
            families.samples_taken_over.remove(&self.labels);
            families.samples_spooled.remove(&self.labels);
            families.highest_spooled_timestamp.remove(&self.labels);
            families.spool_bytes.remove(&self.labels);
            families.spool_write_errors.remove(&self.labels);
        });
    }
}

impl ByEndpoint {
    fn with_reason(&self, reason: DropReason) -> ByReason {
        ByReason {
            tenant: Arc::clone(&self.tenant),
            endpoint: Arc::clone(&self.endpoint),
            reason,
        }
    }
}

fn seconds(milliseconds: i64) -> f64 {
    Duration::from_millis(milliseconds.max(0).unsigned_abs()).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(registry: &MetricsRegistry) -> Vec<String> {
        telemetry::encode_metrics(registry)
            .lines()
            .filter(|line| !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    }

    /// The names are an interface: dashboards and alerts query them.
    #[test]
    fn exported_names_and_labels_are_stable_and_go_with_the_tenant() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = RemoteWriteMetrics::register(&mut registry);
        let acme = TenantId::parse("acme").unwrap();
        let tenant = (
            metrics.for_tenant(&acme, "h:9090"),
            metrics.for_spool(&acme),
        );
        tenant.0.samples_retried.inc_by(3);
        tenant.0.sent(3, 1, 5, 1_500);
        tenant.0.dropped(DropReason::SpoolFull, 3);
        tenant.0.pending(7, 2_500, 500);
        tenant.0.shards(2);
        tenant.1.samples_collected.inc_by(15);
        tenant.1.spooled(13, 2_500);
        tenant.1.bytes(100);
        tenant.1.spool_write_errors.inc();
        let by = "tenant=\"acme\",endpoint=\"h:9090\"";
        let of = "tenant=\"acme\"";
        let without_buckets = |lines: Vec<String>| -> Vec<String> {
            let lines = lines.into_iter();
            lines
                .filter(|line| !line.contains("push_to_delivery"))
                .collect()
        };
        assert_eq!(
            without_buckets(lines(&registry)),
            [
                format!("spanmill_remote_write_samples_collected_total{{{of}}} 15"),
                format!("spanmill_remote_write_samples_spooled_total{{{of}}} 13"),
                format!("spanmill_remote_write_samples_sent_total{{{by}}} 3"),
                format!("spanmill_remote_write_exemplars_sent_total{{{by}}} 1"),
                format!("spanmill_remote_write_bytes_sent_total{{{by}}} 5"),
                format!("spanmill_remote_write_samples_retried_total{{{by}}} 3"),
                format!(
                    "spanmill_remote_write_samples_dropped_total{{{by},reason=\"spool_full\"}} 3"
                ),
                format!("spanmill_remote_write_samples_pending{{{by}}} 7"),
                format!("spanmill_remote_write_shards{{{by}}} 2"),
                format!("spanmill_remote_write_spool_age_seconds{{{by}}} 2.5"),
                format!("spanmill_remote_write_lag_seconds{{{by}}} 0.5"),
                format!("spanmill_remote_write_highest_spooled_timestamp_seconds{{{of}}} 2.5"),
                format!("spanmill_remote_write_spool_bytes{{{of}}} 100"),
                format!("spanmill_remote_write_spool_write_errors_total{{{of}}} 1"),
                "spanmill_remote_write_spool_unreadable_files_total 0".to_owned(),
                format!("spanmill_remote_write_highest_sent_timestamp_seconds{{{by}}} 1.5"),
            ]
        );
        drop(tenant);
        metrics.expire_drops(Instant::now() + KEEP_DROPS);
        assert_eq!(
            lines(&registry),
            ["spanmill_remote_write_spool_unreadable_files_total 0"]
        );
    }

    #[test]
    fn series_stay_while_a_holder_with_their_labels_is_left() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = RemoteWriteMetrics::register(&mut registry);
        let (acme, nothing) = (TenantId::parse("acme").unwrap(), lines(&registry));
        let hold = || {
            (
                metrics.for_tenant(&acme, "sink"),
                metrics.for_spool(&acme),
                metrics.for_destination("sink"),
            )
        };
        let first = hold();
        first.0.dropped(DropReason::SpoolFull, 3);
        let all = lines(&registry);
        drop(hold());
        metrics.expire_drops(Instant::now() + KEEP_DROPS);
        assert_eq!(lines(&registry), all);

        drop(first);
        let returned = hold();
        metrics.expire_drops(Instant::now() + KEEP_DROPS);
        assert_eq!(lines(&registry), all);

        drop(returned);
        metrics.expire_drops(Instant::now() + KEEP_DROPS);
        assert_eq!(lines(&registry), nothing);
    }
}
