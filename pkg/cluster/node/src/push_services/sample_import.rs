//! Imports undelivered samples from a generator that stops (`spanmill.v1.Generator/TakeSamples`).
//!
//! Each call carries one chunk. The response is sent when the chunk is on disk, or when it is
//! rejected as a whole. A successful response has no fields. After any rejection, the sender
//! tries again until the tenant has moved.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use generator::Generator;
use http::request::Parts;
use remote_write::{ChunkError, ImportError};
use server::authentication::PeerIdentity;
use server::grpc::{call_routes, unary};
use server::{DeclaredRouter, NodeAuthentication, Tenancy};
use telemetry::{LogThrottle, error_chain};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

use crate::rpc::node_route;

/// The path of the gRPC method.
pub const TAKE_SAMPLES: &str = "/spanmill.v1.Generator/TakeSamples";

/// The number of chunks that are imported at the same time. Each one takes a thread and one or two
/// MiB. Most of the time is spent waiting for the disk.
const MAX_CONCURRENT_IMPORTS: usize = 16;

/// The minimum time between two log messages about rejected chunks.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct ImportService {
    generator: Generator,
    authentication: NodeAuthentication,
    imports: Semaphore,
    log: LogThrottle,
}

/// Returns [`TAKE_SAMPLES`] as a route for the internal listener. The route authenticates nodes itself, so other
/// authentication on that listener must exempt its path.
pub fn sample_import_routes(
    generator: Generator,
    authentication: NodeAuthentication,
    max_message_bytes: usize,
) -> DeclaredRouter {
    let service = Arc::new(ImportService {
        generator,
        authentication,
        imports: Semaphore::new(MAX_CONCURRENT_IMPORTS),
        log: LogThrottle::new(LOG_INTERVAL),
    });
    let method = node_route(TAKE_SAMPLES);
    call_routes([method], max_message_bytes, move |parts, body| {
        let service = service.clone();
        async move {
            // Authentication comes before the body is read, so that unauthenticated callers
            // cost little.
            match service.admit(&parts) {
                Ok(()) => unary(body, |chunk| service.import(parts, chunk)).await,
                Err(status) => status.into_http(),
            }
        }
    })
}

impl ImportService {
    /// Rejects callers that are not nodes of the cluster.
    fn admit(&self, parts: &Parts) -> Result<(), Status> {
        let peer = parts.extensions.get::<Arc<PeerIdentity>>();
        self.authentication
            .admit(&parts.headers, peer.map(|peer| &**peer))
            .map_err(|error| error.grpc_status())
    }

    async fn import(&self, parts: Parts, chunk: Bytes) -> Result<Bytes, Status> {
        // Calls between nodes always name the tenant, even if multi-tenancy is off for clients.
        let tenancy = Tenancy {
            multitenancy_enabled: true,
        };
        let tenant = tenancy.tenant(&parts.headers);
        let tenant = tenant.map_err(|error| error.grpc_status())?;
        let Ok(_import) = self.imports.try_acquire() else {
            return Err(Status::aborted("busy with samples of other tenants"));
        };
        let (generator, owner) = (self.generator.clone(), tenant.clone());
        // The import continues if the caller disconnects.
        let imported = spawn_blocking(move || generator.import_samples(&owner, &chunk)).await;
        match imported.unwrap_or(Err(ImportError::Stopping)) {
            Ok(samples) => {
                tracing::debug!(%tenant, samples, "accepted samples from another generator");
                Ok(Bytes::new())
            }
            Err(error) => {
                if let Some(suppressed) = self.log.admit() {
                    let error = error_chain(&error);
                    tracing::warn!(%tenant, %error, suppressed, "rejected samples from another generator");
                }
                Err(status(&error))
            }
        }
    }
}

fn status(error: &ImportError) -> Status {
    let message = error_chain(error).to_string();
    match error {
        ImportError::Chunk(ChunkError::Damaged { .. }) | ImportError::OtherTenant { .. } => {
            Status::invalid_argument(message)
        }
        ImportError::Chunk(ChunkError::Version { .. }) | ImportError::NoDestination => {
            Status::failed_precondition(message)
        }
        ImportError::Full { .. } | ImportError::Disk(_) => Status::resource_exhausted(message),
        ImportError::Stopping => Status::unavailable(message),
    }
}
