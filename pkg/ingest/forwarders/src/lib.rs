//! Forwarders: send a copy of received spans to other OTLP endpoints. The overrides of each tenant
//! name its forwarders.
//!
//! A *required* forwarder comes before the generators. The client gets its OK only once all
//! endpoints of the forwarder have accepted the spans; otherwise it gets an error and retries.
//!
//! All other forwarders send from queues, and never delay or fail a client's request.
//!
//! When a client retries, only those endpoints get the spans that have not accepted them yet.

pub mod config;

mod delivered_requests;
mod endpoint_client;
mod error;
mod fair_queue;
mod filter;
mod metrics;
mod ottl;
mod request_chunks;
mod required_delivery;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lifecycle::{Backoff, Shutdown, TaskGroup};
use model::TenantId;
use overrides::Overrides;
use parking_lot::Mutex;
use server::RequestMemory;
use server::client_message::append_message;
use telemetry::LogThrottle;
use tokio::time::Instant;

use self::delivered_requests::{DeliveredRequests, RequestHasher};
use self::endpoint_client::{EndpointClient, EndpointResponse};
use self::fair_queue::{FairQueue, NotQueued, QueueLimits, QueuedRequest};
use self::filter::{Filter, count_spans};
use self::metrics::{ForwardResult, OneForwarderMetrics};
use self::ottl::{Condition, Context};
use self::request_chunks::split_into_chunks;
use self::required_delivery::InFlightChunks;

pub use self::config::ForwarderConfig;
pub use self::error::{ForwardError, ForwarderStartError};
pub use self::metrics::ForwarderMetrics;

/// The number of concurrent requests to an endpoint, each for a different tenant.
const WORKERS_PER_ENDPOINT: usize = 4;

/// The wait before the first retry, unless an endpoint asks for more. It doubles with each retry.
const MIN_BACKOFF: Duration = Duration::from_millis(500);

/// The longest wait before a retry, unless an endpoint asks for more.
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// The retry delay sent to clients if a required endpoint names none, or zero.
const CLIENT_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The shortest interval between two log lines about one endpoint.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// All forwarders of this distributor. Clones share queues and connections.
///
/// The default has no forwarders and does nothing.
#[derive(Clone, Debug, Default)]
pub struct Forwarders(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    overrides: Overrides,
    by_name: HashMap<String, Arc<Forwarder>>,
    hasher: RequestHasher,
    delivered: Mutex<DeliveredRequests>,
    in_flight: InFlightChunks,
    tasks: TaskGroup,
}

#[derive(Debug)]
struct Forwarder {
    name: String,
    is_required: bool,
    filter: Filter,
    timeout: Duration,
    max_elapsed_time: Duration,
    endpoints: Vec<Arc<Endpoint>>,
    metrics: OneForwarderMetrics,
}

#[derive(Debug)]
struct Endpoint {
    /// The endpoint as in the configuration.
    name: String,
    /// Identifies the endpoint: a number with a single bit set, so that [`DeliveredRequests`] can store
    /// a set of endpoints in one integer.
    bit: u64,
    client: EndpointClient,
    queue: FairQueue,
    /// After shutdown: the start of the first attempt since the endpoint last accepted or rejected a request.
    stalled_since: Mutex<Option<Instant>>,
    log: LogThrottle,
}

