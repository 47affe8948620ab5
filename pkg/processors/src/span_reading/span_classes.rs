//! Finds which spans of a push are requests and which have failed, for the verdict and the pages. No series
//! depends on this.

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
const MAX_DEPTH: usize = 16;

/// The attributes that classify a span.
#[derive(Debug)]
pub(crate) struct SpanClassifier {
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
    /// `None` for a root span.
    parent: Option<Parent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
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
    #[inline]
    pub(super) fn classify(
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

    fn is_receive(&self, values: Values<'_, '_>) -> bool {
        let mut operations = self.operations.iter().map(|key| values.in_span(*key));
        operations.any(|it| matches!(it, Some(AnyValue::String(b"receive"))))
    }
}

impl ClassifiedSpan {
    fn may_have_local_parent(&self) -> bool {
        matches!(self.parent, Some(Parent::Local | Parent::Unknown))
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
    ///
    /// Service graphs search for parents, too, but among other spans: those that pass their own filter, including
    /// clients and links. So the result of that search does not apply here.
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
                let is_inner = first.role == Role::Server && span.parent == Some(Parent::Local);
                return is_inner.then_some((own, Place::Inner));
            };
            span = self.classified.get(index)?;
            match (span.role, span.parent) {
                // A poll only fetches messages. The work enters with the spans that process them.
                (Role::Consumer, _) if span.class.response == Response::Wait => return None,
                (Role::Server | Role::Consumer, _) => return Some((own, Place::Other)),
                // A root that only wraps requests, such as a loop, is none itself.
                (_, None) => return Some((index, Place::Other)),
                (_, Some(Parent::Remote)) => return None,
                (_, Some(Parent::Local | Parent::Unknown)) => {}
            }
        }
        None
    }

    fn service_of(&self, span: usize) -> Option<&[u8]> {
        let (processors, (_, resource)) = (self.processors, self.span_sources.get(span)?);
        let values = Values {
            resource: resource.of(&self.resource_values),
            span: &[],
        };
        match values.in_resource(processors.span_metrics.as_ref()?.classifier.service_name)? {
            AnyValue::String(name) => Some(name),
            _ => None,
        }
    }
}
