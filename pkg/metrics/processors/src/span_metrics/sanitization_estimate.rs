//! Estimates how many label sets a tenant has once identifiers in span names are replaced, so
//! that a dry run shows what span-name sanitization would save.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use model::LabelSet;
use parking_lot::Mutex;
use registry::{Cardinality, KeyHasher, RecentCardinality};

use crate::labels::lane_key_encoding::write_bytes;
use crate::labels::span_name_template::template;

/// Estimates the number of label sets with templates as span names.
///
/// In a dry run the series have the original names, and label sets beyond a limit have no series.
/// So the estimate is the union of the label sets in a collection and those that lanes requested
/// recently. It uses cardinality sketches, not exact sets.
#[derive(Debug)]
pub struct SanitizationEstimate {
    hasher: KeyHasher,
    /// The label with the name of the span.
    name_label: String,
    /// Whether the label sets already have templates as names: sanitization is enabled, and this
    /// is no dry run.
    are_templates: bool,
    /// Requested label sets with an identifier in their name, since the last collection.
    replaced: AtomicU64,
    requested: Mutex<RecentCardinality>,
    rotated_ms: AtomicI64,
}

/// The result of [`SanitizationEstimate`] for one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SanitizationStats {
    /// Label sets that lanes requested since the last collection, and whose name contains an
    /// identifier.
    pub replaced: u64,
    /// The estimated number of different label sets, with templates as names.
    pub label_sets: u64,
}

/// Counts the label sets of one collection.
#[derive(Debug)]
pub struct LabelSetCounter<'a> {
    estimate: &'a SanitizationEstimate,
    collected: Cardinality,
    scratch: Vec<u8>,
}

impl SanitizationEstimate {
    /// Generations of [`RecentCardinality`]. Each lasts for the staleness period, so a requested
    /// label set counts for one to two of these periods.
    const GENERATIONS: usize = 2;

    pub(super) fn new(name_label: &str, are_templates: bool) -> Self {
        Self {
            hasher: KeyHasher::new(),
            name_label: name_label.to_owned(),
            are_templates,
            replaced: AtomicU64::new(0),
            requested: Mutex::new(RecentCardinality::new(Self::GENERATIONS)),
            rotated_ms: AtomicI64::new(0),
        }
    }

    /// Adds a label set that a lane requests: it is new to the lane, or a limit rejects it each
    /// time.
    pub(super) fn add_requested(&self, name: &[u8], labels: LabelSet<'_>) {
        let varies = std::str::from_utf8(name).is_ok_and(|name| template(name) != name);
        if varies {
            self.replaced.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(hash) = self.hash(labels, &mut Vec::new()) {
            self.requested.lock().insert_hash(hash);
        }
    }

    /// Hashes a label set with the template of its span name. Returns `None` without a span name:
    /// then the label set is that of another processor.
    fn hash(&self, labels: LabelSet<'_>, scratch: &mut Vec<u8>) -> Option<u64> {
        scratch.clear();
        let mut has_name = false;
        for (label, value) in labels {
            write_bytes(label.as_bytes(), scratch);
            has_name |= label == self.name_label;
            if label == self.name_label && !self.are_templates {
                write_bytes(template(value).as_bytes(), scratch);
            } else {
                write_bytes(value.as_bytes(), scratch);
            }
        }
        let key = self.hasher.key(scratch).to_bytes();
        let first = key.first_chunk::<8>().filter(|_| has_name)?;
        Some(u64::from_le_bytes(*first))
    }

    /// Starts a new generation if the last one is older than the staleness period.
    fn rotate_if_due(&self, now_ms: i64, stale_ms: i64) {
        let rotated_ms = self.rotated_ms.load(Ordering::Relaxed);
        if rotated_ms != 0 && now_ms - rotated_ms < stale_ms {
            return;
        }
        if rotated_ms != 0 {
            self.requested.lock().rotate();
        }
        self.rotated_ms.store(now_ms, Ordering::Relaxed);
    }
}

impl<'a> LabelSetCounter<'a> {
    /// Starts a count without label sets.
    pub fn new(estimate: &'a SanitizationEstimate) -> Self {
        Self {
            estimate,
            collected: Cardinality::new(),
            scratch: Vec::new(),
        }
    }

    /// Adds the label set of a series.
    pub fn add(&mut self, labels: LabelSet<'_>) {
        if let Some(hash) = self.estimate.hash(labels, &mut self.scratch) {
            self.collected.insert_hash(hash);
        }
    }

    /// Returns the result after a collection of all series. `stale_ms` is the staleness period.
    pub fn finish(mut self, now_ms: i64, stale_ms: i64) -> SanitizationStats {
        let estimate = self.estimate;
        estimate.rotate_if_due(now_ms, stale_ms);
        self.collected.merge(&estimate.requested.lock().union());
        SanitizationStats {
            replaced: estimate.replaced.swap(0, Ordering::Relaxed),
            label_sets: self.collected.estimate(),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::LabelSetBuf;

    use super::*;

    fn named(name: &str) -> LabelSetBuf {
        let mut labels = LabelSetBuf::new();
        labels.push("service", "shop");
        labels.push("span_name", name);
        labels
    }

    fn request(estimate: &SanitizationEstimate, name: &str) {
        estimate.add_requested(name.as_bytes(), named(name).finish());
    }

    fn collect(estimate: &SanitizationEstimate, names: &[&str], now_ms: i64) -> SanitizationStats {
        let mut counter = LabelSetCounter::new(estimate);
        for name in names {
            counter.add(named(name).finish());
        }
        counter.add(LabelSet::EMPTY);
        counter.finish(now_ms, 1_000)
    }

    /// Returns a hundred different words. An estimate of so many is practically never off by more
    /// than a fifth.
    fn words() -> impl Iterator<Item = String> {
        let letters = "abcdefghij".chars();
        letters.flat_map(|a| "klmnopqrst".chars().map(move |b| format!("{a}{b}")))
    }

    #[test]
    fn active_and_rejected_label_sets_count_once_by_their_template() {
        let estimate = SanitizationEstimate::new("span_name", false);
        for word in words() {
            request(&estimate, &format!("GET /{word}/1"));
            request(&estimate, &format!("GET /{word}/2"));
        }
        let collected: Vec<_> = words().map(|word| format!("POST /{word}/7")).collect();
        let collected: Vec<_> = collected.iter().map(String::as_str).collect();
        let stats = collect(&estimate, &collected, 500);
        assert_eq!(stats.replaced, 200);
        assert!((160..=240).contains(&stats.label_sets), "{stats:?}");
    }

    #[test]
    fn label_sets_that_are_no_longer_requested_age_out() {
        let estimate = SanitizationEstimate::new("span_name", false);
        words().for_each(|word| request(&estimate, &word));
        // Rounded to hundreds.
        let label_sets = |now_ms| (collect(&estimate, &["b"], now_ms).label_sets + 50) / 100;
        assert_eq!(label_sets(1_000), 1);
        assert_eq!(label_sets(1_999), 1);
        assert_eq!(label_sets(2_000), 1, "still in the previous generation");
        assert_eq!(label_sets(3_000), 0);
    }
}
