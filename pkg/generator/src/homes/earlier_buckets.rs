//! Increments for homes of versions whose default buckets of edges start at 100 ms, such as 88b52431.
//!
//! Such a home rejects a histogram unless it has exactly the same bounds. It ignores unknown fields, so a
//! helper sends its counts in both forms while the cluster has such a version.

use bytes::Bytes;
use overrides::TenantConfig;
use proto::cluster::Increments;
use registry::{Limits, Metric, Registry, Snapshot};
use telemetry::Expected as _;

/// The default bounds of edges in those versions, in seconds. The current default has all of them.
const EARLIER_DEFAULT: [f64; 8] = [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8];

/// The prefix of the metrics of edges.
const EDGE_METRIC_PREFIX: &str = "traces_service_graph_request_";

/// Returns increments that homes of this and of earlier versions add completely.
pub(super) fn for_any_version(config: &TenantConfig, increments: Increments) -> Increments {
    // Buckets that the tenant's settings name are the same in all versions.
    let graphs = &config.service_graphs;
    let differs = graphs.has_default_buckets && graphs.histogram_buckets != EARLIER_DEFAULT;
    if !differs {
        return increments;
    }
    match with_earlier_buckets(&increments.registry) {
        Some(registry) => Increments {
            registry,
            original_registry: increments.registry,
            ..increments
        },
        // The home reports that it cannot read them.
        None => increments,
    }
}

/// Merges the buckets of edges in a snapshot into those of the earlier default.
fn with_earlier_buckets(snapshot: &[u8]) -> Option<Bytes> {
    let snapshot = Snapshot::open(snapshot).ok()?;
    let header = snapshot.header().clone();
    let (increments, _) = Registry::restore(Limits::default(), 1, snapshot, 0).ok()?;
    let bounds = |metric: &Metric| {
        // The counts may be from before a change of the settings.
        let own = metric.kind.bounds()?;
        let is_exact = EARLIER_DEFAULT.iter().all(|bound| own.contains(bound));
        (is_exact && metric.name.starts_with(EDGE_METRIC_PREFIX))
            .then_some(EARLIER_DEFAULT.as_slice())
    };
    let mut converted = Vec::new();
    // Writing to memory cannot fail.
    let saved = increments.with_bounds(bounds).save(&header, &mut converted);
    saved.ok().expected()?;
    Some(converted.into())
}
