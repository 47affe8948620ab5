//! Matches client and server spans as they arrive.
//!
//! The client span of a server span is its parent, or has the same id: Zipkin tracers use one id
//! for both sides of a call. A client span stays in the store after its first match, because more
//! server spans can follow: a message can have several consumers, and a request several attempts.

// Long file: the cases of matching call each other, and only make sense together.

use super::edge::{Connection, Edge, EdgeLabels, connection};
use super::edge_store::EdgeRules;
use super::edge_updates::EdgeUpdates;
use super::half_edge::{HalfEdge, Role};
use super::label_cache::HalfLabels;
use super::pending_spans::{PendingSpan, flag};
use super::shard::{Shard, Trace};
use super::side_labels::SharedLabels;
use crate::span_ledger::DiscardReason;

/// Adds spans to one locked shard of the store, or removes expired ones.
#[derive(Debug)]
pub(super) struct Matcher<'s> {
    pub(super) edges: &'s mut EdgeUpdates,
    pub(super) shard: &'s mut Shard,
    pub(super) rules: &'s EdgeRules,
    pub(super) now_ms: i64,
    /// The most items that may wait in the shard.
    pub(super) max_waiting: i64,
}

/// The services that a client span has called. Each counts once.
#[derive(Clone, Copy, Debug, Default)]
struct CalledServices {
    /// The first called service; 0 for none.
    first: u32,
    /// Whether there are more. Each of them has an entry with [`flag::CALL_RECORD`] in the store.
    has_others: bool,
}

/// A server span that waits for a client span.
#[derive(Clone, Copy, Debug)]
struct WaitingServer {
    position: u32,
    /// Whether further server spans may wait for the same client span.
    may_have_more: bool,
}

