//! The service-graphs processor: requests, failures and latencies between services. See
//! docs/service-graphs.md.
//!
//! Each span of a call becomes a half-edge. The edge store matches the two half-edges of a call,
//! and the complete edge updates the metrics.

mod edge;
mod edge_store;
mod edge_updates;
mod expiry;
mod explain;
mod half_edge;
mod half_edge_snapshot;
mod half_edge_transfer;
mod label_cache;
mod matching;
mod metric_schema;
mod nested_consumers;
mod outcome_recorder;
mod peer_names;
mod pending_spans;
mod shard;
mod shared_roots;
mod span_index;
mod span_links;

use model::LabelSetBuf;
use otlp::{AnyValue, Span};
use overrides::{Processor, TenantConfig};
use registry::{InvalidLabels, KeyHasher, LaneKey, MetricKind};

pub(crate) use self::edge::EdgeLabels;
use self::edge::{Connection, Observed};
use self::edge_store::max_settled;
pub(crate) use self::edge_store::{EdgeRules, EdgeStore};
pub(crate) use self::edge_updates::EdgeUpdates;
pub(crate) use self::half_edge::HalfEdge;
use self::half_edge::Role;
pub use self::half_edge_transfer::EdgeTransfer;
pub(crate) use self::half_edge_transfer::ReceivedHalfEdges;
pub(crate) use self::label_cache::SpanIdSharing;
pub(crate) use self::outcome_recorder::{MatchEvent, MatchedSpan};
use self::peer_names::Peers;
use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};
use crate::histogram_kind::histogram_kind;
use crate::id_padding::padded;
use crate::labels::{LabelLimits, LabelWriter, ReservedNames, label_name};
use crate::lane_key_encoding::{key_of_settings, write_raw};
use crate::span_filter::SpanFilter;
use crate::span_multiplier::SpanMultiplier;

/// Names for data of a half-edge that is stored with the labels of its dimensions. No dimension can
/// have such a name, because label names contain no dot.
const SERVICE: &str = "service.name";
const PEER: &str = "peer.name";
const DATABASE: &str = "db.name";
const QUEUE: &str = "queue.name";
/// The service that consumed a message. Only saved producers have it, if more consumers can follow.
const CONSUMED_BY: &str = "consumed.by";

/// Labels that a configured dimension cannot use: its label gets the prefix `__`. The first one is
/// only reserved with `enable_failed_label`.
const INTRINSIC_LABELS: [&str; 5] = [
    "failed",
    "client",
    "server",
    "connection_type",
    "virtual_node",
];

