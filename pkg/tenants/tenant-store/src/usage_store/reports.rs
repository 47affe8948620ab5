//! Reports of a month, from its usage, its plans and the progress of generators.

use std::collections::{BTreeMap, BTreeSet};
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

use super::kinds::{ByKind, Kind};
use super::lookup::{BlockCache, SortedObject};
use super::plans::{self, Plans};
use super::progress::{self, Progress, State};
use super::{
    DAY_MS, MAX_DAY, MINUTE, Month, Row, Table, UsageStore, date, fetch, key, row_of_day,
    stored_days, table_of, unless_damaged,
};

/// The time for which a failed read of a month is cached.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// The usual time from a span to its collection, with a margin.
const COLLECTION_DELAY: Duration = Duration::from_secs(20);

/// How often a tenant's report starts again because a batch has replaced an object during the search.
const REOPENINGS: u32 = 4;

/// One read for all requests, which yields its result and its end. If a request is canceled, the next continues it.
pub(super) type Reading =
    Shared<BoxFuture<'static, (Result<Arc<OpenMonth>, Arc<StoreError>>, Instant)>>;

/// The objects of a month, in which the reports of single tenants search.
#[derive(Debug)]
pub(super) struct OpenMonth {
    month: Month,
    progress: Arc<Progress>,
    tables: ByKind<OpenTable>,
    plans: Option<SortedObject>,
    suspensions: Option<SortedObject>,
}

/// The objects of one kind of tallies in a month.
#[derive(Debug, Default)]
struct OpenTable {
    sums: Option<SortedObject>,
    /// The objects of the days with their keys, if that of the month is missing.
    days: Vec<(u32, TenantId, SortedObject)>,
}

/// The usage of a tenant on each day since the Unix epoch.
type DailyUsage = BTreeMap<u64, Usage>;

/// All that the store has about a month, for all tenants or for one.
#[derive(Debug)]
struct StoredMonth {
    /// Its days since the Unix epoch.
    days: std::ops::Range<u32>,
    tables: ByKind<Table>,
    plans: Plans,
    suspensions: Plans,
    progress: Arc<Progress>,
}

