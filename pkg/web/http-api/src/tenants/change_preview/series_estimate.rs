//! A ratio estimator for the series after a change.
//!
//! A trial sees only some of a tenant's label sets. The sketches of its two halves give the shares of them that
//! end and start, and these shares are applied to all live label sets.

use std::collections::{BTreeMap, BTreeSet};

use api::overrides::{MetricChange, SeriesEstimate};
use api::tenants::TrialSummary;
use registry::{Counts, FamilySurvey, Limits, Survey};

/// The series of the same spans with the present and with the new settings.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) before: Survey,
    pub(super) after: Survey,
    pub(super) trial: TrialSummary,
    pub(super) growing_labels: BTreeSet<String>,
}

/// The series that a change replaces although their label sets continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replaced {
    Nothing,
    /// Classic histograms become native ones, or the reverse.
    Histograms,
    /// A label of all series changes.
    All,
}

/// A metric in a survey.
#[derive(Clone, Copy, Debug)]
struct Metric<'a> {
    family: &'a FamilySurvey,
    series_per_label_set: u64,
    /// Whether it stands for its family when label sets are counted.
    is_first: bool,
}

/// The label sets of a metric after a change.
#[derive(Clone, Copy, Debug, Default)]
struct LabelSets {
    /// The live ones that continue.
    kept: u64,
    started: u64,
    /// The ones that a limit rejects now, and that the new settings still produce.
    rejected: u64,
}

impl Comparison {
    /// Returns the labels that a metric loses.
    pub(super) fn dropped_labels(&self) -> Vec<String> {
        let after = metrics_of(&self.after);
        let mut dropped = BTreeSet::new();
        for (name, before) in metrics_of(&self.before) {
            if let Some(after) = after.get(name).filter(|after| after.family.label_sets > 0) {
                dropped.extend(labels_only_in(before.family, after.family).cloned());
            }
        }
        dropped.into_iter().collect()
    }
}

/// Returns the estimate, and the number of label sets after the change. Without a comparison, spans count in the
/// same label sets as now.
pub(super) fn estimate(
    live: &Survey,
    comparison: Option<&Comparison>,
    replaced: Replaced,
    limits: Limits,
) -> (SeriesEstimate, u64) {
    let now = metrics_of(live);
    let before = metrics_of(comparison.map_or(live, |comparison| &comparison.before));
    let after = metrics_of(comparison.map_or(live, |comparison| &comparison.after));
    let mut estimate = SeriesEstimate {
        series: live.series(),
        trial: comparison.map(|comparison| comparison.trial),
        growing_labels: comparison
            .iter()
            .flat_map(|it| &it.growing_labels)
            .cloned()
            .collect(),
        lost_labels: comparison
            .map(Comparison::dropped_labels)
            .unwrap_or_default(),
        ..SeriesEstimate::default()
    };
    let (mut label_sets, empty) = (0, FamilySurvey::default());
    // The room that the label sets which stay take under the limits, and those of their series that continue.
    let (mut staying, mut all_continuing) = (Counts::default(), 0);
    let absent = Metric {
        family: &empty,
        series_per_label_set: 0,
        is_first: false,
    };
    for name in now.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let [now, before, after] =
            [&now, &before, &after].map(|metrics| metrics.get(name).copied().unwrap_or(absent));
        let sets = extrapolate(now.family, before.family, after.family, &live.dropped);
        let (width_now, width) = (now.series_per_label_set, after.series_per_label_set);
        let is_replaced =
            replaced == Replaced::All || (replaced == Replaced::Histograms && width != width_now);
        let kept_series = sets.kept * width.min(width_now);
        let continuing = if is_replaced { 0 } else { kept_series };
        staying.series += kept_series;
        staying.entities += if after.is_first { sets.kept } else { 0 };
        all_continuing += continuing;
        let all_sets = sets.kept + sets.started + sets.rejected;
        label_sets += if after.is_first { all_sets } else { 0 };
        estimate.series_after += all_sets * width;
        let ending = (now.family.label_sets * width_now).saturating_sub(continuing);
        let starting = (sets.kept + sets.started) * width - continuing;
        if ending > 0 || starting > 0 {
            estimate.metrics.push(MetricChange {
                name: (*name).to_owned(),
                ending,
                starting,
            });
        }
    }
    let limit = limits.max_active_series;
    estimate.exceeds_limit = limit > 0 && estimate.series_after > limit;
    estimate.ending_at_limit = evicted(all_continuing, staying, limits);
    (estimate, label_sets)
}

