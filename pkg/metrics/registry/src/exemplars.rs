//! Stores the last exemplar of each histogram bucket.
//!
//! The exemplars of a row are a short linked list in an arena, so a series without exemplars needs
//! no memory for them.

use model::Exemplar;
use telemetry::Expected as _;

/// Marks the end of a list.
pub(crate) const NONE: u32 = u32::MAX;

/// A flag of an exemplar: remote write has received it.
pub(crate) const SENT: u8 = 1;
/// A flag of an exemplar: a scrape has received it, and a full interval between two collections has
/// passed since.
const SCRAPED: u8 = 2;
/// A flag of an exemplar: a scrape has received it.
const SHOWN: u8 = 4;

/// The bit of a sequence number that marks sampled traces.
pub(crate) const SAMPLED: u64 = 1 << 63;

/// A consumer of exemplars.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// The collection for remote write, which gets each exemplar once.
    RemoteWrite,
    /// Scrapers. An exemplar stays available to other scrapers for two more collections after it
    /// was first scraped.
    Scrape,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) exemplar: Exemplar,
    /// The sequence number of the push and the position in it. A later exemplar replaces an earlier
    /// one. The highest bit is [`SAMPLED`]: an exemplar of a sampled trace, which is likely to be
    /// stored, stays until a consumer has received it.
    pub(crate) sequence: u64,
    /// The cell of the bucket in the row.
    pub(crate) cell: u16,
    /// The flags [`SENT`], [`SCRAPED`] and [`SHOWN`].
    pub(crate) received_by: u8,
    /// The next exemplar of the row, or the next free entry.
    next: u32,
}

/// The number of entries in a block. Blocks are never moved, so growth copies nothing and leaves no
/// half-used memory behind.
const BLOCK: usize = 512;

/// The exemplars of many rows.
#[derive(Debug)]
pub(crate) struct Exemplars {
    blocks: Vec<Vec<Entry>>,
    /// The number of entries, used and free. They fill the blocks in order.
    len: usize,
    /// The number of free entries, followed by the first one.
    free: usize,
    first_free: u32,
}

impl Consumer {
    /// Returns the flags of an exemplar that all of `consumers` have received.
    pub(crate) fn bits(consumers: &[Self]) -> u8 {
        consumers.iter().fold(0, |bits, consumer| match consumer {
            Self::RemoteWrite => bits | SENT,
            Self::Scrape => bits | SCRAPED,
        })
    }
}

impl Exemplars {
    fn get(&self, at: u32) -> Option<&Entry> {
        let at = at as usize;
        self.blocks.get(at / BLOCK)?.get(at % BLOCK)
    }

    fn get_mut(&mut self, at: u32) -> Option<&mut Entry> {
        let at = at as usize;
        self.blocks.get_mut(at / BLOCK)?.get_mut(at % BLOCK)
    }

    /// Sets the exemplar of a cell. It is ignored if a later push has set one already, or if the
    /// cell has one of a sampled trace that no consumer has received.
    #[inline]
    pub(crate) fn set(&mut self, head: &mut u32, cell: u16, exemplar: Exemplar, sequence: u64) {
        let mut at = *head;
        while let Some(entry) = self.get(at) {
            if entry.cell == cell {
                return self.replace(at, exemplar, sequence);
            }
            at = entry.next;
        }
        self.push(head, cell, exemplar, sequence, 0);
    }

    /// Replaces the exemplar at a position, by the rules of [`set`](Self::set).
    #[inline]
    pub(crate) fn replace(&mut self, at: u32, exemplar: Exemplar, sequence: u64) {
        let Some(entry) = self.get_mut(at).expected() else {
            return;
        };
        // Once a consumer has received the exemplar of a sampled trace, its flag no longer protects it.
        let ignored = if entry.received_by == 0 { 0 } else { SAMPLED };
        if sequence | ignored >= entry.sequence | ignored {
            entry.exemplar = exemplar;
            entry.sequence = sequence;
            entry.received_by = 0;
        }
    }

    /// Adds an exemplar for a cell that has none. `received_by` has the flags of consumers that have
    /// received it.
    #[inline]
    pub(crate) fn push(
        &mut self,
        head: &mut u32,
        cell: u16,
        exemplar: Exemplar,
        sequence: u64,
        received_by: u8,
    ) {
        let entry = Entry {
            exemplar,
            sequence,
            cell,
            received_by,
            next: *head,
        };
        *head = self.add(entry);
    }

    fn add(&mut self, entry: Entry) -> u32 {
        let at = self.first_free;
        if let Some(place) = self.get_mut(at) {
            let next = std::mem::replace(place, entry).next;
            self.first_free = next;
            self.free -= 1;
            return at;
        }
        match self.blocks.get_mut(self.len / BLOCK) {
            Some(block) => block.push(entry),
            None => self.blocks.push(vec![entry]),
        }
        self.len += 1;
        (self.len - 1) as u32
    }

    /// Returns the exemplars of one row.
    pub(crate) fn list(&self, head: u32) -> impl Iterator<Item = &Entry> {
        let mut at = head;
        std::iter::from_fn(move || {
            let entry = self.get(at)?;
            at = entry.next;
            Some(entry)
        })
    }

    /// Returns the exemplar of a cell for remote write, unless remote write has received it
    /// already.
    pub(crate) fn take(&mut self, head: u32, cell: u16) -> Option<Exemplar> {
        let entry = self.find(head, cell)?;
        let was_received = entry.received_by & SENT != 0;
        entry.received_by |= SENT;
        (!was_received).then_some(entry.exemplar)
    }

