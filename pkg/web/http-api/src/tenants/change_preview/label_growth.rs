//! Finds unbounded labels in a trial. A bounded label shows most of its values in the first half, while an id gets as
//! many again in the second.

use std::collections::BTreeSet;

use registry::Survey;

/// The fewest new values in the second half that count as growth. Fewer can be rare values of a bounded label.
const MIN_NEW_VALUES: u64 = 5;

/// The fewest values from which a label with a new one in most spans counts as an id.
const MIN_VALUES_OF_AN_ID: u64 = 20;

/// Returns the labels that grow with the new settings, and have fewer values with the present ones in `control`.
pub(super) fn growing_labels(
    control: &Survey,
    half: &Survey,
    end: &Survey,
    spans: u64,
) -> BTreeSet<String> {
    let has_first_half = half.families.values().any(|it| it.label_sets > 0);
    let mut growing = BTreeSet::new();
    for family in end.families.values() {
        for (name, label) in &family.labels {
            let (earlier, now) = (values(half, name), label.values.estimate());
            // The halves tell nothing about a tenant that pushes only once in a trial.
            let grows = has_first_half && now >= earlier + (earlier / 2).max(MIN_NEW_VALUES)
                || now >= (spans / 2).max(MIN_VALUES_OF_AN_ID);
            // A busy tenant fills the trial in its first half, and then no value is added.
            let fills_trial = family.rejected > 0 && now > family.label_sets / 10;
            if (grows || fills_trial) && now > values(control, name) {
                growing.insert(name.clone());
            }
        }
    }
    growing
}

fn values(survey: &Survey, name: &str) -> u64 {
    let labels = survey
        .families
        .values()
        .filter_map(|family| family.labels.get(name));
    labels
        .map(|label| label.values.estimate())
        .max()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use registry::FamilySurvey;

    use super::*;

    fn survey(label_sets: u64, rejected: u64) -> Survey {
        let mut family = FamilySurvey {
            label_sets,
            rejected,
            ..FamilySurvey::default()
        };
        let label = family.labels.entry("order_id".to_owned()).or_default();
        for number in 1..=label_sets {
            label
                .values
                .insert_hash(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        }
        Survey {
            families: [(Vec::new(), family)].into(),
            ..Survey::default()
        }
    }

    #[test]
    fn only_labels_that_the_change_lets_grow_are_named() {
        for (name, control, half, end, rejected, spans, want) in [
            ("an id in some spans", 0, 100, 200, 0, 1_000, 1),
            ("routes", 0, 100, 110, 0, 1_000, 0),
            ("a few rare values", 0, 2, 5, 0, 5, 0),
            ("not caused by the change", 200, 100, 200, 0, 200, 0),
            ("a full trial", 0, 400, 400, 9_000, 9_400, 1),
            ("routes in one late push", 0, 0, 30, 0, 1_000, 0),
            ("an id in one early push", 0, 100, 100, 0, 100, 1),
        ] {
            let got = growing_labels(
                &survey(control, 0),
                &survey(half, 0),
                &survey(end, rejected),
                spans,
            );
            assert_eq!(got.len(), want, "{name}");
        }
    }
}
