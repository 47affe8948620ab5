//! The plan of each tenant on each day, as last-writer-wins registers. They have an object of their own for each
//! month, because version 0.2.0 would drop them when it rewrites the usage.
//!
//! The observations of suspended tenants are also in a second object, because version 0.3.0 would drop a flag in the
//! first. A day is suspended if no later observation has replaced such a one.

use std::collections::{BTreeMap, BTreeSet};

use document_store::StoreError;
use model::TenantId;
use serde::{Deserialize, Serialize};
use telemetry::error_chain;
use tokio::time::timeout;

use super::{BRIEF_TIMEOUT, Month, UsageStore};

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::usage_store::plans";

/// The end of the name of a month's object. With the month in front, all versions remove it together with the usage.
pub(super) const SUFFIX: &str = "-plans";

/// The end of the name of the object that records a month's suspensions.
const SUSPENSIONS_SUFFIX: &str = "-suspensions";

/// The time for which the plan before a deletion outranks later ones, in milliseconds. A generator can see that the
/// stored settings are gone before it knows of the deletion, and then notes the plan of the runtime file.
const DELETION_LEAD_MS: u64 = 300_000;

/// A plan that a generator has seen. Of those of one day, the greatest counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Observation {
    /// Whether the tenant had an account or settings. A deleted one has the default plan, which must not win.
    pub(super) is_customer: bool,
    /// The time at which the generator first saw it. So a generator that misses a change loses on later days, too.
    pub(super) since_ms: u64,
    /// Empty if the tenant has none.
    pub(super) plan: String,
}

/// The observations of each tenant in a month, greatest first, with the days on which they count. Bit 0 is the first day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plans(pub(super) BTreeMap<String, Vec<(Observation, u32)>>);

/// The observations of this process.
#[derive(Debug, Default)]
pub(super) struct Observed {
    last: BTreeMap<TenantId, Last>,
    /// Those that the store has not confirmed, by the name of their object.
    pub(super) unwritten: BTreeMap<String, Plans>,
}

/// The last observation of a tenant.
#[derive(Debug)]
struct Last {
    observation: Observation,
    is_suspended: bool,
    /// Its last day since the Unix epoch.
    day: u32,
}

impl Observed {
    fn was_customer(&self, tenant: &TenantId, day: u32) -> bool {
        let last = self.last.get(tenant);
        last.is_some_and(|it| it.observation.is_customer && it.day == day)
    }

    fn add(&mut self, tenant: &TenantId, observation: Observation, is_suspended: bool, day: u32) {
        let month = Month::of_day(day);
        let days = bit(day.saturating_sub(month.days().start));
        if is_suspended {
            let suspensions = self.unwritten.entry(format!("{month}{SUSPENSIONS_SUFFIX}"));
            suspensions
                .or_default()
                .add(tenant.as_str(), observation.clone(), days);
        }
        let plans = self.unwritten.entry(format!("{month}{SUFFIX}"));
        plans.or_default().add(tenant.as_str(), observation, days);
    }
}

impl Plans {
    pub(super) fn add(&mut self, tenant: &str, observation: Observation, days: u32) {
        let all = self.0.entry(tenant.to_owned()).or_default();
        match all.iter_mut().find(|it| it.0 == observation) {
            Some(known) => known.1 |= days,
            None => all.push((observation, days)),
        }
        all.sort_unstable_by(|a, b| b.cmp(a));
        let mut taken = 0;
        all.retain_mut(|(_, days)| {
            *days &= !taken;
            taken |= *days;
            *days != 0
        });
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (tenant, all) in &other.0 {
            for (observation, days) in all {
                self.add(tenant, observation.clone(), *days);
            }
        }
    }

    /// Returns the plan of a tenant on a day of the month, counted from 0.
    pub(super) fn on(&self, tenant: &str, index: u32) -> Option<&str> {
        Some(self.observation(tenant, index)?.plan.as_str()).filter(|plan| !plan.is_empty())
    }

    /// Returns whether the observation that counts on a day is one of `suspensions`.
    pub(super) fn is_suspended(&self, suspensions: &Self, tenant: &str, index: u32) -> bool {
        let suspended = suspensions.observation(tenant, index);
        suspended.is_some() && suspended >= self.observation(tenant, index)
    }

    fn observation(&self, tenant: &str, index: u32) -> Option<&Observation> {
        let (observation, _) = self
            .0
            .get(tenant)?
            .iter()
            .find(|it| it.1 & bit(index) != 0)?;
        Some(observation)
    }
}

impl UsageStore {
    /// Adds today's plans of all customers to the next batch, unless an earlier one had them.
    pub(super) fn observe_customers(&self) {
        let today = self.today();
        let mut tenants = BTreeSet::from_iter(self.customers());
        {
            let observed = self.0.plans.lock();
            let known = observed.last.keys();
            tenants.extend(known.filter(|it| observed.was_customer(it, today)).cloned());
        }
        for tenant in tenants {
            self.observe_plan(&tenant, today);
        }
        self.0
            .plans
            .lock()
            .last
            .retain(|_, last| last.day + 1 >= today);
    }

