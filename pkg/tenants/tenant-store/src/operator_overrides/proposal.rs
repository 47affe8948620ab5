//! Turns a request of the operator into the next version of a layer, and validates it.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use api::overrides::{ChangeRequest, ChangeResponse, ChangedLayer, RollbackRequest, SettingChange};
use document_store::MAX_DOCUMENT_BYTES;
use model::TenantId;
use overrides::key_paths::visit_leaves;
use overrides::user_document::document_limits::check_lengths;
use overrides::user_document::{canonical, check_size, comparable};
use overrides::{
    ChangedSetting, LayerName, Overrides, SettingWarning, Snapshot, UserDocument,
    UserOverridesError,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use settings::{Problem, duration};
use tenant_config::TenantConfig;

use super::list_edits::ListEdits;
use super::{DryRun, OperatorChange, in_force, plans};
use crate::attribution::Action;
use crate::error::invalid;
use crate::record::timed_settings::{Edit, TimedSettings};
use crate::record::{Entry, Record, difference, json_length, rfc3339};

/// Maximum number of a tenant's changes that wait for their expiry.
const MAX_TEMPORARY_CHANGES: usize = 16;

/// Maximum duration of a temporary change.
const MAX_EXPIRY: Duration = Duration::from_secs(366 * 24 * 3_600);

/// The blocks whose values are all text.
const TEXT_BLOCKS: [&str; 3] = ["external_labels", "headers", "remote_write_headers"];

/// The settings that a layer would have after a change. Nodes send them to each other for a preview.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProposedLayer {
    layer: ChangedLayer,
    settings: Map<String, Value>,
    /// The plan, if these are its settings and not those of the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    plan: Option<String>,
}

/// A valid change that is not stored yet.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) entry: Entry,
    pub(super) response: ChangeResponse,
    /// Whether the entry changes the settings, has a label that the history lacks, or is forced.
    pub(super) is_needed: bool,
}

impl ProposedLayer {
    pub(super) fn of(key: &TenantId, entry: &Entry) -> Self {
        Self {
            plan: key.plan_name().map(str::to_owned),
            layer: entry.layer,
            settings: entry.settings.merged(),
        }
    }

    /// Returns the settings that would be in force, with all layers. The caller must be a job.
    ///
    /// # Errors
    ///
    /// If the settings are invalid.
    pub fn config(
        &self,
        overrides: &Overrides,
        tenant: &TenantId,
    ) -> Result<Arc<TenantConfig>, UserOverridesError> {
        if let Some(plan) = &self.plan {
            let document = Value::from(self.settings.clone());
            check_size(&document).map_err(UserOverridesError::Invalid)?;
            return Ok(overrides.with_plan_document(tenant, plan, document));
        }
        Ok(Arc::clone(
            self.state(overrides, tenant)?.for_tenant(tenant),
        ))
    }

    pub(super) fn state(
        &self,
        overrides: &Overrides,
        tenant: &TenantId,
    ) -> Result<Snapshot, UserOverridesError> {
        let document = Value::from(self.settings.clone());
        check_size(&document).map_err(UserOverridesError::Invalid)?;
        if self.layer == ChangedLayer::Api {
            let (_, layer) =
                UserDocument::empty().patched_with_layer(document.to_string().as_bytes())?;
            return Ok(overrides.with_own_layer(tenant, Some(Arc::new(layer))));
        }
        let checked = overrides.with_operator_document(tenant, &document);
        // In a stopped job, a valid expression has a problem, too.
        scheduler::checkpoint()?;
        checked.map_err(UserOverridesError::Invalid)
    }
}

impl DryRun {
    /// Describes a tenant's change of its own settings, without warnings about the operator's. The caller must be a job.
    ///
    /// # Errors
    ///
    /// If the settings are invalid.
    pub fn of_own_settings(
        overrides: &Overrides,
        tenant: &TenantId,
        document: &UserDocument,
        changes: Vec<ChangedSetting>,
    ) -> Result<Self, UserOverridesError> {
        let layer = ProposedLayer {
            layer: ChangedLayer::Api,
            plan: None,
            settings: document.as_json().as_object().cloned().unwrap_or_default(),
        };
        let state = layer.state(overrides, tenant)?;
        let mut warnings = state.setting_warnings(Some(tenant));
        warnings.retain(|warning| warning.layer == LayerName::Api);
        let changes = changes.into_iter().map(|it| SettingChange {
            path: it.path,
            before: it.before,
            after: it.after,
        });
        let changes = Vec::from_iter(changes);
        let response = ChangeResponse {
            tenant: tenant.to_string(),
            layer: ChangedLayer::Api,
            in_force: in_force::difference(overrides, &state, tenant, ChangedLayer::Api, &changes)?,
            changes,
            warnings: warnings.iter().map(ToString::to_string).collect(),
            ..ChangeResponse::default()
        };
        Ok(Self {
            response,
            layer,
            config: Arc::clone(state.for_tenant(tenant)),
        })
    }
}

