//! Receives the records of recent pushes from other distributors.

use bytes::Bytes;
use distributor::{PushHistory, RECORD_PUSHES};
use server::{DeclaredRouter, NodeAuthentication};
use tonic::Status;

use crate::rpc::routes_for_nodes;

/// The largest message in bytes. A distributor sends 256 KiB and one more record of up to 1 MiB.
const MAX_MESSAGE_BYTES: usize = 2 << 20;

/// Returns the method as a route for the internal listener.
pub fn push_record_routes(
    history: PushHistory,
    authentication: NodeAuthentication,
) -> DeclaredRouter {
    let receive = async move |_, message: Bytes| match history.receive(&message) {
        Ok(()) => Ok(Bytes::new()),
        Err(error) => Err(Status::invalid_argument(error.to_string())),
    };
    routes_for_nodes([RECORD_PUSHES], MAX_MESSAGE_BYTES, authentication, receive)
}
