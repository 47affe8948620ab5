//! A bucket in memory that counts requests and bytes, and whose listings can lag.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(super) struct Bucket {
    pub(super) objects: InMemory,
    pub(super) cost: Arc<Mutex<Cost>>,
    /// The objects that listings leave out.
    pub(super) unlisted: Mutex<HashSet<Path>>,
    /// Reads and writes fail for names that contain this text.
    pub(super) failing: Mutex<Option<String>>,
    /// Only writes fail for names that contain this text.
    pub(super) unwritable: Mutex<Option<String>>,
    /// The time for each object of a listing.
    pub(super) listing_delay: Mutex<std::time::Duration>,
    /// The time by which each read of the index takes longer than the previous request.
    pub(super) index_delay: Mutex<std::time::Duration>,
    /// The number of those reads that have not ended.
    pub(super) downloads: Mutex<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Cost {
    /// Reads and writes.
    pub(super) requests: usize,
    pub(super) bytes: u64,
    /// The objects in all listings.
    pub(super) listed: usize,
}

impl Bucket {
    pub(super) fn take_cost(&self) -> Cost {
        std::mem::take(&mut self.cost.lock())
    }

    fn begin(&self, name: &Path, is_write: bool) -> Result<()> {
        self.cost.lock().requests += 1;
        let unwritable = self.unwritable.lock().clone().filter(|_| is_write);
        let failing = self.failing.lock().clone().or(unwritable);
        match failing {
            Some(text) if name.as_ref().contains(text.as_str()) => Err(Error::Generic {
                store: "test",
                source: "failing".into(),
            }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("counting bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(&self, name: &Path, body: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.begin(name, true)?;
        self.cost.lock().bytes += body.content_length() as u64;
        // Concurrent writers must be able to conflict.
        tokio::task::yield_now().await;
        self.objects.put_opts(name, body, how).await
    }

    async fn get_opts(&self, name: &Path, how: GetOptions) -> Result<GetResult> {
        self.begin(name, false)?;
        let delay = *self.index_delay.lock();
        if !delay.is_zero() && name.as_ref().contains("@index") {
            let delay = delay.mul_f64(self.cost.lock().requests as f64);
            *self.downloads.lock() += 1;
            tokio::time::sleep(delay).await;
            *self.downloads.lock() -= 1;
        }
        let object = self.objects.get_opts(name, how).await?;
        self.cost.lock().bytes += object.meta.size;
        Ok(object)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (unlisted, cost) = (self.unlisted.lock().clone(), Arc::clone(&self.cost));
        let delay = *self.listing_delay.lock();
        let objects = self.objects.list(prefix);
        let objects =
            objects.try_filter(move |it| std::future::ready(!unlisted.contains(&it.location)));
        let delayed = objects.then(move |object| async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            object
        });
        delayed.inspect(move |_| cost.lock().listed += 1).boxed()
    }

    fn delete_stream(
        &self,
        names: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(names)
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("the objects are small")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("listings have no delimiter")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("nothing is copied")
    }
}