impl Proposal {
    /// Applies a change to the current version of its layer.
    pub(super) fn new(
        overrides: &Overrides,
        tenant: &TenantId,
        record: &Record,
        change: &OperatorChange,
        now_ms: i64,
    ) -> Result<Self, UserOverridesError> {
        let (mut warnings, mut response) = (Vec::new(), ChangeResponse::default());
        let name = change.name()?;
        let named = name.as_deref().and_then(|name| record.named(name));
        let mut has_new_label = name.is_some() && named.is_none();
        let mut list_edits = None;
        let mut entry = match change {
            OperatorChange::Patch(request)
            | OperatorChange::Replace(request)
            | OperatorChange::CreatePlan(request)
            | OperatorChange::DeletePlan(request) => {
                let is_replacement = !matches!(change, OperatorChange::Patch(_));
                if is_replacement && !(request.add.is_empty() && request.remove.is_empty()) {
                    return Err(invalid(
                        "add",
                        "PUT takes neither add nor remove; use PATCH",
                    ));
                }
                let mut edits = edits_of(&request.settings)?;
                let earlier = named.filter(|_| !request.extends);
                let is_repeated = earlier.is_some();
                edits.extend(plans::existence(
                    overrides,
                    tenant,
                    record,
                    change,
                    request,
                    is_repeated,
                )?);
                let base = earlier.map_or(&record.settings, |it| &it.settings);
                let items = [
                    (edits_of(&request.remove)?, false),
                    (edits_of(&request.add)?, true),
                ];
                let lists = ListEdits::new(overrides, tenant, base, &edits, items);
                edits.extend(lists.resolve(&mut warnings)?);
                warnings.extend(ineffective_edits(record, &edits));
                if is_replacement {
                    edits.push(Edit::removal(Vec::new()));
                } else {
                    warnings.extend(empty_blocks(request));
                }
                let expires_ms = expiry(request, now_ms)?;
                if let Some(earlier) = earlier {
                    check_repetition(earlier, edits, expires_ms)?;
                    // A rollout or a pipeline that runs again must not overrule a rollback.
                    let warning = "A rollback has taken this change back, so nothing is stored. To apply it again, give it another name.";
                    let warning = record.is_rolled_back(earlier).then(|| warning.to_owned());
                    return Ok(Self::unchanged(tenant, record, Vec::from_iter(warning)));
                }
                lists.reject_temporary()?;
                list_edits = Some(lists);
                let mut settings = record.settings.clone();
                settings.edit(edits, record.last_version.saturating_add(1), expires_ms);
                Entry {
                    time_ms: now_ms,
                    expires_ms,
                    settings,
                    ..Entry::default()
                }
            }
            OperatorChange::Rollback(request) => rollback(record, request, now_ms, &mut warnings)?,
            OperatorChange::Undo(_) => {
                let Some(undone) = name.and_then(|name| record.undo(&name, now_ms)) else {
                    let warning = "The history lacks its oldest changes. If this change was among them, set its old values yourself.";
                    warnings.extend(record.is_trimmed().then(|| warning.to_owned()));
                    return Ok(Self::unchanged(tenant, record, warnings));
                };
                let warning = "The history lacks its oldest changes. If some of them had this name too, they are not undone; set their old values yourself.";
                warnings.extend(undone.may_lack_parts.then(|| warning.to_owned()));
                has_new_label = named.is_some();
                (response.of_version, response.conflicts) =
                    (Some(undone.version), undone.conflicts);
                Entry {
                    time_ms: now_ms,
                    settings: undone.settings,
                    ..Entry::default()
                }
            }
        };
        plans::complete_entry(overrides, tenant, &mut entry)?;
        let current = record.current(entry.layer);
        let is_needed = has_new_label || entry.settings != current;
        let changes = difference(&current, &entry.settings);
        let state = validate(overrides, tenant, entry.clone(), current)?;
        warnings.extend(setting_warnings(overrides, tenant, entry.layer, &state));
        warnings.extend(list_edits.and_then(|it| it.remaining_processors(&state)));
        warnings.extend(ineffective_plan(overrides, tenant, &entry, &changes));
        let response = ChangeResponse {
            tenant: tenant.to_string(),
            layer: entry.layer,
            version: record.version(entry.layer),
            changes,
            expires_at: entry.expires_ms.map(rfc3339),
            warnings,
            ..response
        };
        Ok(Self {
            entry,
            response,
            is_needed,
        })
    }

