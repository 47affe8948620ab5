//! Converts the values of a slot to samples with exemplars, for a collection or a scrape.

use model::{Exemplar, HistogramSample, Point, SampleSink, Series};
use telemetry::{Expected, broken_invariant};

use crate::exemplars::{Consumer, Exemplars, SENT};
use crate::native_histogram::NativeHistograms;
use crate::schema::{Column, MetricKind, NativeColumn, Part, Schema, cells_at};
use crate::slots::{SlotHead, SlotMut};

/// What a collection or scrape needs of a slot.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader {
    /// The timestamp of the samples.
    pub(crate) now_ms: i64,
    /// In a collection, the timestamp of the zero sample before the first value of a series.
    pub(crate) zero_ms: Option<i64>,
    /// The earliest timestamp of an exemplar.
    pub(crate) exemplars_from_ms: i64,
    /// Whether cumulative series are reported as 0, whatever their value.
    pub(crate) is_zero: bool,
    /// The consumer that receives exemplars, if any.
    pub(crate) consumer: Option<Consumer>,
}

/// Writes the series of one slot.
pub(crate) struct SampleWriter<'a, S> {
    pub(crate) row: &'a [f64],
    /// Whether a native histogram has left its exemplars to the next collection.
    pub(crate) has_deferred_exemplars: bool,
    number: u32,
    head: &'a SlotHead,
    exemplars: &'a mut Exemplars,
    natives: &'a mut NativeHistograms,
    max_exemplars: usize,
    reader: Reader,
    sink: &'a mut S,
}

impl<'a, S: SampleSink> SampleWriter<'a, S> {
    /// Writes the labels of a slot.
    pub(crate) fn start(
        slot: &'a mut SlotMut<'_>,
        schema: &Schema,
        reader: Reader,
        sink: &'a mut S,
    ) -> Self {
        sink.label_set(slot.labels());
        Self::new(slot, schema, reader, sink)
    }

    /// Continues a label set that the sink has already.
    pub(crate) fn new(
        slot: &'a mut SlotMut<'_>,
        schema: &Schema,
        reader: Reader,
        sink: &'a mut S,
    ) -> Self {
        sink.started(slot.head.started_ms);
        Self {
            row: slot.row,
            has_deferred_exemplars: false,
            number: slot.number,
            head: slot.head,
            exemplars: slot.exemplars,
            natives: slot.natives,
            max_exemplars: schema.max_exemplars(),
            reader,
            sink,
        }
    }

    /// Writes the series of a metric.
    pub(crate) fn write(&mut self, column: &Column) {
        self.sink.metric(column.metric.metadata());
        if !column.plain_cells().is_empty() {
            self.plain(column);
        }
        if let Some(native) = &column.native {
            self.native(column, native);
        }
    }

    /// Writes the series of some parts of a metric.
    pub(crate) fn write_parts(&mut self, column: &Column, parts: impl Iterator<Item = Part>) {
        self.sink.metric(column.metric.metadata());
        for part in parts {
            match (part, &column.native) {
                (Part::Native, Some(native)) => self.native(column, native),
                _ => self.plain(column),
            }
        }
    }

    fn plain(&mut self, column: &Column) {
        let zero_ms = self
            .reader
            .zero_ms
            .filter(|_| self.head.collected & column.bit == 0);
        let plain = |name| Series { name, le: None };
        match (
            &column.metric.kind,
            cells_at(self.row, &column.plain_cells()),
        ) {
            (MetricKind::Counter, [value]) => {
                self.cumulative(plain(&column.metric.name), *value, zero_ms, None);
            }
            (MetricKind::Gauge, [value]) => {
                let now = point(self.reader.now_ms, *value);
                self.sink.series(plain(&column.metric.name), &[now], None);
            }
            (_, [buckets @ .., sum]) => {
                let mut count = 0.0;
                let mut excess = self.excess_exemplars(column);
                // Few buckets have an exemplar, so most need no search. Cells that share a bit only cost one.
                let cell_bit = |cell: usize| 1_u64 << (cell % 64);
                let exemplars = self.exemplars.list(self.head.exemplars);
                let candidates = exemplars.fold(0, |bits, it| bits | cell_bit(it.cell.into()));
                for ((le, in_bucket), cell) in
                    column.le.iter().zip(buckets).zip(column.cells.start..)
                {
                    count += in_bucket;
                    if candidates & cell_bit(cell) == 0 {
                        self.cumulative(column.bucket(le), count, zero_ms, None);
                        continue;
                    }
                    let mut exemplar = self.exemplar(cell as u16).map(|it| self.in_order(it));
                    // The lowest buckets lose their exemplars. These still count as received, so that
                    // collections free them.
                    if excess > 0 && exemplar.take().is_some() {
                        excess -= 1;
                    }
                    self.cumulative(column.bucket(le), count, zero_ms, exemplar);
                }
                self.cumulative(plain(&column.sum_name), *sum, zero_ms, None);
                self.cumulative(plain(&column.count_name), count, zero_ms, None);
            }
            (_, []) => broken_invariant(),
        }
    }

