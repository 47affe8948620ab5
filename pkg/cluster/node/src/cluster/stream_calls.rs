//! Carries the calls of a Kafka reader to the generator in its process, or to another one by gRPC.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use generator::{Generator, shard_settings};
use model::TenantId;
use node_client::Purpose;
use overrides::Overrides;
use prost::Message as _;
use server::{DeclaredRouter, MemoryBudget, NodeAuthentication};
use streams::{Generators, Request, Response};
use tonic::Status;

use super::Cluster;
use super::node_connections::NodeConnections;
use crate::rpc::routes_for_nodes;

/// The path of the gRPC method.
pub const COUNT_RECORDS: &str = "/spanmill.v1.Streams/CountRecords";

/// The maximum size of a call. It must have room for the largest record, or that would block its tenant.
const MAX_REQUEST_BYTES: usize = 1 << 30;

/// The timeout of a call, which also limits how long a frozen home delays the change to its successor.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The bytes of a call for which it gets a further second.
const BYTES_PER_SECOND: usize = 2 << 20;

/// The id of the only generator outside a cluster.
const SINGLE_ID: &str = "local";

/// Makes the calls of a reader. Clones share the connections.
#[derive(Clone, Debug)]
pub struct StreamCalls {
    cluster: Option<Cluster>,
    generator: Option<Generator>,
    overrides: Overrides,
    budget: MemoryBudget,
    connections: NodeConnections,
}

impl StreamCalls {
    /// Starts without connections. The `generator` must have restored its states before the first call.
    pub fn new(
        cluster: Option<Cluster>,
        generator: Option<Generator>,
        overrides: Overrides,
        budget: MemoryBudget,
    ) -> Self {
        Self {
            cluster,
            generator,
            overrides,
            budget,
            connections: NodeConnections::new(Purpose::Kafka),
        }
    }

    /// Returns the gRPC method as a route for the internal listener. It authenticates nodes itself.
    pub fn routes(
        generator: Generator,
        budget: MemoryBudget,
        authentication: NodeAuthentication,
    ) -> DeclaredRouter {
        let answer = async move |_, message: Bytes| {
            let request = Request::decode(message)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            let response = generator.count_records(request, &budget).await;
            Ok(response.encode_to_vec().into())
        };
        routes_for_nodes([COUNT_RECORDS], MAX_REQUEST_BYTES, authentication, answer)
    }

    /// Calls a generator. Cancel-safe, but a call that was sent may still be executed.
    ///
    /// # Errors
    ///
    /// The reason for which there is no response.
    pub async fn call(&self, to: &str, request: Request) -> Result<Response, String> {
        let Some(cluster) = self
            .cluster
            .as_ref()
            .filter(|cluster| *cluster.ring.identity().id != *to)
        else {
            let generator = self
                .generator
                .as_ref()
                .ok_or("this node has no generator")?;
            return Ok(generator.count_records(request, &self.budget).await);
        };
        let placement = cluster.ring.view().placement();
        let member = placement
            .index_of(to)
            .and_then(|index| placement.member(index));
        let member = member
            .filter(|member| member.is_alive)
            .ok_or("it is not alive in the ring")?;
        let seconds = request.encoded_len() / BYTES_PER_SECOND;
        let within = TIMEOUT + Duration::from_secs(seconds as u64);
        let message = pieces_of(request);
        let response = self
            .connections
            .call(cluster, member, COUNT_RECORDS, &message, within)
            .await;
        Response::decode(response.map_err(|failure| failure.reason)?)
            .map_err(|error| error.to_string())
    }
}

impl Generators for StreamCalls {
    fn all(&self) -> Vec<Arc<str>> {
        let Some(cluster) = &self.cluster else {
            return vec![SINGLE_ID.into()];
        };
        let placement = cluster.ring.view().placement();
        let members = placement
            .members()
            .iter()
            .filter(|member| member.role.generates() && member.is_alive);
        members.map(|member| Arc::clone(&member.id)).collect()
    }

    fn first_of(&self, tenant: &TenantId) -> Option<Arc<str>> {
        let Some(cluster) = &self.cluster else {
            return Some(SINGLE_ID.into());
        };
        let config = self.overrides.for_tenant(tenant);
        let shard = cluster
            .ring
            .view()
            .shard_of(tenant, shard_settings(&config));
        shard.home().map(|home| Arc::clone(&home.id))
    }
}

/// Encodes a request with a piece for each tenant's records. Protobuf merges messages that follow each other.
fn pieces_of(mut request: Request) -> Vec<Bytes> {
    let pushes = std::mem::take(&mut request.pushes);
    let by_tenant = pushes.chunk_by(|one, next| {
        let has_records = !one.batches.is_empty();
        has_records != next.batches.is_empty() && (!has_records || one.tenant == next.tenant)
    });
    let parts = by_tenant.map(|pushes| Request {
        pushes: pushes.to_vec(),
        ..Request::default()
    });
    let parts = parts.chain([request]);
    parts.map(|part| part.encode_to_vec().into()).collect()
}

#[cfg(test)]
mod tests {
    use streams::{Batch, Push};

    use super::*;

    #[test]
    fn records_of_two_tenants_are_never_in_one_piece() {
        let pushes = [("a", 1), ("a", 0), ("b", 0), ("b", 1), ("b", 1), ("c", 1)];
        let pushes = pushes.map(|(tenant, batches)| Push {
            tenant: tenant.to_owned(),
            batches: vec![Batch::default(); batches],
            ..Push::default()
        });
        let request = Request {
            pushes: pushes.into(),
            max_backlog_ms: 7,
            ..Request::default()
        };
        let pieces = pieces_of(request.clone());
        assert_eq!(Request::decode(&*pieces.concat()).unwrap(), request);
        let count = |piece: Bytes| Request::decode(piece).unwrap().pushes.len();
        assert_eq!(
            Vec::from_iter(pieces.into_iter().map(count)),
            [1, 2, 2, 1, 0]
        );
    }
}
