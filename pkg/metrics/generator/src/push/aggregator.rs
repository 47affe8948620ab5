//! The aggregator: a tenant's settings, compiled into processors that count spans in the tables of a
//! registry.
//!
//! It has no clock, no metrics of its own and no output. So trials, inspections and explanations can
//! run spans through one without any effect on the tenant.

use std::sync::Arc;

use api::processors::ProcessorKind;
use diagnostics::TenantSeries;
use model::{LabelSet, TenantId};
use overrides::TenantConfig;
use processors::query_counters::QueryCounters;
use processors::request_store::{Decisions, RequestRules, RequestStore};
use processors::service_graphs::{EdgeLabels, EdgeRules, EdgeStore, EdgeUpdates};
use processors::span_ledger::Ledger;
use processors::span_metrics::sanitization_estimate::SanitizationEstimate;
use processors::span_reading::ProcessedPush;
use processors::time_slack::TimeSlack;
use processors::{Processors, Tables};
use registry::{LabelChange, Registry, Schema, TableId, Update};
use telemetry::Expected as _;
use tenant_config::FALLBACK_LABEL;

/// Identifies the tenant and the generator of the series.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) tenant: TenantId,
    /// The generator's instance id, for tenants that configure a label with it.
    pub(crate) instance_label: Arc<str>,
    /// The process that writes the series, if they are fallback series.
    pub(crate) fallback_writer: Option<Arc<str>>,
}

/// Counts a tenant's spans by one version of its settings. Other settings need another aggregator,
/// which continues with the same registry and waiting spans.
#[derive(Debug)]
pub(crate) struct Aggregator {
    pub(crate) identity: Identity,
    pub(crate) config: Arc<TenantConfig>,
    pub(crate) processors: Arc<Processors>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) tables: Tables,
    pub(crate) query_counters: QueryCounters,
    /// The spans that wait for their counterpart in the service graph.
    pub(crate) edges: Arc<EdgeStore>,
    /// The spans of recent traces, for the processor `requests`.
    pub(crate) requests: Arc<RequestStore>,
    /// The external labels of the settings.
    pub(crate) external_labels: Vec<(String, String)>,
    /// The number of its predecessors.
    pub(crate) version: u64,
    has_outdated_labels: bool,
}

impl Aggregator {
    /// Compiles settings. `registry` can hold restored series.
    pub(crate) fn new(
        identity: Identity,
        config: Arc<TenantConfig>,
        registry: Registry,
        now_ms: i64,
    ) -> Self {
        // A helper outlasts changes of these labels, so it leaves it to the home to add up equal label sets.
        if !registry.holds_increments() {
            registry.init_external_labels(&external_labels(&identity, &config));
        }
        Self::compile(identity, config, Arc::new(registry), None, now_ms)
    }

    /// Returns the successor with other settings. Tables whose series stay the same continue, and
    /// series whose labels cannot occur again end.
    pub(crate) fn with_config(&self, config: Arc<TenantConfig>, now_ms: i64) -> Self {
        let (identity, registry) = (self.identity.clone(), Arc::clone(&self.registry));
        let next = Self::compile(identity, config, registry, Some(self), now_ms);
        let before = self.processors.labelled_tables(&self.tables).into_iter();
        for (before, now) in before.zip(next.processors.labelled_tables(&next.tables)) {
            if let (Some(before), Some(labels)) = (before.labels, now.labels)
                && before != labels
            {
                for table in now.tables {
                    let can_occur = |set: LabelSet<'_>| labels.allows_after(&before, set);
                    let (registry, added) = (&self.registry, labels.added_since(&before));
                    registry.end_obsolete_label_sets(table, added, now_ms, can_occur);
                }
            }
        }
        if !self.edge_rules().is_some_and(EdgeRules::bounds_nodes) {
            next.keep_existing_names(now_ms);
        }
        if self.config.processor.service_graphs.relabel_configs
            != next.config.processor.service_graphs.relabel_configs
        {
            next.edges.rename_places_on_next_use();
        }
        next
    }

    /// Lets the queues and databases of existing series keep their nodes, even beyond the limit.
    pub(crate) fn keep_existing_names(&self, now_ms: i64) {
        let tables = &self.tables;
        if let Some(table) = tables.edges.as_ref().or(tables.connections.as_ref())
            && self.edge_rules().is_some_and(EdgeRules::bounds_nodes)
        {
            self.edges
                .keep_existing_names(&self.registry, table, now_ms);
        }
    }

    /// Returns the successor with the same settings, if the limit now has room for postponed buckets.
    pub(crate) fn with_postponed_buckets(&self, now_ms: i64) -> Option<Self> {
        let fits = |wanted: &Schema| self.registry.with_fitting_bounds(wanted.clone()) == *wanted;
        let has_room = self.tables.postponed.iter().any(fits);
        has_room.then(|| self.with_config(Arc::clone(&self.config), now_ms))
    }

