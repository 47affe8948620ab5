//! The stored record of a tenant: the operator's settings, and the history of both stored layers.
//!
//! A change by the operator and its entry are one write. A tenant's own settings are another object, so their
//! entry is an intent log: it is written first, and counts once that object has the version that it names.

mod merge;
pub(crate) mod named_change;
pub(crate) mod recent_entries;
pub(crate) mod timed_settings;

use std::time::{Duration, UNIX_EPOCH};

use api::overrides::{ChangedLayer, HistoryEntry, SettingChange};
use bytes::Bytes;
use overrides::{UserDocument, UserOverridesError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use settings::{Problem, Problems};
use telemetry::Expected as _;

use self::timed_settings::TimedSettings;
use crate::accounts::Account;
use crate::attribution::{Action, Attribution};

/// The last second that RFC 3339 can express, in milliseconds since the Unix epoch.
const MAX_TIME_MS: i64 = 253_402_300_799_000;

/// The format version of records and of the local copy.
pub(crate) const FORMAT: u64 = 1;

/// The format version of records with an account. A node that does not know accounts would drop one when it
/// writes the record, so it has to reject such a record.
pub(crate) const FORMAT_WITH_ACCOUNT: u64 = 2;

/// Maximum number of changes in the history of a layer. Each layer has its own, and so have the tenant's changes of
/// its tokens, so that a tenant cannot displace the operator's entries.
const MAX_CHANGES: usize = 100;

/// Maximum number of unconfirmed entries. Each is a write in progress or a failed one.
const MAX_INTENTS: usize = 16;

/// Maximum length of a layer's entries in bytes. The newest two always stay.
const MAX_HISTORY_BYTES: usize = 2 << 20;

/// The content of `operator.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    format: u64,
    /// Makes the bytes of each write unique, as conditional writes require.
    nonce: u64,
    /// The operator's settings. Nodes read nothing else to apply them.
    pub(crate) settings: TimedSettings,
    /// `None` before the first step of the life cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) account: Option<Account>,
    /// The last settings of a deleted plan, in which `plan` is the empty name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deleted_plan: Option<Map<String, Value>>,
    /// The highest version so far.
    pub(crate) last_version: u64,
    /// Oldest first.
    history: Vec<Entry>,
}

/// A version of a layer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub(crate) version: u64,
    /// Lets the writer recognize its entry after a lost response. For a tenant's own settings, their stored version.
    /// It ends with the label of a [named change](named_change).
    pub(crate) id: String,
    pub(crate) time_ms: i64,
    pub(crate) layer: ChangedLayer,
    pub(crate) action: Action,
    pub(crate) author: Attribution,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_ms: Option<i64>,
    /// The layer after the change.
    pub(crate) settings: TimedSettings,
    /// While the entry is unconfirmed: the stored version of the tenant's own settings that the change replaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replaces: Option<String>,
    /// Whether older entries were dropped. This one then only provides the difference of the next.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_baseline: bool,
}

/// The part of a record that all formats have.
#[derive(Deserialize)]
struct Header {
    format: u64,
}

impl Record {
    /// Returns the bytes to store, after dropping the entries that exceed a limit.
    pub(crate) fn into_bytes(mut self, nonce: u64) -> Bytes {
        self.format = if self.account.is_some() {
            FORMAT_WITH_ACCOUNT
        } else {
            FORMAT
        };
        self.nonce = nonce;
        self.trim(MAX_INTENTS, |entry| entry.replaces.is_some());
        self.trim_layers();
        serde_json::to_vec(&self)
            .ok()
            .expected()
            .unwrap_or_default()
            .into()
    }

    /// Adds an entry with the next version.
    pub(crate) fn push(&mut self, mut entry: Entry) {
        self.last_version = self.last_version.saturating_add(1);
        entry.version = self.last_version;
        if entry.layer == ChangedLayer::Operator {
            self.settings = entry.settings.clone();
        }
        self.history.push(entry);
    }

    /// Keeps the last settings of a deleted plan where nodes read them, for a tenant that gets it at the same time.
    pub(crate) fn keep_deleted_plan(&mut self) {
        let versions = self.entries(ChangedLayer::Operator).map(|it| &it.settings);
        let last = versions.rev().find(|it| **it != TimedSettings::default());
        let last = last.filter(|it| it.creates_plan() && self.settings == TimedSettings::default());
        self.deleted_plan = last.map(|it| {
            let mut settings = it.permanent.clone();
            settings.insert("plan".to_owned(), "".into());
            settings
        });
    }

    /// Returns the last version in which a plan existed.
    pub(crate) fn last_with_plan(&self) -> Option<&Entry> {
        self.entries(ChangedLayer::Operator)
            .rfind(|it| it.settings.creates_plan())
    }