impl Matcher<'_> {
    /// Adds a half-edge, and completes the edges that it is part of.
    #[inline]
    pub(super) fn offer(&mut self, mut half: HalfEdge, trace: Trace, labels: HalfLabels) {
        let labels = match labels {
            HalfLabels::Unneeded => None,
            HalfLabels::Known(labels) => Some(labels),
            HalfLabels::Invalid => return self.edges.discard(&half, DiscardReason::InvalidUtf8),
            HalfLabels::NoRoom => return self.edges.discard(&half, DiscardReason::StoreFull),
        };
        if self.rules.bridge && half.role == Role::Server {
            half.parent_span_id = self.shard.skip_internal_spans(trace, half.parent_span_id);
        }
        match (half.role, labels) {
            (Role::Client, Some(labels)) => self.add_client(half, trace, labels),
            (Role::Client, None) => self.add_filtered_client(&half, trace),
            (Role::Server, Some(labels)) => self.add_server(half, trace, labels),
            (Role::Server, None) => self.add_filtered_server(half, trace),
            (Role::Internal, labels) => self.add_internal_span(&half, trace, labels),
        }
    }

    fn add_client(&mut self, mut half: HalfEdge, trace: Trace, labels: SharedLabels) {
        self.replace_client(&half, trace);
        let counts_unpaired = self.rules.count_unpaired;
        if counts_unpaired && let Some(called) = labels.kept {
            if !half.is_messaging {
                return self.restore_counted_client(&half, trace, labels);
            }
            // A restored producer without a consumer has counted on the edge to its queue.
            half.has_queue |= called == 0;
        }
        let mut is_settled = labels.kept.is_some();
        half.is_already_counted |= is_settled;
        if half.has_queue && !is_settled {
            self.complete_single(Connection::ToQueue, &half, &labels);
            is_settled = true;
            half.is_already_counted = true;
        }
        let mut called = CalledServices {
            first: labels.kept.unwrap_or_default(),
            has_others: false,
        };
        let mut is_rejected = false;
        let mut shares_id = false;
        if let Some(service) = self.match_counted_root(&half, trace, &labels) {
            called.first = service;
            (shares_id, is_settled, half.is_already_counted) = (true, true, true);
        }
        let mut may_have_more = true;
        while may_have_more
            && let Some(found) =
                self.find_waiting_server(&half, trace, Some(&labels), &mut shares_id)
            && let Some(server) = self.take_server(found.position, trace)
        {
            may_have_more = found.may_have_more;
            let (callee, came_ms) = (server.half(), server.since_ms());
            let was_kept_late = server.has(flag::LATE);
            let Some(server_labels) = server.labels else {
                is_rejected = true;
                continue;
            };
            if self.has_called(half.span_id, called, trace, server_labels.service) {
                self.edges.discard(&callee, DiscardReason::SameCall);
                continue;
            }
            if shares_id {
                self.edges.confirm_id_sharing(&labels);
                self.edges.confirm_id_sharing(&server_labels);
            }
            if counts_unpaired {
                let (client, server) = ((&half, &labels), (&callee, &server_labels));
                self.edges.learn_pair(client, server, called.first == 0);
            }
            if was_kept_late && let Some(history) = &server_labels.parents {
                history.note_late_parent(false);
            }
            self.add_called_service(&half, &mut called, trace, &server_labels);
            // The half-edge that arrived last gives the edge its weight and time. A waiting one
            // can be the last only if it came from another generator.
            let last = if came_ms > self.now_ms {
                &callee
            } else {
                &half
            };
            let client = (&half, SharedLabels::clone(&labels));
            self.complete_pair(client, (&callee, server_labels), last);
            is_settled = true;
            half.is_already_counted = true;
        }
        if is_rejected && !is_settled {
            self.edges
                .discard(&half, DiscardReason::ServiceGraphsFiltered);
            is_settled = true;
        }
        if counts_unpaired {
            if !is_settled && let Some(service) = self.match_counted_server(&half, trace, &labels) {
                (called.first, is_settled) = (service, true);
            }
            half.is_nested = self.is_nested(&half, trace, labels.service);
        }
        let (mut indexes, mut flags) = (flag::IN_CALLERS, 0);
        // A nested call to a database waits, because another of its spans may count instead.
        if half.is_database && !self.rules.observed.database_server && !half.is_nested {
            if !is_settled {
                self.complete_single(Connection::Database, &half, &labels);
                is_settled = true;
            }
            if counts_unpaired {
                self.edges.learn_database(&labels);
                flags = flag::COUNTED_ALONE;
            } else {
                // Without `database_wait_for_server`, the database's own span is not matched.
                indexes = 0;
            }
        }
        if half.is_nested || self.rules.keeps_parents() && !half.has_local_parent {
            indexes |= self.as_callee(&half, trace);
        }
        let mut client = PendingSpan::new(&half, Some(labels), self.now_ms);
        client.called = called.first;
        flags |= u32::from(called.has_others) * flag::CALLED_SEVERAL;
        client.set(flags | (u32::from(shares_id) * flag::SHARES_ID));
        let position = match is_settled {
            true => self.keep(client, trace, indexes),
            false => self.wait(client, trace, indexes),
        };
        if let Some(position) = position.filter(|_| half.is_nested) {
            self.merge_nested_clients(position, trace);
        }
    }

    /// Returns [`flag::IN_CALLEES`] if the parent of a client or internal span should find it. A span
    /// with too many siblings does without, and can still find its own counterpart.
    #[inline]
    fn as_callee(&self, half: &HalfEdge, trace: Trace) -> u32 {
        let parent = half.parent_span_id;
        let is_callee = parent != [0; 8] && self.shard.has_room_for_callee(trace, parent);
        u32::from(is_callee) * flag::IN_CALLEES
    }

    fn add_filtered_client(&mut self, half: &HalfEdge, trace: Trace) {
        self.replace_client(half, trace);
        self.edges
            .discard(half, DiscardReason::ServiceGraphsFiltered);
        let mut has_met = false;
        while let Some(found) = self.find_waiting_server(half, trace, None, &mut false)
            && let Some(server) = self.take_server(found.position, trace)
        {
            let reason = DiscardReason::ServiceGraphsFiltered;
            self.edges.discard(&server.half(), reason);
            has_met = true;
        }
        let client = PendingSpan::new(half, None, self.now_ms);
        match has_met {
            true => self.keep(client, trace, flag::IN_CALLERS),
            false => self.wait(client, trace, flag::IN_CALLERS),
        };
    }

    fn add_server(&mut self, mut half: HalfEdge, trace: Trace, labels: SharedLabels) {
        if half.shares_id {
            // Its parent is that of its client span, so only the id leads to the caller.
            half.parent_span_id = half.span_id;
        }
        let is_redundant =
            self.tracks_nesting(&half) && self.mark_nested_consumers(&half, trace, labels.service);
        let client = match self.find_client_with_same_id(&half, trace) {
            Some(position) => {
                self.edges.confirm_id_sharing(&labels);
                if let Some(client) = self.shard.get_mut(position) {
                    client.set(flag::SHARES_ID);
                    if let Some(labels) = &client.labels {
                        self.edges.confirm_id_sharing(labels);
                    }
                }
                Some(position)
            }
            None => self.find_parent_client(&half, trace, Some(&labels)),
        };
        if let Some(position) = client {
            half.is_root = false;
            return self.match_server(position, half, trace, labels);
        }
        let may_have_caller =
            half.shares_id || labels.shares_ids() || half.is_messaging && self.rules.links;
        if half.is_root && may_have_caller && half.span_id != [0; 8] {
            // It has no parent, so it waits for a client span with its own id, or for a nested consumer.
            half.parent_span_id = half.span_id;
        } else if half.is_root {
            let connection = match half.has_queue || half.is_messaging && self.rules.count_unpaired
            {
                true => Connection::FromQueue,
                false => Connection::VirtualClient,
            };
            self.complete_single(connection, &half, &labels);
            return self.keep_server_as_parent(&half, trace, &labels);
        } else if half.parent_span_id == [0; 8] && half.is_already_counted {
            return self.keep_server_as_parent(&half, trace, &labels);
        }
        let paired_before = labels.parents.as_ref().map_or(0, |it| it.paired());
        let mut server = PendingSpan::new(&half, Some(labels), self.now_ms);
        server.called = paired_before;
        if is_redundant {
            server.set(flag::DUPLICATE_CALL);
        }
        let parent = if self.rules.keeps_parents() || self.tracks_nesting(&half) {
            flag::IN_CALLERS
        } else {
            0
        };
        self.wait(server, trace, flag::IN_CALLEES | parent);
    }

    fn add_filtered_server(&mut self, half: HalfEdge, trace: Trace) {
        self.edges
            .discard(&half, DiscardReason::ServiceGraphsFiltered);
        let client = self.find_client_with_same_id(&half, trace);
        let client = client.or_else(|| self.find_parent_client(&half, trace, None));
        let Some(position) = client else {
            if !half.is_root {
                let server = PendingSpan::new(&half, None, self.now_ms);
                self.wait(server, trace, flag::IN_CALLEES);
            }
            return;
        };
        if let Some(client) = self.shard.get(position)
            && client.spans() > 0
        {
            let client = client.half();
            self.edges
                .discard(&client, DiscardReason::ServiceGraphsFiltered);
            self.shard.settle(position);
        }
    }

    /// Matches a server span with the client span at a position.
    pub(super) fn match_server(
        &mut self,
        position: u32,
        half: HalfEdge,
        trace: Trace,
        labels: SharedLabels,
    ) {
        let Some(client) = self.shard.get(position) else {
            return;
        };
        let Some(client_labels) = client.labels.clone() else {
            return self
                .edges
                .discard(&half, DiscardReason::ServiceGraphsFiltered);
        };
        if client.has(flag::COUNTED_ALONE) {
            self.keep_server_as_parent(&half, trace, &labels);
            return self.add_late_server(position, &half, labels);
        }
        let (caller, is_client_last) = (client.half(), client.since_ms() > self.now_ms);
        let is_first = client.called == 0;
        if !self.record_call(position, trace, &labels) {
            // Another span of the service was matched already. This one waits in case the trace is
            // sent again with the same ids, which repeats all of its calls.
            let mut server = PendingSpan::new(&half, Some(labels), self.now_ms);
            server.set(flag::DUPLICATE_CALL);
            self.wait(server, trace, flag::IN_CALLEES);
            return;
        }
        self.shard.settle(position);
        if self.rules.count_unpaired {
            self.edges
                .learn_pair((&caller, &client_labels), (&half, &labels), is_first);
        }
        if caller.is_nested {
            self.merge_nested_clients(position, trace);
        }
        self.keep_server_as_parent(&half, trace, &labels);
        let last = if is_client_last { &caller } else { &half };
        self.complete_pair((&caller, client_labels), (&half, labels), last);
    }

    /// Adds an internal span. Servers that wait for it now wait for its parent instead, and may be
    /// matched there.
    fn add_internal_span(&mut self, half: &HalfEdge, trace: Trace, labels: Option<SharedLabels>) {
        if half.has_local_parent && !self.rules.bridge {
            self.edges.discard(half, DiscardReason::KindNotApplicable);
            let span = PendingSpan::new(half, labels, self.now_ms);
            return self.shard.log_parent(span, self.rules.max_settled);
        }
        let is_internal = |known: &PendingSpan| known.role == Role::Internal;
        if self
            .shard
            .find_caller(trace, half.span_id, is_internal)
            .is_some()
        {
            // The same span was sent again.
            return self.edges.discard(half, DiscardReason::KindNotApplicable);
        }
        let mut indexes = flag::IN_CALLERS;
        if labels.is_some() {
            indexes |= self.as_callee(half, trace);
        }
        self.wait(PendingSpan::new(half, labels, self.now_ms), trace, indexes);
        let beyond = self.shard.skip_internal_spans(trace, half.span_id);
        if !self.rules.bridge || beyond == half.span_id {
            return;
        }
        // A server with the same id as this span waits for a client with that id, not for this
        // span.
        let is_below =
            |server: &PendingSpan| server.span_id != half.span_id && is_open_server(server);
        while let Some(position) = self.shard.find_callee(trace, half.span_id, is_below)
            && let Some(server) = self.shard.remove(position, trace)
        {
            let mut half = server.half();
            half.is_already_counted |= server.is_filtered();
            let labels = server
                .labels
                .map_or(HalfLabels::Unneeded, HalfLabels::Known);
            self.offer(half, trace, labels);
        }
    }

    /// Removes the client span with the same id as a new one, which replaces it.
    fn replace_client(&mut self, half: &HalfEdge, trace: Trace) {
        let known = self.shard.find_caller(trace, half.span_id, is_client);
        let Some(client) = known.and_then(|position| self.shard.remove(position, trace)) else {
            return;
        };
        if client.spans() > 0 {
            self.edges.discard(&client.half(), DiscardReason::Replaced);
        }
        if client.has(flag::CALLED_SEVERAL) {
            let is_note = |note: &PendingSpan| note.has(flag::CALL_RECORD);
            while let Some(position) = self.shard.find_callee(trace, half.span_id, is_note) {
                self.shard.remove(position, trace);
            }
        }
    }

    /// Removes a server span that has found its client. It stays in the store if later spans may
    /// search for it as their parent.
    fn take_server(&mut self, position: u32, trace: Trace) -> Option<PendingSpan> {
        let server = self.shard.get(position)?;
        if !server.has(flag::IN_CALLERS) || !server.has(flag::ROOT | flag::MESSAGING) {
            let server = self.shard.remove(position, trace)?;
            if server.has(flag::IN_CALLERS) {
                self.shard
                    .log_parent(server.clone(), self.rules.max_settled);
            }
            return Some(server);
        }
        let server = self.shard.get(position).cloned();
        self.shard.remove_from_callees(position, trace);
        self.shard.settle(position);
        server
    }

    /// Returns whether a call of a client span to a service was already counted.
    fn has_called(
        &self,
        client_id: [u8; 8],
        called: CalledServices,
        trace: Trace,
        service: u32,
    ) -> bool {
        let is_note = |note: &PendingSpan| note.has(flag::CALL_RECORD) && note.service() == service;
        called.first == service
            || called.has_others && self.shard.find_callee(trace, client_id, is_note).is_some()
    }

    /// Records that the client span at a position calls a service. Returns false if that was
    /// already recorded.
    pub(super) fn record_call(
        &mut self,
        position: u32,
        trace: Trace,
        labels: &SharedLabels,
    ) -> bool {
        let Some(client) = self.shard.get(position) else {
            return false;
        };
        let mut called = CalledServices {
            first: client.called,
            has_others: client.has(flag::CALLED_SEVERAL),
        };
        if self.has_called(client.span_id, called, trace, labels.service) {
            return false;
        }
        if called.first != 0 {
            let half = client.half();
            self.add_called_service(&half, &mut called, trace, labels);
        }
        if let Some(client) = self.shard.get_mut(position) {
            match called.first {
                0 => client.called = labels.service,
                _ => client.set(flag::CALLED_SEVERAL),
            }
        }
        true
    }

    fn add_called_service(
        &mut self,
        client: &HalfEdge,
        called: &mut CalledServices,
        trace: Trace,
        labels: &SharedLabels,
    ) {
        if called.first == 0 {
            called.first = labels.service;
            return;
        }
        called.has_others = true;
        let note = HalfEdge {
            role: Role::Server,
            span_id: [0; 8],
            parent_span_id: client.span_id,
            is_already_counted: true,
            ..*client
        };
        let mut note = PendingSpan::new(&note, Some(SharedLabels::clone(labels)), self.now_ms);
        note.set(flag::CALL_RECORD);
        self.keep(note, trace, flag::IN_CALLEES);
    }

    /// Completes the edge of a client span and its server span.
    pub(super) fn complete_pair(
        &mut self,
        (client, client_labels): (&HalfEdge, SharedLabels),
        (server, server_labels): (&HalfEdge, SharedLabels),
        last: &HalfEdge,
    ) {
        let edge = Edge {
            connection: connection(client, server),
            client: Some(client),
            server: Some(server),
            last,
        };
        let labels = EdgeLabels {
            connection: edge.connection,
            client: Some(client_labels),
            server: Some(server_labels),
            is_failed: None,
        };
        self.edges.complete(edge, labels, self.rules);
    }

    /// Completes an edge of which only one side has a span.
    fn complete_single(&mut self, connection: Connection, half: &HalfEdge, labels: &SharedLabels) {
        let labels = SharedLabels::clone(labels);
        let (edge, labels) = Edge::alone(connection, half, labels);
        self.edges.complete(edge, labels, self.rules);
    }

    /// Stores a span until its counterpart arrives, and returns its position. Without room it is
    /// discarded.
    fn wait(&mut self, pending: PendingSpan, trace: Trace, indexes: u32) -> Option<u32> {
        let is_callee = indexes & flag::IN_CALLEES != 0;
        let has_room = (self.shard.len() as i64) < self.max_waiting
            && (!is_callee
                || self
                    .shard
                    .has_room_for_callee(trace, pending.parent_span_id));
        if has_room {
            return Some(self.shard.insert(pending, trace, indexes));
        }
        let half = pending.half();
        if let Some(labels) = pending.labels.filter(|_| half.role != Role::Internal) {
            self.edges.discard(&half, DiscardReason::StoreFull);
            self.edges.count_lost_span(&half, labels, 1, self.rules);
        } else {
            self.edges.discard(&half, DiscardReason::KindNotApplicable);
        }
        None
    }

    /// Stores a span that the ledger has already counted, for later counterparts.
    fn keep(&mut self, mut pending: PendingSpan, trace: Trace, indexes: u32) -> Option<u32> {
        if indexes == 0
            || indexes & flag::IN_CALLEES != 0
                && !self
                    .shard
                    .has_room_for_callee(trace, pending.parent_span_id)
        {
            return None;
        }
        pending.set(flag::SETTLED);
        Some(self.shard.insert(pending, trace, indexes))
    }

    /// Stores a matched server span if later spans may search for it: spans of other services,
    /// nested consumers, or a client span with the same id.
    fn keep_server_as_parent(&mut self, half: &HalfEdge, trace: Trace, labels: &SharedLabels) {
        let is_sought = half.is_root || self.tracks_nesting(half);
        if half.span_id == [0; 8] || !is_sought && !self.rules.keeps_parents() {
            return;
        }
        let server = PendingSpan::new(half, Some(SharedLabels::clone(labels)), self.now_ms);
        match is_sought {
            true => _ = self.keep(server, trace, flag::IN_CALLERS),
            false => self.shard.log_parent(server, self.rules.max_settled),
        }
    }

    /// Finds a server span that waits for a client span. `labels` are those of the client.
    ///
    /// `shares_id` becomes true if a server has the client's own id. From then on, servers that
    /// have this client as their parent are not matched with it: they are called by the server
    /// with the same id, and have client spans of their own.
    fn find_waiting_server(
        &self,
        half: &HalfEdge,
        trace: Trace,
        labels: Option<&SharedLabels>,
        shares_id: &mut bool,
    ) -> Option<WaitingServer> {
        let has_same_id = |server: &PendingSpan| server.span_id == half.span_id;
        if half.parent_span_id != [0; 8] {
            let parent = half.parent_span_id;
            let is_same = |server: &PendingSpan| has_same_id(server) && is_open_server(server);
            if let Some(position) = self.shard.find_callee(trace, parent, is_same) {
                *shares_id = true;
                return Some(WaitingServer {
                    position,
                    may_have_more: true,
                });
            }
        }
        // One search finds both and shows whether there are more: nearly always there is one.
        let (mut first, mut same, mut count) = (None, None, 0);
        for (position, server) in self.shard.callees_of(trace, half.span_id) {
            if is_open_server(server) {
                count += 1;
                if has_same_id(server) {
                    same.get_or_insert(position);
                } else if !share_ids(labels, server.labels.as_ref()) {
                    first.get_or_insert(position);
                }
            }
        }
        *shares_id |= same.is_some();
        let position = if *shares_id { same? } else { same.or(first)? };
        Some(WaitingServer {
            position,
            may_have_more: count > 1,
        })
    }

    /// Finds the client span with the same id as a server span.
    fn find_client_with_same_id(&self, half: &HalfEdge, trace: Trace) -> Option<u32> {
        let has_id = half.span_id != [0; 8];
        has_id.then(|| self.shard.find_caller(trace, half.span_id, is_client))?
    }

    /// Finds the client span that is the parent of a server span. `labels` are those of the server.
    ///
    /// If the client's service and the server's service both share span ids, the parent is the
    /// client span of the previous call in the trace, which did not call this server.
    pub(super) fn find_parent_client(
        &self,
        half: &HalfEdge,
        trace: Trace,
        labels: Option<&SharedLabels>,
    ) -> Option<u32> {
        let is_parent = |known: &PendingSpan| {
            is_client(known)
                && !known.has(flag::SHARES_ID)
                && !share_ids(known.labels.as_ref(), labels)
        };
        let has_parent = half.parent_span_id != [0; 8];
        has_parent.then(|| {
            self.shard
                .find_caller(trace, half.parent_span_id, is_parent)
        })?
    }
}

/// Returns whether calls between two services have one span id for both sides, as far as known.
fn share_ids(client: Option<&SharedLabels>, server: Option<&SharedLabels>) -> bool {
    let shares_ids = |labels: Option<&SharedLabels>| labels.is_some_and(|l| l.shares_ids());
    shares_ids(server) && shares_ids(client)
}

fn is_client(known: &PendingSpan) -> bool {
    known.role == Role::Client && known.has(flag::IN_CALLERS)
}

/// Returns whether this is a server span that waits for its client.
pub(super) fn is_open_server(known: &PendingSpan) -> bool {
    known.role == Role::Server && !known.has(flag::SETTLED | flag::CALL_RECORD)
}
