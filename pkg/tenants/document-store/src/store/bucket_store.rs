//! Stores tenants' settings in a bucket: one object per tenant, changed by conditional writes.

mod conditions;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use model::TenantId;
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore, PutOptions, PutPayload};
use tokio::time::{Instant, sleep, timeout};

use self::conditions::{Conditions, is_not_implemented, revision_of};
use crate::error::StoreError;
use crate::store::{
    LOCK, Listing, OWN_SETTINGS, ObjectKind, PROBE, Part, PutError, Stored, check_length,
};

/// The part of an object's name before the tenant, as in Tempo.
const BLOCK: &str = "overrides";

/// The notice about accounts in a directory. It reveals a copy that has left out the empty lock files.
const NOTICE_OF_DIRECTORY: &str = "/@notice/mfrwg33vnz2hg/notice.json";

/// Timeout for reading or writing an object, including retries.
const TIMEOUT: Duration = Duration::from_secs(15);

/// How long a write is repeated while the object is unchanged. Google Cloud Storage and R2 allow one
/// write a second to an object, and the client's own retries can end sooner:
/// <https://developers.cloudflare.com/r2/platform/limits/>.
const REPEAT_WRITE_FOR: Duration = Duration::from_secs(2);

/// The pause before a write is repeated.
const REPEAT_WRITE_PAUSE: Duration = Duration::from_millis(200);

/// Timeout for each page of a listing.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// A bucket as a store.
#[derive(Clone, Debug)]
pub(crate) struct BucketStore {
    store: Arc<dyn ObjectStore>,
    conditions: Conditions,
    pub(super) root: Path,
    pub(super) kind: ObjectKind,
}

impl BucketStore {
    /// Creates a store below a prefix of a bucket.
    ///
    /// # Errors
    ///
    /// If the prefix is not valid in object names.
    pub(crate) fn new(store: Arc<dyn ObjectStore>, prefix: &str) -> Result<Self, StoreError> {
        let prefix = prefix.trim_matches('/');
        let root = match prefix {
            "" => Path::parse(BLOCK),
            prefix => Path::parse(format!("{prefix}/{BLOCK}")),
        };
        let root = root.map_err(|source| StoreError::Object(Error::InvalidPath { source }))?;
        Ok(Self {
            conditions: Conditions::new(Arc::clone(&store), root.clone().join(PROBE)),
            store,
            root,
            kind: OWN_SETTINGS,
        })
    }

    /// Implements [`super::Store::confirm`].
    pub(crate) async fn confirm(&self) -> Result<(), StoreError> {
        self.conditions.confirm().await
    }

    /// Implements [`super::Store::list_up_to`].
    pub(crate) async fn list(
        &self,
        limit: usize,
        progress: &AtomicUsize,
    ) -> Result<Listing, StoreError> {
        let mut objects = self
            .store
            .list(Some(&self.root))
            .map_err(StoreError::Object);
        let mut found = Listing::default();
        while found.objects <= limit
            && let Some(object) = with_timeout(LIST_TIMEOUT, objects.try_next()).await?
        {
            if is_lock_file(&object.location)
                || object.location.as_ref().ends_with(NOTICE_OF_DIRECTORY)
            {
                return Err(StoreError::OtherLayout(object.location.to_string()));
            }
            found.objects += 1;
            progress.fetch_add(1, Ordering::Relaxed);
            if let Some(tenant) = self.tenant_of(&object.location) {
                let tag = object.e_tag.unwrap_or_default();
                let version = object.version.unwrap_or_default();
                let tag_and_time = format!("{tag} {version} {}", object.last_modified);
                found.tags.push((tenant, tag_and_time));
            }
        }
        Ok(found)
    }

    /// Implements [`super::Store::get`].
    pub(crate) async fn get(&self, tenant: &TenantId) -> Result<Option<Stored>, StoreError> {
        self.get_again(tenant, None).await
    }

    /// Implements [`super::Store::get_again`].
    pub(crate) async fn get_again(
        &self,
        tenant: &TenantId,
        cached: Option<&Stored>,
    ) -> Result<Option<Stored>, StoreError> {
        let path = self.path_of(tenant)?;
        let options = GetOptions {
            if_none_match: cached.and_then(|it| it.revision.as_ref()?.e_tag.clone()),
            ..GetOptions::default()
        };
        let reading = async {
            let object = match self.store.get_opts(&path, options).await {
                Err(Error::NotModified { .. }) if cached.is_some() => return Ok(cached.cloned()),
                Err(Error::NotFound { .. }) => return Ok(None),
                object => object.map_err(StoreError::Object)?,
            };
            check_length(object.meta.size, self.kind.max_bytes)?;
            let revision = revision_of(&object.meta);
            let bytes = object.bytes().await.map_err(StoreError::Object)?;
            Ok(Some(Stored::new(bytes, Some(revision))))
        };
        with_timeout(TIMEOUT, reading).await
    }

