//! Assembles the HTTP and gRPC routes of each listener, with access control.

use std::net::SocketAddr;

use axum::Router;
use distributor::{Distributor, UsageTracker};
use generator::{Generator, NodePushService, PUSH_SERVICE};
use http::Method;
use overrides::UserOverrides;
use ring::Ring;
use server::grpc::Health;
use server::nodes::NODE_PUSH_SERVICE;
use server::{
    Authentication, DirectRoute, ListenerRoutes, MemoryBudget, NodeAuthentication, RequestMetrics,
    Tenancy,
};

use crate::access_rules::{BROWSER_PAGES, required_access};
use crate::cluster::{HomeCalls, ScrapeProxy};
use crate::config::AppConfig;
use crate::listener_plan;
use crate::node_rpc::NodeRpcServer;
use crate::operator_commands::OperatorCommands;
use crate::pages::missing_service::MissingServices;
use crate::pages::services_api::Services;
use crate::pages::tenants::Tenants;
use crate::pages::web_pages::{self, Receivers, Ui};
use crate::pages::{self, Pages};
use crate::ports::{ListenerKind, Port, UdpPort};
use crate::process::{Address, ShutdownGroup};
use crate::readiness::Stage;
use crate::tenant_deletion::TenantDeletionService;
use crate::traceql_api::TraceqlApi;
use crate::traceql_api::span_queries::SpanQueries;

/// The components that handle requests.
pub(crate) struct Routes {
    pub(crate) config: AppConfig,
    pub(crate) tenancy: Tenancy,
    /// `None` if everyone has access.
    pub(crate) authentication: Option<Authentication>,
    /// Memory that requests in flight share.
    pub(crate) budget: MemoryBudget,
    /// Durations of requests to all listeners.
    pub(crate) requests: RequestMetrics,
    /// `None` if clients send no spans to this process.
    pub(crate) distributor: Option<Distributor>,
    pub(crate) usage: UsageTracker,
    /// `None` if this process generates no metrics.
    pub(crate) generator: Option<Generator>,
    /// `None` without distributors of a cluster.
    pub(crate) node_pushes: Option<NodePushService>,
    /// `None` outside a cluster.
    pub(crate) ring: Option<Ring>,
    /// `None` outside a cluster.
    pub(crate) scrape_proxy: Option<ScrapeProxy>,
    /// `None` without other generators.
    pub(crate) operator_commands: Option<OperatorCommands>,
    /// `None` if tenants may not change their settings.
    pub(crate) user_overrides: Option<UserOverrides>,
    pub(crate) pages: Pages,
    pub(crate) services: Services,
    /// Queries over recent spans.
    pub(crate) queries: SpanQueries,
    /// Addresses for clients to send traces to; `None` without web pages.
    pub(crate) receivers: Option<Receivers>,
    /// URL of the admin listener.
    pub(crate) admin_url: String,
    /// Deletes tenants; `None` if this process has no data of them.
    pub(crate) deletion: Option<TenantDeletionService>,
    /// Status for gRPC health checks.
    pub(crate) health: Health,
    /// Tasks for responses that continue after their handler has returned.
    pub(crate) tasks: lifecycle::TaskGroup,
}

impl Routes {
    /// Returns the routes of a port. If several listeners share it, a path that the first one does
    /// not have is looked up in the next.
    pub(crate) fn for_port(&self, port: &Port) -> ListenerRoutes {
        let address = port.listener.local_addr();
        let mut router: Option<Router> = None;
        for kind in port.kinds.iter().rev() {
            let routes = self.with_access_control(*kind, self.routes_for(*kind, address));
            let routes = self.requests.measure(routes, route_prefix(*kind));
            router = Some(match router {
                None => routes,
                Some(next) => routes.fallback_service(next),
            });
        }
        let direct = port
            .kinds
            .iter()
            .filter_map(|kind| self.direct_route(*kind));
        ListenerRoutes::new(direct.collect(), router.unwrap_or_default())
    }

