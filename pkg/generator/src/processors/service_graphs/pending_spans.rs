//! The spans in a shard of the edge store: an arena with linked lists in the order of arrival.
//!
//! All spans of a [list](SpanList) stay for the same time, so its first span is always the next to
//! expire, and no timer or search is needed. The arena consists of blocks that never move, so that
//! growing copies nothing.

use prefetch_index::prefetch_index;
use registry::KeyHasher;
use telemetry::Expected as _;

use super::half_edge::{HalfEdge, Role, SharedLabels, TraceHash};
use super::span_roles::Response;

/// Ends a list.
const NONE: u32 = u32::MAX;
/// The number of spans in a block.
const BLOCK: usize = 64;

/// The low bits of [`PendingSpan::since`], for the position of the span in its push.
const PLACE_BITS: u32 = 20;
const PLACE_MASK: u64 = (1 << PLACE_BITS) - 1;

/// The first bit of [`PendingSpan::flags`] that is no flag.
const RESPONSE_SHIFT: u32 = 22;

/// The flags of a [`PendingSpan`].
pub(super) mod flag {
    pub(crate) const MESSAGING: u32 = 1;
    pub(crate) const DATABASE: u32 = 1 << 1;
    pub(crate) const ALREADY_COUNTED: u32 = 1 << 2;
    pub(crate) const FAILED: u32 = 1 << 3;
    pub(crate) const FILTERED: u32 = 1 << 4;
    pub(crate) const NAMELESS_DATABASE: u32 = 1 << 5;
    pub(crate) const SAMPLED: u32 = 1 << 6;
    pub(crate) const QUEUE: u32 = 1 << 7;
    /// A server span without parent.
    pub(crate) const ROOT: u32 = 1 << 8;
    /// The span is in the table of callers, by its own id.
    pub(crate) const IN_CALLERS: u32 = 1 << 9;
    /// The span is in the table of callees, by the id of its parent.
    pub(crate) const IN_CALLEES: u32 = 1 << 10;
    /// The ledger has counted the span, and it is in the list of settled spans.
    pub(crate) const SETTLED: u32 = 1 << 11;
    /// This is no span. It records that the caller has called this service.
    pub(crate) const CALL_RECORD: u32 = 1 << 12;
    /// The client span has called several services. All but the first have a record.
    pub(crate) const CALLED_SEVERAL: u32 = 1 << 13;
    /// The client span has the same id as its server span. Spans with this parent id are children
    /// of the server span.
    pub(crate) const SHARES_ID: u32 = 1 << 14;
    /// Another span of the service was matched with the same client span. This one waits in case
    /// the client span is sent again. Redundant nested consumers have this flag, too.
    pub(crate) const DUPLICATE_CALL: u32 = 1 << 15;
    /// `wait` is over, and the span is kept for a late counterpart.
    pub(crate) const LATE: u32 = 1 << 16;
    /// With [`LATE`]: spans like this one hardly ever get a counterpart.
    pub(crate) const UNLIKELY: u32 = 1 << 17;
    /// The span has counted as a call without its counterpart.
    pub(crate) const COUNTED_ALONE: u32 = 1 << 18;
    pub(crate) const LOCAL_PARENT: u32 = 1 << 19;
    pub(crate) const NESTED: u32 = 1 << 20;
    /// A client span above this one counts for the call.
    pub(crate) const COVERED: u32 = 1 << 21;
}

/// A span in the edge store. It waits for a counterpart, is kept for more of them, connects other
/// spans, or was filtered and causes its counterpart to be discarded.
#[derive(Clone, Debug)]
pub(super) struct PendingSpan {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    pub(super) parent_span_id: [u8; 8],
    pub(super) labels: Option<SharedLabels>,
    duration_ns: u64,
    boundary_ns: u64,
    weight: f64,
    /// The arrival: milliseconds since the Unix epoch, and in the low bits the position in the
    /// push. So it gives the order of arrival across shards.
    since: u64,
    next: u32,
    previous: u32,
    /// The first service that this client span has called; 0 for none. For a server span, the number
    /// of paired calls to its service before it.
    pub(super) called: u32,
    pub(super) role: Role,
    /// The flags have 22 bits, and the [`Response`] the two above them. With a `u32` and a byte of
    /// its own for that, each span would take eight bytes more.
    flags: [u8; 3],
}

