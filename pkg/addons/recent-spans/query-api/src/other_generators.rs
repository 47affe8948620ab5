//! The interface through which queries reach the other generators of a cluster.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::TenantId;

use crate::span_queries::NodeQuestion;

/// The id of a generator, and its response or the reason why there is none.
pub type GeneratorResponse = (Arc<str>, Result<Bytes, String>);

/// The generators of a cluster, without this node.
pub trait OtherGenerators: Debug + Send + Sync {
    /// Returns whether this node knows none, running or stopped.
    fn is_empty(&self) -> bool;

    /// Returns the generators that have stopped, and may have spans of a tenant on their disks.
    fn stopped(&self, tenant: &TenantId) -> Vec<StoppedGenerator>;

    /// Returns the generators that are gone with spans of a tenant on their disks, and were still alive at `since_ns`.
    fn former(&self, tenant: &TenantId, since_ns: u64) -> Vec<FormerGenerator>;

    /// Sends a question to the generators that may have spans of its tenant, with the timeout `within`.
    /// Cancel-safe.
    fn ask<'a>(
        &'a self,
        question: &'a NodeQuestion,
        within: Duration,
    ) -> BoxFuture<'a, Vec<GeneratorResponse>>;
}

/// A generator that is not running.
#[derive(Clone, Debug)]
pub struct StoppedGenerator {
    /// The id of its node.
    pub id: String,
    /// Whether it has left the cluster for good.
    pub is_removed: bool,
}

/// A generator that the cluster no longer waits for.
#[derive(Clone, Debug)]
pub struct FormerGenerator {
    /// The id of its node.
    pub id: String,
    /// Whether it has left the cluster for good, after copying its spans to object storage.
    pub is_removed: bool,
    /// The last time at which it counted as alive, in nanoseconds since 1970.
    pub alive_until_ns: u64,
}
