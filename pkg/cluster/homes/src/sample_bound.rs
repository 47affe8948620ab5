//! A high-water mark on disk for the sample times that a voter has confirmed, shared by all tenants.
//!
//! A crash loses the marks of tenants. This bound then tells the next home from which time it may fill the gap.

use serde::{Deserialize, Serialize};

use crate::limits::{MAX_EPOCHS, SAMPLE_BOUND_STEP_MS};

/// An upper bound for the marks that a voter has accepted with some of its memories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SampleBound {
    /// The memories, newest first.
    pub(crate) memories: Vec<u64>,
    /// The time that no mark exceeds, in milliseconds since the Unix epoch.
    pub(crate) until_ms: i64,
}

/// The bounds that a voter keeps on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleBounds {
    /// The bound for the marks that crashes have lost. Tenants that write again must not raise it for the others.
    lost: SampleBound,
    /// The bound that includes the present memory.
    all: SampleBound,
}

impl SampleBound {
    pub(crate) fn is_empty(&self) -> bool {
        self.memories.is_empty()
    }
}

impl SampleBounds {
    /// Continues in a process with this memory. Returns the bound for the marks that it has lost.
    pub fn restart(&mut self, memory: u64) -> SampleBound {
        // After a planned stop the memory is unchanged, and no further marks are lost.
        if self.all.memories.first() != Some(&memory) {
            self.lost = self.all.clone();
            self.all.memories.truncate(MAX_EPOCHS);
            self.all.memories.insert(0, memory);
        }
        self.lost.clone()
    }

    /// Includes a sample time. Returns whether the bounds on disk are outdated now.
    pub fn raise(&mut self, sample_ms: i64) -> bool {
        let is_beyond = sample_ms > self.all.until_ms;
        if is_beyond {
            self.all.until_ms = sample_ms.saturating_add(SAMPLE_BOUND_STEP_MS);
        }
        is_beyond
    }
}
