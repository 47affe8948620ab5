//! Sends pushes to one generator, each alone or in batches as [`PushBatcher`] decides.
//!
//! [`PushBatcher`]: super::push_batcher::PushBatcher

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use encoding::protobuf::put_field_header;
use futures_util::future::join_all;
use http::header::InvalidHeaderValue;
use http::{HeaderMap, Uri};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use model::TenantId;
use node_client::{Call, SendState};
use prost::Message as _;
use proto::cluster;
use server::MemoryReservation;
use server::nodes::PushMetadata;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::push_batcher::{self, Admission, WaitingPush};
use super::{CallFailure, CallOutcome, FailureKind, GeneratorClient, call_outcome};

/// How long a push waits for the call in flight before another one is made for it.
const MAX_BATCHING_DELAY: Duration = Duration::from_millis(100);

/// How long a batch waits for more pushes before it is sent. Concurrent pushes rarely arrive at
/// exactly the same time.
const LINGER: Duration = Duration::from_millis(2);

/// The part of its time for which a push may wait for the congestion window. By default, that is longer than the detection
/// of a silent generator, so the push fails over.
const QUEUE_SHARE: f64 = 0.6;

/// Marks the end of a push that is sent alone when dropped, also if its caller has gone.
struct SinglePush<'a> {
    client: &'a Arc<GeneratorClient>,
    tenant: &'a TenantId,
    _in_flight: MemoryReservation,
}

impl GeneratorClient {
    /// Sends a push and waits for the outcome, at most as long as its metadata says.
    ///
    /// If this is dropped, `send_state` tells whether the generator may have received the push.
    pub(crate) async fn push(
        self: &Arc<Self>,
        mut metadata: PushMetadata,
        request: Bytes,
        send_state: &Arc<SendState>,
    ) -> CallOutcome {
        if request.len() > self.max_message_bytes {
            let reason = "the spans of one generator are above max_send_msg_size";
            return Err(FailureKind::Rejected.because(reason));
        }
        let tenant = metadata.tenant.clone();
        let Ok(in_flight) = self.in_flight.reserve(&tenant, request.len() as u64) else {
            let reason = "too many bytes are in flight to the generator";
            return Err(FailureKind::Overloaded.because(reason));
        };
        let (mut slot, turn) = self.window.enter(&tenant, request.len());
        if let Some(turn) = turn {
            let since = Instant::now();
            // The rest of the time is for the call. A push that expires at the generator wastes its CPU time.
            if timeout(metadata.expires_in.mul_f64(QUEUE_SHARE), turn)
                .await
                .is_err()
            {
                return self.reject_as_too_busy();
            }
            let waited = since.elapsed();
            metadata.sent_at += waited;
            metadata.expires_in = metadata.expires_in.saturating_sub(waited);
        }
        let outcome = match self.batcher.admit(&tenant, request.len()) {
            Admission::SendNow => {
                let _single = SinglePush {
                    client: self,
                    tenant: &tenant,
                    _in_flight: in_flight,
                };
                self.push_alone(&metadata, request, send_state).await
            }
            Admission::Wait => {
                self.push_in_batch(metadata, request, send_state, in_flight)
                    .await
            }
        };
        slot.is_applied = outcome.is_ok();
        if !outcome.as_ref().is_err_and(|it| it.kind.is_silence()) {
            *self.last_response.lock() = Some(Instant::now());
        }
        self.metrics.count_push(&outcome);
        outcome
    }

    async fn push_alone(
        &self,
        metadata: &PushMetadata,
        request: Bytes,
        send_state: &SendState,
    ) -> CallOutcome {
        let message = [request];
        let call = self.call_with_pushes(&self.push_uri, metadata, &message, send_state);
        call_outcome::from_push_message(call.await?)
    }

    async fn call_with_pushes(
        &self,
        uri: &Uri,
        metadata: &PushMetadata,
        pieces: &[Bytes],
        send_state: &SendState,
    ) -> Result<Bytes, CallFailure> {
        let call = Call {
            uri,
            headers: &|| headers(metadata),
            pieces,
            tenant: Some(&metadata.tenant),
            timeout: metadata.expires_in,
            max_body_bytes: self.max_response_bytes,
            send_state,
            on_response: &|headers| self.metrics.record_copy(&metadata.tenant, headers),
        };
        Ok(self.connection.call(&call).await?)
    }

