//! Reports of a month, from its usage, its plans and the progress of generators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use api::usage::{
    Completeness, DayUsage, MissingUsage, PlanPeriod, TenantUsage, TenantUsageResponse, Usage,
    UsageResponse,
};
use document_store::{Store, StoreError};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use model::TenantId;
use tokio::time::Instant;

use super::plans::{self, Plans};
use super::progress::{self, Progress, State};
use super::{
    DAY_MS, MAX_DAY, MINUTE, Month, Row, Table, UsageStore, date, fetch, key, sum, table_of,
};

/// The time for which a failed read of a month is cached.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// The usual time from a span to its collection, with a margin.
const COLLECTION_DELAY: Duration = Duration::from_secs(20);

/// One read for all requests, which yields its result and its end. If a request is canceled, the next continues it.
pub(super) type Reading =
    Shared<BoxFuture<'static, (Result<Arc<StoredMonth>, Arc<StoreError>>, Instant)>>;

/// All that the store has about a month.
#[derive(Debug)]
pub(super) struct StoredMonth {
    /// Its days since the Unix epoch.
    days: std::ops::Range<u32>,
    table: Table,
    plans: Plans,
    progress: Progress,
}

impl UsageStore {
    /// Returns the tenants that have usage in a month.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn of_month(&self, month: Month) -> Result<UsageResponse, StoreError> {
        self.report(month, false).await
    }

    /// Does the same. `include_idle` adds the tenants that had an account or settings in the month.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn report(
        &self,
        month: Month,
        include_idle: bool,
    ) -> Result<UsageResponse, StoreError> {
        self.0.store.check_shared()?;
        let stored = Box::pin(StoredMonth::read(&self.0.store, month)).await?;
        let mut ids = BTreeSet::from_iter(stored.table.keys().cloned());
        if include_idle {
            ids.extend(stored.plans.0.keys().cloned());
            if month == self.this_month() {
                ids.extend(self.customers().iter().map(TenantId::to_string));
            }
        }
        let tenants = Vec::from_iter(ids.into_iter().map(|tenant| TenantUsage {
            usage: sum(stored.rows(&tenant)),
            plans: self.periods(&stored, &tenant, 0),
            tenant,
        }));
        Ok(UsageResponse {
            month: month.to_string(),
            total: Usage::total(&tenants),
            tenants,
            completeness: stored.completeness(),
            missing: self.missing(&stored),
        })
    }

    /// Returns the days of one tenant, as the store had them at most a minute ago. Leaves out those that have ended
    /// by `since_ms`, in milliseconds since the Unix epoch. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn of_tenant(
        &self,
        tenant: &TenantId,
        month: Month,
        since_ms: u64,
    ) -> Result<TenantUsageResponse, Arc<StoreError>> {
        self.0.store.check_shared().map_err(Arc::new)?;
        let (stored, first_day) = (self.reading(month).await.0?, since_ms / DAY_MS);
        let mut rows = stored.rows(tenant.as_str()).to_vec();
        rows.retain(|row| row[0] >= first_day);
        let plans = self.periods(&stored, tenant.as_str(), first_day);
        let days = rows.iter().map(|row| {
            let date = date(row[0]);
            let period = plans
                .iter()
                .find(|it| it.first_day <= date && date <= it.last_day);
            DayUsage {
                date,
                usage: sum(&[*row]),
                plan: period.map(|it| it.plan.clone()),
            }
        });
        Ok(TenantUsageResponse {
            tenant: tenant.to_string(),
            month: month.to_string(),
            usage: sum(&rows),
            days: days.collect(),
            plans,
            completeness: stored.completeness(),
        })
    }

    /// Joins the consecutive days on which a tenant had the same plan.
    fn periods(&self, stored: &StoredMonth, tenant: &str, first_day: u64) -> Vec<PlanPeriod> {
        // A customer's plan of today need not wait for a batch.
        let present = (self.0.sources.get().zip(key(tenant).ok()))
            .filter(|(sources, id)| (sources.is_customer)(id) && !(sources.is_deleted)(id))
            .map(|(sources, id)| (sources.plan)(&id));
        let today = self.today();
        let days = stored.days.clone().map(|day| match &present {
            Some(plan) if day == today => (u64::from(day), plan.as_deref()),
            _ => (day.into(), stored.plans.on(tenant, day - stored.days.start)),
        });
        let days = Vec::from_iter(days.filter(|it| it.0 >= first_day));
        let periods = days.chunk_by(|a, b| a.1 == b.1).filter_map(|days| {
            let (&(first, plan), &(last, _)) = (days.first()?, days.last()?);
            let rows = stored
                .rows(tenant)
                .iter()
                .filter(|row| (first..=last).contains(&row[0]));
            Some(PlanPeriod {
                plan: plan?.to_owned(),
                first_day: date(first),
                last_day: date(last),
                days: last - first + 1,
                usage: sum(&Vec::from_iter(rows.copied())),
            })
        });
        periods.collect()
    }

    /// Returns the generators that are overdue or lost, and may have usage of the month.
    fn missing(&self, stored: &StoredMonth) -> Vec<MissingUsage> {
        let patience = self
            .0
            .interval
            .saturating_mul(2)
            .saturating_add(COLLECTION_DELAY);
        let [start_ms, end_ms] =
            [stored.days.start, stored.days.end].map(|day| u64::from(day) * DAY_MS);
        let generators = stored
            .progress
            .generators
            .iter()
            .filter(|(_, it)| match it.state {
                // Even with a mark after the month, it can have counts that a helper has sent late.
                State::Counting => {
                    stored.progress.complete_ms < end_ms
                        && Duration::from_millis(self.now_ms().saturating_sub(it.mark_ms))
                            > patience
                }
                State::Lost => it.mark_ms < end_ms && it.seen_ms >= start_ms,
                State::Stopped => false,
            });
        Vec::from_iter(generators.map(|(node, it)| MissingUsage {
            node: node.clone(),
            since: time(it.mark_ms),
            is_lost: it.state == State::Lost,
        }))
    }

    fn reading(&self, month: Month) -> Reading {
        let mut cached = self.0.cached.lock();
        cached.retain(|_, (start, reading)| match reading.peek() {
            None => start.elapsed() < MINUTE,
            Some((Ok(_), _)) => start.elapsed() < self.0.interval.min(MINUTE),
            Some((Err(_), end)) => end.elapsed() < FAILURE_LIFETIME,
        });
        let (_, reading) = cached.entry(month).or_insert_with(|| {
            let store = self.0.store.clone();
            let reading = async move {
                let stored = StoredMonth::read(&store, month).await;
                (stored.map(Arc::new).map_err(Arc::new), Instant::now())
            };
            (Instant::now(), reading.boxed().shared())
        });
        reading.clone()
    }
}

