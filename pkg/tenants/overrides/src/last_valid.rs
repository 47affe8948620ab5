//! The last known good version of the runtime file, saved for a start at which the file is invalid.
//!
//! It has the last valid version of each entry and plan. Destinations with secrets are left out by default.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use lifecycle::durable_files::Replacement;
use model::TenantId;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use settings::{Node, Place, Problems, Source};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::NOT_SECRET;
use crate::layer::{ALL_TENANTS, Layer, SavedEntry};
use crate::layer_sources::OverridesSources;
use crate::snapshot::Snapshot;

const FILE: &str = "last-valid-overrides.json";

/// The format with plans. Without any, format 1 is written, which the second 0.1.0 reads.
const FORMAT: u64 = 2;

/// The content of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct LastValid {
    format: u64,
    runtime_file: PathBuf,
    overrides: BTreeMap<String, Box<RawValue>>,
    /// The names of the entries whose destinations were not saved.
    unknown_destinations: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    plans: BTreeMap<String, SavedPlan>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedPlan {
    settings: Box<RawValue>,
    /// Whether its destinations were not saved.
    unknown_destinations: bool,
    /// Whether only an earlier runtime file had the plan.
    removed: bool,
}

impl LastValid {
    /// Returns the entries and plans that are in force.
    pub(crate) fn of(snapshot: &Snapshot, sources: &OverridesSources) -> Self {
        let (layers, unknown) = (&snapshot.layers, snapshot.unknown_destinations.iter());
        let mut saved = Self {
            format: if layers.plans.is_empty() { 1 } else { FORMAT },
            runtime_file: sources.runtime_file.clone().unwrap_or_default(),
            unknown_destinations: unknown.map(ToString::to_string).collect(),
            ..Self::default()
        };
        let shared = layers.all_tenants.iter().map(|layer| (ALL_TENANTS, layer));
        let own = layers.by_tenant.iter();
        for (name, layer) in shared.chain(own.map(|(tenant, layer)| (tenant.as_str(), layer))) {
            let entry = saved_entry(layer, sources);
            if entry.lacks_destinations {
                saved.unknown_destinations.push(name.to_owned());
            }
            saved.overrides.insert(name.to_owned(), entry.json.clone());
        }
        for (name, layer) in &layers.plans {
            let entry = saved_entry(layer, sources);
            let plan = SavedPlan {
                settings: entry.json.clone(),
                unknown_destinations: entry.lacks_destinations || layer.lacks_destinations,
                removed: snapshot.rejections.removed_plans.contains(name),
            };
            saved.plans.insert(name.clone(), plan);
        }
        saved
    }

    /// Returns a short hash of the entries and plans, which the log shows as `version`.
    pub(crate) fn version(&self) -> String {
        let mut bytes = serde_json::to_vec(&self.overrides).unwrap_or_default();
        for (name, plan) in self.plans.iter().filter(|(_, plan)| !plan.removed) {
            bytes.extend(name.bytes().chain(plan.settings.get().bytes()));
        }
        format!("{:08x}", xxh3_64(&bytes) >> 32)
    }

    /// Replaces the file if its content differs. Only its owner can read it.
    pub(crate) fn save(&self, directory: &Path) -> io::Result<()> {
        let (path, bytes) = (directory.join(FILE), serde_json::to_vec(self)?);
        if fs::read(&path).is_ok_and(|saved| saved == bytes) {
            return Ok(());
        }
        fs::create_dir_all(directory)?;
        // A distributor can share the directory with a generator.
        let unfinished = directory.join(format!(".tmp{:016x}", rand::random::<u64>()));
        Replacement::of(&path)
            .via(unfinished)
            .private()
            .write(&bytes)
    }

    /// Returns the saved settings, and whether they can replace the whole runtime file.
    pub(crate) fn restore(sources: &OverridesSources) -> Option<(Snapshot, bool)> {
        let path = sources.data_dir.as_ref()?.join(FILE);
        let restored = path.exists().then(|| Self::read(&path, sources))?;
        restored.unwrap_or_else(|error| {
            let file = path.display();
            tracing::warn!(%file, %error, "cannot use the saved overrides; they are ignored");
            None
        })
    }

