//! The distributor: takes spans from receivers, and sends them to generators and forwarders.

mod records;

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use forwarders::{Forwarders, without_undecodable_spans};
use futures_util::future::BoxFuture;
use model::{Push, PushError, PushOutcome, PushSpans, TenantId};
use otlp::truncate_attributes::truncate_attributes;
use otlp::validate::{self, Checked, RejectedSpans, SpanRejection};
use overrides::{Processor, TenantConfig};
use server::client_message::append_message;
use server::{Overloaded, RequestMemory, leave_connection_task};
use strum::VariantArray;

use crate::error::{DiscardReason, ReceiveError};
use crate::limits::Limits;
use crate::metrics::{DistributorMetrics, Receiver, TenantMetrics};
use crate::rejections::RejectionLog;
use crate::shared_requests::SharedRequests;
use crate::usage::UsageTracker;

/// Validates the spans of a request, checks the limits of its tenant, and sends them to generators.
///
/// Its only state are metrics and rate limits. Clones share them.
#[derive(Clone, Debug)]
pub struct Distributor {
    generators: Arc<dyn Generators>,
    pub(crate) metrics: DistributorMetrics,
    pub(crate) rejection_log: RejectionLog,
    usage: UsageTracker,
    forwarders: Forwarders,
    pub(crate) limits: Limits,
    /// `None` if only headers name tenants.
    pub(crate) shared_requests: Option<Arc<SharedRequests>>,
}

/// A push that is counted as received, and is within its tenant's rate.
pub(crate) struct AcceptedPush {
    /// The push without its invalid spans.
    push: Push,
    config: Arc<TenantConfig>,
    longest_attribute: usize,
    /// The response so far.
    outcome: PushOutcome,
    pending: PendingSpans,
}

/// The generators: that of this process, or those of the cluster.
///
/// This is a trait object and not a type parameter, because the code of a generic push would be
/// compiled in the crate that names the type, which the `quick` profile does not optimize.
trait Generators: Send + Sync {
    fn push(&self, push: Push) -> BoxFuture<'_, Result<PushOutcome, PushError>>;
}

impl<P: PushSpans> Generators for P {
    fn push(&self, push: Push) -> BoxFuture<'_, Result<PushOutcome, PushError>> {
        Box::pin(PushSpans::push(self, push))
    }
}

impl fmt::Debug for dyn Generators {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Generators")
    }
}

impl Distributor {
    /// Makes a distributor that sends spans to `pusher`.
    pub fn new(pusher: impl PushSpans, metrics: DistributorMetrics, limits: Limits) -> Self {
        Self {
            generators: Arc::new(pusher),
            metrics,
            rejection_log: RejectionLog::new(),
            usage: UsageTracker::default(),
            forwarders: Forwarders::default(),
            limits,
            shared_requests: None,
        }
    }

    /// Also attributes received bytes and spans to labels. Default: no attribution.
    pub fn with_usage(self, usage: UsageTracker) -> Self {
        Self { usage, ..self }
    }

    /// Also sends spans to forwarders. Default: no forwarders.
    pub fn with_forwarders(self, forwarders: Forwarders) -> Self {
        Self { forwarders, ..self }
    }

    /// Also takes requests whose resources name their tenants. Default: none.
    pub fn with_shared_requests(self, shared: Option<SharedRequests>) -> Self {
        Self {
            shared_requests: shared.map(Arc::new),
            ..self
        }
    }

    /// Removes a deleted or idle tenant: its attributed usage, its requests in forwarders' queues,
    /// and its metrics. Returns whether the metrics are gone, which they are not while a push is in
    /// flight.
    pub fn forget(&self, tenant: &TenantId) -> bool {
        self.usage.forget(tenant);
        self.forwarders.forget(tenant);
        self.metrics.forget(tenant)
    }

    /// Reserves `bytes` bytes of memory for a request before its body is read. `memory` has to be
    /// kept until the push ends.
    ///
    /// # Errors
    ///
    /// [`Overloaded`], for which clients retry. Reading the body then fails with the same error.
    pub(crate) fn reserve_memory(
        &self,
        tenant: &TenantId,
        bytes: usize,
        memory: &RequestMemory,
    ) -> Result<(), Overloaded> {
        memory.reserve(self.limits.budget(), tenant, bytes)
    }

