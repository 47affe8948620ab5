//! The usage of tenants in the store, as grow-only counters: a write keeps the higher of two values, so it can be
//! repeated and reordered. See docs/internals/adr/0062-usage-as-grow-only-counters.md.
//!
//! The object of a day has the tallies of tenants. The object of a month has their sums for each day, so a report
//! reads no days. Spans and samples each have such objects.

// Long file: batches, their retries and their files share the layout of the objects.

mod backup;
mod journal;
mod kinds;
mod lookup;
mod plans;
mod progress;
mod reports;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use api::usage::Usage;
use document_store::config::StoreConfig;
use document_store::{PATCH_ATTEMPTS, PutError, Store, StoreError, Stored, back_off, blocking};
use lifecycle::durable_files;
use model::{Clock, TenantId};
use overrides::OVERRIDES_DIR;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use telemetry::{StoreFailures, error_chain};
use tokio::time::{Instant, sleep, timeout};

use self::journal::Journal;
use self::kinds::{ByKind, Kind};
use self::lookup::BlockCache;
use self::plans::Observed;
use self::reports::Reading;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::usage_store";

/// The file in the data directory with the tallies that the store has not confirmed.
const UNWRITTEN: &str = "unwritten-usage.json";

/// The same for plans.
const UNWRITTEN_PLANS: &str = "unwritten-plans.json";

const FORMAT: u32 = 1;

/// The number of months that are kept before the current one.
const KEPT_MONTHS: u32 = 13;

/// The usual pause after a failed write, and the longest time for which a month is cached or the journal grows.
const MINUTE: Duration = Duration::from_secs(60);

/// The longest pause before the usage of the previous process is written. Until gossip has shown whether this node
/// has the store of its cluster, the usage is safer on disk.
const RESUME_DELAY: Duration = Duration::from_secs(5);

/// Timeout for the write that a deletion waits for.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for a write without tallies that a stop or a deletion waits for.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(2);

const DAY_SECONDS: u32 = 86_400;
const DAY_MS: u64 = 86_400_000;

/// The last day that RFC 3339 can express, since the Unix epoch.
const MAX_DAY: u32 = 2_932_896;

/// A month in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(u32);

/// Collects usage, writes it in batches, and reads reports. Clones share it and are cheap.
#[derive(Clone, Debug)]
pub struct UsageStore(Arc<Inner>);

/// What the store needs to know about the rest of the process. Without it, neither plans nor progress are stored.
pub struct UsageSources {
    /// The id of this node.
    pub node: String,
    /// A number that increases with each start in a cluster.
    pub incarnation: u64,
    /// Returns the ids and incarnations of the generators in the ring, including dead ones.
    pub generators: List<(String, u64)>,
    /// Returns the tenants that have an account or settings.
    pub customers: List<TenantId>,
    /// Returns whether a tenant is one of those.
    pub is_customer: LookUp<bool>,
    /// Returns whether a tenant is deleted. The runtime file can still have its settings.
    pub is_deleted: LookUp<bool>,
    /// Returns whether a tenant is suspended.
    pub is_suspended: LookUp<bool>,
    /// Returns the plan of a tenant.
    pub plan: LookUp<Option<String>>,
}

type List<T> = Box<dyn Fn() -> Vec<T> + Send + Sync>;
type LookUp<T> = Box<dyn Fn(&TenantId) -> T + Send + Sync>;

#[derive(Debug)]
struct Inner {
    store: Store,
    clock: Clock,
    interval: Duration,
    /// The data directory. The lock orders the writes of its file.
    storage: Mutex<PathBuf>,
    unwritten: Mutex<ByKind<Days>>,
    /// Held while a batch is written. Concurrent deletions then share the next batch, and do not defeat each other's writes.
    writing: tokio::sync::Mutex<()>,
    sources: OnceLock<UsageSources>,
    plans: Mutex<Observed>,
    /// The generators that the ring has had since the last mark, with their incarnations.
    members: Mutex<BTreeMap<String, u64>>,
    journal: Arc<Journal>,
    failures: StoreFailures,
    /// The months that tenants have asked for, with the time at which each was opened.
    cached: Mutex<BTreeMap<Month, (Instant, Reading)>>,
    blocks: BlockCache,
}

/// A key, and the numbers of a [`Kind`]: two that add up, and a peak. The key is the id of a tally, or in a month the
/// day since the Unix epoch.
type Row = [u64; 4];

