//! Converts a tenant's settings to those of its registry and of remote write.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::tenant_labels::EXPORTED;
use model::{TenantId, TenantLabels};
use overrides::TenantConfig;
use proto::cluster::TenantState;
use registry::{Limits, SnapshotHeader};
use remote_write::TenantDestinations;
use tenant_config::remote_write::EndpointConfig;
use tenant_config::remote_write::relabel::RelabelAction;

use crate::time::CorrectedTime;

/// The least limits of a helper, for a tenant that has any. They only bound its memory while no home takes
/// its increments.
const HELPER_SERIES: u64 = 2_000_000;
const HELPER_LABEL_SETS: u64 = 100_000;

/// Returns the destinations of a tenant's samples according to its settings.
pub fn destinations(tenant: &TenantId, config: &TenantConfig) -> TenantDestinations {
    let mut endpoints = Arc::clone(&config.remote_write);
    let mut external = Vec::from_iter(config.registry.external_labels.clone());
    if !config.registry.inject_tenant_id_as.is_empty() {
        external.push((
            config.registry.inject_tenant_id_as.clone(),
            tenant.to_string(),
        ));
    }
    for label in TenantLabels::new(tenant, &external).external().keys() {
        let protected: Vec<_> = endpoints.iter().map(|it| protecting(it, label)).collect();
        // Tenants share the list, unless it has to change.
        if *protected != *endpoints {
            endpoints = protected.into();
        }
    }
    TenantDestinations {
        endpoints,
        headers: config.remote_write_headers.clone(),
    }
}

/// Returns a destination whose renaming of labels cannot turn a label of a span into the tenant label.
fn protecting(endpoint: &EndpointConfig, label: &str) -> EndpointConfig {
    let mut endpoint = endpoint.clone();
    for rule in &mut endpoint.write_relabel_configs {
        let new_name = match rule.action {
            RelabelAction::LabelMap => &rule.replacement,
            _ => &rule.target_label,
        };
        // An operator who spells out the name means to change the label.
        if new_name.contains('$')
            && matches!(
                rule.action,
                RelabelAction::LabelMap | RelabelAction::Replace
            )
        {
            rule.protected_labels.push(label.to_owned());
        }
    }
    // Prometheus joins the values of attributes whose keys give the same label.
    let as_label = |key: &str| key.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    let keys = &mut endpoint.otlp_names.attributes;
    let taken = as_label(keys.get(label).map_or(label, String::as_str));
    if taken != label {
        keys.entry(taken.clone()).or_insert_with(|| taken.clone());
    }
    let mut used: BTreeSet<String> = keys.values().map(|key| as_label(key)).collect();
    for (name, key) in keys {
        if name != label && as_label(key) == taken {
            // A destination with two equal keys is invalid.
            while !used.insert(as_label(key)) {
                key.insert_str(0, EXPORTED);
            }
        }
    }
    endpoint
}

/// Returns the limits of a tenant's registry according to its settings.
pub fn limits(config: &TenantConfig) -> Limits {
    Limits::from(config)
}

/// Returns the limits of a helper's registry. The home applies those of the tenant.
pub(crate) fn helper_limits(config: &TenantConfig) -> Limits {
    let limits = limits(config);
    let wide = |limit: u64, least: u64| match limit {
        0 => 0,
        limit => limit.saturating_mul(2).max(least),
    };
    Limits {
        max_active_series: wide(limits.max_active_series, HELPER_SERIES),
        max_active_entities: wide(limits.max_active_entities, HELPER_LABEL_SETS),
        ..Limits::default()
    }
}

/// Returns the time after which an idle series ends, in milliseconds.
pub(crate) fn stale_ms(config: &TenantConfig) -> i64 {
    i64::try_from(config.registry.stale_duration.as_millis()).unwrap_or(i64::MAX)
}

/// Returns how much of the time since a tenant was last saved or collected does not count as idle time, in
/// milliseconds. That is all of it, up to the time after which idle series end. Event time has no pause.
pub(crate) fn pause_ms(
    header: &SnapshotHeader,
    state: &TenantState,
    config: &TenantConfig,
    now: CorrectedTime,
) -> i64 {
    if state.stream_time_ms > 0 {
        return 0;
    }
    let paused = CorrectedTime::from_ms(header.saved_ms.max(state.last_sample_ms));
    now.ms_since(paused).clamp(0, stale_ms(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_begins_at_the_last_round_of_an_unchanged_state() {
        let header = SnapshotHeader {
            tenant: TenantId::parse("a").unwrap(),
            saved_ms: 10_000,
            last_sample_ms: 9_000,
            labelling: 0,
        };
        let (config, now) = (TenantConfig::default(), CorrectedTime::from_ms(70_000));
        for (last_sample_ms, want) in [(0, 60_000), (55_000, 15_000), (80_000, 0)] {
            let state = TenantState {
                last_sample_ms,
                ..TenantState::default()
            };
            assert_eq!(pause_ms(&header, &state, &config, now), want);
        }
    }
}