    /// Sends the spans of an OTLP request in protobuf to generators.
    ///
    /// Spans with invalid ids are left out. The outcome reports them, together with the spans that
    /// the generator rejects.
    ///
    /// Not cancel-safe: the spans of a dropped push may have been applied all the same. They are
    /// counted as rejected, so that every span is counted once. Requests to required forwarders go
    /// on after that, and keep `memory`.
    ///
    /// # Errors
    ///
    /// [`ReceiveError::Malformed`], [`ReceiveError::Limit`], [`ReceiveError::Forward`] or
    /// [`ReceiveError::Push`]. No span was applied then, except with [`PushError::Incomplete`].
    pub async fn push(
        &self,
        tenant: TenantId,
        request: Bytes,
        skip_metrics: bool,
        memory: RequestMemory,
    ) -> Result<PushOutcome, ReceiveError> {
        let checked = check(&request)?;
        let push = Push {
            tenant,
            request,
            skip_metrics,
        };
        self.deliver(self.accept(push, checked)?, memory).await
    }

    /// Pushes like [`push`](Self::push), and counts the spans in the metrics of the receiver.
    ///
    /// # Errors
    ///
    /// As [`push`](Self::push).
    pub(crate) async fn push_from(
        &self,
        receiver: Receiver,
        push: Push,
        memory: RequestMemory,
    ) -> Result<PushOutcome, ReceiveError> {
        let checked = check(&push.request)?;
        let spans = checked.spans;
        let result = match self.accept(push, checked) {
            Ok(accepted) => self.deliver(accepted, memory).await,
            Err(error) => Err(error),
        };
        self.count_spans(receiver, spans, &result);
        result
    }

    /// Counts the spans of a push in the metrics of its receiver.
    pub(crate) fn count_spans(
        &self,
        receiver: Receiver,
        spans: u64,
        result: &Result<PushOutcome, ReceiveError>,
    ) {
        let rejected = match result {
            Ok(outcome) => outcome.rejected_spans.min(spans),
            Err(_) => spans,
        };
        self.metrics
            .count_receiver_spans(receiver, spans - rejected, rejected);
    }

    /// Counts a push as received, and applies its tenant's rate limit.
    ///
    /// # Errors
    ///
    /// [`ReceiveError::Limit`].
    pub(crate) fn accept(
        &self,
        push: Push,
        checked: Checked,
    ) -> Result<AcceptedPush, ReceiveError> {
        let Push {
            tenant, request, ..
        } = push;
        let metrics = self.metrics.for_tenant(&tenant);
        metrics.received(checked.spans, request.len());
        self.usage.received(&tenant, &request);
        for reason in SpanRejection::VARIANTS {
            metrics.rejected((*reason).into(), checked.rejected.count(*reason));
        }
        let rejected = checked.rejected.total();
        let outcome = PushOutcome {
            spans: checked.spans,
            rejected_spans: rejected,
            message: describe_rejections(checked.rejected),
        };
        let spans = checked.spans.saturating_sub(rejected);
        let mut pending = PendingSpans { metrics, spans };
        let config = self.limits.tenant_config(&tenant);
        if spans > 0 {
            let bytes = request.len() as u64;
            self.limits
                .admit(&tenant, &config.ingestion, bytes, Instant::now())
                .map_err(|error| pending.reject(error.into()))?;
        }
        Ok(AcceptedPush {
            push: Push {
                tenant,
                request: checked.rewritten.map_or(request, Bytes::from),
                skip_metrics: push.skip_metrics,
            },
            config,
            longest_attribute: checked.longest_attribute,
            outcome,
            pending,
        })
    }

    /// Sends a push to forwarders and generators. Not cancel-safe, as [`push`](Self::push).
    ///
    /// # Errors
    ///
    /// [`ReceiveError::Forward`] or [`ReceiveError::Push`].
    pub(crate) async fn deliver(
        &self,
        accepted: AcceptedPush,
        memory: RequestMemory,
    ) -> Result<PushOutcome, ReceiveError> {
        let AcceptedPush {
            push,
            config,
            longest_attribute,
            mut outcome,
            mut pending,
        } = accepted;
        if pending.spans == 0 {
            return Ok(outcome);
        }
        let (tenant, request) = (push.tenant, push.request);
        // Before the generators: if a required forwarder fails, the client sends the request again,
        // and no span of it must have been counted yet.
        let forwarded = self.forwarders.send_required(&tenant, &request, &memory);
        let message = forwarded
            .await
            .map_err(|error| pending.reject(error.into()))?;
        append_message(&mut outcome.message, &message);
        // Only generators get truncated attributes. Forwarders get them unchanged.
        let mut truncated = None;
        let longest = self.limits.max_attribute_bytes(&config.ingestion);
        if longest_attribute > longest
            // An error is ignored here: the generator reports it when it reads the spans.
            && let Ok(Some(shorter)) = truncate_attributes(&request, longest)
        {
            pending.metrics.truncated(shorter.attributes);
            truncated = Some(shorter.request.into());
        }
        let push = Push {
            tenant: tenant.clone(),
            request: truncated.unwrap_or_else(|| request.clone()),
            skip_metrics: push.skip_metrics,
        };
        if config.processors.contains(Processor::LocalBlocks) {
            // A generator in this process writes the spans to disk, which can block.
            leave_connection_task().await;
        }
        let mut result = self.generators.push(push.clone()).await;
        // After other errors, the same bytes have to come again. Generators would not recognize changed ones.
        if let Err(
            PushError::Malformed { .. }
            | PushError::Incomplete {
                is_rest_malformed: true,
                ..
            },
        ) = result
        {
            // A generator rejects a whole request for one resource that it cannot decode. So the
            // rest is sent again without the undecodable spans, if there are any others.
            let (request, undecodable) = without_undecodable_spans(&push.request);
            if (1..pending.spans).contains(&undecodable) {
                pending.count_rejected(DiscardReason::Malformed, undecodable);
                outcome.rejected_spans += undecodable;
                let message = format!("rejected spans: {undecodable} that cannot be decoded");
                append_message(&mut outcome.message, &message);
                result = self.generators.push(Push { request, ..push }).await;
            }
        }
        let applied = result.map_err(|error| pending.reject(error.into()))?;
        pending.count_pushed(pending.spans);
        // After the generators, so that optional forwarders get no request that the client has to send
        // again.
        self.forwarders.enqueue(&tenant, &request);
        outcome.rejected_spans += applied.rejected_spans;
        append_message(&mut outcome.message, &applied.message);
        Ok(outcome)
    }
}

