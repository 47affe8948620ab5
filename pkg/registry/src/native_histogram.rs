//! Stores the native histograms of a table: exponential buckets, as many as have observations.
//!
//! A histogram's sum, its zero bucket, and its number of observations with a fractional weight are
//! cells of the slot's row. The other buckets are stored here. Lanes always count in the initial
//! schema of the metric, and buckets are only merged to coarser ones here. So the order in which
//! lanes are merged makes no difference.

use model::{BucketSpan, HistogramSample};

use crate::native_bucket_storage::{BucketPages, NO_PAGES};
use crate::native_buckets::{NativeBuckets, ZERO_THRESHOLD, coarser};
use crate::schema::NativeColumn;

/// The number of cells of a row that a native histogram takes.
pub(crate) const NATIVE_CELLS: usize = 3;

/// The longest gap of empty buckets that is encoded within a span, because a new span would be
/// longer. Prometheus' Go client uses the same number.
const FILLED_GAP: i32 = 2;

/// The counts of a native histogram, except for the cells of its row.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NativeDelta {
    /// The index among the native histograms of the schema.
    pub(crate) place: u8,
    /// The resolution of the buckets, from -4 to 8.
    pub(crate) schema: i8,
    /// The buckets with their weights. Each bucket occurs once.
    pub(crate) buckets: Vec<(i32, f64)>,
}

/// A native histogram of a slot.
#[derive(Clone, Copy, Debug)]
struct Histogram {
    /// The time of the last restart, in milliseconds since the Unix epoch. 0 if it has not
    /// restarted since its slot started.
    restarted_ms: i64,
    pages: u32,
    /// How many times the width of the buckets has doubled.
    halvings: u8,
    is_collected: bool,
    /// Whether it has restarted since the last collection.
    is_restart: bool,
}

/// The state of a histogram, without its buckets and cells.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HistogramState {
    /// The fields are the same as in [`Histogram`].
    pub(crate) restarted_ms: i64,
    pub(crate) halvings: u8,
    pub(crate) is_collected: bool,
    pub(crate) is_restart: bool,
}

/// The native histograms of a table.
#[derive(Debug, Default)]
pub(crate) struct NativeHistograms {
    /// The number of histograms of a slot.
    per_slot: usize,
    histograms: Vec<Histogram>,
    pages: BucketPages,
    scratch: Scratch,
}

/// Buffers for the parts of a sample.
#[derive(Debug, Default)]
struct Scratch {
    occupied: Vec<(i32, f64)>,
    spans: Vec<BucketSpan>,
    counts: Vec<f64>,
}

/// Counts to add to a histogram.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addition<I> {
    pub(crate) settings: NativeBuckets,
    /// The schema of `buckets`.
    pub(crate) schema: i8,
    /// The buckets with their weights.
    pub(crate) buckets: I,
    /// The time at which the slot started to count, in milliseconds since the Unix epoch.
    pub(crate) started_ms: i64,
    pub(crate) now_ms: i64,
}

/// A histogram that has been removed from its slot.
#[derive(Clone, Debug)]
pub(crate) struct Taken {
    pub(crate) delta: NativeDelta,
    state: Histogram,
}

impl Histogram {
    const EMPTY: Self = Self {
        restarted_ms: 0,
        pages: NO_PAGES,
        halvings: 0,
        is_collected: false,
        is_restart: false,
    };

    /// Returns whether the last restart is long enough ago.
    fn may_restart<I>(&self, addition: &Addition<I>) -> bool {
        let since_ms = addition.now_ms - self.restarted_ms.max(addition.started_ms);
        let min_reset_ms = addition.settings.min_reset_ms;
        min_reset_ms > 0 && since_ms >= min_reset_ms
    }

    fn schema(&self, settings: NativeBuckets) -> i8 {
        settings.schema() - self.halvings as i8
    }
}

impl NativeHistograms {
    /// Creates the storage for slots with `per_slot` native histograms each.
    pub(crate) fn new(per_slot: usize) -> Self {
        Self {
            per_slot,
            ..Self::default()
        }
    }

    /// Returns whether slots have no native histograms.
    pub(crate) fn is_empty(&self) -> bool {
        self.per_slot == 0
    }

    fn get(&self, slot: u32, place: u8) -> Option<&Histogram> {
        let first = slot as usize * self.per_slot;
        self.histograms.get(first + usize::from(place))
    }