impl Forwarders {
    /// Starts forwarders with a valid configuration, and their tasks. After shutdown, the tasks
    /// send each queued request once more, unless its endpoint hangs, and end.
    ///
    /// # Errors
    ///
    /// [`ForwarderStartError`] for the first forwarder that cannot start.
    pub fn start(
        configs: &[ForwarderConfig],
        overrides: Overrides,
        metrics: &ForwarderMetrics,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Result<Self, ForwarderStartError> {
        if configs.is_empty() {
            return Ok(Self::default());
        }
        let mut by_name = HashMap::new();
        let mut next_bit = 1_u64;
        for config in configs {
            let forwarder = Arc::new(Forwarder::new(config, metrics, &mut next_bit)?);
            by_name.insert(config.name.clone(), forwarder);
        }
        // The workers start after all forwarders are built, so that an error leaves no task running.
        for forwarder in by_name.values().filter(|forwarder| !forwarder.is_required) {
            for endpoint in &forwarder.endpoints {
                for _ in 0..WORKERS_PER_ENDPOINT {
                    let (forwarder, endpoint) = (Arc::clone(forwarder), Arc::clone(endpoint));
                    let shutdown = shutdown.clone();
                    tasks.spawn("forwarder", async move {
                        forwarder.run_worker(&endpoint, &shutdown).await;
                    });
                }
            }
        }
        Ok(Self(Some(Arc::new(Shared {
            overrides,
            by_name,
            hasher: RequestHasher::new(),
            delivered: Mutex::new(DeliveredRequests::new(Instant::now())),
            in_flight: InFlightChunks::default(),
            tasks: tasks.clone(),
        }))))
    }

    /// Sends a request to the tenant's required forwarders. Returns a message for the client, which
    /// is empty unless some spans were rejected.
    ///
    /// If this is dropped, requests in flight continue in the background and keep `memory`.
    ///
    /// # Errors
    ///
    /// [`ForwardError`] if one of the forwarders did not accept the request.
    pub async fn send_required(
        &self,
        tenant: &TenantId,
        request: &Bytes,
        memory: &RequestMemory,
    ) -> Result<String, ForwardError> {
        let Some(shared) = &self.0 else {
            return Ok(String::new());
        };
        // Without the tenant's current settings, it is unknown whether they name a required
        // forwarder.
        let mut all = shared.by_name.values();
        if all.any(|one| one.is_required) && !shared.overrides.are_destinations_known(tenant) {
            return Err(ForwardError::Unsettled {
                retry_after: CLIENT_RETRY_AFTER,
            });
        }
        let required = shared.forwarders_of(tenant, true);
        if required.is_empty() {
            return Ok(String::new());
        }
        let (request, undecodable) = without_undecodable_spans(request);
        let message = shared
            .send_required(&required, tenant, &request, memory)
            .await?;
        if undecodable == 0 {
            return Ok(message);
        }
        for forwarder in required {
            forwarder.metrics.count_lost_spans(undecodable);
        }
        let mut lost = format!("{undecodable} spans cannot be decoded and were not forwarded");
        append_message(&mut lost, &message);
        Ok(lost)
    }

    /// Removes the queued requests of a deleted tenant. Those in flight are not canceled.
    pub fn forget(&self, tenant: &TenantId) {
        let Some(shared) = &self.0 else { return };
        for forwarder in shared.by_name.values() {
            for endpoint in &forwarder.endpoints {
                for request in endpoint.queue.remove_tenant(tenant) {
                    forwarder.count_deleted(request.len());
                }
            }
        }
    }

    /// Adds a request to the queues of the tenant's other forwarders.
    pub fn enqueue(&self, tenant: &TenantId, request: &Bytes) {
        let Some(shared) = &self.0 else { return };
        let forwarders = shared.forwarders_of(tenant, false);
        if forwarders.is_empty() {
            return;
        }
        let (request, undecodable) = without_undecodable_spans(request);
        for forwarder in &forwarders {
            forwarder.metrics.count_lost_spans(undecodable);
        }
        for chunk in split_into_chunks(&request) {
            let key = shared.hasher.key(tenant, &chunk);
            let delivered_to = shared.delivered.lock().endpoints(key, Instant::now());
            for forwarder in &forwarders {
                for endpoint in &forwarder.endpoints {
                    if delivered_to & endpoint.bit != 0 {
                        forwarder.metrics.count_request(ForwardResult::Repeated);
                    } else if forwarder.enqueue(endpoint, tenant, &chunk) {
                        shared
                            .delivered
                            .lock()
                            .record(key, endpoint.bit, Instant::now());
                    }
                }
            }
        }
    }
}

/// Returns a request without the spans that cannot be decoded, and how many these are.
///
/// Most servers decode a request as a whole, and would reject all of it for one such span.
pub fn without_undecodable_spans(request: &Bytes) -> (Bytes, u64) {
    match otlp::undecodable_spans::remove(request) {
        Ok(Some(rest)) => {
            let undecodable = count_spans(request) - count_spans(&rest);
            (rest.into(), undecodable)
        }
        // An error is ignored here: the server that gets the request reports it.
        Ok(None) | Err(_) => (request.clone(), 0),
    }
}

/// Returns the wait before the retry of a queued request.
///
/// The delay of a `RetryInfo` is a minimum, so it can only extend the exponential back-off.
fn backoff(earlier_failures: u32, requested: Option<Duration>) -> Duration {
    let own = Backoff::new(MIN_BACKOFF, MAX_BACKOFF).delay_after(earlier_failures);
    own.max(requested.unwrap_or_default())
}

impl Shared {
    /// Returns the tenant's forwarders that are required, or those that are not, in the order of
    /// its overrides and each once.
    fn forwarders_of(&self, tenant: &TenantId, is_required: bool) -> Vec<&Arc<Forwarder>> {
        let config = self.overrides.for_tenant(tenant);
        let mut found: Vec<&Arc<Forwarder>> = Vec::new();
        for forwarder in config
            .forwarders
            .iter()
            .filter_map(|name| self.by_name.get(name))
        {
            let is_new = found.iter().all(|other| !Arc::ptr_eq(other, forwarder));
            if is_new && forwarder.is_required == is_required {
                found.push(forwarder);
            }
        }
        found
    }
}

impl Forwarder {
    fn new(
        config: &ForwarderConfig,
        metrics: &ForwarderMetrics,
        next_bit: &mut u64,
    ) -> Result<Self, ForwarderStartError> {
        let conditions = |texts: &[String], context| {
            let parsed = texts.iter().map(|text| {
                Condition::parse(text, context).map_err(|_| ForwarderStartError::Condition {
                    forwarder: config.name.clone(),
                    condition: text.clone(),
                })
            });
            parsed.collect::<Result<Vec<_>, _>>()
        };
        let limits = QueueLimits {
            requests: config.queue_size,
            bytes: config.queue_bytes.as_usize(),
            total_bytes: config.total_queue_bytes.as_usize(),
        };
        let endpoints = config.otlpgrpc.endpoints.iter().map(|name| {
            let bit = *next_bit;
            *next_bit = next_bit.rotate_left(1);
            Ok(Arc::new(Endpoint {
                name: name.clone(),
                bit,
                client: EndpointClient::new(config, name)?,
                queue: FairQueue::new(limits),
                stalled_since: Mutex::default(),
                log: LogThrottle::new(LOG_INTERVAL),
            }))
        });
        Ok(Self {
            name: config.name.clone(),
            is_required: config.required,
            filter: Filter {
                spans: conditions(&config.filter.traces.span, Context::Span)?,
                events: conditions(&config.filter.traces.spanevent, Context::SpanEvent)?,
            },
            timeout: config.timeout,
            max_elapsed_time: config.max_elapsed_time,
            endpoints: endpoints.collect::<Result<_, ForwarderStartError>>()?,
            metrics: metrics.for_forwarder(&config.name),
        })
    }

