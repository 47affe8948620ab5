//! The steps that all receivers share: reserve memory, read the request, wait for CPU time, decode, push and count.

use std::time::Instant;

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http::request::Parts;
use model::{Push, PushOutcome, TenantId};
use server::body_reader::content_length;
use server::client_message::append_message;
use server::grpc::MessageBody;
use server::memory_budget::INITIAL_RESERVATION_BYTES;
use server::{Admitted, BodyError, Datagram, RequestMemory, TenantError, read_held_body};
use telemetry::Expected as _;
use tonic::Code;

use super::{BodyLimits, conversion_error, convert_request};
use crate::Distributor;
use crate::conversion::ConversionError;
use crate::error::ReceiveError;
use crate::metrics::{PushResult, Receiver};
use crate::rejections::Cause;
use crate::shared_requests::{SharedRequest, budget_id};

/// The header, or gRPC metadata key, with which a client asks for no metrics from its spans. Its
/// value does not matter, as in Tempo.
const NO_GENERATE_METRICS: &str = "no-generate-metrics";

/// A request whose body has not been read.
pub(super) struct Incoming {
    admitted: Result<Admitted, TenantError>,
    skip_metrics: bool,
    /// Kept until the push ends. Reading the body reserves more if it needs more.
    memory: RequestMemory,
    body: UnreadBody,
}

/// The format of a request's body.
pub(super) enum Format {
    Otlp,
    OtlpJson,
    /// Another format, with its name for errors.
    Converted(&'static str, Box<Convert>),
}

/// Converts a body to an OTLP request. It also gets the names of the attributes that name tenants, if they apply.
type Convert = dyn FnOnce(&[u8], &[String]) -> Result<Vec<u8>, ConversionError> + Send;

enum UnreadBody {
    Http(HeaderMap, Body, BodyLimits),
    Grpc(MessageBody<Body>),
    Datagram(Datagram),
}

impl Incoming {
    pub(super) fn http(mut parts: Parts, body: Body, limits: BodyLimits) -> Self {
        Self {
            admitted: Admitted::take(&mut parts.extensions),
            skip_metrics: parts.headers.contains_key(NO_GENERATE_METRICS),
            memory: RequestMemory::of(&parts.extensions),
            body: UnreadBody::Http(parts.headers, body, limits),
        }
    }

    pub(super) fn grpc(mut parts: Parts, body: MessageBody<Body>) -> Self {
        Self {
            admitted: Admitted::take(&mut parts.extensions),
            skip_metrics: parts.headers.contains_key(NO_GENERATE_METRICS),
            memory: parts.extensions.remove().unwrap_or_default(),
            body: UnreadBody::Grpc(body),
        }
    }

    pub(super) fn datagram(admitted: Result<Admitted, TenantError>, datagram: Datagram) -> Self {
        Self {
            admitted,
            skip_metrics: false,
            memory: RequestMemory::default(),
            body: UnreadBody::Datagram(datagram),
        }
    }
}

impl Distributor {
    /// Pushes the spans of a request, counts it by its result and duration, and records it if it was rejected.
    ///
    /// Not cancel-safe, as [`push`](Self::push).
    pub(super) async fn receive(
        &self,
        receiver: Receiver,
        incoming: Incoming,
        format: Result<Format, ReceiveError>,
    ) -> Result<PushOutcome, ReceiveError> {
        let started = Instant::now();
        let admitted = incoming.admitted.as_ref().ok();
        let tenant = admitted.and_then(Admitted::tenant).cloned();
        let result = self.read_and_push(receiver, incoming, format).await;
        let label = match &result {
            Ok(outcome) => PushResult::of(outcome),
            // Each part is recorded for its own tenant.
            Err(error @ ReceiveError::Part { .. }) => PushResult::Rejected(error.discard_reason()),
            Err(error) => {
                self.record_rejection(receiver, tenant.as_ref(), &Cause::of(error));
                PushResult::Rejected(error.discard_reason())
            }
        };
        self.metrics.count_push(receiver, label, started.elapsed());
        result
    }