impl StoredMonth {
    async fn read(store: &Store, month: Month) -> Result<Self, StoreError> {
        // The order is the reverse of that of a batch, so the report has all that its progress promises.
        let progress = match fetch(store, progress::NAME).await {
            // Generators raise the alert. The numbers are still of use.
            Err(StoreError::Record(_)) => Progress::default(),
            progress => progress?,
        };
        let name = month.to_string();
        let stored = Box::pin(store.get(&key(&name)?)).await?;
        let table = table_of(store, &name, stored.as_ref()).await?;
        let plans = fetch(store, &(name + plans::SUFFIX)).await?;
        Ok(Self {
            days: month.days(),
            table,
            plans,
            progress,
        })
    }

    fn rows(&self, tenant: &str) -> &[Row] {
        self.table.get(tenant).map_or(&[], Vec::as_slice)
    }

    fn completeness(&self) -> Completeness {
        let end_ms = u64::from(self.days.end) * DAY_MS;
        Completeness {
            until: time(self.progress.complete_ms.min(end_ms)),
            is_final: self.progress.complete_ms >= end_ms,
        }
    }
}

/// Formats milliseconds since the Unix epoch; `None` for 0.
fn time(ms: u64) -> Option<String> {
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(u64::from(MAX_DAY) * DAY_MS));
    (ms > 0).then(|| humantime::format_rfc3339_seconds(time).to_string())
}