    /// Returns the route for OTLP requests of a listener. It has the checks that its router has, in the same order.
    fn direct_route(&self, kind: ListenerKind) -> Option<DirectRoute> {
        let distributor = self.distributor.as_ref()?;
        let otlp = &self.config.distributor.receivers.otlp.as_ref()?.protocols;
        let mut route = match kind {
            ListenerKind::OtlpGrpc => Some(distributor.grpc_export(otlp.grpc.as_ref()?)),
            ListenerKind::OtlpHttp => distributor.http_export(otlp.http.as_ref()?),
            _ => None,
        }?;
        let required = required_access(
            kind,
            &self.config.http_api_prefix,
            &Method::POST,
            route.path(),
        );
        route.measure(&self.requests, route_prefix(kind));
        if let Some(authentication) = self.authentication.clone() {
            route.protect(authentication, self.tenancy, required.clone());
        }
        if let Some(deletion) = self.deletion.clone() {
            route.check(move |request| deletion.rejection(request, |_, _| required.clone()));
        }
        let readiness = self.pages.readiness.clone();
        route.check(move |request| readiness.rejection(Stage::Running, request));
        Some(route)
    }

    /// Wraps a listener's routes with authentication and the checks for deleted tenants.
    fn with_access_control(&self, kind: ListenerKind, routes: Router) -> Router {
        let prefix = self.config.http_api_prefix.clone();
        let needs = move |method: &Method, path: &str| required_access(kind, &prefix, method, path);
        let routes = match &self.deletion {
            Some(deletion) => deletion.guard(routes, needs.clone()),
            None => routes,
        };
        match (&self.authentication, kind) {
            (Some(authentication), ListenerKind::Api | ListenerKind::Admin) => {
                authentication.protect_pages(routes, self.tenancy, needs, BROWSER_PAGES)
            }
            (Some(authentication), _) => authentication.protect(routes, self.tenancy, needs),
            (None, _) => routes,
        }
    }

    fn routes_for(&self, kind: ListenerKind, address: SocketAddr) -> Router {
        match kind {
            ListenerKind::Internal => {
                let limit = self.config.server.grpc_server_max_recv_msg_size.as_usize();
                let generator = self.generator.as_ref();
                let pushes = generator.map(|routes| {
                    let budget = self.budget.clone();
                    routes.push_routes(self.tenancy, limit, budget)
                });
                // All nodes should have the same settings, so this is also the limit of the
                // senders.
                let client = &self.config.metrics_generator_client.grpc_client_config;
                let push_limit = limit.max(client.max_send_msg_size.as_usize());
                let node_pushes = self.node_pushes.as_ref();
                let of_nodes = node_pushes.map(|routes| routes.routes(push_limit, limit));
                let samples = generator.filter(|_| of_nodes.is_some()).map(|routes| {
                    let nodes = NodeAuthentication::new(&self.config.node_authentication);
                    routes.handover_routes(nodes, limit)
                });
                let services: &[_] = match (&pushes, &of_nodes) {
                    (Some(_), Some(_)) => &[PUSH_SERVICE, NODE_PUSH_SERVICE],
                    (Some(_), None) => &[PUSH_SERVICE],
                    (None, _) => &[],
                };
                let queries = generator.map(|_| self.traceql_api().generator_routes());
                let calls = self.node_rpc_server().map(|server| server.routes(limit));
                let restored = |routes| self.pages.readiness.serves_from(Stage::Joining, routes);
                pushes
                    .map_or_else(Router::new, restored)
                    .merge(queries.map_or_else(Router::new, restored))
                    .merge(calls.map_or_else(Router::new, restored))
                    .merge(samples.map_or_else(Router::new, restored))
                    .merge(self.home_routes().map_or_else(Router::new, restored))
                    // These routes are served from the start: they tell distributors themselves
                    // that the generator is not ready.
                    .merge(of_nodes.unwrap_or_default())
                    .merge(self.health.router(services))
            }
            ListenerKind::Api => self.api(address),
            ListenerKind::Admin => {
                let readiness = &self.pages.readiness;
                let deletion = self.deletion.clone().map(pages::delete_tenant::routes);
                let deletion = deletion.map(|routes| readiness.serves_from(Stage::Joining, routes));
                let ring = self.ring.clone().map(pages::ring_status::admin_routes);
                let operator_commands = self.operator_commands.clone().zip(self.ring.clone());
                let operator_commands = operator_commands.map(|(operator_commands, ring)| {
                    pages::generator_commands::routes(operator_commands, ring)
                });
                let pages = self.pages.clone().routes();
                let pages = pages
                    .merge(self.usage.routes())
                    .merge(deletion.unwrap_or_default())
                    .merge(ring.unwrap_or_default())
                    .merge(operator_commands.unwrap_or_default())
                    .merge(self.ring_page(&self.pages))
                    .merge(self.services.clone().routes())
                    .merge(self.missing_services(&self.pages).routes())
                    .merge(self.ui(self.pages.tenants.clone(), None))
                    .merge(web_pages::asset_routes());
                let is_local = address.ip().is_loopback() && self.authentication.is_none();
                pages::cross_site_protection::reject_cross_site(pages, is_local)
            }
            _ => {
                let distributor = self.distributor.as_ref();
                let router = distributor.and_then(|routes| self.receiver(routes, kind));
                let readiness = &self.pages.readiness;
                let router = router.map(|routes| readiness.serves_from(Stage::Running, routes));
                router.unwrap_or_default()
            }
        }
    }

