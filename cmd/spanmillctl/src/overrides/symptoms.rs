//! The health check of a rollout: the signs that a tenant overflows or loses its metrics.
//!
//! The symptoms from before a change end its comment in the tenant's history. So a later run on any machine can tell
//! them from new ones.

use std::collections::BTreeSet;

use api::condition::{DeliveryState, LimitState};
use api::tenants::TenantResponse;

/// The text between a comment and the symptoms.
const MARK: &str = "[before: ";

/// The symptoms of a tenant, in words.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Symptoms(BTreeSet<String>);

impl Symptoms {
    /// Returns the present symptoms.
    pub(super) fn of(status: &TenantResponse) -> Self {
        let condition = status.condition.clone().unwrap_or_default();
        let reached = condition
            .limits
            .iter()
            .filter(|it| it.state == LimitState::Reached);
        let mut found = BTreeSet::from_iter(reached.map(|it| format!("at {}", it.setting)));
        found.extend(
            condition
                .harmful_rules
                .iter()
                .map(|it| it.effect.title().to_lowercase()),
        );
        for (is_found, text) in [
            (status.processors.is_empty(), "no processor"),
            (
                status.spans.per_second > 0.0 && status.series.active == 0,
                "no series",
            ),
            (
                condition.delivery == DeliveryState::NoDestination,
                "no destination",
            ),
            (
                condition.delivery >= DeliveryState::Delayed,
                "undelivered samples",
            ),
        ] {
            found.extend(is_found.then(|| text.to_owned()));
        }
        Self(found)
    }

    /// Reads the symptoms at the end of a comment.
    pub(super) fn in_comment(comment: &str) -> Self {
        let list = comment
            .strip_suffix(']')
            .and_then(|it| it.rsplit_once(MARK));
        let symptoms = list
            .into_iter()
            .flat_map(|(_, list)| list.split_terminator(", "));
        Self(symptoms.map(str::to_owned).collect())
    }

    /// Appends the symptoms to a comment.
    pub(super) fn add_to(&self, comment: &str) -> String {
        // A comment that looks like a list must not be taken for one.
        if self.0.is_empty() && !comment.contains(MARK) {
            return comment.to_owned();
        }
        format!("{comment} {MARK}{}]", self.since(&Self::default()))
    }

    /// Lists the symptoms that are new.
    pub(super) fn since(&self, before: &Self) -> String {
        Vec::from_iter(self.0.difference(&before.0).map(String::as_str)).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn forall_comments_the_symptoms_are_read_back() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let parts =
                [(); 4].map(|()| [MARK, "]", "no series", ", ", ""][random.random_range(0..5)]);
            let all = ["no series", "at a.b"].map(str::to_owned).into_iter();
            let symptoms = Symptoms(all.filter(|_| random.random()).collect());
            assert_eq!(
                Symptoms::in_comment(symptoms.add_to(&parts.concat()).trim()),
                symptoms
            );
        }
    }
}
