//! The exporting side of a hand-over: a generator that stops reads a tenant's undelivered samples as chunks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::TenantId;
use tokio::time::{Instant, sleep};

use super::{RemoteWrite, Shared};
use crate::handover::chunk::Origin;
use crate::handover::export::{Exporter, encode};
use crate::sender::tenant_queues::TenantQueues;

/// How long an export waits for requests in flight. Without a response, the other node sends their samples again.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often it checks whether they have ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The undelivered samples of a tenant on their way to another node.
///
/// This process sends none of the tenant's samples to destinations meanwhile, and never again once a chunk is confirmed.
#[derive(Debug)]
pub struct SampleExport {
    shared: Arc<Shared>,
    tenant: Arc<TenantQueues>,
    /// `None` before the first chunk.
    exporter: Option<Exporter>,
    /// The origin of the last chunk, and the number of its samples.
    origin: Origin,
    samples: u64,
}

impl RemoteWrite {
    /// Starts to export a tenant's samples from an incarnation of the node `source`. There may be only one export
    /// of a tenant at a time. Cancel-safe.
    ///
    /// Returns `None` if the tenant is unknown, or if a destination with delta temporality lacks samples. Only this
    /// node has the baselines and takeover times without which their increases could count twice.
    pub async fn export(
        &self,
        tenant: &TenantId,
        source: &str,
        incarnation: u64,
    ) -> Option<SampleExport> {
        let queues = self.0.tenants.lock().get(tenant).cloned();
        let queues = queues.filter(|queues| !queues.has_pending_deltas())?;
        queues.begin_export();
        let export = SampleExport {
            shared: Arc::clone(&self.0),
            tenant: queues,
            exporter: None,
            origin: Origin {
                tenant: tenant.clone(),
                source: source.to_owned(),
                generation: incarnation,
                first: 0,
                end: 0,
            },
            samples: 0,
        };
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        for queue in export.tenant.queues() {
            while !queue.progress().has_no_batches() && Instant::now() < deadline {
                sleep(CHECK_INTERVAL).await;
            }
        }
        Some(export)
    }
}

impl SampleExport {
    /// Returns the next chunk for [`RemoteWrite::import`]; `None` at the end. The previous one must be confirmed.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// A failure to read the spool.
    pub fn next_chunk(&mut self) -> io::Result<Option<Bytes>> {
        let tenant = &self.tenant;
        let exporter = self
            .exporter
            .get_or_insert_with(|| Exporter::new(Arc::clone(&tenant.spool), tenant.park_queues()));
        Ok(exporter.next()?.map(|part| {
            (self.origin.first, self.origin.end) = (part.first, part.end);
            self.samples = part.samples;
            encode(&self.origin, &part.records)
        }))
    }

    /// Records that the other node has imported the last chunk. Returns the number of its samples.
    pub fn confirm_chunk(&mut self) -> u64 {
        self.tenant.complete_export_to(self.origin.end);
        self.samples
    }
}

impl Drop for SampleExport {
    fn drop(&mut self) {
        // A tenant that was deleted in the meantime wants no samples, and must not get queues again.
        if self.tenant.end_export() && self.tenant.wants_samples() {
            self.shared
                .set_destinations(&self.tenant, &self.tenant.wanted());
        }
    }
}
