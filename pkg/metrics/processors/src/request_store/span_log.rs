//! A queue of spans in the order of arrival, with an index of their ids and one of the ancestors that they wait for.

use std::collections::VecDeque;
use std::hash::BuildHasher as _;

use hashbrown::{DefaultHashBuilder, HashTable};
use telemetry::Expected as _;

use super::node::{Node, SpanFacts};

/// The most spans with one id that the index has. With Zipkin, a client and its server can share an id.
const MAX_SAME_ID: usize = 4;

/// The spans of a store. A *position* numbers them in the order of arrival, and wraps around.
#[derive(Debug, Default)]
pub(super) struct SpanLog {
    nodes: VecDeque<Node>,
    /// The position of the oldest span.
    first: u32,
    by_id: HashTable<Entry>,
    /// The heads of the doubly linked lists of spans that wait for the same ancestor.
    awaited: HashTable<Entry>,
    hasher: DefaultHashBuilder,
}

/// The result of a search for a parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The span has no parent.
    Root,
    /// The position of a span of the same service.
    Own(u32),
    /// A span of another service.
    Foreign,
    Missing,
}

/// An entry of an index. With the hash, the index can grow without a cache miss for each span.
#[derive(Clone, Copy, Debug)]
struct Entry {
    hash: u32,
    position: u32,
}

impl SpanLog {
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the position of the oldest span.
    pub(super) fn first(&self) -> u32 {
        self.first
    }

    /// Returns the position of the next span.
    pub(super) fn end(&self) -> u32 {
        self.first.wrapping_add(self.nodes.len() as u32)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.iter()
    }

    #[inline]
    pub(super) fn get(&self, position: u32) -> Option<&Node> {
        self.nodes.get(position.wrapping_sub(self.first) as usize)
    }

    /// Returns a span that must exist.
    #[inline]
    pub(super) fn node(&mut self, position: u32) -> Option<&mut Node> {
        let index = position.wrapping_sub(self.first) as usize;
        self.nodes.get_mut(index).expected()
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        let indexes = self.by_id.allocation_size() + self.awaited.allocation_size();
        self.nodes.capacity() * size_of::<Node>() + indexes
    }

    /// Makes room for more spans. A ring buffer writes to all of its memory, so it does not double.
    pub(super) fn reserve(&mut self, more: usize) {
        if self.nodes.len() + more > self.nodes.capacity() {
            self.nodes.reserve_exact(more + self.nodes.len() / 4);
        }
    }

    /// Frees memory that a burst has left.
    pub(super) fn shrink(&mut self) {
        if self.nodes.capacity() > 4 * self.nodes.len() {
            self.nodes.shrink_to(2 * self.nodes.len());
            for index in [&mut self.by_id, &mut self.awaited] {
                index.shrink_to(2 * index.len(), |it| spread(it.hash));
            }
        }
    }

    /// Finds the span with an id in the trace of `span`.
    #[inline]
    pub(super) fn find(&self, span: &SpanFacts, id: u64) -> Found {
        if id == 0 {
            return Found::Root;
        }
        let (hash, mut found) = (self.hash(span.trace_id, id), Found::Missing);
        for entry in self
            .by_id
            .iter_hash(spread(hash))
            .filter(|it| it.hash == hash)
        {
            if let Some(Node { span: other, .. }) = self.get(entry.position).expected()
                && (other.id, other.trace_id) == (id, span.trace_id)
            {
                if other.service == span.service {
                    return Found::Own(entry.position);
                }
                found = Found::Foreign;
            }
        }
        found
    }

