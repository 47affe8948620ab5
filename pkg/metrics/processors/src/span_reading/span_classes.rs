//! Finds which spans of a push are requests and which have failed, for the processor `requests`, the verdict and
//! the pages.

use api::requests::{Place, Response, SpanClass};
use hashbrown::HashMap;
use otlp::{AnyValue, Span};
use registry::LaneKey;

use super::ProcessedPush;
use crate::attributes::id_padding::padded;
use crate::attributes::semantic_conventions::names;
use crate::attributes::{KeyIndex, Values, WantedKeys};
use crate::span_fields::{Parent, kind};
use crate::span_status::SpanStatus;

/// The most ancestors of a span that are searched. Spans can form a cycle.
pub(super) const MAX_DEPTH: usize = 16;

/// The attributes that classify a span.
#[derive(Debug)]
pub(crate) struct SpanClassifier {
    /// The operation of a messaging span, under each of its names.
    operations: Vec<KeyIndex>,
    service_name: KeyIndex,
}

/// A span with its class as far as the span alone shows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClassifiedSpan {
    /// Its id and that of its parent, both mixed with the trace id.
    pub(super) id: u64,
    pub(super) parent_id: u64,
    pub(crate) class: SpanClass,
    pub(super) role: Role,
    /// `None` for a root span.
    pub(super) parent: Option<Parent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Server,
    Consumer,
    Internal,
    Caller,
}

impl SpanClassifier {
    pub(crate) fn new(wanted: &mut WantedKeys) -> Self {
        let operations = names("messaging.operation.type").into_iter();
        Self {
            operations: operations.map(|key| wanted.want(key)).collect(),
            service_name: wanted.want("service.name"),
        }
    }

    /// Classifies a span without regard to its ancestors.
    // With `requests` as a second caller, the compiler would make it a call for all tenants.
    #[inline(always)]
    pub(crate) fn classify(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        status: SpanStatus,
    ) -> ClassifiedSpan {
        let mut response = status.response;
        let role = match span.kind {
            kind::SERVER => Role::Server,
            kind::CONSUMER => Role::Consumer,
            kind::UNSPECIFIED | kind::INTERNAL => Role::Internal,
            _ => Role::Caller,
        };
        let parent_id = u64::from_le_bytes(padded(span.parent_span_id));
        let parent = (parent_id != 0).then(|| Parent::declared_by(span));
        // Below the span of its producer, a receive span stands for a listener that handles one message.
        if role == Role::Consumer
            && matches!(parent, None | Some(Parent::Local))
            && self.is_receive(values)
        {
            response = response.max(Response::Wait);
        }
        // Some libraries number the spans of each trace from 1.
        let trace = u128::from_be_bytes(padded(span.trace_id));
        let trace = (trace as u64 ^ (trace >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let place = match (role, parent) {
            (Role::Server | Role::Consumer, _) | (Role::Internal, None) => Place::Request,
            _ => Place::Other,
        };
        ClassifiedSpan {
            id: u64::from_le_bytes(padded(span.span_id)) ^ trace,
            parent_id: parent_id ^ trace,
            class: SpanClass {
                place,
                response,
                is_failed: status.is_failed_request(),
                is_grpc: status.is_grpc,
            },
            role,
            parent,
        }
    }

    /// Returns the name of a resource's service.
    pub(super) fn service<'a>(&self, values: Values<'_, 'a>) -> Option<&'a [u8]> {
        match values.in_resource(self.service_name)? {
            AnyValue::String(name) => Some(name),
            _ => None,
        }
    }

    fn is_receive(&self, values: Values<'_, '_>) -> bool {
        let mut operations = self.operations.iter().map(|key| values.in_span(*key));
        operations.any(|it| matches!(it, Some(AnyValue::String(b"receive"))))
    }
}

impl ClassifiedSpan {
    pub(super) fn may_have_local_parent(&self) -> bool {
        matches!(self.parent, Some(Parent::Local | Parent::Unknown))
    }

    pub(super) fn is_poll(&self) -> bool {
        self.role == Role::Consumer && self.class.response == Response::Wait
    }

    pub(super) fn may_be_nested(&self) -> bool {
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
    ///
    /// Service graphs search for parents, too, but among other spans: those that pass their own filter, including
    /// clients and links. So the result of that search does not apply here.
    pub fn find_nested_spans(&mut self) {
        let Some(span_metrics) = &self.processors.span_metrics else {
            return;
        };
        let service_of = |span: usize| {
            let (_, resource) = self.span_sources.get(span)?;
            span_metrics.classifier.service(Values {
                resource: resource.of(&self.resource_values),
                span: &[],
            })
        };
        correct_places(&mut self.classified, |one, other| {
            service_of(one) == service_of(other)
        });
    }
}

/// The positions of the spans that can be around a request, by id.
pub(super) type Positions = HashMap<u64, u32>;

pub(super) fn positions(spans: &[ClassifiedSpan]) -> Positions {
    let mut by_id = HashMap::with_capacity(spans.len());
    for (span, index) in spans
        .iter()
        .zip(0_u32..)
        .filter(|(span, _)| span.role != Role::Caller)
    {
        by_id.insert(span.id, index);
    }
    by_id
}

/// Corrects the places of spans by their ancestors among them. Returns their positions, if any can be nested.
pub(super) fn correct_places(
    spans: &mut [ClassifiedSpan],
    is_same_service: impl Fn(usize, usize) -> bool,
) -> Option<Positions> {
    // Most pushes of current SDKs have only roots, and spans that say that their parent is remote.
    if !spans.iter().any(ClassifiedSpan::may_be_nested) {
        return None;
    }
    let by_id = positions(spans);
    for index in 0..spans.len() {
        if let Some((changed, place)) = correction(spans, index, &by_id, &is_same_service)
            && let Some(span) = spans.get_mut(changed)
        {
            span.class.place = place;
        }
    }
    Some(by_id)
}

/// Returns the span that is no request because of the ancestors of a span, with its place.
#[inline]
fn correction(
    spans: &[ClassifiedSpan],
    own: usize,
    by_id: &Positions,
    is_same_service: impl Fn(usize, usize) -> bool,
) -> Option<(usize, Place)> {
    let first = spans.get(own).filter(|it| it.may_be_nested())?;
    let mut span = first;
    for _ in 0..MAX_DEPTH {
        let found = by_id.get(&span.parent_id).map(|index| *index as usize);
        let Some(index) = found.filter(|it| is_same_service(*it, own)) else {
            // The parent of a consumer can be the client span of a poll.
            let is_inner = first.role == Role::Server && span.parent == Some(Parent::Local);
            return is_inner.then_some((own, Place::Inner));
        };
        span = spans.get(index)?;
        match (span.role, span.parent) {
            // A poll only fetches messages. The work enters with the spans that process them.
            _ if span.is_poll() => return None,
            (Role::Server | Role::Consumer, _) => return Some((own, Place::Other)),
            // A root that only wraps requests, such as a loop, is none itself.
            (_, None) => return Some((index, Place::Other)),
            (_, Some(Parent::Remote)) => return None,
            (_, Some(Parent::Local | Parent::Unknown)) => {}
        }
    }
    None
}
