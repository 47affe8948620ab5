//! Exports and imports spans that wait for their counterpart, when their traces move to another
//! generator.

use std::io;

use model::PushOutcome;
use registry::RestoreError;

use super::Instance;
use crate::processors::service_graphs::{OutgoingHalfEdges, ReceivedHalfEdges};
use crate::push_deduplication::PushState;
use crate::span_ledger::{DiscardReason, Ledger};

/// The result of an import.
#[derive(Debug)]
pub(crate) enum EdgeImport {
    /// The number of spans that now wait here or have met their counterpart. An earlier copy may
    /// have imported them.
    Spans(u64),
    /// Nothing was imported: the tenant has no service graphs here.
    ProcessorOff,
    /// Nothing was imported: a copy is being imported at the moment and may still fail.
    InProgress,
}

impl Instance {
    /// Removes and returns the waiting spans that belong to another generator.
    ///
    /// # Errors
    ///
    /// I/O errors of the encoder, which writes only to memory.
    pub(crate) fn export_edges(
        &self,
        owner_of: impl Fn(&[u8; 16]) -> Option<u16>,
    ) -> io::Result<Vec<OutgoingHalfEdges>> {
        if !self.has_edges() {
            return Ok(Vec::new());
        }
        let exported = self
            .edges
            .take_for_other_owners(self.clock.unix_millis(), owner_of)?;
        let spans = exported.iter().map(|exported| exported.spans).sum();
        let mut ledger = Ledger::default();
        let of_graphs = &mut ledger.service_graphs.discarded;
        of_graphs.add(DiscardReason::HandedOver, spans);
        self.metrics.settled(&ledger);
        self.note_edges();
        Ok(exported)
    }

    /// Imports waiting spans that another instance of the tenant has exported. The same bytes are
    /// imported only once, by the same deduplication as for pushes.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then nothing was imported.
    pub(crate) fn import_edges(&self, bytes: &[u8]) -> Result<EdgeImport, RestoreError> {
        let now = self.clock.unix_nanos();
        let now_ms = self.clock.unix_millis();
        let _updating = self.updating.read();
        let settings = self.settings.load();
        let (Some(service_graphs), Some(tables)) = (
            &settings.processors.service_graphs,
            &settings.service_graphs,
        ) else {
            return Ok(EdgeImport::ProcessorOff);
        };
        let deduplicator = self.deduplicator.as_ref();
        let pending = match deduplicator.map(|deduplicator| deduplicator.check(bytes, now)) {
            None => None,
            Some(PushState::New(pending)) => Some(pending),
            Some(PushState::Applied(outcome)) => return Ok(EdgeImport::Spans(outcome.spans)),
            Some(PushState::BeingApplied) => return Ok(EdgeImport::InProgress),
        };
        // All bytes are read before any span is imported, so that damaged bytes change nothing.
        let arrived = ReceivedHalfEdges::read(bytes, now_ms)?;
        let spans = arrived.spans();
        self.note_push(now_ms);
        self.metrics.taken_over(spans);
        self.edges
            .add_received(&arrived, service_graphs.rules(), |edges| {
                let mut ledger = Ledger::default();
                tables.apply(
                    edges,
                    service_graphs,
                    &settings.registry,
                    now_ms,
                    &mut ledger,
                );
                self.metrics.settled(&ledger);
            });
        self.note_edges();
        if let Some(pending) = pending {
            let outcome = PushOutcome {
                spans,
                ..PushOutcome::default()
            };
            pending.applied(&outcome, now);
        }
        Ok(EdgeImport::Spans(spans))
    }
}
