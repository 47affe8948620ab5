//! Memory limits that follow the limit of the process, which changes when its container is resized.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A memory limit that can change. Components keep this, and read [`Self::bytes`] for each decision. Cloning is cheap.
#[derive(Clone)]
pub struct MemoryLimit(Arc<dyn Fn() -> usize + Send + Sync>);

/// The writing side of a [`MemoryLimit`]. Clones share the value.
#[derive(Clone, Debug)]
pub struct AdjustableLimit(Arc<AtomicUsize>);

impl MemoryLimit {
    /// Returns the current limit. It takes no lock.
    pub fn bytes(&self) -> usize {
        (self.0)()
    }

    /// Returns a limit that `rule` calculates from the current bytes of this one.
    pub fn map(&self, rule: impl Fn(usize) -> usize + Send + Sync + 'static) -> Self {
        let source = self.clone();
        Self(Arc::new(move || rule(source.bytes())))
    }
}

impl From<usize> for MemoryLimit {
    /// Returns a limit that never changes.
    fn from(bytes: usize) -> Self {
        Self(Arc::new(move || bytes))
    }
}

impl Debug for MemoryLimit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes", self.bytes())
    }
}

impl AdjustableLimit {
    /// Creates a limit with its first value.
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(AtomicUsize::new(bytes)))
    }

    /// Changes the limit, and with it all limits that are calculated from it.
    pub fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// Returns the reading side.
    pub fn limit(&self) -> MemoryLimit {
        let bytes = Arc::clone(&self.0);
        MemoryLimit(Arc::new(move || bytes.load(Ordering::Relaxed)))
    }
}
