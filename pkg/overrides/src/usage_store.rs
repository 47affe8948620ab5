//! The usage of tenants in the store, as grow-only counters: a write keeps the higher of two values, so it can be
//! repeated and reordered. See docs/internals/adr/0062-usage-as-grow-only-counters.md.
//!
//! The object of a day has the tallies from the states of tenants. The object of a month has their sums for each
//! day, so a report reads only that.

// Long file: writes and reports of usage share the layout of its objects.

mod backup;
mod journal;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use api::usage::{DayUsage, TenantUsage, TenantUsageResponse, Usage, UsageResponse};
use document_store::config::StoreConfig;
use document_store::{PATCH_ATTEMPTS, PutError, Store, StoreError, Stored, back_off, blocking};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use lifecycle::durable_files;
use model::{Clock, TenantId};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use telemetry::{StoreFailures, error_chain};
use tokio::time::{Instant, sleep, timeout};

use self::journal::Journal;
use crate::config::OVERRIDES_DIR;

/// The file in the data directory with the tallies that the store has not confirmed.
const UNWRITTEN: &str = "unwritten-usage.json";

const FORMAT: u32 = 1;

/// The number of months that are kept before the current one.
const KEPT_MONTHS: u32 = 13;

/// The usual pause after a failed write, and the longest time for which a month is cached or the journal grows.
const MINUTE: Duration = Duration::from_secs(60);

/// The time for which a failed read of a month is cached.
const FAILURE_LIFETIME: Duration = Duration::from_secs(5);

/// The longest pause before the usage of the previous process is written. Until gossip has shown whether this node
/// has the store of its cluster, the usage is safer on disk.
const RESUME_DELAY: Duration = Duration::from_secs(5);

/// Timeout for the write that a deletion waits for.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10);

const DAY_SECONDS: u32 = 86_400;

/// The last day that RFC 3339 can express, since the Unix epoch.
const MAX_DAY: u32 = 2_932_896;

/// A month in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(u32);

/// Collects usage, writes it in batches, and reads reports. Clones share it and are cheap.
#[derive(Clone, Debug)]
pub struct UsageStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    store: Store,
    clock: Clock,
    interval: Duration,
    /// The data directory. The lock orders the writes of its file.
    storage: Mutex<PathBuf>,
    unwritten: Mutex<Days>,
    journal: Arc<Journal>,
    failures: StoreFailures,
    /// The months that tenants have asked for, with the start of each read. An object has all tenants, so it is too
    /// large to read each time.
    cached: Mutex<BTreeMap<Month, (Instant, Reading)>>,
}

/// One read for all requests, which yields its result and its end. If a request is canceled, the next continues it.
type Reading = Shared<BoxFuture<'static, (Result<Arc<Table>, Arc<StoreError>>, Instant)>>;

/// A key, spans, bytes and the most series. The key is the id of a tally, or in a month the day since the Unix epoch.
type Row = [u64; 4];

/// The rows of each tenant, sorted by key.
type Table = BTreeMap<String, Vec<Row>>;

/// The tallies of each day since the Unix epoch.
type Days = BTreeMap<u32, Table>;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    usage: T,
}

impl Month {
    /// Parses a month such as `2026-01`.
    pub fn parse(text: &str) -> Option<Self> {
        let (year, month) = text.split_once('-')?;
        let (year, month) = (year.parse::<u32>().ok()?, month.parse::<u32>().ok()?);
        ((1970..=9999).contains(&year) && (1..=12).contains(&month))
            .then(|| Self(year * 12 + month - 1))
    }

    fn of_date(date: &str) -> Option<Self> {
        Self::parse(date.get(..7)?)
    }

    fn of_day(day: u32) -> Self {
        Self::of_date(&date(day.into())).unwrap_or(Self(0))
    }
}

impl std::fmt::Display for Month {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:04}-{:02}", self.0 / 12, self.0 % 12 + 1)
    }
}

impl UsageStore {
    /// Creates the client, without connecting. It continues with what the previous process could not write.
    ///
    /// # Errors
    ///
    /// Invalid settings of the store.
    pub fn open(
        config: &StoreConfig,
        storage: &Path,
        interval: Duration,
        clock: Clock,
        failures: StoreFailures,
    ) -> Result<Self, StoreError> {
        let store = Store::new(config, &storage.join(OVERRIDES_DIR))?;
        Ok(Self::with_store(store, storage, interval, clock, failures))
    }