    /// Adds a tenant's present plan to the next batch. For an earlier day it counts only if no other one is known.
    pub(super) fn observe_plan(&self, tenant: &TenantId, day: u32) {
        let Some(sources) = self.0.sources.get() else {
            return;
        };
        // Locked first, so that no thread notes an older plan after a newer one.
        let observed = &mut *self.0.plans.lock();
        let mut seen = Observation {
            plan: (sources.plan)(tenant).unwrap_or_default(),
            ..Observation::default()
        };
        let mut is_suspended = false;
        if day == self.today() {
            // A tenant whose only setting is undone stays a customer for the day, or the undone plan would win.
            seen.is_customer = ((sources.is_customer)(tenant)
                || observed.was_customer(tenant, day))
                && !(sources.is_deleted)(tenant);
            seen.since_ms = self.now_ms();
            is_suspended = seen.is_customer && (sources.is_suspended)(tenant);
            match observed.last.get(tenant) {
                Some(last)
                    if last.observation.plan == seen.plan
                        && last.observation.is_customer == seen.is_customer
                        && last.is_suspended == is_suspended =>
                {
                    if last.day == day {
                        return;
                    }
                    seen.since_ms = last.observation.since_ms;
                }
                Some(last) => seen.since_ms = seen.since_ms.max(last.observation.since_ms + 1),
                None => {}
            }
            let last = Last {
                observation: seen.clone(),
                is_suspended,
                day,
            };
            observed.last.insert(tenant.clone(), last);
        }
        if seen.is_customer || !seen.plan.is_empty() {
            observed.add(tenant, seen, is_suspended, day);
        }
    }

    /// Adds the last plan of a customer to the next batch. The node that begins its deletion must call this first,
    /// because only that node is sure to still have the settings.
    pub fn note_last_plan(&self, tenant: &TenantId) {
        // Neither a mistyped id nor a repeated deletion may change a report.
        if let Some(sources) = self.0.sources.get()
            && (sources.is_customer)(tenant)
            && !(sources.is_deleted)(tenant)
        {
            let last = Observation {
                is_customer: true,
                since_ms: self.now_ms() + DELETION_LEAD_MS,
                plan: (sources.plan)(tenant).unwrap_or_default(),
            };
            let is_suspended = (sources.is_suspended)(tenant);
            self.0
                .plans
                .lock()
                .add(tenant, last, is_suspended, self.today());
        }
    }

    /// Writes such plans on a node that has no batches, and may have no disk. Cancel-safe.
    pub async fn write_last_plans(&self) {
        if self.0.plans.lock().unwritten.is_empty() {
            return;
        }
        let write = async {
            let _writing = self.0.writing.lock().await;
            let unwritten = self.0.plans.lock().unwritten.clone();
            for (name, plans) in unwritten {
                self.0.store.check_shared()?;
                self.write_plans(&name, plans).await?;
                self.0.cached.lock().clear();
            }
            Ok(())
        };
        let written = timeout(BRIEF_TIMEOUT, Box::pin(write)).await;
        if let Err(error) = written.unwrap_or(Err(StoreError::TimedOut)) {
            let error = error_chain(&error);
            tracing::warn!(target: LOG_TARGET, %error, "cannot store the last plan of a deleted tenant; check the plan of its last day before you bill it");
        }
    }

    /// Lets the plan of a tenant that is allowed again outrank the one before its deletion.
    pub(super) fn observe_deletion(&self, tenant: &TenantId) {
        let deleted = Last {
            observation: Observation {
                since_ms: self.now_ms() + DELETION_LEAD_MS,
                ..Observation::default()
            },
            is_suspended: false,
            day: self.today(),
        };
        self.0.plans.lock().last.insert(tenant.clone(), deleted);
    }

    /// Returns the tenants that have an account or settings now.
    pub(super) fn customers(&self) -> Vec<TenantId> {
        let Some(sources) = self.0.sources.get() else {
            return Vec::new();
        };
        let mut tenants = (sources.customers)();
        tenants.retain(|it| !(sources.is_deleted)(it));
        tenants
    }

    pub(super) async fn write_plans(&self, name: &str, batch: Plans) -> Result<(), StoreError> {
        let added = batch.clone();
        self.update(name, move |plans: &mut Plans| plans.merge(&added))
            .await?;
        let unwritten = &mut self.0.plans.lock().unwritten;
        if let Some(plans) = unwritten.get_mut(name) {
            // Tenants that have changed during the write stay.
            plans
                .0
                .retain(|tenant, all| batch.0.get(tenant) != Some(all));
        }
        unwritten.retain(|_, plans| !plans.0.is_empty());
        Ok(())
    }
}

/// Returns the names of a month's objects with plans and with suspensions.
pub(super) fn names(month: Month) -> [String; 2] {
    [SUFFIX, SUSPENSIONS_SUFFIX].map(|suffix| format!("{month}{suffix}"))
}

fn bit(index: u32) -> u32 {
    1_u32.checked_shl(index).unwrap_or(0)
}
