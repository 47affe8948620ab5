//! Keeps a layer of overrides equal to its documents in the store.
//!
//! A [poll](polling) finds all changes: in a small store by a listing, and in a large one through its [`index`]. In
//! between, a [`ChangeNotice`] of another node causes a fetch of the tenants that it names. On every node, also the
//! writing one, each write is followed by a fetch that begins after it.

// Long file: writes and fetches of a document are ordered by one sequence of numbers.

pub(crate) mod change_feed;
pub(crate) mod change_notice;
mod index;
mod index_reading;
mod index_writing;
pub(crate) mod local_copy;
mod polling;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use document_store::{PutError, Store, StoreError, Stored, Version, blocking, hedged};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use model::TenantId;
use parking_lot::Mutex;
use settings::{Problem, Problems};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::change_feed::ChangeFeed;
use self::change_notice::ChangeNotice;
use self::index::Index;
use self::local_copy::{LocalCopy, LostChanges};
use self::polling::PollState;
use crate::metrics::TenantStoreMetrics;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::user_configurable::follower";

/// How long a write waits for the fetch that follows it.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of objects among which a store that is not empty usually has a document. Usage comes first in a listing.
const SAMPLED_OBJECTS: usize = 2_000;

/// Number of concurrent fetches after notices.
const CONCURRENT_FETCHES: usize = 16;

/// A layer whose documents are in the store. Its methods may block.
pub(crate) trait StoredLayer: Send + Sync + 'static {
    /// The name of the layer in logs.
    const NAME: &'static str;

    /// The settings of one tenant.
    type Document: Send + 'static;

    /// Parses stored bytes; `None` if the settings were deleted.
    fn parse(bytes: &[u8]) -> Result<Option<Self::Document>, Problems>;

    /// Returns the part of valid stored bytes that a copy needs. It parses to the same settings.
    fn abridge(bytes: &[u8]) -> String {
        String::from_utf8_lossy(bytes).into_owned()
    }

    /// Orders two abridged documents of a tenant, older first. They are equal if their content does not tell.
    fn compare(_left: &str, _right: &str) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }

    /// Returns the documents in a local copy of format 1.
    fn split_first_format(_bytes: &[u8]) -> Result<Vec<(TenantId, String)>, Problems> {
        Ok(Vec::new())
    }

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

    /// Returns whether the store must have records of the operator, even if it has no document of this layer.
    fn expects_records(&self) -> bool {
        false
    }

    /// Returns the changes that the store has lost, for the local copy.
    fn lost_changes(&self) -> LostChanges {
        LostChanges::default()
    }

    /// Takes the lost changes from the local copy, before its documents.
    fn restore_lost_changes(&self, _changes: LostChanges) {}
}

/// Reads and writes the documents of a layer, and applies them.
#[derive(Debug)]
pub(crate) struct Follower<L> {
    pub(crate) layer: L,
    pub(crate) metrics: TenantStoreMetrics,
    pub(crate) store: Store,
    copy: LocalCopy,
    index: Index,
    known: Mutex<Known>,
    /// Locked during a poll.
    poll_state: tokio::sync::Mutex<PollState>,
    has_polled: AtomicBool,
    /// Whether a node that does not write to the index has run since the last poll began.
    has_unindexed_writer: AtomicBool,
    /// The number of objects that polls have listed, read, applied or written.
    progress: Arc<AtomicUsize>,
    /// Numbers the requests to the store, so that a slow one cannot replace the result of a later one.
    sequence: AtomicU64,
    notice: Mutex<ChangeNotice>,
    /// The tenants that notices have named, until they are fetched.
    outdated: Mutex<BTreeSet<TenantId>>,
    fetch_wanted: Notify,
    poll_wanted: Notify,
}

/// The documents that this process knows.
#[derive(Debug, Default)]
struct Known {
    documents: BTreeMap<TenantId, KnownDocument>,
    feed: ChangeFeed,
    /// The tenants whose document may differ from their entry in the index.
    unindexed: BTreeSet<TenantId>,
    /// The tenants whose fetch has failed, each with the sequence number from which a fetch makes up for it.
    unfetched: BTreeMap<TenantId, u64>,
}

/// A tenant's stored settings, as this process last saw them.
#[derive(Debug, Default)]
struct KnownDocument {
    /// The tag in the listing when the settings were fetched. Without one, the next listing fetches them again.
    tag: Option<String>,
    /// The version in force, if there is one.
    version: Option<Version>,
    is_invalid: bool,
    /// Sequence number of the request that they come from; 0 for a copy.
    sequence: u64,
}

/// A document that was fetched, written or copied.
pub(crate) struct Update<D> {
    tenant: TenantId,
    tag: Option<String>,
    sequence: u64,
    seen_ms: i64,
    content: Content<D>,
    /// The abridged object; `None` if there is no valid one.
    text: Option<String>,
}