    /// Applies the filter to a request; returns `None` if no span is left.
    fn apply_filter(&self, request: &Bytes) -> Option<Bytes> {
        let filtered = self.filter.apply(request);
        self.metrics.count_filtered(filtered.dropped_spans);
        filtered.request
    }

    /// Adds a request to the queue of an endpoint; returns whether it had room.
    fn enqueue(&self, endpoint: &Endpoint, tenant: &TenantId, request: &Bytes) -> bool {
        let result = match endpoint.queue.push(tenant, request.clone()) {
            Ok(()) => {
                let length = i64::try_from(request.len()).unwrap_or(i64::MAX);
                self.metrics.queued_bytes.inc_by(length);
                return true;
            }
            Err(NotQueued::Full) => ForwardResult::QueueFull,
            Err(NotQueued::Stopped) => ForwardResult::Stopped,
        };
        self.drop_request(endpoint, result, tenant, request, "");
        false
    }

    /// Sends queued requests to an endpoint, until shutdown.
    async fn run_worker(&self, endpoint: &Endpoint, shutdown: &Shutdown) {
        while let Some((tenant, waiting)) = endpoint.queue.next(shutdown).await {
            let length = waiting.request.len();
            if let Some((waiting, delay)) = self.deliver(endpoint, &tenant, waiting, shutdown).await
            {
                if !endpoint.queue.retry(tenant, waiting, delay) {
                    self.count_deleted(length);
                }
                continue;
            }
            endpoint.queue.done(&tenant, length);
            let length = i64::try_from(length).unwrap_or(i64::MAX);
            self.metrics.queued_bytes.dec_by(length);
        }
    }