    fn unchanged(tenant: &TenantId, record: &Record, warnings: Vec<String>) -> Self {
        Self {
            entry: Entry {
                settings: record.settings.clone(),
                ..Entry::default()
            },
            response: ChangeResponse {
                tenant: tenant.to_string(),
                version: record.version(ChangedLayer::Operator),
                warnings,
                ..ChangeResponse::default()
            },
            is_needed: false,
        }
    }
}

/// Rejects a request that has the name of an earlier change, but asks for something else.
fn check_repetition(
    earlier: &Entry,
    edits: Vec<Edit>,
    expires_ms: Option<i64>,
) -> Result<(), UserOverridesError> {
    let mut repeated = earlier.settings.clone();
    repeated.edit(edits, earlier.version, earlier.expires_ms);
    let [repeated, stored] =
        [&repeated, &earlier.settings].map(|it| comparable(&it.merged().into()));
    let is_same = repeated == stored && expires_ms.is_some() == earlier.expires_ms.is_some();
    is_same
        .then_some(())
        .ok_or(UserOverridesError::NameInUse(earlier.version))
}

fn edits_of(settings: &Map<String, Value>) -> Result<Vec<Edit>, UserOverridesError> {
    let patch = Value::from(settings.clone());
    check_size(&patch).map_err(UserOverridesError::Invalid)?;
    // Certificates of destinations and queries are longer than the texts that tenants may set.
    let mut short_texts = patch.clone();
    for long in [
        "/metrics_generator/remote_write",
        "/metrics_generator/processor/queries",
    ] {
        short_texts
            .pointer_mut(long)
            .filter(|list| list.is_array())
            .map(Value::take);
    }
    check_lengths(&short_texts, "").map_err(UserOverridesError::Invalid)?;
    reject_fractions_as_text(&patch, "", false)?;
    Ok(Edit::all_of(&canonical(&patch).to_json()))
}

/// Rejects a label or header such as `1.10` or `12e3` without quotes. As a number, it has lost its spelling.
fn reject_fractions_as_text(
    value: &Value,
    path: &str,
    is_text: bool,
) -> Result<(), UserOverridesError> {
    match value {
        Value::Number(number) if is_text && number.is_f64() => Err(invalid(
            path.trim_start_matches('.'),
            "is text, but was read as a number; put it in double quotes",
        )),
        Value::Array(items) => items.iter().enumerate().try_for_each(|(index, item)| {
            reject_fractions_as_text(item, &format!("{path}[{index}]"), is_text)
        }),
        Value::Object(entries) => entries.iter().try_for_each(|(key, value)| {
            let is_text = is_text || TEXT_BLOCKS.contains(&key.as_str());
            reject_fractions_as_text(value, &format!("{path}.{key}"), is_text)
        }),
        _ => Ok(()),
    }
}

/// Returns the time at which a change expires.
fn expiry(request: &ChangeRequest, now_ms: i64) -> Result<Option<i64>, UserOverridesError> {
    let Some(text) = &request.expires_in else {
        return Ok(None);
    };
    let lifetime =
        duration::parse(text.trim()).map_err(|error| invalid("expires_in", error.to_string()))?;
    if !(Duration::from_secs(1)..=MAX_EXPIRY).contains(&lifetime) {
        return Err(invalid("expires_in", "must be from 1s to 366 days"));
    }
    Ok(Some(now_ms.saturating_add(
        i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX),
    )))
}

fn rollback(
    record: &Record,
    request: &RollbackRequest,
    now_ms: i64,
    warnings: &mut Vec<String>,
) -> Result<Entry, UserOverridesError> {
    let layer = request
        .layer
        .or_else(|| record.layer_of(request.version?))
        .unwrap_or_default();
    let version = request
        .version
        .map_or_else(|| record.before_last_change(layer), Ok)?;
    let mut settings = record.settings_at(layer, version)?;
    while let Some(expired) = settings.pop_expired(now_ms) {
        warnings.push(format!(
            "The change of version {} has expired, and does not come back.",
            expired.version
        ));
    }
    Ok(Entry {
        time_ms: now_ms,
        layer,
        action: Action::Rollback(version),
        settings,
        ..Entry::default()
    })
}