    /// Returns the exemplar of a cell for a scrape. It stays, because there may be other scrapers.
    pub(crate) fn show(&mut self, head: u32, cell: u16) -> Option<Exemplar> {
        let entry = self.find(head, cell)?;
        entry.received_by |= SHOWN;
        Some(entry.exemplar)
    }

    /// Notes that a scrape has received all exemplars.
    pub(crate) fn show_all(&mut self) {
        for entry in self.blocks.iter_mut().flatten() {
            entry.received_by |= SHOWN;
        }
    }

    fn find(&mut self, head: u32, cell: u16) -> Option<&mut Entry> {
        let mut at = head;
        while let Some(entry) = self.get(at) {
            if entry.cell == cell {
                return self.get_mut(at);
            }
            at = entry.next;
        }
        None
    }

    /// Frees the exemplars of a row that all `consumers` have received. Every collection calls
    /// this.
    pub(crate) fn release_received(&mut self, head: &mut u32, consumers: u8) {
        let mut kept = NONE;
        let mut at = *head;
        let mut first_free = self.first_free;
        let mut freed = 0;
        // Relinks every entry of the row either into the free list or into the list to keep.
        while let Some(entry) = self.get_mut(at) {
            let list = if entry.received_by & consumers == consumers {
                freed += 1;
                &mut first_free
            } else {
                if entry.received_by & SHOWN != 0 {
                    entry.received_by |= SCRAPED;
                }
                &mut kept
            };
            let next = std::mem::replace(&mut entry.next, *list);
            *list = at;
            at = next;
        }
        *head = kept;
        self.first_free = first_free;
        self.free += freed;
        if self.free == self.len {
            self.clear();
            // A small table allocates its few entries again, because thousands of tenants would keep theirs.
            if self.blocks.len() == 1 {
                self.blocks = Vec::new();
            }
        }
    }

    /// Removes all exemplars and keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.blocks.iter_mut().for_each(Vec::clear);
        self.len = 0;
        self.free = 0;
        self.first_free = NONE;
    }
}

impl Default for Exemplars {
    fn default() -> Self {
        Self {
            blocks: Vec::new(),
            len: 0,
            free: 0,
            first_free: NONE,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exemplar(value: f64) -> Exemplar {
        Exemplar {
            trace_id: [1; 16],
            value,
            timestamp_ms: 1,
        }
    }

    #[test]
    fn many_rows_keep_their_own() {
        let mut exemplars = Exemplars::default();
        let mut heads = vec![NONE; 3 * BLOCK];
        for _ in 0..2 {
            for (row, head) in heads.iter_mut().enumerate() {
                exemplars.set(head, 1, exemplar(row as f64), 1);
            }
            for (row, head) in heads.iter_mut().enumerate() {
                assert_eq!(exemplars.take(*head, 1), Some(exemplar(row as f64)));
                exemplars.release_received(head, SENT);
                assert_eq!(*head, NONE);
            }
            assert_eq!((exemplars.len, exemplars.blocks.len()), (0, 3));
        }
    }

    #[test]
    fn sampled_trace_stays_until_a_consumer_has_received_it() {
        let mut exemplars = Exemplars::default();
        let mut head = NONE;
        exemplars.set(&mut head, 1, exemplar(1.0), 1);
        exemplars.set(&mut head, 1, exemplar(2.0), 2 | SAMPLED);
        exemplars.set(&mut head, 1, exemplar(3.0), 3);
        assert_eq!(exemplars.take(head, 1), Some(exemplar(2.0)));
        exemplars.set(&mut head, 1, exemplar(1.5), 1);
        assert_eq!(exemplars.take(head, 1), None, "it came before");
        exemplars.set(&mut head, 1, exemplar(4.0), 4);
        assert_eq!(exemplars.take(head, 1), Some(exemplar(4.0)));
        exemplars.set(&mut head, 1, exemplar(6.0), 6 | SAMPLED);
        exemplars.set(&mut head, 1, exemplar(7.0), 7 | SAMPLED);
        exemplars.set(&mut head, 1, exemplar(5.0), 5 | SAMPLED); // Merged late.
        assert_eq!(exemplars.take(head, 1), Some(exemplar(7.0)));
    }

    #[test]
    fn last_exemplar_is_sent_once_and_scraped_for_two_collections() {
        let mut exemplars = Exemplars::default();
        let mut head = NONE;
        exemplars.set(&mut head, 3, exemplar(1.0), 1);
        exemplars.set(&mut head, 4, exemplar(9.0), 1);
        exemplars.set(&mut head, 3, exemplar(2.0), 3);
        exemplars.set(&mut head, 3, exemplar(3.0), 2); // Merged late, came earlier.
        assert_eq!(exemplars.take(head, 3), Some(exemplar(2.0)));
        assert_eq!(exemplars.take(head, 3), None);
        // Both scrapers come between two collections.
        for _ in 0..2 {
            assert_eq!(exemplars.show(head, 3), Some(exemplar(2.0)));
            exemplars.release_received(&mut head, SENT | SCRAPED);
        }
        assert_eq!(exemplars.show(head, 3), None);
        assert_eq!(exemplars.take(head, 4), Some(exemplar(9.0)));
        exemplars.set(&mut head, 3, exemplar(4.0), 4);
        assert_eq!(exemplars.take(head, 3), Some(exemplar(4.0)));
        assert_eq!(exemplars.len, 2);
    }
}
