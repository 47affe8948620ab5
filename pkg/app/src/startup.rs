//! Starts all components in the order of their dependencies.

mod components;
mod restore;

use std::sync::Arc;

use block_storage::BlockStorage;
use distributor::{Limits, UsageTracker};
use generator::{GeneratorConfig, Homes};
use model::Clock;
use overrides::user_configurable::store_config::Backend;
use overrides::{Overrides, UserOverrides};
use server::grpc::Health;
use server::{Authentication, NodeAuthentication, Tenancy};
use telemetry::error_chain;

use self::components::{Common, node_pushes, start_distributor, start_generator};
use self::restore::restore;

use crate::clock_monitor::ClockMonitor;
use crate::cluster::{self, Cluster, EdgeRebalancer, HomeCalls, ScrapeProxy, host_name};
use crate::component_metrics::ComponentMetrics;
use crate::config::{Loaded, Target};
use crate::data_dir::DataDir;
use crate::error::StartError;
use crate::listener_plan::ListenerPlan;
use crate::listener_routes::Routes;
use crate::memory_limit::{self, MemoryThresholds};
use crate::operator_commands::OperatorCommands;
use crate::pages::services_api::Services;
use crate::pages::tenants::Tenants;
use crate::pages::{Pages, ShownConfig};
use crate::ports::{self, ListenerKind};
use crate::process::{Address, Process, ShutdownGroup, StopLimits};
use crate::readiness::{Readiness, Stage};
use crate::tenant_deletion::{self, OperatorFiles, TenantDeletionService};
use crate::traceql_api::span_queries::{self, SpanQueries};
use crate::{config_warnings, listener_plan};

/// Directory for saved series, in the data directory.
const STATE_DIR: &str = "state";

/// Directory for tenants' own settings, in the data directory, unless another store is configured.
const OVERRIDES_DIR: &str = "overrides";

/// Starts all components, except for accepting spans ([`Process::accept_spans`]). The listeners are
/// served as soon as nothing can fail any more; until then requests are told to retry.
///
/// # Errors
///
/// The first error. No address stays bound then.
pub(crate) async fn build(loaded: Loaded) -> Result<Process, StartError> {
    // The future holds all components and is about 17 KiB large, so it goes on the heap.
    Box::pin(start_all(loaded)).await
}

