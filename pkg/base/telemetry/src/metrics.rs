//! A registry for spanmill's own metrics, and their OpenMetrics text.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use crate::metric_aliases::{AliasSamples, MetricAlias};

/// The media type of [`encode_metrics`].
pub const METRICS_CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A registry of metrics with a common name prefix.
#[derive(Debug)]
pub struct MetricsRegistry {
    /// The prefix of all names.
    prefix: String,
    /// One for each metric, because only a whole `Registry` can be encoded.
    metrics: Vec<Arc<Registry>>,
    described: Vec<MetricDescription>,
    below: Vec<MetricsRegistry>,
}

/// The description of a metric. It exists also while the metric has no value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricDescription {
    /// The name of its samples; for a histogram without their suffixes.
    pub name: String,
    /// `counter`, `gauge`, `histogram` or `info`.
    pub kind: &'static str,
    /// The help text, without a full stop.
    pub help: String,
}

/// OpenMetrics 1.0 text that is written in pieces, so that the text of all tenants is never in memory at once. The last
/// line is `# EOF`. No lock is held between two pieces, so a slow reader delays nothing else.
#[derive(Debug)]
pub struct MetricsText {
    metrics: std::vec::IntoIter<Arc<Registry>>,
    aliases: std::slice::Iter<'static, MetricAlias>,
    samples: AliasSamples,
    /// The metrics at the end; `None` after the last piece.
    further: Option<Registry>,
}

impl MetricsRegistry {
    fn with_prefix(prefix: String) -> Self {
        Self {
            metrics: Vec::new(),
            prefix,
            described: Vec::new(),
            below: Vec::new(),
        }
    }

    /// Creates, registers and returns a counter, a gauge, or a family of them.
    ///
    /// `name` has neither the prefix nor `_total`; `help` has no full stop. Metrics are exported in
    /// the order in which they were added.
    pub fn add<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        let metric = M::default();
        self.register(name, help, metric.clone());
        metric
    }

    /// Creates, registers and returns a family of histograms, as [`add`](Self::add) does.
    pub fn add_histograms<Labels>(
        &mut self,
        name: &str,
        help: &str,
        new_histogram: fn() -> Histogram,
    ) -> Family<Labels, Histogram>
    where
        Labels: EncodeLabelSet + Clone + Debug + Eq + Hash + Send + Sync + 'static,
    {
        let family = Family::new_with_constructor(new_histogram);
        self.register(name, help, family.clone());
        family
    }

    /// Registers an existing metric. `name` and `help` are as for [`add`](Self::add).
    pub fn register(
        &mut self,
        name: impl Into<String>,
        help: impl Into<String>,
        metric: impl Metric,
    ) {
        let (name, help) = (name.into(), help.into());
        let (kind, suffix) = match metric.metric_type() {
            MetricType::Counter => ("counter", "_total"),
            MetricType::Gauge => ("gauge", ""),
            MetricType::Histogram => ("histogram", ""),
            MetricType::Info => ("info", "_info"),
            MetricType::Unknown => ("unknown", ""),
        };
        self.described.push(MetricDescription {
            name: format!("{}_{name}{suffix}", self.prefix),
            kind,
            help: help.clone(),
        });
        let mut registry = Registry::with_prefix(self.prefix.clone());
        registry.register(name, help, metric);
        self.metrics.push(Arc::new(registry));
    }

    /// Adds a registry whose names have a further word in their prefix.
    pub fn sub_registry_with_prefix(&mut self, prefix: impl AsRef<str>) -> &mut Self {
        let prefix = format!("{}_{}", self.prefix, prefix.as_ref());
        self.below.push_mut(Self::with_prefix(prefix))
    }

    /// Returns the descriptions of all metrics, in the order in which they were added.
    pub fn describe(&self) -> Vec<MetricDescription> {
        let below = self.below.iter().flat_map(Self::describe);
        self.described.iter().cloned().chain(below).collect()
    }

    fn all(&self) -> Vec<Arc<Registry>> {
        let below = self.below.iter().flat_map(Self::all);
        self.metrics.iter().cloned().chain(below).collect()
    }
}

impl MetricsText {
    /// Returns the text of a registry's metrics, then of their `aliases`, then of `further` metrics.
    pub fn new(
        registry: &MetricsRegistry,
        aliases: &'static [MetricAlias],
        further: Registry,
    ) -> Self {
        Self {
            metrics: registry.all().into_iter(),
            aliases: aliases.iter(),
            samples: AliasSamples::new(aliases),
            further: Some(further),
        }
    }

