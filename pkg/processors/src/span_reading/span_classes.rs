//! Finds which spans of a push are requests and which have failed, for the verdict and the pages. No series
//! depends on this.

use api::requests::{ERROR_KEY, GRPC_CODE_KEYS, HTTP_CODE_KEYS, Place, Response, SpanClass};
use hashbrown::HashMap;
use otlp::{AnyValue, Span};
use registry::LaneKey;

use super::{ProcessedPush, resource_values};
use crate::attributes::id_padding::padded;
use crate::attributes::semantic_conventions::names;
use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};

/// The most ancestors of a span that are searched. Spans can form a cycle.
const MAX_DEPTH: usize = 16;

/// The values of `SpanKind` in OTLP.
const UNSPECIFIED: i32 = 0;
const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const CONSUMER: i32 = 5;
/// The bits of `SpanFlags` in OTLP that describe the parent.
const HAS_IS_REMOTE: u32 = 0x100;
const IS_REMOTE: u32 = 0x200;

/// The attributes that classify a span.
#[derive(Debug)]
pub(crate) struct SpanClassifier {
    http_codes: [KeyIndex; 2],
    grpc_codes: [KeyIndex; 2],
    error: KeyIndex,
    /// All keys above.
    response_keys: KeySet,
    /// The operation of a messaging span, under each of its names.
    operations: Vec<KeyIndex>,
    service_name: KeyIndex,
}

/// A span with its class as far as the span alone shows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClassifiedSpan {
    /// Its id and that of its parent, both mixed with the trace id.
    id: u64,
    parent_id: u64,
    class: SpanClass,
    role: Role,
    parent: Parent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Server,
    Consumer,
    Internal,
    Caller,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parent {
    None,
    Remote,
    Local,
    /// Older SDKs set no flags.
    Unknown,
}

impl SpanClassifier {
    pub(crate) fn new(wanted: &mut WantedKeys) -> Self {
        let http_codes = HTTP_CODE_KEYS.map(|key| wanted.want(key));
        let grpc_codes = GRPC_CODE_KEYS.map(|key| wanted.want(key));
        let error = wanted.want(ERROR_KEY);
        let mut response_keys = KeySet::default();
        for key in http_codes.into_iter().chain(grpc_codes).chain([error]) {
            response_keys.add(key.into());
        }
        let operations = names("messaging.operation.type").into_iter();
        Self {
            operations: operations.map(|key| wanted.want(key)).collect(),
            http_codes,
            grpc_codes,
            error,
            response_keys,
            service_name: wanted.want("service.name"),
        }
    }

