//! The current settings of all tenants, and the background thread that reloads the runtime file.

mod change_log;
mod digest;
mod operator_documents;
mod stored_plans;

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use lifecycle::{Shutdown, TaskGroup};
use model::TenantId;
use parking_lot::Mutex;
use serde_json::Value;
use settings::{Problem, Problems};
use tenant_config::overrides_document::to_public_json;
use tenant_config::{TenantConfig, shared_settings};

use crate::last_valid::LastValid;
use crate::layer::{self, Layer, unknown_forwarders};
use crate::layer_sources::OverridesSources;
use crate::layer_stack::{LayerName, sets};
use crate::metrics::OverridesMetrics;
use crate::named_secrets::NamedSecret;
use crate::operator_layer::OperatorRules;
use crate::reload_status::{RejectedSetting, Reload};
use crate::runtime_file::EMPTY_FILE;
use crate::snapshot::Snapshot;
use crate::snapshot::explanation::ExplainedSetting;
use crate::snapshot::setting_warnings::{SettingWarning, Warnings};

/// The current settings of all tenants. Clones share them and are cheap.
#[derive(Clone, Debug)]
pub struct Overrides(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    snapshot: ArcSwap<Snapshot>,
    /// Held while the snapshot is replaced, so that two writers do not undo each other's change. It has the
    /// warnings that the log has already.
    change: Mutex<Arc<Warnings>>,
    rules: ArcSwap<OperatorRules>,
    metrics: OverridesMetrics,
}

impl Overrides {
    /// Creates overrides that never change, with the same settings for every tenant.
    pub fn fixed(config: TenantConfig) -> Self {
        let snapshot = Snapshot {
            default: Arc::new(config),
            ..Snapshot::default()
        };
        Self::new(
            snapshot,
            OperatorRules::default(),
            OverridesMetrics::default(),
        )
    }

    /// Resolves the layers and starts to reload the runtime file, until shutdown. It is read again
    /// when it changes, and at least once per period.
    ///
    /// If the file becomes invalid later, its last valid state stays in force,
    /// `spanmill_overrides_reload_failed` is 1, and a warning names the line. The same applies to
    /// the entry of a single tenant, while the other entries are updated. A tenant whose entry was
    /// never valid has no entry.
    ///
    /// # Errors
    ///
    /// All problems of the runtime file as a whole and of the settings for all tenants. At the
    /// start these must be valid, unless an earlier process has saved its last valid settings.
    pub fn start(
        sources: OverridesSources,
        metrics: OverridesMetrics,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Result<Self, Problems> {
        let mut reloader = Reloader::new(sources, metrics)?;
        let overrides = reloader.overrides.clone();
        let has_secret_files = reloader.sources.secrets.values().any(NamedSecret::has_file)
            || reloader.sources.secrets_directory.is_some();
        if reloader.sources.runtime_file.is_some() || has_secret_files {
            let shutdown = shutdown.clone();
            tasks.spawn_thread("overrides-reload", move || {
                let wait = reloader.sources.period.min(CHECK_INTERVAL);
                while !shutdown.wait_blocking(wait) {
                    reloader.check_file(wait);
                }
            });
        }
        Ok(overrides)
    }

    /// Returns the settings of a tenant. It is the same `Arc` until they change.
    ///
    /// Does not allocate or lock.
    pub fn for_tenant(&self, tenant: &TenantId) -> Arc<TenantConfig> {
        Arc::clone(self.0.snapshot.load().for_tenant(tenant))
    }

    /// Returns the settings of tenants without an entry of their own.
    pub fn defaults(&self) -> Arc<TenantConfig> {
        Arc::clone(&self.0.snapshot.load().default)
    }

    /// Returns whether the destinations of a tenant's spans and samples are known. They are not if
    /// one of its layers has been invalid since the process started, and they were not saved.
    pub fn are_destinations_known(&self, tenant: &TenantId) -> bool {
        !self.0.snapshot.load().lacks_destinations(Some(tenant))
    }

    /// Returns whether `fits` is true for any tenant's settings, or for the defaults.
    pub fn any(&self, fits: impl FnMut(&TenantConfig) -> bool) -> bool {
        self.0.snapshot.load().configs().any(fits)
    }

    pub(crate) fn new(snapshot: Snapshot, rules: OperatorRules, metrics: OverridesMetrics) -> Self {
        Self(Arc::new(Shared {
            snapshot: ArcSwap::from_pointee(snapshot),
            change: Mutex::default(),
            rules: ArcSwap::from_pointee(rules),
            metrics,
        }))
    }

    /// Replaces the snapshot by a changed copy, and logs its new warnings.
    fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        let mut lock = self.0.change.lock();
        let mut snapshot = Snapshot::clone(&self.0.snapshot.load());
        change(&mut snapshot);
        snapshot.count_invalid_documents(&self.0.snapshot.load());
        let snapshot = Arc::new(snapshot);
        // Freeing the layers of a large file takes time, so it happens after the lock is released.
        let before = self.0.snapshot.swap(Arc::clone(&snapshot));
        self.0.metrics.update(&snapshot);
        let logged = std::mem::replace(&mut *lock, Arc::clone(&snapshot.found_warnings));
        drop(lock);
        if !Arc::ptr_eq(&logged, &snapshot.found_warnings) {
            snapshot.found_warnings.log_new(&logged);
        }
        change_log::log_changes(&before, &snapshot);
    }
}

