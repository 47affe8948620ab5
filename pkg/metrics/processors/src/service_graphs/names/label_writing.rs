//! Writes labels: those that a span contributes to its edge with their key, and those of a complete edge.

use model::LabelSetBuf;
use otlp::{AnyValue, Span};
use registry::InvalidLabels;
use tenant_config::EdgeSide;

use super::node_names::Naming;
use crate::attributes::{KeySet, Values};
use crate::labels::lane_key_encoding::{write_bytes, write_raw};
use crate::labels::span_name_template::template;
use crate::labels::{LabelLimits, LabelWriter};
use crate::service_graphs::pair::edge::{Connection, EdgeLabels};
use crate::service_graphs::read::half_edge::{HalfEdge, Role};
use crate::service_graphs::rules::EdgeRules;
use crate::service_graphs::store::side_labels::SharedLabels;
use crate::service_graphs::{
    DATABASE, ENVIRONMENT, NODE_SERVER, OTHER_NODE, PEER, QUEUE, ResourceSide, SERVICE, SPAN_NAME,
    SPARE_QUEUE, ServiceGraphs,
};

/// The node for a queue that no attribute names.
pub(crate) const NAMELESS_QUEUE: &str = "queue";

/// The node for a caller that no attribute names.
pub(crate) const NAMELESS_CALLER: &str = "user";

impl ServiceGraphs {
    /// Writes the raw values of a half-edge's labels, and sets what they say about its callee.
    #[inline]
    pub(crate) fn write_side_key(
        &self,
        span: &Span<'_>,
        (values, keys): (Values<'_, '_>, KeySet),
        resource: ResourceSide,
        half: &mut HalfEdge,
        scratch: &mut Vec<u8>,
    ) {
        scratch.clear();
        scratch.extend_from_slice(&resource.key.to_bytes());
        let is_root = u8::from(half.is_root);
        scratch.push(half.role as u8 | is_root << 2 | u8::from(half.is_messaging) << 3);
        for dimension in &self.rules.labelling.dimensions {
            // A value of the resource takes precedence, and is already in its part of the key.
            if values.in_resource(dimension.key).is_none() {
                write_raw(values.in_span(dimension.key), scratch);
            }
        }
        if self.has_span_name(half) {
            write_bytes(span.name, scratch);
        }
        let has_peer = self.has_peer(half);
        if !resource.has_database && !keys.intersects(self.peers.keys()) {
            // Nothing names the other side, as with most spans.
            if has_peer {
                write_raw(None, scratch);
            }
            return;
        }
        if has_peer {
            let peer = keys
                .intersects(self.peers.peer_keys)
                .then(|| self.peer(half, values));
            write_raw(peer.flatten(), scratch);
        }
        if half.is_messaging {
            let queue = self.peers.queue(values);
            half.has_queue = queue.is_some() && self.peers.has_queue_nodes();
            write_raw(queue, scratch);
            write_raw(self.peers.broker(values), scratch);
        }
        if half.role != Role::Client {
            return;
        }
        if let Some(targets) = self.peers.targets(values) {
            targets.write_key(scratch);
        }
        if (resource.has_database || keys.intersects(self.peers.database_keys))
            && let Some(database) = self.peers.database(values)
        {
            let parts = self.peers.database_parts(values);
            half.is_database = database.is_named() || parts.is_some();
            half.is_nameless_database = !half.is_database;
            half.has_queue &= !half.is_database;
            database.write_key(scratch);
            parts.inspect(|parts| parts.write_key(scratch));
        }
    }

    /// Returns whether a span's attributes may have to name the other side of its call.
    #[inline]
    fn has_peer(&self, half: &HalfEdge) -> bool {
        match half.role {
            Role::Client => true,
            Role::Server => half.is_root || self.rules.count_unpaired,
            Role::Internal => false,
        }
    }