    fn read(
        path: &Path,
        sources: &OverridesSources,
    ) -> Result<Option<(Snapshot, bool)>, Box<dyn Error>> {
        let saved: Self = serde_json::from_slice(&fs::read(path)?)?;
        if !(1..=FORMAT).contains(&saved.format) {
            return Err(format!("the format {} is unknown", saved.format).into());
        }
        if sources.runtime_file.as_ref() != Some(&saved.runtime_file) {
            return Ok(None);
        }
        let place = Place::start_of(&Source::new(path.display().to_string(), ""));
        let plans = saved
            .plans
            .iter()
            .map(|(name, plan)| (name, &plan.settings));
        let plans = serde_json::to_value(BTreeMap::from_iter(plans))?;
        let overrides = serde_json::to_value(&saved.overrides)?;
        let root = Node::from_json(&json!({"overrides": overrides, "plans": plans}), &place);
        let snapshot = Snapshot::resolve(sources, Some(&root), None)
            .and_then(|snapshot| saved.mark_missing_parts(&snapshot))
            .map_err(|problems| problems.summary())?;
        let is_complete = !snapshot.lacks_destinations(None)
            && saved
                .unknown_destinations
                .iter()
                .all(|name| name != ALL_TENANTS);
        Ok(Some((snapshot, is_complete)))
    }

    /// Returns the snapshot with the unknown destinations and the removed plans.
    fn mark_missing_parts(&self, resolved: &Snapshot) -> Result<Snapshot, Problems> {
        let mut snapshot = resolved.clone();
        let unknown = self.unknown_destinations.iter();
        let tenants = unknown.filter_map(|name| TenantId::parse(name).ok());
        snapshot.unknown_destinations.extend(tenants);
        let mut removed = BTreeSet::new();
        for (name, plan) in &self.plans {
            if let Some(layer) = snapshot.layers.plans.get_mut(name) {
                Arc::make_mut(layer).lacks_destinations = plan.unknown_destinations;
                removed.extend(plan.removed.then(|| name.clone()));
            }
        }
        Arc::make_mut(&mut snapshot.rejections).removed_plans = removed;
        snapshot.merge_changed(Some(resolved))?;
        Ok(snapshot)
    }
}

/// Removes the settings of destinations from an entry if they may contain secrets. Returns whether
/// any were removed.
fn remove_secrets(entry: &mut Value) -> bool {
    let Some(Value::Object(generator)) = entry.get_mut("metrics_generator") else {
        return false;
    };
    let before = generator.len();
    generator.retain(|key, value| !key.starts_with("remote_write") || is_public(key, value));
    generator.len() < before
}

/// Returns whether a setting of a destination certainly contains no secret.
fn is_public(key: &str, value: &Value) -> bool {
    match (key, value) {
        ("url", Value::String(url)) => !url.contains(['@', '?']),
        ("headers" | "remote_write_headers", Value::Object(headers)) => headers
            .keys()
            .all(|name| ["x-scope-orgid", "thanos-tenant"].contains(&&*name.to_ascii_lowercase())),
        _ if key != "remote_write" && !NOT_SECRET.contains(&key) => value.is_null(),
        (_, Value::Object(entries)) => entries.iter().all(|(key, value)| is_public(key, value)),
        (_, Value::Array(items)) => items.iter().all(|item| is_public(key, item)),
        _ => true,
    }
}

/// Returns a layer as it is saved.
fn saved_entry<'a>(layer: &'a Layer, sources: &OverridesSources) -> &'a SavedEntry {
    layer.saved.get_or_init(|| {
        let mut entry = layer.node().to_json();
        // An unquoted name such as 1.10 is a number in JSON.
        if let Some(plan) = entry.get_mut("plan") {
            *plan = layer.plan.clone().into();
        }
        SavedEntry {
            lacks_destinations: !sources.saves_secrets && remove_secrets(&mut entry),
            json: to_raw_value(&entry).unwrap_or_default(),
        }
    })
}