/// Returns the label sets of each metric after the change, if no limit applied.
pub(super) fn label_sets_by_metric(
    live: &Survey,
    comparison: Option<&Comparison>,
) -> BTreeMap<String, u64> {
    let (now, empty) = (metrics_of(live), FamilySurvey::default());
    let before = metrics_of(comparison.map_or(live, |comparison| &comparison.before));
    let after = metrics_of(comparison.map_or(live, |comparison| &comparison.after));
    let of_metric = |(name, after): (&str, Metric<'_>)| {
        let [now, before] = [&now, &before].map(|it| it.get(name).map_or(&empty, |it| it.family));
        let sets = extrapolate(now, before, after.family, &live.dropped);
        (name.to_owned(), sets.kept + sets.started + sets.rejected)
    };
    after.into_iter().map(of_metric).collect()
}

/// Returns how many of `series` end, if their label sets take `taken` and the reserve has to stay free.
fn evicted(series: u64, taken: Counts, limits: Limits) -> u64 {
    let beyond = |taken: u64, limit: u64, reserve: u64| match limit {
        0 => 0,
        _ => scale(series, taken.saturating_sub(limit - reserve), taken),
    };
    let reserve = limits.reserve();
    let by_series = beyond(taken.series, limits.max_active_series, reserve.series);
    let by_label_sets = beyond(taken.entities, limits.max_active_entities, reserve.entities);
    by_series.max(by_label_sets)
}

fn extrapolate(
    live: &FamilySurvey,
    before: &FamilySurvey,
    after: &FamilySurvey,
    dropped: &[String],
) -> LabelSets {
    let mut union = before.distinct.clone();
    union.merge(&after.distinct);
    let (seen, either) = (before.distinct.estimate(), union.estimate());
    // Sketches can only be united, so the intersection follows by inclusion and exclusion. Their errors can take it out
    // of its range.
    let common = (seen + after.distinct.estimate())
        .saturating_sub(either)
        .min(seen);
    // A trial only counts the label sets beyond its own limit.
    let new = either.saturating_sub(seen)
        + after
            .rejected
            .saturating_sub(scale(before.rejected, common, seen));
    // The trial has no label set of this family with the present settings, so there is no ratio to apply.
    if seen == 0 {
        return LabelSets {
            kept: live.label_sets,
            started: new,
            rejected: live.rejected,
        };
    }
    let mut started = scale(new, live.label_sets + live.rejected, seen + before.rejected).max(new);
    let kept = scale(live.label_sets, common, seen);
    let [drops_label, adds_label] = [(before, after), (after, before)]
        .map(|(one, other)| labels_only_in(one, other).next().is_some());
    if adds_label && !drops_label && after.label_sets >= before.label_sets {
        // A further label only divides label sets, so a lower number would be an error of the sketches.
        started = started.max(live.label_sets.saturating_sub(kept));
    } else if drops_label && !adds_label {
        // A dropped label is often the reason for the many live label sets, so they are no measure of the new ones.
        started = started.min(live.label_sets_without(dropped)).max(new);
    }
    LabelSets {
        kept,
        started,
        rejected: scale(live.rejected, common, seen),
    }
}

/// Multiplies a number by a fraction, and rounds.
fn scale(number: u64, numerator: u64, denominator: u64) -> u64 {
    number
        .saturating_mul(numerator)
        .saturating_add(denominator / 2)
        / denominator.max(1)
}

fn labels_only_in<'a>(
    one: &'a FamilySurvey,
    other: &'a FamilySurvey,
) -> impl Iterator<Item = &'a String> {
    one.labels
        .keys()
        .filter(|label| !other.labels.contains_key(*label))
}