    fn cumulative(
        &mut self,
        series: Series<'_>,
        value: f64,
        zero_ms: Option<i64>,
        exemplar: Option<Exemplar>,
    ) {
        let value = if self.reader.is_zero { 0.0 } else { value };
        let now = point(self.reader.now_ms, value);
        match zero_ms {
            Some(zero_ms) => self
                .sink
                .series(series, &[point(zero_ms, 0.0), now], exemplar),
            None => self.sink.series(series, &[now], exemplar),
        }
    }

    /// Writes a native histogram. In a collection, an empty one precedes its first sample, also after a restart.
    fn native(&mut self, column: &Column, native: &NativeColumn) {
        let Some(cells) = cells_at(self.row, &native.cells).first_chunk().expected() else {
            return;
        };
        let (name, started_ms, now_ms) = (
            &column.metric.name,
            self.head.started_ms,
            self.reader.now_ms,
        );
        let state = self.natives.get(self.number, native.place);
        let is_first = !state.is_collected || state.is_restart;
        let zero_ms = self.reader.zero_ms.filter(|_| is_first);
        // If there is a classic histogram of the same observations, it has the exemplars. Otherwise
        // they wait for the second collection: Prometheus reads the exemplars of a series before
        // its histograms, so it does not know a new series yet.
        let exemplars = match column.le.is_empty() && zero_ms.is_none() {
            true => self.native_exemplars(column),
            false => Vec::new(),
        };
        self.has_deferred_exemplars |= column.le.is_empty() && zero_ms.is_some();
        let sample = self
            .natives
            .sample(self.number, native, *cells, started_ms, now_ms);
        let zero = |at_ms| HistogramSample::empty(at_ms, sample.schema, sample.zero_threshold);
        match zero_ms {
            Some(zero_ms) => {
                let mut samples = [zero(zero_ms), sample];
                (samples[0].is_restart, samples[1].is_restart) = (state.is_restart, false);
                self.sink.histogram(name, &samples, &exemplars);
            }
            None if self.reader.is_zero => {
                let zero = zero(now_ms);
                self.sink
                    .histogram(name, &[HistogramSample { started_ms, ..zero }], &[]);
            }
            None => self.sink.histogram(name, &[sample], &exemplars),
        }
        // Only collections have this time. A scrape must not take the zero sample or the reset hint
        // away from remote write.
        if self.reader.zero_ms.is_some() {
            self.natives.note_collected(self.number, native.place);
        }
    }

    /// Returns the exemplars of a native histogram with the highest values, up to the table's limit.
    fn native_exemplars(&mut self, column: &Column) -> Vec<Exemplar> {
        let cells = self
            .exemplars
            .list(self.head.exemplars)
            .map(|entry| entry.cell);
        let cells: Vec<_> = cells
            .filter(|cell| column.has_exemplar_cell(*cell))
            .collect();
        let mut exemplars: Vec<_> = cells
            .into_iter()
            .filter_map(|cell| self.exemplar(cell))
            .collect();
        exemplars.sort_by(|a, b| a.value.total_cmp(&b.value));
        exemplars.drain(..exemplars.len().saturating_sub(self.max_exemplars));
        // Destinations reject an exemplar that is not later than the previous one of its series.
        exemplars.sort_by_key(|it| (self.in_order(*it).timestamp_ms, it.timestamp_ms));
        let mut latest_ms = i64::MAX;
        for exemplar in exemplars.iter_mut().rev() {
            exemplar.timestamp_ms = self.in_order(*exemplar).timestamp_ms.min(latest_ms);
            latest_ms = exemplar.timestamp_ms.saturating_sub(1);
        }
        exemplars.retain(|exemplar| exemplar.timestamp_ms >= self.reader.exemplars_from_ms);
        exemplars
    }

    /// Returns the number of exemplars of a classic histogram that are beyond the table's limit.
    fn excess_exemplars(&self, column: &Column) -> usize {
        if self.max_exemplars >= column.le.len() {
            return 0;
        }
        let available = self.exemplars.list(self.head.exemplars).filter(|entry| {
            let is_sent = entry.received_by & SENT != 0;
            column.cells.contains(&entry.cell.into())
                && !(is_sent && self.reader.consumer == Some(Consumer::RemoteWrite))
        });
        available.count().saturating_sub(self.max_exemplars)
    }

    /// Returns the exemplar of a cell, with the end time of its span.
    fn exemplar(&mut self, cell: u16) -> Option<Exemplar> {
        match self.reader.consumer? {
            Consumer::RemoteWrite => self.exemplars.take(self.head.exemplars, cell),
            Consumer::Scrape => self.exemplars.show(self.head.exemplars, cell),
        }
    }

    /// Gives an exemplar the time of its sample if its span came late or ends in the future. So it is
    /// later than all earlier exemplars of its series: see docs/internals/adr/0040-late-spans.md.
    fn in_order(&self, mut exemplar: Exemplar) -> Exemplar {
        let in_time = self.reader.exemplars_from_ms..=self.reader.now_ms;
        if !in_time.contains(&exemplar.timestamp_ms) {
            exemplar.timestamp_ms = self.reader.now_ms;
        }
        exemplar
    }
}

fn point(timestamp_ms: i64, value: f64) -> Point {
    Point {
        timestamp_ms,
        value,
    }
}
