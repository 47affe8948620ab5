//! The delivery status of tenants, for the API and the web pages.

use std::sync::Arc;

use credentials::http_client::Transport;
use model::TenantId;

use super::RemoteWrite;
use crate::client::Client;
use crate::config::EndpointConfig;
use crate::encode::relabel_watch::RuleEffects;
use crate::protocol::Protocol;
use crate::sender::last_error::LastError;
use crate::sender::queue::Queue;

/// The delivery status of a tenant.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantStatus {
    /// The size of its spool on disk, in bytes.
    pub spool_bytes: u64,
    /// Samples in memory that could not be written to disk yet.
    pub unwritten_samples: u64,
    /// Its destinations, in the order of the settings.
    pub destinations: Vec<DestinationStatus>,
}

/// The delivery status of one destination of a tenant.
#[derive(Clone, Debug, PartialEq)]
pub struct DestinationStatus {
    /// Its name, as in the `endpoint` label of metrics.
    pub name: String,
    /// Samples in the spool that are neither acknowledged nor dropped.
    pub pending_samples: u64,
    /// The age of the oldest of these in milliseconds. It can be too high while a long backlog
    /// is sent. 0 if nothing is pending.
    pub lag_ms: u64,
    /// Attempts that have failed since the last delivery.
    pub failures: u64,
    /// The last error; `None` if the destination works.
    pub last_error: Option<LastError>,
    /// Samples that were acknowledged since the start.
    pub sent_samples: u64,
    /// Samples that will never be delivered, by reason, since the start.
    pub dropped_samples: Vec<(&'static str, u64)>,
    /// The effects of its `write_relabel_configs` on the latest collections, however long ago those were.
    pub rule_effects: RuleEffects,
}

impl RemoteWrite {
    /// Returns the time of a destination's clock, in milliseconds since the Unix epoch and rounded
    /// down to a second; `None` if the destination does not tell it. Cancel-safe.
    pub async fn destination_time_ms(&self, endpoint: &EndpointConfig) -> Option<i64> {
        // gRPC servers send no date, and some log an error for the request.
        if Protocol::of(endpoint.protocol).codec().transport() == Transport::Grpc {
            return None;
        }
        let client = Client::new(endpoint, self.0.clock.clone()).ok()?;
        client.date_ms().await
    }

    /// Returns the status of a tenant; `None` if it does not use remote write.
    pub fn status(&self, tenant: &TenantId) -> Option<TenantStatus> {
        let tenant = self.0.tenants.lock().get(tenant).cloned()?;
        let now_ms = self.0.clock.unix_millis();
        let status = |queue: Arc<Queue>| DestinationStatus {
            name: queue.destination().0.name.clone(),
            pending_samples: queue.pending(),
            lag_ms: queue.age_ms(now_ms),
            failures: queue.failures(),
            last_error: queue.last_error(now_ms),
            sent_samples: queue.metrics.samples_sent.get(),
            dropped_samples: queue.metrics.samples_dropped(),
            rule_effects: queue.rule_effects(),
        };
        Some(TenantStatus {
            spool_bytes: tenant.spool.extent().bytes,
            unwritten_samples: tenant.spool.unwritten_samples(0),
            destinations: tenant.queues().into_iter().map(status).collect(),
        })
    }

    /// Returns for every tenant the age in milliseconds of its oldest sample that a destination
    /// does not have.
    pub fn lags(&self) -> Vec<(TenantId, u64)> {
        let now_ms = self.0.clock.unix_millis();
        let tenants = self.0.all().into_iter();
        let lags = tenants.map(|tenant| {
            let queues = tenant.queues();
            let lags = queues.iter().map(|queue| queue.age_ms(now_ms));
            (tenant.id().clone(), lags.max().unwrap_or(0))
        });
        lags.collect()
    }
}
