//! Change detection for a tenant's state, without encoding it.
//!
//! A collection changes the state, too: it notes which series have had their zero sample. So a state stays valid only
//! while the fingerprint is that from *before* its collection, and no collection has removed anything.

use registry::Counts;
use xxhash_rust::xxh3::xxh3_64;

use super::Instance;

/// The fingerprint of the state that a home copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CopyFingerprint {
    common: Fingerprint,
    /// Helpers can change these two without a change of the series.
    usage_hash: u64,
    learned_version: u64,
}

/// Numbers of which at least one changes with the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    updates: u64,
    pub(super) received_spans: u64,
    /// It changes with the settings, and with a new registry, which counts its updates from the start.
    aggregator_version: u64,
    active: Counts,
    pub(super) waiting_items: i64,
    has_positions: bool,
    scrape_marks: u64,
    usage: (u64, usize),
}

impl Instance {
    /// Returns `None` if the state changes with time alone: by the progress in Kafka, or by the activity that alerts
    /// depend on. Spans that change no series and no usage do not show in it.
    pub(crate) fn copy_fingerprint(&self) -> Option<CopyFingerprint> {
        let common = Fingerprint {
            // Each state of a home resets this count, and a copy has no waiting spans.
            received_spans: 0,
            waiting_items: 0,
            ..self.fingerprint()
        };
        let changes_with_time = common.has_positions
            || self.stream_clock().is_on()
            || self.aggregator().tables.problems.is_some();
        (!changes_with_time).then(|| CopyFingerprint {
            common,
            usage_hash: xxh3_64(&self.usage.export()),
            learned_version: self.learned_targets().version(),
        })
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        let aggregator = self.aggregator();
        Fingerprint {
            updates: aggregator.registry.updates(),
            received_spans: self.role().uncopied_spans(),
            aggregator_version: aggregator.version,
            active: aggregator.registry.active(),
            waiting_items: aggregator.edges.items() + aggregator.requests.items() as i64,
            has_positions: self.has_positions(),
            scrape_marks: self.scrape_marks.checksum(),
            usage: (self.usage.spans(), self.usage.tallies()),
        }
    }
}
