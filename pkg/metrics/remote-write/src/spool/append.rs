//! Appends the samples of one collection to a tenant's spool.

use std::io;
use std::sync::Arc;

use model::{Exemplar, HistogramSample, LabelSet, Metadata, Point, SampleSink, Series};

use super::config::Fsync;
use super::segment_writer::SegmentWriter;
use super::tenant_spool::TenantSpool;

/// The size in bytes at which a segment is ended early if all of it is delivered, so that it can
/// be removed.
const DELIVERED_BYTES: u64 = 1 << 20;

/// The result of an append so far.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    /// Samples that were to be written.
    pub(crate) collected: u64,
    /// Samples that can be read, from the disk or from memory.
    pub(crate) samples: u64,
    /// Samples that were dropped, because too many wait for the disk.
    pub(crate) dropped: u64,
    /// The error of the disk. What it did not take is kept and retried.
    pub(crate) error: Option<io::Error>,
}

/// Appends the samples of one collection.
#[derive(Debug)]
pub(crate) struct SpoolAppend {
    writer: SegmentWriter,
    outcome: Appended,
}

impl SpoolAppend {
    /// Starts an append. The external labels have to be sorted by name, with no name twice and no
    /// value empty. `is_delivered` says that every destination has everything that is on disk.
    pub(crate) fn new(
        spool: &Arc<TenantSpool>,
        external: &[(String, String)],
        trace_id_label: &str,
        is_delivered: bool,
    ) -> Self {
        let mut append = Self {
            writer: SegmentWriter::new(spool, external),
            outcome: Appended::default(),
        };
        append.writer.rows.trace_id_label = trace_id_label.to_owned();
        append.outcome.error = spool.write_back().err();
        append.roll_over(is_delivered);
        append
    }

    /// Sets when the earliest span of the samples that follow was received, in milliseconds since
    /// the Unix epoch.
    pub(crate) fn pushed_since(&mut self, pushed_ms: i64) {
        self.writer.rows.pushed_ms = pushed_ms;
    }

    /// Returns the result since the last call; `None` if it is empty.
    pub(crate) fn take_outcome(&mut self) -> Option<Appended> {
        let is_empty = self.outcome.collected == 0 && self.outcome.error.is_none();
        (!is_empty).then(|| std::mem::take(&mut self.outcome))
    }

    /// Writes the last record, and returns the rest of the result.
    pub(crate) fn finish(mut self) -> Appended {
        self.writer.rows.end_row();
        self.end_record();
        if self.writer.spool.config().fsync == Fsync::Append
            && let Some(file) = self.writer.segment.as_ref().and_then(|it| it.file.as_ref())
            && let Err(error) = file.sync_data()
        {
            self.outcome.error = Some(error);
        }
        self.outcome
    }

    fn end_record(&mut self) {
        let (writer, outcome) = (&mut self.writer, &mut self.outcome);
        let mut records = writer.take_records();
        let is_written = records
            .iter_mut()
            .all(|it| writer.write(it, &mut outcome.error));
        // Only the last record has samples. The records before it have their definitions.
        let Some(last) = records.pop() else {
            return;
        };
        outcome.collected += u64::from(last.samples);
        match is_written {
            true => outcome.samples += u64::from(last.samples),
            false => outcome.dropped += u64::from(last.samples),
        }
        // The buffer is reused for the next record.
        writer.rows.record = last.bytes;
        self.roll_over(false);
    }

    /// Ends the segment if it is large or old enough. The next record starts another one.
    fn roll_over(&mut self, is_delivered: bool) {
        let (spool, Some(segment)) = (&self.writer.spool, &self.writer.segment) else {
            return;
        };
        let enough_bytes = match is_delivered {
            true => DELIVERED_BYTES.min(spool.segment_bytes()),
            false => spool.segment_bytes(),
        };
        let is_old = segment.oldest_ms.is_some_and(|oldest_ms| {
            spool.last_segment_ms().saturating_sub(oldest_ms) > spool.config().segment_ms()
        });
        if (segment.bytes >= enough_bytes || is_old)
            && let Err(error) = self.writer.finish_segment()
        {
            self.outcome.error.get_or_insert(error);
        }
    }
}

impl SampleSink for SpoolAppend {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        if self.writer.rows.end_row() {
            self.end_record();
        }
        self.writer.rows.label_set(labels);
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.writer.rows.started(timestamp_ms);
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.writer.rows.metric(metadata);
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        self.writer.rows.series(series, points, exemplar);
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        self.writer.rows.histogram(name, samples, exemplars);
    }
}
