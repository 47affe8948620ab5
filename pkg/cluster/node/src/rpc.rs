//! The protocol of the internal gRPC service `/spanmill.v1.Node/...`, through which nodes ask each
//! other about tenants. Each method has one [`Call`], beside its types. `cluster` has the client,
//! `node_service` the server.
//!
//! Messages are JSON, except for the results of queries. Unknown fields are ignored, so that nodes
//! of different versions can work together. A node responds to an unknown method with
//! `UNIMPLEMENTED`.

mod call;
pub(crate) mod compression;

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use model::TenantId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::authentication::PeerIdentity;
use server::grpc::{call_routes, unary};
use server::{Access, DeclaredRouter, NodeAuthentication, Route};
use strum::{IntoStaticStr, VariantArray};
use tonic::Status;

pub use self::call::{Audience, Binary, Call, CallRoutes, Encoded, QUERY_SPANS};

/// A method of the service. The name of a variant is its name in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(prefix = "/spanmill.v1.Node/")]
pub enum NodeMethod {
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
    /// Counts a tenant's spans with its present and with other settings, for a preview.
    CompareSettings,
    /// Returns the names of the attributes that a tenant sends.
    Attributes,
    /// Returns the recent activity of a tenant's services.
    Activity,
    /// Explains what happened to the spans of a service.
    Inspect,
    /// Answers a question about recent spans. The response is not JSON.
    QuerySpans,
    /// Returns the conditions on this node that need attention.
    Attention,
    /// Returns the lag and the problems of this node's Kafka receiver.
    Kafka,
    /// Returns this node's log level, and can change it for a limited time.
    LogLevel,
    /// Returns this node's copy of accounts and stored settings, in pages.
    StoredOverrides,
    /// As `Deletions`, unless the caller knows their digest.
    NewDeletions,
    /// Returns those of some tenants whose series this node has announced.
    WithSeries,
}

impl NodeMethod {
    /// Returns the method with a path.
    pub fn from_path(path: &str) -> Option<Self> {
        Self::VARIANTS
            .iter()
            .copied()
            .find(|method| method.path() == path)
    }

    /// Returns the gRPC path.
    pub fn path(self) -> &'static str {
        self.into()
    }
}

/// Declares a route for other nodes. Its handler must [`authenticate`] them.
pub(crate) fn node_route(path: &str) -> Route {
    Route::any(path, Access::Node)
}

/// Returns gRPC methods as routes for the internal listener. They authenticate nodes themselves.
pub fn routes_for_nodes<F>(
    paths: impl IntoIterator<Item = &'static str>,
    max_message_bytes: usize,
    authentication: NodeAuthentication,
    handle: impl FnOnce(Parts, Bytes) -> F + Clone + Send + Sync + 'static,
) -> DeclaredRouter
where
    F: Future<Output = Result<Bytes, Status>> + Send + 'static,
{
    let methods = paths.into_iter().map(node_route);
    call_routes(methods, max_message_bytes, move |parts, body| {
        // Checked before the body is read, so that unauthenticated requests cost little.
        let (admitted, handle) = (authenticate(&authentication, &parts), handle.clone());
        async move {
            match admitted {
                Ok(()) => unary(body, |message| handle(parts, message)).await,
                Err(status) => status.into_http(),
            }
        }
    })
}

/// Authenticates a calling node. Calls about deletions are rejected if node authentication is off:
/// a deletion cannot be undone, and everyone who can reach the port could order one.
pub fn authenticate(authentication: &NodeAuthentication, parts: &Parts) -> Result<(), Status> {
    let peer = parts.extensions.get::<Arc<PeerIdentity>>();
    authentication
        .admit(&parts.headers, peer.map(|peer| &**peer))
        .map_err(|error| error.grpc_status())?;
    let deletes = matches!(
        NodeMethod::from_path(parts.uri.path()),
        Some(
            NodeMethod::DeleteTenant
                | NodeMethod::AllowTenant
                | NodeMethod::Deletions
                | NodeMethod::NewDeletions
        )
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
pub fn read<T: DeserializeOwned>(message: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Parses the tenant in a message.
pub fn parse_tenant(text: &str) -> Result<TenantId, Status> {
    TenantId::parse(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Serializes a message.
///
/// # Errors
///
/// `INTERNAL` if the value cannot be represented in JSON.
pub fn write<T: Serialize>(message: &T) -> Result<Bytes, Status> {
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
    fn paths_of_the_protocol_do_not_change() {
        let names = [
            "DeleteTenant",
            "AllowTenant",
            "Deletions",
            "Standings",
            "Tenants",
            "Survey",
            "Trial",
            "CompareSettings",
            "Attributes",
            "Activity",
            "Inspect",
            "QuerySpans",
            "Attention",
            "Kafka",
            "LogLevel",
            "StoredOverrides",
            "NewDeletions",
            "WithSeries",
        ];
        let paths: Vec<_> = NodeMethod::VARIANTS.iter().map(|it| it.path()).collect();
        assert_eq!(paths, names.map(|name| format!("/spanmill.v1.Node/{name}")));
    }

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
            (
                &open,
                NodeMethod::NewDeletions,
                None,
                Err(Code::FailedPrecondition),
            ),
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
