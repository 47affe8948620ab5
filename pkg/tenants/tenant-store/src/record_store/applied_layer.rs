//! The operator's settings in force on this node: applies records, and ends temporary changes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use api::overrides::ChangedLayer;
use model::{Clock, TenantId};
use overrides::Overrides;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use settings::Problems;

use super::change_times::{ChangeTimes, Label, LabelUse, TenantTimes};
use crate::accounts::Account;
use crate::accounts::applied_accounts::Accounts;
use crate::accounts::watermarks::RecordTimes;
use crate::attribution::Action;
use crate::dependencies::StoredLayersDependencies;
use crate::follower::StoredLayer;
use crate::follower::local_copy::LostChanges;
use crate::record::named_change::label_of;
use crate::record::recent_entries::Rollbacks;
use crate::record::timed_settings::TimedSettings;
use crate::record::{FORMAT_WITH_ACCOUNT, parse};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::operator_overrides::applied_layer";

/// The name of the local copy in the data directory.
pub(crate) const COPY_FILE: &str = "operator-overrides.json";

/// Number of the operator's last changes that a copy names, so that nodes can order their copies without clocks.
/// A node also remembers this many named changes of each tenant.
const COPIED_CHANGES: usize = 8;

/// The operator's settings of all tenants.
#[derive(Debug)]
pub(crate) struct AppliedLayer {
    pub(crate) clock: Clock,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) change_times: ChangeTimes,
    overrides: Overrides,
    /// The settings that have temporary changes. Locked while `overrides` is updated, so that an expiry cannot
    /// overwrite a newer document.
    expiring: Mutex<BTreeMap<TenantId, TimedSettings>>,
}

/// A record with only the times of its history.
#[derive(Debug, Default, PartialEq, Deserialize)]
pub(crate) struct AppliedRecord {
    settings: TimedSettings,
    account: Option<Account>,
    deleted_plan: Option<Value>,
    #[serde(default)]
    history: Vec<EntryTime>,
}

/// A record in a copy. It keeps unknown fields of the settings and the account, because a later version will not fetch
/// the record again.
#[derive(Serialize, Deserialize)]
struct AbridgedRecord {
    format: u64,
    nonce: Option<u64>,
    settings: Box<RawValue>,
    account: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted_plan: Option<Box<RawValue>>,
    #[serde(default)]
    history: Vec<EntryTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct EntryTime {
    id: String,
    time_ms: i64,
    layer: ChangedLayer,
    /// Any value, because a later version can have more actions. Copies leave it out.
    #[serde(skip_serializing)]
    action: Value,
    /// Copies leave it out.
    #[serde(skip_serializing)]
    version: u64,
    /// Whether a rollback has taken this named change or undo back. Only copies store it, as they lack the actions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_rolled_back: bool,
}

impl EntryTime {
    /// Sets `is_rolled_back` in a history.
    fn mark_rolled_back(history: &mut [Self]) {
        let mut rollbacks = Rollbacks::default();
        let newest_first = history.iter_mut().rev();
        for entry in newest_first.filter(|it| it.layer == ChangedLayer::Operator) {
            let action = Action::deserialize(&entry.action).ok();
            let is_skipped = rollbacks.skip(entry.version, action);
            entry.is_rolled_back |= is_skipped && label_of(&entry.id).is_some();
        }
    }

    /// Returns whether both are the same entry. A later rollback does not make it another one.
    fn is_same(&self, other: &Self) -> bool {
        (&self.id, self.time_ms, self.layer) == (&other.id, other.time_ms, other.layer)
    }

    /// Returns the time of a change by an operator. Expiries have no id, and need not be stored.
    fn changed_ms(&self) -> Option<i64> {
        (self.layer == ChangedLayer::Operator && !self.id.is_empty()).then_some(self.time_ms)
    }

    /// Returns the time of a change without a name, in either layer.
    fn unnamed_ms(&self) -> Option<i64> {
        (!self.id.is_empty() && label_of(&self.id).is_none()).then_some(self.time_ms)
    }
}

impl AppliedRecord {
    fn times(&self) -> RecordTimes {
        let changes = self.history.iter().filter_map(EntryTime::changed_ms);
        let resumptions = self.history.iter().filter(|it| it.action == "resume");
        RecordTimes {
            changed_ms: changes.max().unwrap_or(0),
            resumed_ms: resumptions.map(|it| it.time_ms).max().unwrap_or(0),
        }
    }

    fn change_times(&self) -> TenantTimes {
        let label = |it: &EntryTime| {
            Some(LabelUse {
                label: Label::new(label_of(&it.id)?),
                time_ms: it.time_ms,
                is_rolled_back: it.is_rolled_back,
            })
        };
        let labels = self.history.iter().rev().filter_map(label);
        TenantTimes {
            unnamed_ms: self.history.iter().filter_map(EntryTime::unnamed_ms).max(),
            labels: labels.take(COPIED_CHANGES).collect(),
        }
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
            change_times: ChangeTimes::default(),
            overrides: dependencies.overrides.clone(),
            expiring: Mutex::default(),
        }
    }

    /// Returns the documents that tenants will have after each of their expiries.
    pub(crate) fn later_documents(&self) -> Vec<(TenantId, Value)> {
        let (expiring, mut documents) = (self.expiring.lock().clone(), Vec::new());
        for (tenant, mut settings) in expiring {
            while tenant.plan_name().is_none() && settings.pop_expired(i64::MAX).is_some() {
                documents.push((tenant.clone(), settings.merged().into()));
            }
        }
        documents
    }

