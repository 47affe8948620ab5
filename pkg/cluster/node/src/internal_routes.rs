//! The list of the routes that this crate can add to the internal listener.
//!
//! A node needs it also for the methods that it does not serve. Otherwise it would ask other nodes for a tenant's
//! credential, and they would not learn that the method is missing.

use server::Route;
use strum::VariantArray as _;

use crate::cluster::{COUNT_RECORDS, EXCHANGE, HEARTBEAT};
use crate::rpc::{NodeMethod, node_route};
use crate::{push_services, scrape_endpoint};

/// Lists the routes. Those for spans come first, because the list is searched in order.
pub fn declared_routes() -> Vec<Route> {
    let paths = [COUNT_RECORDS, EXCHANGE, HEARTBEAT]
        .into_iter()
        .chain(NodeMethod::VARIANTS.iter().map(|method| method.path()));
    let mut routes = push_services::declared_routes();
    routes.extend(paths.map(node_route));
    routes.extend(scrape_endpoint::declared_node_routes());
    routes
}
