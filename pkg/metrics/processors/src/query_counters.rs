//! Query metrics: counters that TraceQL queries over a tenant's recent spans increase.
//! The caller runs the queries.

use std::sync::Arc;

use query_syntax::Value;
use registry::{InvalidLabels, KeyHasher, Metric, MetricKind, Registry, Schema, TableId, Update};
use telemetry::Expected as _;
use tenant_config::{CounterQuery, Processor, TenantConfig};

use crate::labels::{LabelLimits, LabelWriter};

/// A counter and its query.
#[derive(Debug)]
pub struct QueryCounter {
    /// The name of the metric.
    pub name: String,
    /// The query whose results it counts.
    pub query: CounterQuery,
    table: TableId,
}

/// The counters of a tenant.
#[derive(Debug, Default)]
pub struct QueryCounters {
    /// One counter for each configured query.
    pub counters: Vec<QueryCounter>,
}

/// The result of a query for one series and one period.
#[derive(Debug)]
pub struct Increase {
    /// The attributes in `by`, as written in the query, with their values.
    pub labels: Vec<(Arc<str>, Value)>,
    /// The amount that is added to the counter.
    pub value: f64,
}

impl QueryCounters {
    /// Creates the counters of the settings. A counter that existed `before` keeps its series.
    pub fn new(
        config: &TenantConfig,
        registry: &Registry,
        before: Option<&Self>,
        now_ms: i64,
    ) -> Self {
        let has_spans = config.processors.contains(Processor::LocalBlocks);
        let queries = config.processor.queries.iter().filter(|_| has_spans);
        let before = before.map_or(&[][..], |before| &before.counters);
        let mut counters = Vec::new();
        for setting in queries {
            // Invalid settings are rejected before they get here.
            let Some(query) = setting.parse().ok().expected() else {
                continue;
            };
            let known = before.iter().find(|known| known.name == setting.name);
            counters.push(QueryCounter {
                name: setting.name.clone(),
                query,
                table: match known {
                    Some(known) => known.table.clone(),
                    None => registry.resume_table(schema(&setting.name), now_ms),
                },
            });
        }
        let is_obsolete = |known: &&QueryCounter| counters.iter().all(|it| it.name != known.name);
        for obsolete in before.iter().filter(is_obsolete) {
            registry.retire_table(&obsolete.table);
        }
        Self { counters }
    }
}

impl QueryCounter {
    /// Adds the result of the query for one period.
    pub fn add(&self, series: &[Increase], limits: LabelLimits, registry: &Registry, now_ms: i64) {
        let hasher = KeyHasher::new();
        let mut updates = Vec::with_capacity(series.len());
        let mut sources = Vec::with_capacity(series.len());
        for series in series {
            // A sum of negative values would decrease the counter.
            let value = series.value;
            if !(value >= 0.0 && value.is_finite()) {
                continue;
            }
            let labels = self.labels(series);
            let mut update = Update::info(hasher.key(format!("{labels:?}").as_bytes()));
            update.values[0] = value;
            updates.push(update);
            sources.push(labels);
        }
        registry.apply(&self.table, &updates, now_ms, |index, labels| {
            let mut writer = LabelWriter::new(labels, limits);
            for (name, value) in sources.get(index).expected().ok_or(InvalidLabels)? {
                writer.text(name, value);
            }
            Ok(())
        });
    }

    /// Returns the labels of a series: names from the settings, values as text.
    fn labels<'a>(&'a self, series: &Increase) -> Vec<(&'a str, String)> {
        let missing = Value::String("nil".into());
        if let [(_, only)] = series.labels.as_slice()
            && *only == missing
        {
            // TraceQL marks series without any value like this.
            return Vec::new();
        }
        let labels = series.labels.iter().filter_map(|(attribute, value)| {
            let known = &self.query.labels;
            let known = known.iter().find(|known| *known.attribute == **attribute)?;
            Some((known.name.as_str(), text(value)))
        });
        labels.collect()
    }
}

fn schema(name: &str) -> Schema {
    Schema::new([Metric {
        name: name.to_owned(),
        help: "Result of a TraceQL query over spans",
        unit: "",
        kind: MetricKind::Counter,
        sparse: false,
    }])
}

/// Returns a value as the text of a label.
fn text(value: &Value) -> String {
    match value {
        Value::Nil | Value::Array(_) => String::new(),
        Value::String(text) => text.to_string(),
        Value::Int(number) | Value::Duration(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Status(status) => status.as_str().to_owned(),
        Value::Kind(kind) => kind.as_str().to_owned(),
    }
}
