//! Selects the entries of a record for the list of all tenants' changes.

use api::overrides::{ChangedLayer, HistoryEntry};

use super::Record;
use crate::attribution::Action;

/// Finds the entries that rollbacks have taken back, in a pass over one layer from its newest entry on.
#[derive(Debug, Default)]
pub(crate) struct Rollbacks {
    /// The version to which the last rollback in force has gone back.
    target: Option<u64>,
}

impl Rollbacks {
    /// Returns whether the next entry is skipped by a rollback that is in force. An unknown action is `None`.
    pub(crate) fn skip(&mut self, version: u64, action: Option<Action>) -> bool {
        let is_skipped = self.target.is_some_and(|target| version > target);
        if let (Some(Action::Rollback(target)), false) = (action, is_skipped) {
            self.target = Some(target);
        }
        is_skipped
    }
}

impl Record {
    /// Returns the last entry that has a label, with its time in milliseconds. The parts of an extended change are joined.
    pub(crate) fn last_labelled(
        &self,
        is_wanted: impl Fn((&str, &str)) -> bool,
    ) -> Option<(i64, HistoryEntry)> {
        let mut steps = self.steps(ChangedLayer::Operator).into_iter().rev();
        let (last, before) = steps.find(|(it, _)| it.label().is_some_and(&is_wanted))?;
        let (label, mut joined) = (last.label()?, last.describe(before));
        let same_name = steps.filter(|(it, _)| it.label().is_some_and(|it| it.1 == label.1));
        for (part, before) in same_name.take_while(|(it, _)| it.label() == Some(label)) {
            for change in part.describe(before).changes {
                match joined.changes.iter_mut().find(|it| it.path == change.path) {
                    Some(later) => later.before = change.before,
                    None => joined.changes.push(change),
                }
            }
        }
        Some((last.time_ms, joined))
    }

    /// Returns up to `limit` of each layer's newest entries from a time on that people have made without a name. Each
    /// has its time in milliseconds, and whether a rollback has taken it back.
    pub(crate) fn last_unnamed(
        &self,
        since_ms: i64,
        limit: usize,
    ) -> Vec<(i64, HistoryEntry, bool)> {
        let mut found = Vec::new();
        for layer in [ChangedLayer::Operator, ChangedLayer::Api] {
            let (mut rollbacks, full) = (Rollbacks::default(), found.len() + limit);
            for (entry, before) in self.steps(layer).into_iter().rev() {
                let is_skipped = rollbacks.skip(entry.version, Some(entry.action));
                let is_derived = matches!(entry.action, Action::Expiry(_) | Action::Found);
                if !is_derived
                    && entry.label().is_none()
                    && entry.time_ms >= since_ms
                    && found.len() < full
                {
                    let described = entry.describe(before);
                    let is_undone = is_skipped && !described.changes.is_empty();
                    found.push((entry.time_ms, described, is_undone));
                }
            }
        }
        found
    }
}
