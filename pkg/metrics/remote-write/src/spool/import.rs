//! Writes samples that another node collected to a tenant's spool: all of them or none.

use std::io;
use std::sync::Arc;

use lifecycle::durable_files;

use super::append::Appended;
use super::config::Fsync;
use super::record::NewRecord;
use super::row_encoding::Values;
use super::sample_records::{RecordHead, Row, SamplesReader};
use super::segment_writer::SegmentWriter;
use super::tenant_spool::TenantSpool;

/// An import that is not committed yet. Without [`SpoolImport::commit`], nothing of it is kept.
#[derive(Debug)]
pub(crate) struct SpoolImport {
    writer: SegmentWriter,
    records: Vec<NewRecord>,
    is_committed: bool,
}

impl SpoolImport {
    /// Starts an import. Waits until a running append has ended.
    ///
    /// # Errors
    ///
    /// Samples of this node that the disk has not taken yet, or an error of a new segment.
    pub(crate) fn begin(spool: &Arc<TenantSpool>) -> io::Result<Self> {
        // The label sets have the external labels of the other node already.
        let mut writer = SegmentWriter::new(spool, &[]);
        if spool.write_back().is_err() {
            return Err(io::Error::other(
                "the disk has not taken the samples of this node yet",
            ));
        }
        let segment = writer.segment.as_ref();
        if segment.is_none_or(|segment| segment.bytes >= spool.segment_bytes()) {
            writer.finish_segment()?;
            writer.segment = Some(spool.begin_segment()?);
            if spool.config().fsync == Fsync::Segment {
                // The other node deletes the samples after the import, so the directory entry must
                // be durable.
                durable_files::sync_directory(spool.directory())?;
            }
        }
        Ok(Self {
            writer,
            records: Vec::new(),
            is_committed: false,
        })
    }

    /// Starts the rows of the next record.
    pub(crate) fn begin_record(&mut self, head: RecordHead<'_>) {
        self.records.extend(self.writer.take_records());
        let rows = &mut self.writer.rows;
        rows.delivered_to = head.delivered_to().collect();
        rows.trace_id_label = head.trace_id_label.to_owned();
        rows.pushed_ms = head.pushed_ms;
    }

    /// Copies a row. Returns as [`SamplesReader::read`].
    pub(crate) fn add_row(
        &mut self,
        rows: &mut SamplesReader<'_>,
        row: Row<'_>,
        values: &mut Values,
    ) -> Option<u64> {
        let samples = rows.read(row, values, &mut self.writer.rows);
        if self.writer.rows.end_row() {
            self.records.extend(self.writer.take_records());
        }
        samples
    }

    /// Writes all samples, and syncs them unless `fsync` is `never`.
    ///
    /// # Errors
    ///
    /// An error of the system. Then nothing is kept.
    pub(crate) fn commit(mut self) -> io::Result<Appended> {
        self.records.extend(self.writer.take_records());
        self.writer.write_all_or_none(&mut self.records)?;
        self.is_committed = true;
        let samples = self.records.iter().map(|it| u64::from(it.samples)).sum();
        Ok(Appended {
            collected: samples,
            samples,
            ..Appended::default()
        })
    }
}

impl Drop for SpoolImport {
    fn drop(&mut self) {
        if !self.is_committed {
            // The dictionary has numbers for definitions that were not written.
            self.writer.discard_segment();
        }
    }
}