    pub(crate) fn with_store(
        store: Store,
        storage: &Path,
        interval: Duration,
        clock: Clock,
        failures: StoreFailures,
    ) -> Self {
        let mut unwritten = durable_files::if_found(std::fs::read(storage.join(UNWRITTEN)))
            .map_err(file_error)
            .and_then(|bytes| decode::<Days>(bytes.as_deref()))
            .unwrap_or_else(|error| {
                let error = error_chain(&error);
                tracing::error!(%error, file = UNWRITTEN, "cannot read unwritten usage, so reports may lack it");
                Days::new()
            });
        Self(Arc::new(Inner {
            journal: Arc::new(Journal::open(storage, &mut unwritten, failures.clone())),
            store: store.of_usage(),
            clock,
            interval: interval.max(Duration::from_secs(1)),
            storage: Mutex::new(storage.to_owned()),
            unwritten: Mutex::new(unwritten),
            failures,
            cached: Mutex::default(),
        }))
    }

    /// Returns the current day since the Unix epoch.
    pub fn today(&self) -> u32 {
        u32::try_from(self.0.clock.corrected_millis() / 1_000 / i64::from(DAY_SECONDS)).unwrap_or(0)
    }

    /// Returns the current month.
    pub fn this_month(&self) -> Month {
        Month::of_day(self.today())
    }

    /// Returns whether a month is the current one or one of the 13 before.
    pub fn is_recent(&self, month: Month) -> bool {
        let age = self.this_month().0.checked_sub(month.0);
        age.is_some_and(|age| age <= KEPT_MONTHS)
    }

    /// Adds the value of a tally to the next batch, and appends it to the journal. Tallies with different ids add up.
    pub fn offer(&self, tenant: &TenantId, day: u32, id: u64, usage: Usage) {
        let row = [id, usage.spans, usage.bytes, usage.max_series];
        let days = Days::from([(day, Table::from([(tenant.to_string(), vec![row])]))]);
        // The batch comes first, because saving it removes the lines that were appended before.
        raise_days(&mut self.0.unwritten.lock(), days.clone());
        self.0.journal.append(&days);
    }

    /// Waits until all offers so far survive a power failure, unless the disk fails or stalls. Cancel-safe.
    pub async fn flush(&self) {
        self.0.journal.flush().await;
    }

    /// Does the same, and blocks. If the disk stalls, one caller waits for it.
    pub fn flush_blocking(&self) {
        self.0.journal.flush_blocking();
    }

    /// Returns the days for which the store lacks something that was offered for a tenant.
    pub fn unwritten_days(&self, tenant: &TenantId) -> Vec<u32> {
        let unwritten = self.0.unwritten.lock();
        let days = unwritten
            .iter()
            .filter(|(_, table)| table.contains_key(tenant.as_str()));
        days.map(|(day, _)| *day).collect()
    }

    /// Writes a batch at each interval, and removes old months. Never returns. Cancel-safe.
    pub async fn run(&self) {
        // This empties the journal, which gets a line from each collection.
        let save_forever = async {
            loop {
                sleep((self.0.interval / 60).clamp(Duration::from_secs(1), MINUTE)).await;
                if !self.0.unwritten.lock().is_empty() {
                    self.save_unwritten().await;
                }
            }
        };
        tokio::join!(self.write_forever(), save_forever);
    }

    async fn write_forever(&self) {
        let interval = self.0.interval;
        // Generators that start together should not write the same objects together.
        let mut pause = interval.mul_f64(rand::random_range(0.25..1.0));
        if !self.0.unwritten.lock().is_empty() {
            pause = pause.min(RESUME_DELAY);
        }
        let mut expired_in = None;
        loop {
            sleep(pause).await;
            pause = interval;
            if let Err(error) = self.write().await {
                let error = error_chain(&error);
                tracing::warn!(%error, "cannot write usage to the store; reports lack it until a retry succeeds");
                pause = interval.min(MINUTE).mul_f64(rand::random_range(0.5..1.5));
            } else if expired_in.replace(self.today()) != Some(self.today())
                && let Err(error) = Box::pin(self.remove_old_months()).await
            {
                let error = error_chain(&error);
                tracing::warn!(%error, "cannot remove old usage from the store; check the permission to delete");
            }
        }
    }

    /// Writes all that was offered. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails. The rest is then in the data directory, and in the next batch.
    pub async fn write(&self) -> Result<(), StoreError> {
        let written = self.write_batch().await;
        match &written {
            Ok(()) => self.0.failures.succeeded("write usage"),
            Err(error) => self.0.failures.failed("write usage", error),
        }
        written
    }

    /// Writes a batch if the store lacks usage of a tenant. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store still lacks usage of this tenant, after at most ten seconds.
    pub async fn write_for(&self, tenant: &TenantId) -> Result<(), StoreError> {
        if self.unwritten_days(tenant).is_empty() {
            return Ok(());
        }
        let written = timeout(DELETION_TIMEOUT, self.write()).await;
        if self.unwritten_days(tenant).is_empty() {
            return Ok(());
        }
        written.unwrap_or(Err(StoreError::TimedOut))
    }