    /// Returns the routes by which other nodes reach the home of a tenant; `None` unless this is a generator of
    /// a cluster.
    fn home_routes(&self) -> Option<Router> {
        let homes = self.generator.as_ref()?.homes()?;
        let nodes = NodeAuthentication::new(&self.config.node_authentication);
        let scrapes = self.scrape_proxy.as_ref()?.node_routes(nodes.clone())?;
        Some(HomeCalls::routes(homes, nodes).merge(scrapes))
    }

    fn traceql_api(&self) -> TraceqlApi {
        TraceqlApi {
            queries: self.queries.clone(),
            tenancy: self.tenancy,
        }
    }

    /// Returns the handler of calls from other nodes; `None` outside a cluster.
    fn node_rpc_server(&self) -> Option<NodeRpcServer> {
        self.ring.as_ref()?;
        Some(NodeRpcServer {
            authentication: NodeAuthentication::new(&self.config.node_authentication),
            deletion: self.deletion.clone()?,
            tenants: self.pages.tenants.clone()?,
            services: self.services.clone(),
            queries: self.queries.clone(),
        })
    }

    /// Returns the web pages. `tenants` is `None` if viewers may not see all tenants, `api_prefix` if the
    /// listener does not have the API for queries.
    fn ui(&self, tenants: Option<Tenants>, api_prefix: Option<&String>) -> Router {
        let Some(receivers) = self.receivers.clone() else {
            return Router::new();
        };
        let ui = Ui {
            services: self.services.clone(),
            tenants,
            overrides: self.pages.overrides.clone(),
            ring: self.ring.clone(),
            tenancy: self.tenancy,
            has_authentication: self.authentication.is_some(),
            receivers,
            queries: self.queries.clone(),
            api_prefix: api_prefix.cloned(),
        };
        ui.routes()
    }

    fn missing_services(&self, pages: &Pages) -> MissingServices {
        MissingServices {
            services: self.services.clone(),
            tenants: pages.tenants.clone(),
            overrides: self.pages.overrides.clone(),
        }
    }

    /// Returns the routes of `/ring`. They name the largest tenants if viewers may see all tenants.
    fn ring_page(&self, pages: &Pages) -> Router {
        let overrides = pages.tenants.as_ref().map(|_| pages.overrides.clone());
        let routes = |ring| pages::ring_status::routes(ring, overrides);
        self.ring.clone().map(routes).unwrap_or_default()
    }