/// The rows of each tenant, sorted by key.
type Table = BTreeMap<String, Vec<Row>>;

/// The tallies of each day since the Unix epoch.
type Days = BTreeMap<u32, Table>;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    usage: T,
    /// The second half of a [`ByKind`].
    #[serde(skip_serializing_if = "Option::is_none")]
    samples: Option<T>,
    /// The second half of a backup's part with plans.
    #[serde(skip_serializing_if = "Option::is_none")]
    suspensions: Option<T>,
}

impl<T> Versioned<T> {
    fn encode(usage: T, samples: Option<T>) -> Result<Vec<u8>, StoreError>
    where
        T: Serialize,
    {
        let document = Self {
            format: FORMAT,
            usage,
            samples,
            suspensions: None,
        };
        serde_json::to_vec(&document).map_err(invalid)
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError>
    where
        T: DeserializeOwned,
    {
        let read: Self = serde_json::from_slice(bytes).map_err(invalid)?;
        match read.format {
            FORMAT => Ok(read),
            other => Err(invalid(format!("unknown format {other}"))),
        }
    }
}

impl Month {
    /// Parses a month such as `2026-01`.
    pub fn parse(text: &str) -> Option<Self> {
        let (year, month) = text.split_once('-')?;
        let (year, month) = (year.parse::<u32>().ok()?, month.parse::<u32>().ok()?);
        ((1970..=9999).contains(&year) && (1..=12).contains(&month))
            .then(|| Self(year * 12 + month - 1))
    }

    /// Returns this month and the earlier ones that the store keeps, newest first.
    pub fn and_earlier(self) -> impl Iterator<Item = Self> {
        (self.0.saturating_sub(KEPT_MONTHS)..=self.0)
            .rev()
            .map(Self)
    }

    /// Returns its days since the Unix epoch.
    fn days(self) -> std::ops::Range<u32> {
        let first = |month: Self| parse_day(&format!("{month}-01")).unwrap_or(MAX_DAY + 1);
        first(self)..first(Self(self.0 + 1))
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

impl std::fmt::Debug for UsageSources {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("UsageSources")
            .finish_non_exhaustive()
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
        let mut unwritten = load(storage, UNWRITTEN, ByKind::decode);
        let mut plans = Observed::default();
        plans.unwritten = load(storage, UNWRITTEN_PLANS, decode);
        Self(Arc::new(Inner {
            sources: OnceLock::new(),
            plans: Mutex::new(plans),
            members: Mutex::default(),
            journal: Arc::new(Journal::open(storage, &mut unwritten, failures.clone())),
            store: store.of_usage(),
            clock,
            interval: interval.max(Duration::from_secs(1)),
            storage: Mutex::new(storage.to_owned()),
            unwritten: Mutex::new(unwritten),
            writing: tokio::sync::Mutex::default(),
            failures,
            cached: Mutex::default(),
            blocks: BlockCache::default(),
        }))
    }

    /// Connects the store to the rest of the process. Only the first call has an effect.
    pub fn connect(&self, sources: UsageSources) {
        self.0.sources.get_or_init(|| sources);
    }

    /// Returns the current time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.0.clock.corrected_millis()).unwrap_or(0)
    }

    /// Returns the current day since the Unix epoch.
    pub fn today(&self) -> u32 {
        u32::try_from(self.now_ms() / DAY_MS).unwrap_or(0)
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
        self.observe_plan(tenant, day);
        let mut days = ByKind::<Days>::default();
        for kind in Kind::ALL {
            let table = |row| Table::from([(tenant.to_string(), vec![row])]);
            days[kind].extend(kind.row(id, usage).map(|row| (day, table(row))));
        }
        // The batch comes first, because saving it removes the lines that were appended before.
        raise_days(&mut self.0.unwritten.lock(), days.clone());
        self.0.journal.append(&days);
    }

    /// Waits until all spans that were offered so far survive a power failure, unless the disk fails or stalls.
    /// Cancel-safe.
    pub async fn flush(&self) {
        self.0.journal.flush().await;
    }

    /// Does the same, and blocks. If the disk stalls, one caller waits for it.
    pub fn flush_blocking(&self) {
        self.0.journal.flush_blocking();
    }

