//! An interner for series. It checks the labels of a series once, and gives it a number that all other checks use.

use std::collections::HashMap;

use proto::remote_write::Label;

/// Separates the texts in a key. UTF-8 does not contain this byte.
const SEPARATOR: u8 = 0xff;

/// The number of a tenant's list of labels.
pub(super) type SeriesId = usize;

/// All series that have arrived, also those of rejected requests.
#[derive(Debug, Default)]
pub(super) struct SeriesIndex {
    /// The id of each series, and the violations in its labels.
    known: HashMap<Vec<u8>, (SeriesId, Vec<String>)>,
    /// The buffer for the key of a look-up.
    key: Vec<u8>,
}

impl SeriesIndex {
    /// Returns the id of a series, and the violations in its labels. `check` finds those of a new series.
    pub(super) fn intern(
        &mut self,
        tenant: &str,
        labels: &[Label],
        check: fn(&[Label]) -> Vec<String>,
    ) -> (SeriesId, Vec<String>) {
        self.key.clear();
        self.key.extend_from_slice(tenant.as_bytes());
        for label in labels {
            self.key.push(SEPARATOR);
            self.key.extend_from_slice(label.name.as_bytes());
            self.key.push(SEPARATOR);
            self.key.extend_from_slice(label.value.as_bytes());
        }
        if let Some(known) = self.known.get(&self.key) {
            return known.clone();
        }
        let new = (self.known.len(), check(labels));
        self.known.insert(self.key.clone(), new.clone());
        new
    }
}
