//! A bucket in memory that counts requests, has the time of the test, and can fail.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use model::Clock;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;

#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub(super) objects: Arc<InMemory>,
    pub(super) clock: Clock,
    pub(super) state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// The name or prefix of each request.
    pub(super) requests: Vec<Path>,
    /// The number of requests before an outage.
    pub(super) fails_after: Option<usize>,
    /// Whether listings end with an error.
    pub(super) breaks_listings: bool,
    written: HashMap<Path, SystemTime>,
}

impl Bucket {
    fn request(&self, name: &Path) -> Result<()> {
        let mut state = self.state.lock();
        state.requests.push(name.clone());
        match state.fails_after {
            Some(limit) if state.requests.len() > limit => Err(outage()),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        name: &Path,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.request(name)?;
        let now = UNIX_EPOCH + Duration::from_nanos(self.clock.unix_nanos());
        self.state.lock().written.insert(name.clone(), now);
        self.objects.put_opts(name, body, options).await
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        panic!("the objects are small")
    }

    async fn get_opts(&self, name: &Path, options: GetOptions) -> Result<GetResult> {
        self.request(name)?;
        self.objects.get_opts(name, options).await
    }

    fn delete_stream(
        &self,
        names: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let bucket = self.clone();
        let names =
            names.map(move |name| name.and_then(|name| bucket.request(&name).map(|()| name)));
        self.objects.delete_stream(names.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if let Err(error) = self.request(prefix.unwrap()) {
            return stream::iter([Err(error)]).boxed();
        }
        let state = Arc::clone(&self.state);
        let with_time = move |mut object: ObjectMeta| {
            object.last_modified = state.lock().written[&object.location].into();
            object
        };
        let end = self.state.lock().breaks_listings.then(outage).map(Err);
        let objects = self.objects.list(prefix).map_ok(with_time);
        objects.chain(stream::iter(end)).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request(prefix.unwrap())?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        panic!("nothing is copied")
    }
}

fn outage() -> Error {
    Error::Generic {
        store: "test",
        source: "outage".into(),
    }
}