    async fn push_in_batch(
        self: &Arc<Self>,
        metadata: PushMetadata,
        request: Bytes,
        send_state: &Arc<SendState>,
        in_flight: MemoryReservation,
    ) -> CallOutcome {
        let (tenant, max_duration) = (metadata.tenant.clone(), metadata.expires_in);
        let (sender, mut outcome) = oneshot::channel();
        let needs_sender = self.batcher.enqueue(WaitingPush {
            metadata,
            request,
            since: Instant::now(),
            send_state: Arc::clone(send_state),
            outcome: sender,
            _in_flight: in_flight,
        });
        if needs_sender {
            self.spawn_sender(&tenant);
        }
        let deadline = Instant::now() + max_duration;
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            let wait = if send_state.is_in_flight() {
                time_left
            } else {
                time_left.min(MAX_BATCHING_DELAY)
            };
            match timeout(wait, &mut outcome).await {
                Ok(Ok(outcome)) => return outcome,
                // The sender has ended without an outcome.
                Ok(Err(_)) => return Err(send_state.time_out().into()),
                Err(_) if Instant::now() >= deadline => return Err(send_state.time_out().into()),
                Err(_) if !send_state.is_in_flight() && self.batcher.mark_overdue(&tenant) => {
                    self.spawn_sender(&tenant);
                }
                Err(_) => {}
            }
        }
    }

    /// Starts a task that sends the waiting pushes of a tenant, batch by batch, until there are
    /// none. Each push gets its own outcome, so that no caller waits for this task.
    fn spawn_sender(self: &Arc<Self>, tenant: &TenantId) {
        let (client, tenant) = (Arc::clone(self), tenant.clone());
        TokioExecutor::new().execute(async move {
            loop {
                if client.batcher.can_linger(&tenant) {
                    sleep(LINGER).await;
                }
                // Connects before it takes the batch, so that its pushes can still be canceled.
                let connected = client.connection.open().await;
                let batch = client.batcher.take_batch(&tenant);
                let Some(metadata) = push_batcher::batch_metadata(&batch) else {
                    break;
                };
                let outcomes = match connected {
                    Ok(()) => client.push_batch(&metadata, &batch).await,
                    Err(failure) => vec![Err(failure.into()); batch.len()],
                };
                for (push, outcome) in batch.into_iter().zip(outcomes) {
                    // Fails if the caller has gone.
                    let _ = push.outcome.send(outcome);
                }
            }
        });
    }

    /// Sends a batch, and returns one outcome for each push.
    async fn push_batch(&self, metadata: &PushMetadata, batch: &[WaitingPush]) -> Vec<CallOutcome> {
        if batch.len() > 1 {
            // No caller reads this state: `take_batch` has marked each push as in flight.
            let (message, send_state) = (batch_message(batch), SendState::default());
            let call = self.call_with_pushes(&self.batch_uri, metadata, &message, &send_state);
            match call.await {
                // A generator with a lower limit for messages may accept the pushes one by one.
                Err(failure) if failure.kind == FailureKind::Rejected => {}
                response => return call_outcome::from_batch_response(response, batch.len()),
            }
        }
        let each = batch
            .iter()
            .map(|push| self.push_alone(metadata, push.request.clone(), &push.send_state));
        join_all(each).await
    }
}

impl Drop for SinglePush<'_> {
    fn drop(&mut self) {
        // At the end of the process there is no runtime for a sender any more.
        if self.client.batcher.finish_single(self.tenant) && Handle::try_current().is_ok() {
            self.client.spawn_sender(self.tenant);
        }
    }
}

/// Encodes a `Pushes` by hand up to the content of `messages`, which is its last field, so that the
/// requests behind it need not be copied.
fn batch_message(batch: &[WaitingPush]) -> Vec<Bytes> {
    let lengths = batch.iter().map(|push| push.request.len() as u32);
    let head = cluster::Pushes {
        lengths: lengths.collect(),
        messages: Bytes::new(),
    };
    let mut head = head.encode_to_vec();
    let bytes: usize = batch.iter().map(|push| push.request.len()).sum();
    put_field_header(&mut head, 2, bytes);
    let requests = batch.iter().map(|push| push.request.clone());
    [Bytes::from(head)].into_iter().chain(requests).collect()
}

fn headers(metadata: &PushMetadata) -> Result<HeaderMap, InvalidHeaderValue> {
    /// Room for these headers and those that all calls have.
    const CAPACITY: usize = 12;
    let mut headers = HeaderMap::with_capacity(CAPACITY);
    metadata.write(&mut headers)?;
    Ok(headers)
}