    /// Returns the name of the operator's last change, unless that is an undo.
    pub(crate) fn last_name(&self) -> Option<&str> {
        let last = self.entries(ChangedLayer::Operator).next_back()?;
        Some(last.label().filter(|_| !last.is_undo())?.1)
    }

    /// Adds the entries of changes that have expired. Every reader derives the same ones; the next write stores them.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        while let Some(expired) = self.settings.pop_expired(now_ms) {
            self.push(Entry {
                time_ms: expired.expires_ms,
                action: Action::Expiry(expired.version),
                settings: self.settings.clone(),
                ..Entry::default()
            });
        }
    }

    /// Confirms the intent that wrote a stored version of the tenant's own settings, and drops those that can no
    /// longer succeed.
    pub(crate) fn resolve_intents(&mut self, stored: &str) {
        self.history.retain_mut(|entry| {
            if entry.id == stored {
                entry.replaces = None;
            }
            entry
                .replaces
                .as_ref()
                .is_none_or(|replaced| replaced == stored)
        });
    }

    /// Returns whether the last change decides which requests are accepted, so that it must not wait for a poll.
    pub(crate) fn is_urgent(&self) -> bool {
        let action = self.history.last().map(|entry| entry.action);
        matches!(
            action,
            Some(
                Action::Suspend
                    | Action::Resume
                    | Action::IssueToken
                    | Action::RotateToken
                    | Action::RevokeToken
            )
        )
    }

    /// Returns the entry with an id, also an unconfirmed one.
    pub(crate) fn entry(&self, id: &str) -> Option<&Entry> {
        self.history.iter().find(|entry| entry.id == id)
    }

    /// Returns the number of tokens that the tenant has issued after a time; the maximum if some of them may be dropped.
    pub(crate) fn issued_by_tenant_after(&self, time_ms: i64) -> usize {
        let recent = self
            .history
            .iter()
            .filter(|it| it.author.is_tenant && it.time_ms > time_ms);
        if recent.clone().any(|entry| entry.is_baseline) {
            return usize::MAX;
        }
        recent
            .filter(|entry| matches!(entry.action, Action::IssueToken | Action::RotateToken))
            .count()
    }

    /// Returns the version of a layer, or 0.
    pub(crate) fn version(&self, layer: ChangedLayer) -> u64 {
        self.entries(layer)
            .next_back()
            .map_or(0, |entry| entry.version)
    }

    /// Returns the settings of a layer.
    pub(crate) fn current(&self, layer: ChangedLayer) -> TimedSettings {
        let last = self.entries(layer).next_back();
        last.map(|entry| entry.settings.clone()).unwrap_or_default()
    }

    /// Returns the layer that a version has changed.
    pub(crate) fn layer_of(&self, version: u64) -> Option<ChangedLayer> {
        let mut entries = self.history.iter().filter(|entry| entry.replaces.is_none());
        entries
            .find(|entry| entry.version == version)
            .map(|entry| entry.layer)
    }

    /// Returns the version before the last change of a layer. Expiries and steps of the life cycle do not count.
    pub(crate) fn before_last_change(
        &self,
        layer: ChangedLayer,
    ) -> Result<u64, UserOverridesError> {
        let mut entries = self.entries(layer).rev();
        let last = entries.find(|entry| {
            matches!(
                entry.action,
                Action::Change | Action::Rollback(_) | Action::Found
            ) && !entry.is_baseline
        });
        last.ok_or(UserOverridesError::NothingToUndo)?;
        Ok(entries.next().map_or(0, |entry| entry.version))
    }

    /// Returns the settings that a layer had at a version of either layer.
    pub(crate) fn settings_at(
        &self,
        layer: ChangedLayer,
        version: u64,
    ) -> Result<TimedSettings, UserOverridesError> {
        let is_dropped = self
            .entries(layer)
            .any(|entry| entry.is_baseline && !entry.author.is_tenant && entry.version > version);
        if version != 0 && (is_dropped || self.layer_of(version).is_none()) {
            return Err(UserOverridesError::NotInHistory(version));
        }
        let entry = self.entries(layer).rfind(|entry| entry.version <= version);
        Ok(entry
            .map(|entry| entry.settings.clone())
            .unwrap_or_default())
    }

    /// Returns the history, newest first.
    pub(crate) fn into_history(mut self) -> Result<Vec<HistoryEntry>, scheduler::Stopped> {
        self.trim_layers();
        let mut history = Vec::new();
        for layer in [ChangedLayer::Operator, ChangedLayer::Api] {
            for (entry, before) in self.steps(layer) {
                scheduler::checkpoint()?;
                history.push(entry.describe(before));
            }
        }
        history.sort_by_key(|entry| std::cmp::Reverse(entry.version));
        Ok(history)
    }

    /// Returns the changes of a layer, oldest first, each with the settings before it.
    fn steps(&self, layer: ChangedLayer) -> Vec<(&Entry, Option<&TimedSettings>)> {
        let (mut steps, mut before) = (Vec::new(), None);
        for entry in self.entries(layer) {
            if entry.author.is_tenant {
                // It changed no settings, and the entries before it may be dropped.
                before = Some(&entry.settings);
            }
            steps.extend((!entry.is_baseline).then_some((entry, before)));
            before = Some(&entry.settings);
        }
        steps
    }

    pub(crate) fn entries(&self, layer: ChangedLayer) -> impl DoubleEndedIterator<Item = &Entry> {
        self.history.iter().filter(move |entry| entry.is_in(layer))
    }

    fn trim_layers(&mut self) {
        for (layer, is_tenant) in [
            (ChangedLayer::Operator, false),
            (ChangedLayer::Operator, true),
            (ChangedLayer::Api, false),
        ] {
            let is_selected =
                |entry: &Entry| entry.is_in(layer) && entry.author.is_tenant == is_tenant;
            let count = self
                .history
                .iter()
                .filter(|entry| is_selected(entry))
                .count();
            // The extra entry is the baseline for the difference of the oldest change.
            let kept = self.trim(MAX_CHANGES + 1, is_selected);
            if let Some(oldest) = self.history.iter_mut().find(|entry| is_selected(entry)) {
                oldest.is_baseline |= kept < count || kept > MAX_CHANGES;
            }
        }
    }

    /// Keeps the newest of the selected entries, and returns their number.
    fn trim(&mut self, limit: usize, is_selected: impl Fn(&Entry) -> bool) -> usize {
        let (mut kept, mut bytes) = (0, 0);
        self.history.reverse();
        self.history.retain(|entry| {
            if !is_selected(entry) {
                return true;
            }
            bytes += json_length(entry);
            let stays = kept < 2 || (kept < limit && bytes <= MAX_HISTORY_BYTES);
            kept += usize::from(stays);
            stays
        });
        self.history.reverse();
        kept
    }
}

