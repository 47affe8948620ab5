//! Deduplicates the spans of a trace, and gives different spans different ids.
//!
//! A client that retries can send a span in two requests. In Zipkin, both sides of a call share an id
//! (<https://github.com/openzipkin/b3-propagation>). Such spans arrive at different times, so they are stored as
//! they are and resolved when a trace is read. The new ids do not depend on the order of arrival.

use hashbrown::{HashMap, HashSet};
use query_syntax::value::Kind;
use xxhash_rust::xxh3::xxh3_64;

/// The fields that tell the spans of a trace apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SpanIdentity {
    pub(crate) id: u64,
    /// 0 for a root.
    pub(crate) parent_id: u64,
    pub(crate) kind: Kind,
    pub(crate) start_ns: u64,
}

impl SpanIdentity {
    /// Returns all fields as a sort key. Of the spans with one id, clients come first, then the earliest.
    fn key(&self) -> [u64; 5] {
        let rank = u64::from(self.kind != Kind::Client);
        [
            self.id,
            rank,
            self.start_ns,
            self.kind as u64,
            self.parent_id,
        ]
    }

    /// Returns an id that is not among the `used` ones, and adds it to them.
    fn new_id(&self, used: &mut HashSet<u64>) -> u64 {
        let mut id = xxh3_64(self.key().map(u64::to_le_bytes).as_flattened());
        while id == 0 || !used.insert(id) {
            id = id.wrapping_add(1);
        }
        id
    }
}

/// Returns the spans of a trace that remain, in their order: their positions, and their new identities.
///
/// A server span with the id of a client span becomes its child, and the parent of its children.
pub(crate) fn resolve(spans: impl Iterator<Item = SpanIdentity>) -> Vec<(usize, SpanIdentity)> {
    let mut spans: Vec<_> = spans.enumerate().collect();
    spans.sort_unstable_by_key(|(position, span)| (span.key(), *position));
    spans.dedup_by_key(|(_, span)| *span);
    // Ids of missing parents count as used, so that a span with a new id cannot become such a parent.
    let ids = spans.iter().flat_map(|(_, span)| [span.id, span.parent_id]);
    let mut used: HashSet<u64> = ids.collect();
    // The server spans of each client span, by their start. There are several if a proxy has retried the call.
    let mut servers: HashMap<u64, Vec<SpanIdentity>> = HashMap::new();
    let mut server_ids = HashSet::new();
    for same_id in spans.chunk_by_mut(|(_, left), (_, right)| left.id == right.id) {
        if let [(_, first), others @ ..] = same_id {
            for (_, span) in others {
                span.id = span.new_id(&mut used);
                if first.kind == Kind::Client && span.kind == Kind::Server {
                    span.parent_id = first.id;
                    servers.entry(first.id).or_default().push(*span);
                    server_ids.insert(span.id);
                }
            }
        }
    }
    for (_, span) in &mut spans {
        if let Some(servers) = servers.get(&span.parent_id)
            && !server_ids.contains(&span.id)
        {
            let started = servers.partition_point(|server| server.start_ns <= span.start_ns);
            let server = servers.get(started.saturating_sub(1));
            span.parent_id = server.map_or(span.parent_id, |server| server.id);
        }
    }
    spans.sort_unstable_by_key(|(position, _)| *position);
    spans
}