    /// Returns the successor with another registry.
    pub(crate) fn with_registry(&self, registry: Registry, now_ms: i64) -> Self {
        let (identity, config) = (self.identity.clone(), Arc::clone(&self.config));
        Self {
            edges: Arc::clone(&self.edges),
            requests: Arc::clone(&self.requests),
            version: self.version + 1,
            ..Self::new(identity, config, registry, now_ms)
        }
    }

    fn compile(
        identity: Identity,
        config: Arc<TenantConfig>,
        registry: Arc<Registry>,
        before: Option<&Self>,
        now_ms: i64,
    ) -> Self {
        let (processors, no_tables) = (Processors::shared(&config), Tables::default());
        let tables = before.map_or(&no_tables, |before| &before.tables);
        let counters = before.map(|before| &before.query_counters);
        let external_labels = external_labels(&identity, &config);
        Self {
            tables: processors.tables(&registry, tables, now_ms),
            query_counters: QueryCounters::new(&config, &registry, counters, now_ms),
            edges: before.map_or_else(Arc::default, |before| Arc::clone(&before.edges)),
            requests: before.map_or_else(Arc::default, |before| Arc::clone(&before.requests)),
            version: before.map_or(0, |before| before.version + 1),
            has_outdated_labels: *registry.external_labels() != *external_labels,
            external_labels,
            identity,
            config,
            processors,
            registry,
        }
    }

    /// Returns whether its series have other external labels than its settings say. A registry keeps its own until
    /// a collection replaces it.
    pub(crate) fn has_outdated_labels(&self) -> bool {
        self.has_outdated_labels
    }

