//! Warnings about a valid configuration that probably does not do what its author wants.

use std::net::SocketAddr;
use std::time::Duration;

use document_store::config::Backend;
use model::TenantId;
use overrides::{Overrides, Processor, TenantConfig};
use server::ServeOptions;
use settings::Problem;

use super::kafka_warnings;
use super::shared_destinations::{self, SharedDestinations};
use crate::config::AppConfig;
use crate::listeners::ports::{Port, UdpPort};

/// The warning for a cluster without a secret seed.
pub(crate) const MISSING_SEED_WARNING: &str = "cluster_label is used in place of a secret: anyone \
                                               who knows it can craft traces that all go to one \
                                               generator; set the same \
                                               metrics_generator.ring.cluster_seed on all nodes";

/// A warning about a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConfigWarning {
    /// Dotted path of the setting.
    pub(crate) setting: &'static str,
    pub(crate) message: String,
}

impl ConfigWarning {
    pub(super) fn new(setting: &'static str, message: impl Into<String>) -> Self {
        Self {
            setting,
            message: message.into(),
        }
    }
}

/// Logs the findings of loading the configuration, as [`Loaded`](crate::config::Loaded) has them.
pub(crate) fn log_loaded(ignored: &[String], mistakes: &[String], open_access: Option<&Problem>) {
    if let Some(problem) = open_access {
        tracing::error!(problem = problem.summary(), "authentication is off");
    }
    for warning in mistakes {
        tracing::warn!(warning, "a setting lacks its value");
    }
    for warning in ignored {
        tracing::warn!(warning, "part of the configuration is ignored");
    }
}

/// Returns the warnings for the attention list: those about a setting that cannot do what was meant.
///
/// Ignored keys of Tempo and open ports are often intended, so they would stay listed forever. Spans
/// without a processor are listed as discards.
pub(crate) fn for_attention(
    config: &AppConfig,
    overrides: &Overrides,
    shared: &SharedDestinations,
) -> Vec<String> {
    let mut warnings = setting_warnings(config);
    warnings.extend(no_object_storage(config, overrides));
    warnings.extend(shared.warnings(config, overrides));
    warnings.extend(kafka_warnings::unused_forwarders(config));
    let jaeger = config.distributor.receivers.jaeger.as_ref();
    let has_udp = jaeger.is_some_and(|jaeger| {
        jaeger.protocols.thrift_compact.is_some() || jaeger.protocols.thrift_binary.is_some()
    });
    let needs_header = config.multitenancy_enabled && !config.distributor.tenant.is_by_attribute();
    if has_udp && needs_header && config.target.distributes() {
        let message = "all spans over UDP are rejected: datagrams cannot name a tenant; remove \
                       thrift_compact and thrift_binary, and send over grpc or thrift_http";
        let setting = "distributor.receivers.jaeger.protocols";
        warnings.push(ConfigWarning::new(setting, message));
    }
    let describe = |warning: ConfigWarning| format!("{}: {}", warning.setting, warning.message);
    warnings.into_iter().map(describe).collect()
}

/// Logs the other warnings at startup.
pub(crate) fn log(
    config: &AppConfig,
    overrides: &Overrides,
    ports: &[Port],
    udp_ports: &[UdpPort],
) {
    let warnings = setting_warnings(config).into_iter();
    let warnings = warnings.chain(no_object_storage(config, overrides));
    let warnings = warnings.chain(kafka_warnings::all(config, overrides));
    let warnings = warnings.chain(shared_destinations::warnings(config, overrides));
    for warning in warnings.chain(no_metrics(config, overrides)) {
        tracing::warn!(setting = warning.setting, "{}", warning.message);
    }
    for port in ports {
        let address = port.listener.local_addr();
        if let Some(warning) = listener_warning(config, address, &port.options) {
            let kinds: Vec<_> = port.kinds.iter().map(|kind| kind.name()).collect();
            tracing::warn!(%address, serves = kinds.join(", "), "{warning}");
        }
    }
    for port in udp_ports {
        let address = port.datagrams.local_addr();
        if let Some(warning) = udp_warning(config, address) {
            tracing::warn!(%address, serves = port.config.kind.name(), "{warning}");
        }
    }
}

