//! Fallbacks for filters and weights: a processor without its own value takes the one directly below `processor`.
//!
//! They are resolved once, when layers are merged. So the block of each processor has the values in force, and
//! readers need not know this module. See docs/internals/adr/0092-shared-filters-and-weights.md.

use api::processors::ProcessorKind;

use crate::overrides_document::ProcessorDocument;
use crate::span_metrics::FilterPolicy;

/// The key of filters.
pub const FILTERS: &str = "filter_policies";
const MULTIPLIER_KEY: &str = "span_multiplier_key";
const TRACESTATE: &str = "enable_tracestate_span_multiplier";

/// The keys that can be set once for all processors.
pub const KEYS: [&str; 3] = [FILTERS, MULTIPLIER_KEY, TRACESTATE];
/// The keys of weights.
pub const WEIGHTS: [&str; 2] = [MULTIPLIER_KEY, TRACESTATE];

const SPAN_METRICS: &str = "span_metrics";
const SERVICE_GRAPHS: &str = "service_graphs";
const REQUESTS: &str = "requests";

/// The processors that have these keys, with the names of their blocks.
pub const BLOCKS: [(ProcessorKind, &str); 3] = [
    (ProcessorKind::SpanMetrics, SPAN_METRICS),
    (ProcessorKind::ServiceGraphs, SERVICE_GRAPHS),
    (ProcessorKind::Requests, REQUESTS),
];

/// A key of a processor that has the value of the same key in another block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fallback {
    block: &'static str,
    key: &'static str,
    /// The other processor's block; `None` for the shared key.
    source: Option<&'static str>,
}

/// Resolves one key after the other, and records the fallbacks.
struct Resolver<'a> {
    is_set: &'a dyn Fn(&[&str]) -> bool,
    fallbacks: Vec<Fallback>,
}

impl ProcessorDocument {
    /// Returns the dotted path, below `processor`, of the key whose value a processor's key has taken. Returns `None`
    /// if it has its own value, or the default.
    pub fn followed_key(&self, block: &str, key: &str) -> Option<String> {
        let mut fallbacks = self.fallbacks.iter();
        let fallback = fallbacks.find(|it| it.block == block && it.key == key)?;
        Some(match fallback.source {
            Some(source) => format!("{source}.{key}"),
            None => key.to_owned(),
        })
    }

    /// Returns the filters in force of a processor, with the dotted path below `processor` at which they are set.
    /// Returns `None` for a processor that cannot filter.
    pub fn filters(&self, kind: ProcessorKind) -> Option<(String, &[FilterPolicy])> {
        let (block, policies) = match kind {
            ProcessorKind::SpanMetrics => (SPAN_METRICS, &self.span_metrics.filter_policies),
            ProcessorKind::ServiceGraphs => (SERVICE_GRAPHS, &self.service_graphs.filter_policies),
            ProcessorKind::Requests => (REQUESTS, &self.requests.filter_policies),
            ProcessorKind::HostInfo | ProcessorKind::LocalBlocks => return None,
        };
        let path = self.followed_key(block, FILTERS);
        Some((
            path.unwrap_or_else(|| format!("{block}.{FILTERS}")),
            policies,
        ))
    }

    /// Gives each processor the shared values that it does not set. `is_set` gets a path below `processor`.
    pub(crate) fn apply_shared(&mut self, is_set: &dyn Fn(&[&str]) -> bool) {
        let (spans, graphs, requests) = (
            &mut self.span_metrics,
            &mut self.service_graphs,
            &mut self.requests,
        );
        let has_weights =
            !requests.span_multiplier_key.is_empty() || requests.enable_tracestate_span_multiplier;
        let mut resolver = Resolver {
            is_set,
            fallbacks: Vec::new(),
        };
        // Requests never take the filters of span metrics: one for client spans would exclude them all.
        let filters = [
            &mut spans.filter_policies,
            &mut graphs.filter_policies,
            &mut requests.filter_policies,
        ];
        resolver.resolve(FILTERS, &self.filter_policies, filters, false);
        let keys = [
            &mut spans.span_multiplier_key,
            &mut graphs.span_multiplier_key,
            &mut requests.span_multiplier_key,
        ];
        resolver.resolve(
            MULTIPLIER_KEY,
            &self.span_multiplier_key,
            keys,
            !has_weights,
        );
        let switches = [
            &mut spans.enable_tracestate_span_multiplier,
            &mut graphs.enable_tracestate_span_multiplier,
            &mut requests.enable_tracestate_span_multiplier,
        ];
        let shared = &self.enable_tracestate_span_multiplier;
        resolver.resolve(TRACESTATE, shared, switches, !has_weights);
        self.fallbacks = resolver.fallbacks;
    }
}

impl Resolver<'_> {
    /// Resolves the values of a key, which are in the order of [`BLOCKS`]. With `follows_spans`, the last resort of
    /// requests is the value of span metrics.
    fn resolve<T: Clone>(
        &mut self,
        key: &'static str,
        shared: &T,
        values: [&mut T; 3],
        follows_spans: bool,
    ) {
        let is_set = self.is_set;
        let mut note = |block, source| self.fallbacks.push(Fallback { block, key, source });
        if is_set(&[key]) {
            for ((_, block), value) in BLOCKS.into_iter().zip(values) {
                if !is_set(&[block, key]) {
                    value.clone_from(shared);
                    note(block, None);
                }
            }
        } else if follows_spans && is_set(&[SPAN_METRICS, key]) && !is_set(&[REQUESTS, key]) {
            let [spans, _, requests] = values;
            requests.clone_from(spans);
            note(REQUESTS, Some(SPAN_METRICS));
        }
    }
}
