//! The access of the routes that this crate adds to the internal listener.

use server::{Access, Route};
use strum::VariantArray as _;

use crate::cluster::{COUNT_RECORDS, EXCHANGE, HEARTBEAT, NODE_SCRAPE_PREFIX};
use crate::rpc::NodeMethod;
use crate::{push_services, scrape_endpoint};

/// Declares the routes. Those for spans come first, because the list is searched in order.
pub fn declared_routes() -> Vec<Route> {
    let scrapes = scrape_endpoint::declared_routes(NODE_SCRAPE_PREFIX);
    let paths = [COUNT_RECORDS, EXCHANGE, HEARTBEAT]
        .into_iter()
        .chain(NodeMethod::VARIANTS.iter().map(|method| method.path()))
        .chain(scrapes.iter().map(|route| route.path.as_str()));
    let mut routes = push_services::declared_routes();
    routes.extend(paths.map(|path| Route::any(path, Access::Node)));
    routes
}
