//! Warnings about settings that do not apply to spans from Kafka.

use distributor::config::receivers::KafkaConfig;
use distributor::config::receivers::kafka::{KafkaTenantConfig, TenantSource};
use overrides::{IngestionConfig, Overrides, TenantConfig};

use super::warnings::ConfigWarning;
use crate::config::AppConfig;

const TENANT: &str = "distributor.receivers.kafka.tenant";

/// Returns the warnings, if the process reads from Kafka.
pub(crate) fn all(config: &AppConfig, overrides: &Overrides) -> Vec<ConfigWarning> {
    let Some(kafka) = receiver(config) else {
        return Vec::new();
    };
    let mut warnings = Vec::from_iter(forwarders(config));
    warnings.extend(tenant_source(config, kafka));
    let is_only_receiver = is_only_receiver(config);
    let retry_after = config.distributor.retry_after_on_resource_exhausted;
    if is_only_receiver && !retry_after.is_zero() {
        let setting = "distributor.retry_after_on_resource_exhausted";
        let message = "does not apply to spans from Kafka, which have no rate limit";
        warnings.push(ConfigWarning::new(setting, message));
    }
    let mut warn = |setting, is_set: &dyn Fn(&TenantConfig) -> bool, message: &str| {
        warnings.extend(for_tenants(overrides, setting, is_set, message));
    };
    warn(
        "overrides.defaults.ingestion",
        // With other receivers, a raised limit is meant for their pushes, so it needs no warning.
        &|tenant| match is_only_receiver {
            true => changes_rate_limit(&tenant.ingestion),
            false => lowers_rate_limit(&tenant.ingestion),
        },
        "rate_limit_bytes and the other settings of the rate limit do not apply to spans from Kafka; \
         to limit producers, use Kafka's quotas",
    );
    warn(
        "overrides.defaults.metrics_generator.ring_size",
        &|tenant| config.is_clustered() && tenant.ring_size.is_some_and(|size| size != 1),
        "ring_size does not apply to spans from Kafka: one generator counts all records of a tenant",
    );
    warn(
        "metrics_generator.storage.remote_write",
        &|tenant| {
            let mut limits = tenant
                .remote_write
                .iter()
                .map(|it| it.queue_config.sample_age_limit);
            limits.any(|limit| !limit.is_zero() && limit < kafka.max_backlog)
        },
        "a destination's sample_age_limit is below max_backlog, so it drops the oldest samples of a \
         backlog in Kafka, which leaves a gap in charts; raise the limit if the destination accepts older \
         samples",
    );
    warnings
}

/// Returns the warning for forwarders that can get no span at all.
pub(crate) fn unused_forwarders(config: &AppConfig) -> Option<ConfigWarning> {
    receiver(config).filter(|_| is_only_receiver(config))?;
    forwarders(config)
}

fn receiver(config: &AppConfig) -> Option<&KafkaConfig> {
    let kafka = config.distributor.receivers.kafka.as_ref();
    kafka.filter(|_| config.target.distributes())
}

fn is_only_receiver(config: &AppConfig) -> bool {
    let receivers = &config.distributor.receivers;
    receivers.otlp.is_none() && receivers.jaeger.is_none() && receivers.zipkin.is_none()
}

fn forwarders(config: &AppConfig) -> Option<ConfigWarning> {
    let effect = match is_only_receiver(config) {
        true => "and there is no other receiver",
        false => "only those of the other receivers",
    };
    let message = format!(
        "forwarders get no spans from Kafka, even with required: true, {effect}; let their endpoints or \
         a Collector read the topic"
    );
    let has_any = !config.distributor.forwarders.is_empty();
    has_any.then(|| ConfigWarning::new("distributor.forwarders", message))
}

fn tenant_source(config: &AppConfig, kafka: &KafkaConfig) -> Option<ConfigWarning> {
    let source = kafka.tenant_source();
    if config.multitenancy_enabled {
        let message = "authentication does not apply to spans from Kafka, so a producer can name any \
                       tenant; unless you trust all producers, use from: topic and Kafka's ACLs";
        let is_free = matches!(source, TenantSource::Header | TenantSource::Key);
        return (is_free && config.authentication.is_on())
            .then(|| ConfigWarning::new(TENANT, message));
    }
    // Tempo's `ingest` gives `from: key`, also for a single tenant.
    let unset = KafkaTenantConfig {
        from: kafka.tenant.from.filter(|from| *from == TenantSource::Key),
        ..KafkaTenantConfig::default()
    };
    let message = "does not apply without multitenancy_enabled: all spans from Kafka belong to the \
                   tenant single-tenant";
    (kafka.tenant != unset).then(|| ConfigWarning::new(TENANT, message))
}

/// Returns whether a setting of the rate limit differs from its default.
fn changes_rate_limit(ingestion: &IngestionConfig) -> bool {
    let limit = |it: &IngestionConfig| {
        (
            it.rate_limit_bytes,
            it.burst_size_bytes,
            it.rate_strategy,
            it.retry_info_enabled,
        )
    };
    limit(ingestion) != limit(&IngestionConfig::default())
}

/// Returns whether the rate or the burst is below its default.
fn lowers_rate_limit(ingestion: &IngestionConfig) -> bool {
    let default = IngestionConfig::default();
    ingestion.rate_limit_bytes < default.rate_limit_bytes
        || ingestion.burst_size_bytes < default.burst_size_bytes
}