    /// Sends a request. Returns it together with a delay if it has to be retried.
    async fn deliver(
        &self,
        endpoint: &Endpoint,
        tenant: &TenantId,
        waiting: QueuedRequest,
        shutdown: &Shutdown,
    ) -> Option<(QueuedRequest, Duration)> {
        let filtered = self.filter.apply(&waiting.request);
        // Each retry filters the request again, and must not count the same spans again.
        if waiting.failures == 0 {
            self.metrics.count_filtered(filtered.dropped_spans);
        }
        let Some(request) = filtered.request else {
            self.metrics.count_request(ForwardResult::Filtered);
            return None;
        };
        let (result, reason) = match self.attempt(endpoint, tenant, request, shutdown).await {
            EndpointResponse::Accepted => {
                self.metrics.count_request(ForwardResult::Taken);
                return None;
            }
            EndpointResponse::Partial { rejected, reason } => {
                self.metrics
                    .count_lost_request(ForwardResult::Partial, rejected);
                self.warn(endpoint, tenant, &reason, "the rejected spans are lost");
                return None;
            }
            EndpointResponse::Rejected { reason } => (ForwardResult::Refused, reason),
            EndpointResponse::Retry { reason, .. } if shutdown.is_triggered() => {
                (ForwardResult::Stopped, reason)
            }
            EndpointResponse::Retry { delay, reason } => {
                let delay = backoff(waiting.failures, delay);
                if waiting.since.elapsed() + delay <= self.max_elapsed_time {
                    self.metrics.count_request(ForwardResult::Unavailable);
                    self.warn(endpoint, tenant, &reason, "the request is retried");
                    return Some((waiting, delay));
                }
                (ForwardResult::Expired, reason)
            }
        };
        self.drop_request(endpoint, result, tenant, &waiting.request, &reason);
        None
    }

    /// Sends a queued request once. After shutdown, gives up on an endpoint that makes no progress for one timeout.
    /// Otherwise each of its requests would delay the stop by another one.
    async fn attempt(
        &self,
        endpoint: &Endpoint,
        tenant: &TenantId,
        request: Bytes,
        shutdown: &Shutdown,
    ) -> EndpointResponse {
        if shutdown.is_triggered() {
            let since = *endpoint.stalled_since.lock().get_or_insert(Instant::now());
            if since.elapsed() >= self.timeout {
                return EndpointResponse::missing("unavailable during the stop");
            }
        }
        let response = endpoint.client.send(tenant, request).await;
        if !matches!(response, EndpointResponse::Retry { .. }) {
            *endpoint.stalled_since.lock() = None;
        }
        response
    }

    /// Counts a request of a deleted tenant, which is dropped.
    fn count_deleted(&self, length: usize) {
        self.metrics.count_request(ForwardResult::Deleted);
        let length = i64::try_from(length).unwrap_or(i64::MAX);
        self.metrics.queued_bytes.dec_by(length);
    }

    /// Counts and logs a request that is dropped without having reached its endpoint.
    fn drop_request(
        &self,
        endpoint: &Endpoint,
        result: ForwardResult,
        tenant: &TenantId,
        request: &Bytes,
        reason: &str,
    ) {
        self.metrics
            .count_lost_request(result, count_spans(request));
        if let Some(suppressed) = endpoint.log.admit() {
            tracing::error!(
                forwarder = self.name,
                endpoint = endpoint.name,
                %tenant,
                result = <&'static str>::from(result),
                reason,
                suppressed,
                "a forwarder dropped a request"
            );
        }
    }

    fn warn(&self, endpoint: &Endpoint, tenant: &TenantId, reason: &str, consequence: &str) {
        if let Some(suppressed) = endpoint.log.admit() {
            tracing::warn!(
                forwarder = self.name,
                endpoint = endpoint.name,
                %tenant,
                reason,
                suppressed,
                "an endpoint of a forwarder did not accept all spans: {consequence}"
            );
        }
    }
}

#[cfg(test)]
mod test_fixtures;
#[cfg(test)]
mod tests;