    fn get_mut(&mut self, slot: u32, place: u8) -> Option<&mut Histogram> {
        let first = slot as usize * self.per_slot;
        let end = first + self.per_slot;
        if self.histograms.len() < end {
            self.histograms.resize(end, Histogram::EMPTY);
        }
        self.histograms.get_mut(first + usize::from(place))
    }

    /// Adds the counts of a lane or of another registry. Returns whether the histogram has
    /// restarted, so that the caller has to discard its earlier counts.
    pub(crate) fn add<I: Iterator<Item = (i32, f64)> + Clone>(
        &mut self,
        slot: u32,
        place: u8,
        addition: Addition<I>,
    ) -> bool {
        let Some(mut histogram) = self.get_mut(slot, place).copied() else {
            return false;
        };
        let settings = addition.settings;
        // A histogram with widened buckets restarts as soon as it may, to get its resolution back.
        let mut restarts = histogram.halvings > 0 && histogram.may_restart(&addition);
        if restarts {
            self.restart(&mut histogram, addition.now_ms);
        }
        let max_buckets = settings.max_buckets as usize;
        let grew = self.count(&mut histogram, &addition);
        while grew && max_buckets != 0 && self.pages.may_exceed(histogram.pages, max_buckets) {
            if histogram.may_restart(&addition) {
                restarts = true;
                self.restart(&mut histogram, addition.now_ms);
                self.count(&mut histogram, &addition);
            } else if histogram.halvings < settings.max_halvings() {
                self.halve(&mut histogram, 1);
            } else {
                break;
            }
        }
        if let Some(place) = self.get_mut(slot, place) {
            *place = histogram;
        }
        restarts
    }

    /// Adds buckets in the coarser of the two schemas. Returns whether any of them was empty
    /// before.
    fn count<I: Iterator<Item = (i32, f64)> + Clone>(
        &mut self,
        histogram: &mut Histogram,
        addition: &Addition<I>,
    ) -> bool {
        let finer = i16::from(histogram.schema(addition.settings)) - i16::from(addition.schema);
        if finer > 0 {
            self.halve(histogram, finer as u8);
        }
        let halvings = finer.min(0).unsigned_abs() as u8;
        let mut grew = false;
        for (key, weight) in addition.buckets.clone() {
            let key = coarser(key, halvings);
            grew |= self.pages.add(&mut histogram.pages, 0, key, weight);
        }
        grew
    }

    fn restart(&mut self, histogram: &mut Histogram, now_ms: i64) {
        self.pages.release(&mut histogram.pages);
        histogram.halvings = 0;
        histogram.restarted_ms = now_ms;
        histogram.is_restart = histogram.is_collected;
    }

    /// Doubles the width of the buckets `times` times.
    fn halve(&mut self, histogram: &mut Histogram, times: u8) {
        let mut occupied = std::mem::take(&mut self.scratch.occupied);
        occupied.clear();
        occupied.extend(self.pages.occupied(histogram.pages, 0));
        self.pages.release(&mut histogram.pages);
        for (key, weight) in &occupied {
            let key = coarser(*key, times);
            self.pages.add(&mut histogram.pages, 0, key, *weight);
        }
        histogram.halvings += times;
        self.scratch.occupied = occupied;
    }

    /// Removes and returns the counts of a histogram, for another registry or table. The slot only
    /// remembers whether the histogram has been collected.
    pub(crate) fn take(&mut self, slot: u32, place: u8, settings: NativeBuckets) -> Option<Taken> {
        let histogram = self.get_mut(slot, place)?;
        let state = *histogram;
        *histogram = Histogram {
            is_collected: state.is_collected,
            ..Histogram::EMPTY
        };
        let mut pages = state.pages;
        let delta = NativeDelta {
            place,
            schema: state.schema(settings),
            buckets: self.pages.occupied(pages, 0).collect(),
        };
        self.pages.release(&mut pages);
        Some(Taken { delta, state })
    }

    /// Continues a histogram from another slot, after its counts have been added here.
    pub(crate) fn continue_as(&mut self, slot: u32, taken: &Taken) {
        if let Some(histogram) = self.get_mut(slot, taken.delta.place) {
            let before = taken.state;
            histogram.restarted_ms = histogram.restarted_ms.max(before.restarted_ms);
            histogram.is_collected |= before.is_collected;
            histogram.is_restart |= before.is_restart;
        }
    }

