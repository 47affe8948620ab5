//! Records rejected requests for the log and for the tenant's status.
//!
//! The spans of a request that was not read cannot be counted, so these records are the only trace
//! that it leaves for its tenant.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;
use parking_lot::Mutex;
use server::client_message::truncated;
use server::{BodyError, Overloaded};
use strum::VariantArray as _;
use telemetry::{Expected as _, LogThrottle};

use crate::metrics::Receiver;
use crate::{DiscardReason, Distributor, LimitError, ReceiveError};

/// The least time between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The least time between such lines for one tenant. It is longer, so that a busy tenant does not hide the others.
const TENANT_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A tenant's requests that were rejected for the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRequests {
    /// The reason, as metrics name it.
    pub reason: &'static str,
    /// The setting to change; `None` if no setting helps.
    pub setting: Option<&'static str>,
    /// The number of requests.
    pub requests: u64,
    /// The start of the error message for the last one.
    pub last_error: String,
    /// The time of the last one.
    pub last_time: Instant,
}

/// The cause of one rejection.
#[derive(Debug)]
pub(crate) struct Cause {
    pub(crate) reason: DiscardReason,
    exceeds_burst: bool,
    lacks_cpu: bool,
    pub(crate) message: String,
}

/// A tenant's rejected requests, each with the time of its last log line. Reasons and settings bound
/// the length.
#[derive(Debug, Default)]
pub(crate) struct TenantRejections(Mutex<Vec<(RejectedRequests, Option<Instant>)>>);

/// A log throttle for each reason. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct RejectionLog(Arc<HashMap<DiscardReason, LogThrottle>>);

impl Cause {
    pub(crate) fn of(error: &ReceiveError) -> Self {
        Self {
            exceeds_burst: matches!(
                error,
                ReceiveError::Limit(LimitError::LargerThanBurst { .. })
            ),
            lacks_cpu: matches!(
                error,
                ReceiveError::Body(BodyError::Overloaded(Overloaded::OutOfCpu))
            ),
            reason: error.discard_reason(),
            message: truncated(telemetry::error_chain(error).to_string()),
        }
    }

    fn setting(&self, receiver: Receiver) -> Option<&'static str> {
        match self.reason {
            DiscardReason::TooLarge => Some(size_setting(receiver)),
            DiscardReason::RateLimited if self.exceeds_burst => Some("ingestion.burst_size_bytes"),
            DiscardReason::RateLimited => Some("ingestion.rate_limit_bytes"),
            DiscardReason::Overloaded if self.lacks_cpu => None,
            DiscardReason::Overloaded => Some("memory_limit"),
            _ => None,
        }
    }
}

impl TenantRejections {
    pub(crate) fn list(&self) -> Vec<RejectedRequests> {
        self.0
            .lock()
            .iter()
            .map(|(rejected, _)| rejected.clone())
            .collect()
    }

    /// Counts a request. Returns the total for its cause if a log line is due.
    fn add(&self, cause: &Cause, setting: Option<&'static str>, log: &RejectionLog) -> Option<u64> {
        let reason: &str = cause.reason.into();
        let is_same = |known: &RejectedRequests| (known.reason, known.setting) == (reason, setting);
        let mut all = self.0.lock();
        if !all.iter().any(|(known, _)| is_same(known)) {
            all.push((
                RejectedRequests {
                    reason,
                    setting,
                    requests: 0,
                    last_error: String::new(),
                    last_time: Instant::now(),
                },
                None,
            ));
        }
        let (known, logged) = all
            .iter_mut()
            .find(|(known, _)| is_same(known))
            .expected()?;
        known.requests += 1;
        known.last_time = Instant::now();
        known.last_error.clone_from(&cause.message);
        if logged.is_some_and(|logged| logged.elapsed() < TENANT_LOG_INTERVAL) {
            return None;
        }
        log.admit(cause.reason)?;
        *logged = Some(Instant::now());
        Some(known.requests)
    }
}

impl RejectionLog {
    pub(crate) fn new() -> Self {
        let throttle = |reason: &DiscardReason| (*reason, LogThrottle::new(LOG_INTERVAL));
        Self(Arc::new(
            DiscardReason::VARIANTS.iter().map(throttle).collect(),
        ))
    }

    fn admit(&self, reason: DiscardReason) -> Option<u64> {
        self.0.get(&reason).expected()?.admit()
    }
}

impl Distributor {
    /// Logs a rejected request, and adds it to the status of its tenant if that is known.
    pub(crate) fn record_rejection(
        &self,
        receiver: Receiver,
        tenant: Option<&TenantId>,
        cause: &Cause,
    ) {
        let (setting, log) = (cause.setting(receiver), &self.rejection_log);
        let (total, suppressed) = match tenant {
            Some(tenant) => (
                self.metrics
                    .for_tenant(tenant)
                    .rejections
                    .add(cause, setting, log),
                None,
            ),
            None => (None, log.admit(cause.reason)),
        };
        let (receiver, reason): (&str, &str) = (receiver.into(), cause.reason.into());
        let (tenant, error) = (tenant.map(TenantId::as_str), cause.message.as_str());
        if total.or(suppressed).is_some() {
            tracing::warn!(
                tenant,
                receiver,
                reason,
                error,
                raise = setting,
                total,
                suppressed,
                "push rejected"
            );
        } else {
            tracing::debug!(tenant, receiver, reason, error, "push rejected");
        }
    }
}

/// Returns the setting that limits the size of a receiver's requests.
fn size_setting(receiver: Receiver) -> &'static str {
    match receiver {
        Receiver::Kafka => "distributor.receivers.kafka.max_record_bytes",
        Receiver::OtlpGrpc => "distributor.receivers.otlp.protocols.grpc.max_recv_msg_size_mib",
        Receiver::OtlpHttp => "distributor.receivers.otlp.protocols.http.max_request_body_size",
        Receiver::Zipkin => "distributor.receivers.zipkin.max_request_body_size",
        Receiver::JaegerGrpc => "distributor.receivers.jaeger.protocols.grpc.max_recv_msg_size_mib",
        Receiver::JaegerThriftHttp => {
            "distributor.receivers.jaeger.protocols.thrift_http.max_request_body_size"
        }
        Receiver::JaegerThriftCompact => {
            "distributor.receivers.jaeger.protocols.thrift_compact.max_packet_size"
        }
        Receiver::JaegerThriftBinary => {
            "distributor.receivers.jaeger.protocols.thrift_binary.max_packet_size"
        }
    }
}
