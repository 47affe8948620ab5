//! The common part of the gRPC receivers: a unary call whose message has spans.

use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use http::request::Parts;
use model::{Push, PushOutcome, TenantId};
use server::RequestMemory;
use server::grpc::{MessageBody, unary_response};
use server::memory_budget::INITIAL_RESERVATION_BYTES;
use tonic::body::Body as GrpcBody;
use tonic::{Code, Status};

use super::skip_metrics;
use crate::Distributor;
use crate::error::{DiscardReason, ReceiveError};
use crate::metrics::{PushResult, Receiver};
use crate::rejections::Cause;

/// A call that was not accepted.
pub(super) struct Rejection {
    tenant: Option<TenantId>,
    cause: Cause,
    /// The response for the client.
    status: Status,
}

impl Distributor {
    /// Reads the message of a call, converts it with `to_otlp`, and pushes its spans.
    pub(super) async fn receive_call<F: Future<Output = Result<Bytes, ReceiveError>>>(
        &self,
        receiver: Receiver,
        parts: Parts,
        body: MessageBody<Body>,
        to_otlp: impl FnOnce(Bytes, RequestMemory) -> F,
    ) -> Result<PushOutcome, Box<Rejection>> {
        // Before the body is read, so that calls without a valid tenant id cost little.
        let tenant = self.tenancy.tenant(&parts.headers);
        let tenant = tenant.map_err(|error| Rejection::of_error(None, &error.into()))?;
        let skip_metrics = skip_metrics(&parts.headers);
        // Kept until the push ends. Reading the body reserves more if it needs more.
        let memory: RequestMemory = parts.extensions.get().cloned().unwrap_or_default();
        drop(parts);
        // An error is ignored here: without memory, reading discards the message and returns the
        // error.
        let _ = self.reserve_memory(&tenant, INITIAL_RESERVATION_BYTES, &memory);
        let message = body.only_message().await;
        let reject = |error: ReceiveError| Rejection::of_error(Some(&tenant), &error);
        let message = message.map_err(|status| match memory.rejection() {
            Some(overloaded) if status.code() == Code::Unavailable => {
                reject(ReceiveError::Body(overloaded.into()))
            }
            _ => Rejection::of_status(&tenant, status),
        })?;
        let permitted = memory.wait_for_cpu().await;
        permitted.map_err(|error| reject(ReceiveError::Body(error.into())))?;
        let push = Push {
            request: to_otlp(message, memory.clone()).await.map_err(reject)?,
            tenant: tenant.clone(),
            skip_metrics,
        };
        let pushed = self.push_from(receiver, push, memory).await;
        pushed.map_err(reject)
    }

    /// Counts a call by its result and duration, and returns its response. `encode` makes the
    /// message of that.
    pub(super) fn finish_call(
        &self,
        receiver: Receiver,
        result: Result<PushOutcome, Box<Rejection>>,
        started: Instant,
        encode: fn(PushOutcome) -> Vec<u8>,
    ) -> Response<GrpcBody> {
        let (label, response) = match result {
            Ok(outcome) => (PushResult::of(&outcome), unary_response(&encode(outcome))),
            Err(rejection) => {
                let Rejection {
                    tenant,
                    cause,
                    status,
                } = *rejection;
                self.record_rejection(receiver, tenant.as_ref(), &cause);
                (PushResult::Rejected(cause.reason), status.into_http())
            }
        };
        self.metrics.count_push(receiver, label, started.elapsed());
        response
    }
}

impl Rejection {
    fn of_error(tenant: Option<&TenantId>, error: &ReceiveError) -> Box<Self> {
        Box::new(Self {
            tenant: tenant.cloned(),
            cause: Cause::of(error),
            status: error.failure().to_grpc(),
        })
    }

    /// Converts the status of a message that could not be read.
    fn of_status(tenant: &TenantId, status: Status) -> Box<Self> {
        let reason = match status.code() {
            Code::ResourceExhausted => DiscardReason::TooLarge,
            Code::Unavailable => DiscardReason::Overloaded,
            Code::InvalidArgument | Code::Internal => DiscardReason::Malformed,
            // The client disconnected, or took too long.
            _ => DiscardReason::Cancelled,
        };
        Box::new(Self {
            tenant: Some(tenant.clone()),
            cause: Cause::new(reason, status.message().to_owned()),
            status,
        })
    }
}
