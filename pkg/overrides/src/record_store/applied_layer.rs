//! The operator's settings in force on this node: ends temporary changes, and keeps a local copy for a start
//! during an outage of the store.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::overrides::ChangedLayer;
use lifecycle::durable_files;
use model::{Clock, TenantId};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use settings::Problems;
use telemetry::LogThrottle;

use crate::accounts::Account;
use crate::accounts::applied_accounts::Accounts;
use crate::accounts::watermarks::Watermark;
use crate::current_overrides::Overrides;
use crate::dependencies::StoredLayersDependencies;
use crate::follower::StoredLayer;
use crate::record::timed_settings::TimedSettings;
use crate::record::{FORMAT, parse};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::operator_overrides::applied_layer";

/// The name of the local copy in the data directory.
pub(crate) const COPY_FILE: &str = "operator-overrides.json";

/// Minimum interval between warnings that the copy cannot be written.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// The operator's settings of all tenants.
#[derive(Debug)]
pub(crate) struct AppliedLayer {
    pub(crate) clock: Clock,
    pub(crate) accounts: Arc<Accounts>,
    overrides: Overrides,
    storage: PathBuf,
    /// Locked while `overrides` is updated, so that an expiry cannot overwrite a newer document.
    tenants: Mutex<BTreeMap<TenantId, TimedSettings>>,
    is_saved: AtomicBool,
    save_failures: LogThrottle,
}

/// A record with only the times of its history.
#[derive(Debug, Default, PartialEq, Deserialize)]
pub(crate) struct AppliedRecord {
    settings: TimedSettings,
    account: Option<Account>,
    #[serde(default)]
    history: Vec<EntryTime>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct EntryTime {
    id: String,
    time_ms: i64,
    layer: ChangedLayer,
}

impl AppliedRecord {
    /// Returns the time of the last change by an operator, or 0. Expiries have no id, and need not be stored.
    fn changed_ms(&self) -> i64 {
        let changes = self
            .history
            .iter()
            .filter(|it| it.layer == ChangedLayer::Operator && !it.id.is_empty());
        changes.map(|it| it.time_ms).max().unwrap_or(0)
    }