async fn start_all(loaded: Loaded) -> Result<Process, StartError> {
    let Loaded {
        config,
        overrides: sources,
        warnings: ignored,
    } = loaded;
    let mut registry = telemetry::new_metrics_registry();
    let metrics = ComponentMetrics::register(&mut registry);
    let tenancy = Tenancy {
        multitenancy_enabled: config.multitenancy_enabled,
    };
    let [intake, pages, forwarding, background] = [(); 4].map(|()| ShutdownGroup::default());

    // Checks come first, so that nothing has started if they fail.
    let drain_timeout = config
        .server
        .graceful_shutdown_timeout
        .min(config.shutdown_deadline / 2);
    let (tcp, udp) = ListenerPlan::from_config(&config, drain_timeout).into_listeners()?;
    // Distributors store nothing.
    let data_dirs = match config.target.generates() {
        true => DataDir::lock_all([
            ("storage.path", &config.storage.path),
            (
                "metrics_generator.storage.path",
                &config.metrics_generator.storage.path,
            ),
            (
                "metrics_generator.traces_storage.path",
                &config.metrics_generator.traces_storage.path,
            ),
        ])?,
        false => Vec::new(),
    };
    let ports = ports::bind(tcp)?;
    let udp_ports = ports::bind_udp(udp)?;

    let clock = Clock::system();
    let rejection_metrics = metrics.authentication.clone();
    let authentication = Authentication::start(
        &config.authentication,
        &config.node_authentication,
        clock.clone(),
        metrics.authentication,
        &background.tasks,
        &background.shutdown,
    )
    .map_err(StartError::Config)?;
    let overrides = Overrides::start(
        sources.saving_in(config.storage.path.clone()),
        metrics.overrides.clone(),
        &background.tasks,
        &background.shutdown,
    )
    .map_err(StartError::Config)?;
    let user_configurable = &config.overrides.user_configurable_overrides;
    let user_overrides = match user_configurable.enabled {
        true => Some(
            UserOverrides::start(
                user_configurable,
                &config.storage.path.join(OVERRIDES_DIR),
                overrides.clone(),
                &metrics.overrides,
                &background.tasks,
                &background.shutdown,
            )
            .await
            .map_err(StartError::UserOverrides)?,
        ),
        false => None,
    };
    let client_metrics = metrics.distributor_role.generators.clone();
    let cluster = match cluster::is_clustered(&config) {
        true => {
            let internal = ports
                .iter()
                .find(|port| port.kinds.contains(&ListenerKind::Internal));
            let internal = internal.map(|port| port.listener.local_addr());
            let joined = Cluster::join(
                &config,
                internal,
                clock.clone(),
                metrics.ring,
                client_metrics,
                &background,
            );
            Some(joined.await?)
        }
        false => None,
    };
    let thresholds = MemoryThresholds::new(config.memory_limit);
    let common = Common {
        config: &config,
        tenancy,
        overrides: overrides.clone(),
        clock,
        cluster: cluster.clone(),
        forwarding: forwarding.clone(),
        background: background.clone(),
        budget: thresholds.budget(background.tasks.clone()),
    };
    let intake_metrics = metrics.distributor_role.distributor.clone();
    let push_metrics = metrics.generator_role.node_pushes.clone();
    let local_generator = match config.target.generates() {
        true => Some(start_generator(&common, metrics.generator_role)?),
        false => None,
    };
    let span_store = local_generator
        .as_ref()
        .and_then(|part| part.generator.span_store().cloned());
    let block_storage = BlockStorage::open(
        &config.storage.recent_spans,
        span_store.clone(),
        overrides.clone(),
        common.clock.clone(),
        metrics.block_storage,
    )
    .map_err(StartError::BlockStorage)?;
    let clock_monitor = ClockMonitor {
        clock: common.clock.clone(),
        ring: cluster.as_ref().map(|cluster| cluster.ring.clone()),
        remote_write: local_generator
            .as_ref()
            .map(|part| part.remote_write.clone()),
        overrides: overrides.clone(),
        metrics: metrics.clock,
    };
    clock_monitor.start(&background);
    let node_pushes = local_generator
        .as_ref()
        .zip(cluster.as_ref())
        .map(|(part, cluster)| node_pushes(&common, cluster, &part.generator, push_metrics));
    memory_limit::watch(
        thresholds,
        common.budget.clone(),
        local_generator.as_ref().map(|part| part.generator.clone()),
        metrics.memory,
        &background,
    );
    let usage = UsageTracker::new(
        &config.distributor.usage.cost_attribution,
        overrides.clone(),
        common.clock.clone(),
    );
    let rates = Limits::new(
        overrides.clone(),
        common.budget.clone(),
        &config.distributor,
    );
    let distributor = match config.target.distributes() {
        true => {
            let here = local_generator.as_ref().map(|part| &part.generator);
            let own = node_pushes.as_ref();
            let (rates, metrics) = (rates.clone(), metrics.distributor_role);
            let distributor = start_distributor(&common, here, own, rates, metrics)?;
            distributor.map(|distributor| distributor.with_usage(usage.clone()))
        }
        false => None,
    };
    let has_tenants = local_generator.is_some() || cluster.is_some();
    let tenant_deletion = has_tenants.then(|| {
        let dependencies = tenant_deletion::DeletionDependencies {
            operator_files: OperatorFiles {
                overrides: config.overrides.per_tenant_override_config.clone(),
                authentication: config.authentication.clone(),
            },
            user_overrides: user_overrides.clone(),
            block_storage: block_storage.clone(),
            local_generator: local_generator.clone(),
            distributor: distributor.clone(),
            tenancy,
            rejection_metrics,
            cluster: cluster.clone(),
            has_node_authentication: NodeAuthentication::new(&config.node_authentication).is_on(),
        };
        new_tenant_deletion(&common, dependencies)
    });

    config_warnings::log(&config, &ignored, &overrides, &ports, &udp_ports);
    let limits = StopLimits {
        delay: config.shutdown_delay,
        drain: drain_timeout,
        flush: config.metrics_generator.storage.remote_write_flush_deadline,
        whole: config.shutdown_deadline,
    };
    let health = Health::new(intake.shutdown.clone());
    let readiness = Readiness::new(health.clone());
    let has_tempo_names = config.tempo_metric_names;
    let shown = ShownConfig::new(&config).map_err(StartError::Config)?;
    let tenants = has_tenants.then(|| {
        let (intake_metrics, cluster) = (intake_metrics.clone(), cluster.clone());
        Tenants::new(
            overrides.clone(),
            local_generator.clone(),
            intake_metrics,
            cluster,
        )
    });
    let components = component_names(config.target);
    let edge_rebalancer = local_generator.as_ref().zip(cluster.as_ref());
    let edge_rebalancer = edge_rebalancer.map(|(part, cluster)| {
        EdgeRebalancer::new(cluster.clone(), part.generator.clone(), overrides.clone())
    });
    let homes = local_generator
        .as_ref()
        .and_then(|part| part.generator.homes());
    if let Some(cluster) = &cluster {
        cluster.report_load(rates, thresholds, homes.clone(), &background);
        cluster.check_health(&config, &overrides, &readiness, &background);
        if local_generator.is_none() {
            let idle = config.metrics_generator.retire_idle_tenants_after;
            cluster.forget_idle_tenants(intake_metrics.clone(), idle, &background);
        }
    }
    let operator_commands = local_generator.as_ref().zip(cluster.as_ref());
    let operator_commands = operator_commands.map(|(_, cluster)| {
        let operator_commands = OperatorCommands::new(&config.storage.path);
        cluster.ring.set_read_only(is_read_only(&operator_commands));
        if operator_commands
            .downscale
            .is_set()
            .is_ok_and(|is_set| is_set)
        {
            tracing::warn!(
                "prepare-downscale is set: the next shutdown of this generator is permanent and \
                 ends all series; run `spanmillctl prepare-downscale --cancel` to keep it"
            );
        }
        operator_commands
    });
    let storage = config.storage.path.clone();
    let services = Services {
        generator: local_generator.as_ref().map(|part| part.generator.clone()),
        cluster: cluster.clone(),
        tenancy,
        trace_url: config.ui.trace_url.clone(),
    };
    let queries = SpanQueries::new(span_queries::Dependencies {
        store: span_store,
        block_storage: block_storage.clone(),
        cluster: cluster.clone(),
        overrides: overrides.clone(),
        limits: config.query_frontend.clone(),
        clock: common.clock.clone(),
    });
    let receivers = listener_plan::receivers(&config, &ports, &udp_ports);
    let admin = ports
        .iter()
        .find(|port| port.kinds.contains(&ListenerKind::Admin));
    let admin_url = admin.map(|port| {
        let has_tls = port.options.tls.is_some();
        listener_plan::url(port.listener.local_addr(), has_tls)
    });
    let scrape_proxy = cluster.clone().map(|cluster| {
        let generator = homes.as_ref().map(Homes::generator);
        ScrapeProxy::new(cluster, generator, overrides.clone(), tenancy, &pages.tasks)
    });
    let routes = Routes {
        services,
        queries,
        receivers: config.ui.enabled.then_some(receivers),
        admin_url: admin_url.unwrap_or_default(),
        budget: common.budget.clone(),
        requests: metrics.requests,
        config,
        tenancy,
        authentication,
        distributor,
        usage,
        generator: local_generator.as_ref().map(|part| part.generator.clone()),
        node_pushes,
        ring: cluster.as_ref().map(|cluster| cluster.ring.clone()),
        scrape_proxy,
        operator_commands: operator_commands.clone(),
        user_overrides,
        deletion: tenant_deletion.clone(),
        pages: Pages {
            readiness: readiness.clone(),
            registry: Arc::new(registry),
            has_tempo_names,
            ring: cluster.as_ref().map(|cluster| cluster.ring.clone()),
            config: shown.into(),
            overrides: overrides.clone(),
            component_names: components,
            tenants,
        },
        health,
        tasks: pages.tasks.clone(),
    };
    let mut addresses = Vec::new();
    for port in ports {
        let address = port.listener.local_addr();
        let tls = port.options.tls.is_some();
        for kind in &port.kinds {
            addresses.push(Address {
                kind: *kind,
                address,
                shown: listener_plan::show(&routes.config, *kind, address, tls),
            });
        }
        let router = routes.for_port(&port);
        let part = if port.accepts_spans() {
            &intake
        } else {
            &pages
        };
        port.listener
            .serve(router, port.options, part.shutdown.clone(), &part.tasks);
    }
    for port in udp_ports {
        addresses.extend(routes.receive(port, &intake));
    }

    if let Some(part) = &local_generator {
        restore(part, tenant_deletion.as_ref(), &overrides, &background).await;
        // Restored series exist only in memory until the next save. There must be no await from
        // here on: a signal has to find a process that can shut down gracefully.
        part.generator.start_collections(
            &background.tasks,
            background.shutdown.clone(),
            move |tenant| intake_metrics.forget(tenant),
        );
    }
    if let Some(block_storage) = &block_storage {
        block_storage.start(&background.tasks, background.shutdown.clone());
    }
    if let Some(edge_rebalancer) = &edge_rebalancer {
        edge_rebalancer.follow_ring(&background);
    }
    if let Some(tenant_deletion) = &tenant_deletion {
        tenant_deletion.catch_up();
    }
    readiness.enter(Stage::Joining);
    Ok(Process {
        readiness,
        addresses,
        local_generator,
        block_storage,
        home_calls: homes
            .zip(cluster.clone())
            .map(|(homes, cluster)| HomeCalls::start(homes, cluster)),
        cluster,
        edge_rebalancer,
        operator_commands,
        intake,
        pages,
        forwarding,
        background,
        limits,
        storage,
        data_dirs,
    })
}

