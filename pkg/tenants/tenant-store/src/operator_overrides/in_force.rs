//! The difference that a change makes to a tenant's settings in force, which come from all layers.

use std::collections::{BTreeMap, BTreeSet};

use api::overrides::{ChangedLayer, SettingChange};
use model::TenantId;
use overrides::{ExplainedSetting, Overrides, Snapshot, UserOverridesError};

/// Returns the settings whose values differ in `next`, and those of `changes` in any case, sorted by path.
pub(super) fn difference(
    overrides: &Overrides,
    next: &Snapshot,
    tenant: &TenantId,
    layer: ChangedLayer,
    changes: &[SettingChange],
) -> Result<Vec<SettingChange>, UserOverridesError> {
    let now = overrides.explain_before(next, tenant, layer);
    let [now, next] = [now, next.explain(tenant)].map(|settings| {
        // An empty map is no setting, but the place of some.
        let settings = settings.map_err(UserOverridesError::Invalid)?.into_iter();
        let settings = settings.filter(|it| !it.value.is_object());
        Ok::<_, UserOverridesError>(BTreeMap::from_iter(
            settings.map(|it| (it.path.clone(), it)),
        ))
    });
    let (now, next) = (now?, next?);
    let shown = |it: &ExplainedSetting| it.written.as_ref().unwrap_or(&it.value).clone();
    let compare = |path: &String| {
        let (before, after) = (now.get(path), next.get(path));
        let differs = before.map(|it| &it.value) != after.map(|it| &it.value);
        (differs || changes.iter().any(|it| it.path == *path)).then(|| SettingChange {
            path: path.clone(),
            before: before.map(shown),
            after: after.map(shown),
        })
    };
    let paths = BTreeSet::from_iter(now.keys().chain(next.keys()));
    Ok(paths.into_iter().filter_map(compare).collect())
}
