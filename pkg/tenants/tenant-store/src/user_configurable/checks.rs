//! The checks of a tenant's change that depend on more than its document.

use std::sync::Arc;

use model::TenantId;
use overrides::{ChangedSetting, UserDocument, UserOverridesError};
use settings::Problems;
use tenant_config::validate_tenant::label_conflicts;

use super::UserOverrides;

impl UserOverrides {
    /// Rejects the first change of a tenant if too many tenants have settings already. Concurrent
    /// first changes may exceed the limit slightly.
    pub(super) fn check_tenant_limit(&self) -> Result<(), UserOverridesError> {
        let limit = self.0.max_tenants;
        match limit > 0 && self.0.follower.tenants() >= limit {
            true => Err(UserOverridesError::TooManyTenants { limit }),
            false => Ok(()),
        }
    }

    /// Rejects names of forwarders that are not configured.
    pub(super) fn check_forwarders(&self, new: &UserDocument) -> Result<(), UserOverridesError> {
        let mut problems = Problems::new();
        problems.extend(self.0.overrides.unknown_forwarders(&new.forwarders()));
        problems.or(()).map_err(UserOverridesError::Invalid)
    }

    /// Rejects settings that would take a label of the operator. A conflict that exists already blocks no other change.
    pub(super) fn check_labels(
        &self,
        tenant: &TenantId,
        new: &UserDocument,
    ) -> Result<(), UserOverridesError> {
        let overrides = &self.0.overrides;
        let layer = new.layer();
        // In a stopped job, a valid expression has a problem, too.
        scheduler::checkpoint()?;
        let layer = layer.map_err(UserOverridesError::Invalid)?;
        let after = overrides.with_own_layer(tenant, Some(Arc::new(layer)));
        let known = label_conflicts(&overrides.for_tenant(tenant));
        let found = label_conflicts(after.for_tenant(tenant)).into_iter();
        let mut problems = Problems::new();
        problems.extend(found.filter(|problem| known.iter().all(|it| it.path != problem.path)));
        problems.or(()).map_err(UserOverridesError::Invalid)
    }

    /// Rejects changed settings that the runtime file also sets. Processors of both are combined,
    /// so they never conflict.
    pub(super) fn check_conflicts(
        &self,
        tenant: &TenantId,
        changes: &[ChangedSetting],
    ) -> Result<(), UserOverridesError> {
        let conflicts = |change: &&ChangedSetting| {
            let keys: Vec<&str> = change.keys.iter().map(String::as_str).collect();
            change.after.is_some()
                && change.path != "metrics_generator.processors"
                && self.0.overrides.runtime_file_sets(tenant, &keys)
        };
        let conflicting = changes.iter().filter(conflicts);
        let conflicting: Vec<_> = conflicting.map(|change| change.path.clone()).collect();
        match conflicting.is_empty() {
            true => Ok(()),
            false => Err(UserOverridesError::Conflicting(conflicting)),
        }
    }
}
