//! The labels that all series of a tenant have, after a destination's `write_relabel_configs`.

use std::collections::{BTreeMap, HashMap};

use model::TenantId;
use relabel::{EditedLabels, Relabeller};
use tenant_config::remote_write::relabel::{RelabelAction, RelabelConfig};

use super::Writer;

/// A series that any tenant can have. Rules may move the tenant's id into its labels.
const SERIES: [(&str, &str); 2] = [
    ("__name__", "traces_spanmetrics_calls_total"),
    ("service", "shop"),
];

/// Maximum number of compiled rules in memory.
const MAX_COMPILED: usize = 256;

/// Applies the rules of destinations to one series of each tenant. Compiles equal rules once.
#[derive(Default)]
pub(super) struct TenantLabels<'a> {
    compiled: HashMap<&'a RelabelConfig, Relabeller>,
}

impl<'a> TenantLabels<'a> {
    /// Returns the labels with which the series arrives, without those that a dimension can replace; `None` if
    /// rules drop the whole tenant.
    pub(super) fn of(&mut self, writer: Writer<'a>) -> Option<Vec<(String, String)>> {
        let registry = &writer.tenant.config.registry;
        let external = registry.external_labels.iter();
        let mut own = BTreeMap::from_iter(external.map(|(name, value)| (&**name, &**value)));
        if !registry.inject_tenant_id_as.is_empty() {
            own.insert(&registry.inject_tenant_id_as, &writer.tenant.id);
        }
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let tenant = TenantId::parse(&writer.tenant.id).unwrap_or_else(|_| TenantId::single());
        // A span can give any other label the value that a rule keeps or copies.
        let protected =
            model::TenantLabels::new(&tenant, &Vec::from_iter(own.into_iter().map(owned)));
        let own = protected.external().iter();
        let own = BTreeMap::from_iter(own.map(|(name, value)| (&**name, &**value)));
        let mut labels = EditedLabels::default();
        labels.set_all(own.clone().into_iter().chain(SERIES));
        for rule in &writer.endpoint.write_relabel_configs {
            if !self.compile(rule).apply(&mut labels) && drops_all_series(rule, writer, &own) {
                return None;
            }
        }
        Some(labels.iter().map(owned).collect())
    }

    fn compile(&mut self, rule: &'a RelabelConfig) -> &Relabeller {
        if self.compiled.len() > MAX_COMPILED {
            self.compiled.clear();
        }
        // Settings with an invalid rule are never in force.
        let compile = || Relabeller::new(std::slice::from_ref(rule)).unwrap_or_default();
        self.compiled.entry(rule).or_insert_with(compile)
    }
}

/// Returns whether a rule that drops one series of a writer drops the others too, because it reads
/// only the tenant's `own` labels.
fn drops_all_series(rule: &RelabelConfig, writer: Writer<'_>, own: &BTreeMap<&str, &str>) -> bool {
    let sources = &rule.source_labels;
    // A pattern such as `team-.*` can keep several tenants whose ids no setting has.
    let may_keep_others = !writer.tenant.is_listed
        && rule.action == RelabelAction::Keep
        && sources.contains(&writer.tenant.config.registry.inject_tenant_id_as)
        && rule.regex.contains(['|', '*', '+', '?', '[', '{']);
    matches!(rule.action, RelabelAction::Keep | RelabelAction::Drop)
        && sources.iter().all(|name| own.contains_key(name.as_str()))
        && !may_keep_others
}
