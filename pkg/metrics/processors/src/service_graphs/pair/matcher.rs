//! Matches the spans of one shard: as they arrive, and when their waiting time is over.
//!
//! The client span of a server span is its parent, or has the same id: Zipkin tracers use one id
//! for both sides of a call. A client span stays in the store after its first match, because more
//! server spans can follow: a message can have several consumers, and a request several attempts.
//!
//! A result must not depend on the order of arrival, and a call that has counted cannot be taken back. So each rule
//! that discards a span has to stay true whichever spans follow. `tests/specification.rs` has the expected results.
//!
//! Filtered spans are matched like all others, and their edges are dropped: docs/internals/adr/0087-filter-after-pairing.md.

// Long file: it has every cause of a change of phase, and the rules depend on each other.

use hashbrown::HashSet;
use telemetry::Expected as _;

use super::edge::{Connection, Edge, EdgeLabels, connection};
use super::edge_updates::{EdgeUpdates, ExpiredEdge};
use crate::service_graphs::PEER;
use crate::service_graphs::names::knowledge::Knowledge;
use crate::service_graphs::read::half_edge::{HalfEdge, Role};
use crate::service_graphs::rules::EdgeRules;
use crate::service_graphs::store::label_cache::HalfLabels;
use crate::service_graphs::store::pending_span::{
    Fact, Indexes, Mark, PendingSpan, Phase, Transition,
};
use crate::service_graphs::store::shard::{Shard, Trace};
use crate::service_graphs::store::side_labels::SharedLabels;
use crate::service_graphs::store::span_arena::SpanList;
use crate::span_ledger::DiscardReason;

/// How long after `wait` a counterpart is still recognized, in milliseconds. It covers a Collector's
/// five minutes of retries, as the default slack does.
pub const LATE_MS: i64 = 10 * 60_000;

/// The most server spans that keep waiting for the same parent. Some clients send one
/// `traceparent` with all their requests, and would leave no room for further ones.
const MAX_LATE_SIBLINGS: usize = 16;

/// The most spans of one service between the call that it receives and one that it makes.
const LONGEST_PATH: usize = 64;

/// The most nested client spans of one call. Ids that form a cycle end here, too.
const DEEPEST: usize = 8;

/// The most spans below a client span that are visited for it. A batch job can have many thousands.
const MAX_VISITED: usize = 1_024;

/// Adds spans to one locked shard of the store, or removes expired ones.
#[derive(Debug)]
pub(crate) struct Matcher<'s> {
    pub(crate) edges: &'s mut EdgeUpdates,
    pub(crate) shard: &'s mut Shard,
    pub(crate) rules: &'s EdgeRules,
    pub(crate) now_ms: i64,
    /// The most items that may wait in the shard.
    pub(crate) max_waiting: i64,
}

/// A client span that is not in the store yet, with the results of matching so far.
#[derive(Debug)]
struct NewClient {
    half: HalfEdge,
    labels: SharedLabels,
    called: CalledServices,
    /// Whether it has counted or was discarded, so that it need not wait.
    is_settled: bool,
    /// Whether a server span has its id.
    shares_id: bool,
}

/// A server span that waits for a client span.
#[derive(Clone, Copy, Debug)]
struct WaitingServer {
    position: u32,
    /// Whether further server spans may wait for the same client span.
    may_have_more: bool,
}

/// The services that a span has called.
#[derive(Clone, Copy, Debug, Default)]
struct CalledServices {
    /// The first called service; 0 for none.
    first: u32,
    /// Whether that call has counted without a failure.
    has_succeeded: bool,
    /// The connection with which it has counted.
    connection: Connection,
    /// Whether there are more. Each of them has a [`Phase::CallRecord`] in the store.
    has_others: bool,
}

/// One span of a call, with its labels.
type Side<'a> = (&'a HalfEdge, &'a SharedLabels);

/// How much a client span knows about its call. Of nested spans, those with the highest rank count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Nameless,
    Named,
    /// It names a queue, or a database whose own span it waits for.
    Special,
    /// It is part of an edge.
    Counted,
    /// It is a query. That counts on its arrival unless it is known to be nested, so no other span can replace it.
    Query,
}

/// The client spans above a nested one.
#[derive(Clone, Copy, Debug, Default)]
struct Above {
    /// Their highest rank; `None` if there are none.
    rank: Option<Rank>,
    /// The position of the nearest query.
    query: Option<u32>,
    depth: usize,
}

impl CalledServices {
    #[inline]
    fn of(span: &PendingSpan) -> Self {
        Self {
            first: span.called(),
            has_succeeded: span.has(Mark::Succeeded),
            connection: span.connection(),
            has_others: span.has(Mark::CalledSeveral),
        }
    }

    #[inline]
    fn store_in(self, span: &mut PendingSpan) {
        if span.role() != Role::Server {
            span.set_called(self.first);
            span.set_connection(self.connection);
            span.set(Mark::Succeeded, self.has_succeeded);
        }
        span.set(Mark::CalledSeveral, self.has_others);
    }
}

impl Above {
    /// Returns what is above the children of a span.
    fn with(self, position: u32, rank: Rank) -> Self {
        Self {
            rank: self.rank.max(Some(rank)),
            query: (rank == Rank::Query).then_some(position).or(self.query),
            depth: self.depth + 1,
        }
    }
}

impl NewClient {
    /// Marks the span as counted, so that the ledger does not count it again with further edges.
    fn settle(&mut self) {
        self.is_settled = true;
        self.half.is_already_counted = true;
    }
}

impl EdgeUpdates {
    /// Learns from such calls within one push, before its spans are matched.
    pub(crate) fn learn_shared_roots(&mut self, halves: &[HalfEdge], labels: &[HalfLabels]) {
        let ids = |half: &HalfEdge| (half.trace_id, half.span_id);
        let clients: HashSet<_> = halves
            .iter()
            .filter(|half| is_root_client(half))
            .map(ids)
            .collect();
        if clients.is_empty() {
            return;
        }
        for (half, labels) in halves.iter().zip(labels) {
            if let HalfLabels::Known(labels) = labels
                && half.is_root
                && clients.contains(&ids(half))
            {
                self.confirm_id_sharing(labels);
            }
        }
    }
}

