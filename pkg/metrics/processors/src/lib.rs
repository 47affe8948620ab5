//! The processors that turn a tenant's spans into updates of series: [`span_metrics`], [`service_graphs`],
//! [`requests`](span_metrics::requests) and `host_info`.
//!
//! [`span_reading`] reads each span of a push once, and passes those within the [`time_slack`] to the processors. The
//! [`span_ledger`] has the outcome of each span. The caller owns the registry, the clock and all files.
//!
//! [`api::processors`] declares the processors, and [`Processors`] has their code for one version of the settings.
//!
//! The processors share these steps: [`attributes`] extracts values, `span_filter` selects spans, `span_multiplier` weighs
//! them, `span_status` decides which have failed, and [`labels`] names their series. The [`request_store`] finds the spans that are requests.
//! [`problems`] and [`query_counters`] write series without reading pushes.

pub mod attributes;
pub mod filter_watch;
pub(crate) mod histogram_kind;
pub(crate) mod host_info;
pub mod labels;
pub mod problems;
pub mod query_counters;
pub mod request_store;
pub mod rule;
pub mod service_graphs;
mod shared;
mod span_fields;
pub(crate) mod span_filter;
pub mod span_ledger;
pub mod span_metrics;
pub(crate) mod span_multiplier;
pub mod span_reading;
mod span_status;
pub mod time_slack;

use std::sync::Arc;

use api::processors::ProcessorKind;
use otlp::Span;
use patterns::FilterPattern;
use registry::{Registry, Schema, TableId};
use tenant_config::{Processor, TenantConfig};
use xxhash_rust::xxh3::xxh3_64;

use self::host_info::HostInfo;
use self::service_graphs::ServiceGraphs;
use self::span_metrics::SpanMetrics;
use self::span_metrics::requests::Requests;
use self::span_metrics::separate_counter::SeparateCounter;
use self::span_metrics::target_info::TargetInfo;
use crate::attributes::{Values, WantedKeys};
use crate::labels::possible_labels::PossibleLabels;
use crate::rule::Rule;
use crate::span_status::StatusKeys;

/// The enabled processors of a tenant, compiled from its settings.
#[derive(Debug)]
pub struct Processors {
    /// The attributes that any processor needs, extracted in one pass.
    pub wanted: WantedKeys,
    status_keys: StatusKeys,
    /// Requests, failures and their durations; `None` if switched off.
    pub requests: Option<Box<Requests>>,
    /// Calls, durations and sizes of spans; `None` if switched off.
    pub span_metrics: Option<SpanMetrics>,
    /// Edges between services; `None` if switched off.
    pub service_graphs: Option<ServiceGraphs>,
    /// Hosts that send spans; `None` if switched off.
    host_info: Option<HostInfo>,
    /// Whether spans are stored for queries.
    stores_spans: bool,
    /// Whether the verdict is written as a gauge.
    has_problems: bool,
    has_namespaces: bool,
}

/// The tables that [`Processors`] have in a registry. A table is `None` if its metrics are off.
#[derive(Debug, Default)]
pub struct Tables {
    /// Durations and sizes of spans, and calls unless they have their own table. A span counts as
    /// counted if it reaches this table.
    pub spans: Option<TableId>,
    /// Calls, if their dimensions differ from those of the durations.
    pub(crate) calls: Option<TableId>,
    /// Span events.
    pub(crate) events: Option<TableId>,
    /// The gauge that is 1 for each resource.
    pub target_info: Option<TableId>,
    /// Requests, failures and durations of edges.
    pub edges: Option<TableId>,
    /// The gauge that is 1 for each edge.
    pub connections: Option<TableId>,
    /// Spans that are part of no edge.
    pub lost: Option<TableId>,
    pub(crate) hosts: Option<TableId>,
    /// Requests, failures and their durations.
    pub requests: Option<TableId>,
    /// The gauge that is 1 for each problem.
    pub problems: Option<TableId>,
    /// The schemas whose additional buckets wait for room under the series limit.
    pub postponed: Vec<Schema>,
}

