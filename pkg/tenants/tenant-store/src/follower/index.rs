//! The objects of a layer's index: a snapshot, segments with later changes, and a write-ahead log.
//!
//! The head names the immutable parts of the snapshot and the segments, and contains the log. All of it can be rebuilt
//! from the tenants' objects. See `docs/internals/adr/0094-index-of-the-store.md`.

use std::io::{self, Read as _, Write as _};

use document_store::{PATCH_ATTEMPTS, PutError, Store, StoreError, Stored, back_off, blocking};
use model::TenantId;
use serde::{Deserialize, Serialize};

use super::change_feed::CopiedDocument;
use super::change_notice::{ChangeNotice, stored_key};
use crate::group_commit::GroupCommit;

/// The format version of the head and its parts.
pub(super) const FORMAT: u64 = 1;

/// The key of the head. Parts have random hexadecimal keys.
const HEAD: &str = "head";

/// Maximum length of a decompressed part in bytes. Longer ones were not written by spanmill.
const MAX_PART_BYTES: u64 = 64 << 20;

/// The index of one layer.
#[derive(Debug)]
pub(super) struct Index {
    store: Store,
    notices: Store,
    intents: GroupCommit<Intent>,
}

/// The only object of an index that changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) format: u64,
    /// Random. A rebuilt index has another one.
    pub(super) id: u64,
    /// The number of writes of the head. It falls if the store goes back.
    pub(super) writes: u64,
    /// Makes the bytes of each write unique, as conditional writes require.
    pub(super) nonce: u64,
    /// The parts with all tenants; `None` until the first listing is finished.
    pub(super) snapshot: Option<Vec<String>>,
    /// The parts with later changes, oldest first.
    pub(super) segments: Vec<String>,
    /// The writes that may be in no part yet.
    pub(super) log: Vec<Intent>,
    /// The last listing whose result the parts have.
    pub(super) listed: Listed,
    /// The time at which a node last began a scheduled listing.
    pub(super) claimed_ms: i64,
}

/// A finished listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    /// The time of its end.
    pub(super) at_ms: i64,
    /// The number of objects of all kinds.
    pub(super) objects: usize,
    /// The [`ChangeNotice::seal`] at its beginning.
    pub(super) seal: Option<u64>,
}

/// The announcement of a write, which may still fail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Intent {
    pub(super) id: u64,
    pub(super) tenant: String,
    /// The version of the object that the write replaces; empty if there is none.
    pub(super) replaces: String,
    /// The XXH3 hash of the abridged new object.
    pub(super) hash: u64,
}

/// The state of a tenant's object. Tenants are in base32, as in [`CopiedDocument`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entry {
    Valid(CopiedDocument),
    Invalid(String),
    Removed(String),
}

impl Head {
    /// Returns `None` for a damaged head or another format, which a rebuild replaces.
    pub(super) fn of(stored: Option<&Stored>) -> Option<Self> {
        let head: Self = serde_json::from_slice(&stored?.bytes).ok()?;
        (head.format == FORMAT).then_some(head)
    }

    /// Returns the names of all parts, oldest first.
    pub(super) fn parts(&self) -> impl DoubleEndedIterator<Item = &String> {
        self.snapshot.iter().flatten().chain(&self.segments)
    }

    /// Returns whether both are the same index with the same parts.
    pub(super) fn has_parts_of(&self, other: &Self) -> bool {
        self.id == other.id && self.snapshot == other.snapshot && self.segments == other.segments
    }
}

impl Entry {
    pub(super) fn tenant(&self) -> Option<TenantId> {
        TenantId::key_from_directory(match self {
            Self::Valid(document) => &document.tenant,
            Self::Invalid(tenant) | Self::Removed(tenant) => tenant,
        })
    }
}

impl Index {
    pub(super) fn new(store: &Store) -> Self {
        Self {
            store: store.clone().of_index(),
            notices: store.clone().of_notice(),
            intents: GroupCommit::default(),
        }
    }

    /// Reads the head, and keeps its object in `cached`.
    pub(super) async fn head(
        &self,
        cached: &mut Option<Stored>,
    ) -> Result<Option<Head>, StoreError> {
        *cached = self.store.get_again(&key(HEAD)?, cached.as_ref()).await?;
        Ok(Head::of(cached.as_ref()))
    }

    /// Creates an index without a snapshot, unless there is one.
    pub(super) async fn create(&self) -> Result<(), StoreError> {
        let stored = self.store.get(&key(HEAD)?).await?;
        if Head::of(stored.as_ref()).is_none() {
            let head = Head {
                format: FORMAT,
                id: rand::random(),
                ..Head::default()
            };
            put_json(&self.store, &key(HEAD)?, stored.as_ref(), &head).await?;
        }
        Ok(())
    }

