//! The two locks of an instance, and the data that they own. A function that needs a lock takes its data or its guard.
//!
//! | Guard | Holder | Excludes |
//! |---|---|---|
//! | [`Ingest`], shared | everything that adds to the series | [`Paused`] |
//! | [`Exclusive`] | collections and all other users of their data, cuts, and changes of settings or roles | the others of these |
//! | [`Paused`] | a cut or a new registry, for a moment | both |
//!
//! Only an [`Exclusive`] gives a [`Paused`], which fixes the order of the locks. Pushes never wait for a whole
//! collection.

use std::ops::Deref;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::warnings::Warnings;
use crate::collection::CollectorState;
use crate::push::deduplication::{EarlierPush, PushDeduplicator};

/// How often and how long a cut waits for pushes in progress. New pushes block threads for I/O in the meantime.
const PAUSE_ATTEMPTS: usize = 5;
const PAUSE_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Locks {
    collections: Mutex<Collections>,
    ingest: RwLock<Ingest>,
    /// That of [`Ingest`], only for look-ups.
    deduplicator: Option<Arc<PushDeduplicator>>,
}

/// The data that no push touches.
#[derive(Debug)]
pub(super) struct Collections {
    pub(super) collector: CollectorState,
    pub(super) warnings: Warnings,
}

/// The data of pushes. While it is borrowed, no other thread replaces the registry or the role.
#[derive(Debug)]
pub(super) struct Ingest {
    /// It is behind this lock so that a state has the hashes of exactly the pushes in its series.
    pub(super) deduplicator: Option<Arc<PushDeduplicator>>,
}

/// The guard of [`Collections`].
pub(super) struct Exclusive<'a> {
    pub(super) collections: MutexGuard<'a, Collections>,
    ingest: &'a RwLock<Ingest>,
}

/// The guard of both locks. Dropping it resumes pushes.
pub(super) struct Paused<'a> {
    pub(super) collections: &'a mut Collections,
    ingest: RwLockWriteGuard<'a, Ingest>,
}

/// The data of pushes for the holder of an [`Exclusive`], while pushes go on.
pub(super) struct Unpaused<'a>(RwLockReadGuard<'a, Ingest>);

/// A guard that comes from an [`Exclusive`], as a cut needs.
pub(super) trait CutGuard: Deref<Target = Ingest> {}

impl Locks {
    pub(super) fn new(collections: Collections, ingest: Ingest) -> Self {
        Self {
            collections: Mutex::new(collections),
            deduplicator: ingest.deduplicator.clone(),
            ingest: RwLock::new(ingest),
        }
    }

    /// Looks for an earlier copy of a request. It takes neither lock, because a rejection must not wait for a pause.
    pub(super) fn find_earlier(&self, request: &[u8], now_ns: u64) -> Option<EarlierPush> {
        self.deduplicator.as_ref()?.find_earlier(request, now_ns)
    }

    pub(super) fn ingest(&self) -> RwLockReadGuard<'_, Ingest> {
        self.ingest.read()
    }

    pub(super) fn try_ingest_for(&self, time: Duration) -> Option<RwLockReadGuard<'_, Ingest>> {
        self.ingest.try_read_for(time)
    }

    /// Returns whether new pushes would wait.
    pub(super) fn is_pausing(&self) -> bool {
        self.ingest.is_locked_exclusive()
    }

    pub(super) fn exclusive(&self) -> Exclusive<'_> {
        Exclusive {
            collections: self.collections.lock(),
            ingest: &self.ingest,
        }
    }

    pub(super) fn try_exclusive(&self) -> Option<Exclusive<'_>> {
        Some(Exclusive {
            collections: self.collections.try_lock()?,
            ingest: &self.ingest,
        })
    }
}

impl Exclusive<'_> {
    /// Shares the data of pushes with them. This never waits, because no other thread can pause them.
    pub(super) fn ingest(&self) -> Unpaused<'_> {
        Unpaused(self.ingest.read())
    }

    /// Waits for the pushes in progress, and blocks new ones.
    pub(super) fn pause(&mut self) -> Paused<'_> {
        Paused {
            collections: &mut self.collections,
            ingest: self.ingest.write(),
        }
    }

    /// Does the same, but gives up if a push takes long.
    pub(super) fn try_to_pause(&mut self) -> Option<Paused<'_>> {
        let ingest = (0..PAUSE_ATTEMPTS).find_map(|attempt| {
            if attempt > 0 {
                // The pushes that have waited for the last attempt go first.
                thread::sleep(PAUSE_TIMEOUT);
            }
            self.ingest.try_write_for(PAUSE_TIMEOUT)
        })?;
        Some(Paused {
            collections: &mut self.collections,
            ingest,
        })
    }
}

impl CutGuard for Paused<'_> {}

impl CutGuard for Unpaused<'_> {}

impl Deref for Unpaused<'_> {
    type Target = Ingest;

    fn deref(&self) -> &Ingest {
        &self.0
    }
}

impl Deref for Paused<'_> {
    type Target = Ingest;

    fn deref(&self) -> &Ingest {
        &self.ingest
    }
}
