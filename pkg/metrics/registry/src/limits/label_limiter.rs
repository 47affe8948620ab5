//! Limits the number of distinct values of each label.
//!
//! The values of live label sets are counted exactly, with a reference count each. So a value keeps
//! its place until the last series that has it ends. The number of values that the limit replaced
//! is estimated.

use std::collections::{BTreeMap, HashMap, HashSet};

use model::{LabelSet, LabelSetBuf};
use telemetry::Expected;

use super::Rejected;
use crate::fingerprint::hash_labels;

/// The replacement for label values over the limit.
pub const LABEL_OVERFLOW: &str = "__cardinality_overflow__";

/// The effect of the limit on one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelStats {
    /// The name of the label.
    pub name: String,
    /// The number of distinct values that it has, or would have without the limit.
    pub demand: u64,
    /// The number of label sets in which its value was replaced.
    pub limited: u64,
}

/// Counts and limits the values of all labels.
#[derive(Debug, Default)]
pub(crate) struct LabelLimiter {
    /// The limit. With 0 there is none, and nothing is counted.
    max: u64,
    labels: BTreeMap<String, Values>,
    /// Whether the limit has changed since labels with too many values were last looked for.
    has_changed: bool,
}

/// The values of one label.
#[derive(Debug, Default)]
struct Values {
    /// For each value, by hash, the number of label sets that have it.
    live: HashMap<u64, u32>,
    /// The live values that are beyond a lower limit. Their label sets end, and must not restart.
    evicted: HashSet<u64>,
    rejected: Rejected,
    limited: u64,
}

impl LabelLimiter {
    /// Sets the limit. Returns whether the live label sets have to be counted again with
    /// [`add`](Self::add).
    pub(crate) fn set_max(&mut self, max: u64) -> bool {
        let starts = self.max == 0 && max != 0;
        if self.max != max {
            // Values over the new limit will arrive again and be counted then.
            for values in self.labels.values_mut() {
                values.rejected.clear();
                values.evicted.clear();
            }
            self.has_changed = true;
        }
        self.max = max;
        if max == 0 {
            self.labels.clear();
        }
        starts
    }

    pub(crate) fn is_off(&self) -> bool {
        self.max == 0
    }

    /// Replaces the values over the limit in a new label set, except in labels for which `is_kept`
    /// returns `true`. Returns `None` if there are none.
    pub(crate) fn limit<'b>(
        &mut self,
        labels: LabelSet<'_>,
        is_kept: impl Fn(&str, &str) -> bool,
        limited: &'b mut LabelSetBuf,
    ) -> Option<LabelSet<'b>> {
        let mut is_limited = false;
        limited.clear();
        for (name, value) in labels {
            let is_rejected = !is_kept(name, value) && self.is_rejected(name, value);
            is_limited |= is_rejected;
            limited.push(name, if is_rejected { LABEL_OVERFLOW } else { value });
        }
        is_limited.then(|| limited.finish())
    }

    fn is_rejected(&mut self, name: &str, value: &str) -> bool {
        let Some(values) = self.labels.get_mut(name) else {
            return false;
        };
        let hash = hash_labels(value.as_bytes());
        let is_live = values.live.contains_key(&hash) && !values.evicted.contains(&hash);
        if (values.live.len() as u64) < self.max || is_live {
            return false;
        }
        values.rejected.insert(hash);
        values.limited += 1;
        true
    }

    /// Returns the labels with more values than the limit, once after each change of it.
    pub(crate) fn take_exceeded(&mut self) -> Vec<String> {
        let has_changed = std::mem::take(&mut self.has_changed);
        let labels = self.labels.iter();
        let exceeded =
            labels.filter(|(_, values)| has_changed && values.live.len() as u64 > self.max);
        exceeded.map(|(name, _)| name.clone()).collect()
    }

    /// Evicts the values of a label that are beyond the limit. `ranking` starts with the most used one.
    pub(crate) fn evict<'a>(&mut self, name: &str, ranking: impl Iterator<Item = &'a str>) {
        if let Some(values) = self.labels.get_mut(name) {
            let beyond = ranking.skip(usize::try_from(self.max).unwrap_or(usize::MAX));
            values
                .evicted
                .extend(beyond.map(|value| hash_labels(value.as_bytes())));
        }
    }

    /// Returns whether a label set has an evicted value.
    pub(crate) fn is_evicted(&self, labels: LabelSet<'_>) -> bool {
        self.labels.iter().any(|(name, values)| {
            let is_evicted = |value: &str| values.evicted.contains(&hash_labels(value.as_bytes()));
            !values.evicted.is_empty() && labels.get(name).is_some_and(is_evicted)
        })
    }

    /// Counts the values of a new label set.
    pub(crate) fn add(&mut self, labels: LabelSet<'_>) {
        if self.is_off() {
            return;
        }
        for (name, value) in labels.iter().filter(|(_, value)| *value != LABEL_OVERFLOW) {
            // `entry` would allocate the name for every label set.
            if !self.labels.contains_key(name) {
                self.labels.insert(name.to_owned(), Values::default());
            }
            if let Some(values) = self.labels.get_mut(name).expected() {
                let hash = hash_labels(value.as_bytes());
                *values.live.entry(hash).or_default() += 1;
            }
        }
    }

    /// Removes the values of a label set that has ended. Returns whether this makes room for a
    /// value that the limit rejected.
    pub(crate) fn remove(&mut self, labels: LabelSet<'_>) -> bool {
        let mut is_free = false;
        for (name, value) in labels {
            let Some(values) = self.labels.get_mut(name) else {
                continue;
            };
            let hash = hash_labels(value.as_bytes());
            let was_full = values.live.len() as u64 >= self.max;
            if let Some(label_sets) = values.live.get_mut(&hash) {
                *label_sets -= 1;
                if *label_sets == 0 {
                    values.live.remove(&hash);
                    values.evicted.remove(&hash);
                    is_free |= was_full;
                }
            }
        }
        is_free
    }

    /// Starts a new generation of rejected values, so that old ones expire.
    pub(crate) fn rotate(&mut self) {
        self.labels
            .values_mut()
            .for_each(|values| values.rejected.rotate());
    }

    /// Returns whether no label has a value, and none was rejected recently.
    pub(crate) fn is_settled(&self) -> bool {
        let mut values = self.labels.values();
        values.all(|values| values.live.is_empty() && values.rejected.is_empty())
    }

    pub(crate) fn stats(&self) -> Vec<LabelStats> {
        let stats = |(name, values): (&String, &Values)| LabelStats {
            name: name.clone(),
            demand: values.live.len() as u64 + values.rejected.estimate(),
            limited: values.limited,
        };
        self.labels.iter().map(stats).collect()
    }
}
