//! The buckets and quantiles of classic and native histograms.

use std::collections::BTreeMap;

use super::discovery::Metric;
use super::prometheus_api::{Labels, Server};
use super::window::Window;

/// Observations in buckets.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Distribution {
    /// The lower bound, upper bound and count of each bucket, in ascending order.
    buckets: Vec<(f64, f64, f64)>,
}

impl Distribution {
    /// Returns the distribution in the window for each value of the labels `by`. The server adds
    /// up the buckets, because they are most of all series.
    pub(super) async fn read(
        server: &Server,
        metric: &Metric,
        by: &[&str],
        window: &Window,
    ) -> anyhow::Result<BTreeMap<Labels, Self>> {
        let suffix = if metric.is_classic { "_bucket" } else { "" };
        let series = server.selector.metric(&format!("{}{suffix}", metric.name));
        let by = [by, &["le"]].concat().join(",");
        let query = format!("sum by ({by}) (increase({series}[{}s]))", window.length());
        let mut distributions = BTreeMap::new();
        let mut classic = BTreeMap::<Labels, Vec<_>>::new();
        for mut series in server.query(&query, window.end).await? {
            let bound = series.metric.remove("le").and_then(|le| le.parse().ok());
            if let (Some(bound), Some((_, count))) = (bound, series.value) {
                classic
                    .entry(series.metric)
                    .or_default()
                    .push((bound, count.0));
            } else if let Some((_, histogram)) = series.histogram {
                let buckets = histogram.buckets.iter();
                let buckets = buckets.map(|(_, lower, upper, count)| (lower.0, upper.0, count.0));
                let buckets = buckets.collect();
                distributions.insert(series.metric, Self { buckets });
            }
        }
        let classic = classic.into_iter();
        distributions.extend(classic.map(|(labels, counts)| (labels, Self::cumulative(counts))));
        Ok(distributions)
    }

    /// Converts the upper bounds and cumulative counts of a classic histogram.
    pub(crate) fn cumulative(mut counts: Vec<(f64, f64)>) -> Self {
        counts.sort_by(|a, b| a.0.total_cmp(&b.0));
        // A bound repeats for several series, and if writers spell it differently: 1 and 1.0.
        counts.dedup_by(|next, kept| {
            let is_same = next.0 == kept.0;
            kept.1 += if is_same { next.1 } else { 0.0 };
            is_same
        });
        let (mut lower, mut below) = (0.0, 0.0_f64);
        let buckets = counts.into_iter().map(|(upper, count)| {
            let bucket = (lower, upper, (count - below).max(0.0));
            (lower, below) = (upper, below.max(count));
            bucket
        });
        Self {
            buckets: buckets.collect(),
        }
    }

    /// Returns the upper bound of the lowest bucket.
    pub(crate) fn lowest_bound(&self) -> Option<f64> {
        self.buckets.first().map(|(_, upper, _)| *upper)
    }

    pub(crate) fn count(&self) -> f64 {
        self.buckets.iter().map(|(_, _, count)| count).sum()
    }

    /// Estimates a quantile by linear interpolation, as `histogram_quantile` does for classic
    /// histograms: <https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile>.
    /// Returns NaN without observations.
    pub(crate) fn quantile(&self, quantile: f64) -> f64 {
        let mut rank = quantile.clamp(0.0, 1.0) * self.count();
        let mut value = f64::NAN;
        for &(lower, upper, count) in self.buckets.iter().filter(|bucket| bucket.2 > 0.0) {
            value = match upper.is_finite() {
                true => lower + (upper - lower) * (rank / count).min(1.0),
                false => lower,
            };
            rank -= count;
            if rank <= 0.0 {
                break;
            }
        }
        value
    }

    /// Returns whether a quantile is in the bucket `+Inf`. Then its estimate is only a lower bound.
    pub(crate) fn is_above_highest_bound(&self, quantile: f64) -> bool {
        let finite = self.buckets.iter().filter(|bucket| bucket.1.is_finite());
        finite.map(|bucket| bucket.2).sum::<f64>() < quantile * self.count()
    }
}

/// Returns the finite upper bounds of a classic histogram in the window, in ascending order.
pub(super) async fn bounds(
    server: &Server,
    metric: &Metric,
    window: &Window,
) -> anyhow::Result<Vec<f64>> {
    let series = server.selector.metric(&format!("{}_bucket", metric.name));
    let query = format!(
        "count by (le) (count_over_time({series}[{}s]))",
        window.length()
    );
    let result = server.query(&query, window.end).await?;
    let mut bounds: Vec<f64> = result
        .iter()
        .filter_map(|series| series.metric.get("le")?.parse().ok())
        .filter(|bound: &f64| bound.is_finite())
        .collect();
    bounds.sort_by(f64::total_cmp);
    bounds.dedup();
    Ok(bounds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_within_their_bucket() {
        let counts = vec![
            (f64::INFINITY, 100.0),
            (4.0, 50.0),
            (4.0, 30.0),
            (2.0, 40.0),
        ];
        let distribution = Distribution::cumulative(counts);
        let quantiles = [0.2, 0.6, 0.99].map(|quantile| distribution.quantile(quantile));
        assert_eq!(quantiles, [1.0, 3.0, 4.0]);
        assert!(Distribution::default().quantile(0.5).is_nan());
    }
}