/// New server and internal spans.
impl Matcher<'_> {
    /// Adds a half-edge, and completes the edges that it is part of.
    #[inline]
    pub(crate) fn offer(&mut self, mut half: HalfEdge, trace: Trace, labels: HalfLabels) {
        if half.is_filtered {
            self.edges.reject(&half);
        }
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
            (Role::Server, Some(labels)) => self.add_server(half, trace, labels),
            (Role::Client | Role::Server, None) => telemetry::broken_invariant(),
            (Role::Internal, labels) => self.add_internal_span(&half, trace, labels),
        }
    }

    /// Returns whether the parent of a client or internal span should find it. A span with too many
    /// siblings does without, and can still find its own counterpart.
    #[inline]
    fn can_be_callee(&self, half: &HalfEdge, trace: Trace) -> bool {
        let parent = half.parent_span_id;
        parent != [0; 8] && self.shard.has_room_for_callee(trace, parent)
    }

    /// Returns whether a client span calls a database whose own spans are not matched.
    #[inline]
    fn is_query(&self, is_database: bool) -> bool {
        is_database && !self.rules.observed.database_server && self.rules.count_unpaired
    }

    fn add_server(&mut self, mut half: HalfEdge, trace: Trace, labels: SharedLabels) {
        if half.shares_id {
            // Its parent is that of its client span, so only the id leads to the caller.
            half.parent_span_id = half.span_id;
        }
        if self.tracks_nesting(&half) {
            self.mark_nested_consumers(&mut half, trace, labels.service);
        }
        // A client with the same id comes first. With shared ids, the parent is the client span of the previous call.
        let client = match self.find_client_with_same_id(&half, trace) {
            Some(position) => {
                self.edges.confirm_id_sharing(&labels);
                if let Some(client) = self.shard.get_mut(position) {
                    client.set(Mark::SharesId, true);
                    // The labels of `other` stand for no service, and tenants share them.
                    if let Some(labels) = &client.labels
                        && !SharedLabels::ptr_eq(labels, &self.rules.other_node)
                    {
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
            if half.has_queue || self.rules.virtual_nodes.include(half.is_messaging) {
                self.complete_single(connection, &half, &labels);
            } else {
                self.edges.discard(&half, DiscardReason::Unpaired);
            }
            return self.keep_server_as_parent(&half, trace, &labels);
        } else if half.parent_span_id == [0; 8] && half.is_already_counted {
            return self.keep_server_as_parent(&half, trace, &labels);
        }
        let server = PendingSpan::server(&half, labels, self.now_ms);
        let is_parent = self.rules.keeps_parents() || self.tracks_nesting(&half);
        self.wait(server, trace, Indexes::new(is_parent, true));
    }

    /// Matches a server span with the client span at a position.
    fn match_server(&mut self, position: u32, half: HalfEdge, trace: Trace, labels: SharedLabels) {
        let Some(client) = self.shard.get(position) else {
            return;
        };
        let Some(client_labels) = client.labels.clone().expected() else {
            return;
        };
        if self.is_query(client.is(Fact::Database)) {
            self.keep_server_as_parent(&half, trace, &labels);
            return self.edges.discard(&half, DiscardReason::SameCall);
        }
        if client.phase().is_alone() {
            self.keep_server_as_parent(&half, trace, &labels);
            return self.add_late_server(position, &half, labels);
        }
        // Read before the call is recorded and the client is settled, after which the client looks counted. It can have the later
        // arrival if the server span came from another generator or from Kafka.
        let (caller, is_client_last) = (client.half(), client.since_ms() > self.now_ms);
        let is_first = is_first_callee(client.called(), &labels);
        let sides = [(&caller, &client_labels), (&half, &labels)];
        let Some(connection) = self.record_call(position, trace, connection(&caller, &half), sides)
        else {
            // Another span of the service was matched already. This one waits in case the trace is
            // sent again with the same ids, which repeats all of its calls.
            let mut server = PendingSpan::new(&half, Some(labels), self.now_ms);
            server.advance(Transition::Repeat);
            let is_parent = self.rules.keeps_parents() && half.span_id != [0; 8];
            self.wait(server, trace, Indexes::new(is_parent, true));
            return;
        };
        self.shard.advance(position, Transition::Settle);
        if self.rules.count_unpaired {
            self.edges
                .learn_pair((&caller, &client_labels), (&half, &labels), is_first);
        }
        if caller.is_nested {
            self.merge_nested_clients(position, trace);
        }
        self.keep_server_as_parent(&half, trace, &labels);
        let last = if is_client_last { &caller } else { &half };
        self.complete_pair(connection, (&caller, client_labels), (&half, labels), last);
    }

    /// Adds an internal span. Servers that wait for it now wait for its parent instead, and may be
    /// matched there.
    fn add_internal_span(&mut self, half: &HalfEdge, trace: Trace, labels: Option<SharedLabels>) {
        if half.has_local_parent && !self.rules.bridge {
            self.edges.discard(half, DiscardReason::KindNotApplicable);
            let span = PendingSpan::new(half, labels, self.now_ms);
            return self.shard.log_parent(span, self.rules.max_settled);
        }
        let is_internal = |known: &PendingSpan| known.role() == Role::Internal;
        if self
            .shard
            .find_caller(trace, half.span_id, is_internal)
            .is_some()
        {
            // This span was sent before.
            return self.edges.discard(half, DiscardReason::KindNotApplicable);
        }
        let indexes = Indexes::new(true, labels.is_some() && self.can_be_callee(half, trace));
        self.wait(PendingSpan::new(half, labels, self.now_ms), trace, indexes);
        let beyond = self.shard.skip_internal_spans(trace, half.span_id);
        // If the path leads back to this span, the loop below would find the same servers forever.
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

    /// Completes the edge of a client span and its server span.
    fn complete_pair(
        &mut self,
        connection: Connection,
        (client, client_labels): (&HalfEdge, SharedLabels),
        (server, server_labels): (&HalfEdge, SharedLabels),
        last: &HalfEdge,
    ) {
        let edge = Edge {
            connection,
            client: Some(client),
            server: Some(server),
            last,
        };
        let labels = EdgeLabels::new(edge.connection, Some(client_labels), Some(server_labels));
        self.edges.complete(edge, labels, self.rules);
    }

    /// Completes an edge of which only one side has a span.
    fn complete_single(&mut self, connection: Connection, half: &HalfEdge, labels: &SharedLabels) {
        let labels = SharedLabels::clone(labels);
        let (edge, labels) = Edge::alone(connection, half, labels);
        self.edges.complete(edge, labels, self.rules);
    }

    /// Stores a span until its counterpart arrives, and returns its position. Without room it is
    /// discarded, or counts at once if only the spans with its parent are too many.
    fn wait(&mut self, pending: PendingSpan, trace: Trace, indexes: Indexes) -> Option<u32> {
        let is_crowded = indexes.as_callee
            && !self
                .shard
                .has_room_for_callee(trace, pending.parent_span_id);
        if !is_crowded && (self.shard.len() as i64) < self.max_waiting {
            return Some(self.shard.insert(pending, trace, indexes));
        }
        if is_crowded
            && self.rules.count_unpaired
            && pending.role() == Role::Server
            && !pending.is(Fact::Messaging)
        {
            // Some clients send one `traceparent` with all their requests.
            let position = self.shard.insert(pending, trace, Indexes::NONE);
            self.stop_waiting(position, trace);
            return None;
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
    fn keep(&mut self, mut pending: PendingSpan, trace: Trace, indexes: Indexes) -> Option<u32> {
        if indexes == Indexes::NONE
            || indexes.as_callee
                && !self
                    .shard
                    .has_room_for_callee(trace, pending.parent_span_id)
        {
            return None;
        }
        pending.advance(Transition::Settle);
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
            true => _ = self.keep(server, trace, Indexes::CALLERS),
            false => self.shard.log_parent(server, self.rules.max_settled),
        }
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
    fn find_parent_client(
        &self,
        half: &HalfEdge,
        trace: Trace,
        labels: Option<&SharedLabels>,
    ) -> Option<u32> {
        let is_parent = |known: &PendingSpan| {
            is_client(known)
                && !known.has(Mark::SharesId)
                && !share_ids(known.labels.as_ref(), labels)
        };
        let has_parent = half.parent_span_id != [0; 8];
        has_parent.then(|| {
            self.shard
                .find_caller(trace, half.parent_span_id, is_parent)
        })?
    }
}

/// New client spans: they are matched with the server spans that came before, and stored for later ones.
impl Matcher<'_> {
    /// Adds a client or producer span.
    fn add_client(&mut self, mut half: HalfEdge, trace: Trace, labels: SharedLabels) {
        self.replace_client(&half, trace);
        if self.rules.count_unpaired
            && let Some(called) = labels.kept
        {
            if !half.is_messaging {
                return self.restore_counted_client(&half, trace, labels);
            }
            // A restored producer without a consumer has counted on the edge to its queue.
            half.has_queue |= called == 0;
        }
        let mut client = NewClient {
            half,
            labels,
            called: CalledServices::default(),
            is_settled: false,
            shares_id: false,
        };
        if let Some(service) = client.labels.kept {
            client.called.first = service;
            // A kept span is a producer, and so has the same connection with each consumer.
            client.called.connection = connection(&half, &half);
            client.settle();
        } else if client.half.has_queue {
            self.complete_single(Connection::ToQueue, &client.half, &client.labels);
            client.settle();
        }
        if let Some(service) = self.match_counted_root(&client.half, trace, &client.labels) {
            (client.called.first, client.shares_id) = (service, true);
            client.settle();
        }
        self.match_waiting_servers(&mut client, trace);
        if self.rules.count_unpaired {
            if !client.is_settled
                && let Some(service) =
                    self.match_counted_server(&client.half, trace, &client.labels)
            {
                client.called.first = service;
                client.settle();
            }
            client.half.is_nested = self.is_nested(&client.half, trace, client.labels.service);
        }
        self.store_client(client, trace);
    }

    #[inline]
    fn match_waiting_servers(&mut self, client: &mut NewClient, trace: Trace) {
        let mut may_have_more = true;
        while may_have_more
            && let Some(found) =
                self.find_waiting_server(&client.half, trace, &client.labels, &mut client.shares_id)
            && let Some(server) = self.take_server(found.position, trace)
        {
            may_have_more = found.may_have_more;
            self.pair_with_server(client, server, trace);
        }
    }

    /// Completes the edge to a server span, unless its service was called already.
    #[inline]
    fn pair_with_server(&mut self, client: &mut NewClient, server: PendingSpan, trace: Trace) {
        let (callee, came_ms) = (server.half(), server.since_ms());
        let was_kept_late = server.phase().is_late();
        let Some(labels) = server.labels else {
            return;
        };
        if client.shares_id {
            self.edges.confirm_id_sharing(&client.labels);
            self.edges.confirm_id_sharing(&labels);
        }
        let is_first = is_first_callee(client.called.first, &labels);
        let sides = [(&client.half, &client.labels), (&callee, &labels)];
        let connection = connection(&client.half, &callee);
        let call = match self.is_query(client.half.is_database) {
            true => None,
            false => self.note_call(&mut client.called, trace, connection, sides),
        };
        let Some(connection) = call else {
            return self.edges.discard(&callee, DiscardReason::SameCall);
        };
        if self.rules.count_unpaired {
            self.edges
                .learn_pair((&client.half, &client.labels), (&callee, &labels), is_first);
        }
        if was_kept_late && let Some(history) = &labels.parents {
            history.note_late_parent(false);
        }
        // The half-edge that arrived last gives the edge its weight and time. A waiting one can be
        // the last only if it came from another generator.
        let last = if came_ms > self.now_ms {
            &callee
        } else {
            &client.half
        };
        let caller = (&client.half, SharedLabels::clone(&client.labels));
        self.complete_pair(connection, caller, (&callee, labels), last);
        client.settle();
    }

    /// Stores a client span. A call to a database counts now, because no server span is expected.
    #[inline]
    fn store_client(&mut self, mut client: NewClient, trace: Trace) {
        let half = &client.half;
        let (mut indexes, mut is_alone) = (Indexes::CALLERS, false);
        // A nested call to a database waits, because another of its spans may count instead.
        if half.is_database && !self.rules.observed.database_server && !half.is_nested {
            if !client.is_settled {
                self.complete_single(Connection::Database, half, &client.labels);
                (client.is_settled, client.called.has_succeeded) = (true, !half.is_failed);
            }
            if self.rules.count_unpaired {
                self.edges.learn_database(&client.labels);
                is_alone = true;
            } else {
                // Without `database_wait_for_server`, the database's own span is not matched.
                indexes = Indexes::NONE;
            }
        }
        if half.is_nested || self.rules.keeps_parents() && !half.has_local_parent {
            indexes.as_callee = self.can_be_callee(half, trace);
        }
        let mut span = PendingSpan::new(half, Some(client.labels), self.now_ms);
        client.called.store_in(&mut span);
        span.set(Mark::SharesId, client.shares_id);
        if is_alone {
            span.advance(Transition::Settle);
            span.advance(Transition::CountAlone);
        }
        let position = if client.is_settled {
            self.keep(span, trace, indexes)
        } else {
            self.wait(span, trace, indexes)
        };
        if let Some(position) = position.filter(|_| half.is_nested) {
            self.merge_nested_clients(position, trace);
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
        // Old records would make the calls of the new span look like duplicates.
        if client.has(Mark::CalledSeveral) {
            let is_note = |note: &PendingSpan| note.phase() == Phase::CallRecord;
            while let Some(position) = self.shard.find_callee(trace, half.span_id, is_note) {
                self.shard.remove(position, trace);
            }
        }
    }

    /// Removes a server span that has found its client. It stays in the store if later spans may
    /// search for it as their parent.
    fn take_server(&mut self, position: u32, trace: Trace) -> Option<PendingSpan> {
        let server = self.shard.get(position)?;
        if !server.has(Mark::InCallers) || !server.is(Fact::Root) && !server.is(Fact::Messaging) {
            let server = self.shard.remove(position, trace)?;
            if server.has(Mark::InCallers) {
                self.shard
                    .log_parent(server.clone(), self.rules.max_settled);
            }
            return Some(server);
        }
        let server = self.shard.get(position).cloned();
        self.shard.remove_from_callees(position, trace);
        self.shard.advance(position, Transition::Settle);
        server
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
        labels: &SharedLabels,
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
                } else if !share_ids(Some(labels), server.labels.as_ref()) {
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
}

/// Records the services that a span has called, so that each counts once. A call fails if any of its spans fails.
impl Matcher<'_> {
    /// Records a call in the caller's span at a position, as [`note_call`](Self::note_call) does.
    #[inline]
    fn record_call(
        &mut self,
        position: u32,
        trace: Trace,
        connection: Connection,
        sides: [Side<'_>; 2],
    ) -> Option<Connection> {
        let mut called = self.shard.get(position).map(CalledServices::of)?;
        let call = self.note_call(&mut called, trace, connection, sides);
        if let Some(caller) = self.shard.get_mut(position) {
            called.store_in(caller);
        }
        call
    }

    /// Records that a span calls a service, and returns the connection of the edge to complete. With `None`, the callee's
    /// span is another attempt of a call that has counted, and adds only its failure.
    ///
    /// The first span of a call gives the connection even if it is filtered, so that a filter moves no call to another edge.
    #[inline]
    fn note_call(
        &mut self,
        called: &mut CalledServices,
        trace: Trace,
        connection: Connection,
        [(caller, caller_labels), (callee, labels)]: [Side<'_>; 2],
    ) -> Option<Connection> {
        let observed = self.rules.observed;
        let edge = |connection| Edge {
            connection,
            client: Some(caller),
            server: Some(callee),
            last: callee,
        };
        let is_failed = |connection| !callee.is_filtered && edge(connection).is_failed(observed);
        if called.first == 0 && caller.role != Role::Server {
            (called.first, called.connection) = (uncounted(labels), connection);
        }
        if caller.is_filtered {
            return Some(connection);
        }
        if called.first == uncounted(labels) {
            if !callee.is_filtered {
                (called.first, called.has_succeeded) =
                    (labels.service, !is_failed(called.connection));
            }
            return Some(called.connection);
        }
        let is_record = |span: &PendingSpan| {
            span.phase() == Phase::CallRecord && span.service() == labels.service
        };
        // The failure belongs to the edge that has the call, whatever the kind of this span is.
        let failed = if called.first == labels.service {
            let fails = is_failed(called.connection) && std::mem::take(&mut called.has_succeeded);
            fails.then_some(called.connection)
        } else if called.has_others
            && let Some(position) = self.shard.find_callee(trace, caller.span_id, is_record)
        {
            let record = self.shard.get_mut(position)?;
            let connection = record.connection();
            if record.has(Mark::UNCOUNTED) {
                record.set(Mark::UNCOUNTED, callee.is_filtered);
                record.set(Mark::Succeeded, !is_failed(connection));
                return Some(connection);
            }
            (is_failed(connection) && self.take_success(position)).then_some(connection)
        } else {
            called.has_others = true;
            self.add_call_record(
                caller,
                trace,
                (callee, labels),
                connection,
                !is_failed(connection),
            );
            return Some(connection);
        };
        if let Some(connection) = failed {
            let labels = EdgeLabels::new(
                connection,
                Some(caller_labels.clone()),
                Some(labels.clone()),
            );
            self.edges.add_failure(edge(connection), labels, self.rules);
        }
        // A filtered span need not wait for a repetition of its call. Its edge is dropped.
        callee.is_filtered.then_some(connection)
    }

    /// Returns whether the call of the span at a position has no failure yet, and notes that it now gets one.
    fn take_success(&mut self, position: u32) -> bool {
        let had_succeeded = self
            .shard
            .get(position)
            .is_some_and(|it| it.has(Mark::Succeeded));
        self.shard.set(position, Mark::Succeeded, false);
        had_succeeded
    }

    /// Adds a failure to the call that the span at a position has counted alone, unless that has one.
    fn fail_call_of(&mut self, position: u32, connection: Connection) {
        if self.take_success(position)
            && let Some(span) = self.shard.get(position)
            && let Some(labels) = span.labels.clone()
        {
            let half = span.half();
            let (edge, labels) = Edge::alone(connection, &half, labels);
            self.edges.add_failure(edge, labels, self.rules);
        }
    }

    /// Stores an entry which says that a span has called the service with these labels.
    fn add_call_record(
        &mut self,
        caller: &HalfEdge,
        trace: Trace,
        (callee, labels): Side<'_>,
        connection: Connection,
        has_succeeded: bool,
    ) {
        let record = HalfEdge {
            role: Role::Server,
            span_id: [0; 8],
            parent_span_id: caller.span_id,
            is_already_counted: true,
            ..*caller
        };
        let mut record = PendingSpan::new(&record, Some(SharedLabels::clone(labels)), self.now_ms);
        record.advance(Transition::RecordCall);
        record.set(Mark::Succeeded, has_succeeded);
        record.set(Mark::UNCOUNTED, callee.is_filtered);
        record.set_connection(connection);
        self.keep(record, trace, Indexes::CALLEES);
    }
}

/// Finds calls at the root of a trace whose two sides share a span id, as in Zipkin.
///
/// The server span of such a call has no parent and usually arrives first. It looks like a request of
/// `user` until its service is known to share ids.
impl Matcher<'_> {
    /// Matches a client span with a server span that has already counted as a request of `user`. Returns
    /// the called service.
    #[inline]
    fn match_counted_root(
        &mut self,
        client: &HalfEdge,
        trace: Trace,
        labels: &SharedLabels,
    ) -> Option<u32> {
        if !is_root_client(client) {
            return None;
        }
        let is_counted = |span: &PendingSpan| {
            span.is(Fact::Root)
                && !span.phase().is_open()
                && span.parent_span_id == [0; 8]
                && !span.has(Mark::SharesId)
        };
        let position = self.shard.find_caller(trace, client.span_id, is_counted)?;
        let server = self.shard.get_mut(position)?;
        // So a repeated client span does not match this server span again.
        server.set(Mark::SharesId, true);
        let (half, server_labels) = (server.half(), server.labels.clone()?);
        let service = server_labels.service;
        self.edges.confirm_id_sharing(labels);
        self.edges.confirm_id_sharing(&server_labels);
        self.complete_pair(
            connection(client, &half),
            (client, SharedLabels::clone(labels)),
            (&half, server_labels),
            client,
        );
        Some(service)
    }
}

/// Recognizes the other side of a call that was counted alone, so that the
/// call does not count again.
impl Matcher<'_> {
    /// Adds a server span to the call of the counted client span at a position.
    fn add_late_server(&mut self, position: u32, half: &HalfEdge, labels: SharedLabels) {
        let Some(client) = self.shard.get_mut(position) else {
            return;
        };
        let (caller, caller_labels) = (client.half(), client.labels.clone());
        let was_on_its_edge = client.called() == labels.service;
        if !caller.is_database {
            // From now on it is a paired span, which can have server spans of further services.
            client.set_called(labels.service);
            client.set(Mark::Succeeded, false);
            self.shard.advance(position, Transition::Join);
        }
        let Some(caller_labels) = caller_labels.filter(|_| !caller.is_database) else {
            return self.edges.discard(half, DiscardReason::SameCall);
        };
        self.edges
            .learn_pair((&caller, &caller_labels), (half, &labels), true);
        // With these settings, the call has a place in the server's histogram already, or its
        // series depends on the result.
        if was_on_its_edge && !self.rules.observed.absent_side && !self.rules.has_failed_label {
            let (client, server) = ((&caller, caller_labels), (half, labels));
            self.edges.observe_late_server(client, server, self.rules);
        } else {
            self.edges.discard(half, DiscardReason::SameCall);
        }
    }

    /// Discards a client span whose server span was counted as a call from outside. Returns the
    /// called service.
    #[inline]
    fn match_counted_server(
        &mut self,
        half: &HalfEdge,
        trace: Trace,
        labels: &SharedLabels,
    ) -> Option<u32> {
        let is_it = |span: &PendingSpan| span.is_counted_server() && !span.is(Fact::Messaging);
        let position = self.shard.find_callee(trace, half.span_id, is_it)?;
        let server = self.shard.remove(position, trace)?;
        let (callee, callee_labels) = (server.half(), server.labels?);
        if let Some(history) = &callee_labels.parents {
            history.note_late_parent(true);
        }
        self.edges
            .learn_pair((half, labels), (&callee, &callee_labels), true);
        self.edges.discard(half, DiscardReason::SameCall);
        Some(callee_labels.service)
    }

    /// Adds a counted client span that was saved, or that another generator has sent.
    fn restore_counted_client(&mut self, half: &HalfEdge, trace: Trace, labels: SharedLabels) {
        let called = labels.kept.unwrap_or_default();
        let mut client = PendingSpan::new(half, Some(labels), self.now_ms);
        client.set_called(called);
        for transition in [
            Transition::Settle,
            Transition::CountAlone,
            Transition::KeepLate,
        ] {
            client.advance(transition);
        }
        let position = self.shard.insert(client, trace, Indexes::CALLERS);
        // After a change of the ring, the server span may have arrived here first.
        if let Some(server) = self.shard.find_callee(trace, half.span_id, is_open_server) {
            self.match_removed_server(position, server, trace);
        }
    }
}

/// Counts a call once if a service has nested client spans for it: an SDK over HTTP, or an ORM over
/// a driver.
///
/// A span with a counterpart always counts, and so does the innermost query. Of the others, the inner one counts,
/// because it knows the target best. The outer one counts if its [`Rank`] is higher.
impl Matcher<'_> {
    /// Returns whether a new client span may have another one directly above or below it.
    #[inline]
    fn is_nested(&self, half: &HalfEdge, trace: Trace, service: u32) -> bool {
        let is_own = |span: &PendingSpan| span.role() == Role::Client && span.service() == service;
        let may_have_outer = !half.has_local_parent && half.parent_span_id != [0; 8];
        half.is_nested
            || (self.shard.find_callee(trace, half.span_id, is_own)).is_some()
            || may_have_outer
                && (self.shard.find_caller(trace, half.parent_span_id, is_own)).is_some()
    }

    /// Decides which spans around a client span count. Call this after it has arrived or was paired.
    fn merge_nested_clients(&mut self, position: u32, trace: Trace) {
        // The spans above it, the nearest one first, each with what is above that.
        let (mut outer, mut count) = ([(0, Above::default()); DEEPEST], 0);
        let mut inner = position;
        for (place, _) in &mut outer {
            let Some(next) = self.outer_client(inner, trace) else {
                break;
            };
            (*place, inner, count) = (next, next, count + 1);
        }
        let outer = outer.get_mut(..count).unwrap_or_default();
        let mut above = Above::default();
        for (position, its_above) in outer.iter_mut().rev() {
            *its_above = above;
            above = above.with(*position, self.rank(*position));
        }
        let mut below = self.merge_downwards(position, trace, Above { depth: 0, ..above }, &mut {
            MAX_VISITED
        });
        for &mut (position, above) in outer {
            self.merge_client(position, above, Some(below));
            below = below.max(self.rank(position));
        }
    }

    /// Decides about a client span and those below it. Returns their highest rank.
    fn merge_downwards(
        &mut self,
        position: u32,
        trace: Trace,
        above: Above,
        budget: &mut usize,
    ) -> Rank {
        let rank = self.rank(position);
        let (mut below, mut index) = (None, 0);
        while *budget > 0
            && above.depth < DEEPEST
            && let Some(inner) = self.inner_client(position, index, trace)
        {
            (*budget, index) = (*budget - 1, index + 1);
            below = below.max(Some(self.merge_downwards(
                inner,
                trace,
                above.with(position, rank),
                budget,
            )));
        }
        self.merge_client(position, above, below);
        below.map_or(rank, |below| below.max(rank))
    }

    /// Discards a waiting client span if another one counts for its call. It stays in the store, because a server span
    /// may still come. `below` is the highest rank below it.
    fn merge_client(&mut self, position: u32, above: Above, below: Option<Rank>) {
        if above.rank.is_none() && below.is_none() {
            return;
        }
        let rank = self.rank(position);
        let Some(span) = self.shard.get_mut(position) else {
            return;
        };
        span.set(Mark::Nested, true);
        span.set(
            Mark::LocalParent,
            span.has(Mark::LocalParent) || above.rank.is_some(),
        );
        if !span.phase().is_open() {
            return;
        }
        let half = span.half();
        let gives_way = match rank {
            Rank::Nameless => above.rank.is_some() || below >= Some(Rank::Named),
            Rank::Named => above.rank >= Some(Rank::Special) || below >= Some(Rank::Named),
            Rank::Special => above.rank >= Some(Rank::Counted) || below >= Some(Rank::Special),
            Rank::Counted => false,
            Rank::Query => below == Some(Rank::Query),
        };
        // An ORM's span that came first has counted, although its queries should. It stands for one of them.
        let has_counted = |orm: &u32| {
            (self.shard.get(*orm)).is_some_and(|it| it.phase().is_alone() && !it.is_filtered())
        };
        let counted_orm = above
            .query
            .filter(|orm| rank == Rank::Query && !gives_way && has_counted(orm));
        if gives_way || counted_orm.is_some() {
            self.edges.discard(&half, DiscardReason::SameCall);
            self.shard.advance(position, Transition::Settle);
        }
        if let Some(orm) = counted_orm {
            if half.is_failed {
                self.fail_call_of(orm, Connection::Database);
            }
            self.shard.advance(orm, Transition::Join);
            self.shard.advance(position, Transition::CountAlone);
        }
    }

    fn rank(&self, position: u32) -> Rank {
        match self.shard.get(position) {
            Some(span) if self.is_query(span.is(Fact::Database)) => Rank::Query,
            Some(span) if is_counted(span) => Rank::Counted,
            Some(span) if span.is(Fact::Database) || span.is(Fact::Messaging) => Rank::Special,
            Some(span) if has_name(span) => Rank::Named,
            _ => Rank::Nameless,
        }
    }

    /// Pairs the client spans around an expiring one with their children in other services. It must not count alone
    /// if one of them has a counterpart, and without it they cannot find each other.
    fn pair_nested_clients(&mut self, position: u32, trace: Trace) {
        let mut above = Some(position);
        for _ in 0..DEEPEST {
            above = above.and_then(|inner| self.outer_client(inner, trace));
            let Some(outer) = above else { break };
            self.pair_by_parent(outer, trace);
        }
        self.pair_inner_clients(position, trace, DEEPEST, &mut { MAX_VISITED });
    }

    fn pair_inner_clients(
        &mut self,
        position: u32,
        trace: Trace,
        depth: usize,
        budget: &mut usize,
    ) {
        let mut index = 0;
        while *budget > 0
            && depth > 0
            && let Some(inner) = self.inner_client(position, index, trace)
        {
            (*budget, index) = (*budget - 1, index + 1);
            self.pair_by_parent(inner, trace);
            self.pair_inner_clients(inner, trace, depth - 1, budget);
        }
    }

    /// Keeps the spans around a client span that has counted alone, because a late server span can have
    /// any of them as its parent: those above it, and the first ones below it.
    fn keep_nested_clients_late(&mut self, position: u32, trace: Trace, keep: Transition) {
        let (mut above, mut below) = (Some(position), Some(position));
        for _ in 0..DEEPEST {
            above = above.and_then(|inner| self.outer_client(inner, trace));
            below = below.and_then(|outer| self.inner_client(outer, 0, trace));
            for other in above.into_iter().chain(below) {
                if let Some(span) = self.shard.get(other)
                    && !span.phase().is_open()
                    && !span.is(Fact::Messaging)
                    && !is_counted(span)
                {
                    self.shard.advance(other, Transition::CountAlone);
                    self.shard.keep_late(other, trace, keep);
                }
            }
        }
    }

    fn outer_client(&self, position: u32, trace: Trace) -> Option<u32> {
        let inner = self.shard.get(position)?;
        let is_outer = |outer: &PendingSpan| is_same_call(outer, inner);
        self.shard
            .find_caller(trace, inner.parent_span_id, is_outer)
    }

    /// Returns the client span with an index among those directly below another one.
    fn inner_client(&self, position: u32, index: usize, trace: Trace) -> Option<u32> {
        let outer = self.shard.get(position)?;
        let below = self.shard.callees_of(trace, outer.span_id);
        let mut inner = below.filter(|(_, inner)| is_same_call(outer, inner));
        inner.nth(index).map(|(position, _)| position)
    }
}

/// Counts a message once if a service has a "process" span below a "receive" span.
///
/// Either span can lack a producer, and would then become an edge from `user` or from the queue. If the
/// inner span has links, it counts. Otherwise the outer one does.
impl Matcher<'_> {
    /// Returns whether a span is a consumer whose nesting matters with the tenant's settings.
    #[inline]
    fn tracks_nesting(&self, half: &HalfEdge) -> bool {
        let is_needed = self.rules.links || self.rules.count_unpaired || half.has_queue;
        half.is_messaging && is_needed && half.span_id != [0; 8]
    }

    /// Marks stored consumers that a new one makes redundant, and the new one if it is redundant itself.
    fn mark_nested_consumers(&mut self, half: &mut HalfEdge, trace: Trace, service: u32) {
        let is_other = |span: &PendingSpan| {
            span.role() == Role::Server
                && span.is(Fact::Messaging)
                && span.service() == service
                && ![half.span_id, [0; 8]].contains(&span.span_id)
        };
        // The ledger counts a span with links by its first link.
        let has_links = half.is_already_counted;
        let outer = self.shard.find_caller(trace, half.parent_span_id, is_other);
        if let Some(outer) = outer.filter(|_| has_links) {
            self.shard.advance(outer, Transition::MakeRedundant);
        } else if let Some(outer) = outer.and_then(|position| self.shard.get_mut(position)) {
            outer.set(Mark::Poll, false);
        }
        let is_unmarked = |span: &PendingSpan| is_other(span) && span.phase() == Phase::Waiting;
        while let Some(inner) = self.shard.find_callee(trace, half.span_id, is_unmarked) {
            self.shard.advance(inner, Transition::MakeRedundant);
            half.is_poll = false;
        }
        let is_linked = |span: &PendingSpan| is_other(span) && span.is(Fact::AlreadyCounted);
        half.is_redundant |= has_links
            || outer.is_some()
            || self
                .shard
                .find_callee(trace, half.span_id, is_linked)
                .is_some();
    }
}

/// Removes spans whose waiting time is over. They count alone, become edges
/// to virtual nodes, or are discarded as unpaired.
///
/// With `pair_any_span_kind`, a span whose parent is in another service is a call, whatever the
/// kinds of both are. Such edges are completed here and not earlier: spans between the client and
/// server span of an ordinary call must not make a second edge, and these may arrive in any order.
impl Matcher<'_> {
    /// Removes all spans of the shard whose waiting time is over.
    pub(crate) fn expire(&mut self, knowledge: &mut Knowledge) {
        // The steps below search only the indexes, so logged parents must be there first.
        self.shard.recall_parents(self.rules.wait_ms, self.now_ms);
        let expired_ms = self.now_ms - self.rules.wait_ms;
        for list in [SpanList::Waiting, SpanList::Settled] {
            while let Some(position) = self.shard.next_expired(list, expired_ms, self.now_ms)
                && let Some(trace) = self.shard.trace_of(position)
            {
                // The order matters: a span counts alone only after both ways to find a counterpart have failed.
                if self.match_despite_id_sharing(position, trace) {
                    continue;
                }
                if self.rules.any_kind {
                    self.pair_by_parent(position, trace);
                    let is_undecided = |it: &PendingSpan| it.has(Mark::Nested) && !is_counted(it);
                    if self.shard.get(position).is_some_and(is_undecided) {
                        self.pair_nested_clients(position, trace);
                    }
                }
                if self.rules.count_unpaired && self.end_unpaired(position, trace, knowledge) {
                    continue;
                }
                if let Some(pending) = self.shard.remove(position, trace) {
                    self.end(pending);
                }
            }
        }
        self.expire_late();
    }

    /// Matches an expiring span with counterparts that have other ids, although the services of both
    /// share span ids: they may do so only in calls with other services. Returns whether the span
    /// was removed.
    fn match_despite_id_sharing(&mut self, position: u32, trace: Trace) -> bool {
        let is_open = |span: &&PendingSpan| {
            let shares_ids = span.labels.as_ref().is_some_and(|of| of.shares_ids());
            shares_ids && span.phase() == Phase::Waiting && !span.has(Mark::SharesId)
        };
        let Some(span) = self.shard.get(position).filter(is_open) else {
            return false;
        };
        match span.role() {
            Role::Client => {
                let span_id = span.span_id;
                let is_callee =
                    |server: &PendingSpan| is_open_server(server) && !server.phase().is_spare();
                while let Some(server) = self.shard.find_callee(trace, span_id, is_callee) {
                    self.match_removed_server(position, server, trace);
                }
                false
            }
            Role::Server => {
                let client = self.find_parent_client(&span.half(), trace, None);
                client.is_some_and(|client| {
                    self.match_removed_server(client, position, trace);
                    true
                })
            }
            Role::Internal => false,
        }
    }

    fn match_removed_server(&mut self, client: u32, server: u32, trace: Trace) {
        let Some(server) = self.shard.remove(server, trace) else {
            return;
        };
        let half = server.half();
        if let Some(labels) = server.labels.expected() {
            self.edges.question_id_sharing(&labels);
            self.match_server(client, half, trace, labels);
        }
    }

    fn end(&mut self, pending: PendingSpan) {
        if !pending.phase().is_open() {
            return;
        }
        let half = pending.half();
        let is_same_call = pending.phase().is_spare();
        let (since, labels) = (pending.since(), pending.labels);
        let Some(labels) = labels.filter(|_| half.role != Role::Internal) else {
            return self.edges.discard(&half, DiscardReason::KindNotApplicable);
        };
        let gets_node = self.rules.virtual_nodes.include(half.is_messaging);
        let has_peer = || !labels.get(PEER).is_empty();
        let connection = match half.role {
            Role::Client if half.is_database => Connection::Database,
            _ if is_same_call => return self.edges.discard(&half, DiscardReason::SameCall),
            Role::Client if gets_node && has_peer() => Connection::VirtualServer,
            Role::Server if half.has_queue => Connection::FromQueue,
            Role::Server if gets_node && half.is_root => Connection::VirtualClient,
            _ => {
                self.edges.question_id_sharing(&labels);
                self.edges.discard(&half, DiscardReason::Unpaired);
                return self.edges.count_lost_span(&half, labels, 0, self.rules);
            }
        };
        self.edges.ended.push(ExpiredEdge {
            since,
            connection,
            half,
            labels,
            client: None,
            node: None,
        });
    }

    /// Matches an expiring span with its parent and its children, if they are in other services
    /// and have no counterpart.
    fn pair_by_parent(&mut self, position: u32, trace: Trace) {
        let Some(span) = self.shard.get(position) else {
            return;
        };
        let (span_id, parent_span_id) = (span.span_id, span.parent_span_id);
        if span.phase() == Phase::CallRecord {
            // A record can expire before its caller, whose children would then count again.
            if let Some(caller) = self.shard.find_caller(trace, parent_span_id, |it| {
                it.phase() != Phase::CallRecord && it.has(Mark::CalledSeveral)
            }) {
                self.pair_by_parent(caller, trace);
            }
            return;
        }
        let service = span.service();
        let is_callee = span.has(Mark::InCallees) && !span.has(Mark::LocalParent);
        if service == 0 {
            return;
        }
        if is_callee && let Some(parent) = self.parent_elsewhere(trace, parent_span_id, service) {
            self.pair(parent, position, trace);
        }
        if self
            .shard
            .get(position)
            .is_some_and(|span| span.has(Mark::InCallers))
        {
            let caller = self.client_above(trace, position);
            self.pair_children(caller, trace, span_id, service, LONGEST_PATH);
        }
    }

    /// Finds the caller of a span, if the parent is in another service: the parent, or the client
    /// span above it.
    fn parent_elsewhere(&self, trace: Trace, parent: [u8; 8], service: u32) -> Option<u32> {
        let is_own = |known: &PendingSpan| known.service() == service;
        if self.shard.find_caller(trace, parent, is_own).is_some() {
            return None;
        }
        let parent = self
            .shard
            .find_caller(trace, parent, |known| known.service() != 0)?;
        Some(self.client_above(trace, parent))
    }

    /// Returns the client span above an internal span in the same service, or else the span itself.
    fn client_above(&self, trace: Trace, position: u32) -> u32 {
        let mut above = position;
        for _ in 0..LONGEST_PATH {
            let Some(span) = self.shard.get(above) else {
                break;
            };
            if span.role() != Role::Internal {
                return if span.role() == Role::Client {
                    above
                } else {
                    position
                };
            }
            let is_own = |known: &PendingSpan| known.service() == span.service();
            let parent = self.shard.find_caller(trace, span.parent_span_id, is_own);
            let Some(parent) = parent.filter(|parent| *parent != above) else {
                break;
            };
            above = parent;
        }
        position
    }

    /// Matches a caller with the spans below `span_id` that are in other services. Internal spans
    /// of the caller's own service are passed.
    fn pair_children(
        &mut self,
        caller: u32,
        trace: Trace,
        span_id: [u8; 8],
        service: u32,
        longest: usize,
    ) {
        let is_open = |known: &PendingSpan| {
            // A span that waits for a client with its own id looks like its own child.
            let is_itself = known.span_id == span_id && known.service() == service;
            // A nested client span stays a callee, so that the span above it still finds it.
            let is_nested = known.has(Mark::Nested) && known.service() == service;
            known.phase() != Phase::CallRecord
                && !is_nested
                && !known.is_counted_server()
                && known.service() != 0
                && !is_itself
        };
        while let Some(child) = self.shard.find_callee(trace, span_id, is_open) {
            let Some(span) = self.shard.get(child) else {
                return;
            };
            let (child_id, is_internal) = (span.span_id, span.role() == Role::Internal);
            let is_own = |known: &PendingSpan| known.service() == span.service();
            if !span.has(Mark::LocalParent)
                && self.shard.find_caller(trace, span_id, is_own).is_none()
            {
                self.pair(caller, child, trace);
                continue;
            }
            // The child's own service has a span with the parent's id. So the parent is no caller,
            // or it shares its id with the span that it calls, which is the real parent.
            let is_below = span.service() == service && is_internal;
            self.shard.remove_from_callees(child, trace);
            // The parent may be gone when the child expires.
            self.shard.set(child, Mark::LocalParent, true);
            if is_below && longest > 0 {
                // As in `client_above`, only a client span calls in place of the internal spans below it.
                let is_client = self
                    .shard
                    .get(caller)
                    .is_some_and(|it| it.role() == Role::Client);
                let caller = if is_client { caller } else { child };
                self.pair_children(caller, trace, child_id, service, longest - 1);
            }
        }
    }

    /// Completes the edge of two spans in the store. Both stay for further calls.
    fn pair(&mut self, client: u32, server: u32, trace: Trace) {
        // This precedes every return, because `pair_children` repeats its search until it finds no callee.
        self.shard.remove_from_callees(server, trace);
        let (Some(caller), Some(callee)) = (self.shard.get(client), self.shard.get(server)) else {
            return;
        };
        let since = caller.since().max(callee.since());
        let (Some(client_labels), Some(labels)) = (caller.labels.clone(), callee.labels.clone())
        else {
            return;
        };
        let is_decided = caller.role() == Role::Client
            && (caller.phase().is_alone() || self.is_query(caller.is(Fact::Database)));
        let is_first = caller.role() != Role::Client || is_first_callee(caller.called(), &labels);
        let (mut caller, mut callee) = (caller.half(), callee.half());
        // A client span is counted with the call that it makes, and a server span with the call
        // that it receives.
        caller.is_already_counted |= caller.role == Role::Server;
        callee.is_already_counted |= callee.role == Role::Client;
        let (settles_caller, settles_callee) =
            (!caller.is_already_counted, !callee.is_already_counted);
        // Several spans of a service below one client span are a single call. So are those of a
        // consumer, which has one span for receiving and one for processing a message. Below other
        // spans, each span is a call.
        let is_once = caller.role == Role::Client || callee.is_messaging;
        let is_consumer = callee.is_messaging && callee.role == Role::Server;
        let connection = match caller.is_messaging && is_consumer {
            true => Connection::Messaging,
            false => Connection::Direct,
        };
        let sides = [(&caller, &client_labels), (&callee, &labels)];
        let call = match (is_decided, is_once) {
            (true, _) => None,
            (false, true) => self.record_call(client, trace, connection, sides),
            (false, false) => Some(connection),
        };
        if let Some(connection) = call {
            if self.rules.count_unpaired {
                self.edges
                    .learn_pair((&caller, &client_labels), (&callee, &labels), is_first);
            }
            self.edges.ended.push(ExpiredEdge {
                since,
                connection,
                half: callee,
                labels,
                client: Some((caller, client_labels)),
                node: None,
            });
            if settles_caller {
                self.shard.advance(client, Transition::Settle);
            }
            if caller.is_nested {
                self.merge_nested_clients(client, trace);
            }
        } else {
            self.edges.discard(&callee, DiscardReason::SameCall);
        }
        if settles_callee {
            self.shard.advance(server, Transition::Settle);
        }
    }
}

/// Counts calls of which only one side has arrived when `wait` is over (`count_unpaired_calls`).
///
/// Their spans stay in the store for ten more minutes, so that a
/// late counterpart does not count again.
impl Matcher<'_> {
    /// Counts a span whose waiting time is over, or lets it wait longer. Returns false if it stays
    /// as it is, for the rules that need no `count_unpaired_calls`.
    fn end_unpaired(&mut self, position: u32, trace: Trace, knowledge: &mut Knowledge) -> bool {
        let Some(span) = self.shard.get(position) else {
            return false;
        };
        let is_producer = span.role() == Role::Client && span.is(Fact::Messaging);
        if is_producer && !span.phase().is_open() {
            // Its first or a further consumer may be slow.
            let keep = match span.called() {
                0 if !span.has_queue() => return false,
                0 => Transition::KeepLate,
                _ => Transition::KeepUnlikely,
            };
            self.shard.keep_late(position, trace, keep);
            return true;
        }
        if span.phase() != Phase::Waiting {
            return false;
        }
        if span.is(Fact::Messaging)
            && let Some(labels) = &span.labels
        {
            // The service may have become known after these labels were cached.
            knowledge.parents.check_queue_name(labels);
        }
        match span.role() {
            Role::Client if is_producer => {
                self.count_alone(position, Connection::ToQueue, None);
                self.shard.remove_from_callees(position, trace);
                true
            }
            Role::Client => self.end_client(position, trace, knowledge).is_some(),
            Role::Server if span.is(Fact::Messaging) => {
                self.end_consumer(position, trace).is_some()
            }
            Role::Server if !span.is(Fact::Root) => self.end_server(position, trace).is_some(),
            Role::Server | Role::Internal => false,
        }
    }

    fn end_client(&mut self, position: u32, trace: Trace, known: &mut Knowledge) -> Option<()> {
        let span = self.shard.get(position)?;
        let labels = span.labels.clone()?;
        let name = labels.targets.as_ref().map_or("", |targets| &targets.name);
        let mut is_beyond_limit = false;
        let (connection, node) = if span.is(Fact::Database) {
            self.edges.learn_database(&labels);
            (Connection::Database, None)
        } else if let Some(target) = known.targets.find(&labels, self.now_ms) {
            let connection = match target.is_database {
                true => Connection::Database,
                false => Connection::Learned,
            };
            (connection, Some(SharedLabels::clone(&target.callee)))
        } else if name.is_empty() {
            let node = self.rules.unknown_node.clone()?;
            (Connection::VirtualServer, Some(node))
        } else if name == labels.get(PEER) {
            (Connection::VirtualServer, None)
        } else if span.is_filtered() {
            // Excluded calls must not take the places of external nodes. Nested spans need their labels to find each other.
            is_beyond_limit = !span.has(Mark::Nested);
            (Connection::VirtualServer, None)
        } else {
            let (nodes, bound) = (&mut known.external_nodes, self.rules.external_nodes);
            let node = nodes.admit(name, labels.service, bound, self.now_ms);
            is_beyond_limit = node.is_none();
            nodes.refused_ms = is_beyond_limit.then_some(self.now_ms).or(nodes.refused_ms);
            let node = node.unwrap_or_else(|| SharedLabels::clone(&self.rules.other_node));
            (Connection::VirtualServer, Some(node))
        };
        let learned = node.as_ref().filter(|_| connection == Connection::Learned);
        let called = learned.map(|node| node.service);
        if node.is_some() {
            self.note_unpaired(position);
        }
        self.count_alone(position, connection, node);
        let span = self.shard.get_mut(position)?;
        span.set_called(called.unwrap_or_default());
        if is_beyond_limit {
            // Each span of a flood has labels of its own, which must not fill the cache.
            span.labels = Some(SharedLabels::clone(&self.rules.other_node));
        }
        let is_nested = span.has(Mark::Nested);
        let keep = called.map_or(Transition::KeepUnlikely, |_| Transition::KeepLate);
        if is_nested && !is_beyond_limit && connection != Connection::Database {
            self.keep_nested_clients_late(position, trace, keep);
        }
        self.shard.keep_late(position, trace, keep);
        Some(())
    }

    fn end_server(&mut self, position: u32, trace: Trace) -> Option<()> {
        let span = self.shard.get(position)?;
        if self.has_parent_in_own_service(span, trace) {
            // A framework's span below that of its HTTP server.
            self.shard.advance(position, Transition::MakeRedundant);
            return None;
        }
        let history = span.labels.as_ref()?.parents.as_ref();
        let siblings = self.shard.callees_of(trace, span.parent_span_id);
        let late_siblings = siblings.filter(|(_, it)| it.phase().is_late()).count();
        if late_siblings < MAX_LATE_SIBLINGS
            && history.is_some_and(|history| history.extend_wait(span.paired_before()))
        {
            self.shard.keep_late(position, trace, Transition::KeepLate);
            return Some(());
        }
        // One counted span is enough to recognize the late parent. The search precedes `abandon`, or the span would
        // find itself.
        let is_remembered = self.counted_sibling(span, trace).is_some();
        self.abandon(position);
        match is_remembered {
            true => _ = self.shard.remove(position, trace),
            false => self
                .shard
                .keep_late(position, trace, Transition::KeepUnlikely),
        }
        Some(())
    }

    fn end_consumer(&mut self, position: u32, trace: Trace) -> Option<()> {
        let span = self.shard.get(position)?;
        let (is_link, is_local) = (
            span.span_id == [0; 8],
            self.has_parent_in_own_service(span, trace),
        );
        // A link to a span of its own service leads to no message, and neither does a poll below one.
        // And the spans that receive and process a message both lead to it.
        let has_no_message = is_local && (is_link || span.has(Mark::Poll));
        let counted = self.counted_sibling(span, trace).filter(|_| !is_local);
        if has_no_message || counted.is_some() {
            if let Some(counted) = counted.filter(|_| span.is(Fact::Failed)) {
                self.fail_call_of(counted, Connection::FromQueue);
            }
            self.shard.advance(position, Transition::MakeRedundant);
            return None;
        }
        let has_producer = !is_local && !span.is(Fact::Root);
        if has_producer && !span.has_queue() {
            self.note_unpaired(position);
        }
        self.count_alone(position, Connection::FromQueue, None);
        match has_producer {
            true => self
                .shard
                .keep_late(position, trace, Transition::KeepUnlikely),
            false => _ = self.shard.remove(position, trace),
        }
        Some(())
    }

    /// Removes the spans that have been kept for ten minutes, and the oldest ones beyond the limit.
    fn expire_late(&mut self) {
        let expired_ms = self
            .now_ms
            .saturating_sub(self.rules.wait_ms)
            .saturating_sub(LATE_MS);
        // Both lists share the limit, so this order evicts the spans first that hardly ever get a counterpart.
        for list in [SpanList::Unlikely, SpanList::Late] {
            loop {
                let is_over_limit = self.shard.late_len() > self.rules.max_late;
                let expired_ms = if is_over_limit { i64::MAX } else { expired_ms };
                let Some(position) = self.shard.next_expired(list, expired_ms, self.now_ms) else {
                    break;
                };
                let Some(trace) = self.shard.trace_of(position) else {
                    break;
                };
                self.stop_waiting(position, trace);
            }
        }
    }

    /// Removes a span. A server span that still waits for its parent counts without it.
    fn stop_waiting(&mut self, position: u32, trace: Trace) {
        if let Some(span) = self.shard.get(position)
            && span.phase().is_open()
        {
            if span.is_redundant() {
                self.edges.discard(&span.half(), DiscardReason::SameCall);
            } else {
                self.abandon(position);
            }
        }
        self.shard.remove(position, trace);
    }

    /// Counts a server span as a call from outside.
    fn abandon(&mut self, position: u32) {
        let labels = self.shard.get(position).and_then(|it| it.labels.as_ref());
        if let Some(history) = labels.and_then(|labels| labels.parents.as_ref()) {
            history.note_abandoned();
        }
        self.note_unpaired(position);
        self.count_alone(position, Connection::VirtualClient, None);
    }

    /// Counts the edge of a single span. `node` is its callee, unless the span's labels name that.
    fn count_alone(&mut self, position: u32, connection: Connection, node: Option<SharedLabels>) {
        if let Some(span) = self.shard.get(position)
            && let Some(labels) = span.labels.clone()
        {
            self.edges.ended.push(ExpiredEdge {
                since: span.since(),
                connection,
                half: span.half(),
                labels,
                client: None,
                node,
            });
            let has_succeeded = !span.is(Fact::Failed);
            if connection == Connection::ToQueue {
                self.shard.advance(position, Transition::CountOnQueue);
            } else {
                self.shard.advance(position, Transition::CountAlone);
                self.shard.set(position, Mark::Succeeded, has_succeeded);
            }
        }
    }

    /// Records a missing counterpart: for the sharing of span ids, and for `enable_unpaired_metrics`.
    fn note_unpaired(&mut self, position: u32) {
        if let Some(span) = self.shard.get(position)
            && let Some(labels) = span.labels.clone()
        {
            self.edges.question_id_sharing(&labels);
            self.edges
                .count_lost_span(&span.half(), labels, 0, self.rules);
        }
    }

    fn has_parent_in_own_service(&self, span: &PendingSpan, trace: Trace) -> bool {
        let is_own = |parent: &PendingSpan| {
            parent.service() == span.service()
                && parent.role() != Role::Client
                && parent.span_id != span.span_id
        };
        span.has(Mark::LocalParent)
            || (self.shard.find_caller(trace, span.parent_span_id, is_own)).is_some()
    }

    /// Finds a span with the same parent, service and kind that was counted without this parent.
    fn counted_sibling(&self, span: &PendingSpan, trace: Trace) -> Option<u32> {
        self.shard.find_callee(trace, span.parent_span_id, |other| {
            other.is_counted_server()
                && other.service() == span.service()
                && other.is_filtered() == span.is_filtered()
                && other.is(Fact::Messaging) == span.is(Fact::Messaging)
        })
    }
}

/// Returns whether calls between two services have one span id for both sides, as far as known.
fn share_ids(client: Option<&SharedLabels>, server: Option<&SharedLabels>) -> bool {
    let shares_ids = |labels: Option<&SharedLabels>| labels.is_some_and(|l| l.shares_ids());
    shares_ids(server) && shares_ids(client)
}

/// Returns the number that stands for a called service while filters keep the call from counting. Like a service's hash, it is never 0.
fn uncounted(labels: &SharedLabels) -> u32 {
    labels.service ^ 2
}

/// Returns whether a span has called no other service before the one with these labels.
#[inline]
fn is_first_callee(called: u32, labels: &SharedLabels) -> bool {
    called == 0 || called == labels.service || called == uncounted(labels)
}

fn is_client(known: &PendingSpan) -> bool {
    known.role() == Role::Client && known.has(Mark::InCallers)
}

/// Returns whether this is a server span that waits for its client.
fn is_open_server(known: &PendingSpan) -> bool {
    known.role() == Role::Server && known.phase().is_open()
}

fn is_root_client(half: &HalfEdge) -> bool {
    half.parent_span_id == [0; 8] && half.role == Role::Client && half.span_id != [0; 8]
}

/// Returns whether a span and its child are client spans of one call.
fn is_same_call(outer: &PendingSpan, inner: &PendingSpan) -> bool {
    let host = |span: &PendingSpan| span.labels.as_ref()?.targets.as_ref()?.host;
    // A client may ask a cache for a token, and a producer may keep its queue in a database.
    let is_query_of_other_call = inner.is(Fact::Database)
        && !outer.is(Fact::Database)
        && (outer.is(Fact::Messaging) || has_name(outer) && host(outer).zip(host(inner)).is_none());
    [outer.role(), inner.role()] == [Role::Client; 2]
        && outer.span_id != inner.span_id
        && outer.service() == inner.service()
        && outer.service() != 0
        && !is_query_of_other_call
        // A callback that runs after a call often has that call's span as its parent.
        && inner.client_start_ns() <= outer.client_end_ns()
        // An SDK may ask another host for a token.
        && host(outer).zip(host(inner)).is_none_or(|(a, b)| a == b)
}

/// Returns whether a client span is part of an edge.
fn is_counted(span: &PendingSpan) -> bool {
    span.called() != 0 || span.phase().is_alone() || span.has_queue()
}

fn has_name(span: &PendingSpan) -> bool {
    let targets = span.labels.as_ref().and_then(|it| it.targets.as_ref());
    targets.is_some_and(|targets| !targets.name.is_empty())
}