/// Tables whose series have the same labels.
#[derive(Debug)]
pub struct LabelledTables<'t> {
    /// The processor that writes them.
    pub kind: ProcessorKind,
    /// The tables whose metrics are switched on.
    pub tables: Vec<&'t TableId>,
    /// The labels that their series can have; `None` if they are off.
    pub labels: Option<PossibleLabels>,
}

impl Processors {
    /// Compiles the processors that the settings switch on.
    pub fn new(config: &TenantConfig) -> Self {
        let mut wanted = WantedKeys::default();
        let span_metrics = SpanMetrics::new(config, &mut wanted);
        let service_graphs = ServiceGraphs::new(config, &mut wanted);
        let host_info = HostInfo::new(config, &mut wanted);
        let requests = Requests::new(config, &mut wanted);
        let classifies = span_metrics.is_some() || requests.is_some();
        let failures = classifies.then_some(&config.failures);
        let graphs = service_graphs
            .as_ref()
            .map(|_| &config.processor.service_graphs);
        Self {
            status_keys: StatusKeys::new(failures, graphs, &mut wanted),
            wanted,
            requests,
            span_metrics,
            service_graphs,
            host_info,
            stores_spans: config.processors.contains(Processor::LocalBlocks),
            has_problems: config.processors.contains(Processor::Problems),
            has_namespaces: config.separate_namespaces,
        }
    }

    /// Creates the tables. Those of `before` stay if their series stay the same, and are replaced
    /// or retired otherwise.
    pub fn tables(&self, registry: &Registry, before: &Tables, now_ms: i64) -> Tables {
        let named = |schema: Schema| schema.separating_namespaces(self.has_namespaces);
        let table =
            |schema: Option<Schema>, before: &Option<TableId>| match (schema.map(named), before) {
                (Some(schema), Some(before)) if *before.schema() == schema => Some(before.clone()),
                (Some(schema), Some(before)) => {
                    Some(registry.replace_table(before, schema, now_ms))
                }
                (Some(schema), None) => Some(registry.resume_table(schema, now_ms)),
                (None, Some(before)) => {
                    registry.retire_table(before);
                    None
                }
                (None, None) => None,
            };
        let mut postponed = Vec::new();
        let mut fitting = |wanted: Schema| {
            let schema = registry.with_fitting_bounds(wanted.clone());
            postponed.extend((schema != wanted).then_some(wanted));
            schema
        };
        let (spans, graphs) = (self.span_metrics.as_ref(), self.service_graphs.as_ref());
        Tables {
            spans: table(spans.map(|it| fitting(it.schema())), &before.spans),
            calls: table(self.calls().map(SeparateCounter::schema), &before.calls),
            events: table(self.events().map(SeparateCounter::schema), &before.events),
            target_info: table(
                self.target_info().map(TargetInfo::schema),
                &before.target_info,
            ),
            edges: table(
                graphs.and_then(ServiceGraphs::schema).map(&mut fitting),
                &before.edges,
            ),
            connections: table(
                graphs.and_then(ServiceGraphs::connection_schema),
                &before.connections,
            ),
            lost: table(graphs.and_then(ServiceGraphs::lost_schema), &before.lost),
            hosts: table(self.host_info.as_ref().map(HostInfo::schema), &before.hosts),
            problems: table(self.has_problems.then(problems::schema), &before.problems),
            requests: table(
                self.request_metrics().map(|it| fitting(it.schema())),
                &before.requests,
            ),
            postponed,
        }
    }

    /// Returns whether a processor is on.
    #[inline]
    pub fn is_on(&self, kind: ProcessorKind) -> bool {
        match kind {
            ProcessorKind::SpanMetrics => self.span_metrics.is_some(),
            ProcessorKind::ServiceGraphs => self.service_graphs.is_some(),
            ProcessorKind::HostInfo => self.host_info.is_some(),
            ProcessorKind::Requests => self.requests.is_some(),
            ProcessorKind::LocalBlocks => self.stores_spans,
        }
    }