/// The service-graphs processor of one tenant.
#[derive(Debug)]
pub(crate) struct ServiceGraphs {
    filter: SpanFilter,
    multiplier: SpanMultiplier,
    service_name: KeyIndex,
    dimensions: Vec<Dimension>,
    peers: Peers,
    unknown_server_name: String,
    limits: LabelLimits,
    latency: MetricKind,
    has_prefix: bool,
    has_virtual_node_label: bool,
    /// The attributes that say what a span does with a message. Empty without `use_span_links`.
    operations: Vec<KeyIndex>,
    rules: EdgeRules,
    hasher: KeyHasher,
    /// The first part of the keys of half-edges in the label cache.
    sides_key: LaneKey,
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
        if !config.processors.contains(Processor::ServiceGraphs) {
            return None;
        }
        let settings = &config.service_graphs;
        let limits = LabelLimits::new(&config.registry);
        let [_, without_failed @ ..] = &INTRINSIC_LABELS;
        let reserved = match settings.enable_failed_label {
            true => ReservedNames::new(&INTRINSIC_LABELS, &config.registry),
            false => ReservedNames::new(without_failed, &config.registry),
        };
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
        let peers = Peers::new(settings, wanted);
        let unknown_server_name = settings.unknown_server_name.clone();
        let has_prefix = settings.enable_client_server_prefix;
        let has_virtual_node_label = settings.enable_virtual_node_label;
        let observed = Observed {
            absent_side: settings.observe_absent_side,
            messaging_latency: settings.enable_messaging_system_latency_histogram,
            database_server: settings.database_wait_for_server,
        };
        let sides_key = key_of_settings(&(&dimensions, &peers, &unknown_server_name, limits));
        Some(Self {
            filter: SpanFilter::new(&settings.filter_policies, wanted),
            multiplier: SpanMultiplier::new(
                &settings.span_multiplier_key,
                settings.enable_tracestate_span_multiplier,
                wanted,
            ),
            service_name: wanted.want("service.name"),
            rules: EdgeRules {
                wait_ms: i64::try_from(settings.wait.as_millis()).unwrap_or(i64::MAX),
                max_items: i64::try_from(settings.max_items).unwrap_or(i64::MAX),
                max_settled: max_settled(settings.max_items),
                any_kind: settings.pair_any_span_kind,
                bridge: settings.bridge_internal_spans,
                links: settings.use_span_links,
                observed,
                has_failed_label: settings.enable_failed_label,
                count_lost: settings.enable_unpaired_metrics,
                settings_key: key_of_settings(&(
                    &dimensions,
                    has_prefix,
                    has_virtual_node_label,
                    observed,
                )),
            },
            dimensions,
            peers,
            unknown_server_name,
            limits,
            latency: histogram_kind(config, &settings.histogram_buckets),
            has_prefix,
            has_virtual_node_label,
            operations: span_links::operation_keys(settings.use_span_links, wanted),
            hasher: KeyHasher::new(),
            sides_key,
        })
    }

    /// Returns the settings for matching spans.
    pub(crate) fn rules(&self) -> &EdgeRules {
        &self.rules
    }

    /// Returns the part of a half-edge's labels that all spans of a resource share.
    pub(crate) fn resource_side(
        &self,
        values: Values<'_, '_>,
        scratch: &mut Vec<u8>,
    ) -> ResourceSide {
        let name = values.in_resource(self.service_name);
        scratch.clear();
        scratch.extend_from_slice(&self.sides_key.to_bytes());
        write_raw(name, scratch);
        for dimension in &self.dimensions {
            write_raw(values.in_resource(dimension.key), scratch);
        }
        ResourceSide {
            key: self.hasher.key(scratch),
            has_service: name.is_some_and(is_named),
            has_database: self.peers.database(values).is_some(),
        }
    }

    /// Returns the part of a span in the service graph. `keys` has at least the keys of the span's
    /// values.
    #[inline]
    pub(crate) fn process(
        &self,
        span: &Span<'_>,
        (values, keys): (Values<'_, '_>, KeySet),
        resource: ResourceSide,
        scratch: &mut Vec<u8>,
        is_weight_invalid: &mut bool,
    ) -> Outcome {
        // `SpanKind` in OTLP: internal is 1, server 2, client 3, producer 4, consumer 5.
        let kind = match span.kind {
            3 if self.rules.links => self.kind_of_client(span, values),
            kind => kind,
        };
        let (role, is_messaging) = match kind {
            2 => (Role::Server, false),
            3 => (Role::Client, false),
            4 => (Role::Client, true),
            5 => (Role::Server, true),
            0 | 1 if self.rules.any_kind && resource.has_service => (Role::Internal, false),
            1 if self.rules.bridge => (Role::Internal, false),
            _ => return Outcome::OtherKind,
        };
        let parent_span_id = padded(span.parent_span_id);
        let duration_ns = span.duration_nanos();
        let mut half = HalfEdge {
            trace_id: padded(span.trace_id),
            span_id: padded(span.span_id),
            parent_span_id,
            role,
            is_messaging,
            has_queue: false,
            is_database: false,
            is_nameless_database: false,
            is_root: false,
            is_already_counted: false,
            is_failed: span.status_code == 2,
            is_sampled: span.is_sampled(),
            is_filtered: false,
            labels: LaneKey::default(),
            duration_ns,
            boundary_ns: match role {
                Role::Client => span.end_time_unix_nano,
                Role::Server | Role::Internal => {
                    span.end_time_unix_nano.saturating_sub(duration_ns)
                }
            },
            weight: 1.0,
            source: 0,
        };
        if role == Role::Internal && !self.rules.any_kind {
            half.is_already_counted = true;
            return Outcome::Bridge(half);
        }
        if !resource.has_service {
            return Outcome::NoService;
        }
        let is_linked = self.rules.links && kind == 5 && span_links::has_any(*span);
        half.is_root = role == Role::Server && parent_span_id == [0; 8] && !is_linked;
        half.is_filtered = !self.filter.admits(span, values);
        if !half.is_filtered {
            half.weight = self
                .multiplier
                .weight(span, values)
                .or_one(is_weight_invalid);
            self.write_side_key((values, keys), resource, &mut half, scratch);
            half.labels = self.hasher.key(scratch);
        }
        if is_linked {
            Outcome::Linked(half)
        } else {
            Outcome::Half(half)
        }
    }

    #[inline]
    fn write_side_key(
        &self,
        (values, keys): (Values<'_, '_>, KeySet),
        resource: ResourceSide,
        half: &mut HalfEdge,
        scratch: &mut Vec<u8>,
    ) {
        scratch.clear();
        scratch.extend_from_slice(&resource.key.to_bytes());
        let is_root = u8::from(half.is_root);
        scratch.push(half.role as u8 | is_root << 2 | u8::from(half.is_messaging) << 3);
        for dimension in &self.dimensions {
            // A value of the resource takes precedence, and is already in its part of the key.
            if values.in_resource(dimension.key).is_none() {
                write_raw(values.in_span(dimension.key), scratch);
            }
        }
        let has_peer = half.role == Role::Client || half.is_root;
        if !resource.has_database && !keys.intersects(self.peers.keys()) {
            // Nothing names the other side, as with most spans.
            if has_peer {
                write_raw(None, scratch);
            }
            return;
        }
        if has_peer {
            write_raw(self.peer(half, values), scratch);
        }
        if half.is_messaging
            && let Some(queue) = self.peers.queue(values)
        {
            half.has_queue = true;
            write_raw(Some(queue), scratch);
        }
        if half.role == Role::Client
            && let Some(database) = self.peers.database(values)
        {
            half.is_database = database.is_named();
            half.is_nameless_database = !half.is_database;
            half.has_queue &= !half.is_database;
            database.write_key(scratch);
        }
    }

    /// Returns the name that a span has for the other side of its call.
    #[inline]
    fn peer<'a>(&self, half: &HalfEdge, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        match half.role {
            Role::Client => self.peers.callee(values),
            Role::Server | Role::Internal => self.peers.caller(values),
        }
    }

    /// Writes the labels that a half-edge contributes to its edge.
    pub(crate) fn describe(
        &self,
        half: &HalfEdge,
        values: Values<'_, '_>,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        // Names need no limit here: they are constants, or were truncated before.
        let limits = LabelLimits {
            name: 0,
            ..self.limits
        };
        let mut writer = LabelWriter::new(labels, limits);
        writer.value(SERVICE, values.in_resource(self.service_name))?;
        for dimension in &self.dimensions {
            writer.value(&dimension.label, values.dimension(dimension.key))?;
        }
        if half.role == Role::Client || half.is_root {
            match self.peer(half, values) {
                None if half.role == Role::Client => writer.text(PEER, &self.unknown_server_name),
                peer => writer.value(PEER, peer)?,
            }
        }
        if half.has_queue {
            writer.value(QUEUE, self.peers.queue(values))?;
        }
        if half.role == Role::Client
            && let Some(database) = self.peers.database(values)
        {
            database.write_label(DATABASE, &mut writer)?;
        }
        Ok(())
    }

    /// Writes the labels of an edge.
    pub(crate) fn edge_labels(&self, edge: &EdgeLabels, labels: &mut LabelSetBuf) {
        let of = |side: &'_ Option<half_edge::SharedLabels>, name: &str| -> String {
            side.as_ref()
                .map_or_else(String::new, |side| side.get(name).to_owned())
        };
        let mut writer = LabelWriter::new(labels, self.limits);
        for dimension in &self.dimensions {
            let client = of(&edge.client, &dimension.label);
            let server = of(&edge.server, &dimension.label);
            if self.has_prefix {
                writer.text(&dimension.client_label, &client);
                writer.text(&dimension.server_label, &server);
            } else {
                writer.text(
                    &dimension.label,
                    if server.is_empty() { &client } else { &server },
                );
            }
        }
        let mut client = of(&edge.client, SERVICE);
        let mut server = of(&edge.server, SERVICE);
        match edge.connection {
            Connection::VirtualClient => {
                client = of(&edge.server, PEER);
                if client.is_empty() {
                    "user".clone_into(&mut client);
                }
            }
            Connection::VirtualServer => server = of(&edge.client, PEER),
            Connection::ToQueue => server = of(&edge.client, QUEUE),
            Connection::FromQueue => {
                client = of(&edge.server, QUEUE);
                if client.is_empty() {
                    client = of(&edge.client, QUEUE);
                }
            }
            Connection::Database if server.is_empty() || !self.rules.observed.database_server => {
                server = of(&edge.client, DATABASE);
            }
            Connection::Database | Connection::Direct | Connection::Messaging => {}
        }
        writer.text("client", &client);
        writer.text("server", &server);
        writer.text("connection_type", edge.connection.label());
        if self.has_virtual_node_label {
            writer.text("virtual_node", edge.connection.virtual_node());
        }
        if let Some(is_failed) = edge.is_failed {
            writer.text("failed", if is_failed { "true" } else { "false" });
        }
    }
}

/// Returns whether a value can be a name: it is not empty.
fn is_named(value: AnyValue<'_>) -> bool {
    !matches!(value, AnyValue::Empty | AnyValue::String([]))
}