impl Entry {
    /// Returns whether this is a confirmed version of a layer.
    fn is_in(&self, layer: ChangedLayer) -> bool {
        self.layer == layer && self.replaces.is_none()
    }

    fn describe(&self, before: Option<&TimedSettings>) -> HistoryEntry {
        HistoryEntry {
            version: self.version,
            time: rfc3339(self.time_ms),
            layer: self.layer,
            action: if self.is_undo() {
                named_change::UNDO.to_owned()
            } else {
                self.action.to_string()
            },
            name: self.label().map(|(_, name)| name.to_owned()),
            of_version: match self.action {
                Action::Rollback(version) | Action::Expiry(version) => Some(version),
                _ => None,
            },
            credential: self.author.credential.clone(),
            comment: self.author.comment.clone(),
            expires_at: self.expires_ms.map(rfc3339),
            changes: difference(before.unwrap_or(&TimedSettings::default()), &self.settings),
        }
    }
}

/// Parses a record, a part of one, or the local copy. Problems quote no content.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problems> {
    let damaged = |error: serde_json::Error| {
        Problem::new(
            "",
            format!(
                "is damaged in line {}, column {}",
                error.line(),
                error.column()
            ),
        )
    };
    // The format is read on its own, so that a record of a later version is not reported as damaged.
    let Header { format } = serde_json::from_slice(bytes).map_err(damaged)?;
    if !(FORMAT..=FORMAT_WITH_ACCOUNT).contains(&format) {
        let message = format!(
            "has format {format}, and this version of spanmill knows {FORMAT} and {FORMAT_WITH_ACCOUNT}"
        );
        return Err(Problem::new("", message).into());
    }
    Ok(serde_json::from_slice(bytes).map_err(damaged)?)
}

/// Returns whether a record has a later format than this version knows.
pub(crate) fn is_later(bytes: &[u8]) -> bool {
    serde_json::from_slice::<Header>(bytes).is_ok_and(|it| it.format > FORMAT_WITH_ACCOUNT)
}

/// Returns the settings that differ between two versions, sorted by path.
pub(crate) fn difference(before: &TimedSettings, after: &TimedSettings) -> Vec<SettingChange> {
    let [before, after] =
        [before, after].map(|settings| UserDocument::unchecked(settings.merged()));
    let changes = UserDocument::changes(Some(&before), Some(&after)).into_iter();
    changes
        .map(|change| SettingChange {
            path: change.path,
            before: change.before,
            after: change.after,
        })
        .collect()
}

/// Returns the length of a value as JSON, in bytes.
pub(crate) fn json_length(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |bytes| bytes.len())
}

/// Formats milliseconds since the Unix epoch, to the second.
pub(crate) fn rfc3339(unix_ms: i64) -> String {
    let since_epoch = Duration::from_millis(unix_ms.clamp(0, MAX_TIME_MS).unsigned_abs());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}