    /// Implements [`super::Store::get_part`].
    pub(crate) async fn get_part(
        &self,
        key: &TenantId,
        range: Range<u64>,
    ) -> Result<Option<Part>, StoreError> {
        let path = self.path_of(key)?;
        let reading = async {
            let options = GetOptions::new().with_range(Some(range));
            let object = match self.store.get_opts(&path, options).await {
                Err(Error::NotFound { .. }) => return Ok(None),
                object => object.map_err(StoreError::Object)?,
            };
            let (length, revision) = (object.meta.size, revision_of(&object.meta));
            let tag = [revision.e_tag, revision.version].map(Option::unwrap_or_default);
            Ok(Some(Part {
                // A copy, because the response can be a slice of a much larger buffer.
                bytes: object.bytes().await.map_err(StoreError::Object)?.to_vec(),
                length,
                tag: tag.join(" ").into(),
            }))
        };
        with_timeout(TIMEOUT, reading).await
    }

    /// Implements [`super::Store::put`].
    pub(crate) async fn put(
        &self,
        tenant: &TenantId,
        before: Option<&Stored>,
        bytes: Bytes,
    ) -> Result<(), PutError> {
        let path = self.path_of(tenant)?;
        let revision = before.and_then(|before| before.revision.as_ref());
        let (start, mut has_confirmed) = (Instant::now(), false);
        loop {
            let options = PutOptions::from(self.conditions.expecting(revision));
            let payload = PutPayload::from_bytes(bytes.clone());
            let writing = async {
                let written = self.store.put_opts(&path, payload, options).await;
                written.map(drop).map_err(StoreError::Object)
            };
            let Err(error) = with_timeout(TIMEOUT, writing).await else {
                return Ok(());
            };
            let stored = self.get(tenant).await;
            // An attempt that seemed to fail may have written the object. The retry then finds a
            // changed version, which is this write.
            if matches!(&stored, Ok(Some(stored)) if stored.bytes == bytes) {
                return Ok(());
            }
            match (&error, stored) {
                (StoreError::Object(error), _) if is_not_implemented(error) => {
                    return Err(StoreError::RejectsConditions.into());
                }
                // The condition was true. The check finds the form that the store accepts, if the start could not.
                (StoreError::Object(Error::Precondition { .. }), Ok(Some(stored)))
                    if stored.revision.as_ref() == revision && !has_confirmed =>
                {
                    self.confirm().await?;
                    has_confirmed = true;
                }
                (
                    StoreError::Object(Error::AlreadyExists { .. } | Error::Precondition { .. }),
                    _,
                ) => {
                    return Err(PutError::Changed);
                }
                // The client reports 429 and 503 in this variant, without their status.
                (StoreError::Object(Error::Generic { .. }), Ok(stored)) => {
                    // A store may check its rate limit before the condition.
                    if stored.map(|it| it.version).as_ref() != before.map(|it| &it.version) {
                        return Err(PutError::Changed);
                    }
                    if start.elapsed() >= REPEAT_WRITE_FOR {
                        return Err(error.into());
                    }
                }
                _ => return Err(error.into()),
            }
            sleep(REPEAT_WRITE_PAUSE).await;
        }
    }

    /// Implements [`super::Store::remove`].
    pub(crate) async fn remove(&self, key: &TenantId) -> Result<(), StoreError> {
        use object_store::ObjectStoreExt as _;
        let path = self.path_of(key)?;
        let removing = async {
            match self.store.delete(&path).await {
                Err(Error::NotFound { .. }) => Ok(()),
                removed => removed.map_err(StoreError::Object),
            }
        };
        with_timeout(TIMEOUT, removing).await
    }

    /// Returns the path of a tenant's object. Tenant ids need no escaping.
    fn path_of(&self, tenant: &TenantId) -> Result<Path, StoreError> {
        Path::parse(format!("{}/{tenant}/{}", self.root, self.kind.name))
            .map_err(|source| StoreError::Object(Error::InvalidPath { source }))
    }

    fn tenant_of(&self, path: &Path) -> Option<TenantId> {
        let rest = path.as_ref().strip_prefix(self.root.as_ref())?;
        let (tenant, file) = rest.strip_prefix('/')?.split_once('/')?;
        (file == self.kind.name).then(|| TenantId::parse_key(tenant))?
    }
}

/// Returns whether an object is a copied lock file. The folder marker of a tenant with the id `lock` is none.
fn is_lock_file(path: &Path) -> bool {
    let mut names = path.as_ref().rsplit('/');
    names.next() == Some(LOCK) && names.next().and_then(TenantId::from_directory).is_some()
}

async fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    timeout(limit, work)
        .await
        .unwrap_or(Err(StoreError::TimedOut))
}

#[cfg(test)]
mod tests;
