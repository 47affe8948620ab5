//! Reads the part that a span has in a call from its kind and its attributes, and whether the call
//! failed.

use otlp::{AnyValue, Span};
use tenant_config::ServiceGraphsConfig;

use super::span_links;
use crate::attributes::semantic_conventions::names;
use crate::attributes::{KeyIndex, Values, WantedKeys, is_true};
use crate::span_fields::kind;
use crate::span_status::{HttpClass, SpanStatus};

/// The attributes that say what a span does. Those that the tenant's settings ignore are missing.
#[derive(Clone, Debug)]
pub(crate) struct SpanRoles {
    /// The operation of a messaging span: <https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/>.
    operations: Vec<KeyIndex>,
    /// The trigger of a function: <https://opentelemetry.io/docs/specs/semconv/faas/faas-spans/>.
    trigger: Option<KeyIndex>,
    /// Zipkin's flag for a server span that has the id of its client span.
    shared: KeyIndex,
    counts_unpaired: bool,
    uses_http_status: bool,
}

impl SpanRoles {
    pub(crate) fn new(settings: &ServiceGraphsConfig, wanted: &mut WantedKeys) -> Self {
        let counts_unpaired = settings.count_unpaired_calls;
        let mut want = |name: &'static str, is_needed: bool| -> Vec<_> {
            let names = names(name).into_iter().filter(|_| is_needed);
            names.map(|name| wanted.want(name)).collect()
        };
        Self {
            operations: want(
                "messaging.operation.type",
                settings.use_span_links || counts_unpaired,
            ),
            trigger: want("faas.trigger", counts_unpaired).pop(),
            shared: wanted.want(otlp::ZIPKIN_SHARED),
            counts_unpaired,
            uses_http_status: settings.use_http_status,
        }
    }

    /// Returns the kind that a span has in the graph. `has_peer` says whether it names its callee.
    #[inline]
    pub(crate) fn kind(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        has_peer: impl FnOnce() -> bool,
    ) -> i32 {
        match span.kind {
            kind::CLIENT => match self.operation(values) {
                None => kind::CLIENT,
                Some(operation) => self.kind_of_messaging_client(span, operation, has_peer),
            },
            kind::SERVER if self.is_started_by_message(values) => kind::CONSUMER,
            kind::CONSUMER if span.parent_span_id.is_empty() && self.is_poll(span, values) => {
                kind::INTERNAL
            }
            kind => kind,
        }
    }

    /// The conventions make spans that receive, settle or send a batch of messages clients.
    fn kind_of_messaging_client(
        &self,
        span: &Span<'_>,
        operation: &[u8],
        has_peer: impl FnOnce() -> bool,
    ) -> i32 {
        let has_links = span_links::has_any(*span);
        match operation {
            b"receive" if has_links => kind::CONSUMER,
            // Otherwise it would seem to call the spans that process its messages.
            b"receive" if self.counts_unpaired || !has_peer() => kind::INTERNAL,
            _ if !self.counts_unpaired => kind::CLIENT,
            // With links, each message has a producer span of its own.
            b"send" | b"publish" if !has_links => kind::PRODUCER,
            b"send" | b"publish" | b"settle" => kind::INTERNAL,
            _ => kind::CLIENT,
        }
    }

    /// Returns whether a consumer span only asks its queue for messages, and links to none.
    pub(crate) fn is_poll(&self, span: &Span<'_>, values: Values<'_, '_>) -> bool {
        self.counts_unpaired
            && self.operation(values) == Some(b"receive")
            && !span_links::has_any(*span)
    }

    #[inline]
    fn operation<'a>(&self, values: Values<'_, 'a>) -> Option<&'a [u8]> {
        self.operations
            .iter()
            .find_map(|key| match values.in_span(*key)? {
                AnyValue::String(operation) => Some(operation),
                _ => None,
            })
    }

    #[inline]
    fn is_started_by_message(&self, values: Values<'_, '_>) -> bool {
        let trigger = self.trigger.and_then(|key| values.in_span(key));
        matches!(trigger, Some(AnyValue::String(b"pubsub")))
    }

    /// Returns whether a server span says that it has the id of its client span.
    #[inline]
    pub(crate) fn shares_id(&self, values: Values<'_, '_>) -> bool {
        is_true(values.in_span(self.shared))
    }

    /// Returns the class of a span's HTTP response, unless the tenant's settings ignore it.
    #[inline]
    pub(crate) fn response(&self, status: SpanStatus) -> HttpClass {
        match self.uses_http_status || self.counts_unpaired {
            true => status.http,
            false => HttpClass::Unknown,
        }
    }

    /// Returns whether a span failed, by the rule that the tenant's settings select.
    #[inline]
    pub(crate) fn is_failed(&self, status: SpanStatus) -> bool {
        match self.uses_http_status {
            true => status.is_failed_call(),
            false => status.is_error(),
        }
    }
}
