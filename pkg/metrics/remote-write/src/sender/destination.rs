//! A destination: a server that takes samples, with the settings for sending to it.
//! Tenants with the same settings share one.

pub(super) mod circuit_breaker;
pub(crate) mod negotiation;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use credentials::SetupError;
use http::HeaderMap;
use model::{Clock, ClockState, TenantId};
use parking_lot::Mutex;
use relabel::Relabeller;
use settings::Secret;
use telemetry::LogThrottle;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use self::circuit_breaker::CircuitBreaker;
use self::negotiation::Negotiation;
use super::backoff::RetryDelays;
use super::last_error::LastError;
use super::request_size::RequestSize;
use crate::client::{Client, headers};
use crate::config::{EndpointConfig, OtlpNames};
use crate::metrics::{DestinationMetrics, RemoteWriteMetrics};
use crate::protocol::Protocol;

/// How often failures of a destination are logged. All are counted.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The rejections, of all tenants, that are logged without delay. Further ones are logged once
/// each [`FAILURE_LOG_INTERVAL`]: thousands of tenants may be rejected for the same reason.
const REJECTIONS_LOGGED_AT_ONCE: usize = 100;

/// How long native histograms are left out after a destination said that it does not store them. Its
/// configuration may change.
const WITHOUT_HISTOGRAMS: Duration = Duration::from_secs(60 * 60);

/// The number of requests over which latency is averaged.
const LATENCY_REQUESTS: u64 = 8;

/// A destination, with everything that its tenants share.
#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) config: EndpointConfig,
    /// The `endpoint` label of metrics.
    pub(crate) name: String,
    pub(crate) client: Client,
    pub(crate) negotiation: Negotiation,
    pub(crate) relabeller: Arc<Relabeller>,
    pub(crate) otlp_names: Arc<OtlpNames>,
    pub(super) metrics: DestinationMetrics,
    /// The average latency of requests with a response, in microseconds.
    latency_us: AtomicU64,
    pub(crate) failure_log: LogThrottle,
    rejection_log: LogThrottle,
    /// The number of rejections that were logged.
    logged_rejections: AtomicUsize,
    pub(crate) fallback_log: LogThrottle,
    /// Stops requests while the destination fails for all tenants.
    pub(super) breaker: CircuitBreaker,
    /// The last failure of any tenant. While the breaker is open, most queues make no attempt of their own.
    pub(super) last_failure: Mutex<Option<LastError>>,
    /// Whether the last attempt, of any tenant, got no response.
    is_unreachable: AtomicBool,
    /// The address of the queue that last found the destination down; 0 once the recovery is in the log.
    failed_queue: AtomicUsize,
    recovery_log: LogThrottle,
    /// The end of the time without native histograms, in milliseconds since the Unix epoch.
    without_histograms_until_ms: AtomicI64,
    /// Whether the log says already that it does not store native histograms.
    logged_histograms: AtomicBool,
    clock: Clock,
}

/// The destinations that are in use, without duplicates.
#[derive(Debug)]
pub(crate) struct Destinations {
    pub(super) metrics: RemoteWriteMetrics,
    clock: Clock,
    add_org_id_header: bool,
    known: Mutex<Known>,
}

/// Destinations by name and address.
type Known = HashMap<(String, String), Vec<Weak<Destination>>>;

impl Destination {
    fn new(
        config: &EndpointConfig,
        name: &str,
        clock: Clock,
        metrics: &RemoteWriteMetrics,
    ) -> Result<Self, SetupError> {
        if let Some((key, problem)) = config.validate().into_iter().next() {
            return Err(SetupError::Invalid { key, problem });
        }
        let relabeller =
            Relabeller::new(&config.write_relabel_configs).map_err(|(place, problem)| {
                SetupError::invalid(format!("write_relabel_configs[{place}]"), problem)
            })?;
        Ok(Self {
            client: Client::new(config, clock.clone())?,
            negotiation: Negotiation::new(config.protobuf_message, clock.clone()),
            relabeller: Arc::new(relabeller),
            otlp_names: Arc::new(config.otlp_names.clone()),
            metrics: metrics.for_destination(name),
            latency_us: AtomicU64::new(0),
            failure_log: LogThrottle::new(FAILURE_LOG_INTERVAL),
            rejection_log: LogThrottle::new(FAILURE_LOG_INTERVAL),
            logged_rejections: AtomicUsize::new(0),
            fallback_log: LogThrottle::new(FAILURE_LOG_INTERVAL),
            breaker: CircuitBreaker::new(
                config.queue_config.min_backoff,
                config.queue_config.max_backoff,
            ),
            last_failure: Mutex::default(),
            is_unreachable: AtomicBool::new(false),
            failed_queue: AtomicUsize::new(0),
            recovery_log: LogThrottle::new(FAILURE_LOG_INTERVAL),
            without_histograms_until_ms: AtomicI64::new(i64::MIN),
            logged_histograms: AtomicBool::new(false),
            name: name.to_owned(),
            config: config.clone(),
            clock,
        })
    }

