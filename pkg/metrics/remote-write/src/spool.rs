//! The spool: a write-ahead log on disk with every tenant's samples, from their collection until
//! all destinations have them.
//!
//! A tenant has a directory with segments, of which only the last one grows, and a cursor for each
//! destination. The position of a sample is the number of samples that were written before it. A
//! segment is a sequence of records with checksums. It defines the label sets that its samples
//! refer to, so it can be read and removed on its own. `docs/internals/adr/0018-own-spool.md` has the
//! reasons and measurements.
//!
//! | Purpose | Files |
//! |---|---|
//! | segments and their bounds | this file for all tenants, `tenant_spool.rs` for one; `recovery.rs` at the start |
//! | writing | `append.rs` or `import.rs`, over `segment_writer.rs`; `memory_tail.rs` while the disk is full |
//! | reading | `tailer.rs`; `time_index.rs` for the age of pending samples |
//! | formats, from the outside in | `segment.rs`, `record.rs`, `sample_records.rs`, `row_encoding.rs`; `dictionary.rs` and `definitions.rs` for label sets |
//! | small files beside the segments | `cursor.rs`, `checked_file.rs` |

mod append;
pub(crate) mod checked_file;
mod config;
pub(crate) mod cursor;
pub(crate) mod definitions;
mod dictionary;
mod import;
mod memory_tail;
pub(crate) mod record;
mod recovery;
pub(crate) mod row_encoding;
pub(crate) mod sample_records;
mod segment;
mod segment_writer;
pub(crate) mod tailer;
mod tenant_spool;
mod time_index;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use model::TenantId;
use parking_lot::Mutex;

pub(crate) use self::append::{Appended, SpoolAppend};
pub use self::config::{Fsync, SpoolConfig};
pub(crate) use self::import::SpoolImport;
pub(crate) use self::recovery::{Recovered, recover_tenant};
pub(crate) use self::sample_records::{Row, SamplesReader};
use self::tenant_spool::Segment;
pub(crate) use self::tenant_spool::{Shared, TenantSpool};

/// The spool of all tenants.
#[derive(Debug)]
pub(crate) struct Spool {
    shared: Arc<Shared>,
    sizes: Mutex<Sizes>,
}

/// The sizes of all tenants' parts, to find the largest.
#[derive(Debug, Default)]
struct Sizes {
    of: HashMap<TenantId, (u64, Arc<TenantSpool>)>,
    largest: BTreeSet<(u64, TenantId)>,
    total: u64,
    /// The end of the pause after no segment could be removed, in milliseconds since the Unix
    /// epoch.
    next_removal_ms: i64,
}

impl Spool {
    /// Opens a spool. Returns it with what earlier processes left.
    ///
    /// # Errors
    ///
    /// A directory that cannot be used.
    pub(crate) fn open(config: SpoolConfig) -> io::Result<(Self, Vec<Recovered>)> {
        let recovered = recovery::recover(&config.directory)?;
        let spool = Self {
            shared: Arc::new(Shared::new(config)),
            sizes: Mutex::default(),
        };
        Ok((spool, recovered))
    }