/// Returns warnings about combinations of settings.
pub(crate) fn setting_warnings(config: &AppConfig) -> Vec<ConfigWarning> {
    let late = is_slack_too_short(config).then(|| {
        ConfigWarning::new(
            "metrics_generator.metrics_ingestion_time_range_slack",
            "clients resend spans that a required forwarder did not accept, and older spans than \
             metrics_generator.metrics_ingestion_time_range_slack are not counted: set it to the \
             longest downtime of the forwarder's endpoint",
        )
    });
    let apart = has_separate_stores(config).then(|| {
        ConfigWarning::new(
            "overrides.user_configurable_overrides.client",
            "settings that tenants make through /api/overrides only apply on the node that \
             receives them: use a bucket for overrides.user_configurable_overrides.client, or a \
             directory that all nodes share",
        )
    });
    late.into_iter().chain(apart).collect()
}

/// Returns warnings about the security of gossip, if the process joins a cluster.
pub(crate) fn gossip_warnings(config: &AppConfig) -> Vec<ConfigWarning> {
    // Invalid settings are rejected elsewhere.
    let (Ok(gossip), true) = (config.memberlist.settings(), config.is_clustered()) else {
        return Vec::new();
    };
    let open = gossip.missing_protection(gossip.bind.ip()).into_iter();
    let mut warnings: Vec<_> = open
        .map(|(setting, message)| ConfigWarning::new(setting, message))
        .collect();
    if config.metrics_generator.ring.cluster_seed.is_empty() && !gossip.bind.ip().is_loopback() {
        let setting = "metrics_generator.ring.cluster_seed";
        warnings.push(ConfigWarning::new(setting, MISSING_SEED_WARNING));
    }
    warnings
}

/// Returns a warning if a tenant's spans should be written to object storage, but there is none.
pub(crate) fn no_object_storage(
    config: &AppConfig,
    overrides: &Overrides,
) -> Option<ConfigWarning> {
    let is_needed = overrides.any(|tenant| tenant.processor.local_blocks.flush_to_storage);
    (is_needed && !config.storage.recent_spans.is_set()).then(|| {
        ConfigWarning::new(
            "storage.recent_spans",
            "flush_to_storage has no effect without object storage: set storage.recent_spans; \
             spanmill does not write to Tempo's storage.trace",
        )
    })
}

/// Returns a warning if no tenant's spans become metrics or are stored, with the reason.
pub(crate) fn no_metrics(config: &AppConfig, overrides: &Overrides) -> Option<ConfigWarning> {
    let processes = |config: &TenantConfig| config.processors.iter().any(Processor::makes_series);
    let generates_metrics = |config: &TenantConfig| processes(config) && !config.disable_collection;
    // Without multi-tenancy, only the settings of one tenant matter.
    let has_any = |fits: &dyn Fn(&TenantConfig) -> bool| match config.multitenancy_enabled {
        true => overrides.any(fits),
        false => fits(&overrides.for_tenant(&TenantId::single())),
    };
    let stores_spans = |config: &TenantConfig| config.processors.contains(Processor::LocalBlocks);
    if has_any(&generates_metrics) || has_any(&stores_spans) {
        return None;
    }
    const PROCESSORS: &str = "overrides.defaults.metrics_generator.processors";
    let set = format!("set {PROCESSORS}, such as [span-metrics, service-graphs]");
    Some(if has_any(&processes) {
        ConfigWarning::new(
            "overrides.defaults.metrics_generator.disable_collection",
            "no metrics are generated: disable_collection is on for each tenant with a processor",
        )
    } else if overrides.any(generates_metrics) {
        let message = "no metrics are generated: with multitenancy_enabled off, all spans belong \
                       to the tenant single-tenant, and only others have a processor";
        ConfigWarning::new("multitenancy_enabled", format!("{message}; {set}"))
    } else {
        let message = "no tenant has a processor, so no metrics are generated";
        ConfigWarning::new(PROCESSORS, format!("{message}; {set}"))
    })
}

