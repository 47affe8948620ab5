//! Reference counts for label sets: their series are removed when the last holder is gone.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use telemetry::Expected as _;

/// The number of holders of each label set. Clones share the numbers.
#[derive(Clone, Debug)]
pub(super) struct Holders<L>(Arc<Mutex<HashMap<L, usize>>>);

impl<L: Clone + Eq + Hash> Holders<L> {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Adds a holder. Call this before its series are looked up.
    pub(super) fn add(&self, labels: &L) {
        *self.0.lock().entry(labels.clone()).or_default() += 1;
    }

    /// Removes a holder, and calls `remove_series` if it was the last. No holder is added during
    /// that call.
    pub(super) fn release(&self, labels: &L, remove_series: impl FnOnce()) {
        let mut counts = self.0.lock();
        let Some(count) = counts.get_mut(labels).expected() else {
            return;
        };
        *count -= 1;
        if *count == 0 {
            counts.remove(labels);
            remove_series();
        }
    }
}
