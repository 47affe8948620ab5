//! Keeps a layer of overrides equal to its documents in the store.
//!
//! A poll lists all objects and fetches those whose tag in the listing changed. In between, a
//! [`ChangeNotice`] of another node causes a fetch of the tenants that it names. On every node, also the
//! writing one, each write is followed by a fetch that begins after it.

// Long file: writes, fetches and polls of a document are ordered by one sequence of numbers.

pub(crate) mod change_notice;
pub(crate) mod metrics;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use document_store::{PutError, Store, StoreError, Stored, Version, blocking, hedged};
use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use model::TenantId;
use parking_lot::Mutex;
use settings::{Problem, Problems};
use telemetry::gauge_value;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::change_notice::ChangeNotice;
use self::metrics::UserConfigurableMetrics;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::user_configurable::follower";

/// How long the start waits for the store to make progress.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Poll interval after a failure, if the configured interval is longer.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Minimum pause between polls, however many notices ask for one.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// How long a write waits for the fetch that follows it.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of concurrent fetches, and number of documents that are applied at once.
const CONCURRENT_FETCHES: usize = 16;
const APPLY_BATCH: usize = 256;

/// A layer whose documents are in the store. Its methods may block.
pub(crate) trait StoredLayer: Send + Sync + 'static {
    /// The name of the layer in logs.
    const NAME: &'static str;

    /// The settings of one tenant.
    type Document: Send + 'static;

    /// Parses stored bytes; `None` if the settings were deleted.
    fn parse(bytes: &[u8]) -> Result<Option<Self::Document>, Problems>;

    /// Replaces the settings of some tenants.
    fn apply(&self, documents: Vec<(TenantId, Option<Self::Document>)>);

    /// Reports that a tenant's stored bytes are invalid.
    fn reject(&self, tenant: &TenantId, problems: &Problems);

    /// Reports that a tenant's object has disappeared, right before its settings are removed.
    fn disappear(&self, _tenant: &TenantId) {}

    /// Returns whether a tenant's document stays in force if the store is suddenly empty.
    fn outlasts_empty_store(&self, _tenant: &TenantId) -> bool {
        false
    }
}

/// Reads and writes the documents of a layer, and applies them.
#[derive(Debug)]
pub(crate) struct Follower<L> {
    pub(crate) layer: L,
    pub(crate) metrics: UserConfigurableMetrics,
    pub(crate) store: Store,
    known: Mutex<BTreeMap<TenantId, KnownDocument>>,
    /// Numbers the requests to the store, so that a slow one cannot replace the result of a later one.
    sequence: AtomicU64,
    notice: Mutex<ChangeNotice>,
    /// The tenants that notices have named, until they are fetched.
    outdated: Mutex<BTreeSet<TenantId>>,
    fetch_wanted: Notify,
    poll_wanted: Notify,
}

/// A tenant's stored settings, as this process last saw them.
#[derive(Debug, Default)]
struct KnownDocument {
    /// The tag in the listing when the settings were fetched. Without one, the next poll fetches them again.
    tag: Option<String>,
    /// The version in force, if there is one.
    version: Option<Version>,
    is_invalid: bool,
    /// Sequence number of the request that they come from.
    sequence: u64,
}

/// A document that was fetched or written.
pub(crate) struct Update<D> {
    tenant: TenantId,
    tag: Option<String>,
    sequence: u64,
    content: Content<D>,
}

/// Parsed settings with their version; `None` if they were deleted.
type Content<D> = Result<Option<(D, Version)>, Problems>;

impl<L: StoredLayer> Follower<L> {
    /// Creates a follower. The layer already has settings of the tenants `restored`.
    pub(crate) fn new(
        layer: L,
        store: Store,
        metrics: UserConfigurableMetrics,
        restored: Vec<TenantId>,
    ) -> Arc<Self> {
        let known = restored
            .into_iter()
            .map(|tenant| (tenant, KnownDocument::default()));
        Arc::new(Self {
            layer,
            metrics,
            store,
            known: Mutex::new(known.collect()),
            sequence: AtomicU64::new(1),
            notice: Mutex::default(),
            outdated: Mutex::default(),
            fetch_wanted: Notify::new(),
            poll_wanted: Notify::new(),
        })
    }

