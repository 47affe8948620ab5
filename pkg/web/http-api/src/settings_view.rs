//! The settings of tenants and their state, as an operator or as the tenant may see them.

use api::settings::{LastReload, RejectedEntry, SettingsStatus};
use api::tenants::EffectiveSetting;
use model::TenantId;
use overrides::{
    ExplainedSetting, LayerName, Overrides, RejectedSetting, ReloadResult, SettingWarning,
};
use ring::{MemberStatus, Ring};
use settings::Problems;

/// Maximum number of listed problems, and of listed warnings.
const MAX_LISTED: usize = 100;

/// Starts of the paths of settings that name the operator's destinations or nodes.
const OPERATORS_ONLY: [&str; 3] = [
    "forwarders",
    "metrics_generator.home_generator",
    "metrics_generator.remote_write",
];

/// The components that know the settings and their state.
#[derive(Clone, Debug)]
pub struct SettingsView {
    pub(crate) overrides: Overrides,
    ring: Option<Ring>,
}

impl SettingsView {
    /// Creates the view. `ring` is `None` outside a cluster.
    pub(crate) fn new(overrides: Overrides, ring: Option<Ring>) -> Self {
        Self { overrides, ring }
    }

    /// Returns the settings of a tenant. Only operators get files and destinations.
    pub(crate) fn explain(
        &self,
        tenant: &TenantId,
        is_operator: bool,
    ) -> Result<Vec<ExplainedSetting>, Problems> {
        let mut settings = self.overrides.explain(tenant)?;
        if !is_operator {
            settings.retain_mut(|setting| {
                setting.place = None;
                !is_for_operators(&setting.path) || setting.layer == LayerName::Api
            });
        }
        Ok(settings)
    }

    /// Returns the result of [`SettingsView::explain`] in the types of the API.
    pub(crate) fn settings(&self, tenant: &TenantId, is_operator: bool) -> Vec<EffectiveSetting> {
        let settings = self.explain(tenant, is_operator).unwrap_or_default();
        settings.into_iter().map(effective_setting).collect()
    }

    /// Returns the state of one tenant's settings, or of all.
    pub(crate) fn status(&self, tenant: Option<&TenantId>, is_operator: bool) -> SettingsStatus {
        let mut rejected = self.overrides.rejected(tenant);
        let mut reload = self.overrides.last_reload();
        if !is_operator && let Some(reload) = &mut reload {
            // Mistakes in the entries of other tenants are not this tenant's business.
            rejected
                .retain(|problem| problem.tenant.is_some() || problem.layer != LayerName::Tenant);
            reload.version.clear();
            if rejected.is_empty() {
                reload.result = ReloadResult::Applied;
            }
        }
        let listed = if is_operator { MAX_LISTED } else { 0 };
        let mut warnings = self.overrides.warnings(tenant);
        warnings.retain(|warning| {
            is_operator || (warning.layer == LayerName::Api && warning.tenant.as_ref() == tenant)
        });
        let ring = self.ring.as_ref().filter(|_| is_operator);
        SettingsStatus {
            plan: tenant.and_then(|tenant| self.overrides.plan_of(tenant)),
            last_reload: reload.map(|reload| LastReload {
                file: is_operator.then_some(reload.file),
                time: humantime::format_rfc3339_seconds(reload.time).to_string(),
                result: reload.result.to_string(),
                version: reload.version,
            }),
            rejected_count: rejected.len(),
            rejected: rejected
                .into_iter()
                .take(listed)
                .map(rejected_entry)
                .collect(),
            warning_count: warnings.len(),
            warnings: warnings.iter().take(MAX_LISTED).map(warning_text).collect(),
            differing_nodes: ring.map_or_else(Vec::new, |ring| differing_nodes(&ring.members())),
        }
    }
}

/// Returns whether only operators may see the values that they have given a setting.
pub(crate) fn is_for_operators(path: &str) -> bool {
    OPERATORS_ONLY.iter().any(|start| path.starts_with(start))
}

fn effective_setting(setting: ExplainedSetting) -> EffectiveSetting {
    EffectiveSetting {
        path: setting.path,
        value: setting.value.to_string(),
        layer: setting.layer.to_string(),
        place: setting.place,
        written: setting.written.map(|written| written.to_string()),
        plan: setting.plan,
        last_valid: setting.last_valid,
        follows: setting.follows,
    }
}

/// Formats a warning. One about stored settings has no place in a file, so it names the document.
fn warning_text(warning: &SettingWarning) -> String {
    match (warning.layer, &warning.tenant) {
        (LayerName::Operator, Some(tenant)) => {
            format!("operator's settings of {tenant}: {warning}")
        }
        (LayerName::Api, Some(tenant)) => format!("own settings of {tenant}: {warning}"),
        _ => warning.to_string(),
    }
}

fn rejected_entry(rejected: RejectedSetting) -> RejectedEntry {
    RejectedEntry {
        tenant: rejected.tenant.map(|tenant| tenant.to_string()),
        layer: rejected.layer.to_string(),
        path: rejected.path,
        place: rejected.place,
        reason: rejected.reason,
    }
}

/// Returns the members whose settings differ from those of this node. Roles have different
/// configurations, so members with another role are compared with the majority of that role.
fn differing_nodes(members: &[MemberStatus]) -> Vec<String> {
    let known = members
        .iter()
        .filter(|status| status.member.is_alive && status.settings_digest.is_some());
    let differs = |one: &&MemberStatus| {
        let peers = known
            .clone()
            .filter(|peer| peer.is_comparable_to(one.member.role, &one.member.version));
        let agrees = |peer: &&MemberStatus| peer.settings_digest == one.settings_digest;
        match peers.clone().find(|peer| peer.is_self) {
            Some(own) => !agrees(&own),
            None => 2 * peers.clone().filter(agrees).count() <= peers.count(),
        }
    };
    let differing = known.clone().filter(differs);
    differing
        .map(|status| status.member.id.to_string())
        .collect()
}