impl PendingSpan {
    pub(super) fn new(half: &HalfEdge, labels: Option<SharedLabels>, now_ms: i64) -> Self {
        let flags = [
            (half.is_messaging, flag::MESSAGING),
            (half.is_database, flag::DATABASE),
            (half.is_already_counted, flag::ALREADY_COUNTED),
            (half.is_failed, flag::FAILED),
            (half.is_filtered, flag::FILTERED),
            (half.is_nameless_database, flag::NAMELESS_DATABASE),
            (half.is_sampled, flag::SAMPLED),
            (half.has_queue, flag::QUEUE),
            (half.is_root, flag::ROOT),
            (half.has_local_parent, flag::LOCAL_PARENT),
            (half.is_nested, flag::NESTED),
        ];
        let response = match half.response {
            Response::Unknown | Response::ClientError => 0,
            Response::Success => 1,
            Response::Redirect => 2,
            Response::ServerError => 3,
        };
        let set = |flags, (is_set, flag)| if is_set { flags | flag } else { flags };
        Self {
            trace_id: half.trace_id,
            span_id: half.span_id,
            parent_span_id: half.parent_span_id,
            labels,
            duration_ns: half.duration_ns,
            boundary_ns: half.boundary_ns,
            weight: half.weight,
            since: (now_ms as u64) << PLACE_BITS | u64::from(half.source) & PLACE_MASK,
            next: NONE,
            previous: NONE,
            called: 0,
            role: half.role,
            flags: bytes_of(flags.into_iter().fold(response << RESPONSE_SHIFT, set)),
        }
    }

    pub(super) fn since(&self) -> u64 {
        self.since
    }

    pub(super) fn since_ms(&self) -> i64 {
        (self.since >> PLACE_BITS) as i64
    }

    /// Returns the position of the span in its push.
    pub(super) fn place(&self) -> u32 {
        (self.since & PLACE_MASK) as u32
    }

    /// Returns the start and the end of a client span, in nanoseconds since the Unix epoch.
    pub(super) fn client_start_ns(&self) -> u64 {
        self.boundary_ns.saturating_sub(self.duration_ns)
    }

    pub(super) fn client_end_ns(&self) -> u64 {
        self.boundary_ns
    }

    #[inline]
    fn flags(&self) -> u32 {
        let [low, middle, high] = self.flags;
        u32::from_le_bytes([low, middle, high, 0])
    }

    /// Returns whether the span has any of these flags.
    #[inline]
    pub(super) fn has(&self, flag: u32) -> bool {
        self.flags() & flag != 0
    }

    #[inline]
    pub(super) fn set(&mut self, flag: u32) {
        self.flags = bytes_of(self.flags() | flag);
    }

    #[inline]
    pub(super) fn clear(&mut self, flag: u32) {
        self.flags = bytes_of(self.flags() & !flag);
    }

    /// Moves the span out of its place, which keeps no labels.
    #[inline]
    pub(super) fn take(&mut self) -> Self {
        Self {
            labels: self.labels.take(),
            ..*self
        }
    }

    /// Returns the hash of the span in the table of callers.
    pub(super) fn hash_as_caller(&self) -> u32 {
        TraceHash::of(self.trace_id, KeyHasher::new()).with(self.span_id)
    }

    /// Returns whether a filter policy rejected the span.
    pub(super) fn is_filtered(&self) -> bool {
        self.has(flag::FILTERED)
    }

    /// Returns the service of the span; 0 if it is unknown.
    pub(super) fn service(&self) -> u32 {
        self.labels.as_ref().map_or(0, |labels| labels.service)
    }

    /// Returns the number of spans that the ledger still has to count with this one: 0 or 1.
    pub(super) fn spans(&self) -> u64 {
        u64::from(!self.has(flag::ALREADY_COUNTED | flag::FILTERED | flag::SETTLED))
    }

    /// Returns whether this is a counted client span that is saved for later server spans: a producer,
    /// or one whose server span is late.
    pub(super) fn is_kept_client(&self) -> bool {
        let is_late = self.has(flag::LATE) && self.has(flag::COUNTED_ALONE);
        self.role == Role::Client
            && (self.has(flag::MESSAGING) || is_late)
            && self.has(flag::SETTLED)
            && self.has(flag::IN_CALLERS)
            && !self.has(flag::CALLED_SEVERAL | flag::FILTERED)
    }

