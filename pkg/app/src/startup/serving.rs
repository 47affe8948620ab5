//! Gives the components to the routes, and begins to serve the ports.

use std::sync::Arc;

use http_api::access_rules::AccessRules;
use http_api::log_level::LogLevels;
use http_api::services_api::Services;
use http_api::status_pages::{Pages, ShownConfig};
use http_api::tenant_rollup::TenantRollup;
use http_api::tenants::{ProcessState, Tenants};
use node::cluster::ScrapeProxy;
use node::readiness::Readiness;
use server::grpc::Health;
use server::{Admission, AdmissionDependencies};
use settings::{Problem, Problems};
use telemetry::MetricsRegistry;

use super::common::Common;
use super::components::Components;
use super::querier_role;
use crate::check::shared_destinations::SharedDestinations;
use crate::check::warnings;
use crate::config::{AppConfig, Target};
use crate::listeners::ports::{ListenerKind, OpenListener, Port, UdpPort};
use crate::listeners::routes::Routes;
use crate::listeners::rules_gate::RulesGate;
use crate::process::{Mode, ShutdownGroups};
use crate::version;

/// Converts the configuration to YAML for `/status/config`.
pub(super) fn shown_config(config: &AppConfig) -> Result<ShownConfig, Problems> {
    Ok(ShownConfig {
        in_force: config.to_yaml()?,
        defaults: AppConfig::default().to_yaml()?,
        difference: config.difference_to_yaml()?,
    })
}

/// Collects the state of the process for the attention list.
pub(super) fn process_state(
    common: &Common<'_>,
    mistakes: Vec<String>,
    open_access: Option<&Problem>,
) -> ProcessState {
    let (config, overrides) = (common.config.clone(), common.overrides.clone());
    let shared = SharedDestinations::default();
    ProcessState {
        open_access: open_access.map(Problem::summary),
        setting_warnings: Box::new(move || {
            [
                mistakes.clone(),
                warnings::for_attention(&config, &overrides, &shared),
            ]
            .concat()
        }),
        authentication: common.authentication.clone(),
        overrides_store: common.metrics.tenant_store.store_failures(),
        block_storage: common.metrics.block_storage.store_failures(),
    }
}

/// Collects the content of the status pages.
pub(super) fn status_pages(
    common: &Common<'_>,
    components: &Components,
    readiness: &Readiness,
    registry: MetricsRegistry,
    shown: ShownConfig,
    process: ProcessState,
) -> Pages {
    let tenants = Tenants::new(
        common.overrides.clone(),
        components.mode.generator_role().cloned(),
        common.metrics.distributor.clone(),
        common.cluster.clone(),
        common.scheduler.clone(),
    );
    Pages {
        readiness: readiness.clone(),
        version: version::describe().into(),
        registry: Arc::new(registry),
        has_tempo_names: common.config.tempo_metric_names,
        tenant_rollup: (!common.config.detailed_tenant_metrics).then(TenantRollup::default),
        ring: common.ring(),
        config: shown.into(),
        overrides: common.overrides.clone(),
        component_names: component_names(common.config.target),
        tenants: Some(
            tenants
                .with_process(process)
                .with_guard(components.tenant_deletion.tenant_guard()),
        ),
    }
}

/// Collects the handlers of all requests.
pub(super) fn routes<'a>(
    common: &Common<'a>,
    components: &Components,
    listeners: &Arc<[OpenListener]>,
    pages: Pages,
    health: Health,
) -> Routes<'a> {
    let (config, tenancy) = (common.config, common.tenancy);
    let generator = components.mode.generator();
    let member = components.mode.cluster_generator();
    let proxy = |cluster| ScrapeProxy::new(cluster, generator, common.overrides.clone(), tenancy);
    let otlp_http = listeners
        .iter()
        .find(|it| it.kind == ListenerKind::OtlpHttp);
    let traces_path = otlp_http.map_or("", |it| &it.path);
    Routes {
        rules: Arc::new(AccessRules::new(&config.http_api_prefix, traces_path)),
        gate: RulesGate {
            readiness: pages.readiness.clone(),
            store_failures: common.metrics.tenant_store.store_failures(),
        },
        services: Services {
            generator: generator.cloned(),
            cluster: common.cluster.clone(),
            tenancy,
            trace_url: config.ui.trace_url.clone(),
        },
        queries: querier_role::start(common, generator, components.block_storage.clone()),
        listeners: Arc::clone(listeners),
        log_levels: LogLevels::start(
            common.cluster.clone(),
            common.clock.clone(),
            &common.background,
        ),
        memory_limit: common.memory.limit.clone(),
        budget: common.budget.clone(),
        scheduler: common.scheduler.clone(),
        requests: common.metrics.requests.clone(),
        config,
        tenancy,
        authentication: common.authentication.clone(),
        admission: Admission::new(AdmissionDependencies {
            tenancy,
            authentication: common.authentication.clone(),
            admits_shared_clients: config.distributor.tenant.is_by_attribute(),
            states: Some(components.tenant_deletion.tenant_guard().states()),
        }),
        distributor: components.distributor.clone(),
        usage: components.usage.clone(),
        generator: generator.cloned(),
        node_pushes: components.node_pushes.clone(),
        scrape_proxy: common.cluster.clone().map(proxy),
        operator_commands: member.map(|member| member.operator_commands.clone()),
        stored_layers: common.stored_layers.clone(),
        deletion: components.tenant_deletion.clone(),
        pages,
        health,
    }
}

/// Serves each port in the group with which it closes at a shutdown.
pub(super) fn serve(
    routes: &Routes<'_>,
    mode: &Mode<()>,
    ports: Vec<Port>,
    udp_ports: Vec<UdpPort>,
    groups: &ShutdownGroups,
) {
    let is_voter = mode.cluster_generator().is_some();
    for port in ports {
        let router = routes.for_port(&port);
        // Other generators need this node's votes during its shutdown, after the ports for spans have closed.
        let group = if is_voter && port.kinds.contains(&ListenerKind::Internal) {
            &groups.voting
        } else if mode.generator().is_none() && port.kinds == [ListenerKind::Internal] {
            // No spans arrive here. The intake would wait for the idle connection of a frozen node.
            &groups.pages
        } else if port.kinds.iter().any(|kind| kind.accepts_spans()) {
            &groups.intake
        } else {
            &groups.pages
        };
        port.listener
            .serve(router, port.options, group.shutdown.clone(), &group.tasks);
    }
    for port in udp_ports {
        routes.receive(port, &groups.intake);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_the_configuration_its_defaults_and_the_differences() {
        let config = AppConfig {
            http_api_prefix: "/tempo".to_owned(),
            ..AppConfig::default()
        };
        let shown = shown_config(&config).unwrap();
        let line = "http_api_prefix: /tempo\n";
        assert!(shown.in_force.starts_with("target: all\n"), "{shown:?}");
        assert!(shown.in_force.contains(line), "{shown:?}");
        assert_eq!(
            shown.defaults,
            shown.in_force.replace(line, "http_api_prefix: \"\"\n")
        );
        assert_eq!(shown.difference, line);
    }
}
