//! The internal gRPC service `/spanmill.v1.Node/...`, through which nodes ask each other about
//! tenants.
//!
//! Messages are JSON, except for the results of queries. Unknown fields are ignored, so that nodes of different versions can work
//! together. A node responds to an unknown method with `UNIMPLEMENTED`.

use std::sync::Arc;

use axum::Router;
use bytes::Bytes;
use http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::NodeAuthentication;
use server::authentication::PeerIdentity;
use server::grpc::{call_routes, unary};
use tonic::Status;

use crate::pages::services_api::Services;
use crate::pages::tenants::Tenants;
use crate::tenant_deletion::TenantDeletionService;
use crate::traceql_api::span_queries::SpanQueries;

/// A method of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeMethod {
    /// Deletes a tenant, and responds when that is done.
    DeleteTenant,
    /// Accepts requests of a deleted tenant again.
    AllowTenant,
    /// Returns the tenants that were deleted or allowed again, with timestamps.
    Deletions,
    /// Returns all tenants with the value that a list is sorted by.
    Standings,
    /// Returns the status of some tenants.
    Tenants,
    /// Returns the cardinality of a tenant's series.
    Survey,
    /// Estimates the series that a processor would add for a tenant.
    Trial,
    /// Returns the recent activity of a tenant's services.
    Activity,
    /// Explains what happened to the spans of a service.
    Inspect,
    /// Answers a question about recent spans. The response is not JSON.
    QuerySpans,
}

/// Handles calls from other nodes.
#[derive(Clone, Debug)]
pub(crate) struct NodeRpcServer {
    pub(crate) authentication: NodeAuthentication,
    pub(crate) deletion: TenantDeletionService,
    pub(crate) tenants: Tenants,
    pub(crate) services: Services,
    pub(crate) queries: SpanQueries,
}

impl NodeMethod {
    /// All methods.
    const ALL: [Self; 10] = [
        Self::DeleteTenant,
        Self::AllowTenant,
        Self::Deletions,
        Self::Standings,
        Self::Tenants,
        Self::Survey,
        Self::Trial,
        Self::Activity,
        Self::Inspect,
        Self::QuerySpans,
    ];

    /// Returns the method with a path.
    pub(crate) fn from_path(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|call| call.path() == path)
    }

    /// Returns the gRPC path.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::DeleteTenant => "/spanmill.v1.Node/DeleteTenant",
            Self::AllowTenant => "/spanmill.v1.Node/AllowTenant",
            Self::Deletions => "/spanmill.v1.Node/Deletions",
            Self::Standings => "/spanmill.v1.Node/Standings",
            Self::Tenants => "/spanmill.v1.Node/Tenants",
            Self::Survey => "/spanmill.v1.Node/Survey",
            Self::Trial => "/spanmill.v1.Node/Trial",
            Self::Activity => "/spanmill.v1.Node/Activity",
            Self::Inspect => "/spanmill.v1.Node/Inspect",
            Self::QuerySpans => "/spanmill.v1.Node/QuerySpans",
        }
    }
}

impl NodeRpcServer {
    /// Returns the gRPC methods as routes for the internal listener. They authenticate nodes
    /// themselves, so other access control has to let their paths through.
    pub(crate) fn routes(self, max_message_bytes: usize) -> Router {
        let server = Arc::new(self);
        let paths = NodeMethod::ALL.map(NodeMethod::path);
        call_routes(paths, max_message_bytes, move |parts, body| {
            let server = Arc::clone(&server);
            async move {
                // Checked before the body is read, so that unauthenticated requests cost little.
                if let Err(status) = authenticate(&server.authentication, &parts) {
                    return status.into_http();
                }
                let handle = async |request: Bytes| server.handle(&parts, &request).await;
                unary(body, handle).await
            }
        })
    }

