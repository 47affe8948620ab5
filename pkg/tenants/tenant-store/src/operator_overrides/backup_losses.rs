//! Compares two backups, so that an export does not replace the only copy of any data.

use std::collections::{BTreeMap, BTreeSet};

use api::backup::BackupPart;

use super::backup::read_part;
use crate::attribution::Attribution;
use crate::usage_store::UsageStore;

/// The number of a backup's last months whose usage is compared. The oldest ones expire.
const COMPARED_MONTHS: usize = 2;

/// The data that only the earlier of two backups has.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Losses<'a> {
    /// The tenants that the later one neither has nor has as deleted.
    pub tenants: Vec<&'a str>,
    /// The plans that the later backup neither has nor has as deleted.
    pub plans: Vec<&'a str>,
    /// The names of the parts of tenants and plans in which it lacks changes.
    pub histories: Vec<&'a str>,
    /// The months of which it lacks usage.
    pub months: BTreeSet<&'a str>,
}

impl<'a> Losses<'a> {
    /// Compares the parts. A part that this version cannot read counts only if it is missing.
    pub fn between(earlier: &'a [BackupPart], later: &[BackupPart]) -> Self {
        let later = BTreeMap::from_iter(later.iter().map(|it| (&it.name, it)));
        let month_of =
            |part: &'a BackupPart| part.name.strip_prefix("usage/")?.get(.."2026-01".len());
        let months = BTreeSet::from_iter(earlier.iter().filter_map(month_of));
        let first_month = months.iter().rev().take(COMPARED_MONTHS).min().copied();
        let mut losses = Self::default();
        for part in earlier {
            let new = later.get(&part.name).copied();
            match (part.name.split_once('/'), new) {
                (Some(("tenant", id)), None) => losses.tenants.push(id),
                (Some(("plan", name)), None) => losses.plans.push(name),
                (Some(("tenant" | "plan", _)), Some(new)) if lacks_changes(new, part) => {
                    losses.histories.push(&part.name);
                }
                _ => losses.months.extend(month_of(part).filter(|month| {
                    Some(*month) >= first_month
                        && new.is_none_or(|new| {
                            UsageStore::part_lacks(&part.name, &new.content, &part.content)
                        })
                })),
            }
        }
        losses
    }
}

/// Returns whether an import of `earlier` would change the record in `later`.
fn lacks_changes(later: &BackupPart, earlier: &BackupPart) -> bool {
    if later == earlier {
        return false;
    }
    let (Ok((record, known)), Ok((backup, saved))) = (read_part(later), read_part(earlier)) else {
        return false;
    };
    // A deletion removes the history on purpose, and an import leaves out the record of a deleted tenant.
    known.last_ms() <= saved.last_ms()
        && !saved.is_deleted()
        && record.merged_with(&backup, &Attribution::default()) != record
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn days_of_plans_and_suspensions_are_lost_unless_the_later_backup_has_them() {
        let part = |plan_days: u32, suspended_days: u32| {
            let observation = json!({"is_customer": true, "since_ms": 5, "plan": "pro"});
            let [usage, suspensions] =
                [plan_days, suspended_days].map(|days| json!({"acme": [[observation, days]]}));
            [BackupPart {
                name: "usage/2026-03-plans".to_owned(),
                content: json!({"format": 1, "usage": usage, "suspensions": suspensions})
                    .to_string(),
                ..BackupPart::default()
            }]
        };
        let earlier = part(0b111, 0b110);
        let is_lost = |later: [BackupPart; 1]| !Losses::between(&earlier, &later).months.is_empty();
        assert!(!is_lost(part(0b1111, 0b110)));
        assert!(is_lost(part(0b11, 0b110)));
        assert!(is_lost(part(0b111, 0b10)));
    }

    #[test]
    fn usage_is_lost_unless_its_tallies_have_grown_or_expired() {
        let part = |(date, tally, spans): (&str, u64, u64)| BackupPart {
            name: format!("usage/{date}"),
            content: json!({"format": 1, "usage": {"acme": [[tally, spans, 0, 0]]}}).to_string(),
            ..BackupPart::default()
        };
        let earlier = [("2026-01", 1, 5), ("2026-02", 1, 5), ("2026-03-01", 1, 5)].map(part);
        for (name, later, want) in [
            ("expired", [("2026-02", 1, 5), ("2026-03-01", 1, 6)], None),
            (
                "missing",
                [("2026-03", 1, 5), ("2026-03-01", 1, 5)],
                Some("2026-02"),
            ),
            (
                "lower",
                [("2026-02", 1, 5), ("2026-03-01", 1, 4)],
                Some("2026-03"),
            ),
            (
                "other tally",
                [("2026-02", 1, 5), ("2026-03-01", 2, 9)],
                Some("2026-03"),
            ),
        ] {
            let lost = Losses::between(&earlier, &later.map(part)).months;
            assert_eq!(lost, BTreeSet::from_iter(want), "{name}");
        }
    }
}