    /// Ends the changes that have expired. Blocks.
    pub(crate) fn expire(&self) {
        let now_ms = self.clock.corrected_millis();
        let mut expiring = self.expiring.lock();
        let mut documents = Vec::new();
        for (tenant, settings) in expiring.iter_mut() {
            if settings.expire(now_ms) {
                tracing::info!(target: LOG_TARGET, %tenant, "a temporary change of this tenant's overrides has expired");
                documents.push((tenant.clone(), Some(settings.merged().into())));
            }
        }
        expiring.retain(|_, settings| !settings.temporary.is_empty());
        self.overrides.set_operator_documents(documents);
    }
}

impl StoredLayer for AppliedLayer {
    const NAME: &'static str = "the operator's overrides";

    type Document = AppliedRecord;

    fn parse(bytes: &[u8]) -> Result<Option<AppliedRecord>, Problems> {
        let mut record: AppliedRecord = parse(bytes)?;
        EntryTime::mark_rolled_back(&mut record.history);
        Ok(record.unless_empty())
    }

    fn abridge(bytes: &[u8]) -> String {
        let abridged = serde_json::from_slice(bytes).and_then(|mut record: AbridgedRecord| {
            let history = &mut record.history;
            EntryTime::mark_rolled_back(history);
            let last = |time: fn(&EntryTime) -> Option<i64>| {
                let with_time = history.iter().filter(|it| time(it).is_some());
                with_time.max_by_key(|it| time(it)).cloned()
            };
            let marks = [last(EntryTime::changed_ms), last(EntryTime::unnamed_ms)];
            let (mut changes, mut labels) = (0, 0);
            history.reverse();
            history.retain(|it| {
                let (is_change, has_label) =
                    (it.changed_ms().is_some(), label_of(&it.id).is_some());
                changes += usize::from(is_change);
                labels += usize::from(has_label);
                (is_change && changes <= COPIED_CHANGES) || (has_label && labels <= COPIED_CHANGES)
            });
            history.reverse();
            // They go to the front, because the last entry orders two copies.
            for mark in marks.into_iter().flatten() {
                if !history.contains(&mark) {
                    history.insert(0, mark);
                }
            }
            serde_json::to_string(&record)
        });
        abridged.unwrap_or_else(|_| String::from_utf8_lossy(bytes).into_owned())
    }

    // Version numbers would not do, because they start again after a deletion.
    fn compare(left: &str, right: &str) -> Ordering {
        let [left, right] = [left, right].map(|text| {
            let record = serde_json::from_str::<AbridgedRecord>(text);
            record.map(|it| it.history).unwrap_or_default()
        });
        let covers = |one: &[EntryTime], other: &[EntryTime]| {
            other
                .last()
                .is_some_and(|last| one.iter().any(|it| it.is_same(last)))
        };
        covers(&left, &right).cmp(&covers(&right, &left))
    }

    fn split_first_format(bytes: &[u8]) -> Result<Vec<(TenantId, String)>, Problems> {
        #[derive(Deserialize)]
        struct FirstFormat {
            tenants: BTreeMap<String, TimedSettings>,
            #[serde(default)]
            accounts: BTreeMap<String, Account>,
        }
        let FirstFormat {
            mut tenants,
            accounts,
        } = parse(bytes)?;
        for id in accounts.keys() {
            tenants.entry(id.clone()).or_default();
        }
        let records = tenants.into_iter().filter_map(|(id, settings)| {
            let (format, account) = (FORMAT_WITH_ACCOUNT, accounts.get(&id));
            let record = json!({"format": format, "settings": settings, "account": account});
            Some((TenantId::parse(&id).ok()?, record.to_string()))
        });
        Ok(records.collect())
    }

    fn apply(&self, documents: Vec<(TenantId, Option<AppliedRecord>)>) {
        let now_ms = self.clock.corrected_millis();
        let mut expiring = self.expiring.lock();
        let mut merged = Vec::new();
        for (tenant, record) in documents {
            let times = record.as_ref().map(AppliedRecord::times);
            // The rule for inherited headers has to know that a plan has been changed, even if it is empty again.
            let empty_plan = (record.is_some() && tenant.plan_name().is_some()).then(|| json!({}));
            self.change_times
                .set(&tenant, record.as_ref().map(AppliedRecord::change_times));
            let AppliedRecord {
                mut settings,
                mut account,
                deleted_plan,
                ..
            } = record.unwrap_or_default();
            let in_force = || self.accounts.get(&tenant);
            self.accounts
                .watermarks
                .lock()
                .observe(&tenant, times, &mut account, in_force);
            self.accounts.set(&tenant, account);
            let has_settings = settings != TimedSettings::default();
            settings.expire(now_ms);
            merged.push((
                tenant.clone(),
                has_settings
                    .then(|| settings.merged().into())
                    .or(deleted_plan)
                    .or(empty_plan),
            ));
            if settings.temporary.is_empty() {
                expiring.remove(&tenant);
            } else {
                expiring.insert(tenant, settings);
            }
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

    fn lost_changes(&self) -> LostChanges {
        self.accounts.watermarks.lock().lost.clone()
    }

    fn restore_lost_changes(&self, changes: LostChanges) {
        self.accounts.watermarks.lock().lost = changes;
    }
}