    /// Changes the head with optimistic locking, unless `change` returns false. Returns the resulting head.
    /// After a lost response, `change` can get a head that already has its change.
    pub(super) async fn update(
        &self,
        mut change: impl FnMut(&mut Head) -> bool,
    ) -> Result<Option<Head>, StoreError> {
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let stored = self.store.get(&key(HEAD)?).await?;
            let Some(mut head) = Head::of(stored.as_ref()) else {
                return Ok(None);
            };
            if !change(&mut head) {
                return Ok(Some(head));
            }
            (head.writes, head.nonce) = (head.writes.saturating_add(1), rand::random());
            if put_json(&self.store, &key(HEAD)?, stored.as_ref(), &head).await? {
                return Ok(Some(head));
            }
        }
        Err(StoreError::Contended)
    }

    /// Appends an intent to the log, if there is an index. Concurrent calls share a write, and its caller gets the
    /// length of the log. The others get 0. Cancel-safe.
    pub(super) async fn append(&self, intent: Intent) -> Result<usize, StoreError> {
        let append = |batch: Vec<Intent>| {
            self.update(move |head| {
                head.log.retain(|it| !batch.contains(it));
                head.log.extend(batch.iter().cloned());
                true
            })
        };
        let head = self.intents.commit(intent, append).await?;
        Ok(head.flatten().map_or(0, |it| it.log.len()))
    }

    /// Reads the seal of the notice, and keeps that object in `cached`.
    pub(super) async fn seal(
        &self,
        cached: &mut Option<Stored>,
    ) -> Result<Option<u64>, StoreError> {
        *cached = self
            .notices
            .get_again(&stored_key()?, cached.as_ref())
            .await?;
        Ok(ChangeNotice::of(cached.as_ref()).seal)
    }

    /// Gives the notice a new seal unless it has one and `keeps` is set, and returns the seal.
    pub(super) async fn renew_seal(&self, keeps: bool) -> Result<u64, StoreError> {
        for attempt in 0..PATCH_ATTEMPTS {
            back_off(attempt).await;
            let stored = self.notices.get(&stored_key()?).await?;
            let mut notice = ChangeNotice::of(stored.as_ref());
            notice.seal = notice.seal.filter(|_| keeps);
            let is_sealed = notice.seal.is_some();
            let seal = *notice.seal.get_or_insert_with(rand::random);
            if is_sealed
                || put_json(&self.notices, &stored_key()?, stored.as_ref(), &notice).await?
            {
                return Ok(seal);
            }
        }
        Err(StoreError::Contended)
    }

    /// Returns the compressed bytes of a part; `None` if it is missing.
    pub(super) async fn part(&self, name: &str) -> Result<Option<Stored>, StoreError> {
        match TenantId::parse(name) {
            Ok(key) => self.store.get(&key).await,
            Err(_) => Ok(None),
        }
    }

    /// Writes a part, and returns its name.
    pub(super) async fn write_part(&self, entries: Vec<Entry>) -> Result<String, StoreError> {
        let bytes = blocking(move || encode(&entries).map_err(invalid)).await?;
        let name = format!("{:032x}", rand::random::<u128>());
        match self.store.put(&key(&name)?, None, bytes.into()).await {
            Ok(()) => Ok(name),
            Err(PutError::Changed) => Err(StoreError::Contended),
            Err(PutError::Store(error)) => Err(error),
        }
    }

    /// Lists the stored parts, including those of writers that have crashed.
    pub(super) async fn stored_parts(&self) -> Result<Vec<String>, StoreError> {
        let names = self.store.list().await?.into_iter();
        let names = names.map(|(name, _)| name.to_string());
        Ok(names.filter(|name| name != HEAD).collect())
    }

    pub(super) async fn remove_part(&self, name: String) -> Result<(), StoreError> {
        self.store.remove(&key(&name)?).await
    }
}

/// Returns the bytes of a part: a JSON array in a zstd frame with a checksum.
pub(super) fn encode(entries: &[Entry]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
    encoder.include_checksum(true)?;
    encoder.write_all(&serde_json::to_vec(entries)?)?;
    encoder.finish()
}

/// Returns the entries of a part; `None` if it is damaged.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    let mut json = Vec::new();
    let mut decoder = zstd::Decoder::new(bytes).ok()?.take(MAX_PART_BYTES);
    decoder.read_to_end(&mut json).ok()?;
    serde_json::from_slice(&json).ok()
}

/// Returns false if another writer was faster.
async fn put_json(
    store: &Store,
    key: &TenantId,
    before: Option<&Stored>,
    value: &impl Serialize,
) -> Result<bool, StoreError> {
    let bytes = serde_json::to_vec(value).map_err(invalid)?;
    match Box::pin(store.put(key, before, bytes.into())).await {
        Ok(()) => Ok(true),
        Err(PutError::Changed) => Ok(false),
        Err(PutError::Store(error)) => Err(error),
    }
}

fn key(name: &str) -> Result<TenantId, StoreError> {
    TenantId::parse(name).map_err(invalid)
}

fn invalid(why: impl std::fmt::Display) -> StoreError {
    StoreError::Record(format!("of the index is invalid: {why}"))
}