    /// Returns the series for diagnostics.
    pub(crate) fn series(&self) -> TenantSeries<'_> {
        TenantSeries {
            tenant: &self.identity.tenant,
            config: &self.config,
            registry: &self.registry,
            spans: self.tables.spans.as_ref(),
            requests: self.tables.requests.as_ref(),
            edges: self.tables.edges.as_ref(),
            target_info: self.tables.target_info.as_ref(),
            has_problem_gauge: self.tables.problems.is_some(),
        }
    }

    /// Returns the range in which spans that arrive now have to end.
    pub(crate) fn time_slack(&self, now_ns: u64) -> TimeSlack {
        TimeSlack::around(now_ns, self.config.ingestion_time_range_slack)
    }

    /// Counts the spans of a push in the series and in the push's ledger.
    pub(crate) fn apply(&self, push: &mut ProcessedPush<'_, '_>, now_ms: i64) {
        self.apply_ahead(push, now_ms, now_ms);
    }

    /// Counts spans that wait for their counterparts only from `arrival_ms` on.
    pub(crate) fn apply_ahead(
        &self,
        push: &mut ProcessedPush<'_, '_>,
        now_ms: i64,
        arrival_ms: i64,
    ) {
        let series = (&*self.registry, &self.tables);
        let waiting = (&*self.edges, &*self.requests, arrival_ms);
        push.apply(series, now_ms, waiting, |edges, ledger| {
            self.count_edges(&edges, now_ms, ledger);
        });
    }

    /// Returns the settings for matching spans; `None` without service graphs.
    pub(crate) fn edge_rules(&self) -> Option<&EdgeRules> {
        Some(self.processors.service_graphs.as_ref()?.rules())
    }

    /// Counts edges in the series and in a ledger. Only for an aggregator with service graphs.
    pub(crate) fn count_edges(&self, edges: &EdgeUpdates, now_ms: i64, ledger: &mut Ledger) {
        let Some(service_graphs) = self.processors.service_graphs.as_ref().expected() else {
            return;
        };
        let apply = |table: &TableId, updates: &[Update], sources: &[EdgeLabels]| {
            // An expiry without edges must not look like a change, which would be saved.
            if updates.is_empty() {
                return registry::Applied::default();
            }
            self.registry
                .apply(table, updates, now_ms, |index, labels| {
                    if let Some(edge) = sources.get(index).expected() {
                        service_graphs.edge_labels(edge, labels);
                    }
                    Ok(())
                })
        };
        let counted = self.tables.edges.as_ref().map(|table| {
            apply(
                table,
                &service_graphs.in_schema_order(&edges.updates),
                &edges.labels,
            )
        });
        let connected = self.tables.connections.as_ref().map(|table| {
            let info = |edge: &Update| Update {
                spans: edge.spans,
                ..Update::info(edge.key)
            };
            let updates: Vec<_> = edges.updates.iter().map(info).collect();
            apply(table, &updates, &edges.labels)
        });
        // Both tables got the same edges, but the ledger must have each span once.
        let applied = counted.or(connected).expected().unwrap_or_default();
        ledger[ProcessorKind::ServiceGraphs]
            .discarded
            .merge(&edges.discarded);
        ledger[ProcessorKind::ServiceGraphs].applied(applied);
        ledger.overflowed += applied.overflowed;
        if let Some(lost) = &self.tables.lost {
            apply(lost, &edges.lost, &edges.lost_labels);
        }
    }

    /// Expires spans that have waited for their counterpart for too long, and returns their outcome.
    pub(crate) fn expire_edges(&self, now_ms: i64) -> Ledger {
        let mut ledger = Ledger::default();
        if let Some(rules) = self.edge_rules() {
            self.count_edges(&self.edges.expire(rules, now_ms), now_ms, &mut ledger);
        }
        ledger
    }

    /// Returns the settings of the request store; `None` without the processor `requests`.
    pub(crate) fn request_rules(&self) -> Option<RequestRules> {
        Some(self.processors.requests.as_ref()?.rules)
    }

    /// Counts requests that the store has decided, and returns the outcome of their spans.
    pub(crate) fn count_requests(&self, decisions: &Decisions, now_ms: i64) -> Ledger {
        let mut ledger = Ledger::default();
        if let Some(table) = self.tables.requests.as_ref().expected() {
            decisions.count(&self.registry, table, now_ms, &mut ledger);
        }
        ledger
    }

    /// Counts the requests whose wait is over, and returns the outcome of their spans.
    pub(crate) fn expire_requests(&self, now_ms: i64) -> Ledger {
        let expired = self
            .request_rules()
            .map(|rules| self.requests.expire(rules, now_ms));
        expired.map_or_else(Ledger::default, |it| self.count_requests(&it, now_ms))
    }

    /// Returns whether other processors give requests the same labels.
    pub(crate) fn labels_requests_like(&self, other: &Processors) -> bool {
        let key = |it: &Processors| Some(it.requests.as_ref()?.metrics.settings_key);
        key(&self.processors) == key(other)
    }

    /// Returns the estimator for span names, if the settings ask for one.
    pub(crate) fn sanitization_estimate(&self) -> Option<&SanitizationEstimate> {
        let span_metrics = self.processors.span_metrics.as_ref()?;
        span_metrics.sanitization_estimate.as_ref()
    }

    /// Ends restored series whose labels cannot occur again. The settings of the previous process
    /// are unknown, so label sets that lack a newly added label end when they are idle.
    pub(crate) fn end_obsolete_restored_series(&self, now_ms: i64) {
        for labelled in self.processors.labelled_tables(&self.tables) {
            let Some(possible) = labelled.labels else {
                continue;
            };
            for table in labelled.tables {
                let can_occur = |labels: LabelSet<'_>| possible.allows(labels);
                let (registry, added) = (&self.registry, LabelChange::default());
                registry.end_obsolete_label_sets(table, added, now_ms, can_occur);
            }
        }
    }
}

/// Returns the labels that are added to every series unless it has them already. The tenant's id is
/// inserted last, so a configured label cannot replace it.
pub(crate) fn external_labels(identity: &Identity, config: &TenantConfig) -> Vec<(String, String)> {
    let Identity {
        tenant,
        instance_label,
        fallback_writer,
    } = identity;
    let registry = &config.registry;
    let mut labels = registry.external_labels.clone();
    if !registry.instance_label_name.is_empty() {
        labels.insert(
            registry.instance_label_name.clone(),
            instance_label.to_string(),
        );
    }
    if !registry.inject_tenant_id_as.is_empty() {
        labels.insert(registry.inject_tenant_id_as.clone(), tenant.to_string());
    }
    if let Some(writer) = fallback_writer {
        labels.insert(FALLBACK_LABEL.to_owned(), writer.to_string());
    }
    labels.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_labels_name_the_instance_and_cannot_replace_the_tenant() {
        let mut config = TenantConfig::default();
        let labels = [("tenant", "another"), ("zone", "a")];
        config.registry.external_labels = labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        config.registry.inject_tenant_id_as = "tenant".to_owned();
        config.registry.instance_label_name = "instance".to_owned();
        let identity = Identity {
            tenant: TenantId::parse("acme").unwrap(),
            instance_label: "host-1".into(),
            fallback_writer: None,
        };
        let want = [("instance", "host-1"), ("tenant", "acme"), ("zone", "a")];
        let want = want.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(external_labels(&identity, &config), want);
        config.registry.instance_label_name.clear();
        assert_eq!(external_labels(&identity, &config).len(), 2);
    }
}