    /// Returns the version of a tenant's settings in force.
    pub(crate) fn version(&self, tenant: &TenantId) -> Option<Version> {
        self.known.lock().get(tenant)?.version.clone()
    }

    /// Returns the number of tenants with stored settings.
    pub(crate) fn tenants(&self) -> usize {
        self.known.lock().len()
    }

    /// Returns the latest changes by this process.
    pub(crate) fn notice(&self) -> ChangeNotice {
        self.notice.lock().clone()
    }

    /// Schedules a fetch of the documents that another node has changed between two of its notices.
    pub(crate) fn follow(&self, before: &ChangeNotice, now: &ChangeNotice) {
        let (tenants, are_all) = now.since(before);
        self.fetch_soon(tenants);
        if !are_all {
            self.poll_wanted.notify_one();
        }
    }

    fn fetch_soon(&self, tenants: impl IntoIterator<Item = TenantId>) {
        self.outdated.lock().extend(tenants);
        self.fetch_wanted.notify_one();
    }

    /// Reads a tenant's object without applying it.
    pub(crate) async fn get(&self, tenant: &TenantId) -> Result<Option<Stored>, StoreError> {
        self.metrics.fetches.inc();
        let fetched = self.store.get(tenant).await;
        fetched.inspect_err(|_| _ = self.metrics.fetch_failures.inc())
    }

    /// Writes a tenant's object as [`Store::put`] does, without applying it.
    pub(crate) async fn put(
        &self,
        tenant: &TenantId,
        before: Option<&Stored>,
        bytes: bytes::Bytes,
    ) -> Result<(), PutError> {
        let written = async {
            if before.is_none() {
                Box::pin(self.reject_empty_store()).await?;
            }
            self.store.put(tenant, before, bytes).await
        }
        .await;
        let operation = format!("write {}", L::NAME);
        match &written {
            Ok(()) => {
                self.metrics.writes.inc();
                self.metrics.store_failing.succeeded(&operation);
            }
            Err(PutError::Changed) => _ = self.metrics.conflicts.inc(),
            Err(PutError::Store(error)) => {
                self.metrics.write_failures.inc();
                self.metrics.store_failing.failed(&operation, error);
                // If this is an outage, polls notice its end.
                self.poll_wanted.notify_one();
            }
        }
        written
    }

    /// Fails if the store has lost all documents. After a write, polls would take that one for the whole store.
    async fn reject_empty_store(&self) -> Result<(), StoreError> {
        let outlasts = |tenant: &&TenantId| self.layer.outlasts_empty_store(tenant);
        let expected = self.known.lock().keys().find(outlasts).cloned();
        // A listing is costly, so one document is tried first.
        if let Some(expected) = expected
            && matches!(self.store.get(&expected).await, Ok(None))
            && self.store.list().await?.is_empty()
        {
            return Err(StoreError::Empty);
        }
        Ok(())
    }

    /// Writes the bytes of a document, applies it, and tells other nodes. Not cancel-safe.
    pub(crate) async fn publish(
        self: &Arc<Self>,
        tenant: &TenantId,
        before: Option<&Stored>,
        bytes: bytes::Bytes,
    ) -> Result<(), PutError> {
        let sequence = self.next_sequence();
        let written = self.put(tenant, before, bytes.clone()).await;
        // A write that seems to have failed can be in the store, too.
        self.notice.lock().add(tenant);
        if written.is_err() {
            self.fetch_soon([tenant.clone()]);
            return written;
        }
        // The change applies even if the store fails from now on.
        if let Ok(content) = Self::parse(bytes).await {
            let update = Update {
                tenant: tenant.clone(),
                tag: None,
                sequence,
                content,
            };
            self.apply(vec![update]).await;
        }
        // A fetch that overlaps the write can have an older or a newer document. One that begins now replaces both.
        if timeout(READ_BACK_TIMEOUT, self.refresh(tenant.clone()))
            .await
            .is_err()
        {
            self.fetch_soon([tenant.clone()]);
        }
        Ok(())
    }

    async fn parse(bytes: bytes::Bytes) -> Result<Content<L::Document>, StoreError> {
        blocking(move || {
            Ok(L::parse(&bytes).map(|document| document.map(|it| (it, Version::of(&bytes)))))
        })
        .await
    }

