//! The identity of a label set: the labels that destinations see, which include the external ones.
//!
//! An external label is added to every series that lacks it. So a label set with just that name and value is the
//! same as one without the label, and both share a slot.

use std::sync::Arc;

use model::{LabelSet, LabelSetBuf};

use crate::fingerprint::{hash_labels, hash_pairs};

/// Compares label sets as they are after external labels were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Identity {
    pub(crate) external_labels: Arc<[(String, String)]>,
}

impl Identity {
    /// Returns a hash that is equal for the same label sets.
    pub(crate) fn fingerprint(&self, labels: LabelSet<'_>) -> u64 {
        match self.external_labels.is_empty() {
            true => hash_labels(labels.as_bytes()),
            false => hash_pairs(self.distinctive(labels)),
        }
    }

    pub(crate) fn are_same(&self, one: LabelSet<'_>, other: LabelSet<'_>) -> bool {
        one == other || self.distinctive(one).eq(self.distinctive(other))
    }

    /// Returns a label set with the external labels that it lacks.
    pub(crate) fn final_labels<'a>(
        &self,
        labels: LabelSet<'_>,
        buffer: &'a mut LabelSetBuf,
    ) -> LabelSet<'a> {
        buffer.clear();
        // The last value of a name wins.
        for (name, value) in self.external_labels.iter() {
            buffer.push(name, value);
        }
        for (name, value) in labels {
            buffer.push(name, value);
        }
        buffer.finish()
    }

    /// Returns whether a label set can have the final labels of a series: it lacks no external label.
    pub(crate) fn is_final(&self, labels: LabelSet<'_>) -> bool {
        let mut external = self.external_labels.iter();
        external.all(|(name, value)| value.is_empty() || labels.get(name).is_some())
    }

    /// Returns the labels that are not among the external ones.
    fn distinctive<'a>(&self, labels: LabelSet<'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
        labels.iter().filter(|(name, value)| {
            let mut external = self.external_labels.iter();
            !external.any(|label| label.0 == *name && label.1 == *value)
        })
    }
}
