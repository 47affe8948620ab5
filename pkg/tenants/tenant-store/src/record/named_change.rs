//! Named changes, and their undo by a three-way merge, as in `git revert`.
//!
//! The name is a label at the end of an entry's id. Version 0.2.0 keeps that text when it rewrites a record, whereas
//! it would drop a new field and reject a new action.

use std::collections::BTreeSet;

use api::overrides::ChangedLayer;

use super::recent_entries::Rollbacks;
use super::timed_settings::TimedSettings;
use super::{Entry, Record};
use crate::attribution::Action;

/// The first word in the label of a named change.
pub(crate) const CHANGE: &str = "change";

/// The first word in the label of its undo.
pub(crate) const UNDO: &str = "undo";

/// The result of undoing a change.
#[derive(Debug)]
pub(crate) struct Undone {
    /// The version of the change, or of its first part.
    pub(crate) version: u64,
    pub(crate) settings: TimedSettings,
    /// The dotted paths of the settings that keep a later value.
    pub(crate) conflicts: Vec<String>,
    /// Whether earlier parts may have left the history. An entry does not say whether it is the first part.
    pub(crate) may_lack_parts: bool,
}

impl Record {
    /// Returns the change with a name, unless it was undone.
    pub(crate) fn named(&self, name: &str) -> Option<&Entry> {
        self.entries(ChangedLayer::Operator)
            .rfind(|entry| entry.label().is_some_and(|(_, own)| own == name))
            .filter(|entry| !entry.is_undo() && !entry.is_baseline)
    }

    /// Returns whether a rollback that is in force has taken an operator's change back.
    pub(crate) fn is_rolled_back(&self, change: &Entry) -> bool {
        let mut rollbacks = Rollbacks::default();
        let mut newest_first = self.entries(ChangedLayer::Operator).rev();
        newest_first
            .any(|it| rollbacks.skip(it.version, Some(it.action)) && it.version == change.version)
    }

    /// Returns whether old changes by operators have been dropped.
    pub(crate) fn is_trimmed(&self) -> bool {
        self.entries(ChangedLayer::Operator)
            .any(|entry| entry.is_baseline && !entry.author.is_tenant)
    }

    /// Returns the settings without the last change of a name and its extensions; `None` if the history does not have
    /// one.
    pub(crate) fn undo(&self, name: &str, now_ms: i64) -> Option<Undone> {
        let entries = Vec::from_iter(self.entries(ChangedLayer::Operator));
        let is_part = |entry: &Entry| entry.label() == Some((CHANGE, name)) && !entry.is_baseline;
        let newest_first = entries.iter().enumerate().rev();
        let parts = newest_first
            .skip_while(|(_, entry)| !is_part(entry))
            .take_while(|(_, entry)| entry.label() != Some((UNDO, name)))
            .filter(|(_, entry)| is_part(entry));
        // An operator who has set the same value again wants it. An undo or a rollback only uncovers it.
        let is_chosen = |it: &Entry| !it.is_undo() && !matches!(it.action, Action::Rollback(_));
        let mut states = Vec::from_iter(
            entries
                .iter()
                .map(|it| (is_chosen(it), it.settings.clone())),
        );
        let (mut settings, mut conflicts, mut version) =
            (self.settings.clone(), BTreeSet::new(), None);
        for (index, change) in parts {
            // Later temporary changes are no conflict: they stay on top, and the old value applies when they end.
            let comparable = |settings: &TimedSettings| {
                let mut settings = settings.clone();
                settings.expire(now_ms);
                settings.temporary.retain(|it| it.version <= change.version);
                settings
            };
            let before = states
                .get(..index)?
                .last()
                .map(|it| comparable(&it.1))
                .unwrap_or_default();
            let after = comparable(&change.settings);
            let later = states.iter().skip(index + 1);
            let later = Vec::from_iter(later.map(|(is_chosen, it)| (*is_chosen, comparable(it))));
            for keys in BTreeSet::from_iter(before.paths().chain(after.paths())) {
                let (old, new) = (before.only(&keys), after.only(&keys));
                if old == new {
                    continue;
                }
                let (mut current, mut is_wanted) = (new.clone(), false);
                for (is_chosen, settings) in &later {
                    let next = settings.only(&keys);
                    if next != current {
                        (current, is_wanted) = (next, *is_chosen);
                    }
                }
                // The first part that has altered a setting knows its value without the change.
                conflicts.remove(&keys);
                if current == new && !is_wanted {
                    settings.replace_part(&new, old);
                } else if current != old {
                    conflicts.insert(keys);
                }
            }
            states.push((false, settings.clone()));
            version = Some(change.version);
        }
        let version = version?;
        let follows_undo = entries
            .iter()
            .any(|it| it.version < version && it.label() == Some((UNDO, name)));
        Some(Undone {
            version,
            may_lack_parts: self.is_trimmed() && !follows_undo,
            settings,
            conflicts: conflicts.iter().map(|keys| keys.join(".")).collect(),
        })
    }
}

impl Entry {
    /// Returns [`CHANGE`] or [`UNDO`], and the name.
    pub(super) fn label(&self) -> Option<(&str, &str)> {
        label_of(&self.id)
    }

    pub(super) fn is_undo(&self) -> bool {
        matches!(self.label(), Some((UNDO, _)))
    }
}

/// Returns the id of an entry with a label.
pub(crate) fn labelled(id: &str, kind: &str, name: &str) -> String {
    format!("{id} {kind} {name}")
}

/// Returns [`CHANGE`] or [`UNDO`] and the name, if the id of an entry has a label.
pub(crate) fn label_of(id: &str) -> Option<(&str, &str)> {
    id.split_once(' ')?.1.split_once(' ')
}
