//! Reads the settings of tenants as a starting process would, for checks and tools.

use std::sync::Arc;

use api::tenants::EffectiveSetting;
use model::TenantId;
use serde_json::{Map, Value};
use settings::{Problem, Problems};
use tenant_config::TenantConfig;
use tenant_config::overrides_document::{OverridesDocument, to_public_json};

use crate::current_overrides::Overrides;
use crate::layer_sources::OverridesSources;
use crate::metrics::OverridesMetrics;
use crate::snapshot::Snapshot;
use crate::user_document::{UserDocument, canonical};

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

/// Returns the settings that a running node lists for a tenant, to explain spans. The list has no secrets, so the
/// result cannot reach a destination.
///
/// # Errors
///
/// The settings that this version does not know.
pub fn config_in_force(listed: &[EffectiveSetting]) -> Result<TenantConfig, Problems> {
    let layout = to_public_json(&OverridesDocument::default())?;
    let mut document = Map::new();
    for setting in listed {
        let value = serde_json::from_str(&setting.value)
            .map_err(|error| Problem::new(&setting.path, error.to_string()))?;
        insert(&mut document, &layout, &setting.path, value);
    }
    Ok(settings::decode::<OverridesDocument>(&canonical(&document.into()))?.into())
}

/// Inserts a value at a dotted path. Only the blocks of `layout` split it, because the key of a map can have dots.
fn insert(block: &mut Map<String, Value>, layout: &Value, path: &str, value: Value) {
    if let Some((key, below)) = path.split_once('.')
        && let Some(layout) = layout.get(key)
        && let Value::Object(inner) = block.entry(key).or_insert_with(|| Map::new().into())
    {
        insert(inner, layout, below, value);
    } else {
        block.insert(path.to_owned(), value);
    }
}
