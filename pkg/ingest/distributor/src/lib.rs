//! The distributor receives spans from clients and sends them to generators.
//!
//! Clients send OTLP, Zipkin or Jaeger. The distributor checks the limits of their tenant,
//! rejects single invalid spans, and passes the others on as the bytes that it received, or that it
//! converted them to.
//!
//! Start at [`Distributor::push`], which every receiver ends in. It applies the tenant's
//! [`Limits`], and sends the spans to [`forwarders`] and to generators. In a cluster, the
//! [`ClusterPusher`] of the module `route` chooses the generators and retries, and
//! [`GeneratorClients`] has the connections to them. The [`PushHistory`] recognizes the retries of clients.
//! [`SharedRequests`] has what a request needs whose resources name their tenants.
//!
//! A new limit per tenant on requests needs a field in [`overrides::IngestionConfig`], and a check
//! with a [`LimitError`] in [`limits`].

pub mod config;
pub mod conversion;
pub mod error;
pub mod generator_client;
pub mod limits;
pub mod metrics;

mod distributor;
mod push_history;
mod receivers;
mod rejections;
mod route;
mod shared_requests;
mod tenant_attributes;
mod usage;

pub use self::distributor::Distributor;
pub use config::DistributorConfig;
pub use error::{DiscardReason, ReceiveError};
pub use generator_client::{CallError, GeneratorClientMetrics, GeneratorClients};
pub use limits::{LimitError, Limits};
pub use metrics::{DistributorMetrics, TenantTotals};
pub use push_history::{PushHistory, RECORD_PUSHES};
pub use rejections::RejectedRequests;
pub use route::{ClusterPusher, ClusterPusherDependencies, LocalGenerator};
pub use shared_requests::SharedRequests;
pub use tenant_attributes::{ResourceTenant, ResourceTenantError, TenantAttributes};
pub use usage::UsageTracker;

#[cfg(test)]
mod test_fixtures;
