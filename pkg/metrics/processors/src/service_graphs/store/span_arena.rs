//! The spans in a shard of the edge store: an arena with linked lists in the order of arrival.
//!
//! All spans of a [list](SpanList) stay for the same time, so its first span is always the next to
//! expire, and no timer or search is needed. The arena consists of blocks that never move, so that
//! growing copies nothing.

use prefetch_index::prefetch_index;
use telemetry::Expected as _;

use super::pending_span::{NONE, PendingSpan, Transition};

/// The number of spans in a block.
const BLOCK: usize = 64;

/// The lists of a [`SpanArena`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpanList {
    /// Spans that wait for a counterpart.
    Waiting = 0,
    /// Spans that the ledger has counted, and that are kept for later counterparts.
    Settled = 1,
    /// Spans for which `wait` is over, and whose counterpart may well come late.
    Late = 2,
    /// Spans that hardly ever get a late counterpart, such as calls to external systems. They are evicted first.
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
pub(crate) struct SpanArena {
    blocks: Vec<Vec<PendingSpan>>,
    /// The number of positions, used or free. They fill the blocks in order.
    places: usize,
    first_free: Option<u32>,
    lists: [Ends; 4],
}

impl SpanArena {
    pub(crate) fn len(&self, list: SpanList) -> usize {
        self.lists.get(list as usize).map_or(0, |ends| ends.len)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.iter().all(|list| list.len == 0)
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        let places: usize = self.blocks.iter().map(Vec::capacity).sum();
        places * size_of::<PendingSpan>()
    }

    #[inline]
    pub(crate) fn get(&self, position: u32) -> Option<&PendingSpan> {
        let position = position as usize;
        self.blocks.get(position / BLOCK)?.get(position % BLOCK)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, position: u32) -> Option<&mut PendingSpan> {
        let position = position as usize;
        self.blocks
            .get_mut(position / BLOCK)?
            .get_mut(position % BLOCK)
    }

    /// Starts to load the oldest span of a list.
    #[inline]
    pub(crate) fn prefetch_first(&self, list: SpanList) {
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
    pub(crate) fn iter(&self, list: SpanList) -> impl Iterator<Item = (u32, &PendingSpan)> {
        let mut next = self.first(list);
        std::iter::from_fn(move || {
            let position = next?;
            let pending = self.get(position).expected()?;
            next = (pending.next != NONE).then_some(pending.next);
            Some((position, pending))
        })
    }

    /// Returns the position of the oldest span in a list.
    pub(crate) fn first(&self, list: SpanList) -> Option<u32> {
        self.lists.get(list as usize)?.first
    }

    /// Stores a span at the end of its list.
    pub(crate) fn push(&mut self, pending: PendingSpan) -> u32 {
        let position = self.place(pending);
        self.link(position);
        position
    }

    /// Changes the phase of a span. If it then belongs to another list, it moves to the end of that.
    #[inline]
    #[track_caller]
    pub(crate) fn advance(&mut self, position: u32, transition: Transition) {
        let Some(pending) = self.get_mut(position).expected() else {
            return;
        };
        let before = Self::list_of(pending);
        pending.advance(transition);
        if Self::list_of(pending) != before {
            self.unlink(position, before);
            self.link(position);
        }
    }

    #[inline]
    fn list_of(pending: &PendingSpan) -> SpanList {
        pending.phase().list()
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

    fn unlink(&mut self, position: u32, list: SpanList) {
        let Some(pending) = self.get(position).expected() else {
            return;
        };
        let (next, previous) = (pending.next, pending.previous);
        let link = |position: u32| (position != NONE).then_some(position);
        // `NONE` lies beyond all blocks, so a missing neighbor needs no check of its own.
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
    pub(crate) fn remove(&mut self, position: u32) -> Option<PendingSpan> {
        self.unlink(position, Self::list_of(self.get(position)?));
        let free = self.first_free.unwrap_or(NONE);
        let place = self.get_mut(position)?;
        let pending = place.take();
        place.next = free;
        place.forget_arrival();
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
    pub(crate) fn shrink(&mut self) {
        if self.is_empty() {
            *self = Self::default();
        }
    }
}