    /// Returns the protocol to send now.
    pub(crate) fn protocol(&self) -> Protocol {
        match Protocol::of(self.config.protocol) {
            Protocol::V1 => self.negotiation.protocol(),
            fixed => fixed,
        }
    }

    /// Returns the back-off of the settings, at its shortest delay.
    pub(super) fn backoff(&self) -> RetryDelays {
        let config = &self.config.queue_config;
        RetryDelays::new(config.min_backoff, config.max_backoff)
    }

    /// Returns the size of requests for a queue that has sent none yet.
    pub(super) fn request_size(&self) -> RequestSize {
        RequestSize::new(self.config.queue_config.max_backoff, Instant::now())
    }

    /// Records the duration of a request.
    pub(crate) fn record_duration(&self, duration: Duration, has_response: bool) {
        self.metrics
            .request_duration
            .observe(duration.as_secs_f64());
        if has_response {
            let now_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
            // If two requests end at once, one may be lost. An average tolerates that.
            let before_us = self.latency_us.load(Ordering::Relaxed);
            let average_us = before_us - before_us / LATENCY_REQUESTS + now_us / LATENCY_REQUESTS;
            self.latency_us.store(average_us, Ordering::Relaxed);
        }
    }

    /// Returns the average latency of requests with a response.
    pub(crate) fn latency(&self) -> Duration {
        Duration::from_micros(self.latency_us.load(Ordering::Relaxed))
    }

    /// Records whether an attempt got a response.
    pub(crate) fn record_reachability(&self, has_response: bool) {
        self.is_unreachable.store(!has_response, Ordering::Relaxed);
    }

    /// Records whether an attempt found the destination down, and logs the end of an outage. The circuit
    /// breaker cannot report that for a few tenants, because it stays closed. Only the queue that has
    /// failed shows a recovery, because a destination can be down for one tenant alone.
    pub(super) fn track_outage(&self, queue: usize, is_down: bool) {
        if is_down {
            self.failed_queue.store(queue, Ordering::Relaxed);
        } else if self.failed_queue.load(Ordering::Relaxed) == queue
            && self.recovery_log.admit().is_some()
        {
            self.failed_queue.store(0, Ordering::Relaxed);
            tracing::info!(endpoint = self.name, "destination responds again");
        }
    }

    /// Returns whether the last attempt got no response. The next one, of any tenant, will
    /// probably get none either.
    pub(crate) fn is_unreachable(&self) -> bool {
        self.is_unreachable.load(Ordering::Relaxed)
    }

    /// Returns whether a rejection of a new kind may be logged now, and counts it.
    pub(crate) fn admit_rejection_log(&self) -> bool {
        let logged = self.logged_rejections.fetch_add(1, Ordering::Relaxed);
        logged < REJECTIONS_LOGGED_AT_ONCE || self.rejection_log.admit().is_some()
    }

    /// Returns whether native histograms are sent.
    pub(crate) fn stores_histograms(&self) -> bool {
        let until_ms = self.without_histograms_until_ms.load(Ordering::Relaxed);
        until_ms <= self.clock.unix_millis()
    }

    /// Leaves out native histograms for a while. Returns whether that is to be logged.
    pub(crate) fn leave_out_histograms(&self) -> bool {
        let until_ms = self
            .clock
            .unix_millis()
            .saturating_add(WITHOUT_HISTOGRAMS.as_millis() as i64);
        self.without_histograms_until_ms
            .store(until_ms, Ordering::Relaxed);
        !self.logged_histograms.swap(true, Ordering::Relaxed)
    }