    /// Returns the results of a processor's rules for a span; `None` if it is off or makes no series.
    pub fn explain(
        &self,
        kind: ProcessorKind,
        config: &TenantConfig,
        span: &Span<'_>,
        values: Values<'_, '_>,
    ) -> Option<Vec<Rule>> {
        Some(match kind {
            ProcessorKind::SpanMetrics => {
                let mut rules = self.span_metrics.as_ref()?.explain(config, span, values);
                if self.requests.is_none() {
                    rules.extend(self.status_keys.explain_for_pages(span, values));
                }
                rules
            }
            ProcessorKind::ServiceGraphs => {
                self.service_graphs.as_ref()?.explain(config, span, values)
            }
            ProcessorKind::HostInfo => self.host_info.as_ref()?.explain(values),
            ProcessorKind::Requests => {
                let requests = self.requests.as_ref()?;
                requests.explain(span, values, &self.status_keys)
            }
            ProcessorKind::LocalBlocks => return None,
        })
    }

    /// Returns the tables whose series end when their labels become impossible. The list has the same items for all
    /// settings. Add new ones at its end, because of the [`labelling_hash`](Self::labelling_hash).
    pub fn labelled_tables<'t>(&self, tables: &'t Tables) -> Vec<LabelledTables<'t>> {
        let of = |kind, tables: &[&'t Option<TableId>], labels| LabelledTables {
            kind,
            tables: tables.iter().copied().flatten().collect(),
            labels,
        };
        vec![
            of(
                ProcessorKind::SpanMetrics,
                &[&tables.spans],
                self.span_metrics.as_ref().map(SpanMetrics::possible_labels),
            ),
            of(
                ProcessorKind::SpanMetrics,
                &[&tables.calls],
                self.calls().map(SeparateCounter::possible_labels),
            ),
            of(
                ProcessorKind::SpanMetrics,
                &[&tables.events],
                self.events().map(SeparateCounter::possible_labels),
            ),
            of(
                ProcessorKind::SpanMetrics,
                &[&tables.target_info],
                self.target_info().map(TargetInfo::possible_labels),
            ),
            of(
                ProcessorKind::ServiceGraphs,
                &[&tables.edges, &tables.connections],
                self.service_graphs
                    .as_ref()
                    .map(ServiceGraphs::possible_labels),
            ),
            of(
                ProcessorKind::HostInfo,
                &[&tables.hosts],
                self.host_info.as_ref().map(HostInfo::possible_labels),
            ),
            of(
                ProcessorKind::Requests,
                &[&tables.requests],
                self.request_metrics().map(SpanMetrics::possible_labels),
            ),
        ]
    }

    /// Returns a hash that identifies the labels that the series of all tables can have. Snapshots of the registry
    /// contain it, so equal settings must keep their value in later versions.
    pub fn labelling_hash(&self) -> u64 {
        /// The number of items that are hashed even if their metrics are off.
        const ALWAYS_HASHED: usize = 6;
        let no_tables = Tables::default();
        let all = self.labelled_tables(&no_tables).into_iter();
        let mut labels: Vec<_> = all.map(|it| it.labels).collect();
        while labels.len() > ALWAYS_HASHED && labels.pop_if(|it| it.is_none()).is_some() {}
        // The labels are in ordered sets, so equal sets have equal texts.
        xxh3_64(format!("{labels:?}").as_bytes())
    }

    /// Returns the regular expression of each condition in the tenant's rules for failures, or `None` for a strict one.
    pub fn failure_patterns(&self) -> impl Iterator<Item = Option<&Arc<FilterPattern>>> {
        self.status_keys.rules.patterns()
    }

    /// Returns the counter of calls, if it has dimensions of its own.
    pub fn calls(&self) -> Option<&SeparateCounter> {
        self.span_metrics.as_ref()?.calls.as_ref()
    }

    fn request_metrics(&self) -> Option<&SpanMetrics> {
        Some(&self.requests.as_ref()?.metrics)
    }

    pub(crate) fn events(&self) -> Option<&SeparateCounter> {
        self.span_metrics.as_ref()?.events.as_ref()
    }

    pub(crate) fn target_info(&self) -> Option<&TargetInfo> {
        self.span_metrics.as_ref()?.target_info.as_ref()
    }
}

