//! The plan of each tenant on each day, as last-writer-wins registers. They have an object of their own for each
//! month, because version 0.2.0 would drop them when it rewrites the usage.

use std::collections::BTreeMap;

use document_store::StoreError;
use model::TenantId;
use serde::{Deserialize, Serialize};

use super::{Month, UsageStore};

/// The end of the name of a month's object. With the month in front, all versions remove it together with the usage.
pub(super) const SUFFIX: &str = "-plans";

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
    /// The last one of each tenant, and its last day.
    last: BTreeMap<TenantId, (Observation, u32)>,
    /// Those that the store has not confirmed, by the name of their object.
    pub(super) unwritten: BTreeMap<String, Plans>,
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
        let (observation, _) = self
            .0
            .get(tenant)?
            .iter()
            .find(|it| it.1 & bit(index) != 0)?;
        Some(observation.plan.as_str()).filter(|plan| !plan.is_empty())
    }
}

impl UsageStore {
    /// Adds today's plans of all customers to the next batch, unless an earlier one had them.
    pub(super) fn observe_customers(&self) {
        let today = self.today();
        for tenant in self.customers() {
            self.observe_plan(&tenant, today, false);
        }
        self.0
            .plans
            .lock()
            .last
            .retain(|_, (_, day)| *day + 1 >= today);
    }

    /// Adds a tenant's present plan to the next batch. For an earlier day it counts only if no other one is known.
    pub(super) fn observe_plan(&self, tenant: &TenantId, day: u32, is_being_deleted: bool) {
        let Some(sources) = self.0.sources.get() else {
            return;
        };
        // Locked first, so that no thread notes an older plan after a newer one.
        let observed = &mut *self.0.plans.lock();
        let mut seen = Observation {
            plan: (sources.plan)(tenant).unwrap_or_default(),
            ..Observation::default()
        };
        if day == self.today() {
            seen.is_customer = (sources.is_customer)(tenant)
                && (is_being_deleted || !(sources.is_deleted)(tenant));
            seen.since_ms = self.now_ms();
            match observed.last.get(tenant) {
                Some((last, last_day))
                    if last.plan == seen.plan && last.is_customer == seen.is_customer =>
                {
                    if *last_day == day {
                        return;
                    }
                    seen.since_ms = last.since_ms;
                }
                Some((last, _)) => seen.since_ms = seen.since_ms.max(last.since_ms + 1),
                None => {}
            }
            observed.last.insert(tenant.clone(), (seen.clone(), day));
        }
        // The deletion of a mistyped id must not put it into a report.
        if seen.is_customer || !(seen.plan.is_empty() || is_being_deleted) {
            let month = Month::of_day(day);
            let plans = observed
                .unwritten
                .entry(format!("{month}{SUFFIX}"))
                .or_default();
            plans.add(
                tenant.as_str(),
                seen,
                bit(day.saturating_sub(month.days().start)),
            );
        }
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

fn bit(index: u32) -> u32 {
    1_u32.checked_shl(index).unwrap_or(0)
}