    /// Reads all stored settings once, unless the store makes no progress for too long.
    pub(crate) async fn poll_at_start(self: &Arc<Self>) -> Result<(), StoreError> {
        let mut polling = pin!(self.poll());
        let fetched = || {
            self.known
                .lock()
                .values()
                .filter(|known| known.tag.is_some())
                .count()
        };
        let mut progress = 0;
        let polled = loop {
            match timeout(START_TIMEOUT, &mut polling).await {
                Ok(polled) => break polled,
                Err(_) if fetched() > progress => progress = fetched(),
                Err(_) => {
                    self.metrics.list_failures.inc();
                    break Err(StoreError::TimedOut);
                }
            }
        };
        self.record_poll(&polled);
        polled.inspect_err(|_| self.poll_wanted.notify_one())
    }

    fn record_poll(&self, polled: &Result<(), StoreError>) {
        let operation = format!("read {}", L::NAME);
        self.metrics.store_failing.probed(&operation, polled);
    }

    /// Applies changes forever. Cancel-safe.
    pub(crate) async fn run(self: &Arc<Self>, interval: Duration) {
        let fetch_forever = async {
            // Each tenant is applied on its own, so that a slow request holds up no revocation.
            let mut running = FuturesUnordered::new();
            loop {
                while running.len() < CONCURRENT_FETCHES {
                    let Some(tenant) = self.outdated.lock().pop_first() else {
                        break;
                    };
                    running.push(self.refresh(tenant));
                }
                tokio::select! {
                    () = self.fetch_wanted.notified() => {}
                    Some(()) = running.next() => {}
                }
            }
        };
        tokio::join!(self.poll_forever(interval), fetch_forever);
    }

    async fn poll_forever(self: &Arc<Self>, interval: Duration) {
        let mut is_failing = false;
        loop {
            let pause = if is_failing {
                interval.min(RETRY_INTERVAL)
            } else {
                interval
            };
            sleep(MIN_PAUSE).await;
            let _ = timeout(pause.saturating_sub(MIN_PAUSE), self.poll_wanted.notified()).await;
            let polled = self.poll().await;
            self.record_poll(&polled);
            match &polled {
                Ok(()) if is_failing => {
                    tracing::info!(target: LOG_TARGET, "the store of {} responds again", L::NAME)
                }
                Err(error) if !is_failing => tracing::warn!(
                    target: LOG_TARGET,
                    error = error as &dyn Error,
                    "cannot poll the store of {}; the current ones stay in force",
                    L::NAME
                ),
                _ => {}
            }
            is_failing = polled.is_err();
        }
    }

    async fn refresh(self: &Arc<Self>, tenant: TenantId) {
        match hedged(|| self.fetch(tenant.clone(), None)).await {
            Ok(update) => self.apply(vec![update]).await,
            // Polls log the failure and retry.
            Err(_) => self.poll_wanted.notify_one(),
        }
    }

    /// Applies all changes in the store.
    ///
    /// # Errors
    ///
    /// If the store cannot be listed, or a document cannot be fetched. The other documents apply.
    pub(crate) async fn poll(self: &Arc<Self>) -> Result<(), StoreError> {
        self.metrics.lists.inc();
        let sequence = self.next_sequence();
        let listed = self.store.list().await;
        let listed = listed.inspect_err(|_| _ = self.metrics.list_failures.inc())?;
        let follower = Arc::clone(self);
        let compare = move || follower.compare_listing(listed.into_iter().collect(), sequence);
        self.fetch_and_apply(blocking(compare).await?).await
    }

    /// Removes the settings of tenants that are no longer in the store. Returns the tenants with a new tag.
    fn compare_listing(
        &self,
        listed: BTreeMap<TenantId, String>,
        sequence: u64,
    ) -> Result<Vec<(TenantId, Option<String>)>, StoreError> {
        let mut known = self.known.lock();
        let outlasts = |(tenant, seen): (&TenantId, &KnownDocument)| {
            seen.sequence < sequence && self.layer.outlasts_empty_store(tenant)
        };
        if listed.is_empty() && known.iter().any(outlasts) {
            self.metrics.list_failures.inc();
            return Err(StoreError::Empty);
        }
        let (mut gone, mut count) = (Vec::new(), 0_usize);
        known.retain(|tenant, seen| {
            // A document that was written or fetched after the listing began can be missing in it.
            let stays = listed.contains_key(tenant) || seen.sequence > sequence;
            if !stays {
                // Settings from the local copy have no version, and the sequence number 0.
                count += usize::from(seen.version.is_some() || seen.sequence == 0);
                self.layer.disappear(tenant);
                gone.push((tenant.clone(), None));
            }
            stays
        });
        if count > 0 {
            tracing::warn!(
                target: LOG_TARGET,
                count,
                "documents have disappeared from the store of {}, and no longer apply",
                L::NAME
            );
        }
        self.apply_to_layer(gone, &known);
        let tagged = listed.into_iter().map(|(tenant, tag)| (tenant, Some(tag)));
        Ok(tagged
            .filter(|(tenant, tag)| known.get(tenant).is_none_or(|seen| seen.tag != *tag))
            .collect())
    }