    async fn write_batch(&self) -> Result<(), StoreError> {
        let batch = self.0.unwritten.lock().clone();
        if batch.is_empty() {
            return Ok(());
        }
        // The states of these tallies may be gone before the store responds.
        self.save_unwritten().await;
        self.0.store.check_shared()?;
        let mut result = Ok(());
        for (day, tallies) in batch {
            match Box::pin(self.write_day(day, tallies)).await {
                // A damaged object must not hold back other days.
                Err(error @ StoreError::Record(_)) => result = Err(error),
                written => written?,
            }
        }
        self.save_unwritten().await;
        self.0.cached.lock().clear();
        result
    }

    async fn write_day(&self, day: u32, tallies: Table) -> Result<(), StoreError> {
        let mut sums = self.merge(&date(day.into()), &tallies).await?;
        for rows in sums.values_mut() {
            *rows = vec![row_of_day(day, rows)];
        }
        self.merge(&Month::of_day(day).to_string(), &sums).await?;
        let mut unwritten = self.0.unwritten.lock();
        if let Some(table) = unwritten.get_mut(&day) {
            // Tallies that have grown during the write stay.
            table.retain(|tenant, rows| {
                rows.retain(|row| tallies.get(tenant).is_none_or(|it| !it.contains(row)));
                !rows.is_empty()
            });
        }
        unwritten.retain(|_, table| !table.is_empty());
        Ok(())
    }

    /// Raises the rows of an object, and returns all its rows.
    async fn merge(&self, name: &str, rows: &Table) -> Result<Table, StoreError> {
        let key = key(name)?;
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let stored = self.0.store.get(&key).await?;
            let mut table = table_of(&self.0.store, name, stored.as_ref()).await?;
            let rows = rows.clone();
            let (bytes, table) = blocking(move || {
                raise_table(&mut table, rows);
                Ok((encode(&table)?, table))
            })
            .await?;
            if stored.as_ref().is_some_and(|it| it.bytes == bytes) {
                return Ok(table);
            }
            match self.0.store.put(&key, stored.as_ref(), bytes.into()).await {
                Ok(()) => return Ok(table),
                Err(PutError::Changed) => {}
                Err(PutError::Store(error)) => return Err(error),
            }
        }
        Err(StoreError::Contended)
    }

    async fn save_unwritten(&self) {
        let inner = Arc::clone(&self.0);
        let saved = blocking(move || {
            let storage = inner.storage.lock();
            // Rotated first, so that the saved tallies include all lines of that file.
            let rotated = inner.journal.rotate();
            let unwritten = inner.unwritten.lock().clone();
            let saved = match unwritten.is_empty() {
                true => durable_files::remove_file(&storage.join(UNWRITTEN)),
                false => durable_files::replace(&storage, UNWRITTEN, &encode(&unwritten)?),
            };
            saved
                .and_then(|()| durable_files::remove_file(&rotated))
                .map_err(file_error)
        });
        if let Err(error) = saved.await {
            let error = error_chain(&error);
            tracing::warn!(%error, "cannot save unwritten usage; check the disk of storage.path");
        }
    }

    async fn remove_old_months(&self) -> Result<(), StoreError> {
        let (objects, now) = (self.0.store.list().await?, self.this_month());
        let mut months = BTreeSet::from([now]);
        months.extend(
            objects
                .iter()
                .filter_map(|(key, _)| Month::of_date(key.as_str())),
        );
        // Only stored months count, so a clock that is years ahead does not remove them all.
        let oldest = months.range(..=now).nth_back(KEPT_MONTHS as usize).copied();
        for (key, _) in objects {
            if Month::of_date(key.as_str()).is_some_and(|month| Some(month) < oldest) {
                self.0.store.remove(&key).await?;
            }
        }
        Ok(())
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
                let table = read_month(&store, month).await;
                (table.map(Arc::new).map_err(Arc::new), Instant::now())
            };
            (Instant::now(), reading.boxed().shared())
        });
        reading.clone()
    }

    /// Returns the usage of all tenants in a month.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn of_month(&self, month: Month) -> Result<UsageResponse, StoreError> {
        self.0.store.check_shared()?;
        let tenants = read_month(&self.0.store, month).await?.into_iter();
        Ok(UsageResponse {
            month: month.to_string(),
            tenants: tenants
                .map(|(tenant, rows)| TenantUsage {
                    tenant,
                    usage: sum(&rows),
                })
                .collect(),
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
        let table = self.reading(month).await.0?;
        let mut rows = table.get(tenant.as_str()).cloned().unwrap_or_default();
        rows.retain(|row| row[0] >= since_ms / 1_000 / u64::from(DAY_SECONDS));
        Ok(TenantUsageResponse {
            tenant: tenant.to_string(),
            month: month.to_string(),
            usage: sum(&rows),
            days: rows
                .into_iter()
                .map(|row| DayUsage {
                    date: date(row[0]),
                    usage: sum(&[row]),
                })
                .collect(),
        })
    }
}

