//! Assembles the routes through which nodes call each other.

use http_api::node_service::NodeService;
use node::cluster::{HomeCalls, PeerOverrides, StreamCalls};
use node::push_services::{PUSH_SERVICE, push_record_routes};
use node::readiness::Stage;
use server::nodes::NODE_PUSH_SERVICE;
use server::{DeclaredRouter, NodeAuthentication};
use telemetry::Expected as _;

use super::Routes;

impl Routes<'_> {
    pub(super) fn internal(&self) -> DeclaredRouter {
        let readiness = &self.pages.readiness;
        let once_restored = |routes| readiness.serves_declared_from(Stage::Joining, routes);
        let limit = self.config.server.grpc_server_max_recv_msg_size.as_usize();
        let nodes = NodeAuthentication::new(&self.config.node_authentication);
        let mut router = DeclaredRouter::default();
        let mut services: &[_] = &[];
        if self.pages.ring.is_some()
            && let Some(tenants) = self.pages.tenants.clone().expected()
        {
            let service = NodeService {
                deletion: self.deletion.clone(),
                tenants,
                log_levels: self.log_levels.clone(),
                scheduler: self.scheduler.clone(),
                services: self.services.clone(),
                queries: self.queries.clone(),
            };
            router = once_restored(service.routes(nodes.clone(), limit));
        }
        if let Some(cluster) = &self.services.cluster {
            router = router.merge(once_restored(cluster.heartbeat_routes(nodes.clone())));
            router = router.merge(cluster.existing_tenant_routes(nodes.clone()));
            let layers = self.stored_layers.clone();
            router = router.merge(PeerOverrides::routes(layers, nodes.clone()));
            if self.distributor.is_some() {
                // Served from the start, so that the records are there before the first push.
                router = router.merge(push_record_routes(
                    cluster.push_history.clone(),
                    nodes.clone(),
                ));
            }
        }
        if let Some(generator) = &self.generator {
            services = &[PUSH_SERVICE];
            let mut routes = node::push_services::tempo_push_routes(
                generator.clone(),
                self.services
                    .cluster
                    .as_ref()
                    .map(|it| it.directory.clone()),
                self.tenancy,
                limit,
                self.budget.clone(),
            );
            routes = routes.merge(self.traceql_api().generator_routes());
            if let (Some(homes), Some(proxy)) = (generator.homes(), &self.scrape_proxy) {
                routes = routes
                    .merge(StreamCalls::routes(
                        generator.clone(),
                        self.budget.clone(),
                        nodes.clone(),
                    ))
                    .merge(node::push_services::sample_import_routes(
                        generator.clone(),
                        nodes.clone(),
                        limit,
                    ))
                    .merge(HomeCalls::routes(
                        homes,
                        self.memory_limit.clone(),
                        nodes.clone(),
                    ))
                    .merge(proxy.node_routes(nodes).expected().unwrap_or_default());
            }
            router = router.merge(once_restored(routes));
        }
        if let Some(node_pushes) = &self.node_pushes {
            services = &[PUSH_SERVICE, NODE_PUSH_SERVICE];
            // These routes are served from the start: they tell distributors themselves that the
            // generator is not ready.
            router = router.merge(node_pushes.routes(self.push_limit(), limit));
        }
        router.merge(self.health.router(services))
    }
}