/// Returns one warning about a setting, for the defaults or else for all tenants that have it.
fn for_tenants(
    overrides: &Overrides,
    default_setting: &'static str,
    is_set: &dyn Fn(&TenantConfig) -> bool,
    message: &str,
) -> Option<ConfigWarning> {
    if is_set(&overrides.defaults()) {
        return Some(ConfigWarning::new(default_setting, message));
    }
    let mut tenants = overrides.tenants();
    tenants.retain(|tenant| is_set(&overrides.for_tenant(tenant)));
    let first = tenants.first()?;
    let others = match tenants.len() - 1 {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    let message = format!("for the tenant {first}{others}, {message}");
    Some(ConfigWarning::new("overrides", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Loaded;

    const FORWARDERS: &str = "forwarders: [{name: a, otlpgrpc: {endpoints: ['127.0.0.1:1']}}]";

    /// Returns the warnings as lines.
    fn warnings(text: &str) -> String {
        let loaded = Loaded::from_text("c.yaml", text).unwrap();
        let overrides = overrides::inspect(&loaded.overrides).unwrap().overrides;
        let all = all(&loaded.config, &overrides).into_iter();
        let lines = all.map(|it| format!("{}: {}", it.setting, it.message));
        Vec::from_iter(lines).join("\n")
    }

    #[test]
    fn warns_of_each_setting_that_does_not_apply_to_records() {
        let runtime = tempfile::NamedTempFile::new().unwrap();
        let limit = "{ingestion: {burst_size_bytes: 30000000}}";
        let entries = format!("overrides: {{a: {{}}, b: {limit}, c: {limit}}}");
        std::fs::write(runtime.path(), entries).unwrap();
        let of_tenants = format!(
            "overrides: {{per_tenant_override_config: {}}}",
            runtime.path().display()
        );
        let hash = server::authentication::hash_token("t");
        let login = format!(
            "multitenancy_enabled: true\n\
             authentication: {{credentials: [{{name: a, bearer_hash: '{hash}', tenants: '*', roles: [write]}}]}}"
        );
        let age = |limit| {
            format!(
                "metrics_generator: {{storage: {{remote_write: \
                 [{{url: 'http://127.0.0.1:1', queue_config: {{sample_age_limit: {limit}}}}}]}}}}"
            )
        };
        let size = "overrides: {defaults: {metrics_generator: {ring_size: 3}}}";
        let rate = "overrides: {defaults: {ingestion: {rate_limit_bytes: 1000000}}}";
        let retry = "retry_after_on_resource_exhausted: 1s";
        for (name, kafka, distributor, rest, want) in [
            ("defaults", "", "", "", ""),
            ("forwarder", "", FORWARDERS, "", "distributor.forwarders: "),
            ("retry", "", retry, "", "distributor.retry_after"),
            ("rate", "", "", rate, "overrides.defaults.ingestion: "),
            (
                "tenants",
                "",
                "",
                &of_tenants,
                "overrides: for the tenant b and 1 more, rate_limit",
            ),
            ("size in one process", "", "", size, ""),
            (
                "size",
                "",
                "",
                &format!("target: distributor\n{size}"),
                "overrides.defaults.metrics_generator.ring_size",
            ),
            (
                "no reader",
                "",
                "",
                &format!("target: generator\n{rate}"),
                "",
            ),
            (
                "low age",
                "",
                "",
                &age("10m"),
                "metrics_generator.storage.remote_write: ",
            ),
            ("high age", "", "", &age("50m"), ""),
            (
                "any tenant",
                "",
                "",
                &login,
                "distributor.receivers.kafka.tenant: authentication",
            ),
            ("tenant by topic", "tenant: {from: topic}", "", &login, ""),
            (
                "one tenant",
                "tenant: {header: team}",
                "",
                "",
                "distributor.receivers.kafka.tenant: does not",
            ),
            ("one tenant of Tempo", "tenant: {from: key}", "", "", ""),
        ] {
            let found = warnings(&format!(
                "distributor: {{receivers: {{kafka: {{{kafka}}}}}, {distributor}}}\n{rest}"
            ));
            let count = usize::from(!want.is_empty());
            assert!(
                found.starts_with(want) && found.lines().count() == count,
                "{name}: {found}"
            );
            assert_eq!(
                warnings(&format!("distributor: {{{distributor}}}\n{rest}")),
                "",
                "{name}"
            );
        }
    }

    #[test]
    fn with_another_receiver_only_a_lower_rate_limit_gets_a_warning() {
        for (ingestion, want) in [
            ("rate_limit_bytes: 1000000", true),
            ("burst_size_bytes: 1000000", true),
            ("rate_limit_bytes: 90000000", false),
            ("rate_strategy: global", false),
        ] {
            let found = warnings(&format!(
                "distributor: {{receivers: {{kafka: {{}}, zipkin: {{}}}}, retry_after_on_resource_exhausted: 1s}}\n\
                 overrides: {{defaults: {{ingestion: {{{ingestion}}}}}}}"
            ));
            assert_eq!(
                found.lines().count(),
                usize::from(want),
                "{ingestion}: {found}"
            );
        }
    }

    #[test]
    fn forwarders_need_attention_only_if_they_can_get_nothing() {
        for (receivers, want) in [("kafka: {}", true), ("kafka: {}, zipkin: {}", false)] {
            let text = format!("distributor: {{receivers: {{{receivers}}}, {FORWARDERS}}}");
            let config = Loaded::from_text("c.yaml", &text).unwrap().config;
            assert_eq!(unused_forwarders(&config).is_some(), want, "{receivers}");
            assert!(warnings(&text).contains("forwarders get no spans from Kafka"));
        }
    }
}
