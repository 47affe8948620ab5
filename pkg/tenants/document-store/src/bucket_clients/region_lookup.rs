//! A lazy client for a bucket at AWS whose region is unknown.
//!
//! The first request looks up the region, so that a start does not depend on the store. After a
//! failure, the next request tries again.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryFutureExt as _};
use http::{Request, StatusCode};
use object_store::client::{HttpClient, HttpConnector as _, HttpRequestBody};
use object_store::path::Path;
use object_store::{
    ClientOptions, CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use tokio::sync::OnceCell;

use super::{Connector, GLOBAL_ENDPOINT, GLOBAL_REGION, RETRIES, s3_in_region, scheme};
use crate::config::S3Config;

/// Time between two attempts of a look-up.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Passes requests to a client for the region of the bucket.
#[derive(Clone, Debug)]
pub(super) struct RegionLookup {
    config: Arc<S3Config>,
    timeout: Duration,
    url: String,
    client: HttpClient,
    store: Arc<OnceCell<Arc<dyn ObjectStore>>>,
}

impl RegionLookup {
    pub(super) fn new(config: &S3Config, timeout: Duration) -> Result<Self> {
        let url = format!("{}://{GLOBAL_ENDPOINT}/{}", scheme(config), config.bucket);
        Ok(Self {
            config: Arc::new(config.clone()),
            timeout,
            client: Connector::to(&url, timeout).connect(&ClientOptions::new())?,
            url,
            store: Arc::default(),
        })
    }

    async fn store(&self) -> Result<&Arc<dyn ObjectStore>> {
        if let Some(store) = self.store.get() {
            return Ok(store);
        }
        // Outside of the cell's lock: in an outage, requests would wait for each other's timeouts.
        let mut region = self.region().await;
        for _ in 0..RETRIES {
            if region.is_ok() {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            region = self.region().await;
        }
        let region = region?;
        let create = || async { s3_in_region(&self.config, Some(&region), self.timeout) };
        self.store.get_or_try_init(create).await
    }

    /// Sends `HeadBucket`, whose response names the region even if it denies access:
    /// <https://docs.aws.amazon.com/goto/WebAPI/s3/GetBucketLocation>.
    async fn region(&self) -> Result<String> {
        let request = Request::head(&self.url).body(HttpRequestBody::empty());
        let request = request.map_err(|error| self.failure(&error))?;
        let response = self.client.execute(request).await;
        let response = response.map_err(|error| self.failure(&error))?;
        let header = response.headers().get("x-amz-bucket-region");
        match header.and_then(|value| value.to_str().ok()) {
            Some(region) if is_region(region) => Ok(region.to_owned()),
            // A gateway may deny requests without a signature, and pass on the others.
            None if response.status() == StatusCode::FORBIDDEN => Ok(GLOBAL_REGION.to_owned()),
            _ => Err(self.failure(&response.status())),
        }
    }

    fn failure(&self, reason: &dyn fmt::Display) -> Error {
        let url = &self.url;
        let message = format!(
            "cannot find the region of {url} ({reason}); check s3.bucket, or set s3.region"
        );
        Error::Generic {
            store: "S3",
            source: message.into(),
        }
    }
}

impl fmt::Display for RegionLookup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "AmazonS3({})", self.config.bucket)
    }
}

#[async_trait]
impl ObjectStore for RegionLookup {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        self.store().await?.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store().await?.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.store().await?.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let lookup = self.clone();
        let deleted = async move {
            lookup
                .store()
                .await
                .map(|store| store.delete_stream(locations))
        };
        deleted.try_flatten_stream().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (lookup, prefix) = (self.clone(), prefix.cloned());
        let listed = async move {
            lookup
                .store()
                .await
                .map(|store| store.list(prefix.as_ref()))
        };
        listed.try_flatten_stream().boxed()
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (lookup, prefix, offset) = (self.clone(), prefix.cloned(), offset.clone());
        let listed = async move {
            let store = lookup.store().await;
            store.map(|store| store.list_with_offset(prefix.as_ref(), &offset))
        };
        listed.try_flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store().await?.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store().await?.copy_opts(from, to, options).await
    }
}

/// Returns whether a text is safe as a part of the host name that gets signed requests.
fn is_region(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !text.is_empty() && text.bytes().all(is_allowed)
}
