//! Chooses between classic and native Prometheus histograms for a tenant's durations.

use registry::{MetricKind, NativeBuckets};
use tenant_config::{HistogramMode, TenantConfig};

/// Returns the kind of a duration metric; `bounds` are the bucket bounds of its classic form.
pub(crate) fn histogram_kind(config: &TenantConfig, bounds: &[f64]) -> MetricKind {
    let bounds = bounds.to_vec();
    let buckets = NativeBuckets::new(
        config.native_histogram_bucket_factor,
        config.native_histogram_max_bucket_number,
        config.native_histogram_min_reset_duration,
    );
    match config.generate_native_histograms {
        HistogramMode::Classic => MetricKind::ClassicHistogram { bounds },
        HistogramMode::Native => MetricKind::NativeHistogram { buckets },
        HistogramMode::Both => MetricKind::ClassicAndNative { bounds, buckets },
    }
}