    /// Returns a histogram for serialization: its state, and its buckets sorted by key.
    pub(crate) fn saved(
        &self,
        slot: u32,
        place: u8,
    ) -> (
        HistogramState,
        impl Iterator<Item = (i32, f64)> + Clone + '_,
    ) {
        let histogram = self.get(slot, place).copied();
        let histogram = histogram.unwrap_or(Histogram::EMPTY);
        let state = HistogramState {
            restarted_ms: histogram.restarted_ms,
            halvings: histogram.halvings,
            is_collected: histogram.is_collected,
            is_restart: histogram.is_restart,
        };
        (state, self.pages.occupied(histogram.pages, 0))
    }

    /// Restores a saved histogram in a slot that has none.
    pub(crate) fn restore(
        &mut self,
        slot: u32,
        place: u8,
        state: HistogramState,
        buckets: &[(i32, f64)],
    ) {
        let mut pages = NO_PAGES;
        for (key, weight) in buckets {
            self.pages.add(&mut pages, 0, *key, *weight);
        }
        if let Some(histogram) = self.get_mut(slot, place) {
            *histogram = Histogram {
                restarted_ms: state.restarted_ms,
                pages,
                halvings: state.halvings,
                is_collected: state.is_collected,
                is_restart: state.is_restart,
            };
        }
    }

    /// Removes the histograms of a slot.
    pub(crate) fn clear(&mut self, slot: u32) {
        let first = slot as usize * self.per_slot;
        for histogram in self.histograms.iter_mut().skip(first).take(self.per_slot) {
            self.pages.release(&mut histogram.pages);
            *histogram = Histogram::EMPTY;
        }
    }

    /// Returns whether a histogram has been collected.
    pub(crate) fn is_collected(&self, slot: u32, place: u8) -> bool {
        self.get(slot, place)
            .is_some_and(|histogram| histogram.is_collected)
    }

    /// Returns whether any histogram of a slot has been collected.
    pub(crate) fn any_collected(&self, slot: u32) -> bool {
        let mut places = 0..self.per_slot as u8;
        places.any(|place| self.is_collected(slot, place))
    }

    /// Records that a histogram has been collected.
    pub(crate) fn note_collected(&mut self, slot: u32, place: u8) {
        if let Some(histogram) = self.get_mut(slot, place) {
            histogram.is_collected = true;
            histogram.is_restart = false;
        }
    }

    /// Returns a histogram as a sample. `cells` are those of its row, and `started_ms` is the time
    /// at which the slot started to count.
    pub(crate) fn sample(
        &mut self,
        slot: u32,
        native: &NativeColumn,
        cells: [f64; NATIVE_CELLS],
        started_ms: i64,
        timestamp_ms: i64,
    ) -> HistogramSample<'_> {
        let histogram = self.get(slot, native.place).copied();
        let histogram = histogram.unwrap_or(Histogram::EMPTY);
        let [sum, zero_count, fractional] = cells;
        let scratch = &mut self.scratch;
        scratch.occupied.clear();
        scratch
            .occupied
            .extend(self.pages.occupied(histogram.pages, 0));
        scratch.lay_out();
        HistogramSample {
            timestamp_ms,
            started_ms: started_ms.max(histogram.restarted_ms),
            // Receivers check that the count equals the sum of the buckets.
            count: scratch.counts.iter().sum::<f64>() + zero_count,
            sum,
            schema: histogram.schema(native.buckets),
            zero_threshold: ZERO_THRESHOLD,
            zero_count,
            spans: &scratch.spans,
            counts: &scratch.counts,
            is_float: fractional > 0.0,
            is_restart: histogram.is_restart,
        }
    }
}

impl Scratch {
    /// Arranges the occupied buckets, which are sorted by key, in spans.
    fn lay_out(&mut self) {
        self.spans.clear();
        self.counts.clear();
        let mut next = 0;
        for (key, count) in &self.occupied {
            let gap = *key - next;
            match self.spans.last_mut() {
                Some(span) if gap <= FILLED_GAP => {
                    span.length += gap as u32 + 1;
                    self.counts.extend((0..gap).map(|_| 0.0));
                }
                _ => self.spans.push(BucketSpan {
                    offset: gap,
                    length: 1,
                }),
            }
            self.counts.push(*count);
            next = *key + 1;
        }
    }
}

#[cfg(test)]
mod tests;