    async fn handle(&self, parts: &Parts, request: &[u8]) -> Result<Bytes, Status> {
        match NodeMethod::from_path(parts.uri.path()) {
            Some(NodeMethod::DeleteTenant) => {
                write(&self.deletion.delete_for_node(&read(request)?).await?)
            }
            Some(NodeMethod::AllowTenant) => {
                write(&self.deletion.apply_command(&read(request)?).await?)
            }
            Some(NodeMethod::Deletions) => write(&self.deletion.applied_commands()),
            Some(NodeMethod::Standings) => {
                write(&self.tenants.local_sort_keys(read(request)?).await)
            }
            Some(NodeMethod::Tenants) => write(&self.tenants.local_statuses(read(request)?).await),
            Some(NodeMethod::Survey) => write(&self.tenants.local_survey(read(request)?).await),
            Some(NodeMethod::Trial) => write(&self.tenants.local_estimate(read(request)?).await),
            Some(NodeMethod::Activity) => write(&self.services.local_report(read(request)?).await),
            Some(NodeMethod::Inspect) => {
                write(&self.services.local_inspection(read(request)?).await)
            }
            Some(NodeMethod::QuerySpans) => self.queries.answer_node(read(request)?).await,
            None => Err(Status::unimplemented("unknown method")),
        }
    }
}

/// Authenticates a calling node. Calls about deletions are rejected if node authentication is off:
/// a deletion cannot be undone, and everyone who can reach the port could order one.
pub(crate) fn authenticate(
    authentication: &NodeAuthentication,
    parts: &Parts,
) -> Result<(), Status> {
    let peer = parts.extensions.get::<Arc<PeerIdentity>>();
    authentication
        .admit(&parts.headers, peer.map(|peer| &**peer))
        .map_err(|error| error.grpc_status())?;
    let deletes = matches!(
        NodeMethod::from_path(parts.uri.path()),
        Some(NodeMethod::DeleteTenant | NodeMethod::AllowTenant | NodeMethod::Deletions)
    );
    if deletes && !authentication.is_on() {
        return Err(Status::failed_precondition(
            "without node_authentication, nodes do not delete tenants for each other",
        ));
    }
    Ok(())
}

/// Parses a message.
///
/// # Errors
///
/// `INVALID_ARGUMENT` with the JSON error.
pub(crate) fn read<T: DeserializeOwned>(message: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Serializes a message.
///
/// # Errors
///
/// `INTERNAL` if the value cannot be represented in JSON.
pub(crate) fn write<T: Serialize>(message: &T) -> Result<Bytes, Status> {
    let written = serde_json::to_vec(message);
    written
        .map(Bytes::from)
        .map_err(|error| Status::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use http::Request;
    use server::NodeAuthenticationConfig;
    use server::nodes::NODE_TOKEN_HEADER;
    use settings::Secret;
    use tonic::Code;

    use super::*;

    #[test]
    fn only_authenticated_nodes_can_delete_tenants() {
        const TOKEN: &str = "the-token-of-the-cluster-of-nodes";
        let open = NodeAuthentication::new(&NodeAuthenticationConfig::default());
        let guarded = NodeAuthentication::new(&NodeAuthenticationConfig {
            token: Secret::new(TOKEN),
            ..NodeAuthenticationConfig::default()
        });
        let (delete, survey) = (NodeMethod::DeleteTenant, NodeMethod::Survey);
        let (read, allow) = (NodeMethod::Deletions, NodeMethod::AllowTenant);
        for (authentication, call, token, want) in [
            (&open, survey, None, Ok(())),
            (&open, delete, None, Err(Code::FailedPrecondition)),
            (&open, delete, Some(TOKEN), Err(Code::FailedPrecondition)),
            (&open, read, None, Err(Code::FailedPrecondition)),
            (&open, allow, None, Err(Code::FailedPrecondition)),
            (&guarded, survey, None, Err(Code::Unauthenticated)),
            (&guarded, delete, None, Err(Code::Unauthenticated)),
            (&guarded, delete, Some(TOKEN), Ok(())),
            (&guarded, read, None, Err(Code::Unauthenticated)),
            (&guarded, allow, None, Err(Code::Unauthenticated)),
            (&guarded, read, Some(TOKEN), Ok(())),
        ] {
            let mut request = Request::post(call.path());
            if let Some(token) = token {
                request = request.header(NODE_TOKEN_HEADER, token);
            }
            let (parts, ()) = request.body(()).unwrap().into_parts();
            let admitted = authenticate(authentication, &parts).map_err(|status| status.code());
            assert_eq!(admitted, want, "{call:?} {token:?}");
        }
    }
}
