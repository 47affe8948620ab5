//! Converts cardinality surveys to responses of the JSON API.

use generator::AddedSeries;
use model::TenantId;
use overrides::Processor;
use registry::{MetricSurvey, Survey, series_of};

use api::tenants::{
    CardinalityResponse, DropLabelsEstimate, DropLabelsFamily, EnableProcessorEstimate,
    FamilyCardinality, LabelCardinality, MetricCardinality, TrialSummary, ValueCardinality,
};

/// Standard error of HyperLogLog with 1,024 registers: 1.04 / sqrt(1024).
const STANDARD_ERROR: f64 = 0.0325;

/// Returns the cardinality of a tenant's series.
pub(super) fn cardinality(tenant: &TenantId, survey: &Survey, limit: usize) -> CardinalityResponse {
    let families = families(survey, limit);
    let all = families.iter().flat_map(|family| &family.metrics);
    let mut metrics: Vec<_> = all.cloned().collect();
    metrics.sort_by(|a, b| b.series.cmp(&a.series).then(a.name.cmp(&b.name)));
    metrics.truncate(limit);
    CardinalityResponse {
        tenant: tenant.to_string(),
        series: survey.series(),
        nodes: survey.nodes,
        label_sets: families.iter().map(|family| family.label_sets).sum(),
        standard_error: STANDARD_ERROR,
        metrics,
        families,
        ..CardinalityResponse::default()
    }
}

/// Returns the metric families, those with the most series first.
fn families(survey: &Survey, limit: usize) -> Vec<FamilyCardinality> {
    let families = survey.families.iter().map(|(metrics, family)| {
        let per_label_set = series_of(metrics);
        let labels = family.labels.iter().map(|(name, label)| {
            let top = label.top.top(limit).into_iter();
            LabelCardinality {
                name: name.clone(),
                values: label.distinct_values(),
                series: label.label_sets * per_label_set,
                top: top
                    .map(|(value, label_sets)| ValueCardinality {
                        value: value.to_owned(),
                        series: label_sets * per_label_set,
                    })
                    .collect(),
                top_error: label.top.error() * per_label_set,
            }
        });
        let mut labels: Vec<_> = labels.collect();
        labels.sort_by(|a, b| b.values.cmp(&a.values).then(a.name.cmp(&b.name)));
        labels.truncate(limit);
        FamilyCardinality {
            metrics: described(metrics, family.label_sets),
            label_sets: family.label_sets,
            series: family.label_sets * per_label_set,
            refused_label_sets: family.rejected,
            labels,
        }
    });
    let mut families: Vec<_> = families.collect();
    families.sort_by_key(|family| std::cmp::Reverse(family.series));
    families
}

fn described(metrics: &[MetricSurvey], label_sets: u64) -> Vec<MetricCardinality> {
    let metrics = metrics.iter().map(|metric| MetricCardinality {
        name: metric.name.clone(),
        series: metric.series * label_sets,
        series_per_label_set: metric.series,
    });
    metrics.collect()
}

/// Estimates the series without the labels that the survey dropped.
pub(super) fn without(survey: &Survey) -> DropLabelsEstimate {
    let dropped = &survey.dropped;
    let mut response = DropLabelsEstimate {
        labels: dropped.clone(),
        unknown_labels: dropped.clone(),
        ..DropLabelsEstimate::default()
    };
    for (metrics, family) in &survey.families {
        let label_sets_without = family.label_sets_without(dropped);
        response.series += family.label_sets * series_of(metrics);
        response.series_without += label_sets_without * series_of(metrics);
        let is_known = |name: &String| family.labels.contains_key(name);
        if dropped.iter().any(is_known) {
            let names = metrics.iter().map(|metric| metric.name.clone());
            response.families.push(DropLabelsFamily {
                metrics: names.collect(),
                label_sets: family.label_sets,
                label_sets_without,
            });
        }
        response.unknown_labels.retain(|name| !is_known(name));
    }
    response
}

/// Returns the series that a processor would add, if that follows from existing series.
pub(super) fn known_family(added: &AddedSeries) -> FamilyCardinality {
    FamilyCardinality {
        metrics: described(&added.metrics, added.label_sets),
        label_sets: added.label_sets,
        series: added.label_sets * series_of(&added.metrics),
        ..FamilyCardinality::default()
    }
}

/// Returns the series that a processor generated during a trial.
pub(super) fn trial_estimate(
    processor: Processor,
    survey: &Survey,
    trial: TrialSummary,
    limit: usize,
) -> EnableProcessorEstimate {
    let mut response = EnableProcessorEstimate {
        processor: processor.to_string(),
        trial: Some(trial),
        families: families(survey, limit),
        ..EnableProcessorEstimate::default()
    };
    for (metrics, family) in &survey.families {
        let label_sets = family.label_sets + family.rejected;
        response.label_sets += label_sets;
        response.series += label_sets * series_of(metrics);
    }
    response
}
