//! Chooses between classic and native Prometheus histograms for a tenant's durations.

use registry::{MetricKind, NativeBuckets};
use tenant_config::{HistogramMode, TenantConfig};

/// Returns the kind of a duration metric; `bounds` are the bucket bounds of its classic form.
pub(crate) fn histogram_kind(config: &TenantConfig, bounds: &[f64]) -> MetricKind {
    let registry = &config.registry;
    let bounds = bounds.to_vec();
    let buckets = NativeBuckets::new(
        registry.native_histogram_bucket_factor,
        registry.native_histogram_max_bucket_number,
        registry.native_histogram_min_reset_duration,
    );
    match registry.generate_native_histograms {
        HistogramMode::Classic => MetricKind::ClassicHistogram { bounds },
        HistogramMode::Native => MetricKind::NativeHistogram { buckets },
        HistogramMode::Both => MetricKind::ClassicAndNative { bounds, buckets },
    }
}