impl LabelledTables<'_> {
    /// Returns whether one of the tables has a metric.
    pub fn has_metric(&self, name: &str) -> bool {
        let mut metrics = self.tables.iter().flat_map(|it| it.schema().metrics());
        metrics.any(|metric| metric.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(processors: &[Processor]) -> TenantConfig {
        TenantConfig {
            processors: processors.iter().copied().collect(),
            ..TenantConfig::default()
        }
    }

    #[test]
    fn each_name_in_the_settings_switches_on_its_kind_and_no_other() {
        for processor in Processor::ALL {
            let processors = Processors::new(&with(&[processor]));
            let on: Vec<_> = ProcessorKind::all()
                .filter(|it| processors.is_on(*it))
                .collect();
            assert_eq!(on, processor.kind().as_slice(), "{processor}");
        }
    }

    #[test]
    fn one_processor_explains_why_a_span_has_failed() {
        use ProcessorKind::{Requests, SpanMetrics};
        let span = Span {
            kind: span_fields::kind::SERVER,
            ..Span::default()
        };
        let values = Values {
            resource: &[],
            span: &[],
        };
        let servers = tenant_config::PolicyMatch {
            match_type: tenant_config::MatchType::Strict,
            attributes: vec![tenant_config::PolicyAttribute {
                key: "kind".to_owned(),
                value: tenant_config::PolicyValue::Text("SPAN_KIND_SERVER".to_owned()),
            }],
        };
        for (on, want) in [
            (&[Processor::SpanMetrics][..], SpanMetrics),
            (&[Processor::SpanMetrics, Processor::Requests], Requests),
        ] {
            let mut config = with(on);
            config.failures.include.push(servers.clone());
            let processors = Processors::new(&config);
            let naming = ProcessorKind::all().filter(|kind| {
                let rules = processors.explain(*kind, &config, &span, values);
                (rules.iter().flatten()).any(|it| it.rule == "failures.include[0]")
            });
            assert_eq!(Vec::from_iter(naming), [want]);
        }
    }

    /// Otherwise, changed settings leave its old series, and explanations give its series to another processor.
    #[test]
    fn each_processor_with_series_has_a_labelled_table() {
        for kind in ProcessorKind::with_series() {
            let processors = Processors::new(&with(&[kind.declaration().processor]));
            let registry = Registry::new(registry::Limits::default(), 1);
            let tables = processors.tables(&registry, &Tables::default(), 0);
            let mut labelled = processors.labelled_tables(&tables);
            labelled.retain(|it| it.labels.is_some() && !it.tables.is_empty());
            assert!(!labelled.is_empty(), "{kind:?}");
            assert!(labelled.iter().all(|it| it.kind == kind), "{kind:?}");
        }
    }

    #[test]
    fn labelling_hash_has_the_value_that_saved_states_have() {
        let mut all = with(&[
            Processor::SpanMetrics,
            Processor::ServiceGraphs,
            Processor::HostInfo,
        ]);
        all.processor.span_metrics.calls_dimensions = vec!["http.route".to_owned()];
        all.processor.span_metrics.events.enabled = true;
        all.processor.span_metrics.enable_target_info = true;
        let configs = [with(&[]), with(&[Processor::SpanMetrics]), all];
        let hashes = configs.map(|config| Processors::new(&config).labelling_hash());
        assert_eq!(
            hashes,
            [
                11_492_334_500_525_299_688,
                3_926_365_688_407_729_065,
                6_388_922_829_940_231_127
            ]
        );
    }
}