/// Returns the warning for a TCP address, if there is one.
pub(crate) fn listener_warning(
    config: &AppConfig,
    address: SocketAddr,
    options: &ServeOptions,
) -> Option<&'static str> {
    let (tls, has_tenants) = (options.tls.as_ref(), config.multitenancy_enabled);
    if address.ip().is_loopback() {
        None
    } else if config.authentication.is_on() {
        (tls.is_none() && config.authentication.has_secrets_in_transit())
            .then_some("credentials are sent to this address without encryption: set up TLS")
    } else if tls.is_some_and(server::Tls::asks_for_client_certificates) {
        has_tenants.then_some(
            "everyone with a certificate for this address may act as any tenant: set up \
             authentication, unless only a proxy that authenticates clients and sets X-Scope-OrgID \
             has one",
        )
    } else {
        Some(unauthenticated_warning(has_tenants))
    }
}

/// Returns the warning for a UDP address, if there is one.
pub(crate) fn udp_warning(config: &AppConfig, address: SocketAddr) -> Option<&'static str> {
    if config.multitenancy_enabled {
        return Some(
            "all spans to this address are rejected: datagrams cannot name a tenant, which \
             multitenancy_enabled requires",
        );
    }
    (!address.ip().is_loopback()).then(|| unauthenticated_warning(false))
}

/// The time that a trace store needs to restart.
const RESTART: Duration = Duration::from_secs(60);

/// Returns whether spans that were delayed by a store's restart are too late to be counted.
fn is_slack_too_short(config: &AppConfig) -> bool {
    let mut forwarders = config.distributor.forwarders.iter();
    forwarders.any(|forwarder| forwarder.required)
        && config.metrics_generator.metrics_ingestion_time_range_slack < RESTART
}

/// Returns whether each node of a cluster stores tenants' own settings separately.
fn has_separate_stores(config: &AppConfig) -> bool {
    let own = &config.overrides.user_configurable_overrides;
    let is_in_data =
        own.client.backend == Backend::Local && own.client.local.path.as_os_str().is_empty();
    own.enabled && is_in_data && config.is_clustered()
}

fn unauthenticated_warning(multitenancy_enabled: bool) -> &'static str {
    if multitenancy_enabled {
        "everyone who can reach this address may act as any tenant: set up authentication, or put \
         a proxy in front that authenticates clients and sets X-Scope-OrgID"
    } else {
        "this address is open to other hosts without authentication"
    }
}

#[cfg(test)]
mod tests {
    use forwarders::ForwarderConfig;
    use server::authentication::{ClientCertificateConfig, CredentialConfig};

    use super::*;
    use crate::config::{Loaded, Target};

    #[test]
    fn warns_only_of_ports_beyond_loopback() {
        let options = ServeOptions::default();
        for (address, open) in [
            ("127.0.0.1:1", false),
            ("127.0.0.2:1", false),
            ("0.0.0.0:1", true),
        ] {
            let address = address.parse().unwrap();
            let mut config = AppConfig {
                multitenancy_enabled: true,
                ..AppConfig::default()
            };
            assert_eq!(
                listener_warning(&config, address, &options),
                open.then(|| unauthenticated_warning(true)),
                "{address}"
            );
            config
                .authentication
                .credentials
                .push(CredentialConfig::default());
            let overheard = listener_warning(&config, address, &options);
            assert_eq!(overheard.is_some(), open, "{address}");
            config.authentication.credentials = vec![CredentialConfig {
                client_certificate: Some(ClientCertificateConfig::default()),
                ..CredentialConfig::default()
            }];
            assert_eq!(listener_warning(&config, address, &options), None);
        }
        assert!(unauthenticated_warning(true).contains("any tenant"));
    }