    /// Returns whether samples are older than `queue_config.sample_age_limit`.
    pub(crate) fn is_too_old(&self, timestamp_ms: i64) -> bool {
        let limit = self.config.queue_config.sample_age_limit.as_millis();
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        // A clock that is ahead would drop fresh samples, so only a trusted one counts.
        limit > 0
            && matches!(self.clock.checked_millis(), (now_ms, ClockState::Trusted) if timestamp_ms.saturating_add(limit) < now_ms)
    }
}

impl Destinations {
    /// Makes an empty set.
    pub(crate) fn new(metrics: RemoteWriteMetrics, clock: Clock, add_org_id_header: bool) -> Self {
        Self {
            metrics,
            clock,
            add_org_id_header,
            known: Mutex::default(),
        }
    }

    /// Returns the destination with these settings, which may be in use by other tenants.
    ///
    /// # Errors
    ///
    /// The reason why the settings cannot be used.
    pub(crate) fn get(
        &self,
        config: &EndpointConfig,
        name: &str,
    ) -> Result<Arc<Destination>, SetupError> {
        let key = (name.to_owned(), config.url.expose().to_owned());
        let mut known = self.known.lock();
        let alike = known.entry(key).or_default();
        let mut alive = alike.iter().filter_map(Weak::upgrade);
        if let Some(destination) = alive.find(|destination| destination.config == *config) {
            return Ok(destination);
        }
        let destination =
            Destination::new(config, name, self.clock.clone(), &self.metrics).map(Arc::new)?;
        alike.push(Arc::downgrade(&destination));
        Ok(destination)
    }

    /// Frees the entries of destinations that no tenant uses.
    pub(crate) fn forget_unused(&self) {
        self.known.lock().retain(|_, alike| {
            alike.retain(|destination| destination.strong_count() > 0);
            !alike.is_empty()
        });
    }

    /// Returns the number of names and addresses that have an entry.
    #[cfg(test)]
    pub(crate) fn entries(&self) -> usize {
        self.known.lock().len()
    }

    /// Returns the headers that a tenant's requests have in addition to those of the destination.
    pub(crate) fn headers(
        &self,
        tenant: &TenantId,
        destination: &Destination,
        own: &BTreeMap<String, Secret>,
    ) -> Arc<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (header, problem) in headers::overlay(&mut headers, own) {
            tracing::warn!(%tenant, header, problem, "a header of remote_write_headers cannot be sent, ignoring it");
        }
        if let Some(name) = destination.config.header_for_tenant(self.add_org_id_header)
            && !destination.client.has_header(&name)
        {
            headers::add_tenant(&mut headers, name, tenant.as_str());
        }
        Arc::new(headers)
    }
}

/// Reads the certificates and credentials of an endpoint, without connecting to anything.
///
/// # Errors
///
/// The error with which a start would fail.
pub fn check_endpoint(endpoint: &EndpointConfig) -> Result<(), SetupError> {
    let metrics = RemoteWriteMetrics::register(&mut telemetry::new_metrics_registry());
    Destination::new(endpoint, &endpoint.name, Clock::system(), &metrics).map(drop)
}

/// Returns the names of endpoints in metrics and logs, with numbers added to duplicates.
pub(crate) fn endpoint_names(configs: &[EndpointConfig]) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for config in configs {
        let base = if config.name.is_empty() {
            config.parsed_url().map_or("invalid".to_owned(), |url| {
                let host = url.host_str().unwrap_or_default();
                let port = url.port_or_known_default();
                port.map_or(host.to_owned(), |port| format!("{host}:{port}"))
            })
        } else {
            config.name.clone()
        };
        let mut name = base.clone();
        let mut number = 2;
        while names.contains(&name) {
            name = format!("{base}-{number}");
            number += 1;
        }
        names.push(name);
    }
    names
}

/// Returns the keys that identify the tenant's destinations, also after a restart: hashes of the
/// name, or else the address. Duplicates get the next number.
pub(crate) fn destination_keys(endpoints: &[EndpointConfig]) -> Vec<u64> {
    let mut keys = Vec::new();
    for endpoint in endpoints {
        let text = match endpoint.name.is_empty() {
            true => endpoint.url.expose(),
            false => &endpoint.name,
        };
        let mut key = xxh3_64(text.as_bytes());
        while keys.contains(&key) {
            key = key.wrapping_add(1);
        }
        keys.push(key);
    }
    keys
}