/// Parsed settings with their version; `None` if they were deleted.
type Content<D> = Result<Option<(D, Version)>, Problems>;

impl<L: StoredLayer> Follower<L> {
    /// Creates a follower.
    pub(crate) fn new(
        layer: L,
        store: Store,
        metrics: TenantStoreMetrics,
        copy: LocalCopy,
    ) -> Arc<Self> {
        Arc::new(Self {
            layer,
            metrics,
            index: Index::new(&store),
            store,
            copy,
            known: Mutex::default(),
            poll_state: tokio::sync::Mutex::default(),
            has_polled: AtomicBool::new(false),
            has_unindexed_writer: AtomicBool::new(false),
            progress: Arc::default(),
            sequence: AtomicU64::new(1),
            notice: Mutex::default(),
            outdated: Mutex::default(),
            fetch_wanted: Notify::new(),
            poll_wanted: Notify::new(),
        })
    }

    /// Returns the version of a tenant's settings in force.
    pub(crate) fn version(&self, tenant: &TenantId) -> Option<Version> {
        self.known.lock().documents.get(tenant)?.version.clone()
    }

    /// Returns the number of tenants with stored settings.
    pub(crate) fn tenants(&self) -> usize {
        self.known.lock().documents.len()
    }

    /// Returns whether a poll has succeeded since the start.
    pub(crate) fn has_polled(&self) -> bool {
        self.has_polled.load(Ordering::Relaxed)
    }

    /// Makes the next poll list the store, because a node may change it without writing to the index.
    pub(crate) fn note_unindexed_writer(&self) {
        self.has_unindexed_writer.store(true, Ordering::Relaxed);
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
        let fetched = async {
            let stored = self.store.get(tenant).await?;
            // Documents stay in force while the store is not mounted, so they must not read as absent.
            if stored.is_none() && self.known.lock().documents.contains_key(tenant) {
                if self.layer.expects_records() {
                    Box::pin(self.reject_store_without_records()).await?;
                } else {
                    Box::pin(self.reject_empty_store()).await?;
                }
            }
            Ok(stored)
        }
        .await;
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
        let expected = self.known.lock().documents.keys().find(outlasts).cloned();
        // A listing is costly, so one document is tried first.
        if let Some(expected) = expected
            && matches!(self.store.get(&expected).await, Ok(None))
            && is_empty(&self.store).await?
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
        let (content, text) = Self::parse(bytes.clone()).await?;
        // With the intent first, a crash cannot hide the write from the polls of other nodes.
        let is_poll_due = Box::pin(self.log_intent(tenant, before, text.as_deref())).await;
        let sequence = self.next_sequence();
        let written = self.put(tenant, before, bytes).await;
        // A write that seems to have failed can be in the store, too.
        self.notice.lock().add(tenant);
        if written.is_err() {
            self.fetch_soon([tenant.clone()]);
            return written;
        }
        // The change applies even if the store fails from now on.
        let update = Update {
            tenant: tenant.clone(),
            tag: None,
            sequence,
            seen_ms: self.copy.clock.corrected_millis(),
            content,
            text,
        };
        self.apply(vec![update]).await;
        // A fetch that overlaps the write can have an older or a newer document. One that begins now replaces both.
        if timeout(READ_BACK_TIMEOUT, self.refresh(tenant.clone()))
            .await
            .is_err()
        {
            self.fetch_soon([tenant.clone()]);
        }
        if is_poll_due {
            self.poll_wanted.notify_one();
        }
        Ok(())
    }

    async fn parse(
        bytes: bytes::Bytes,
    ) -> Result<(Content<L::Document>, Option<String>), StoreError> {
        blocking(move || {
            let content = Self::content_of(&bytes);
            let text = content.is_ok().then(|| L::abridge(&bytes));
            Ok((content, text))
        })
        .await
    }

