//! The service-graphs processor: requests, failures and latencies between services. See
//! docs/concepts/service-graphs.md.
//!
//! `read` turns each span of a call into a half-edge, which waits in the `store`. `pair` matches the two
//! half-edges of a call, and the complete edge updates the metrics. `names` names the nodes, and `saved` has the
//! formats of waiting spans. `tests/specification.rs` says which edges a trace must have.

mod metric_schema;
mod names;
mod pair;
mod read;
mod rules;
mod saved;
mod store;
#[cfg(test)]
mod tests;

use otlp::{AnyValue, Span};
use registry::{KeyHasher, LaneKey, MetricKind};
use tenant_config::{EdgeSide, Processor, SpanNameSanitization, TenantConfig};

pub use self::metric_schema::EdgeMetrics;
use self::names::label_writing;
use self::names::node_names::Bound;
use self::names::peer_names::Peers;
pub use self::pair::edge::EdgeLabels;
use self::pair::edge::Observed;
pub use self::pair::edge_updates::EdgeUpdates;
pub use self::pair::matcher::LATE_MS;
pub use self::pair::outcome_recorder::{MatchEvent, MatchedSpan};
pub(crate) use self::read::half_edge::HalfEdge;
use self::read::half_edge::Role;
use self::read::span_links;
pub(crate) use self::read::span_links::has_any as has_links;
use self::read::span_roles::SpanRoles;
pub use self::rules::EdgeRules;
pub use self::saved::half_edge_transfer::EdgeTransfer;
pub use self::saved::half_edge_transfer::ReceivedHalfEdges;
pub use self::store::edge_store::EdgeStore;
use self::store::edge_store::{max_settled, per_shard};
pub use self::store::label_cache::SpanIdSharing;
pub(crate) use self::store::shard::CLOCK_DIFFERENCE_MS;
use self::store::side_labels::SideLabels;
use crate::attributes::id_padding::padded;
use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};
use crate::histogram_kind::histogram_kind;
use crate::labels::environment::Environment;
use crate::labels::lane_key_encoding::{key_of_settings, write_raw};
use crate::labels::relabelling::Relabelling;
use crate::labels::service_name::ServiceName;
use crate::labels::{LabelLimits, ReservedNames, label_name};
use crate::span_fields::{Parent, kind};
use crate::span_filter::{FilterMemo, SpanFilter};
use crate::span_multiplier::SpanMultiplier;
use crate::span_status::SpanStatus;

/// Names for data of a half-edge that is stored with the labels of its dimensions. No dimension can
/// have such a name, because label names contain no dot.
const SERVICE: &str = "service.name";
const PEER: &str = "peer.name";
const DATABASE: &str = "db.name";
const QUEUE: &str = "queue.name";
/// The queue, if it becomes a node only for messages that lack their producer or their consumer.
const SPARE_QUEUE: &str = "queue.spare";
/// The broker of the queue or the server of the database, for calls beyond `max_queues_and_databases`.
const NODE_SERVER: &str = "node.server";
const SPAN_NAME: &str = "span.name";
const ENVIRONMENT: &str = "environment.name";
/// The service that a saved client span has called, if more server spans can follow.
const CONSUMED_BY: &str = "consumed.by";

/// Labels that a configured dimension cannot use: its label gets the prefix `__`. So do the labels
/// that settings add.
const INTRINSIC_LABELS: [&str; 4] = ["client", "server", "connection_type", "virtual_node"];

/// The node for the callees beyond `max_external_nodes`, and for peers, brokers and servers beyond their bounds.
const OTHER_NODE: &str = "other";

/// The service-graphs processor of one tenant.
#[derive(Debug)]
pub struct ServiceGraphs {
    metrics: EdgeMetrics,
    /// The filter policies of service graphs.
    pub filter: SpanFilter,
    multiplier: SpanMultiplier,
    service_name: ServiceName,
    peers: Peers,
    /// Empty with `count_unpaired_calls`, which looks for a better name first.
    unknown_server_name: String,
    latency: MetricKind,
    /// Whether span names in labels are sanitized.
    sanitizes_names: bool,
    roles: SpanRoles,
    rules: EdgeRules,
    hasher: KeyHasher,
    /// The first part of the keys of half-edges in the label cache.
    sides_key: LaneKey,
}

/// The settings that make the labels of an edge from those of its sides.
#[derive(Clone, Debug)]
pub(crate) struct EdgeLabelling {
    dimensions: Vec<Dimension>,
    environment: Environment,
    relabelling: Option<Relabelling>,
    limits: LabelLimits,
    has_prefix: bool,
    has_virtual_node_label: bool,
    /// The sides whose span names are labels.
    span_names: Vec<EdgeSide>,
}

