//! Scatter and gather: makes a [`Call`] to its audience, over pooled connections.

use std::sync::Arc;
use std::time::Duration;

use api::tenants::MissingNode;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use http::{HeaderMap, HeaderValue};
use model::TenantId;
use node_client::CallError;
use placement::Member;
use query_api::span_queries::NodeQuestion;
use query_api::{FormerGenerator, GeneratorResponse, OtherGenerators, StoppedGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tonic::Status;

use super::Cluster;
use super::tenant_directory::DataKind;
use crate::rpc::compression::{ACCEPTS_SNAPPY, decompress};
use crate::rpc::{Audience, Call, QUERY_SPANS, read, write};

/// Maximum size of a response: tens of thousands of tenants.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The longest wait for a node whose response is optional.
const OPTIONAL_TIMEOUT: Duration = Duration::from_millis(200);

/// The response of one node, or the reason why there is none.
#[derive(Clone, Debug)]
pub struct NodeResponse<T> {
    /// Id of the node.
    pub node: Arc<str>,
    /// The response, or the reason for the failure.
    pub response: Result<T, String>,
}

/// A node that gets a call.
struct Recipient {
    node: Member,
    /// Whether it has announced no data, so that nothing counts as missing without its response.
    is_optional: bool,
}

impl<T> NodeResponse<T> {
    fn and_then<U>(self, convert: impl FnOnce(T) -> Result<U, String>) -> NodeResponse<U> {
        NodeResponse {
            node: self.node,
            response: self.response.and_then(convert),
        }
    }
}

impl Cluster {
    /// Returns the other nodes in the audience of a call, including dead ones.
    pub fn others<Q, A>(&self, call: Call<Q, A>, request: &Q) -> Vec<Member> {
        let recipients = self.recipients((call.audience)(request));
        recipients.into_iter().map(|it| it.node).collect()
    }

    /// Makes a call to one node. Cancel-safe, but a call that was sent may still be executed.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        node: &Member,
        call: Call<Q, A>,
        request: &Q,
    ) -> NodeResponse<A> {
        self.send(node, call.method.path(), write(request), call.timeout)
            .await
            .and_then(parse)
    }

    fn recipients(&self, audience: Audience<'_>) -> Vec<Recipient> {
        let members = self.ring.members();
        // An invalid id has no data anywhere.
        let holders = |tenant, kind| {
            TenantId::parse(tenant)
                .map(|tenant| self.directory.holders(&members, &tenant, kind))
                .unwrap_or_default()
        };
        let select = |is_included: &dyn Fn(&Member) -> bool| -> Vec<Recipient> {
            let others = members
                .iter()
                .map(|status| &status.member)
                .filter(|node| node.id != self.ring.identity().id && is_included(node));
            others
                .map(|node| Recipient {
                    node: node.clone(),
                    is_optional: false,
                })
                .collect()
        };
        let generators = |tenant, kind| {
            let ids = holders(tenant, kind);
            select(&|node| node.role.generates() && ids.contains(&node.id))
        };
        match audience {
            Audience::All => select(&|_| true),
            Audience::KafkaReaders => {
                let readers = self.ring.kafka_readers();
                select(&|node| readers.iter().any(|(id, _)| *id == node.id))
            }
            Audience::Spans(tenant) => generators(tenant, DataKind::Spans),
            Audience::Series(tenant) => generators(tenant, DataKind::Series),
            Audience::Status(tenant) => {
                let mut ids = holders(tenant, DataKind::Series);
                ids.extend(holders(tenant, DataKind::Requests));
                // No shard predicts which distributor has just rejected a tenant's first request.
                let mut recipients =
                    select(&|node| node.role.distributes() || ids.contains(&node.id));
                for recipient in &mut recipients {
                    recipient.is_optional = !ids.contains(&recipient.node.id);
                }
                recipients
            }
        }
    }

    async fn scatter<Q: Serialize, A>(
        &self,
        call: Call<Q, A>,
        request: &Q,
    ) -> Vec<NodeResponse<Bytes>> {
        let message = &write(request);
        let ask = |Recipient { node, is_optional }| async move {
            let sending = self.send(&node, call.method.path(), message.clone(), call.timeout);
            if !is_optional {
                return Some(sending.await);
            }
            // A timeout of the call itself would discard the shared connection to a node that is only slow.
            let result = timeout(OPTIONAL_TIMEOUT, sending).await;
            result.ok().filter(|it| it.response.is_ok())
        };
        let recipients = self.recipients((call.audience)(request));
        join_all(recipients.into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn send(
        &self,
        node: &Member,
        path: &str,
        message: Result<Bytes, Status>,
        within: Duration,
    ) -> NodeResponse<Bytes> {
        let response = async {
            if !node.is_alive {
                return Err("the node is not reachable".to_owned());
            }
            let message = [message.map_err(|status| status.message().to_owned())?];
            let mut headers = HeaderMap::new();
            if self.node_client.compresses_for(&node.zone) {
                headers.insert(ACCEPTS_SNAPPY, HeaderValue::from_static("true"));
            }
            let request = (path, &headers, &message[..]);
            let call = self
                .connections
                .unary(self, node, request, within, MAX_RESPONSE_BYTES);
            let response = call.await.map_err(|error| match error {
                CallError::TimedOut { .. } => {
                    format!("no response within {} s", within.as_secs_f32())
                }
                error => Status::from(error).message().to_owned(),
            })?;
            // The connection allocated these bytes first, and the job was credited for freeing its frames.
            scheduler::adopt(response.len());
            decompress(response)
        };
        NodeResponse {
            node: Arc::clone(&node.id),
            response: response.await,
        }
    }
}

impl OtherGenerators for Cluster {
    fn is_empty(&self) -> bool {
        let members = self.ring.members();
        self.ring.stopped_generators().is_empty()
            && members
                .iter()
                .all(|status| status.is_self || !status.member.role.generates())
    }

    fn stopped(&self, tenant: &TenantId) -> Vec<StoppedGenerator> {
        let stopped = self.directory.stopped_with_spans(tenant);
        let stopped = stopped.iter().map(|generator| StoppedGenerator {
            id: generator.id.to_string(),
            is_removed: generator.is_removed,
        });
        stopped.collect()
    }

    fn former(&self, tenant: &TenantId, since_ns: u64) -> Vec<FormerGenerator> {
        let former = self.directory.former_with_spans(tenant, since_ns);
        let former = former.iter().map(|generator| FormerGenerator {
            id: generator.last.id.to_string(),
            is_removed: generator.last.is_removed,
            alive_until_ns: generator.alive_until_ns,
        });
        former.collect()
    }

    fn ask<'a>(
        &'a self,
        question: &'a NodeQuestion,
        within: Duration,
    ) -> BoxFuture<'a, Vec<GeneratorResponse>> {
        Box::pin(async move {
            let responses = self.scatter(QUERY_SPANS.within(within), question).await;
            responses
                .into_iter()
                .map(|it| (it.node, it.response))
                .collect()
        })
    }
}