    async fn read_and_push(
        &self,
        receiver: Receiver,
        incoming: Incoming,
        format: Result<Format, ReceiveError>,
    ) -> Result<PushOutcome, ReceiveError> {
        let (admitted, format) = (incoming.admitted?, format?);
        let (skip_metrics, memory) = (incoming.skip_metrics, incoming.memory);
        let (tenant, shared) = match admitted {
            Admitted::Tenant(tenant) => (tenant, None),
            Admitted::Shared(client) => {
                let shared = self.shared_requests.as_ref().expected();
                let shared = shared.ok_or(TenantError::Missing)?;
                (budget_id(&client), Some((shared, client)))
            }
        };
        let body = self.read(&tenant, incoming.body, &memory).await?;
        let (request, warning) = match format {
            Format::Otlp => (body, None),
            Format::OtlpJson => {
                let to_error = |source| ReceiveError::MalformedJson { source };
                let converted =
                    convert_request(body, &memory, otlp::json::to_protobuf, to_error).await?;
                let warning = converted.first_error.map(|error| error.to_string());
                (converted.request.into(), warning)
            }
            Format::Converted(name, convert) => {
                let attributes = shared.as_ref().map(|(it, _)| it.attributes().clone());
                let convert = move |body: &[u8]| {
                    convert(body, attributes.as_ref().map_or(&[], |it| it.names()))
                };
                let converted = convert_request(body, &memory, convert, conversion_error(name));
                (converted.await?.into(), None)
            }
        };
        let mut outcome = match shared {
            None => {
                let push = Push {
                    tenant,
                    request,
                    skip_metrics,
                };
                self.push_from(receiver, push, memory).await?
            }
            Some((shared, client)) => {
                let request = SharedRequest {
                    receiver,
                    client,
                    request,
                    skip_metrics,
                    memory,
                };
                // Boxed, so that the future of every other request stays small.
                Box::pin(self.push_shared(shared, request)).await?
            }
        };
        if let Some(warning) = warning {
            append_message(&mut outcome.message, &warning);
        }
        Ok(outcome)
    }

    /// Reserves memory for a body, reads it, and waits for CPU time.
    ///
    /// Without memory, reading a stream discards it and then returns the error.
    async fn read(
        &self,
        tenant: &TenantId,
        body: UnreadBody,
        memory: &RequestMemory,
    ) -> Result<Bytes, ReceiveError> {
        let body = match body {
            UnreadBody::Http(headers, body, limits) => {
                let (max, timeout) = (limits.max_bytes, limits.read_timeout);
                let expected = content_length(&headers).unwrap_or(INITIAL_RESERVATION_BYTES);
                let _ = self.reserve_memory(tenant, expected.min(max), memory);
                read_held_body(&headers, body, max, timeout, memory).await?
            }
            UnreadBody::Grpc(body) => {
                let _ = self.reserve_memory(tenant, INITIAL_RESERVATION_BYTES, memory);
                let message = body.only_message().await;
                message.map_err(|status| match memory.rejection() {
                    Some(overloaded) if status.code() == Code::Unavailable => {
                        ReceiveError::Body(overloaded.into())
                    }
                    _ => ReceiveError::Call(Box::new(status)),
                })?
            }
            UnreadBody::Datagram(Datagram::TooLarge { limit }) => {
                return Err(BodyError::TooLarge { limit }.into());
            }
            // It does not wait, because the socket's buffer would overflow meanwhile.
            UnreadBody::Datagram(Datagram::Whole(bytes)) => {
                let reserved = self.reserve_memory(tenant, bytes.len(), memory);
                reserved.map_err(BodyError::from)?;
                return Ok(bytes);
            }
        };
        memory.wait_for_cpu().await.map_err(BodyError::from)?;
        Ok(body)
    }
}