/// An attribute that becomes a label.
#[derive(Clone, Debug)]
struct Dimension {
    key: KeyIndex,
    /// The label without prefix, and with the prefixes `client_` and `server_`.
    label: String,
    client_label: String,
    server_label: String,
}

/// The part of a half-edge's labels that all spans of a resource share.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResourceSide {
    key: LaneKey,
    has_service: bool,
    /// Whether an attribute of the resource names a database.
    has_database: bool,
}

/// The result for one span.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Outcome {
    /// The span is one side of a call.
    Half(HalfEdge),
    /// The span is a consumer with span links: one side of a call for each link.
    Linked(HalfEdge),
    /// The span is no side of a call, but can lie between two.
    Bridge(HalfEdge),
    /// Spans of this kind are no side of a call.
    OtherKind,
    /// The resource has no `service.name`.
    NoService,
}

impl ServiceGraphs {
    /// Compiles the settings. Returns `None` if the processor is disabled for the tenant.
    pub(crate) fn new(config: &TenantConfig, wanted: &mut WantedKeys) -> Option<Self> {
        if !config.processors.iter().any(Processor::makes_edges) {
            return None;
        }
        let settings = &config.processor.service_graphs;
        let limits = LabelLimits::new(&config.registry);
        let span_names = settings.span_name_labels.clone();
        let mut own = INTRINSIC_LABELS.to_vec();
        own.extend(settings.enable_failed_label.then_some("failed"));
        own.extend(
            span_names
                .iter()
                .copied()
                .map(label_writing::span_name_label),
        );
        let reserved = ReservedNames::new(&own, &config.registry);
        let label = |name: &str| label_name(name, &reserved, limits);
        let dimensions: Vec<_> = settings
            .dimensions
            .iter()
            .map(|name| Dimension {
                key: wanted.want(name),
                label: label(name),
                client_label: label(&format!("client_{name}")),
                server_label: label(&format!("server_{name}")),
            })
            .collect();
        let environment = Environment::new(config, wanted);
        let peers = Peers::new(config, wanted);
        let mut unknown_server_name = settings.unknown_server_name.clone();
        let unknown_node = (settings.count_unpaired_calls && !unknown_server_name.is_empty())
            .then(|| SideLabels::of_node(&std::mem::take(&mut unknown_server_name)));
        let sanitizes_names = config.span_name_sanitization == SpanNameSanitization::Enabled;
        let names = (&span_names, sanitizes_names);
        let has_prefix = settings.enable_client_server_prefix;
        let has_virtual_node_label = settings.enable_virtual_node_label;
        let observed = Observed {
            absent_side: settings.observe_absent_side,
            messaging_latency: settings.enable_messaging_system_latency_histogram,
            database_server: settings.database_wait_for_server,
            http_status: settings.use_http_status,
        };
        let count = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
        let is_bounded = settings.max_queues_and_databases > 0;
        let service_name = ServiceName::new(config, wanted);
        let sides_key = key_of_settings(&(
            service_name,
            &dimensions,
            environment,
            &peers,
            &unknown_server_name,
            limits,
            names,
            is_bounded,
        ));
        Some(Self {
            metrics: EdgeMetrics::of(config.processors),
            filter: SpanFilter::new(&settings.filter_policies, wanted),
            multiplier: SpanMultiplier::new(
                &settings.span_multiplier_key,
                settings.enable_tracestate_span_multiplier,
                wanted,
            ),
            service_name,
            rules: EdgeRules {
                wait_ms: i64::try_from(settings.wait.as_millis()).unwrap_or(i64::MAX),
                max_items: i64::try_from(settings.max_items).unwrap_or(i64::MAX),
                max_settled: max_settled(settings.max_items),
                any_kind: settings.pair_any_span_kind,
                bridge: settings.bridge_internal_spans,
                links: settings.use_span_links,
                count_unpaired: settings.count_unpaired_calls,
                max_late: per_shard(settings.max_late_items),
                external_nodes: Bound::with_shares(count(settings.max_external_nodes)),
                queues_and_databases: is_bounded
                    .then(|| Bound::shared(count(settings.max_queues_and_databases))),
                virtual_nodes: settings.effective_virtual_nodes(),
                unknown_node,
                other_node: SideLabels::of_node(OTHER_NODE),
                observed,
                has_failed_label: settings.enable_failed_label,
                count_lost: settings.enable_unpaired_metrics,
                settings_key: key_of_settings(&(
                    &dimensions,
                    environment,
                    has_prefix,
                    has_virtual_node_label,
                    observed,
                    &span_names,
                    &settings.relabel_configs,
                )),
                labelling: EdgeLabelling {
                    environment,
                    dimensions,
                    relabelling: Relabelling::new(&settings.relabel_configs, &config.registry),
                    limits,
                    has_prefix,
                    has_virtual_node_label,
                    span_names,
                },
            },
            peers,
            unknown_server_name,
            latency: histogram_kind(config, &settings.histogram_buckets),
            sanitizes_names,
            roles: SpanRoles::new(settings, wanted),
            hasher: KeyHasher::new(),
            sides_key,
        })
    }