/// Returns whether an operator has set this generator to read-only.
fn is_read_only(operator_commands: &OperatorCommands) -> bool {
    operator_commands
        .read_only
        .is_set()
        .unwrap_or_else(|error| {
            let error = error_chain(&error);
            tracing::warn!(%error, "cannot read whether this node is read-only; it accepts spans");
            false
        })
}

fn new_tenant_deletion(
    common: &Common<'_>,
    dependencies: tenant_deletion::DeletionDependencies,
) -> TenantDeletionService {
    let storage = &common.config.storage.path;
    let store = &common.config.overrides.user_configurable_overrides.client;
    let generator = &common.config.metrics_generator;
    let remote_write = generator.remote_write(common.tenancy.multitenancy_enabled, storage);
    let directories = tenant_deletion::DataDirectories {
        storage: storage.clone(),
        overrides: storage.join(OVERRIDES_DIR),
        has_own_overrides: store.backend == Backend::Local
            && store.local.path.as_os_str().is_empty(),
        of_tenants: [
            storage.join(STATE_DIR),
            remote_write.spool.directory,
            generator.traces_storage.span_store(storage).directory,
        ],
    };
    let background = &common.background;
    TenantDeletionService::new(
        dependencies,
        directories,
        common.clock.clone(),
        &background.tasks,
        background.shutdown.clone(),
    )
}

/// Returns the names of the components for `/status/services`.
fn component_names(target: Target) -> &'static [&'static str] {
    match target {
        Target::All => &["distributor", "generator", "overrides", "remote-write"],
        Target::Distributor => &["distributor", "overrides"],
        Target::Generator => &["generator", "overrides", "remote-write"],
        Target::Querier => &["querier", "overrides"],
    }
}

/// Returns the instance id of this generator: the configured one, or the host name.
pub(crate) fn instance_id(config: &GeneratorConfig) -> String {
    config
        .named_instance()
        .map_or_else(host_name, str::to_owned)
}