    fn api(&self, address: SocketAddr) -> Router {
        let prefix = &self.config.http_api_prefix;
        let scrape = match (self.scrape_proxy.clone(), &self.generator) {
            (Some(proxy), _) => Some(proxy.routes(address, prefix)),
            (None, Some(generator)) => {
                Some(generator.scrape_routes(self.tenancy, &self.tasks, address, prefix))
            }
            (None, None) => None,
        };
        // Series that are not restored yet would look like ended series to a scraper.
        let readiness = &self.pages.readiness;
        let scrape = scrape.map(|routes| readiness.serves_from(Stage::Joining, routes));
        let mut pages = self.pages.clone();
        let ui = if self.tenancy.multitenancy_enabled && self.authentication.is_none() {
            // Clients of tenants use this port too, and nothing distinguishes them from operators.
            pages.tenants = None;
            let admin_url = self.receivers.as_ref().map(|_| self.admin_url.clone());
            admin_url
                .map(web_pages::admin_listener_notice)
                .unwrap_or_default()
        } else {
            self.ui(pages.tenants.clone(), Some(prefix))
        };
        let missing = self.missing_services(&pages).routes();
        let (traceql, ring_page) = (self.traceql_api(), self.ring_page(&pages));
        pages
            .routes()
            .merge(self.usage.routes())
            .merge(scrape.unwrap_or_default())
            .merge(ring_page)
            .merge(self.services.clone().routes())
            .merge(missing)
            .merge(ui)
            .merge(web_pages::asset_routes())
            .merge(traceql.clone().grpc_routes())
            .merge(traceql.routes(prefix))
            .merge(pages::overrides_api::routes(
                prefix,
                self.user_overrides.clone(),
                self.tenancy,
            ))
    }

    /// Returns the routes of a receiver; `None` if it is not configured or does not use HTTP.
    fn receiver(&self, distributor: &Distributor, kind: ListenerKind) -> Option<Router> {
        let receivers = &self.config.distributor.receivers;
        let otlp = receivers.otlp.as_ref().map(|otlp| &otlp.protocols);
        let jaeger = receivers.jaeger.as_ref().map(|jaeger| &jaeger.protocols);
        match kind {
            ListenerKind::OtlpGrpc => {
                let grpc = otlp?.grpc.as_ref()?;
                Some(distributor.grpc_router(grpc, &self.health))
            }
            ListenerKind::OtlpHttp => Some(distributor.http_router(otlp?.http.as_ref()?)),
            ListenerKind::Zipkin => Some(distributor.zipkin_router(receivers.zipkin.as_ref()?)),
            ListenerKind::JaegerGrpc => {
                let grpc = jaeger?.grpc.as_ref()?;
                Some(distributor.jaeger_grpc_router(grpc, &self.health))
            }
            ListenerKind::JaegerThriftHttp => {
                Some(distributor.jaeger_http_router(jaeger?.thrift_http.as_ref()?))
            }
            ListenerKind::JaegerThriftCompact
            | ListenerKind::JaegerThriftBinary
            | ListenerKind::Internal
            | ListenerKind::Api
            | ListenerKind::Admin => None,
        }
    }

    /// Starts to read a UDP port and returns its address; `None` if this process receives no spans.
    pub(crate) fn receive(&self, port: UdpPort, intake: &ShutdownGroup) -> Option<Address> {
        let distributor = self.distributor.clone()?;
        let UdpPort { datagrams, config } = port;
        let address = datagrams.local_addr();
        let shown = listener_plan::show(&self.config, config.kind, address, false);
        let encoding = config.encoding;
        let readiness = self.pages.readiness.clone();
        let handle = move |datagram| {
            let (distributor, readiness) = (distributor.clone(), readiness.clone());
            async move {
                // UDP clients cannot be told to retry. The socket's buffer keeps datagrams until
                // the process is ready.
                readiness.reaches(Stage::Running).await;
                distributor.jaeger_datagram(encoding, datagram).await;
            }
        };
        datagrams.serve(
            config.max_bytes,
            intake.shutdown.clone(),
            &intake.tasks,
            handle,
        );
        Some(Address {
            kind: config.kind,
            address,
            shown,
        })
    }
}

/// Returns the prefix of the label `route`, which dashboards for Tempo expect for OTLP/HTTP requests.
fn route_prefix(kind: ListenerKind) -> &'static str {
    if kind == ListenerKind::OtlpHttp {
        "otlp_"
    } else {
        ""
    }
}
