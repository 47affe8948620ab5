//! The gRPC services by which a generator receives data: spans from distributors ([`NodePushService`]) or from Tempo
//! ([`tempo_push_routes`]), and samples from a generator that stops ([`sample_import_routes`]).

mod node_push;
mod push_records;
mod sample_import;
mod tempo_push;

use distributor::RECORD_PUSHES;
use server::Route;
use server::nodes::{NODE_PUSH, NODE_PUSH_ALL, NODE_TAKE_ALL_EDGES, NODE_TAKE_EDGES};

pub use self::node_push::{NodePushDependencies, NodePushMetrics, NodePushService, RejoinCheck};
pub use self::push_records::push_record_routes;
pub use self::sample_import::{TAKE_SAMPLES, sample_import_routes};
pub use self::tempo_push::{PUSH_SERVICE, tempo_push_routes};
use crate::rpc::node_route;

/// Lists the routes.
pub(crate) fn declared_routes() -> Vec<Route> {
    vec![
        tempo_push::declared_route(),
        node_route(NODE_PUSH),
        node_route(NODE_PUSH_ALL),
        node_route(NODE_TAKE_EDGES),
        node_route(NODE_TAKE_ALL_EDGES),
        node_route(RECORD_PUSHES),
        node_route(TAKE_SAMPLES),
    ]
}
