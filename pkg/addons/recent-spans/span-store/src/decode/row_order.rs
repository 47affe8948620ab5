//! Sorts spans by trace id. Within a trace they stay in the order of their arrival.

use hashbrown::HashTable;
use telemetry::Expected as _;
use xxhash_rust::xxh3::xxh3_64;

/// The distinct trace ids, and which one each span has.
#[derive(Debug, Default)]
pub(crate) struct TraceIds {
    ids: Vec<[u8; 16]>,
    table: HashTable<u32>,
    /// The number of each span's trace.
    rows: Vec<u32>,
}

/// The order of spans in blocks and in queries.
#[derive(Debug)]
pub(crate) struct RowOrder {
    /// The new row of each span.
    pub(crate) positions: Vec<u32>,
    /// The trace ids in ascending order.
    pub(crate) trace_ids: Vec<[u8; 16]>,
    /// The end of each trace's rows.
    pub(crate) trace_ends: Vec<u32>,
}

impl TraceIds {
    /// Adds the trace id of the next span. Shorter ids are padded with zeros on the left.
    #[inline]
    pub(crate) fn push(&mut self, id: &[u8]) {
        let id: [u8; 16] = id.try_into().unwrap_or_else(|_| {
            let mut padded = [0; 16];
            for (place, byte) in padded.iter_mut().rev().zip(id.iter().rev()) {
                *place = *byte;
            }
            padded
        });
        // Spans of a trace often follow each other.
        if let Some(last) = self.rows.last()
            && self.ids.get(*last as usize) == Some(&id)
        {
            self.rows.push(*last);
            return;
        }
        let Self { ids, table, rows } = self;
        let hash = xxh3_64(&id);
        let known = table.find(hash, |number| ids.get(*number as usize) == Some(&id));
        let number = known.copied().unwrap_or_else(|| {
            let number = ids.len() as u32;
            ids.push(id);
            table.insert_unique(hash, number, |number| {
                let id = ids.get(*number as usize).expected();
                id.map_or(0, |id| xxh3_64(id))
            });
            number
        });
        rows.push(number);
    }

    /// Returns the order of the spans.
    pub(crate) fn order(&self) -> RowOrder {
        let id = |number: &u32| {
            *self
                .ids
                .get(*number as usize)
                .expected()
                .unwrap_or(&[0; 16])
        };
        let mut traces: Vec<u32> = (0..self.ids.len() as u32).collect();
        traces.sort_unstable_by_key(id);
        let mut counts = vec![0_u32; self.ids.len()];
        for trace in &self.rows {
            if let Some(count) = counts.get_mut(*trace as usize).expected() {
                *count += 1;
            }
        }
        // Replaces the number of spans by the first row of the trace.
        let mut row = 0;
        let mut trace_ends = Vec::with_capacity(traces.len());
        for trace in &traces {
            if let Some(count) = counts.get_mut(*trace as usize).expected() {
                let start = row;
                row += *count;
                *count = start;
            }
            trace_ends.push(row);
        }
        let mut next = counts;
        let place = |trace: &u32| {
            let next = next.get_mut(*trace as usize).expected()?;
            *next += 1;
            Some(*next - 1)
        };
        RowOrder {
            positions: self.rows.iter().filter_map(place).collect(),
            trace_ids: traces.iter().map(id).collect(),
            trace_ends,
        }
    }
}

impl RowOrder {
    /// Returns the values of a column in the new order.
    pub(crate) fn apply<T: Copy + Default>(&self, values: &[T]) -> Vec<T> {
        let mut sorted = vec![T::default(); values.len()];
        for (position, value) in self.positions.iter().zip(values) {
            if let Some(place) = sorted.get_mut(*position as usize).expected() {
                *place = *value;
            }
        }
        sorted
    }
}
