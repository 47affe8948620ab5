//! `/api/v1/changes`: the recent changes of all tenants.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::overrides::HistoryEntry;

/// The number of entries in a list without a limit.
pub const DEFAULT_LIMIT: usize = 30;

/// The highest limit. Each entry can need a request to the store.
pub const MAX_LIMIT: usize = 200;

/// The recent changes of all tenants.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChangesResponse {
    /// The changes, newest first.
    pub entries: Vec<RecentChange>,
    /// Whether the limit has left older changes out.
    pub has_more: bool,
    /// Sentences about changes that are left out because a record is damaged.
    pub warnings: Vec<String>,
}

/// A change of one tenant or plan, or all changes or undos that have the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RecentChange {
    /// The entry in the history of the first of `tenants`. The others can have had other values.
    pub entry: HistoryEntry,
    /// Up to ten of its tenants, the last changed one first. A plan is written as `plan:NAME`.
    pub tenants: Vec<String>,
    /// The number of its tenants and plans.
    pub total: usize,
    /// The number of plans among them.
    pub plans: usize,
    /// The number of tenants and plans for which it was undone: by its name, or by a rollback.
    pub undone: usize,
}

impl RecentChange {
    /// Counts its tenants and plans, as in `3 tenants and 1 plan`.
    pub fn describe_total(&self) -> String {
        let counts = [
            (self.total.saturating_sub(self.plans), "tenant"),
            (self.plans, "plan"),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let counted =
            |(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
        Vec::from_iter(counts.map(counted)).join(" and ")
    }

    /// Says whether the change was undone, and for how many tenants; `None` if for none.
    pub fn describe_undone(&self) -> Option<String> {
        match self.undone {
            0 => None,
            all if all == self.total => Some("undone".to_owned()),
            some => Some(format!("undone for {some} of {}", self.total)),
        }
    }
}