    #[inline]
    fn has_span_name(&self, half: &HalfEdge) -> bool {
        match half.role {
            Role::Client => self.rules.labelling.span_names.contains(&EdgeSide::Client),
            Role::Server => self.rules.labelling.span_names.contains(&EdgeSide::Server),
            Role::Internal => !self.rules.labelling.span_names.is_empty(),
        }
    }

    /// Returns the name that a span has for the other side of its call.
    #[inline]
    pub(crate) fn peer<'a>(&self, half: &HalfEdge, values: Values<'_, 'a>) -> Option<AnyValue<'a>> {
        match half.role {
            Role::Client => self.peers.callee(values),
            Role::Server | Role::Internal => self.peers.caller(values),
        }
    }

    /// Writes the labels that a half-edge contributes to its edge.
    pub(crate) fn describe(
        &self,
        half: &HalfEdge,
        (span, values): (&Span<'_>, Values<'_, '_>),
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        // Names need no limit here: they are constants, or were truncated before.
        let limits = LabelLimits {
            name: 0,
            ..self.rules.labelling.limits
        };
        let mut writer = LabelWriter::new(labels, limits);
        self.service_name
            .write_label(SERVICE, values, &mut writer)?;
        if let Some(name) = self.rules.labelling.environment.of(values) {
            writer.text(ENVIRONMENT, &name);
        }
        for dimension in &self.rules.labelling.dimensions {
            writer.value(&dimension.label, values.dimension(dimension.key))?;
        }
        if self.has_span_name(half) {
            let name = str::from_utf8(span.name).map_err(|_| InvalidLabels)?;
            match self.sanitizes_names {
                true => writer.text(SPAN_NAME, &template(name)),
                false => writer.text(SPAN_NAME, name),
            }
        }
        if self.has_peer(half) {
            match self.peer(half, values) {
                None if half.role == Role::Client => writer.text(PEER, &self.unknown_server_name),
                peer => writer.value(PEER, peer)?,
            }
        }
        if half.has_queue {
            writer.value(QUEUE, self.peers.queue(values))?;
        } else if half.is_messaging && self.rules.count_unpaired {
            let peer = self.has_peer(half).then(|| self.peer(half, values));
            writer.value(SPARE_QUEUE, self.peers.queue(values).or(peer.flatten()))?;
        }
        if half.is_messaging && !half.is_database && self.rules.queues_and_databases.is_some() {
            writer.value(NODE_SERVER, self.peers.broker(values))?;
        }
        if half.role != Role::Client {
            return Ok(());
        }
        let targets = self.peers.targets(values);
        if let Some(database) = self.peers.database(values) {
            match self.peers.database_parts(values) {
                Some(parts) => {
                    writer.text(DATABASE, &parts.name(targets));
                    if self.rules.queues_and_databases.is_some() {
                        writer.text(NODE_SERVER, &parts.server_name(targets));
                    }
                }
                None => database.write_label(DATABASE, &mut writer)?,
            }
        }
        if let Some(targets) = targets.filter(|_| self.rules.count_unpaired) {
            let namespace = self.service_name.namespace(values);
            targets.write_labels(self.peers.default_port(values), namespace, labels);
        }
        Ok(())
    }

    /// Writes the labels of an edge.
    pub fn edge_labels(&self, edge: &EdgeLabels, labels: &mut LabelSetBuf) {
        self.rules.write_labels(edge, labels);
    }
}

impl EdgeRules {
    fn write_labels(&self, edge: &EdgeLabels, labels: &mut LabelSetBuf) {
        self.write_original_labels(edge, labels);
        if let Some(relabelling) = &self.labelling.relabelling {
            relabelling.apply(None, labels);
        }
    }