    /// Returns `None` for the record that a deletion leaves.
    fn unless_empty(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

impl AppliedLayer {
    pub(crate) fn new(dependencies: StoredLayersDependencies<'_>) -> Self {
        Self {
            clock: dependencies.clock.clone(),
            accounts: Arc::default(),
            overrides: dependencies.overrides.clone(),
            storage: dependencies.storage.to_owned(),
            tenants: Mutex::default(),
            is_saved: AtomicBool::new(false),
            save_failures: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Applies the local copy and returns its tenants; `None` if there is no valid one. Blocks.
    pub(crate) fn restore(&self) -> Option<Vec<TenantId>> {
        #[derive(Deserialize)]
        struct LocalCopy {
            tenants: BTreeMap<String, TimedSettings>,
            #[serde(default)]
            accounts: BTreeMap<String, Account>,
            #[serde(default)]
            watermarks: BTreeMap<String, Watermark>,
        }
        let copy = parse::<LocalCopy>(&fs::read(self.storage.join(COPY_FILE)).ok()?);
        let copy = copy.inspect_err(|problems| {
            tracing::warn!(
                target: LOG_TARGET,
                file = COPY_FILE,
                problem = problems.summary(),
                "ignoring the copy of the operator's overrides"
            );
        });
        let copy = copy.ok()?;
        let mut records = BTreeMap::<TenantId, AppliedRecord>::new();
        for (id, settings) in copy.tenants {
            records
                .entry(TenantId::parse(&id).ok()?)
                .or_default()
                .settings = settings;
        }
        for (id, account) in copy.accounts {
            records
                .entry(TenantId::parse(&id).ok()?)
                .or_default()
                .account = Some(account);
        }
        let restored = records.keys().cloned().collect();
        self.apply(
            records
                .into_iter()
                .map(|(tenant, record)| (tenant, Some(record)))
                .collect(),
        );
        self.accounts.watermarks.lock().by_id = copy.watermarks;
        Some(restored)
    }

    /// Ends the changes that have expired. Blocks.
    pub(crate) fn expire(&self) {
        let now_ms = self.clock.corrected_millis();
        let mut tenants = self.tenants.lock();
        let mut documents = Vec::new();
        for (tenant, settings) in tenants.iter_mut() {
            if settings.expire(now_ms) {
                tracing::info!(target: LOG_TARGET, %tenant, "a temporary change of this tenant's overrides has expired");
                documents.push((tenant.clone(), Some(settings.merged().into())));
            }
        }
        if !documents.is_empty() {
            self.overrides.set_operator_documents(documents);
        }
    }

    /// Writes the local copy if the settings have changed, or the last write has failed. Blocks.
    pub(crate) fn save(&self) {
        // Set before the settings are read, so that a change during the write causes another one.
        if self.is_saved.swap(true, Ordering::SeqCst) {
            return;
        }
        let mut copy = {
            let tenants = self.tenants.lock();
            let by_id = tenants
                .iter()
                .map(|(tenant, settings)| (tenant.as_str(), settings));
            json!({"format": FORMAT, "tenants": BTreeMap::from_iter(by_id)})
        };
        let accounts = self.accounts.by_id();
        if !accounts.is_empty()
            && let Some(fields) = copy.as_object_mut()
        {
            fields.insert("accounts".to_owned(), json!(accounts));
        }
        let watermarks = self.accounts.watermarks.lock().by_id.clone();
        if !watermarks.is_empty()
            && let Some(fields) = copy.as_object_mut()
        {
            fields.insert("watermarks".to_owned(), json!(watermarks));
        }
        if let Err(error) =
            durable_files::replace(&self.storage, COPY_FILE, copy.to_string().as_bytes())
        {
            self.is_saved.store(false, Ordering::SeqCst);
            // An outdated copy would bring old limits and destinations back.
            let _ = durable_files::remove_file(&self.storage.join(COPY_FILE));
            if self.save_failures.admit().is_some() {
                tracing::warn!(
                    target: LOG_TARGET,
                    error = &error as &dyn Error,
                    "cannot copy the operator's overrides to storage.path; this node cannot start while their store is down"
                );
            }
        }
    }
}

impl StoredLayer for AppliedLayer {
    const NAME: &'static str = "the operator's overrides";

    type Document = AppliedRecord;

    fn parse(bytes: &[u8]) -> Result<Option<AppliedRecord>, Problems> {
        parse(bytes).map(AppliedRecord::unless_empty)
    }

    fn apply(&self, documents: Vec<(TenantId, Option<AppliedRecord>)>) {
        let now_ms = self.clock.corrected_millis();
        let mut tenants = self.tenants.lock();
        let mut merged = Vec::new();
        for (tenant, record) in documents {
            let changed_ms = record.as_ref().map(AppliedRecord::changed_ms);
            let AppliedRecord {
                mut settings,
                account,
                ..
            } = record.unwrap_or_default();
            let has_new_mark =
                self.accounts
                    .watermarks
                    .lock()
                    .observe(&tenant, changed_ms, account.is_some());
            let has_new_account = self.accounts.set(&tenant, account);
            let before = tenants.remove(&tenant);
            if settings != TimedSettings::default() {
                settings.expire(now_ms);
                tenants.insert(tenant.clone(), settings);
            }
            let now = tenants.get(&tenant);
            if has_new_mark || has_new_account || before.as_ref() != now {
                self.is_saved.store(false, Ordering::SeqCst);
            }
            merged.push((tenant, now.map(|settings| settings.merged().into())));
        }
        self.overrides.set_operator_documents(merged);
    }

    fn reject(&self, tenant: &TenantId, problems: &Problems) {
        let reason = format!("the stored record {}", problems.summary());
        self.overrides.reject_operator_document(tenant, reason);
    }

    fn disappear(&self, tenant: &TenantId) {
        self.accounts.watermarks.lock().disappear(tenant);
    }

    /// A deletion ends an account by an empty record. So a store without any record is not mounted, or was moved.
    fn outlasts_empty_store(&self, tenant: &TenantId) -> bool {
        self.accounts.has(tenant)
    }
}
