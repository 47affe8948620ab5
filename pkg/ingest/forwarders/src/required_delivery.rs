//! Sends requests to required forwarders, for whose response the client waits.
//!
//! A client that gives up and retries would otherwise make an endpoint get the same spans twice. So
//! each request continues in the background when its client disconnects, and a retry joins the
//! request in flight and gets the same response.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{Shared as SharedFuture, join_all};
use model::TenantId;
use parking_lot::Mutex;
use server::RequestMemory;
use server::client_message::append_message;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::delivered_requests::RequestKey;
use super::endpoint_client::EndpointResponse;
use super::filter::count_spans;
use super::metrics::ForwardResult;
use super::request_chunks::split_into_chunks;
use super::{CLIENT_RETRY_AFTER, Endpoint, ForwardError, Forwarder, Shared};

/// Chunks in flight, by the hash of their bytes and the endpoint's [`bit`](Endpoint::bit).
pub(super) type InFlightChunks =
    Mutex<HashMap<(RequestKey, u64), SharedFuture<oneshot::Receiver<EndpointResponse>>>>;

/// A chunk in flight. Dropping this removes it from [`InFlightChunks`].
struct InFlightChunk {
    shared: Arc<Shared>,
    id: (RequestKey, u64),
}

impl Drop for InFlightChunk {
    fn drop(&mut self) {
        self.shared.in_flight.lock().remove(&self.id);
    }
}

/// A whole request, or a chunk of a long one.
#[derive(Clone, Debug)]
struct Chunk {
    /// The key of the chunk before filtering.
    key: RequestKey,
    /// The filtered request; `None` if no span is left.
    request: Option<Bytes>,
}

impl Shared {
    /// Sends a request to every endpoint of `forwarders` that has not accepted it yet. Returns a
    /// message for the client, which is empty unless some spans were rejected.
    ///
    /// If this is dropped, requests in flight continue in the background.
    ///
    /// # Errors
    ///
    /// [`ForwardError`] if one of the forwarders did not accept the request.
    pub(super) async fn send_required(
        self: &Arc<Self>,
        forwarders: &[&Arc<Forwarder>],
        tenant: &TenantId,
        request: &Bytes,
        memory: &RequestMemory,
    ) -> Result<String, ForwardError> {
        let chunks: Vec<_> = split_into_chunks(request)
            .into_iter()
            .map(|chunk| (self.hasher.key(tenant, &chunk), chunk))
            .collect();
        let sends = forwarders.iter().flat_map(|forwarder| {
            let filtered = chunks.iter().map(|(key, chunk)| Chunk {
                key: *key,
                request: forwarder.apply_filter(chunk),
            });
            let filtered: Vec<_> = filtered.collect();
            let endpoints = forwarder.endpoints.iter();
            endpoints.map(move |endpoint| {
                self.send_chunks(forwarder, endpoint, tenant, filtered.clone(), memory)
            })
        });
        let mut message = String::new();
        let mut rejected = None;
        for result in join_all(sends).await {
            match result {
                Ok(text) => append_message(&mut message, &text),
                // A retryable error of another endpoint takes precedence over this permanent one.
                Err(error @ ForwardError::Rejected { .. }) => rejected = Some(error),
                Err(error) => return Err(error),
            }
        }
        rejected.map_or(Ok(message), Err)
    }

    /// Sends all chunks of a request to an endpoint.
    ///
    /// This is an error only if the endpoint rejects all of them. Otherwise the returned message
    /// tells the client how many spans were rejected.
    async fn send_chunks(
        self: &Arc<Self>,
        forwarder: &Arc<Forwarder>,
        endpoint: &Arc<Endpoint>,
        tenant: &TenantId,
        chunks: Vec<Chunk>,
        memory: &RequestMemory,
    ) -> Result<String, ForwardError> {
        let sends = chunks
            .iter()
            .map(|chunk| self.send_chunk(forwarder, endpoint, tenant, chunk, memory));
        let responses = join_all(sends).await;
        let name = || forwarder.name.clone();
        // One retryable chunk fails the whole request. The client's retry skips the accepted chunks.
        for response in &responses {
            if let EndpointResponse::Retry { delay, reason } = response {
                // With a delay of zero, a client may retry without any pause.
                let delay = delay.filter(|delay| !delay.is_zero());
                return Err(ForwardError::Unavailable {
                    forwarder: name(),
                    reason: reason.clone(),
                    retry_after: delay.unwrap_or(CLIENT_RETRY_AFTER),
                });
            }
        }
        let is_rejected =
            |response: &EndpointResponse| matches!(response, EndpointResponse::Rejected { .. });
        let are_all_rejected = responses.iter().all(is_rejected);
        let (mut rejected_spans, mut last_reason) = (0, String::new());
        for (chunk, response) in chunks.iter().zip(responses) {
            match response {
                EndpointResponse::Accepted | EndpointResponse::Retry { .. } => {}
                EndpointResponse::Partial { rejected, reason } => {
                    rejected_spans += rejected;
                    last_reason = reason;
                }
                EndpointResponse::Rejected { reason } if are_all_rejected => {
                    return Err(ForwardError::Rejected {
                        forwarder: name(),
                        reason,
                    });
                }
                EndpointResponse::Rejected { reason } => {
                    let rejected = chunk.request.as_deref().map_or(0, count_spans);
                    forwarder.metrics.count_lost_spans(rejected);
                    rejected_spans += rejected;
                    last_reason = reason;
                }
            }
        }
        Ok(match rejected_spans {
            0 => String::new(),
            _ => format!(
                "forwarder {} rejected {rejected_spans} spans: {last_reason}",
                forwarder.name
            ),
        })
    }

