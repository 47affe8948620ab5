//! Sends the undelivered samples of a generator that stops to the next home of each tenant.
//!
//! A tenant moves only when its spool is empty. So the next home has the old samples before it writes new ones, and
//! destinations get all of them in order.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::push_services::TAKE_SAMPLES;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use generator::Homes;
use http::HeaderMap;
use model::TenantId;
use node_client::{CallError, Purpose};
use placement::{Member, placement_hash};
use remote_write::RemoteWrite;
use server::tenancy::TENANT_HEADER;
use telemetry::{Expected as _, LogThrottle};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::Cluster;
use super::node_connections::NodeConnections;

/// How long the ring must not have changed. A generator that has just started takes more tenants every second, and
/// must get their samples, too. Healthy destinations empty the spool in this time.
const STABLE_TIME: Duration = Duration::from_millis(1_500);

/// How often the spool is checked. Collections continue until a tenant has moved.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The number of tenants that are sent at the same time: as many as one generator imports.
const CONCURRENT_TENANTS: usize = 16;

/// The timeout for one chunk of up to a mebibyte.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum size of a response. It has no fields yet.
const MAX_RESPONSE_BYTES: usize = 1 << 10;

/// The minimum time between two log messages about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The hand-over of all tenants' samples. Logs their number when it is dropped.
#[derive(Debug)]
pub(super) struct SampleHandover<'a> {
    homes: &'a Homes,
    cluster: &'a Cluster,
    remote_write: &'a RemoteWrite,
    connections: NodeConnections,
    samples: AtomicU64,
    failure_log: LogThrottle,
}

impl<'a> SampleHandover<'a> {
    pub(super) fn new(
        homes: &'a Homes,
        cluster: &'a Cluster,
        remote_write: &'a RemoteWrite,
    ) -> Self {
        Self {
            homes,
            cluster,
            remote_write,
            connections: NodeConnections::new(Purpose::Samples),
            samples: AtomicU64::new(0),
            failure_log: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Sends samples until it is canceled. Tenants wait `for_delivery` at most before they move.
    ///
    /// Cancel-safe: unconfirmed samples stay in the spool.
    pub(super) async fn run(&self, for_delivery: Duration) {
        // If the ring keeps changing, most tenants still get the home that they should have now.
        let _ = timeout(for_delivery / 2, self.until_ring_is_stable()).await;
        loop {
            let send = |tenant| async move {
                if let Err(status) = self.send_tenant(&tenant).await
                    && let Some(suppressed) = self.failure_log.admit()
                {
                    let error = status.message();
                    tracing::warn!(%tenant, error, suppressed, "cannot send undelivered samples to the next home, will retry");
                }
            };
            let tenants = stream::iter(self.remote_write.undelivered_tenants());
            tenants.for_each_concurrent(CONCURRENT_TENANTS, send).await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn until_ring_is_stable(&self) {
        let ring = self.cluster.ring.view();
        loop {
            let before = placement_hash(&ring.placement());
            let changed = ring.until(|placement| placement_hash(placement) != before);
            if timeout(STABLE_TIME, changed).await.is_err() {
                return;
            }
        }
    }

    async fn send_tenant(&self, tenant: &TenantId) -> Result<(), Status> {
        if self.successor_of(tenant).await.is_none() {
            return Ok(());
        }
        let own = self.cluster.ring.identity();
        let Some(mut export) = self
            .remote_write
            .export(tenant, &own.id, own.incarnation)
            .await
        else {
            return Ok(());
        };
        // This ends if the tenant moves without its samples. The next home cannot deliver them in order any more.
        while let Some(successor) = self.successor_of(tenant).await {
            let read = spawn_blocking(move || (export.next_chunk(), export)).await;
            let (chunk, returned) = read.map_err(|error| Status::internal(error.to_string()))?;
            export = returned;
            let Some(chunk) = chunk? else { break };
            self.send_chunk(&successor, tenant, chunk).await?;
            self.samples
                .fetch_add(export.confirm_chunk(), Ordering::Relaxed);
        }
        Ok(())
    }

    async fn successor_of(&self, tenant: &TenantId) -> Option<Member> {
        let (homes, tenant) = (self.homes.clone(), tenant.clone());
        let successor = spawn_blocking(move || homes.successor_of(&tenant, Instant::now()));
        successor.await.ok().flatten()
    }

    async fn send_chunk(&self, to: &Member, tenant: &TenantId, chunk: Bytes) -> Result<(), Status> {
        let (mut headers, message) = (HeaderMap::new(), [chunk]);
        if let Some(tenant) = tenant.as_str().parse().ok().expected() {
            headers.insert(TENANT_HEADER, tenant);
        }
        let call = self.connections.unary(
            self.cluster,
            to,
            (TAKE_SAMPLES, &headers, &message),
            CALL_TIMEOUT,
            MAX_RESPONSE_BYTES,
        );
        call.await.map(drop).map_err(|error| match error {
            CallError::TimedOut { .. } => {
                Status::deadline_exceeded(format!("{} does not respond", to.id))
            }
            error => error.into(),
        })
    }
}

impl Drop for SampleHandover<'_> {
    fn drop(&mut self) {
        if let samples @ 1.. = *self.samples.get_mut() {
            tracing::info!(samples, "handed undelivered samples over to the next homes");
        }
    }
}
