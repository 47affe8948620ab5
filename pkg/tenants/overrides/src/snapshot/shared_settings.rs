//! Warnings about filters and weights that do not reach a processor, although their author probably expects it.

use api::processors::ProcessorKind;
use serde_json::{Value, json};
use settings::Problem;
use tenant_config::TenantConfig;
use tenant_config::shared_settings::{BLOCKS, FILTERS, KEYS};

use crate::key_paths::{PROCESSOR, keys};
use crate::layer_stack::{NamedLayer, deciding_entry};

const PROCESSORS: &str = "metrics_generator.processors";

/// A value in force, as it is written.
struct Written<'a> {
    layer: NamedLayer<'a>,
    path: String,
    value: Value,
}

/// Returns the warnings, each with the layer at which its path starts. `config` is the result of `layers`.
pub(super) fn warnings<'a>(
    layers: &[NamedLayer<'a>],
    config: &TenantConfig,
) -> Vec<(NamedLayer<'a>, Problem)> {
    let hidden = KEYS
        .iter()
        .filter_map(|key| hidden_by_own_values(layers, config, key));
    hidden
        .chain(filters_that_requests_lack(layers, config))
        .collect()
}

/// Warns if processors ignore a shared key for their own values from weaker layers, or if all of them ignore it.
fn hidden_by_own_values<'a>(
    layers: &[NamedLayer<'a>],
    config: &TenantConfig,
    key: &str,
) -> Option<(NamedLayer<'a>, Problem)> {
    let shared = written(layers, format!("{PROCESSOR}.{key}"))?;
    let on = BLOCKS
        .iter()
        .filter(|(kind, _)| config.processors.has_kind(*kind));
    let own = on.clone().filter_map(|(_, block)| {
        let own = written(layers, format!("{PROCESSOR}.{block}.{key}"))?;
        (own.value != shared.value).then_some((*block, own.layer.0))
    });
    let mut own = Vec::from_iter(own);
    // A stronger layer overrides on purpose, and a copy of all settings has the shared keys with their defaults.
    let is_useless = own.len() == on.count() && ![json!([]), json!(false)].contains(&shared.value);
    let is_useless = is_useless && own.iter().all(|(_, layer)| *layer <= shared.layer.0);
    own.retain(|(_, layer)| is_useless || *layer < shared.layer.0);
    let blocks = Vec::from_iter(own.iter().map(|(block, _)| *block)).join(" and ");
    let message = format!(
        "does not apply to {blocks}, because a processor's own {key} wins in any layer; remove that, or set it \
         below {blocks} too"
    );
    (!own.is_empty()).then(|| (shared.layer, Problem::new(shared.path, message)))
}

/// Warns if span metrics have filters that requests lack, unless the same layer or a stronger one gives requests theirs.
fn filters_that_requests_lack<'a>(
    layers: &[NamedLayer<'a>],
    config: &TenantConfig,
) -> Option<(NamedLayer<'a>, Problem)> {
    let of_spans = &config.processor.span_metrics.filter_policies;
    if of_spans.is_empty() || !config.processors.has_kind(ProcessorKind::Requests) {
        return None;
    }
    let (path, of_requests) = config.processor.filters(ProcessorKind::Requests)?;
    let spans = written(layers, format!("{PROCESSOR}.span_metrics.{FILTERS}"))?;
    let requests = written(layers, format!("{PROCESSOR}.{path}"));
    if of_spans == of_requests || requests.is_some_and(|it| it.layer.0 >= spans.layer.0) {
        return None;
    }
    // A tenant that switches the processor on sees only the warnings about its own layer.
    let switch = written(layers, PROCESSORS.to_owned()).filter(|it| it.layer.0 > spans.layer.0);
    let Written { layer, path, .. } = switch.unwrap_or(spans);
    let message = "requests do not take span_metrics.filter_policies, so pages and request metrics count other \
                   spans; move the list to processor.filter_policies, or set requests.filter_policies, to [] for none";
    Some((layer, Problem::new(path, message)))
}

fn written<'a>(layers: &[NamedLayer<'a>], path: String) -> Option<Written<'a>> {
    let keys = keys(&path);
    let mut layers = layers.iter().rev();
    let (layer, entry) = layers.find_map(|it| Some((*it, deciding_entry(it.1.node(), &keys)?)))?;
    let value = entry.value().to_json();
    (!value.is_null()).then_some(Written { layer, path, value })
}