    /// Returns the days for which the store lacks spans or series that were offered for a tenant.
    pub fn unwritten_days(&self, tenant: &TenantId) -> Vec<u32> {
        let unwritten = self.0.unwritten.lock();
        let days =
            (unwritten.spans.iter()).filter(|(_, table)| table.contains_key(tenant.as_str()));
        days.map(|(day, _)| *day).collect()
    }

    /// Returns whether the store lacks a tally of either kind that was offered for a tenant.
    fn lacks_usage_of(&self, tenant: &TenantId) -> bool {
        let unwritten = self.0.unwritten.lock();
        let mut tables = unwritten.spans.values().chain(unwritten.samples.values());
        tables.any(|table| table.contains_key(tenant.as_str()))
    }

    /// Writes a batch at each interval, and removes old months. Never returns. Cancel-safe.
    ///
    /// `offered_until` returns the time before which all counts of this generator are offered or at another generator,
    /// in milliseconds since the Unix epoch.
    pub async fn run(&self, offered_until: impl Fn() -> i64 + Sync) {
        let observe_forever = async {
            loop {
                self.observe_customers();
                self.observe_generators();
                sleep(MINUTE).await;
            }
        };
        // This empties the journal, which gets a line from each collection.
        let save_forever = async {
            loop {
                sleep((self.0.interval / 60).clamp(Duration::from_secs(1), MINUTE)).await;
                if self.has_unwritten() {
                    self.save_unwritten().await;
                }
            }
        };
        tokio::join!(
            observe_forever,
            self.write_forever(&offered_until),
            save_forever
        );
    }

    fn has_unwritten(&self) -> bool {
        let has_tallies = !self.0.unwritten.lock().is_empty();
        has_tallies || !self.0.plans.lock().unwritten.is_empty()
    }

    async fn write_forever(&self, offered_until: &(impl Fn() -> i64 + Sync)) {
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
            let mark_ms = u64::try_from(offered_until()).unwrap_or(0);
            if let Err(error) = Box::pin(self.write_until(mark_ms)).await {
                let error = error_chain(&error);
                tracing::warn!(target: LOG_TARGET, %error, "cannot write usage to the store; reports lack it until a retry succeeds");
                pause = interval.min(MINUTE).mul_f64(rand::random_range(0.5..1.5));
            } else if expired_in.replace(self.today()) != Some(self.today())
                && let Err(error) = Box::pin(self.remove_old_months()).await
            {
                let error = error_chain(&error);
                tracing::warn!(target: LOG_TARGET, %error, "cannot remove old usage from the store; check the permission to delete");
            }
        }
    }

    async fn write_until(&self, mark_ms: u64) -> Result<(), StoreError> {
        self.write().await?;
        self.write_mark(Some(mark_ms)).await
    }