/// The plan and the state of a tenant at the end of a day.
#[derive(Debug)]
struct DayTerms {
    /// The day since the Unix epoch.
    day: u64,
    plan: Option<String>,
    is_suspended: bool,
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
        let ByKind { spans, samples } = &stored.tables;
        let mut ids = BTreeSet::from_iter(spans.keys().chain(samples.keys()).cloned());
        if include_idle {
            ids.extend(stored.plans.0.keys().cloned());
            if month == self.this_month() {
                ids.extend(self.customers().iter().map(TenantId::to_string));
            }
        }
        let tenants = Vec::from_iter(ids.into_iter().map(|tenant| {
            let (daily, terms) = (stored.daily(&tenant), self.terms(&stored, &tenant, 0));
            TenantUsage {
                usage: sum(daily.values()),
                plans: periods(&terms, &daily),
                suspended_days: suspended_days(&terms),
                tenant,
            }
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
        let stored = Box::pin(self.search(tenant, month)).await?;
        let first_day = since_ms / DAY_MS;
        let mut daily = stored.daily(tenant.as_str()).split_off(&first_day);
        let terms = self.terms(&stored, tenant.as_str(), first_day);
        for suspended in terms.iter().filter(|it| it.is_suspended) {
            daily.entry(suspended.day).or_default();
        }
        let days = daily.iter().map(|(&day, &usage)| {
            let terms = terms.iter().find(|it| it.day == day);
            DayUsage {
                date: date(day),
                usage,
                plan: terms.and_then(|it| it.plan.clone()),
                is_suspended: terms.is_some_and(|it| it.is_suspended),
            }
        });
        Ok(TenantUsageResponse {
            tenant: tenant.to_string(),
            month: month.to_string(),
            usage: sum(daily.values()),
            days: days.collect(),
            plans: periods(&terms, &daily),
            suspended_days: suspended_days(&terms),
            completeness: stored.completeness(),
        })
    }

    /// Returns the plan and the state of a tenant on each day of a month, from `first_day` on.
    fn terms(&self, stored: &StoredMonth, tenant: &str, first_day: u64) -> Vec<DayTerms> {
        // A customer's plan and state of today need not wait for a batch.
        let present = (self.0.sources.get().zip(key(tenant).ok()))
            .filter(|(sources, id)| (sources.is_customer)(id) && !(sources.is_deleted)(id));
        let today = self.today();
        let days = stored
            .days
            .clone()
            .filter(|day| u64::from(*day) >= first_day);
        let terms = days.map(|day| {
            let index = day - stored.days.start;
            let (plan, is_suspended) = match &present {
                Some((sources, id)) if day == today => {
                    ((sources.plan)(id), (sources.is_suspended)(id))
                }
                _ => (
                    stored.plans.on(tenant, index).map(str::to_owned),
                    stored
                        .plans
                        .is_suspended(&stored.suspensions, tenant, index),
                ),
            };
            DayTerms {
                day: day.into(),
                plan,
                is_suspended,
            }
        });
        terms.collect()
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

    /// Returns the part of a month that is about one tenant.
    async fn search(
        &self,
        tenant: &TenantId,
        month: Month,
    ) -> Result<StoredMonth, Arc<StoreError>> {
        let mut reopenings = 0;
        loop {
            let open = self.reading(month).await.0?;
            let error = match open.of_tenant(tenant).await {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let has_changed = matches!(error, StoreError::Contended);
            if has_changed {
                // Another request may have opened the new version already.
                self.0.cached.lock().retain(
                    |_, (_, it)| !matches!(it.peek(), Some((Ok(it), _)) if Arc::ptr_eq(it, &open)),
                );
            }
            if !has_changed || reopenings == REOPENINGS {
                return Err(Arc::new(error));
            }
            reopenings += 1;
        }
    }

    fn reading(&self, month: Month) -> Reading {
        let mut cached = self.0.cached.lock();
        cached.retain(|_, (start, reading)| match reading.peek() {
            None => start.elapsed() < MINUTE,
            Some((Ok(_), _)) => start.elapsed() < self.0.interval.min(MINUTE),
            Some((Err(_), end)) => end.elapsed() < FAILURE_LIFETIME,
        });
        let (_, reading) = cached.entry(month).or_insert_with(|| {
            let (store, blocks) = (self.0.store.clone(), self.0.blocks.clone());
            let reading = async move {
                let open = OpenMonth::open(&store, &blocks, month).await;
                (open.map(Arc::new).map_err(Arc::new), Instant::now())
            };
            (Instant::now(), reading.boxed().shared())
        });
        reading.clone()
    }
}

impl OpenMonth {
    /// Opens the objects in the order of [`StoredMonth::read`].
    async fn open(store: &Store, blocks: &BlockCache, month: Month) -> Result<Self, StoreError> {
        let progress = read_progress(store).await?;
        let (spans, samples) = tokio::try_join!(
            Box::pin(OpenTable::open(store, blocks, Kind::Spans, month)),
            Box::pin(OpenTable::open(store, blocks, Kind::Samples, month)),
        )?;
        let names = plans::names(month);
        let (plans, suspensions) = tokio::try_join!(
            Box::pin(SortedObject::open(store, blocks, &names[0])),
            Box::pin(SortedObject::open(store, blocks, &names[1])),
        )?;
        Ok(Self {
            month,
            progress,
            tables: ByKind { spans, samples },
            plans,
            suspensions,
        })
    }

    async fn of_tenant(&self, tenant: &TenantId) -> Result<StoredMonth, StoreError> {
        let ByKind { spans, samples } = &self.tables;
        let (spans, samples, plans, suspensions) = tokio::try_join!(
            spans.rows(tenant),
            samples.rows(tenant),
            find_plans(self.plans.as_ref(), tenant),
            find_plans(self.suspensions.as_ref(), tenant),
        )?;
        let [spans, samples] =
            [spans, samples].map(|rows| Table::from([(tenant.to_string(), rows)]));
        Ok(StoredMonth {
            days: self.month.days(),
            tables: ByKind { spans, samples },
            plans,
            suspensions,
            progress: Arc::clone(&self.progress),
        })
    }
}

impl OpenTable {
    async fn open(
        store: &Store,
        blocks: &BlockCache,
        kind: Kind,
        month: Month,
    ) -> Result<Self, StoreError> {
        let sums = SortedObject::open(store, blocks, &kind.object(&month.to_string())).await?;
        let mut days = Vec::new();
        if sums.is_none() {
            for (day, key) in stored_days(store, kind, month).await? {
                let tallies = SortedObject::open(store, blocks, key.as_str()).await?;
                days.extend(tallies.map(|it| (day, key, it)));
            }
        }
        Ok(Self { sums, days })
    }

    async fn rows(&self, tenant: &TenantId) -> Result<Vec<Row>, StoreError> {
        if let Some(sums) = &self.sums {
            return Ok(sums.find(tenant).await?.unwrap_or_default());
        }
        let mut rows = Vec::new();
        for (day, key, object) in &self.days {
            let tallies: Option<Vec<Row>> = unless_damaged(key, object.find(tenant).await)?;
            rows.extend(tallies.map(|it| row_of_day(*day, &it)));
        }
        Ok(rows)
    }
}

impl StoredMonth {
    async fn read(store: &Store, month: Month) -> Result<Self, StoreError> {
        // The order is the reverse of that of a batch, so the report has all that its progress promises.
        let progress = read_progress(store).await?;
        let name = month.to_string();
        let mut tables = ByKind::default();
        for kind in Kind::ALL {
            let stored = Box::pin(store.get(&key(&kind.object(&name))?)).await?;
            tables[kind] = table_of(store, kind, &name, stored.as_ref()).await?;
        }
        let [plans, suspensions] = plans::names(month);
        Ok(Self {
            days: month.days(),
            tables,
            plans: fetch(store, &plans).await?,
            suspensions: fetch(store, &suspensions).await?,
            progress,
        })
    }

    fn daily(&self, tenant: &str) -> DailyUsage {
        let mut daily = DailyUsage::new();
        for kind in Kind::ALL {
            for row in self.tables[kind].get(tenant).into_iter().flatten() {
                kind.fill(daily.entry(row[0]).or_default(), *row);
            }
        }
        daily
    }

    fn completeness(&self) -> Completeness {
        let end_ms = u64::from(self.days.end) * DAY_MS;
        Completeness {
            until: time(self.progress.complete_ms.min(end_ms)),
            is_final: self.progress.complete_ms >= end_ms,
        }
    }
}

async fn find_plans(object: Option<&SortedObject>, tenant: &TenantId) -> Result<Plans, StoreError> {
    let found = match object {
        Some(object) => object.find(tenant).await?,
        None => None,
    };
    Ok(Plans(BTreeMap::from_iter(
        found.map(|it| (tenant.to_string(), it)),
    )))
}

/// Joins the consecutive days on which a tenant had the same plan.
fn periods(terms: &[DayTerms], daily: &DailyUsage) -> Vec<PlanPeriod> {
    let periods = terms.chunk_by(|a, b| a.plan == b.plan).filter_map(|days| {
        let (first, last) = (days.first()?, days.last()?);
        Some(PlanPeriod {
            plan: first.plan.clone()?,
            first_day: date(first.day),
            last_day: date(last.day),
            days: last.day - first.day + 1,
            usage: sum(daily.range(first.day..=last.day).map(|(_, usage)| usage)),
            suspended_days: suspended_days(days),
        })
    });
    periods.collect()
}

fn suspended_days(terms: &[DayTerms]) -> u64 {
    terms.iter().map(|it| u64::from(it.is_suspended)).sum()
}

/// Adds up the days of one tenant.
fn sum<'a>(days: impl Iterator<Item = &'a Usage>) -> Usage {
    days.fold(Usage::default(), |sum, day| Usage {
        max_series: sum.max_series.max(day.max_series),
        ..sum.plus(*day)
    })
}

async fn read_progress(store: &Store) -> Result<Arc<Progress>, StoreError> {
    match fetch(store, progress::NAME).await {
        // Generators raise the alert. The numbers are still of use.
        Err(StoreError::Record(_)) => Ok(Arc::default()),
        progress => progress.map(Arc::new),
    }
}

/// Formats milliseconds since the Unix epoch; `None` for 0.
fn time(ms: u64) -> Option<String> {
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(u64::from(MAX_DAY) * DAY_MS));
    (ms > 0).then(|| humantime::format_rfc3339_seconds(time).to_string())
}
