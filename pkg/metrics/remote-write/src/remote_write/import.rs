//! The importing side of a hand-over: takes undelivered samples of another generator, to deliver
//! them.

use std::io;

use model::TenantId;

use super::RemoteWrite;
use crate::TenantDestinations;
use crate::handover::ChunkError;
use crate::handover::chunk::Chunk;
use crate::handover::positions::ImportedPositions;
use crate::spool::{Fsync, SpoolImport};

/// The result of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedSamples {
    /// The number of samples that were added to the spool; 0 if the chunk had been imported
    /// before.
    pub samples: u64,
}

/// The reason why a chunk was not imported. Nothing of it is kept.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// It cannot be read.
    #[error(transparent)]
    Chunk(#[from] ChunkError),
    /// The chunk is of another tenant than the request.
    #[error("chunk is of tenant {tenant}")]
    OtherTenant {
        /// The tenant of the chunk.
        tenant: TenantId,
    },
    /// The tenant has no destination on this node.
    #[error("the tenant has no destination here")]
    NoDestination,
    /// The spool would exceed a bound.
    #[error("the spool has no room for {bytes} bytes more")]
    Full {
        /// The most that it could take.
        bytes: u64,
    },
    /// The disk failed.
    #[error("cannot write to the spool")]
    Disk(#[source] io::Error),
    /// This node is shutting down, too.
    #[error("remote write is stopping")]
    Stopping,
}

/// The most bytes in the spool for each byte of a chunk. Definitions are written twice.
const MAX_GROWTH: u64 = 2;

impl RemoteWrite {
    /// Imports a chunk of a tenant's undelivered samples from another node. They are sent in
    /// order, beside this node's own. Samples that were imported before are skipped. When the call
    /// returns, the samples survive the end of the process and, unless `fsync` is `never`, a power
    /// failure.
    ///
    /// Blocks. There may be only one import of a tenant at a time.
    ///
    /// # Errors
    ///
    /// [`ImportError`].
    pub fn import(
        &self,
        tenant: &TenantId,
        chunk: &[u8],
        destinations: &TenantDestinations,
    ) -> Result<ImportedSamples, ImportError> {
        let read = Chunk::read(chunk)?;
        if read.origin.tenant != *tenant {
            return Err(ImportError::OtherTenant {
                tenant: read.origin.tenant,
            });
        }
        let shared = &self.0;
        if shared.sender.is_stopped() {
            return Err(ImportError::Stopping);
        }
        // The writer keeps the tenant from being forgotten during the import.
        let writer = self.writer(tenant, destinations);
        let tenant = &writer.tenant;
        if !tenant.wants_samples() {
            return Err(ImportError::NoDestination);
        }
        let spool = &tenant.spool;
        let mut imported = tenant.imported.lock();
        let imported = imported.get_or_insert_with(|| ImportedPositions::read(spool.directory()));
        let origin = &read.origin;
        let known = imported.position(&origin.source, origin.generation);
        if origin.end <= known {
            return Ok(ImportedSamples { samples: 0 });
        }
        let bytes = (chunk.len() as u64).saturating_mul(MAX_GROWTH);
        if !shared.spool.has_room(spool, bytes) {
            return Err(ImportError::Full { bytes });
        }
        let mut import = SpoolImport::begin(spool).map_err(ImportError::Disk)?;
        read.replay(known, &mut import);
        let appended = import.commit().map_err(ImportError::Disk)?;
        let samples = appended.samples;
        imported.set_position(&origin.source, origin.generation, origin.end);
        let syncs = spool.config().fsync != Fsync::Never;
        if let Err(error) = imported.write(spool.directory(), syncs) {
            // The import has succeeded, and this process remembers it.
            tracing::warn!(
                tenant = %tenant.id(),
                error = %telemetry::error_chain(&error),
                "cannot save which samples were imported; if they are sent again after a restart, they are delivered twice"
            );
        }
        tenant.metrics.taken_over(samples);
        shared.committed(tenant, appended);
        Ok(ImportedSamples { samples })
    }
}