    /// Returns whether this is a server span that has counted without its client span.
    pub(super) fn is_counted_server(&self) -> bool {
        self.role == Role::Server && self.has(flag::COUNTED_ALONE)
    }

    /// Returns the half-edge that this span was created from.
    pub(super) fn half(&self) -> HalfEdge {
        HalfEdge {
            trace_id: self.trace_id,
            span_id: self.span_id,
            parent_span_id: self.parent_span_id,
            role: self.role,
            is_messaging: self.has(flag::MESSAGING),
            has_queue: self.has(flag::QUEUE),
            is_database: self.has(flag::DATABASE),
            is_nameless_database: self.has(flag::NAMELESS_DATABASE),
            is_root: self.has(flag::ROOT),
            shares_id: false,
            is_poll: false,
            has_local_parent: self.has(flag::LOCAL_PARENT),
            is_nested: self.has(flag::NESTED),
            response: match self.flags() >> RESPONSE_SHIFT {
                0 => Response::Unknown,
                1 => Response::Success,
                2 => Response::Redirect,
                _ => Response::ServerError,
            },
            // The ledger counted a filtered span on its arrival.
            is_already_counted: self.spans() == 0,
            is_failed: self.has(flag::FAILED),
            is_sampled: self.has(flag::SAMPLED),
            is_filtered: self.is_filtered(),
            labels: self
                .labels
                .as_ref()
                .map(|labels| labels.key)
                .unwrap_or_default(),
            duration_ns: self.duration_ns,
            boundary_ns: self.boundary_ns,
            weight: self.weight,
            source: self.place(),
        }
    }
}

#[inline]
fn bytes_of(flags: u32) -> [u8; 3] {
    let [low, middle, high, _] = flags.to_le_bytes();
    [low, middle, high]
}

/// The lists of a [`SpanArena`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SpanList {
    /// Spans that wait for a counterpart.
    Waiting = 0,
    /// Spans that the ledger has counted, and that are kept for later counterparts.
    Settled = 1,
    /// Spans for which `wait` is over, and whose counterpart may well come late.
    Late = 2,
    /// Those whose counterpart hardly ever does, such as calls to external systems. They make room first.
    Unlikely = 3,
}

#[derive(Clone, Copy, Debug, Default)]
struct Ends {
    first: Option<u32>,
    last: Option<u32>,
    len: usize,
}

/// The spans of one shard.
#[derive(Debug, Default)]
pub(super) struct SpanArena {
    blocks: Vec<Vec<PendingSpan>>,
    /// The number of positions, used or free. They fill the blocks in order.
    places: usize,
    first_free: Option<u32>,
    lists: [Ends; 4],
}

impl SpanArena {
    pub(super) fn len(&self, list: SpanList) -> usize {
        self.lists.get(list as usize).map_or(0, |ends| ends.len)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lists.iter().all(|list| list.len == 0)
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        let places: usize = self.blocks.iter().map(Vec::capacity).sum();
        places * size_of::<PendingSpan>()
    }

    #[inline]
    pub(super) fn get(&self, position: u32) -> Option<&PendingSpan> {
        let position = position as usize;
        self.blocks.get(position / BLOCK)?.get(position % BLOCK)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, position: u32) -> Option<&mut PendingSpan> {
        let position = position as usize;
        self.blocks
            .get_mut(position / BLOCK)?
            .get_mut(position % BLOCK)
    }

    /// Starts to load the oldest span of a list.
    #[inline]
    pub(super) fn prefetch_first(&self, list: SpanList) {
        if let Some(position) = self.first(list).map(|position| position as usize)
            && let Some(block) = self.blocks.get(position / BLOCK)
        {
            // A span lies in two cache lines.
            prefetch_index(block, position % BLOCK);
            prefetch_index(block, position % BLOCK + 1);
        }
    }

    fn ends(&mut self, list: SpanList) -> &mut Ends {
        let [waiting, settled, late, unlikely] = &mut self.lists;
        match list {
            SpanList::Waiting => waiting,
            SpanList::Settled => settled,
            SpanList::Late => late,
            SpanList::Unlikely => unlikely,
        }
    }