    /// Appends a span. Adds the positions of the spans that have waited for it to `woken`.
    #[inline]
    pub(super) fn push(&mut self, node: Node, woken: &mut Vec<u32>) {
        let SpanFacts {
            trace_id,
            id,
            service,
            ..
        } = node.span;
        let (position, hash) = (self.end(), self.hash(trace_id, id));
        self.nodes.push_back(Node { awaits: 0, ..node });
        let (mut same_ids, mut is_indexed) = (0, false);
        for entry in self
            .by_id
            .iter_hash_mut(spread(hash))
            .filter(|it| it.hash == hash)
        {
            let index = entry.position.wrapping_sub(self.first) as usize;
            if let Some(Node { span: other, .. }) = self.nodes.get(index).expected()
                && (other.id, other.trace_id) == (id, trace_id)
            {
                same_ids += 1;
                if other.service == service || same_ids == MAX_SAME_ID {
                    (entry.position, is_indexed) = (position, true);
                    break;
                }
            }
        }
        if !is_indexed {
            insert(&mut self.by_id, Entry { hash, position });
        }
        let mut next = self.take_head(hash, trace_id, id);
        while let Some(position) = next
            && let Some(node) = self.node(position)
        {
            woken.push(position);
            node.awaits = 0;
            next = Some(node.next).filter(|next| *next != position);
        }
    }

    /// Removes the oldest span.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<Node> {
        let (position, node) = (self.first, self.nodes.pop_front()?);
        self.first = position.wrapping_add(1);
        let hash = self.hash(node.span.trace_id, node.span.id);
        if let Ok(entry) = self
            .by_id
            .find_entry(spread(hash), |it| it.position == position)
        {
            entry.remove();
        }
        if node.awaits != 0 {
            self.unlink(position, &node);
        }
        Some(node)
    }

    /// Lets a span wait for an ancestor.
    pub(super) fn park(&mut self, position: u32, ancestor: u64) {
        let Some(trace_id) = self.node(position).map(|it| it.span.trace_id) else {
            return;
        };
        let hash = self.hash(trace_id, ancestor);
        let head = self.take_head(hash, trace_id, ancestor);
        if let Some(head) = head.and_then(|head| self.node(head)) {
            head.previous = position;
        }
        if let Some(node) = self.node(position) {
            (node.awaits, node.previous, node.next) =
                (ancestor, position, head.unwrap_or(position));
        }
        insert(&mut self.awaited, Entry { hash, position });
    }

    /// Removes the list of the spans that wait for an id from the index, and returns its head.
    #[inline]
    fn take_head(&mut self, hash: u32, trace_id: [u8; 16], id: u64) -> Option<u32> {
        let (nodes, first) = (&self.nodes, self.first);
        let is_head = |entry: &Entry| {
            let node = || {
                nodes
                    .get(entry.position.wrapping_sub(first) as usize)
                    .expected()
            };
            entry.hash == hash
                && node().is_some_and(|it| (it.awaits, it.span.trace_id) == (id, trace_id))
        };
        let entry = self.awaited.find_entry(spread(hash), is_head).ok()?;
        Some(entry.remove().0.position)
    }

    fn unlink(&mut self, position: u32, node: &Node) {
        let [previous, next] = [node.previous, node.next].map(|it| (it != position).then_some(it));
        if let Some(next) = next
            && let Some(neighbor) = self.node(next)
        {
            neighbor.previous = previous.unwrap_or(next);
        }
        if let Some(previous) = previous {
            if let Some(neighbor) = self.node(previous) {
                neighbor.next = next.unwrap_or(previous);
            }
            return;
        }
        let hash = spread(self.hash(node.span.trace_id, node.awaits));
        let head = self.awaited.find_entry(hash, |it| it.position == position);
        match (head.ok().expected(), next) {
            (Some(mut head), Some(next)) => head.get_mut().position = next,
            (Some(head), None) => _ = head.remove(),
            (None, _) => {}
        }
    }

    #[inline]
    fn hash(&self, trace_id: [u8; 16], id: u64) -> u32 {
        self.hasher.hash_one((u128::from_ne_bytes(trace_id), id)) as u32
    }
}

#[inline]
fn insert(index: &mut HashTable<Entry>, entry: Entry) {
    index.insert_unique(spread(entry.hash), entry, |it| spread(it.hash));
}

/// Widens a hash. The table uses both its lowest and its highest bits.
#[inline]
fn spread(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
