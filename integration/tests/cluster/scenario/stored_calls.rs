//! The raw samples of a tenant's calls in Prometheus, read by the rule of `increase()` without its extrapolation.

use spanmill_integration::Prometheus;
use spanmill_integration::prometheus::Series;

use super::load::STEADY_NAME;

/// A summary of all samples. Times are in seconds since the Unix epoch.
#[derive(Debug, Default)]
pub(super) struct StoredCalls {
    /// The increase of all series. After a fall, the whole new value counts.
    pub(super) increase: u64,
    /// The number of falls to 0.
    pub(super) resets: usize,
    /// Descriptions of the falls to a value above 0.
    pub(super) falls: Vec<String>,
    /// The times of the steady series' samples, without its first zero, which can be a minute older.
    pub(super) sample_times: Vec<f64>,
    /// The times at which that series rose.
    pub(super) rise_times: Vec<f64>,
    /// The times at which any fallback series with that span name rose, unsorted.
    pub(super) fallback_rise_times: Vec<f64>,
}

impl StoredCalls {
    pub(super) async fn query(prometheus: &Prometheus, tenant: &str) -> anyhow::Result<Self> {
        // The offset includes samples of a generator whose clock is ahead.
        let samples = format!("traces_spanmetrics_calls_total{{tenant='{tenant}'}}[1w] offset -1d");
        let mut calls = Self::default();
        for series in prometheus.query(&samples, None).await? {
            calls.add(&series);
        }
        Ok(calls)
    }

    fn add(&mut self, series: &Series) {
        let name = &series.labels["span_name"];
        // Fallback series add to the increase, but must not hide a gap in the ordinary ones. They can begin anew.
        let is_ordinary = !series.labels.contains_key("spanmill_fallback");
        let mut previous = 0;
        for (index, &(time, value)) in series.values.iter().enumerate() {
            let value = value as u64;
            self.increase += value.checked_sub(previous).unwrap_or(value);
            if value < previous && value == 0 {
                self.resets += usize::from(is_ordinary);
            } else if value < previous {
                self.falls
                    .push(format!("{name} from {previous} to {value} at {time}"));
            }
            let rise = (value > previous).then_some(time);
            if name == STEADY_NAME && index > 0 && is_ordinary {
                self.sample_times.push(time);
                self.rise_times.extend(rise);
            } else if name == STEADY_NAME {
                self.fallback_rise_times
                    .extend(rise.filter(|_| !is_ordinary));
            }
            previous = value;
        }
    }
}

/// Returns the sorted `times` that are later than `start`.
pub(super) fn after(times: &[f64], start: f64) -> &[f64] {
    &times[times.partition_point(|time| *time <= start)..]
}

/// Returns the longest distance between neighbors in `times`.
pub(super) fn longest_gap(times: &[f64]) -> f64 {
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.fold(0.0, f64::max)
}