    /// Classifies a span that has the wanted attributes `keys`.
    #[inline]
    pub(super) fn classify(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        keys: KeySet,
    ) -> ClassifiedSpan {
        let (mut response, is_grpc) = match keys.intersects(self.response_keys) {
            true => self.response(values),
            false => (Response::Other, false),
        };
        let role = match span.kind {
            SERVER => Role::Server,
            CONSUMER => Role::Consumer,
            UNSPECIFIED | INTERNAL => Role::Internal,
            _ => Role::Caller,
        };
        let parent_id = u64::from_le_bytes(padded(span.parent_span_id));
        let parent = match span.flags {
            _ if parent_id == 0 => Parent::None,
            flags if flags & IS_REMOTE != 0 => Parent::Remote,
            flags if flags & HAS_IS_REMOTE != 0 => Parent::Local,
            _ => Parent::Unknown,
        };
        // Below the span of its producer, a receive span stands for a listener that handles one message.
        if role == Role::Consumer
            && matches!(parent, Parent::None | Parent::Local)
            && self.is_receive(values)
        {
            response = response.max(Response::Wait);
        }
        // Some libraries number the spans of each trace from 1.
        let trace = u128::from_be_bytes(padded(span.trace_id));
        let trace = (trace as u64 ^ (trace >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let place = match (role, parent) {
            (Role::Server | Role::Consumer, _) | (Role::Internal, Parent::None) => Place::Request,
            _ => Place::Other,
        };
        ClassifiedSpan {
            id: u64::from_le_bytes(padded(span.span_id)) ^ trace,
            parent_id: parent_id ^ trace,
            class: SpanClass {
                place,
                response,
                is_failed: response.is_failure(span.status_code),
                is_grpc,
            },
            role,
            parent,
        }
    }

    fn is_receive(&self, values: Values<'_, '_>) -> bool {
        let mut operations = self.operations.iter().map(|key| values.in_span(*key));
        operations.any(|it| matches!(it, Some(AnyValue::String(b"receive"))))
    }

    /// Returns the class of a span's response, and whether it has a gRPC code other than `OK`.
    #[inline]
    fn response(&self, values: Values<'_, '_>) -> (Response, bool) {
        let number = |key| match values.in_span(key)? {
            AnyValue::Int(number) => Some(number),
            AnyValue::Double(number) => Some(number as i64),
            // Zipkin's tags are always text.
            AnyValue::String(text) => str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        };
        let http = self.http_codes.into_iter().filter_map(number);
        let grpc = self
            .grpc_codes
            .map(|key| match (number(key), values.in_span(key)) {
                (Some(code), _) => Response::of_grpc(code),
                (None, Some(AnyValue::String(name))) => Response::of_grpc_name(name),
                _ => Response::Other,
            });
        let tag = match values.in_span(self.error) {
            Some(AnyValue::Bool(true) | AnyValue::String(b"true")) => Response::ServerError,
            _ => Response::Other,
        };
        let codes = http.map(Response::of_http).chain(grpc);
        (codes.fold(tag, Response::max), grpc != [Response::Other; 2])
    }
}

impl ClassifiedSpan {
    fn may_have_local_parent(&self) -> bool {
        matches!(self.parent, Parent::Local | Parent::Unknown)
    }

    fn may_be_nested(&self) -> bool {
        matches!(self.role, Role::Server | Role::Consumer) && self.may_have_local_parent()
    }
}

impl ProcessedPush<'_, '_> {
    /// Returns the lane key, the weight and the class of each span that span metrics count.
    pub fn classified_spans(&self) -> impl Iterator<Item = (LaneKey, f64, SpanClass)> {
        let spans = self.span_updates.iter().zip(&self.classified);
        spans.map(|(update, span)| (update.key, update.weight, span.class))
    }

    /// Corrects the places of spans by their ancestors in the push.
    pub fn find_nested_spans(&mut self) {
        // Most pushes of current SDKs have only roots, and spans that say that their parent is remote.
        if !self.classified.iter().any(ClassifiedSpan::may_be_nested) {
            return;
        }
        let mut by_id = HashMap::with_capacity(self.classified.len());
        let spans = self.classified.iter().zip(0_u32..);
        for (span, index) in spans.filter(|(span, _)| span.role != Role::Caller) {
            by_id.insert(span.id, index);
        }
        for index in 0..self.classified.len() {
            if let Some((changed, place)) = self.correction(index, &by_id)
                && let Some(span) = self.classified.get_mut(changed)
            {
                span.class.place = place;
            }
        }
    }

    /// Returns the span that is no request because of the ancestors of a span, with its place.
    #[inline]
    fn correction(&self, own: usize, by_id: &HashMap<u64, u32>) -> Option<(usize, Place)> {
        let first = self.classified.get(own).filter(|it| it.may_be_nested())?;
        let mut span = first;
        for _ in 0..MAX_DEPTH {
            let found = by_id.get(&span.parent_id).map(|index| *index as usize);
            let Some(index) = found.filter(|it| self.service_of(*it) == self.service_of(own))
            else {
                // The parent of a consumer can be the client span of a poll.
                let is_inner = first.role == Role::Server && span.parent == Parent::Local;
                return is_inner.then_some((own, Place::Inner));
            };
            span = self.classified.get(index)?;
            match (span.role, span.parent) {
                // A poll only fetches messages. The work enters with the spans that process them.
                (Role::Consumer, _) if span.class.response == Response::Wait => return None,
                (Role::Server | Role::Consumer, _) => return Some((own, Place::Other)),
                // A root that only wraps requests, such as a loop, is none itself.
                (_, Parent::None) => return Some((index, Place::Other)),
                (_, Parent::Remote) => return None,
                (_, Parent::Local | Parent::Unknown) => {}
            }
        }
        None
    }

    fn service_of(&self, span: usize) -> Option<&[u8]> {
        let (processors, (_, resource)) = (self.processors, self.span_sources.get(span)?);
        let values = Values {
            resource: resource_values(&self.resource_values, processors.wanted.len(), *resource),
            span: &[],
        };
        match values.in_resource(processors.span_metrics.as_ref()?.classifier.service_name)? {
            AnyValue::String(name) => Some(name),
            _ => None,
        }
    }
}
