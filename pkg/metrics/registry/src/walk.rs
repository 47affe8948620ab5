//! A cursor over the slots of a table. It yields the lock after every few slots, so that a push never
//! waits for a whole collection, scrape or snapshot.

use std::ops::Range;

use parking_lot::{Mutex, MutexGuard};

use crate::table::Table;
use crate::tables::Tables;

/// The number of slots that are processed before waiting pushes can take the lock.
pub(crate) const STEP_SLOTS: u32 = 64;

/// A walk through the slots that a table had at its start.
pub(crate) struct Walk<'a> {
    tables: MutexGuard<'a, Tables>,
    index: usize,
    /// The numbers of the slots that are still to come.
    pub(crate) remaining: Range<u32>,
    step: u32,
}

impl<'a> Walk<'a> {
    /// Locks the tables, and starts at the first slot of one of them.
    pub(crate) fn new(tables: &'a Mutex<Tables>, index: usize) -> Self {
        let tables = tables.lock();
        Self {
            remaining: 0..tables.get(index).map_or(0, |table| table.slots.len()),
            tables,
            index,
            step: STEP_SLOTS,
        }
    }

    /// Takes longer steps, for a reader that does little with each slot.
    pub(crate) fn in_steps_of(self, step: u32) -> Self {
        Self { step, ..self }
    }

    /// Returns the table, without yielding the lock.
    pub(crate) fn table(&mut self) -> Option<&mut Table> {
        Some(self.tables.get_mut(self.index)?.0)
    }

    /// Lets waiting threads take the lock, then returns the numbers of the next slots. They all exist.
    pub(crate) fn next_step(&mut self) -> Option<(&mut Tables, Range<u32>)> {
        MutexGuard::bump(&mut self.tables);
        // A retired table may have been emptied in the meantime.
        let len = self.tables.get(self.index)?.slots.len();
        let Range { start, end } = self.remaining;
        let numbers = start..end.min(len).min(start + self.step);
        self.remaining.start += self.step;
        (!numbers.is_empty()).then(|| (&mut *self.tables, numbers))
    }

    /// Does the same for a reader that needs only this table.
    pub(crate) fn next_slots(&mut self) -> Option<(&mut Table, Range<u32>)> {
        let index = self.index;
        let (tables, numbers) = self.next_step()?;
        Some((tables.get_mut(index)?.0, numbers))
    }

    /// Does the same until the table is retired.
    pub(crate) fn next_live_slots(&mut self) -> Option<(&mut Table, Range<u32>)> {
        self.next_slots().filter(|(table, _)| table.is_live())
    }

    /// Does slow work between two steps, without the lock.
    pub(crate) fn unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        // A fair unlock hands the lock to a waiting thread, even if `work` returns at once.
        MutexGuard::unlocked_fair(&mut self.tables, work)
    }
}