    /// Writes the last batch of this process. If it `has_offered_all` of its counts, reports no longer wait for it.
    /// Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store lacks tallies. They are then in the data directory.
    pub async fn close(&self, has_offered_all: bool) -> Result<(), StoreError> {
        self.observe_customers();
        if !self.0.unwritten.lock().is_empty() {
            self.write().await?;
        }
        let rest = async {
            self.write().await?;
            self.write_mark((!has_offered_all).then_some(0)).await
        };
        if let Err(error) = timeout(BRIEF_TIMEOUT, Box::pin(rest))
            .await
            .unwrap_or(Err(StoreError::TimedOut))
        {
            let error = error_chain(&error);
            tracing::warn!(target: LOG_TARGET, %error, "cannot tell the store that this generator has stopped; reports of usage wait up to a day for its next start");
        }
        Ok(())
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

    /// Writes a batch if the store lacks usage or the plan of a tenant that is being deleted. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store still lacks usage of this tenant, after at most ten seconds.
    pub async fn write_for(&self, tenant: &TenantId) -> Result<(), StoreError> {
        self.observe_deletion(tenant);
        let has_plan =
            (self.0.plans.lock().unwritten.values()).any(|it| it.0.contains_key(tenant.as_str()));
        let limit = match self.lacks_usage_of(tenant) {
            true => DELETION_TIMEOUT,
            false if has_plan => BRIEF_TIMEOUT,
            false => return Ok(()),
        };
        let written = timeout(limit, self.write()).await;
        if !self.lacks_usage_of(tenant) {
            return Ok(());
        }
        written.unwrap_or(Err(StoreError::TimedOut))
    }

    async fn write_batch(&self) -> Result<(), StoreError> {
        if !self.has_unwritten() {
            return Ok(());
        }
        // The states of these tallies may be gone before the store responds.
        self.save_unwritten().await;
        let _writing = self.0.writing.lock().await;
        let mut batch = self.0.unwritten.lock().clone();
        let plans = self.0.plans.lock().unwritten.clone();
        if batch.is_empty() && plans.is_empty() {
            return Ok(());
        }
        self.0.store.check_shared()?;
        let mut result = Ok(());
        for (name, plans) in plans {
            match Box::pin(self.write_plans(&name, plans)).await {
                Err(error @ StoreError::Record(_)) => result = Err(error),
                written => written?,
            }
        }
        for kind in Kind::ALL {
            for (day, tallies) in std::mem::take(&mut batch[kind]) {
                match Box::pin(self.write_day(kind, day, tallies)).await {
                    // A damaged object must not hold back other days.
                    Err(error @ StoreError::Record(_)) => result = Err(error),
                    written => written?,
                }
            }
        }
        self.save_unwritten().await;
        self.0.cached.lock().clear();
        result
    }

    async fn write_day(&self, kind: Kind, day: u32, tallies: Table) -> Result<(), StoreError> {
        let mut sums = self.merge(kind, &date(day.into()), &tallies).await?;
        for rows in sums.values_mut() {
            *rows = vec![row_of_day(day, rows)];
        }
        self.merge(kind, &Month::of_day(day).to_string(), &sums)
            .await?;
        let unwritten = &mut self.0.unwritten.lock()[kind];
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

    /// Raises the rows of a day or a month, and returns all its rows.
    async fn merge(&self, kind: Kind, date: &str, rows: &Table) -> Result<Table, StoreError> {
        let (name, rows) = (kind.object(date), rows.clone());
        let missing = || table_of(&self.0.store, kind, date, None);
        self.update_or(&name, missing, move |table| {
            raise_table(table, rows.clone())
        })
        .await
    }

    async fn update<T>(
        &self,
        name: &str,
        change: impl Fn(&mut T) + Send + Sync + 'static,
    ) -> Result<T, StoreError>
    where
        T: Serialize + DeserializeOwned + Default + Send + 'static,
    {
        Box::pin(self.update_or(name, || read(None), change)).await
    }

    /// Changes an object with a conditional write, and returns its content. A new one starts with that of `missing`.
    async fn update_or<T, F>(
        &self,
        name: &str,
        missing: impl Fn() -> F,
        change: impl Fn(&mut T) + Send + Sync + 'static,
    ) -> Result<T, StoreError>
    where
        T: Serialize + DeserializeOwned + Default + Send + 'static,
        F: Future<Output = Result<T, StoreError>>,
    {
        let (key, change) = (key(name)?, Arc::new(change));
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let stored = self.0.store.get(&key).await?;
            let mut content = match &stored {
                Some(stored) => read(Some(stored)).await?,
                None => missing().await?,
            };
            let change = Arc::clone(&change);
            let (bytes, content) = blocking(move || {
                change(&mut content);
                Ok((encode(&content)?, content))
            })
            .await?;
            if stored.as_ref().is_some_and(|it| it.bytes == bytes) {
                return Ok(content);
            }
            match self.0.store.put(&key, stored.as_ref(), bytes.into()).await {
                Ok(()) => return Ok(content),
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
            let tallies = (!unwritten.is_empty()).then(|| unwritten.encode());
            save(&storage, UNWRITTEN, tallies.transpose()?)?;
            durable_files::remove_file(&rotated).map_err(|it| file_error(UNWRITTEN, it))?;
            let plans = inner.plans.lock().unwritten.clone();
            let plans = (!plans.is_empty()).then(|| encode(&plans));
            save(&storage, UNWRITTEN_PLANS, plans.transpose()?)
        });
        if let Err(error) = saved.await {
            let error = error_chain(&error);
            tracing::warn!(target: LOG_TARGET, %error, "cannot save unwritten usage; check the disk of storage.path");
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
}

fn load<T: Default>(
    storage: &Path,
    file: &str,
    decode: fn(Option<&[u8]>) -> Result<T, StoreError>,
) -> T {
    durable_files::if_found(std::fs::read(storage.join(file)))
        .map_err(|error| file_error(file, error))
        .and_then(|bytes| decode(bytes.as_deref()))
        .unwrap_or_else(|error| {
            let error = error_chain(&error);
            tracing::error!(target: LOG_TARGET, %error, file, "cannot read unwritten usage, so reports may lack it");
            T::default()
        })
}

/// Replaces a file, or removes it if there is no content.
fn save(storage: &Path, file: &str, content: Option<Vec<u8>>) -> Result<(), StoreError> {
    let saved = match content {
        None => durable_files::remove_file(&storage.join(file)),
        Some(bytes) => durable_files::replace(storage, file, &bytes),
    };
    saved.map_err(|error| file_error(file, error))
}

async fn fetch<T: DeserializeOwned + Default + Send + 'static>(
    store: &Store,
    name: &str,
) -> Result<T, StoreError> {
    read(Box::pin(store.get(&key(name)?)).await?.as_ref()).await
}

/// Decodes the object of a day or a month. A missing month is added up from its days, so deleting a damaged one
/// repairs it.
async fn table_of(
    store: &Store,
    kind: Kind,
    date: &str,
    stored: Option<&Stored>,
) -> Result<Table, StoreError> {
    match (stored, Month::parse(date)) {
        (None, Some(month)) => Box::pin(add_up_days(store, kind, month)).await,
        _ => read(stored).await,
    }
}

async fn read<T: DeserializeOwned + Default + Send + 'static>(
    stored: Option<&Stored>,
) -> Result<T, StoreError> {
    let bytes = stored.map(|it| it.bytes.clone());
    blocking(move || decode(bytes.as_deref())).await
}

async fn add_up_days(store: &Store, kind: Kind, month: Month) -> Result<Table, StoreError> {
    let mut sums = Table::new();
    for (day, key) in stored_days(store, kind, month).await? {
        let tallies: Table = unless_damaged(&key, read(store.get(&key).await?.as_ref()).await)?;
        for (tenant, rows) in tallies {
            raise(sums.entry(tenant).or_default(), row_of_day(day, &rows));
        }
    }
    Ok(sums)
}

/// Lists the days of a month that have an object, with their keys.
async fn stored_days(
    store: &Store,
    kind: Kind,
    month: Month,
) -> Result<BTreeMap<u32, TenantId>, StoreError> {
    let keys = store.list().await?.into_iter();
    let day_of = |key: &TenantId| parse_day(key.as_str().strip_suffix(kind.suffix())?);
    let days = keys.filter_map(|(key, _)| Some((day_of(&key)?, key)));
    Ok(days.filter(|it| Month::of_day(it.0) == month).collect())
}

/// Treats a damaged day as empty, so that it does not hold back the others.
fn unless_damaged<T: Default>(
    day: &TenantId,
    read: Result<T, StoreError>,
) -> Result<T, StoreError> {
    match read {
        Err(error @ StoreError::Record(_)) => {
            tracing::error!(target: LOG_TARGET, %error, %day, "cannot read the usage of a day, so its month lacks it; restore the object of the day, then delete that of the month");
            Ok(T::default())
        }
        read => read,
    }
}

fn row_of_day(day: u32, tallies: &[Row]) -> Row {
    let add = |sum: Row, row: &Row| {
        [
            sum[0],
            sum[1].saturating_add(row[1]),
            sum[2].saturating_add(row[2]),
            sum[3].max(row[3]),
        ]
    };
    tallies.iter().fold([day.into(), 0, 0, 0], add)
}

/// Raises the rows of `known` to those of `days`.
fn raise_days(known: &mut ByKind<Days>, mut days: ByKind<Days>) {
    for kind in Kind::ALL {
        for (day, table) in std::mem::take(&mut days[kind]) {
            raise_table(known[kind].entry(day).or_default(), table);
        }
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
    Versioned::encode(usage, None)
}

fn decode<T: DeserializeOwned + Default>(bytes: Option<&[u8]>) -> Result<T, StoreError> {
    let read = bytes.map(Versioned::<T>::decode).transpose()?;
    Ok(read.map(|it| it.usage).unwrap_or_default())
}

fn invalid(why: impl std::fmt::Display) -> StoreError {
    StoreError::Record(format!("of usage is invalid: {why}"))
}

fn file_error(file: &str, source: std::io::Error) -> StoreError {
    StoreError::File {
        path: file.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests;
