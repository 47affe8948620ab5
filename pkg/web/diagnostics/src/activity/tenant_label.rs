//! Chooses the label by which a PromQL query selects a tenant's series.

use std::collections::BTreeMap;

use model::tenant_labels::TARGET_LABEL;
use model::{TenantId, TenantLabels};
use registry::Baseline;
use serde::{Deserialize, Serialize};

use super::registry_reader::tables;
use crate::TenantSeries;

/// The header from which Thanos Receive takes the tenant by default, and the label in which it stores that.
const THANOS_HEADER: &str = "thanos-tenant";
const THANOS_LABEL: &str = "tenant_id";

/// The label that identifies a tenant at its destinations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLabel {
    /// The name of the label.
    pub name: String,
    /// Its value, which is the id unless an external label has another.
    pub value: String,
    /// Whether a destination may have the series without it.
    pub is_optional: bool,
    /// Further labels of the tenant with their values, which only some destinations have.
    #[serde(default)]
    pub others: Vec<(String, String)>,
}

impl TenantLabel {
    /// Returns a tenant's label; `None` if it has none. `scraped` is the one that a scraper has named.
    pub(super) fn of(source: TenantSeries<'_>, scraped: Option<&str>, now_ms: i64) -> Option<Self> {
        let labels = TenantLabels::new(source.tenant, &source.registry.external_labels())
            .with_target_label(scraped.map(str::to_owned));
        let injected = &source.config.registry.inject_tenant_id_as;
        let is_named = |name: &str| name == injected || name == scraped.unwrap_or(TARGET_LABEL);
        let with_id = |name: &str| (name.to_owned(), source.tenant.to_string());
        let of_target = || {
            // The first scrape of this node may be still to come.
            let is_likely =
                || *source.tenant != TenantId::single() && !uses_target_label(source, now_ms);
            let name = scraped.or_else(|| is_likely().then_some(TARGET_LABEL));
            name.map(with_id)
        };
        let mut destinations = source.config.remote_write.iter();
        let of_thanos = destinations
            .any(|it| it.tenant_header.trim().eq_ignore_ascii_case(THANOS_HEADER))
            .then(|| with_id(THANOS_LABEL));
        let external = labels.external().iter();
        if let Some((name, value)) =
            external.max_by_key(|(name, _)| (*name == injected, is_named(name)))
        {
            let is_optional = source.config.remote_write.iter().any(|it| {
                !it.write_relabel_configs.is_empty() || it.otlp_names.attributes.contains_key(name)
            });
            // Any other label can have the id by chance, as `env: prod` has for the tenant `prod`.
            let is_doubtful = !is_named(name) && value == source.tenant.as_str();
            let mut others = BTreeMap::from_iter(is_doubtful.then(of_target).flatten());
            others.extend(labels.external().clone().into_iter().chain(of_thanos));
            others.remove(name);
            return Some(Self {
                name: name.clone(),
                value: value.clone(),
                is_optional,
                others: others.into_iter().collect(),
            });
        }
        let mut others = of_target().into_iter().chain(of_thanos);
        let (name, value) = others.next()?;
        Some(Self {
            name,
            value,
            is_optional: true,
            others: others.collect(),
        })
    }
}

/// Returns whether series have a label `tenant` with a meaning of its own, such as a dimension.
fn uses_target_label(source: TenantSeries<'_>, now_ms: i64) -> bool {
    let mut is_used = false;
    for table in tables(source) {
        source
            .registry
            .increases(table, &Baseline::default(), now_ms, |row| {
                is_used |= row.labels.get(TARGET_LABEL).is_some();
            });
    }
    is_used
}