fn metrics_of(survey: &Survey) -> BTreeMap<&str, Metric<'_>> {
    let mut found = BTreeMap::new();
    for (metrics, family) in &survey.families {
        for (index, metric) in metrics.iter().enumerate() {
            let new = Metric {
                family,
                series_per_label_set: 0,
                is_first: index == 0,
            };
            found
                .entry(metric.name.as_str())
                .or_insert(new)
                .series_per_label_set += metric.series;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use overrides::{LimiterType, TenantConfig};
    use registry::MetricSurvey;

    use super::super::summary::sentences;
    use super::*;

    /// Returns a survey of one metric with numbered label sets.
    fn survey(label_sets: Range<u64>, series: u64) -> Survey {
        let mut family = FamilySurvey::default();
        for number in label_sets {
            family.label_sets += 1;
            family
                .distinct
                .insert_hash((number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        }
        let metric = MetricSurvey {
            name: "calls".to_owned(),
            series,
        };
        Survey {
            families: [(vec![metric], family)].into(),
            ..Survey::default()
        }
    }

    #[test]
    fn applies_the_shares_of_a_trial_to_the_live_series() {
        for (name, after, replaced, want) in [
            (
                "native histograms",
                survey(0..4, 1),
                Replaced::Histograms,
                (40, Some((80, 40))),
            ),
            ("no effect", survey(0..4, 2), Replaced::Nothing, (80, None)),
            (
                "a dimension with three values",
                survey(4..16, 2),
                Replaced::Nothing,
                (240, Some((80, 240))),
            ),
            (
                "a filter",
                survey(0..1, 2),
                Replaced::Nothing,
                (20, Some((60, 0))),
            ),
            (
                "one more bucket",
                survey(0..4, 3),
                Replaced::Nothing,
                (120, Some((0, 40))),
            ),
            (
                "an external label",
                survey(0..4, 2),
                Replaced::All,
                (80, Some((80, 80))),
            ),
            (
                "the processor is off",
                Survey::default(),
                Replaced::Nothing,
                (0, Some((80, 0))),
            ),
        ] {
            let comparison = Comparison {
                before: survey(0..4, 2),
                after,
                trial: TrialSummary::default(),
                growing_labels: BTreeSet::new(),
            };
            let limits = Limits {
                max_active_series: 120,
                ..Limits::default()
            };
            let (got, _) = estimate(&survey(0..40, 2), Some(&comparison), replaced, limits);
            let change = got
                .metrics
                .first()
                .map(|metric| (metric.ending, metric.starting));
            assert_eq!(
                ((got.series_after, change), got.exceeds_limit),
                (want, want.0 > 120),
                "{name}"
            );
        }
    }

    #[test]
    fn says_how_many_series_a_lower_limit_ends() {
        use LimiterType::{Entity, Series};
        let (same, all) = (Replaced::Nothing, Replaced::All);
        for (name, limiter_type, limit, replaced, ending, start) in [
            ("series", Series, 500, same, 3_400, "About 3,400 series end"),
            (
                "label sets",
                Entity,
                50,
                same,
                3_325,
                "About 3,325 series end",
            ),
            (
                "in the reserve",
                Series,
                4_000,
                same,
                200,
                "About 200 series take",
            ),
            ("enough room", Series, 5_000, same, 0, "No series end"),
            ("no limit", Series, 0, same, 0, "No series end"),
            (
                "all end anyway",
                Series,
                500,
                all,
                0,
                "calls: 3,800 series end",
            ),
        ] {
            let (now, mut next) = (TenantConfig::default(), TenantConfig::default());
            next.limiter_type = limiter_type;
            next.max_active_series = limit;
            next.max_active_entities = limit;
            let got = estimate(
                &survey(0..200, 19),
                None,
                replaced,
                generator::limits(&next),
            );
            assert_eq!(got.0.ending_at_limit, ending, "{name}");
            let summary = sentences(&now, &next, &Ok(got), &[]);
            let last = summary.last().unwrap();
            assert!(last.starts_with(start), "{name}: {summary:?}");
            let names_overflow = last.contains("spans then count in overflow series");
            assert_eq!(names_overflow, ending > 0, "{name}: {summary:?}");
        }
    }
}