    /// Returns the settings for matching spans.
    pub fn rules(&self) -> &EdgeRules {
        &self.rules
    }

    /// Returns the part of a half-edge's labels that all spans of a resource share.
    pub(crate) fn resource_side(
        &self,
        values: Values<'_, '_>,
        scratch: &mut Vec<u8>,
    ) -> ResourceSide {
        scratch.clear();
        scratch.extend_from_slice(&self.sides_key.to_bytes());
        self.service_name.write_key(values, scratch);
        self.rules.labelling.environment.write_key(values, scratch);
        for dimension in &self.rules.labelling.dimensions {
            write_raw(values.in_resource(dimension.key), scratch);
        }
        ResourceSide {
            key: self.hasher.key(scratch),
            has_service: self.service_name.name(values).is_some_and(is_named),
            has_database: self.peers.database(values).is_some(),
        }
    }

    /// Returns the part of a span in the service graph. `keys` has at least the keys of the span's
    /// values.
    #[inline]
    pub(crate) fn process(
        &self,
        (span, status): (&Span<'_>, SpanStatus),
        (values, keys): (Values<'_, '_>, KeySet),
        resource: ResourceSide,
        scratch: &mut Vec<u8>,
        is_weight_invalid: &mut bool,
        memo: &mut FilterMemo,
    ) -> Outcome {
        let has_peer = || self.peers.callee(values).is_some();
        let kind = self.roles.kind(span, values, has_peer);
        let (role, is_messaging) = match kind {
            kind::SERVER => (Role::Server, false),
            kind::CLIENT => (Role::Client, false),
            kind::PRODUCER => (Role::Client, true),
            kind::CONSUMER => (Role::Server, true),
            kind::UNSPECIFIED | kind::INTERNAL if self.rules.any_kind && resource.has_service => {
                (Role::Internal, false)
            }
            kind::INTERNAL if self.rules.bridge => (Role::Internal, false),
            _ => return Outcome::OtherKind,
        };
        let parent_span_id = padded(span.parent_span_id);
        let duration_ns = span.duration_nanos();
        let is_poll = kind == kind::CONSUMER && self.roles.is_poll(span, values);
        let mut half = HalfEdge {
            trace_id: padded(span.trace_id),
            span_id: padded(span.span_id),
            parent_span_id,
            role,
            is_messaging,
            shares_id: kind == kind::SERVER && self.roles.shares_id(values),
            is_poll,
            // The span around a polling loop may never end.
            has_local_parent: is_poll && Parent::declared_by(span) == Parent::Local,
            is_broker_request: span.kind == kind::CLIENT
                && role != Role::Client
                && self.rules.count_unpaired,
            response: self.roles.response(status),
            is_failed: self.roles.is_failed(status),
            is_sampled: span.is_sampled(),
            duration_ns,
            boundary_ns: match role {
                Role::Client => span.end_time_unix_nano,
                Role::Server | Role::Internal => {
                    span.end_time_unix_nano.saturating_sub(duration_ns)
                }
            },
            weight: 1.0,
            ..HalfEdge::default()
        };
        if role == Role::Internal && !self.rules.any_kind {
            // The caller records it as discarded at once, so the store must not account for it again.
            half.is_already_counted = true;
            return Outcome::Bridge(half);
        }
        if !resource.has_service {
            return Outcome::NoService;
        }
        let is_linked = self.rules.links && kind == kind::CONSUMER && span_links::has_any(*span);
        half.is_root = role == Role::Server && parent_span_id == [0; 8] && !is_linked;
        // A filtered span is matched like any other. Otherwise its neighbors would look unpaired.
        half.is_filtered = !self.filter.admits(span, values, memo);
        if !half.is_filtered {
            half.weight = self
                .multiplier
                .weight(span, values)
                .or_one(is_weight_invalid);
        }
        self.write_side_key(span, (values, keys), resource, &mut half, scratch);
        half.labels = self.hasher.key(scratch);
        if is_linked {
            Outcome::Linked(half)
        } else {
            Outcome::Half(half)
        }
    }
}

/// Returns whether a value can be a name: it is not empty.
fn is_named(value: AnyValue<'_>) -> bool {
    !matches!(value, AnyValue::Empty | AnyValue::String([]))
}