    /// Returns what is on disk of one tenant; `None` if there is nothing or it cannot be read.
    pub(crate) fn find(&self, tenant: &TenantId) -> Option<Recovered> {
        let directory = self.directory(tenant);
        match recovery::recover_tenant(tenant.clone(), &directory) {
            Ok(recovered) => Some(recovered),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                recovery::log_unreadable(&directory, &error);
                None
            }
        }
    }

    /// Returns the directory of a tenant.
    pub(crate) fn directory(&self, tenant: &TenantId) -> PathBuf {
        self.shared.config.directory.join(tenant.directory())
    }

    /// Makes the part of a tenant of which nothing is on disk.
    pub(crate) fn start(&self, tenant: &TenantId) -> Arc<TenantSpool> {
        self.tenant(tenant, Vec::new(), 0)
    }

    /// Makes the part of a tenant with what was found on disk.
    pub(crate) fn resume(&self, recovered: Recovered) -> Arc<TenantSpool> {
        let spool = self.tenant(
            &recovered.tenant,
            recovered.segments,
            recovered.next_segment,
        );
        self.measure(&spool);
        spool
    }

    fn tenant(&self, tenant: &TenantId, segments: Vec<Segment>, next: u64) -> Arc<TenantSpool> {
        let (directory, shared) = (self.directory(tenant), Arc::clone(&self.shared));
        TenantSpool::new(tenant.clone(), directory, shared, segments, next)
    }

    /// Removes the size of a tenant's part.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        self.sizes.lock().set(tenant, None);
    }

    /// Updates the size of a tenant's part, and returns it in bytes.
    pub(crate) fn measure(&self, spool: &Arc<TenantSpool>) -> u64 {
        let bytes = spool.extent().bytes;
        let tenant = spool.tenant();
        self.sizes
            .lock()
            .set(tenant, Some((bytes, Arc::clone(spool))));
        bytes
    }

    /// Returns whether a tenant may use `bytes` more, by its own bound and by that of all tenants.
    pub(crate) fn has_room(&self, spool: &Arc<TenantSpool>, bytes: u64) -> bool {
        let config = &self.shared.config;
        let of_tenant = self.measure(spool);
        let total = self.sizes.lock().total;
        of_tenant.saturating_add(bytes) <= config.max_bytes_per_tenant
            && total.saturating_add(bytes) <= config.max_bytes
    }

    /// Enforces the bounds. Removes the oldest segments of this tenant if they are too old or it
    /// uses too much, and those of the largest tenants if all together use too much. Calls
    /// `removed` with the tenant and its new first position.
    pub(crate) fn enforce(
        &self,
        spool: &Arc<TenantSpool>,
        now_ms: i64,
        mut removed: impl FnMut(&TenantId, u64, Bound),
    ) {
        let tenant = spool.tenant();
        let config = &self.shared.config;
        let is_too_old = |newest_ms: i64| config.is_too_old(newest_ms, now_ms);
        while spool.oldest_segment_ms().is_some_and(is_too_old)
            && let Some(first) = spool.remove_oldest()
        {
            removed(tenant, first, Bound::Age);
        }
        while self.measure(spool) > config.max_bytes_per_tenant
            && let Some(first) = spool.remove_oldest()
        {
            removed(tenant, first, Bound::Bytes);
        }
        while let Some((largest, first)) = self.remove_of_largest(now_ms) {
            removed(&largest, first, Bound::Bytes);
        }
    }

    /// If all tenants together exceed their bound, removes the oldest segment of the largest
    /// tenant that has more than one.
    fn remove_of_largest(&self, now_ms: i64) -> Option<(TenantId, u64)> {
        let mut sizes = self.sizes.lock();
        if sizes.total <= self.shared.config.max_bytes || now_ms < sizes.next_removal_ms {
            return None;
        }
        let found = sizes.largest.iter().rev().find_map(|(_, tenant)| {
            let (_, spool) = sizes.of.get(tenant)?;
            Some((Arc::clone(spool), spool.remove_oldest()?))
        });
        let Some((spool, first)) = found else {
            // All tenants have a single segment. The search takes longer with more tenants, so it
            // pauses.
            sizes.next_removal_ms = now_ms.saturating_add(REMOVAL_PAUSE_MS);
            return None;
        };
        let bytes = spool.extent().bytes;
        let tenant = spool.tenant().clone();
        sizes.set(&tenant, Some((bytes, spool)));
        Some((tenant, first))
    }
}

/// The pause after no segment could be removed, in milliseconds.
const REMOVAL_PAUSE_MS: i64 = 5_000;

/// The bound for which samples were removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Bytes,
    Age,
}

impl Sizes {
    fn set(&mut self, tenant: &TenantId, size: Option<(u64, Arc<TenantSpool>)>) {
        let bytes = size.as_ref().map_or(0, |(bytes, _)| *bytes);
        let before = match size {
            Some(size) => self.of.insert(tenant.clone(), size),
            None => self.of.remove(tenant),
        };
        if let Some((before, _)) = before {
            self.largest.remove(&(before, tenant.clone()));
            self.total -= before;
        }
        if bytes > 0 {
            self.largest.insert((bytes, tenant.clone()));
            self.total += bytes;
        }
    }
}

#[cfg(test)]
mod tests;