    fn content_of(bytes: &[u8]) -> Content<L::Document> {
        Ok(L::parse(bytes)?.map(|it| (it, Version::of(bytes))))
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

    pub(crate) async fn refresh(self: &Arc<Self>, tenant: TenantId) {
        match hedged(|| self.fetch(tenant.clone(), None)).await {
            Ok(update) => self.apply(vec![update]).await,
            // Polls log the failure and retry.
            Err(_) => {
                self.known
                    .lock()
                    .unfetched
                    .insert(tenant, self.next_sequence());
                self.poll_wanted.notify_one();
            }
        }
    }

    /// Applies the stored document of a tenant, unless it is in force.
    pub(crate) async fn catch_up(self: &Arc<Self>, tenant: TenantId) -> Result<(), StoreError> {
        let (sequence, response) = (self.next_sequence(), self.get(&tenant).await);
        if !matches!(&response, Ok(stored) if stored.as_ref().map(|it| it.version.clone()) == self.version(&tenant))
        {
            let update = self.update_of(tenant, None, sequence, response).await?;
            self.apply(vec![update]).await;
        }
        Ok(())
    }

    /// Fails if the store is not mounted. The last document may have been removed on purpose, but not the records too.
    async fn reject_store_without_records(&self) -> Result<(), StoreError> {
        if self.tenants() > 0
            && self.layer.expects_records()
            && is_empty(&self.store.of_records()).await?
            && is_empty(&self.store).await?
        {
            return Err(StoreError::Empty);
        }
        Ok(())
    }

    /// Fetches and parses the settings of a tenant. `tag` is its tag in a listing.
    pub(crate) async fn fetch(
        &self,
        tenant: TenantId,
        tag: Option<String>,
    ) -> Result<Update<L::Document>, StoreError> {
        let sequence = self.next_sequence();
        match self.get(&tenant).await {
            // Only a poll can tell a removed document from an empty store.
            Ok(None) if self.layer.outlasts_empty_store(&tenant) => Err(StoreError::Empty),
            response => self.update_of(tenant, tag, sequence, response).await,
        }
    }

    /// Parses the response to the request with a sequence number.
    async fn update_of(
        &self,
        tenant: TenantId,
        tag: Option<String>,
        sequence: u64,
        response: Result<Option<Stored>, StoreError>,
    ) -> Result<Update<L::Document>, StoreError> {
        let (content, text) = match response {
            Ok(None) => (Ok(None), None),
            Ok(Some(stored)) => Self::parse(stored.bytes).await?,
            // A retry would not help.
            Err(error @ StoreError::TooLong { .. }) => {
                (Err(Problem::new("", error.to_string()).into()), None)
            }
            Err(error) => return Err(error),
        };
        Ok(Update {
            tenant,
            tag,
            sequence,
            seen_ms: self.copy.clock.corrected_millis(),
            content,
            text,
        })
    }

    /// Applies documents, except where a later request has finished first.
    pub(super) async fn apply(self: &Arc<Self>, updates: Vec<Update<L::Document>>) {
        let follower = Arc::clone(self);
        // This fails only after a panic, which is logged.
        let _ = spawn_blocking(move || follower.apply_locked(&mut follower.known.lock(), updates))
            .await;
    }

    fn apply_locked(&self, known: &mut Known, updates: Vec<Update<L::Document>>) {
        let mut documents = Vec::new();
        for update in updates {
            let seen = known.documents.entry(update.tenant.clone()).or_default();
            if seen.sequence > update.sequence {
                continue;
            }
            self.add_to_gauges(seen, -1);
            // A fetch after a notice has no tag. That alone is no news for the index.
            let is_new = seen.is_invalid != update.content.is_err()
                || (update.tag.is_some() && update.tag != seen.tag)
                || (!seen.is_invalid
                    && known.feed.get(&update.tenant).map(|it| &it.text) != update.text.as_ref());
            if is_new {
                known.unindexed.insert(update.tenant.clone());
            }
            (seen.tag, seen.sequence) = (update.tag, update.sequence);
            seen.is_invalid = update.content.is_err();
            match update.content {
                Ok(content) => {
                    let (document, version) = content.unzip();
                    // A version is later than the one that it replaces, even if the clock went back.
                    let replaced = known.feed.get(&update.tenant);
                    let seen_ms = update
                        .seen_ms
                        .max(replaced.map_or(0, |it| it.seen_ms.saturating_add(1)));
                    if update.text.is_none() {
                        // Unlike a deletion, this must not end what the node knows about revocations.
                        self.layer.disappear(&update.tenant);
                    }
                    if update.text.is_none() || (seen.version.is_some() && version.is_none()) {
                        known.feed.erase(&update.tenant);
                    }
                    // The object that a deletion leaves is copied, too. It tells other nodes about the deletion.
                    if let Some(text) = update.text {
                        known
                            .feed
                            .set(&update.tenant, text, seen.tag.clone(), seen_ms);
                    }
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
            self.add_to_gauges(seen, 1);
        }
        self.progress.fetch_add(documents.len(), Ordering::Relaxed);
        // Still under the lock, so that the layer gets a tenant's documents in the order of their sequence numbers.
        self.layer.apply(documents);
    }

    fn add_to_gauges(&self, seen: &KnownDocument, amount: i64) {
        if seen.version.is_some() {
            self.metrics.documents.inc_by(amount);
        }
        if seen.is_invalid {
            self.metrics.refused_documents.inc_by(amount);
        }
    }

    fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Relaxed)
    }
}

/// Returns whether a store has no document, if possible without listing all its objects.
async fn is_empty(store: &Store) -> Result<bool, StoreError> {
    let first = store.list_up_to(SAMPLED_OBJECTS, &Arc::default()).await?;
    Ok(first.tags.is_empty()
        && (first.objects <= SAMPLED_OBJECTS || store.list().await?.is_empty()))
}

#[cfg(test)]
mod tests;
