//! Checks that a survey of another node is safe, whatever it contains.
//!
//! The fuzz target and the replay of its corpus share this check.

use spanmill_registry::{Survey, series_of};

/// Decodes `bytes` as a survey, which must not panic. A valid survey must be the same after
/// encoding and decoding it again, and merging and reading it must be safe. Returns whether the
/// bytes are a valid survey.
pub(crate) fn check(bytes: &[u8]) -> bool {
    let Ok(survey) = Survey::decode(bytes) else {
        return false;
    };
    let again = Survey::decode(&survey.encode());
    assert_eq!(again.as_ref().ok(), Some(&survey));
    let mut merged = survey.clone();
    merged.merge(&survey).unwrap();
    for survey in [&survey, &merged] {
        survey.series();
        for (metrics, family) in &survey.families {
            series_of(metrics);
            family.label_sets_without(&survey.dropped);
            family.distinct.estimate();
            for label in family.labels.values() {
                label.distinct_values();
                label.top.top(10);
            }
        }
    }
    true
}