    /// Returns the spans of a list with their positions, in the order of arrival.
    pub(super) fn iter(&self, list: SpanList) -> impl Iterator<Item = (u32, &PendingSpan)> {
        let mut next = self.first(list);
        std::iter::from_fn(move || {
            let position = next?;
            let pending = self.get(position).expected()?;
            next = (pending.next != NONE).then_some(pending.next);
            Some((position, pending))
        })
    }

    /// Returns the position of the oldest span in a list.
    pub(super) fn first(&self, list: SpanList) -> Option<u32> {
        self.lists.get(list as usize)?.first
    }

    /// Stores a span at the end of its list.
    pub(super) fn push(&mut self, pending: PendingSpan) -> u32 {
        let position = self.place(pending);
        self.link(position);
        position
    }

    /// Sets flags of a span. If it then belongs to another list, it moves to the end of that.
    #[inline]
    pub(super) fn set_flags(&mut self, position: u32, flags: u32) {
        let Some(before) = self.get(position).expected().map(PendingSpan::flags) else {
            return;
        };
        let moves = Self::list_with(before) != Self::list_with(before | flags);
        if moves {
            self.unlink(position);
        }
        if let Some(pending) = self.get_mut(position) {
            pending.set(flags);
        }
        if moves {
            self.link(position);
        }
    }

    fn list_of(pending: &PendingSpan) -> SpanList {
        Self::list_with(pending.flags())
    }

    #[inline]
    fn list_with(flags: u32) -> SpanList {
        match [flag::LATE, flag::UNLIKELY, flag::SETTLED].map(|flag| flags & flag != 0) {
            [false, _, false] => SpanList::Waiting,
            [false, _, true] => SpanList::Settled,
            [true, false, _] => SpanList::Late,
            [true, true, _] => SpanList::Unlikely,
        }
    }

    fn link(&mut self, position: u32) {
        let Some(list) = self.get(position).expected().map(Self::list_of) else {
            return;
        };
        let ends = self.ends(list);
        let last = ends.last.replace(position);
        ends.first.get_or_insert(position);
        ends.len += 1;
        if let Some(pending) = self.get_mut(position) {
            pending.next = NONE;
            pending.previous = last.unwrap_or(NONE);
        }
        if let Some(last) = last.and_then(|last| self.get_mut(last).expected()) {
            last.next = position;
        }
    }

    fn unlink(&mut self, position: u32) {
        let Some(pending) = self.get(position).expected() else {
            return;
        };
        let (list, next, previous) = (Self::list_of(pending), pending.next, pending.previous);
        let link = |position: u32| (position != NONE).then_some(position);
        match self.get_mut(previous) {
            Some(previous) => previous.next = next,
            None => self.ends(list).first = link(next),
        }
        match self.get_mut(next) {
            Some(next) => next.previous = previous,
            None => self.ends(list).last = link(previous),
        }
        self.ends(list).len -= 1;
    }

    fn place(&mut self, pending: PendingSpan) -> u32 {
        if let Some(position) = self.first_free
            && let Some(place) = self.get_mut(position).expected()
        {
            let next = place.next;
            *place = pending;
            self.first_free = (next != NONE).then_some(next);
            return position;
        }
        let block = self.places / BLOCK;
        if self.blocks.len() <= block {
            self.blocks.push(Vec::new());
        }
        if let Some(block) = self.blocks.get_mut(block).expected() {
            block.push(pending);
        }
        self.places += 1;
        (self.places - 1) as u32
    }

    /// Removes a span from its list and from the arena.
    pub(super) fn remove(&mut self, position: u32) -> Option<PendingSpan> {
        self.get(position)?;
        self.unlink(position);
        let free = self.first_free.unwrap_or(NONE);
        let place = self.get_mut(position)?;
        let pending = place.take();
        place.next = free;
        // A location that was noted before must not find the span again.
        place.since = u64::MAX;
        self.first_free = Some(position);
        if self.is_empty() {
            // One block is kept, so that a store that is often empty does not allocate each time.
            self.blocks.truncate(1);
            self.blocks.iter_mut().for_each(Vec::clear);
            self.places = 0;
            self.first_free = None;
        }
        Some(pending)
    }

    /// Frees all memory if there is no span.
    pub(super) fn shrink(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}