    #[test]
    fn warns_of_configurations_that_generate_no_metrics() {
        let warning = |text: &str| {
            let loaded = Loaded::from_text("c.yaml", text).unwrap();
            let overrides = overrides::inspect(&loaded.overrides).unwrap().overrides;
            let warning = no_metrics(&loaded.config, &overrides);
            warning.map_or(String::new(), |warning| warning.message)
        };
        let defaults = |settings: &str| {
            warning(&format!(
                "overrides: {{defaults: {{metrics_generator: {{{settings}}}}}}}"
            ))
        };
        assert_eq!(defaults("processors: [span-metrics]"), "");
        assert_eq!(defaults("processors: [local-blocks]"), "");
        for (settings, reason) in [
            ("", "no tenant has a processor"),
            ("processors: []", "no tenant has a processor"),
            (
                "processors: [span-metrics], disable_collection: true",
                "disable_collection is on",
            ),
        ] {
            let message = defaults(settings);
            assert!(message.contains(reason), "{settings}: {message}");
        }
        let runtime = tempfile::NamedTempFile::new().unwrap();
        let entry = "overrides: {acme: {metrics_generator: {processors: [span-metrics]}}}";
        std::fs::write(runtime.path(), entry).unwrap();
        let file = format!(
            "overrides: {{per_tenant_override_config: {}}}",
            runtime.path().display()
        );
        assert!(warning(&file).contains("multitenancy_enabled off"));
        assert_eq!(warning(&format!("{file}\nmultitenancy_enabled: true")), "");
    }

    #[test]
    fn warns_of_flush_to_storage_without_object_storage() {
        let warns = |text: &str| {
            let loaded = Loaded::from_text("c.yaml", text).unwrap();
            let overrides = overrides::inspect(&loaded.overrides).unwrap().overrides;
            no_object_storage(&loaded.config, &overrides).is_some()
        };
        let flush = "metrics_generator: {processor: {local_blocks: {flush_to_storage: true}}}";
        let storage = "storage: {recent_spans: {local: {path: /blocks}}}";
        assert!(warns(flush));
        assert!(!warns(&format!("{flush}\n{storage}")));
        assert!(!warns("{}"));
    }

    #[test]
    fn lists_only_settings_that_cannot_work_for_attention() {
        let udp = "distributor: {receivers: {jaeger: {protocols: {thrift_binary: }}}}";
        let flush = "metrics_generator: {processor: {local_blocks: {flush_to_storage: true}}}";
        for (text, want) in [
            ("server: {http_listen_address: ''}\ningester: {}", None),
            (udp, None),
            (
                &format!("{udp}\nmultitenancy_enabled: true"),
                Some("distributor.receivers.jaeger.protocols"),
            ),
            (flush, Some("storage.recent_spans")),
        ] {
            let loaded = Loaded::from_text("c.yaml", text).unwrap();
            let overrides = overrides::inspect(&loaded.overrides).unwrap().overrides;
            let listed = for_attention(&loaded.config, &overrides, &SharedDestinations::default());
            let settings = listed.iter().map(|text| text.split_once(':').unwrap().0);
            assert_eq!(Vec::from_iter(settings), Vec::from_iter(want), "{text}");
        }
    }

    #[test]
    fn warns_when_nodes_do_not_share_the_store_of_tenant_overrides() {
        let mut config = AppConfig::default();
        config.overrides.user_configurable_overrides.enabled = true;
        assert!(!has_separate_stores(&config));
        config.target = Target::Generator;
        assert!(has_separate_stores(&config));
        let store = &mut config.overrides.user_configurable_overrides.client;
        store.local.path = "/shared".into();
        assert!(!has_separate_stores(&config));
    }

    #[test]
    fn warns_when_the_slack_is_shorter_than_a_restart_of_a_required_forwarder() {
        let mut config = AppConfig::default();
        assert!(!is_slack_too_short(&config));
        config.distributor.forwarders = vec![ForwarderConfig {
            required: true,
            ..ForwarderConfig::default()
        }];
        assert!(!is_slack_too_short(&config));
        config.metrics_generator.metrics_ingestion_time_range_slack = RESTART / 2;
        assert!(is_slack_too_short(&config));
        config.metrics_generator.metrics_ingestion_time_range_slack = RESTART;
        assert!(!is_slack_too_short(&config));
    }
}