/// Read access for status pages.
impl Overrides {
    /// Returns the tenants that have an entry in the runtime file or settings through the API,
    /// sorted.
    pub fn tenants(&self) -> Vec<TenantId> {
        let snapshot = self.0.snapshot.load();
        snapshot.layers.tenants().into_iter().cloned().collect()
    }

    /// Returns whether the runtime file has an entry for a tenant.
    pub fn has_file_entry(&self, tenant: &TenantId) -> bool {
        self.0.snapshot.load().layers.by_tenant.contains_key(tenant)
    }

    /// Returns whether [`Overrides::tenants`] has a tenant.
    pub fn has_tenant(&self, tenant: &TenantId) -> bool {
        let snapshot = self.0.snapshot.load();
        let layers = &snapshot.layers;
        layers.by_tenant.contains_key(tenant)
            || layers.by_operator.contains_key(tenant)
            || layers.by_api.contains_key(tenant)
    }

    /// Returns the settings of a tenant in the layout of the runtime file, without secrets. `None`
    /// returns the defaults. For [`Overrides::fixed`], returns the built-in defaults only.
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn document(&self, tenant: Option<&TenantId>) -> Result<Value, Problems> {
        self.0.snapshot.load().document(tenant)
    }

    /// Returns the defaults as they would be without the runtime file, like
    /// [`Overrides::document`].
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn document_without_runtime_file(&self) -> Result<Value, Problems> {
        let snapshot = self.0.snapshot.load();
        let layers = [&snapshot.layers.process, &snapshot.layers.defaults];
        let layers = layers.into_iter().flatten().map(AsRef::as_ref);
        to_public_json(&layer::document(layers)?)
    }

    /// Returns each setting of a tenant with the layer that it comes from.
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn explain(&self, tenant: &TenantId) -> Result<Vec<ExplainedSetting>, Problems> {
        self.0.snapshot.load().explain(tenant)
    }

    /// Returns the time and result of the last reload; `None` without a runtime file.
    pub fn last_reload(&self) -> Option<Reload> {
        self.0.snapshot.load().reload.clone()
    }

    /// Returns the problems of the runtime file and of stored documents that affect a
    /// tenant. `None` returns all.
    pub fn rejected(&self, tenant: Option<&TenantId>) -> Vec<RejectedSetting> {
        self.0.snapshot.load().rejected(tenant)
    }

    /// Returns the warnings about settings in force that affect a tenant. `None` returns all.
    pub fn warnings(&self, only: Option<&TenantId>) -> Vec<SettingWarning> {
        self.0.snapshot.load().setting_warnings(only)
    }
}

/// Updates by the API for tenants.
impl Overrides {
    /// Replaces the API layers of some tenants. `None` removes a tenant's layer.
    pub fn set_api_layers(&self, changes: Vec<(TenantId, Option<Arc<Layer>>)>) {
        if changes.is_empty() {
            return;
        }
        self.update(|snapshot| {
            for (tenant, layer) in changes {
                snapshot.set_api_layer(&tenant, layer);
            }
        });
    }

    /// Shows a tenant's own stored settings as rejected, until its layer is replaced.
    pub fn reject_own_document(&self, tenant: &TenantId, problems: &Problems) {
        let reason = format!(
            "the tenant's own settings are invalid: {:.1000}",
            problems.summary()
        );
        let problems = Arc::new(Problems::from(Problem::new("", reason)));
        self.update(|snapshot| _ = snapshot.own_problems.insert(tenant.clone(), problems));
    }

    /// Returns the state that a tenant would have with another layer of its own.
    pub fn with_own_layer(&self, tenant: &TenantId, layer: Option<Arc<Layer>>) -> Snapshot {
        let mut candidate = self.0.snapshot.load().of_tenant(tenant);
        candidate.set_api_layer(tenant, layer);
        candidate
    }