async fn read_month(store: &Store, month: Month) -> Result<Table, StoreError> {
    let name = month.to_string();
    let stored = Box::pin(store.get(&key(&name)?)).await?;
    table_of(store, &name, stored.as_ref()).await
}

/// Decodes the object of a day or a month. A missing month is added up from its days, so deleting a damaged one
/// repairs it.
async fn table_of(store: &Store, name: &str, stored: Option<&Stored>) -> Result<Table, StoreError> {
    match (stored, Month::parse(name)) {
        (None, Some(month)) => Box::pin(add_up_days(store, month)).await,
        _ => read(stored).await,
    }
}

async fn read(stored: Option<&Stored>) -> Result<Table, StoreError> {
    let bytes = stored.map(|it| it.bytes.clone());
    blocking(move || decode(bytes.as_deref())).await
}

async fn add_up_days(store: &Store, month: Month) -> Result<Table, StoreError> {
    let mut sums = Table::new();
    for (key, _) in store.list().await? {
        let Some(day) = parse_day(key.as_str()).filter(|day| Month::of_day(*day) == month) else {
            continue;
        };
        let tallies = match read(store.get(&key).await?.as_ref()).await {
            // A damaged day must not hold back the others.
            Err(error @ StoreError::Record(_)) => {
                tracing::error!(%error, day = %key, "cannot read the usage of a day, so its month lacks it; restore the object of the day, then delete that of the month");
                continue;
            }
            tallies => tallies?,
        };
        for (tenant, rows) in tallies {
            raise(sums.entry(tenant).or_default(), row_of_day(day, &rows));
        }
    }
    Ok(sums)
}

fn row_of_day(day: u32, tallies: &[Row]) -> Row {
    let usage = sum(tallies);
    [day.into(), usage.spans, usage.bytes, usage.max_series]
}

/// Raises the rows of `known` to those of `days`.
fn raise_days(known: &mut Days, days: Days) {
    for (day, table) in days {
        raise_table(known.entry(day).or_default(), table);
    }
}

fn raise_table(known: &mut Table, table: Table) {
    for (tenant, rows) in table {
        let known = known.entry(tenant).or_default();
        for row in rows {
            raise(known, row);
        }
    }
}

/// Adds a row, or keeps the higher values if its key is known.
fn raise(rows: &mut Vec<Row>, row: Row) {
    let place = rows.partition_point(|it| it[0] < row[0]);
    match rows.get_mut(place).filter(|it| it[0] == row[0]) {
        Some(known) => {
            for (known, value) in known.iter_mut().zip(row) {
                *known = value.max(*known);
            }
        }
        None => rows.insert(place, row),
    }
}

fn sum(rows: &[Row]) -> Usage {
    rows.iter()
        .fold(Usage::default(), |sum, &[_, spans, bytes, series]| Usage {
            spans: sum.spans.saturating_add(spans),
            bytes: sum.bytes.saturating_add(bytes),
            max_series: sum.max_series.max(series),
        })
}

/// Formats a day since the Unix epoch, such as `2026-01-31`.
fn date(day: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(day.min(MAX_DAY.into())) * DAY_SECONDS;
    let mut text = humantime::format_rfc3339_seconds(time).to_string();
    text.truncate("2026-01-31".len());
    text
}

fn parse_day(date: &str) -> Option<u32> {
    let time = humantime::parse_rfc3339(&format!("{date}T00:00:00Z")).ok()?;
    u32::try_from(time.duration_since(UNIX_EPOCH).ok()?.as_secs() / u64::from(DAY_SECONDS)).ok()
}

/// Returns the key of a day or a month. The store's keys have the syntax of tenant ids.
fn key(name: &str) -> Result<TenantId, StoreError> {
    TenantId::parse(name).map_err(invalid)
}

fn encode<T: Serialize>(usage: &T) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(&Versioned {
        format: FORMAT,
        usage,
    })
    .map_err(invalid)
}

fn decode<T: DeserializeOwned + Default>(bytes: Option<&[u8]>) -> Result<T, StoreError> {
    let Some(bytes) = bytes else {
        return Ok(T::default());
    };
    let read: Versioned<T> = serde_json::from_slice(bytes).map_err(invalid)?;
    match read.format {
        FORMAT => Ok(read.usage),
        other => Err(invalid(format!("unknown format {other}"))),
    }
}

fn invalid(why: impl std::fmt::Display) -> StoreError {
    StoreError::Record(format!("of usage is invalid: {why}"))
}

fn file_error(source: std::io::Error) -> StoreError {
    StoreError::File {
        path: UNWRITTEN.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests;
