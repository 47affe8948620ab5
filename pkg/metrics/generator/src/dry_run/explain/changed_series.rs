//! Finds out which series a span changes, by comparing the registry before and after it.

use std::collections::BTreeMap;

use model::{
    Exemplar, HistogramSample, LabelSet, LabelSetBuf, Point, SampleSink, Series, TenantId,
    TenantLabels,
};
use overrides::TenantConfig;
use registry::{Family, MetricKind, Registry};
use relabel::apply_relabel_configs;

use super::{ChangedSeries, RelabelledSeries};
use crate::tenant_settings::destinations;

/// The value or number of observations of each series. It grows with each span that the series
/// counts, unless the series is a gauge.
pub(super) type Totals = BTreeMap<ChangedSeries, f64>;

/// Reads all series of a registry.
pub(super) fn totals(
    registry: &Registry,
    now_ms: i64,
    external_labels: &[(String, String)],
    tenant_labels: TenantLabels,
) -> Totals {
    let mut reader = Reader {
        external_labels,
        tenant_labels,
        metric: (String::new(), ""),
        labels: BTreeMap::new(),
        totals: Totals::new(),
    };
    for family in registry.families(now_ms) {
        reader.metric = (family.name.clone(), kind(&family));
        registry.walk(&family, now_ms, false, &mut reader, |_| true);
    }
    reader.totals
}

/// Returns the series that are new or have another total.
pub(super) fn changed(before: &Totals, after: &Totals) -> Vec<ChangedSeries> {
    let changed = |(series, total): &(&ChangedSeries, &f64)| before.get(series) != Some(total);
    let series = after.iter().filter(changed);
    series.map(|(series, _)| series.clone()).collect()
}

/// Adds the result of each destination's `write_relabel_configs` to series.
pub(super) fn relabel(series: &mut [ChangedSeries], tenant: &TenantId, config: &TenantConfig) {
    let destinations: Vec<_> = destinations(tenant, config)
        .endpoints
        .iter()
        .enumerate()
        .filter(|(_, destination)| !destination.write_relabel_configs.is_empty())
        .map(|(place, destination)| {
            let name = match destination.name.is_empty() {
                true => (place + 1).to_string(),
                false => destination.name.clone(),
            };
            (name, destination.write_relabel_configs.clone())
        })
        .collect();
    for series in series {
        let name = match series.kind {
            "histogram" => format!("{}_count", series.metric),
            _ => series.metric.clone(),
        };
        let labels = series.labels.iter();
        let labels = labels.map(|(name, value)| (name.as_str(), value.as_str()));
        let named = std::iter::once(("__name__", name.as_str())).chain(labels);
        series.relabelled = destinations
            .iter()
            // An invalid rule is ignored here, because the process would not start with it.
            .filter_map(|(destination, rules)| {
                let labels = apply_relabel_configs(rules, named.clone()).ok()?;
                Some(RelabelledSeries {
                    destination: destination.clone(),
                    labels: labels.map(|labels| labels.into_iter().collect()),
                })
            })
            .collect();
    }
}

fn kind(family: &Family) -> &'static str {
    match family.kind {
        MetricKind::Counter => "counter",
        MetricKind::Gauge => "gauge",
        MetricKind::ClassicHistogram { .. } => "histogram",
        MetricKind::NativeHistogram { .. } => "native histogram",
        MetricKind::ClassicAndNative { .. } => "histogram and native histogram",
    }
}

struct Reader<'e> {
    external_labels: &'e [(String, String)],
    tenant_labels: TenantLabels,
    metric: (String, &'static str),
    labels: BTreeMap<String, String>,
    totals: Totals,
}

impl Reader<'_> {
    fn add(&mut self, value: f64) {
        let series = ChangedSeries {
            metric: self.metric.0.clone(),
            kind: self.metric.1,
            labels: self.labels.clone(),
            relabelled: Vec::new(),
        };
        *self.totals.entry(series).or_default() += value;
    }
}

impl SampleSink for Reader<'_> {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        // The series' own labels are added last, because they replace external ones.
        self.labels = self.external_labels.iter().cloned().collect();
        let mut protected = LabelSetBuf::new();
        let own = self.tenant_labels.protect(labels, &mut protected).iter();
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
        self.labels.extend(own);
    }

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        if let Some(point) = points.last() {
            self.add(point.value);
        }
    }

    fn histogram(&mut self, _: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        if let Some(sample) = samples.last() {
            self.add(sample.count);
        }
    }
}
