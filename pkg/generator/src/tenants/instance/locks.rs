//! The two locks of an instance, and the data that they own. A function that needs a lock takes its data or its guard.
//!
//! | Guard | Holder | Excludes |
//! |---|---|---|
//! | [`Ingest`], shared | everything that adds to the series | [`Paused`] |
//! | [`Exclusive`] | a collection, an append, a cut, or a change of the settings or of the role | the others of these |
//! | [`Paused`] | a cut or a new registry, for a moment | both |
//!
//! Only an [`Exclusive`] gives a [`Paused`], which fixes the order of the locks. Pushes never wait for a whole
//! collection.

use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::warnings::Warnings;
use crate::collection::CollectorState;
use crate::push::deduplication::PushDeduplicator;

/// How often and how long a cut waits for pushes in progress. New pushes block threads for I/O in the meantime.
const PAUSE_ATTEMPTS: usize = 5;
const PAUSE_TIMEOUT: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Locks {
    collections: Mutex<Collections>,
    ingest: RwLock<Ingest>,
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
    pub(super) deduplicator: Option<PushDeduplicator>,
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

impl Locks {
    pub(super) fn new(collections: Collections, ingest: Ingest) -> Self {
        Self {
            collections: Mutex::new(collections),
            ingest: RwLock::new(ingest),
        }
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
    pub(super) fn ingest(&self) -> RwLockReadGuard<'_, Ingest> {
        self.ingest.read()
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

impl std::ops::Deref for Paused<'_> {
    type Target = Ingest;

    fn deref(&self) -> &Ingest {
        &self.ingest
    }
}
