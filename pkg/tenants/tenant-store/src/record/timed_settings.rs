//! Settings with temporary changes on top. The settings in force are a function of the time, so a change
//! expires on every node without a write to the store.

use overrides::key_paths::visit_leaves;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// One version of a tenant's settings in a layer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TimedSettings {
    pub(crate) permanent: Map<String, Value>,
    /// Oldest first. A later one takes precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) temporary: Vec<TemporaryChange>,
}

/// The edits of a change that expires, without those that later changes have replaced.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TemporaryChange {
    pub(crate) version: u64,
    pub(crate) expires_ms: i64,
    pub(crate) edits: Vec<Edit>,
}

/// A new value for one setting. Null removes the setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Edit {
    pub(crate) keys: Vec<String>,
    pub(crate) value: Value,
}

impl TimedSettings {
    /// Creates settings of which none expires.
    pub(crate) fn of(document: Option<&Value>) -> Self {
        Self {
            permanent: document
                .and_then(Value::as_object)
                .cloned()
                .unwrap_or_default(),
            temporary: Vec::new(),
        }
    }

    /// Returns the settings with all temporary changes.
    pub(crate) fn merged(&self) -> Map<String, Value> {
        let mut document = self.permanent.clone();
        for edit in self.temporary_edits() {
            set(&mut document, &edit.keys, &edit.value);
        }
        document
    }

    /// Returns whether these are the settings of a plan that exists without the runtime file. Its existence is a
    /// setting, so that history, undo and backups cover it.
    pub(crate) fn creates_plan(&self) -> bool {
        self.permanent.contains_key("plan")
    }

    /// Returns the plans that a tenant's settings select, now or after an expiry.
    pub(crate) fn selected_plans(&self) -> impl Iterator<Item = &str> {
        let temporary = self.temporary_edits().filter(|it| it.keys == ["plan"]);
        let values = temporary.map(|it| &it.value);
        let values = self.permanent.get("plan").into_iter().chain(values);
        values.filter_map(Value::as_str)
    }

    /// Removes and returns the first change to expire, if it has expired at a time.
    pub(crate) fn pop_expired(&mut self, now_ms: i64) -> Option<TemporaryChange> {
        let times = self.temporary.iter().map(|change| change.expires_ms);
        let (index, expires_ms) = times
            .enumerate()
            .min_by_key(|(_, expires_ms)| *expires_ms)?;
        (expires_ms <= now_ms).then(|| self.temporary.remove(index))
    }

    /// Removes all changes that have expired. Returns whether there were any.
    pub(crate) fn expire(&mut self, now_ms: i64) -> bool {
        let before = self.temporary.len();
        self.temporary.retain(|change| change.expires_ms > now_ms);
        self.temporary.len() < before
    }

    /// Makes the change with the number `version`.
    pub(crate) fn edit(&mut self, edits: Vec<Edit>, version: u64, expires_ms: Option<i64>) {
        let edits = self.with_single_removals(edits);
        // An earlier edit only matters if it outlasts this change.
        self.temporary.retain_mut(|earlier| {
            if expires_ms.is_none_or(|expires_ms| earlier.expires_ms <= expires_ms) {
                earlier
                    .edits
                    .retain(|old| !edits.iter().any(|new| new.overlaps(old)));
            }
            !earlier.edits.is_empty()
        });
        match expires_ms {
            Some(_) if edits.is_empty() => {}
            Some(expires_ms) => self.temporary.push(TemporaryChange {
                version,
                expires_ms,
                edits,
            }),
            None => {
                for edit in edits {
                    set(&mut self.permanent, &edit.keys, &edit.value);
                }
            }
        }
    }

    /// Returns the keys of all permanent and temporary settings.
    pub(super) fn paths(&self) -> impl Iterator<Item = Vec<String>> {
        let permanent = Edit::all_of(&self.permanent.clone().into()).into_iter();
        permanent
            .chain(self.temporary_edits().cloned())
            .map(|edit| edit.keys)
    }

