//! Merges the record of a backup into the stored one, as git merges branches: nothing happens if the stored history
//! has all entries, it is fast-forwarded if the backup has all of its entries, and otherwise both are combined.
//!
//! The id of a token is that of the entry that issued it. So a record with that entry and without the token has revoked it.

use api::overrides::ChangedLayer::{Api, Operator};

use super::timed_settings::{Edit, TimedSettings};
use super::{Entry, Record};
use crate::accounts::{Account, StoredToken};
use crate::attribution::{Action, Attribution};

impl Record {
    /// Returns the time of the last change by a person; `None` if there was none.
    pub(crate) fn changed_ms(&self) -> Option<i64> {
        let changes = self
            .history
            .iter()
            .filter(|it| !matches!(it.action, Action::Expiry(_) | Action::Found));
        changes.map(|entry| entry.time_ms).max()
    }

    /// Notes in an empty record that its history is lost, so that no import revives a token that it had revoked.
    pub(crate) fn mark_history_lost(&mut self, time_ms: i64) {
        self.history.push(Entry {
            time_ms,
            is_baseline: true,
            ..Entry::default()
        });
    }

    /// Returns whether the tenant's own settings were stored without an entry, so that their age is unknown.
    pub(crate) fn has_undated_own_settings(&self) -> bool {
        self.entries(Api)
            .next_back()
            .is_some_and(|it| it.action == Action::Found)
    }

    /// Removes the tenant's own settings and their history.
    pub(crate) fn remove_own_settings(&mut self) {
        self.history.retain(|entry| entry.layer != Api);
    }

    /// Returns whether each record has changes by operators that the other lacks.
    pub(crate) fn diverges_from(&self, other: &Self) -> bool {
        !self.covers(other) && !other.covers(self)
    }

    /// Returns whether both records have the same change by an operator.
    pub(crate) fn shares_history_with(&self, other: &Self) -> bool {
        self.entries(Operator)
            .any(|it| !it.id.is_empty() && other.entry(&it.id).is_some())
    }

    /// Returns the record after an import. `author` is for the entry that combines diverged settings.
    pub(crate) fn merged_with(&self, backup: &Self, author: &Attribution) -> Self {
        let is_behind = self.history.is_empty() && !backup.history.is_empty()
            || backup.covers(self) && !self.covers(backup);
        let (mut merged, other) = if is_behind {
            (backup.clone(), self)
        } else {
            (self.clone(), backup)
        };
        merged.last_version = merged.last_version.max(self.last_version);
        if self.diverges_from(backup) {
            // These entries tell later imports which tokens and states this record knows.
            for entry in backup.entries(Operator).filter(|it| self.lacks(it)) {
                merged.push(Entry {
                    settings: self.settings.clone(),
                    is_baseline: false,
                    ..entry.clone()
                });
            }
            merged.push(Entry {
                time_ms: merged.changed_ms().unwrap_or_default(),
                author: author.clone(),
                settings: self.combined_settings(backup),
                ..Entry::default()
            });
        }
        let own_ms = merged.entries(Api).map(|it| it.time_ms).max();
        for entry in other.entries(Api).filter(|it| Some(it.time_ms) > own_ms) {
            merged.push(Entry {
                is_baseline: false,
                ..entry.clone()
            });
        }
        if !self.covers(backup) {
            merged.account = self.merged_account(backup);
        }
        merged
    }

    /// Returns whether the history has dropped the entries of a time.
    fn has_dropped(&self, time_ms: i64) -> bool {
        self.entries(Operator)
            .any(|it| it.is_baseline && it.time_ms >= time_ms)
    }

    fn lacks(&self, entry: &Entry) -> bool {
        // The entries of the tenant and of operators are dropped separately.
        let is_dropped = self.entries(Operator).any(|it| {
            it.is_baseline
                && it.author.is_tenant == entry.author.is_tenant
                && it.time_ms >= entry.time_ms
        });
        !entry.id.is_empty() && self.entry(&entry.id).is_none() && !is_dropped
    }

    /// Returns whether this record has all changes by operators that the other has.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        !other.entries(Operator).any(|entry| self.lacks(entry))
    }

    fn last_ms(&self, action: Action) -> Option<i64> {
        self.entries(Operator)
            .filter(|it| it.action == action)
            .map(|it| it.time_ms)
            .max()
    }

    /// Returns the settings that were changed last. Without a common history, the others fill their gaps.
    fn combined_settings(&self, backup: &Self) -> TimedSettings {
        let set_ms = |record: &Self| {
            let changes = record.entries(Operator).filter(|it| {
                matches!(
                    it.action,
                    Action::Change | Action::Rollback(_) | Action::Create
                )
            });
            changes.map(|entry| entry.time_ms).max()
        };
        let (older, newer) = if set_ms(backup) > set_ms(self) {
            (self, backup)
        } else {
            (backup, self)
        };
        if self.shares_history_with(backup) {
            return newer.settings.clone();
        }
        let mut settings = older.settings.clone();
        settings.edit(
            Edit::all_of(&newer.settings.permanent.clone().into()),
            0,
            None,
        );
        settings
            .temporary
            .extend(newer.settings.temporary.iter().cloned());
        settings
    }

    fn merged_account(&self, backup: &Self) -> Option<Account> {
        let (Some(own), Some(saved)) = (&self.account, &backup.account) else {
            return self.account.clone().or_else(|| backup.account.clone());
        };
        let mut tokens = own.tokens.clone();
        tokens.retain_mut(
            |token| match saved.tokens.iter().find(|it| it.id == token.id) {
                Some(same) => {
                    token.expires_ms = token.expires_ms.into_iter().chain(same.expires_ms).min();
                    true
                }
                None => backup.entry(&token.id).is_none() && !backup.has_dropped(token.created_ms),
            },
        );
        // After a merge, entries are not in the order of their times. So any time can be among the dropped ones.
        let may_have_dropped = |time_ms| self.has_dropped(i64::MIN) && self.changed_ms() >= time_ms;
        let is_known = |token: &StoredToken| {
            own.tokens.iter().any(|it| it.id == token.id)
                || self.entry(&token.id).is_some()
                || may_have_dropped(Some(token.created_ms))
        };
        tokens.extend(saved.tokens.iter().filter(|it| !is_known(it)).cloned());
        tokens.sort_by_key(|token| token.created_ms);
        let stays_suspended = |record: &Self, other: &Self| {
            record
                .last_ms(Action::Suspend)
                .or_else(|| record.changed_ms())
                >= other.last_ms(Action::Resume)
        };
        let is_suspended = match (own.is_suspended, saved.is_suspended) {
            (true, false) => stays_suspended(self, backup),
            (false, true) => stays_suspended(backup, self),
            (both, _) => both,
        };
        Some(Account {
            is_suspended,
            tokens,
            usage_since_ms: own.usage_since_ms.or(saved.usage_since_ms),
        })
    }
}