    /// Sends a chunk to an endpoint, unless the endpoint has accepted it already.
    ///
    /// If the same chunk is in flight for an earlier attempt of the client, this waits for the
    /// response to that one.
    async fn send_chunk(
        self: &Arc<Self>,
        forwarder: &Arc<Forwarder>,
        endpoint: &Arc<Endpoint>,
        tenant: &TenantId,
        chunk: &Chunk,
        memory: &RequestMemory,
    ) -> EndpointResponse {
        let metrics = &forwarder.metrics;
        let Some(request) = &chunk.request else {
            metrics.count_request(ForwardResult::Filtered);
            return EndpointResponse::Accepted;
        };
        let id = (chunk.key, endpoint.bit);
        let (response, is_repeated) = {
            // Held for the look-up in `delivered` as well: a chunk that has just been accepted is
            // in there before it leaves this map.
            let mut in_flight = self.in_flight.lock();
            let delivered_to = || self.delivered.lock().endpoints(chunk.key, Instant::now());
            match in_flight.get(&id) {
                Some(response) => (response.clone(), true),
                None if delivered_to() & endpoint.bit != 0 => {
                    metrics.count_request(ForwardResult::Repeated);
                    return EndpointResponse::Accepted;
                }
                None => {
                    let (sender, response) = oneshot::channel();
                    let response = response.shared();
                    in_flight.insert(id, response.clone());
                    let shared = Arc::clone(self);
                    let in_flight_chunk = InFlightChunk { shared, id };
                    let (forwarder, endpoint) = (Arc::clone(forwarder), Arc::clone(endpoint));
                    let (tenant, request, memory) =
                        (tenant.clone(), request.clone(), memory.clone());
                    self.tasks.spawn("required-forwarder", async move {
                        // The request can outlive its client, and must count against the memory limit
                        // until it ends.
                        let _memory = memory;
                        let response = in_flight_chunk
                            .send(&forwarder, &endpoint, &tenant, request)
                            .await;
                        // The entry is removed first, so that a quick retry does not get this failure
                        // again.
                        drop(in_flight_chunk);
                        // Fails if the client has disconnected.
                        let _ = sender.send(response);
                    });
                    (response, false)
                }
            }
        };
        let response = response.await;
        let aborted = |_| EndpointResponse::missing("the request was aborted");
        let response = response.unwrap_or_else(aborted);
        if is_repeated && response.is_accepted() {
            metrics.count_request(ForwardResult::Repeated);
        }
        response
    }
}

impl InFlightChunk {
    /// Sends the chunk, and records it if the endpoint has accepted it.
    async fn send(
        &self,
        forwarder: &Forwarder,
        endpoint: &Endpoint,
        tenant: &TenantId,
        request: Bytes,
    ) -> EndpointResponse {
        let metrics = &forwarder.metrics;
        let response = endpoint.client.send(tenant, request).await;
        match &response {
            EndpointResponse::Accepted => metrics.count_request(ForwardResult::Taken),
            EndpointResponse::Partial { rejected, .. } => {
                metrics.count_lost_request(ForwardResult::Partial, *rejected);
            }
            EndpointResponse::Retry { reason, .. } => {
                metrics.count_request(ForwardResult::Unavailable);
                forwarder.warn(endpoint, tenant, reason, "clients are told to retry");
            }
            EndpointResponse::Rejected { reason } => {
                metrics.count_request(ForwardResult::Refused);
                forwarder.warn(endpoint, tenant, reason, "the request is rejected");
            }
        }
        if response.is_accepted() {
            let (key, endpoint_bit) = self.id;
            let mut delivered = self.shared.delivered.lock();
            delivered.record(key, endpoint_bit, Instant::now());
        }
        response
    }
}
