//! Assembles the HTTP and gRPC routes of each listener, with access control.

mod internal;

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use deletion::TenantDeletionService;
use distributor::{Distributor, UsageTracker};
use generator::Generator;
use http::Method;
use http_api::access_rules::AccessRules;
use http_api::cross_site_protection::reject_cross_site;
use http_api::job_middleware::TenantJobs;
use http_api::log_level::LogLevels;
use http_api::missing_service::MissingServices;
use http_api::operator_api::{self, OperatorApi};
use http_api::overrides_api::{self, OverridesApi};
use http_api::services_api::Services;
use http_api::status_pages::Pages;
use http_api::web_pages::{self, BROWSER_PAGES, Ui};
use node::ShutdownGroup;
use node::cluster::ScrapeProxy;
use node::operator_commands::OperatorCommands;
use node::push_services::NodePushService;
use node::readiness::Stage;
use query_api::TraceqlApi;
use query_api::span_queries::SpanQueries;
use scheduler::{MemoryLimit, Scheduler};
use server::authentication::RequiredAccess;
use server::grpc::Health;
use server::{
    Admission, Authentication, DeclaredRouter, DirectRoute, ListenerRoutes, MemoryBudget,
    RequestMetrics, Tenancy,
};
use telemetry::Expected as _;
use tenant_store::StoredLayers;

use crate::config::AppConfig;
use crate::listeners::ports::{ListenerKind, OpenListener, Port, UdpPort};
use crate::listeners::rules_gate::RulesGate;

/// The components that handle requests.
pub(crate) struct Routes<'a> {
    pub(crate) config: &'a AppConfig,
    pub(crate) tenancy: Tenancy,
    pub(crate) rules: Arc<AccessRules>,
    pub(crate) gate: RulesGate,
    /// `None` if everyone has access.
    pub(crate) authentication: Option<Authentication>,
    /// The access control of receivers.
    pub(crate) admission: Admission,
    pub(crate) memory_limit: MemoryLimit,
    /// Memory that requests in flight share.
    pub(crate) budget: MemoryBudget,
    pub(crate) scheduler: Scheduler,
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
    pub(crate) scrape_proxy: Option<ScrapeProxy>,
    /// `None` without other generators.
    pub(crate) operator_commands: Option<OperatorCommands>,
    pub(crate) stored_layers: StoredLayers,
    pub(crate) pages: Pages,
    pub(crate) log_levels: LogLevels,
    pub(crate) services: Services,
    /// Queries over recent spans.
    pub(crate) queries: SpanQueries,
    pub(crate) listeners: Arc<[OpenListener]>,
    pub(crate) deletion: TenantDeletionService,
    /// Status for gRPC health checks.
    pub(crate) health: Health,
}

