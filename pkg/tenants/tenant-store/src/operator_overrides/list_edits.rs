//! Adds items to a tenant's lists and removes some, by a read-modify-write of each whole list.

use model::TenantId;
use overrides::{Overrides, UserOverridesError};
use serde_json::Value;

use crate::error::invalid;
use crate::record::timed_settings::{Edit, TimedSettings};

/// The list whose items have secrets, which no stored record may get from a file.
const DESTINATIONS: &str = "metrics_generator.remote_write";

/// Returns the whole lists that result from `items`, each with whether they are added. `edits` has the rest of the
/// request. A list that needs no change is left out, so that the tenant keeps inheriting it.
pub(super) fn resolve(
    overrides: &Overrides,
    tenant: &TenantId,
    settings: &TimedSettings,
    edits: &[Edit],
    items: [(Vec<Edit>, bool); 2],
    warnings: &mut Vec<String>,
) -> Result<Vec<Edit>, UserOverridesError> {
    if items.iter().all(|(items, _)| items.is_empty()) {
        return Ok(Vec::new());
    }
    // The request can also select a plan, or set the list.
    let mut settings = settings.clone();
    settings.edit(edits.to_vec(), 0, None);
    let document = Value::from(settings.merged());
    let stored = Edit::all_of(&document);
    let state = overrides.without_own_settings(tenant, document);
    let inherited = state.explain(tenant).map_err(UserOverridesError::Invalid)?;
    let mut lists = Vec::<Edit>::new();
    for (items, adds) in items {
        for Edit { keys, value } in items {
            let path = keys.join(".");
            let own = lists.iter().chain(&stored).find(|it| it.keys == keys);
            let present = match (own, inherited.iter().find(|it| it.path == path)) {
                (Some(own), _) => &own.value,
                (None, Some(it)) => it.written.as_ref().unwrap_or(&it.value),
                (None, None) => &Value::Null,
            };
            let (Value::Array(present), Value::Array(items)) = (present, &value) else {
                return Err(invalid(
                    &path,
                    "has no list to change; check the path, or set the whole value",
                ));
            };
            if own.is_none() && path == DESTINATIONS && !present.is_empty() {
                return Err(invalid(
                    &path,
                    "is inherited, and can have secrets; set the whole list",
                ));
            }
            let list = changed(present, items, adds);
            if list == *present {
                let has = if adds {
                    "has these items already"
                } else {
                    "has none of these items"
                };
                warnings.push(format!("{path} {has}."));
                continue;
            }
            lists.retain(|it| it.keys != keys);
            lists.push(Edit {
                keys,
                value: list.into(),
            });
        }
    }
    Ok(lists)
}

/// Rejects the edit of a list that has a temporary value, whose items would outlast their expiry.
pub(super) fn reject_temporary(
    settings: &TimedSettings,
    lists: &[Edit],
) -> Result<(), UserOverridesError> {
    let mut temporary = settings.temporary.iter().flat_map(|change| &change.edits);
    match temporary.find(|edit| lists.iter().any(|list| list.overlaps(edit))) {
        Some(edit) => Err(invalid(
            &edit.keys.join("."),
            "has a temporary value; wait for its expiry, or set the whole list",
        )),
        None => Ok(()),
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
