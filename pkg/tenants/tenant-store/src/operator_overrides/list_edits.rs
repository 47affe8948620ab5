//! Adds items to a tenant's lists and removes some, by a read-modify-write of each whole list.

use model::TenantId;
use overrides::{Overrides, Processor, Processors, Snapshot, UserOverridesError};
use serde_json::{Value, json};

use crate::error::invalid;
use crate::record::timed_settings::{Edit, TimedSettings};

/// The list whose items have secrets, which no stored record may get from a file.
const DESTINATIONS: &str = "metrics_generator.remote_write";

const PROCESSORS: [&str; 2] = ["metrics_generator", "processors"];

/// The items that one request adds and removes.
pub(super) struct ListEdits<'a> {
    overrides: &'a Overrides,
    tenant: &'a TenantId,
    /// The stored settings with the rest of the request, which can select a plan or set a list.
    settings: TimedSettings,
    /// The items of each list, and whether they are added.
    items: Vec<(Edit, bool)>,
}

impl<'a> ListEdits<'a> {
    /// Collects `items`, each with whether they are added. `edits` has the rest of the request.
    pub(super) fn new(
        overrides: &'a Overrides,
        tenant: &'a TenantId,
        settings: &TimedSettings,
        edits: &[Edit],
        items: [(Vec<Edit>, bool); 2],
    ) -> Self {
        let mut settings = settings.clone();
        settings.edit(edits.to_vec(), 0, None);
        let items = items
            .into_iter()
            .flat_map(|(items, adds)| items.into_iter().map(move |it| (it, adds)));
        Self {
            overrides,
            tenant,
            settings,
            items: items.collect(),
        }
    }

    /// Returns the whole lists that result. A list that needs no change is left out, so that the tenant keeps
    /// inheriting it.
    pub(super) fn resolve(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Edit>, UserOverridesError> {
        let mut lists = Vec::<Edit>::new();
        for (Edit { keys, value }, adds) in &self.items {
            let path = keys.join(".");
            let earlier = lists.iter().find(|it| it.keys == *keys);
            let (present, is_stored) = match earlier {
                Some(list) => (list.value.clone(), true),
                None => self.present(&self.settings, keys)?,
            };
            let (Value::Array(present), Value::Array(items)) = (&present, value) else {
                return Err(invalid(
                    &path,
                    "has no list to change; check the path, or set the whole value",
                ));
            };
            if !is_stored && path == DESTINATIONS && !present.is_empty() {
                return Err(invalid(
                    &path,
                    "is inherited, and can have secrets; set the whole list",
                ));
            }
            let list = changed(present, items, *adds);
            if list == *present {
                let has = if *adds {
                    "has these items already"
                } else {
                    "has none of these items"
                };
                warnings.push(format!("{path} {has}."));
                continue;
            }
            lists.retain(|it| it.keys != *keys);
            lists.push(Edit {
                keys: keys.clone(),
                value: list.into(),
            });
        }
        Ok(lists)
    }

    /// Rejects the request if an expiry will change one of its lists. A copy would outlast the expiry, and a list that
    /// fits now may not fit then.
    pub(super) fn reject_temporary(&self) -> Result<(), UserOverridesError> {
        for (list, _) in &self.items {
            let mut temporary = self.settings.temporary.iter().flat_map(|it| &it.edits);
            if let Some(edit) = temporary.find(|edit| list.overlaps(edit)) {
                return Err(invalid(
                    &edit.keys.join("."),
                    "has a temporary value; wait for its expiry, or set the whole list",
                ));
            }
            let (now, mut later) = (
                self.present(&self.settings, &list.keys)?,
                self.settings.clone(),
            );
            while let Some(expired) = later.pop_expired(i64::MAX) {
                if self.present(&later, &list.keys)? != now {
                    let paths = Vec::from_iter(expired.edits.iter().map(|it| it.keys.join(".")));
                    let message = format!(
                        "is inherited, and depends on the temporary change of {}; wait for its expiry, or set the whole list",
                        paths.join(", ")
                    );
                    return Err(invalid(&list.keys.join("."), message));
                }
            }
        }
        Ok(())
    }

    /// Returns a sentence if removed processors, or parts of them, are in force after the change.
    pub(super) fn remaining_processors(&self, state: &Snapshot) -> Option<String> {
        let [removed, added] = [false, true].map(|adds| {
            let mut items = self.items.iter();
            let list = items.find(|it| it.0.keys == PROCESSORS && it.1 == adds);
            let list = list.and_then(|it| serde_json::from_value(it.0.value.clone()).ok());
            list.unwrap_or_else(Processors::default)
        });
        let remaining = state.for_tenant(self.tenant).processors.within(removed);
        let remaining = remaining.iter().filter(|it| !added.covers(*it));
        let names = Vec::from_iter(remaining.map(Processor::name));
        (!names.is_empty()).then(|| {
            format!(
                "The tenant keeps {}, through its own settings or another item of the list. To switch a processor off in any case, leave it out of metrics_generator.allowed_processors.",
                names.join(" and ")
            )
        })
    }

    /// Returns the value that a setting has without the tenant's own settings, and whether `settings` has it.
    fn present(
        &self,
        settings: &TimedSettings,
        keys: &[String],
    ) -> Result<(Value, bool), UserOverridesError> {
        let mut stored = Edit::all_of(&settings.merged().into()).into_iter();
        if let Some(edit) = stored.find(|it| it.keys == keys) {
            return Ok((edit.value, true));
        }
        let mut settings = settings.clone();
        if keys == PROCESSORS {
            // A copy has to keep the processors that are not allowed at present.
            let all = json!({"metrics_generator": {"allowed_processors": Processor::ALL}});
            settings.edit(Edit::all_of(&all), 0, None);
        }
        let state = self
            .overrides
            .without_own_settings(self.tenant, settings.merged().into());
        let inherited = state
            .explain(self.tenant)
            .map_err(UserOverridesError::Invalid)?;
        let path = keys.join(".");
        let found = inherited.into_iter().find(|it| it.path == path);
        let value = found.map(|it| it.written.unwrap_or(it.value));
        Ok((value.unwrap_or_default(), false))
    }
}

fn changed(present: &[Value], items: &[Value], adds: bool) -> Vec<Value> {
    // For JSON, 1 and 1.0 differ.
    let is_same = |a: &Value, b: &Value| a == b || a.is_number() && a.as_f64() == b.as_f64();
    let mut list = present.to_vec();
    for item in items {
        if !adds {
            list.retain(|it| !is_same(it, item));
        } else if !list.iter().any(|it| is_same(it, item)) {
            // The bounds of buckets have to ascend.
            let larger = list.iter().position(|it| it.as_f64() > item.as_f64());
            list.insert(larger.unwrap_or(list.len()), item.clone());
        }
    }
    list
}