impl Routes<'_> {
    /// Returns the routes of a port. If several listeners share it, a path that the first one does
    /// not have is looked up in the next.
    pub(crate) fn for_port(&self, port: &Port) -> ListenerRoutes {
        let address = port.listener.local_addr();
        let mut router: Option<Router> = None;
        for kind in port.kinds.iter().rev() {
            let jobs = TenantJobs {
                scheduler: self.scheduler.clone(),
                tenancy: self.tenancy,
                rules: Arc::clone(&self.rules),
                queries: self.config.query_frontend.job_class(),
            };
            let routes = self.routes_for(*kind, address);
            // The last wrapper runs first: rejected requests are measured, but start no job.
            let routes = jobs.wrap(*kind, routes);
            let routes = self.with_access_control(*kind, routes);
            let routes = self.requests.measure(routes, route_prefix(*kind));
            router = Some(match router {
                None => routes,
                Some(next) => routes.fallback_service(next),
            });
        }
        let direct = port.kinds.iter().flat_map(|kind| self.direct_routes(*kind));
        ListenerRoutes::new(direct.collect(), router.unwrap_or_default())
    }

    /// Returns the routes for the pushes to a listener. They have the checks that its router has, in the same order.
    fn direct_routes(&self, kind: ListenerKind) -> Vec<DirectRoute> {
        let mut routes = match (kind, &self.node_pushes) {
            (ListenerKind::Internal, Some(pushes)) => {
                pushes.direct_routes(self.push_limit()).into()
            }
            _ => Vec::from_iter(self.otlp_route(kind)),
        };
        for route in &mut routes {
            if !self.rules.declares(kind, route.path()) {
                telemetry::broken_invariant();
            }
            let required = self.rules.required(kind, &Method::POST, route.path());
            route.measure(&self.requests, route_prefix(kind));
            let (gate, needs) = (self.gate.clone(), required.clone());
            route.gate(move |request| gate.rejection(request, &needs));
            if required != RequiredAccess::Public {
                route.admit(self.admission.clone());
            }
            if kind != ListenerKind::Internal {
                let readiness = self.pages.readiness.clone();
                route.check(move |request| readiness.rejection(Stage::Running, request));
            }
        }
        routes
    }

    fn otlp_route(&self, kind: ListenerKind) -> Option<DirectRoute> {
        let distributor = self.distributor.as_ref()?;
        let otlp = &self.config.distributor.receivers.otlp.as_ref()?.protocols;
        match kind {
            ListenerKind::OtlpGrpc => Some(distributor.grpc_export(otlp.grpc.as_ref()?)),
            ListenerKind::OtlpHttp => distributor.http_export(otlp.http.as_ref()?),
            _ => None,
        }
    }

    /// Returns the longest push of a distributor in bytes. All nodes should have the same settings, so this is
    /// also the limit of the senders.
    fn push_limit(&self) -> usize {
        let client = &self.config.metrics_generator_client.grpc_client_config;
        let received = self.config.server.grpc_server_max_recv_msg_size.as_usize();
        received.max(client.max_send_msg_size.as_usize())
    }

    /// Wraps a listener's routes with the gate, authentication and the checks for deleted and suspended tenants.
    fn with_access_control(&self, kind: ListenerKind, routes: Router) -> Router {
        let rules = Arc::clone(&self.rules);
        let needs = move |method: &Method, path: &str| rules.required(kind, method, path);
        if kind.accepts_spans() && kind != ListenerKind::Internal {
            let routes = self.admission.clone().wrap(routes, needs.clone());
            return self.gate.clone().wrap(routes, needs);
        }
        // The guard runs after authentication, because a credential can supply the tenant.
        let routes = self.deletion.tenant_guard().guard(routes, needs.clone());
        // For the routes of tokens, the gate needs the credential.
        let routes = match kind {
            ListenerKind::Api => self.gate.clone().wrap(routes, needs.clone()),
            _ => routes,
        };
        let routes = match (&self.authentication, kind) {
            (Some(authentication), ListenerKind::Api | ListenerKind::Admin) => {
                authentication.protect_pages(routes, self.tenancy, needs.clone(), BROWSER_PAGES)
            }
            (Some(authentication), _) => {
                authentication.protect(routes, self.tenancy, needs.clone())
            }
            (None, _) => routes,
        };
        let routes = self.gate.clone().wrap(routes, needs);
        if matches!(kind, ListenerKind::Api | ListenerKind::Admin) {
            web_pages::explain_denials(routes)
        } else {
            routes
        }
    }

    fn routes_for(&self, kind: ListenerKind, address: SocketAddr) -> Router {
        let declared = |routes| Arc::clone(&self.rules).reject_undeclared(kind, routes);
        match kind {
            ListenerKind::Internal => self.rules.mount(kind, self.internal()),
            ListenerKind::Api => declared(self.described(self.api(address), address)),
            ListenerKind::Admin => declared(self.admin(address)),
            // Only configured receivers have a port.
            _ => match self.receiver(kind).expected() {
                Some(routes) => {
                    let routes = self.rules.mount(kind, routes);
                    self.pages.readiness.serves_from(Stage::Running, routes)
                }
                None => Router::new(),
            },
        }
    }

    /// Adds the routes with which clients learn about the API.
    fn described(&self, routes: Router, address: SocketAddr) -> Router {
        let prefix = &self.config.http_api_prefix;
        let discovery = http_api::discovery::routes(&self.listeners, address, prefix);
        http_api::openapi::with_description(routes.merge(discovery), prefix)
    }

    /// Rejects requests to routes until the saved state is restored.
    fn once_restored(&self, routes: Router) -> Router {
        self.pages.readiness.serves_from(Stage::Joining, routes)
    }

    fn admin(&self, address: SocketAddr) -> Router {
        let deletion = http_api::delete_tenant::routes(self.deletion.clone());
        let backup = http_api::backup::routes(self.operator_api(), self.deletion.clone());
        let mut router = self
            .status_routes(self.pages.clone())
            .merge(self.once_restored(deletion.merge(backup)))
            .merge(self.operator_routes())
            .merge(self.ui(None, None));
        if let Some(ring) = &self.pages.ring {
            router = router.merge(http_api::ring_status::admin_routes(ring.clone()));
            if let Some(commands) = self.operator_commands.clone() {
                router = router.merge(http_api::generator_commands::routes(commands, ring.clone()));
            }
        }
        let router = self.described(router, address);
        let is_local = address.ip().is_loopback() && self.authentication.is_none();
        reject_cross_site(router, is_local)
    }

    /// Returns the routes that both the HTTP API and the admin listener have.
    fn status_routes(&self, pages: Pages) -> Router {
        let missing_services = MissingServices {
            services: self.services.clone(),
            tenants: pages.tenants.clone(),
            overrides: pages.overrides.clone(),
            tenant_source: http_api::missing_service::tenant_source(&self.config.distributor),
        };
        // `/ring` names the largest tenants only if viewers may see all tenants.
        let overrides = pages.tenants.as_ref().map(|_| pages.overrides.clone());
        let ring = pages
            .ring
            .clone()
            .map(|ring| http_api::ring_status::routes(ring, overrides));
        pages
            .routes()
            .merge(ring.unwrap_or_default())
            .merge(self.usage.routes())
            .merge(self.services.clone().routes())
            .merge(missing_services.routes())
            .merge(web_pages::asset_routes())
    }

    /// Returns the routes with which operators make changes on both listeners.
    fn operator_routes(&self) -> Router {
        operator_api::routes(self.operator_api()).merge(self.log_levels.clone().routes())
    }

    fn operator_api(&self) -> Option<OperatorApi> {
        Some(OperatorApi {
            layer: self.stored_layers.operator.clone()?,
            usage: self.stored_layers.usage.clone()?,
            tenants: self.pages.tenants.clone()?,
            has_own_tokens: self.config.ui.own_tokens,
            scheduler: self.scheduler.clone(),
        })
    }

    fn traceql_api(&self) -> TraceqlApi {
        TraceqlApi {
            queries: self.queries.clone(),
            tenancy: self.tenancy,
        }
    }

    /// Returns the web pages. `api_prefix` is `None` if the listener does not have the API for queries.
    fn ui(&self, api_prefix: Option<&String>, overrides_api: Option<OverridesApi>) -> Router {
        if !self.config.ui.enabled {
            return Router::new();
        }
        // Without authentication, clients can reach the HTTP API, so only the admin listener has the form.
        let has_form = api_prefix.is_none() || self.authentication.is_some();
        let ui = Ui {
            operator_api: self.operator_api().filter(|_| has_form),
            overrides_api,
            deletion: api_prefix
                .is_none()
                .then(|| (self.deletion.clone(), self.pages.readiness.clone())),
            services: self.services.clone(),
            tenants: self.pages.tenants.clone(),
            overrides: self.pages.overrides.clone(),
            ring: self.pages.ring.clone(),
            tenancy: self.tenancy,
            tenant_source: http_api::missing_service::tenant_source(&self.config.distributor),
            has_authentication: self.authentication.is_some(),
            listeners: Arc::clone(&self.listeners),
            queries: self.queries.clone(),
            api_prefix: api_prefix.cloned(),
            config: Arc::new(self.config.ui.clone()),
        };
        ui.routes()
    }

    fn api(&self, address: SocketAddr) -> Router {
        let prefix = &self.config.http_api_prefix;
        let scrape = match (self.scrape_proxy.clone(), &self.generator) {
            (Some(proxy), _) => Some(proxy.routes(address, prefix)),
            (None, Some(generator)) => Some(node::scrape_endpoint::routes(
                generator.clone(),
                self.tenancy,
                address,
                prefix,
            )),
            (None, None) => None,
        };
        // Series that are not restored yet would look like ended series to a scraper.
        let scrape = scrape.map(|routes| self.once_restored(routes));
        let own = self.stored_layers.own.clone();
        let own = own.map(|overrides| OverridesApi::new(overrides, self.tenancy));
        let mut pages = self.pages.clone();
        let ui =
            if self.tenancy.multitenancy_enabled && self.authentication.is_none() {
                // Clients of tenants use this port too, and nothing distinguishes them from operators.
                pages.tenants = None;
                let mut listeners = self.listeners.iter();
                match listeners
                    .find(|it| it.kind == ListenerKind::Admin)
                    .expected()
                {
                    Some(admin) if self.config.ui.enabled => web_pages::admin_listener_notice(
                        format!("{}://{}/", admin.scheme(), admin.address),
                    ),
                    _ => Router::new(),
                }
            } else {
                self.ui(Some(prefix), own.clone())
            };
        // Without authentication, nothing distinguishes operators from clients on this port.
        let changes = self
            .authentication
            .as_ref()
            .map(|_| reject_cross_site(self.operator_routes(), false));
        let traceql = self.traceql_api();
        changes
            .unwrap_or_default()
            .merge(self.status_routes(pages))
            .merge(scrape.unwrap_or_default())
            .merge(ui)
            .merge(traceql.clone().grpc_routes().into_router())
            .merge(traceql.routes(prefix))
            .merge(overrides_api::routes(prefix, own))
    }

    /// Returns the routes of a receiver; `None` if it is not configured or does not use HTTP.
    fn receiver(&self, kind: ListenerKind) -> Option<DeclaredRouter> {
        let distributor = self.distributor.as_ref()?;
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

    /// Starts to read a UDP port.
    pub(crate) fn receive(&self, port: UdpPort, intake: &ShutdownGroup) {
        let Some(distributor) = self.distributor.clone().expected() else {
            return;
        };
        let UdpPort { datagrams, config } = port;
        let encoding = config.encoding;
        let readiness = self.pages.readiness.clone();
        let admission = self.admission.clone();
        let handle = move |datagram| {
            let admission = admission.clone();
            let (distributor, readiness) = (distributor.clone(), readiness.clone());
            async move {
                // UDP clients cannot be told to retry. The socket's buffer keeps datagrams until
                // the process is ready.
                readiness.reaches(Stage::Running).await;
                if let Some(admitted) = admission.admit_datagram() {
                    distributor
                        .jaeger_datagram(admitted, encoding, datagram)
                        .await;
                }
            }
        };
        datagrams.serve(
            config.max_bytes,
            intake.shutdown.clone(),
            &intake.tasks,
            handle,
        );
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