    /// Returns a problem for each forwarder name that is not configured.
    pub fn unknown_forwarders(&self, names: &[String]) -> Vec<Problem> {
        unknown_forwarders(names, &self.0.rules.load().forwarders).collect()
    }

    /// Returns whether the tenant's entry in the runtime file, or the operator's layer, sets a key, or the shared key
    /// that it would override.
    pub fn runtime_file_sets(&self, tenant: &TenantId, keys: &[&str]) -> bool {
        let snapshot = self.0.snapshot.load();
        let sets_shared = |layer| match *keys {
            [generator, block @ "processor", _, key] if shared_settings::KEYS.contains(&key) => {
                sets(layer, &[generator, block, key])
            }
            _ => false,
        };
        snapshot.layers.named(Some(tenant)).any(|(name, layer)| {
            matches!(name, LayerName::Tenant | LayerName::Operator)
                && (sets(layer, keys) || sets_shared(layer))
        })
    }
}

/// How often the runtime file's metadata is checked for a change. A file that is written in place
/// is read at the second check.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// Number of problems of entries in one line of the log. A removed plan affects all its tenants.
const LOGGED_PROBLEMS: usize = 100;

/// Reloads the runtime file and replaces the snapshot.
struct Reloader {
    overrides: Overrides,
    sources: OverridesSources,
    last_read: LastRead,
    /// The problems that were last logged for invalid entries, so that they are logged once.
    logged_problems: String,
    stamp: Option<FileStamp>,
    /// The file's metadata at the last check, if the file was still being written.
    unsettled: Option<FileStamp>,
    /// Time since the file was last read.
    since_read: Duration,
    /// The version of the settings in force, for the log.
    version: String,
    /// The settings in force if they could not be saved.
    unsaved: Option<LastValid>,
}

/// The result of the last read, so that the same content is not processed and the same problems are
/// not logged again.
enum LastRead {
    Valid(Option<String>),
    /// The problems that were logged.
    Invalid(String),
}

/// Metadata that changes when a file is replaced or written: inode, length and modification time.
#[derive(PartialEq)]
struct FileStamp {
    inode: u64,
    length: u64,
    modified: Option<SystemTime>,
}

impl Reloader {
    /// Reads the file for the first time.
    fn new(sources: OverridesSources, metrics: OverridesMetrics) -> Result<Self, Problems> {
        let rules = sources.operator_rules();
        for warning in rules.secrets.warnings() {
            tracing::warn!(warning, "cannot read a file of overrides.secrets");
        }
        let mut reloader = Self {
            overrides: Overrides::new(Snapshot::default(), rules, metrics),
            sources,
            last_read: LastRead::Valid(None),
            logged_problems: String::new(),
            stamp: None,
            unsettled: None,
            since_read: Duration::ZERO,
            version: String::new(),
            unsaved: None,
        };
        // Taken before the text is read, so that a change in between is noticed at the next check.
        reloader.stamp = reloader.stamp();
        let before = match LastValid::restore(&reloader.sources) {
            Some((saved, true)) => {
                // The start continues like a reload in the earlier process.
                reloader.version = LastValid::of(&saved, &reloader.sources).version();
                // Its warnings are not logged yet: the file may have been corrected since.
                reloader.overrides.0.snapshot.store(Arc::new(saved));
                reloader.reload();
                return Ok(reloader);
            }
            incomplete => incomplete.map(|(saved, _)| saved),
        };
        let text = reloader.sources.read()?;
        let snapshot = Snapshot::from_text(&reloader.sources, text.as_deref(), before.as_ref())?;
        reloader.last_read = LastRead::Valid(text);
        reloader.apply(snapshot);
        if reloader.sources.runtime_file.is_some() {
            tracing::info!(version = reloader.version, "overrides loaded");
        }
        Ok(reloader)
    }

    /// Reads the file if its metadata changed, or if it was not read for a period. `waited` is the
    /// time since the last check.
    fn check_file(&mut self, waited: Duration) {
        self.since_read += waited;
        let stamp = self.stamp();
        if stamp == self.stamp && self.since_read < self.sources.period {
            return;
        }
        if self.is_being_written(stamp.as_ref()) {
            self.unsettled = stamp;
            return;
        }
        self.stamp = stamp;
        self.since_read = Duration::ZERO;
        self.reload();
        self.overrides.reload_secrets(&self.sources);
        // The disk may have been full. The first failure is in the log.
        let _ = self.save();
    }