    async fn fetch_and_apply(
        self: &Arc<Self>,
        tenants: Vec<(TenantId, Option<String>)>,
    ) -> Result<(), StoreError> {
        let fetches = stream::iter(tenants).map(|(tenant, tag)| self.fetch(tenant, tag));
        let mut batches = fetches
            .buffer_unordered(CONCURRENT_FETCHES)
            .chunks(APPLY_BATCH);
        let mut result = Ok(());
        while let Some(batch) = batches.next().await {
            let mut updates = Vec::new();
            for fetched in batch {
                match fetched {
                    Ok(update) => updates.push(update),
                    Err(error) => result = Err(error),
                }
            }
            self.apply(updates).await;
        }
        result
    }

    /// Fetches and parses the settings of a tenant. `tag` is its tag in a listing.
    pub(crate) async fn fetch(
        &self,
        tenant: TenantId,
        tag: Option<String>,
    ) -> Result<Update<L::Document>, StoreError> {
        let sequence = self.next_sequence();
        let content = match self.get(&tenant).await {
            // Only a poll can tell a removed document from an empty store.
            Ok(None) if self.layer.outlasts_empty_store(&tenant) => return Err(StoreError::Empty),
            Ok(None) => Ok(None),
            Ok(Some(stored)) => Self::parse(stored.bytes).await?,
            // A retry would not help.
            Err(error @ StoreError::TooLong { .. }) => {
                Err(Problem::new("", error.to_string()).into())
            }
            Err(error) => return Err(error),
        };
        Ok(Update {
            tenant,
            tag,
            sequence,
            content,
        })
    }

    /// Applies documents, except where a later request has finished first.
    pub(super) async fn apply(self: &Arc<Self>, updates: Vec<Update<L::Document>>) {
        let follower = Arc::clone(self);
        // This fails only after a panic, which is logged.
        let _ = spawn_blocking(move || follower.apply_blocking(updates)).await;
    }

    fn apply_blocking(&self, updates: Vec<Update<L::Document>>) {
        let mut known = self.known.lock();
        let mut documents = Vec::new();
        for update in updates {
            let seen = known.entry(update.tenant.clone()).or_default();
            if seen.sequence > update.sequence {
                continue;
            }
            (seen.tag, seen.sequence) = (update.tag, update.sequence);
            seen.is_invalid = update.content.is_err();
            match update.content {
                Ok(content) => {
                    let (document, version) = content.unzip();
                    seen.version = version;
                    documents.push((update.tenant, document));
                }
                Err(problems) => {
                    self.layer.reject(&update.tenant, &problems);
                    tracing::warn!(
                        target: LOG_TARGET,
                        tenant = %update.tenant,
                        layer = L::NAME,
                        problems = problems.summary(),
                        "the stored overrides of this tenant are invalid; its last valid ones stay in force"
                    );
                }
            }
        }
        // Still under the lock, so that the layer gets a tenant's documents in the order of their sequence numbers.
        self.apply_to_layer(documents, &known);
    }

    /// Replaces the settings of some tenants, and updates the gauges.
    fn apply_to_layer(
        &self,
        documents: Vec<(TenantId, Option<L::Document>)>,
        known: &BTreeMap<TenantId, KnownDocument>,
    ) {
        if !documents.is_empty() {
            self.layer.apply(documents);
        }
        let count = |matches: fn(&KnownDocument) -> bool| {
            gauge_value(known.values().filter(|seen| matches(seen)).count())
        };
        self.metrics
            .documents
            .set(count(|seen| seen.version.is_some()));
        self.metrics
            .refused_documents
            .set(count(|seen| seen.is_invalid));
    }

    fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }
}