/// Checks the new settings, and those that remain after each expiry. Returns the state right after the change.
/// `unchanged` has the layer without the change.
pub(super) fn validate(
    overrides: &Overrides,
    tenant: &TenantId,
    mut entry: Entry,
    mut unchanged: TimedSettings,
) -> Result<Snapshot, UserOverridesError> {
    let (length, limit) = (json_length(&entry.settings), MAX_DOCUMENT_BYTES);
    if length > limit {
        return Err(UserOverridesError::TooLong { length, limit });
    }
    if entry.settings.temporary.len() > MAX_TEMPORARY_CHANGES {
        let message = format!(
            "{MAX_TEMPORARY_CHANGES} changes of this tenant wait for their expiry, which is the maximum; unset one"
        );
        return Err(invalid("expires_in", message));
    }
    let check = |entry: &Entry, unchanged: &TimedSettings| {
        let state = ProposedLayer::of(tenant, entry).state(overrides, tenant)?;
        if entry.layer == ChangedLayer::Operator {
            let unchanged = || overrides.with_stored_document(tenant, unchanged.merged().into());
            let checked = state.check_inherited_headers(tenant, unchanged);
            checked.map_err(UserOverridesError::Invalid)?;
        }
        Ok::<_, UserOverridesError>(state)
    };
    let state = check(&entry, &unchanged)?;
    // The expiries that the change replaces count too: it must not prolong what would have ended with one.
    let temporary = entry.settings.temporary.iter().chain(&unchanged.temporary);
    for expires_ms in BTreeSet::from_iter(temporary.map(|change| change.expires_ms)) {
        entry.settings.expire(expires_ms);
        unchanged.expire(expires_ms);
        let mut checked = check(&entry, &unchanged);
        if let Err(UserOverridesError::Invalid(problems)) = &mut checked {
            let time = rfc3339(expires_ms);
            problems.push(Problem::new(
                "",
                format!("this would be so from {time}, when a temporary change expires"),
            ));
        }
        checked?;
    }
    Ok(state)
}

/// Returns the warnings about the changed layer, and those about other layers that the change brings.
fn setting_warnings(
    overrides: &Overrides,
    tenant: &TenantId,
    layer: ChangedLayer,
    state: &Snapshot,
) -> Vec<String> {
    let layer = match layer {
        ChangedLayer::Operator if tenant.plan_name().is_some() => LayerName::StoredPlan,
        ChangedLayer::Operator => LayerName::Operator,
        ChangedLayer::Api => LayerName::Api,
    };
    let known = overrides.warnings(Some(tenant));
    let known = HashSet::<_>::from_iter(known.iter().map(SettingWarning::identity));
    let mut found = state.setting_warnings(Some(tenant));
    found.retain(|warning| warning.layer == layer || !known.contains(&warning.identity()));
    found.iter().map(ToString::to_string).collect()
}

/// Returns a sentence for each edit that would not change the settings in force.
fn ineffective_edits(record: &Record, edits: &[Edit]) -> Vec<String> {
    let [operators, tenants] = [ChangedLayer::Operator, ChangedLayer::Api]
        .map(|layer| Edit::all_of(&record.current(layer).merged().into()));
    let warning = |edit: &Edit| {
        let is_in = |settings: &[Edit]| settings.iter().any(|setting| setting.overlaps(edit));
        let path = edit.keys.join(".");
        if edit.value.is_null() {
            return (!is_in(&operators)).then(|| {
                format!("{path} is not set through this API, so there is nothing to unset.")
            });
        }
        // The processors of both layers are combined.
        (is_in(&tenants) && path != "metrics_generator.processors")
            .then(|| format!("The tenant has set {path} itself, and its value takes precedence."))
    };
    edits.iter().filter_map(warning).collect()
}

/// Returns a sentence for each `{}` in a patch. It looks like a way to clear a block, but is none.
fn empty_blocks(request: &ChangeRequest) -> Vec<String> {
    let (patch, mut warnings) = (Value::from(request.settings.clone()), Vec::new());
    visit_leaves(&patch, &mut Vec::new(), &mut |keys, value| {
        if value.is_object() && !keys.is_empty() {
            let path = keys.join(".");
            warnings.push(format!(
                "{path} is empty, which changes nothing. To remove its keys, unset it."
            ));
        }
    });
    warnings
}

/// Returns a sentence if earlier settings override parts of a newly selected plan.
fn ineffective_plan(
    overrides: &Overrides,
    tenant: &TenantId,
    entry: &Entry,
    changes: &[SettingChange],
) -> Option<String> {
    let new_value = |path: &str| {
        changes
            .iter()
            .find(|change| change.path == path)?
            .after
            .as_ref()
    };
    let plan = new_value("plan")
        .filter(|_| tenant.plan_name().is_none())?
        .as_str()?;
    let mut paths = overrides.overridden_in_plan(tenant, plan, &entry.settings.merged().into());
    paths.retain(|path| new_value(path).is_none());
    (!paths.is_empty()).then(|| {
        format!(
            "The tenant does not get {} of the plan {plan}: an earlier change or its entry in the runtime file takes precedence.",
            paths.join(", ")
        )
    })
}