/// Returns the response of this node, which `own` computes, and then those of the call's audience.
/// Cancel-safe, but calls that were sent may still be executed.
pub async fn gather<Q: Serialize, A: DeserializeOwned>(
    cluster: Option<&Cluster>,
    call: Call<Q, A>,
    request: &Q,
    own: impl Future<Output = A>,
) -> Vec<NodeResponse<A>> {
    // The calls start first, because `own` may block this job.
    let (mut responses, own) = tokio::join!(ask_others(cluster, call, request), own);
    let node = cluster.map_or_else(
        || "this node".into(),
        |it| Arc::clone(&it.ring.identity().id),
    );
    responses.insert(
        0,
        NodeResponse {
            node,
            response: Ok(own),
        },
    );
    responses
}

/// Does the same as [`gather`] without this node. There are no responses outside a cluster.
pub async fn ask_others<Q: Serialize, A: DeserializeOwned>(
    cluster: Option<&Cluster>,
    call: Call<Q, A>,
    request: &Q,
) -> Vec<NodeResponse<A>> {
    let Some(cluster) = cluster else {
        return Vec::new();
    };
    let responses = cluster.scatter(call, request).await;
    responses.into_iter().map(|it| it.and_then(parse)).collect()
}

/// Passes each response to `add`, with the id of its node. Returns the nodes without a response, and
/// those whose response `add` rejects.
pub fn merge_responses<A>(
    responses: Vec<NodeResponse<A>>,
    mut add: impl FnMut(&Arc<str>, A) -> Result<(), String>,
) -> Vec<MissingNode> {
    let mut missing = Vec::new();
    for NodeResponse { node, response } in responses {
        if let Err(why) = response.and_then(|response| add(&node, response)) {
            let node = node.to_string();
            missing.push(MissingNode { node, why });
        }
    }
    missing
}

fn parse<A: DeserializeOwned>(response: Bytes) -> Result<A, String> {
    read(&response).map_err(|status| status.message().to_owned())
}
