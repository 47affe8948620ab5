//! Reads the settings of tenants as a starting process would, for checks and tools.

use std::sync::Arc;

use model::TenantId;
use settings::Problems;
use tenant_config::TenantConfig;

use crate::current_overrides::Overrides;
use crate::layer_sources::OverridesSources;
use crate::metrics::OverridesMetrics;
use crate::snapshot::Snapshot;
use crate::user_document::UserDocument;

/// The settings of all tenants, as a starting process would read them.
#[derive(Debug)]
pub struct InspectedOverrides {
    /// The valid settings.
    pub overrides: Overrides,
    /// Warnings about settings without effect, for the log.
    pub warnings: Vec<String>,
    /// Problems of single entries in the runtime file.
    pub entry_problems: Problems,
}

/// Merges the layers with the current runtime file.
///
/// # Errors
///
/// All problems of the file as a whole and of the settings for all tenants.
pub fn inspect(sources: &OverridesSources) -> Result<InspectedOverrides, Problems> {
    inspect_text(sources, sources.read()?.as_deref())
}

/// Checks a new text for the runtime file, together with the other layers. Returns warnings.
/// `None` means that there is no runtime file.
///
/// # Errors
///
/// All problems of the text, including those of single entries.
pub fn check_runtime_file(
    sources: &OverridesSources,
    text: Option<&str>,
) -> Result<Vec<String>, Problems> {
    let inspected = inspect_text(sources, text)?;
    inspected.entry_problems.or(inspected.warnings)
}

fn inspect_text(
    sources: &OverridesSources,
    text: Option<&str>,
) -> Result<InspectedOverrides, Problems> {
    let snapshot = Snapshot::from_text(sources, text, None)?;
    let rules = sources.operator_rules();
    let warnings = snapshot.warnings.iter().cloned();
    Ok(InspectedOverrides {
        warnings: warnings.chain(rules.secrets.warnings()).collect(),
        entry_problems: snapshot.rejections.entry_problems(),
        overrides: Overrides::new(snapshot, rules, OverridesMetrics::default()),
    })
}

/// Returns the settings of a tenant, by the current runtime file and by `own_settings`: what
/// the tenant set itself, as JSON from `/api/overrides`.
///
/// # Errors
///
/// All problems of the file, including those of single entries, and of the tenant's own
/// settings.
pub fn inspect_tenant(
    sources: &OverridesSources,
    tenant: &TenantId,
    own_settings: Option<&[u8]>,
) -> Result<Arc<TenantConfig>, Problems> {
    let mut snapshot = Snapshot::from_text(sources, sources.read()?.as_deref(), None)?;
    if let Some(own) = own_settings
        && let Some(document) = UserDocument::from_stored(own)?
    {
        let layer = Arc::new(document.layer()?);
        snapshot.set_api_layer(tenant, Some(layer));
    }
    let config = Arc::clone(snapshot.for_tenant(tenant));
    snapshot.rejections.entry_problems().or(config)
}