    /// Returns the part that decides one setting, now or after an expiry.
    pub(super) fn only(&self, keys: &[String]) -> Self {
        let (setting, mut part) = (Edit::removal(keys.to_vec()), Self::default());
        for edit in Edit::all_of(&self.permanent.clone().into()) {
            if edit.overlaps(&setting) {
                set(&mut part.permanent, &edit.keys, &edit.value);
            }
        }
        part.temporary.clone_from(&self.temporary);
        part.temporary.retain_mut(|change| {
            change.edits.retain(|edit| edit.overlaps(&setting));
            !change.edits.is_empty()
        });
        part
    }

    /// Replaces one result of [`Self::only`] by another. Temporary changes keep their order and their ends.
    pub(super) fn replace_part(&mut self, present: &Self, wanted: Self) {
        for edit in Edit::all_of(&present.permanent.clone().into()) {
            set(&mut self.permanent, &edit.keys, &Value::Null);
        }
        for edit in Edit::all_of(&wanted.permanent.into()) {
            set(&mut self.permanent, &edit.keys, &edit.value);
        }
        self.temporary.retain_mut(|change| {
            let parts = present.temporary.iter().chain(&wanted.temporary);
            for part in parts.filter(|it| it.version == change.version) {
                change.edits.retain(|edit| !part.edits.contains(edit));
            }
            !change.edits.is_empty()
        });
        for part in wanted.temporary {
            match self
                .temporary
                .iter_mut()
                .find(|it| it.version == part.version)
            {
                Some(change) => change.edits.extend(part.edits),
                None => self.temporary.push(part),
            }
        }
        self.temporary.sort_by_key(|change| change.version);
    }

    /// Replaces the removal of a block by removals of its present settings, so that it does not hide later ones.
    fn with_single_removals(&self, edits: Vec<Edit>) -> Vec<Edit> {
        let (removals, values): (Vec<_>, Vec<_>) =
            edits.into_iter().partition(|edit| edit.value.is_null());
        let mut present = Edit::all_of(&self.permanent.clone().into());
        present.extend(self.temporary_edits().cloned());
        present.retain(|setting| {
            removals
                .iter()
                .any(|removal| setting.keys.starts_with(&removal.keys))
        });
        // Removals come first, because a replacement removes everything and then sets its values.
        present
            .into_iter()
            .map(|setting| Edit::removal(setting.keys))
            .chain(values)
            .collect()
    }

    fn temporary_edits(&self) -> impl Iterator<Item = &Edit> {
        self.temporary.iter().flat_map(|change| &change.edits)
    }
}

impl Edit {
    /// Creates the removal of a setting or a block. Without keys, it removes everything.
    pub(crate) fn removal(keys: Vec<String>) -> Self {
        Self {
            keys,
            value: Value::Null,
        }
    }

    /// Returns the edits that a JSON merge patch consists of.
    pub(crate) fn all_of(patch: &Value) -> Vec<Self> {
        let mut edits = Vec::new();
        visit_leaves(patch, &mut Vec::new(), &mut |keys, value| {
            if !value.is_object() {
                let keys = keys.iter().map(|key| (*key).to_owned()).collect();
                edits.push(Self {
                    keys,
                    value: value.clone(),
                });
            }
        });
        edits
    }

    /// Returns whether two edits are of the same setting, or one is of a block that contains the other.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.keys.starts_with(&other.keys) || other.keys.starts_with(&self.keys)
    }
}

/// Sets or removes a value, and removes the blocks that become empty.
fn set(block: &mut Map<String, Value>, keys: &[String], value: &Value) {
    let Some((key, below)) = keys.split_first() else {
        return;
    };
    let entry = block.entry(key).or_insert(Value::Null);
    if below.is_empty() {
        entry.clone_from(value);
    } else {
        if !entry.is_object() && !value.is_null() {
            *entry = Map::new().into();
        }
        if let Value::Object(inner) = entry {
            set(inner, below, value);
        }
    }
    if entry.is_null() || entry.as_object().is_some_and(Map::is_empty) {
        block.shift_remove(key);
    }
}
