//! Debug lines that say which settings have changed for which tenant.

use std::collections::{BTreeMap, BTreeSet};

use model::TenantId;
use serde_json::Value;

use crate::key_paths::visit_leaves;
use crate::snapshot::Snapshot;

/// Logs the differences between two snapshots. Compares nothing unless the lines are wanted.
pub(super) fn log_changes(before: &Snapshot, after: &Snapshot) {
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }
    if before.default != after.default {
        let changes = changes(before, after, None);
        tracing::debug!(changes, "the default settings have changed");
    }
    for tenant in after.tenants.changed(&before.tenants) {
        if before.for_tenant(tenant) != after.for_tenant(tenant) {
            let changes = changes(before, after, Some(tenant));
            tracing::debug!(%tenant, changes, "the settings of a tenant have changed");
        }
    }
}

/// Lists the settings that differ. Only numbers and switches have their values, because a text may be a secret.
fn changes(before: &Snapshot, after: &Snapshot, tenant: Option<&TenantId>) -> String {
    let leaves = |snapshot: &Snapshot| {
        let mut leaves = BTreeMap::new();
        let document = snapshot.document(tenant).unwrap_or_default();
        visit_leaves(&document, &mut Vec::new(), &mut |keys, value| {
            leaves.insert(keys.join("."), value.clone());
        });
        leaves
    };
    let (old, new) = (leaves(before), leaves(after));
    let paths = BTreeSet::from_iter(old.keys().chain(new.keys())).into_iter();
    let changed = paths.filter_map(|path| match (old.get(path), new.get(path)) {
        (old, new) if old == new => None,
        (
            Some(old @ (Value::Number(_) | Value::Bool(_))),
            Some(new @ (Value::Number(_) | Value::Bool(_))),
        ) => Some(format!("{path} from {old} to {new}")),
        _ => Some(path.clone()),
    });
    let changed = Vec::from_iter(changed).join(", ");
    // The documents hide secrets.
    if changed.is_empty() {
        "a secret".to_owned()
    } else {
        changed
    }
}
