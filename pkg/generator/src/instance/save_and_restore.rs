//! Saves a tenant at a planned stop and restores it at the next start. See docs/restarts.md.

use std::io::{self, BufRead, Write};
use std::sync::atomic::Ordering;

use registry::{RestoreError, SnapshotHeader, SnapshotStats};
use xxhash_rust::xxh3::xxh3_64;

use super::{Instance, Settings};
use crate::span_ledger::Ledger;

impl Instance {
    /// Returns whether a planned stop saves the tenant's series, so that counters continue after the next
    /// start. With `stale_on_shutdown` it writes staleness markers instead, and counters begin at 0.
    pub(crate) fn is_saved_at_stop(&self) -> bool {
        !self.config().registry.stale_on_shutdown
    }

    /// Writes the tenant's series. Call this after the last collection: spans that arrive later would
    /// be missing from the file.
    ///
    /// # Errors
    ///
    /// I/O errors of `out`.
    pub(crate) fn save(&self, out: impl Write) -> io::Result<SnapshotStats> {
        let settings = self.settings.load();
        settings
            .registry
            .save(&self.snapshot_header(settings.labelling_hash()), out)
    }

    pub(super) fn snapshot_header(&self, labelling: u64) -> SnapshotHeader {
        SnapshotHeader {
            tenant: self.identity.tenant.clone(),
            saved_ms: self.clock.corrected_millis(),
            last_sample_ms: self.last_sample_ms(),
            labelling,
        }
    }

    /// Returns the time of the newest sample, in milliseconds since the Unix epoch.
    pub(crate) fn last_sample_ms(&self) -> i64 {
        self.last_sample_ms.load(Ordering::Relaxed)
    }

    /// Gives all further samples a timestamp after this one, in milliseconds since the Unix epoch.
    pub(crate) fn start_series_after(&self, last_ms: i64) {
        self.last_sample_ms.fetch_max(last_ms, Ordering::Relaxed);
    }

    /// Completes the restoration of the registry: continues its timestamps, and ends series that are
    /// impossible if the settings of labels have changed since.
    pub(crate) fn resume(&self, header: &SnapshotHeader) {
        self.start_series_after(header.last_sample_ms);
        let settings = self.settings.load();
        if settings.labelling_hash() == header.labelling {
            return;
        }
        self.end_obsolete_restored_series(&settings);
    }
}

impl Instance {
    /// Writes the spans that wait for their counterpart in the service graph, and returns the
    /// number of items.
    ///
    /// # Errors
    ///
    /// I/O errors of `out`.
    pub(crate) fn save_edges(&self, out: impl Write) -> io::Result<u64> {
        self.edges.save(self.clock.corrected_millis(), out)
    }

    /// Restores the spans that [`save_edges`](Self::save_edges) wrote. They continue to wait.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then no span waits.
    pub(crate) fn restore_edges(&self, input: impl BufRead) -> Result<(), RestoreError> {
        let _updating = self.updating.read();
        let settings = self.settings.load();
        if let (Some(service_graphs), Some(tables)) = (
            &settings.processors.service_graphs,
            &settings.service_graphs,
        ) {
            let now_ms = self.clock.unix_millis();
            self.edges
                .restore(input, service_graphs.rules(), now_ms, |edges| {
                    let mut ledger = Ledger::default();
                    tables.apply(
                        edges,
                        service_graphs,
                        &settings.registry,
                        now_ms,
                        &mut ledger,
                    );
                    self.metrics.settled(&ledger);
                })?;
            self.note_edges();
        }
        Ok(())
    }
}

impl Settings {
    /// Returns a hash that identifies the labels that the series of all tables can have.
    fn labelling_hash(&self) -> u64 {
        let labellings = self.labellings().map(|(_, labelling)| labelling);
        // The labels are in ordered sets, so equal sets have equal texts.
        xxh3_64(format!("{labellings:?}").as_bytes())
    }
}