    /// Returns whether the file may still be being written: it is the same inode with new content,
    /// and the metadata differs from that of the last check.
    fn is_being_written(&self, stamp: Option<&FileStamp>) -> bool {
        let (Some(now), Some(before)) = (stamp, &self.stamp) else {
            return false;
        };
        let is_changing = now != before && now.inode == before.inode;
        // A file that changes at every check is read after two periods anyway.
        is_changing && self.unsettled.as_ref() != stamp && self.since_read < 2 * self.sources.period
    }

    fn stamp(&self) -> Option<FileStamp> {
        let metadata = std::fs::metadata(self.sources.runtime_file.as_ref()?).ok()?;
        Some(FileStamp {
            inode: metadata.ino(),
            length: metadata.len(),
            modified: metadata.modified().ok(),
        })
    }

    fn reload(&mut self) {
        let Some(path) = self.sources.runtime_file.clone() else {
            return;
        };
        let result = self.sources.read().and_then(|text| {
            if matches!(&self.last_read, LastRead::Valid(last_read) if last_read.is_some() && *last_read == text) {
                return Ok(None);
            }
            let before = self.overrides.0.snapshot.load();
            let is_empty = text.as_ref().is_some_and(|text| text.trim_start_matches('\u{feff}').trim().is_empty());
            let has_plans = before.rejections.selectable(&before.layers.plans).count() > 0;
            let has_entries = before.layers.all_tenants.is_some() || !before.layers.by_tenant.is_empty();
            // A file that is written in place is empty for a moment. That must not remove the settings of all tenants.
            if is_empty && (has_plans || has_entries) {
                return Err(Problem::new("", EMPTY_FILE).into());
            }
            let snapshot = Snapshot::from_text(&self.sources, text.as_deref(), Some(&before))?;
            Ok(Some((text, snapshot)))
        });
        match result {
            Ok(None) => {}
            Ok(Some((text, snapshot))) => {
                let tenants = snapshot.layers.by_tenant.len();
                self.apply(snapshot);
                self.last_read = LastRead::Valid(text);
                tracing::info!(file = %path.display(), tenants, version = self.version, "overrides reloaded");
            }
            Err(problems) => self.reject_file(problems, &path),
        }
    }

    /// Records and logs problems of the file as a whole, unless the last read had them, too.
    fn reject_file(&mut self, problems: Problems, path: &Path) {
        let summary = problems.summary();
        if matches!(&self.last_read, LastRead::Invalid(logged) if *logged == summary) {
            return;
        }
        self.overrides.update(|snapshot| {
            Arc::make_mut(&mut snapshot.rejections).file = problems;
            snapshot.reload = self.describe(snapshot);
        });
        tracing::warn!(
            file = %path.display(),
            problems = summary,
            version = self.version,
            "cannot use the overrides file; the last valid settings stay in force"
        );
        self.last_read = LastRead::Invalid(summary);
    }

    #[expect(clippy::disallowed_methods, reason = "the time is only shown")]
    fn describe(&self, snapshot: &Snapshot) -> Option<Reload> {
        Some(Reload {
            file: self.sources.runtime_file.as_ref()?.display().to_string(),
            time: SystemTime::now(),
            result: snapshot.rejections.result(),
            version: self.version.clone(),
        })
    }

    fn save(&mut self) -> std::io::Result<()> {
        if let (Some(unsaved), Some(directory)) = (&self.unsaved, &self.sources.data_dir) {
            unsaved.save(directory)?;
        }
        self.unsaved = None;
        Ok(())
    }

    fn apply(&mut self, mut snapshot: Snapshot) {
        if self.sources.runtime_file.is_some() {
            self.version = self
                .unsaved
                .insert(LastValid::of(&snapshot, &self.sources))
                .version();
        }
        if let Err(error) = self.save() {
            tracing::warn!(%error, "cannot save the last valid overrides in storage.path; a restart with invalid overrides cannot fall back to them");
        }
        snapshot.warnings.clear();
        for warning in std::mem::take(&mut snapshot.ignored) {
            tracing::warn!(warning, "part of the overrides is ignored");
        }
        let problems = snapshot.rejections.entry_problems();
        let problems = problems.iter().take(LOGGED_PROBLEMS).map(Problem::summary);
        let problems = Vec::from_iter(problems).join("; ");
        if !problems.is_empty() && problems != self.logged_problems {
            tracing::warn!(
                problems,
                version = self.version,
                "entries of the overrides file are invalid; the last valid entries of these tenants \
                 stay in force, if they ever had one"
            );
        }
        self.logged_problems = problems;
        snapshot.reload = self.describe(&snapshot);
        self.overrides.update(|now| {
            snapshot.take_stored_layers(now);
            snapshot.reuse_unchanged(now);
            *now = snapshot;
        });
    }
}

#[cfg(test)]
mod tests;
