//! Stores tenants' settings in a directory: one file per tenant, protected by a lock file that
//! several processes on one host can share.

use std::fs::{self, File, Metadata, OpenOptions, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lifecycle::durable_files::{Replacement, if_found, sync_directory};
use model::TenantId;

use crate::error::StoreError;
use crate::store::{
    LOCK, Listing, OWN_SETTINGS, ObjectKind, PROBE, Part, PutError, Stored, check_length,
};
use crate::version::Version;

/// Temporary file that replaces any file of the tenant by renaming. The lock protects it.
const NEXT: &str = "overrides.json.next";

/// Paths that only a copy of a bucket has.
const OF_BUCKETS: [&str; 2] = [PROBE, "@notice/accounts"];

/// How long a writer waits for the lock, and the interval between attempts.
const LOCK_WAIT: Duration = Duration::from_secs(10);
const LOCK_RETRY: Duration = Duration::from_millis(2);

/// A directory as a store.
#[derive(Clone, Debug)]
pub(crate) struct DirectoryStore {
    pub(super) root: PathBuf,
    pub(super) kind: ObjectKind,
}

impl DirectoryStore {
    /// Creates a store in a directory. The first write creates the directory.
    pub(crate) fn new(root: &Path) -> Self {
        Self {
            root: root.to_owned(),
            kind: OWN_SETTINGS,
        }
    }

    /// Implements [`super::Store::list_up_to`].
    pub(crate) fn list(&self, limit: usize, progress: &AtomicUsize) -> Result<Listing, StoreError> {
        if let Some(path) = OF_BUCKETS.iter().find(|it| self.root.join(it).exists()) {
            return Err(StoreError::OtherLayout((*path).to_owned()));
        }
        let entries = if_found(fs::read_dir(&self.root)).map_err(failed(&self.root))?;
        let mut found = Listing::default();
        for entry in entries.into_iter().flatten().take(limit.saturating_add(1)) {
            found.objects += 1;
            progress.fetch_add(1, Ordering::Relaxed);
            let entry = entry.map_err(failed(&self.root))?;
            let name = entry.file_name();
            let Some(tenant) = name.to_str().and_then(TenantId::key_from_directory) else {
                continue;
            };
            let path = entry.path().join(self.kind.name);
            if let Some(file) = if_found(fs::metadata(&path)).map_err(failed(&path))? {
                found.tags.push((tenant, tag_of(&file)));
            }
        }
        Ok(found)
    }

    /// Implements [`super::Store::get`].
    pub(crate) fn get(&self, tenant: &TenantId) -> Result<Option<Stored>, StoreError> {
        let path = self.directory_of(tenant).join(self.kind.name);
        let Some(file) = if_found(File::open(&path)).map_err(failed(&path))? else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        // One more byte tells a file that is too long from one at the limit.
        let most = self.kind.max_bytes as u64 + 1;
        file.take(most)
            .read_to_end(&mut bytes)
            .map_err(failed(&path))?;
        check_length(bytes.len() as u64, self.kind.max_bytes)?;
        Ok(Some(Stored::new(Bytes::from(bytes), None)))
    }

    /// Implements [`super::Store::get_part`].
    pub(crate) fn get_part(
        &self,
        key: &TenantId,
        range: Range<u64>,
    ) -> Result<Option<Part>, StoreError> {
        let path = self.directory_of(key).join(self.kind.name);
        let part = File::open(&path).and_then(|mut file| {
            let (metadata, mut bytes) = (file.metadata()?, Vec::new());
            file.seek(SeekFrom::Start(range.start))?;
            let most = range.end.saturating_sub(range.start);
            file.take(most).read_to_end(&mut bytes)?;
            bytes.shrink_to_fit();
            Ok(Part {
                bytes,
                length: metadata.len(),
                tag: tag_of(&metadata).into(),
            })
        });
        if_found(part).map_err(failed(&path))
    }

    /// Implements [`super::Store::put`]. Compares and replaces the file while holding the lock. The
    /// file is durable when this returns.
    pub(crate) fn put(
        &self,
        tenant: &TenantId,
        before: Option<&Version>,
        bytes: &[u8],
    ) -> Result<(), PutError> {
        let directory = self.directory_of(tenant);
        if !directory.exists() {
            fs::create_dir_all(&directory).map_err(failed(&directory))?;
            sync_directory(&self.root).map_err(failed(&self.root))?;
        }
        // The lock is released when the file handle is dropped.
        let _lock = lock(&directory.join(LOCK))?;
        let stored = self.get(tenant)?;
        if stored.as_ref().map(|stored| &stored.version) != before {
            return Err(PutError::Changed);
        }
        let next = directory.join(NEXT);
        let path = directory.join(self.kind.name);
        let replacement = Replacement::of(&path).via(&next);
        let written = replacement.prepare(|file| file.write_all(bytes));
        written.map_err(failed(&next))?;
        Ok(replacement.finish().map_err(failed(&path))?)
    }

    /// Implements [`super::Store::remove`].
    pub(crate) fn remove(&self, key: &TenantId) -> Result<(), StoreError> {
        let directory = self.directory_of(key);
        lifecycle::durable_files::remove_directory(&directory).map_err(failed(&directory))
    }

    /// Returns a tenant's directory. Its encoded name stays below the root, and is unique on file
    /// systems that ignore case.
    fn directory_of(&self, tenant: &TenantId) -> PathBuf {
        self.root.join(tenant.directory())
    }
}

/// Returns a text that changes whenever a file is replaced.
fn tag_of(file: &Metadata) -> String {
    let (inode, length) = (file.ino(), file.len());
    let (seconds, nanoseconds) = (file.mtime(), file.mtime_nsec());
    format!("{inode}-{length}-{seconds}.{nanoseconds}")
}

/// Takes the lock, and waits if another writer in any process has it.
fn lock(path: &Path) -> Result<File, StoreError> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(path)
        .map_err(failed(path))?;
    let start = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(failed(path)(error)),
            Err(TryLockError::WouldBlock) if start.elapsed() < LOCK_WAIT => sleep(LOCK_RETRY),
            Err(TryLockError::WouldBlock) => {
                return Err(StoreError::Locked {
                    path: path.display().to_string(),
                });
            }
        }
    }
}

fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> StoreError {
    let path = path.display().to_string();
    |source| StoreError::File { path, source }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn tenant(id: &str) -> TenantId {
        TenantId::parse(id).unwrap()
    }

    fn list(store: &DirectoryStore) -> Vec<(TenantId, String)> {
        store.list(usize::MAX, &AtomicUsize::new(0)).unwrap().tags
    }

    #[test]
    fn write_replaces_only_the_expected_version() {
        let root = tempfile::tempdir().unwrap();
        let store = DirectoryStore::new(&root.path().join("new"));
        let acme = tenant("acme");
        assert!(list(&store).is_empty());
        assert!(store.get(&acme).unwrap().is_none());

        store.put(&acme, None, b"1").unwrap();
        let first = store.get(&acme).unwrap().unwrap();
        assert_eq!(&first.bytes[..], b"1");
        let again = store.put(&acme, None, b"2");
        assert!(matches!(again, Err(PutError::Changed)), "{again:?}");
        let tag = list(&store);

        store.put(&acme, Some(&first.version), b"2").unwrap();
        let late = store.put(&acme, Some(&first.version), b"3");
        assert!(matches!(late, Err(PutError::Changed)), "{late:?}");
        assert_eq!(&store.get(&acme).unwrap().unwrap().bytes[..], b"2");
        assert_ne!(list(&store), tag);
        assert_eq!(tag.len(), 1);
        assert_eq!(tag[0].0, acme);
    }

    #[test]
    fn one_of_many_concurrent_writers_succeeds() {
        let root = tempfile::tempdir().unwrap();
        let store = DirectoryStore::new(root.path());
        let acme = tenant("acme");
        store.put(&acme, None, b"0").unwrap();
        for round in 0..10 {
            let before = store.get(&acme).unwrap().unwrap().version;
            let won = thread::scope(|scope| {
                let writers = (0..8).map(|writer| {
                    let (store, acme, before) = (&store, &acme, &before);
                    scope.spawn(move || {
                        let bytes = format!("{round} {writer}");
                        store.put(acme, Some(before), bytes.as_bytes()).is_ok()
                    })
                });
                let writers: Vec<_> = writers.collect();
                let won = writers.into_iter().map(|writer| writer.join().unwrap());
                won.filter(|won| *won).count()
            });
            assert_eq!(won, 1, "round {round}");
        }
    }

    #[test]
    fn unusual_and_similar_tenant_ids_have_separate_files_below_the_root() {
        let root = tempfile::tempdir().unwrap();
        let store = DirectoryStore::new(&root.path().join("overrides"));
        let ids = [
            "Team",
            "team",
            "TEAM",
            "...",
            "con",
            "a'()*!",
            "lock",
            "overrides.json",
        ];
        for id in ids {
            store.put(&tenant(id), None, id.as_bytes()).unwrap();
        }
        for id in ids {
            let stored = store.get(&tenant(id)).unwrap().unwrap();
            assert_eq!(&stored.bytes[..], id.as_bytes());
        }
        let mut listed: Vec<_> = list(&store);
        listed.sort();
        assert_eq!(listed.len(), ids.len());
        let names = fs::read_dir(root.path().join("overrides")).unwrap();
        for name in names {
            let name = name.unwrap().file_name().into_string().unwrap();
            assert_eq!(name, name.to_lowercase());
        }
        let outside = fs::read_dir(root.path()).unwrap().count();
        assert_eq!(outside, 1);
    }

    #[test]
    fn does_not_read_files_above_the_size_limit() {
        let root = tempfile::tempdir().unwrap();
        let store = DirectoryStore::new(root.path());
        let acme = tenant("acme");
        store
            .put(&acme, None, &vec![b' '; OWN_SETTINGS.max_bytes + 1])
            .unwrap();
        let read = store.get(&acme);
        assert!(matches!(read, Err(StoreError::TooLong { .. })), "{read:?}");
    }
}