    /// Returns whether all pieces were read.
    pub fn is_finished(&self) -> bool {
        self.further.is_none()
    }

    /// Returns the next whole metrics: at least `bytes` of them, unless the text ends.
    pub fn next_piece(&mut self, bytes: usize) -> String {
        let mut text = String::new();
        while text.len() < bytes && !self.is_finished() {
            // Fails only if the encoder of a metric does. Then `# EOF` is missing, and scrapers reject the
            // whole text instead of using a part of it.
            if let Err(error) = self.write_next(&mut text) {
                tracing::error!(%error, "cannot encode own metrics");
                self.further = None;
            }
        }
        text
    }

    fn write_next(&mut self, text: &mut String) -> std::fmt::Result {
        if let Some(metric) = self.metrics.next() {
            let start = text.len();
            encode_registry(text, &metric)?;
            self.samples.read(text.get(start..).unwrap_or_default());
        } else if let Some(alias) = self.aliases.next() {
            alias.write(&self.samples, text);
        } else if let Some(further) = self.further.take() {
            encode_registry(text, &further)?;
            encode_eof(text)?;
        }
        Ok(())
    }
}

/// Creates an empty registry whose metrics are named `spanmill_*`.
///
/// Each component uses `sub_registry_with_prefix("<component>")`.
pub fn new_metrics_registry() -> MetricsRegistry {
    MetricsRegistry::with_prefix("spanmill".to_owned())
}

/// Converts a count or size to the value of a gauge. Saturates at `i64::MAX`.
pub fn gauge_value(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}

/// Returns all metrics as OpenMetrics 1.0 text. The last line is `# EOF`.
pub fn encode_metrics(registry: &MetricsRegistry) -> String {
    MetricsText::new(registry, &[], Registry::default()).next_piece(usize::MAX)
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;
    use prometheus_client::metrics::info::Info;

    use super::*;

    #[test]
    fn metrics_bear_the_prefix_and_end_with_eof() {
        let mut registry = new_metrics_registry();
        let pushes = Counter::<u64>::default();
        registry.sub_registry_with_prefix("distributor").register(
            "pushes",
            "Pushes that came in",
            pushes.clone(),
        );
        pushes.inc();
        assert_eq!(
            encode_metrics(&registry),
            "# HELP spanmill_distributor_pushes Pushes that came in.\n\
             # TYPE spanmill_distributor_pushes counter\n\
             spanmill_distributor_pushes_total 1\n\
             # EOF\n"
        );
    }

    #[test]
    fn added_metrics_are_exported_in_order_with_their_values() {
        let mut registry = new_metrics_registry();
        let limit: Gauge = registry.add("limit", "The limit");
        let waits = registry.add_histograms("wait_seconds", "Waits", || Histogram::new([2.0]));
        limit.set(gauge_value(u64::MAX));
        waits.get_or_create(&[("queue", "a")]).observe(1.5);
        let text = encode_metrics(&registry);
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            [
                "spanmill_limit 9223372036854775807",
                r#"spanmill_wait_seconds_sum{queue="a"} 1.5"#,
                r#"spanmill_wait_seconds_count{queue="a"} 1"#,
                r#"spanmill_wait_seconds_bucket{le="2.0",queue="a"} 1"#,
                r#"spanmill_wait_seconds_bucket{le="+Inf",queue="a"} 1"#,
            ]
        );
    }

    #[test]
    fn metrics_are_described_by_the_names_of_their_samples_also_without_a_value() {
        let mut registry = new_metrics_registry();
        registry.register("build", "Which build", Info::new([("a", "b")]));
        let generator = registry.sub_registry_with_prefix("generator");
        let of_registry = generator.sub_registry_with_prefix("registry");
        let series = Family::<[(&str, &str); 1], Gauge>::default();
        of_registry.register("series", "Series there are", series);
        generator.register("spans", "Spans that came", Counter::<u64>::default());
        let described: Vec<_> = registry
            .describe()
            .into_iter()
            .map(|metric| format!("{} {} {}", metric.name, metric.kind, metric.help))
            .collect();
        assert_eq!(
            described,
            [
                "spanmill_build_info info Which build",
                "spanmill_generator_spans_total counter Spans that came",
                "spanmill_generator_registry_series gauge Series there are",
            ]
        );
        assert!(!encode_metrics(&registry).contains("series"));
    }
}