    /// Writes the labels that an edge has before relabelling.
    pub(super) fn write_original_labels(&self, edge: &EdgeLabels, labels: &mut LabelSetBuf) {
        let of = |side: &'_ Option<SharedLabels>, name: &str| -> String {
            side.as_ref()
                .map_or_else(String::new, |side| side.get(name).to_owned())
        };
        // A late server span belongs to the series in which its call was counted without it.
        let of_server = |name: &str| match edge.connection {
            Connection::Learned => String::new(),
            _ => of(&edge.server, name),
        };
        let mut writer = LabelWriter::new(labels, self.labelling.limits);
        for side in &self.labelling.span_names {
            let name = match side {
                EdgeSide::Client if edge.connection == Connection::FromQueue => String::new(),
                EdgeSide::Client => of(&edge.client, SPAN_NAME),
                EdgeSide::Server => of_server(SPAN_NAME),
            };
            writer.text(span_name_label(*side), &name);
        }
        for dimension in &self.labelling.dimensions {
            let client = of(&edge.client, &dimension.label);
            let server = of_server(&dimension.label);
            if self.labelling.has_prefix {
                writer.text(&dimension.client_label, &client);
                writer.text(&dimension.server_label, &server);
            } else {
                writer.text(
                    &dimension.label,
                    if server.is_empty() { &client } else { &server },
                );
            }
        }
        if let Some(label) = self.labelling.environment.label() {
            // The caller comes first, so that calls stay in their series when the server stops answering.
            let mut names = [of(&edge.client, ENVIRONMENT), of_server(ENVIRONMENT)];
            if edge.connection == Connection::FromQueue {
                names.reverse();
            }
            if let Some(name) = names.iter().find(|name| !name.is_empty()) {
                writer.text(label, name);
            }
        }
        let mut client = of(&edge.client, SERVICE);
        let mut server = of(&edge.server, SERVICE);
        match edge.connection {
            Connection::VirtualClient => {
                self.node_name(edge)
                    .unwrap_or(NAMELESS_CALLER)
                    .clone_into(&mut client);
            }
            Connection::ToQueue => server = self.queue(edge),
            Connection::FromQueue => client = self.queue(edge),
            Connection::Database | Connection::VirtualServer => {
                server = self.node_name(edge).map_or(server, str::to_owned);
            }
            Connection::Direct | Connection::Learned | Connection::Messaging => {}
        }
        writer.text("client", &client);
        writer.text("server", &server);
        writer.text("connection_type", edge.connection.label());
        if self.labelling.has_virtual_node_label {
            writer.text("virtual_node", edge.connection.virtual_node());
        }
        if let Some(is_failed) = edge.is_failed {
            writer.text("failed", if is_failed { "true" } else { "false" });
        }
    }

    /// Returns the name of the queue, the database or the peer of an edge, if an attribute gives one.
    fn node_name<'e>(&self, edge: &'e EdgeLabels) -> Option<&'e str> {
        let (side, label) = edge.node(self.observed)?;
        Some(match edge.naming {
            Naming::Own => side.get(label),
            Naming::Server => side.get(NODE_SERVER),
            Naming::Other => OTHER_NODE,
        })
    }

    /// Returns the queue of an edge.
    fn queue(&self, edge: &EdgeLabels) -> String {
        let name = self.node_name(edge).unwrap_or(NAMELESS_QUEUE);
        let mut sides = edge.client.iter().chain(&edge.server);
        // Nodes with one name are one node, so the service would seem to get the calls of the queue.
        let is_service = |side: &SharedLabels| {
            side.name() == name || side.is_queue_name_taken() && side.get(SPARE_QUEUE) == name
        };
        match !sides.clone().any(|side| side.names_queue()) && sides.any(is_service) {
            true => format!("{NAMELESS_QUEUE}/{name}"),
            false => name.to_owned(),
        }
    }
}

/// Returns the label with the name of a side's span.
pub(crate) fn span_name_label(side: EdgeSide) -> &'static str {
    match side {
        EdgeSide::Client => "client_span_name",
        EdgeSide::Server => "server_span_name",
    }
}
