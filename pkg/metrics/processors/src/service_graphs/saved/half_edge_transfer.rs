//! Edge transfer: sends waiting half-edges to the generator that has become the owner of their trace.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

use registry::RestoreError;

use super::half_edge_snapshot::{Batch, HalfWriter, read};
use crate::service_graphs::pair::edge_updates::EdgeUpdates;
use crate::service_graphs::read::half_edge::Role;
use crate::service_graphs::rules::EdgeRules;
use crate::service_graphs::store::edge_store::EdgeStore;
use crate::service_graphs::store::pending_span::PendingSpan;

/// The most half-edges in one message. That is some hundred KiB, which a message can hold.
const MAX_HALF_EDGES: usize = 4_096;

/// Waiting spans of one tenant on their way to another generator.
///
/// The source generator has removed them and counts them as handed over, so this value is the only
/// copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the spans are lost unless a generator imports them"]
pub struct EdgeTransfer {
    /// The new owner, as an index that the caller assigns.
    pub owner: u16,
    /// The encoded spans of the edge store or of the request store, a few hundred KiB at most.
    pub half_edges: Vec<u8>,
    /// The number of encoded spans that are in the span ledger. Spans that only bridge others are
    /// not included.
    pub spans: u64,
}

/// Half-edges from another generator, decoded.
#[derive(Debug, Default)]
pub struct ReceivedHalfEdges(Vec<Batch>);

impl EdgeStore {
    /// Removes the half-edges whose trace `owner_of` assigns to another generator. Those of each
    /// owner are in the order of arrival.
    ///
    /// # Errors
    ///
    /// The error of a write to memory, which does not happen.
    pub fn take_for_other_owners(
        &self,
        now_ms: i64,
        owner_of: impl Fn(&[u8; 16]) -> Option<u16>,
    ) -> io::Result<Vec<EdgeTransfer>> {
        let mut taken = BTreeMap::<u16, Vec<PendingSpan>>::new();
        for place in self.places() {
            if let Some((owner, pending)) = self.take(place, |pending| match pending.role() {
                // The format cannot express that the ledger has not counted this span yet.
                Role::Internal if pending.spans() > 0 => None,
                _ => owner_of(&pending.trace_id),
            }) {
                taken.entry(owner).or_default().push(pending);
            }
        }
        let mut moved = Vec::new();
        for (owner, taken) in taken {
            for taken in taken.chunks(MAX_HALF_EDGES) {
                let mut bytes = Vec::new();
                let mut writer = HalfWriter::new(now_ms, &mut bytes)?;
                for pending in taken {
                    writer.put(pending);
                    writer.write_if_full()?;
                }
                writer.finish()?;
                let spans = taken.iter().map(PendingSpan::spans).sum();
                moved.push(EdgeTransfer {
                    owner,
                    half_edges: bytes,
                    spans,
                });
            }
        }
        Ok(moved)
    }

    /// Adds half-edges from another generator. They are matched with spans here, or go on
    /// waiting. The time that they waited before counts, but each stays until those that were
    /// here before it have expired.
    pub fn add_received(
        &self,
        arrived: &ReceivedHalfEdges,
        rules: &EdgeRules,
        mut settle: impl FnMut(&EdgeUpdates),
    ) {
        for batch in &arrived.0 {
            settle(&batch.offer(self, rules));
        }
    }
}

impl ReceivedHalfEdges {
    /// Decodes what [`EdgeStore::take_for_other_owners`] encoded.
    ///
    /// # Errors
    ///
    /// [`RestoreError`] if the bytes have another format or are damaged.
    pub fn read(input: impl BufRead, now_ms: i64) -> Result<Self, RestoreError> {
        let mut batches = Vec::new();
        read(input, now_ms, |batch| batches.push(std::mem::take(batch)))?;
        Ok(Self(batches))
    }

    /// Returns the number of spans among them that the ledger has not counted yet.
    pub fn spans(&self) -> u64 {
        self.0.iter().map(Batch::spans).sum()
    }
}