impl AcceptedPush {
    /// Returns whether the push counts towards its tenant's rate. One without valid spans does not.
    pub(crate) fn is_charged(&self) -> bool {
        self.pending.spans > 0
    }

    /// Counts the spans as rejected, and returns the error.
    pub(crate) fn reject(&mut self, error: ReceiveError) -> ReceiveError {
        self.pending.reject(error)
    }
}

/// Spans of a push that are not counted yet. If this guard is dropped, for example because the
/// client disconnects, they count as rejected with the reason `cancelled`.
struct PendingSpans {
    metrics: Arc<TenantMetrics>,
    spans: u64,
}

impl PendingSpans {
    fn count_pushed(&mut self, spans: u64) {
        let spans = self.take(spans);
        self.metrics.pushed(spans);
    }

    fn count_rejected(&mut self, reason: DiscardReason, spans: u64) {
        let spans = self.take(spans);
        self.metrics.rejected(reason, spans);
    }

    /// Counts all pending spans of a push that has failed, and returns its error.
    fn reject(&mut self, error: ReceiveError) -> ReceiveError {
        if let ReceiveError::Push(PushError::Incomplete {
            applied_spans,
            unanswered_spans,
            ..
        }) = error
        {
            self.count_pushed(applied_spans);
            self.count_rejected(DiscardReason::Unanswered, unanswered_spans);
        }
        self.count_rejected(error.discard_reason(), self.spans);
        error
    }

    /// Subtracts up to `spans` from the pending count; returns the number subtracted.
    fn take(&mut self, spans: u64) -> u64 {
        let taken = spans.min(self.spans);
        self.spans -= taken;
        taken
    }
}

impl Drop for PendingSpans {
    fn drop(&mut self) {
        self.metrics.rejected(DiscardReason::Cancelled, self.spans);
    }
}

/// Validates the spans of a request.
pub(crate) fn check(request: &[u8]) -> Result<Checked, ReceiveError> {
    prefetch(request);
    validate::check(request).map_err(|source| ReceiveError::Malformed { source })
}

/// Loads a request into the cache. The processor predicts reads in order, but not the jumps from span to span.
fn prefetch(request: &[u8]) {
    /// More would push the start out of the cache again.
    const MAX_LINES: usize = (512 << 10) / 64;
    let (lines, _) = request.as_chunks::<64>();
    std::hint::black_box(
        lines
            .iter()
            .take(MAX_LINES)
            .fold(0, |sum, [first, ..]| sum ^ first),
    );
}

/// Returns a sentence for the client about rejected spans; empty if there are none.
fn describe_rejections(rejected: RejectedSpans) -> String {
    if rejected.total() == 0 {
        return String::new();
    }
    let problems: Vec<_> = SpanRejection::VARIANTS
        .iter()
        .filter(|reason| rejected.count(**reason) > 0)
        .map(|reason| {
            format!(
                "{} with {}",
                rejected.count(*reason),
                describe_problem(*reason)
            )
        })
        .collect();
    format!("rejected spans: {}", problems.join(", "))
}

fn describe_problem(reason: SpanRejection) -> &'static str {
    match reason {
        SpanRejection::InvalidTraceId => "a trace id that is not 16 bytes or is all zero",
        SpanRejection::InvalidSpanId => "a span id that is not 8 bytes or is all zero",
        SpanRejection::MalformedSpan => "content that cannot be read",
    }
}

#[cfg(test)]
mod tests;
