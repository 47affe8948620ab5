//! Measures which share of a service's counts went to overflow series.

use std::collections::HashMap;

use registry::{Baseline, Registry, TableId};

use crate::TenantSeries;

/// How long a measurement is used before the tenant's series are read again, in milliseconds.
const FRESH_MS: i64 = 5_000;

/// The shares of counts in overflow series, from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub struct Overflow {
    checked_ms: i64,
    /// The share of spans.
    pub span_metrics: f64,
    /// The share of requests.
    pub requests: f64,
    /// The share of edges.
    pub service_graphs: f64,
}

impl Overflow {
    /// Returns whether to measure again. The last measurement is after the end of the inspection.
    pub fn is_due(&self, now_ms: i64, ends_ms: i64) -> bool {
        self.checked_ms <= ends_ms && now_ms.saturating_sub(self.checked_ms) >= FRESH_MS
    }

    /// Compares the series of an inspection with those of its tenant.
    pub fn measure(tenant: TenantSeries<'_>, inspection: TenantSeries<'_>, now_ms: i64) -> Self {
        let registry = tenant.registry;
        let is_limited = registry.stats().updates_overflowed > 0
            || registry.label_stats().iter().any(|of| of.limited > 0);
        let share = |of_tenant: Option<&TableId>, own: Option<&TableId>| match (of_tenant, own) {
            (Some(of_tenant), Some(own)) if is_limited => {
                overflowed((registry, of_tenant), (inspection.registry, own), now_ms)
            }
            _ => 0.0,
        };
        Self {
            checked_ms: now_ms,
            span_metrics: share(tenant.spans, inspection.spans),
            requests: share(tenant.requests, inspection.requests),
            service_graphs: share(tenant.edges, inspection.edges),
        }
    }
}

/// Returns the share of the inspection's counts whose label sets the tenant does not have.
fn overflowed(
    (tenant, tenant_table): (&Registry, &TableId),
    (inspection, own_table): (&Registry, &TableId),
    now_ms: i64,
) -> f64 {
    let mut counts: HashMap<Vec<u8>, f64> = HashMap::new();
    let mut total = 0.0;
    inspection.increases(own_table, &Baseline::default(), now_ms, |row| {
        if !row.is_overflow {
            total += row.count(0);
            counts.insert(row.labels.as_bytes().to_vec(), row.count(0));
        }
    });
    if total <= 0.0 {
        return 0.0;
    }
    tenant.increases(tenant_table, &Baseline::default(), now_ms, |row| {
        counts.remove(row.labels.as_bytes());
    });
    counts.values().sum::<f64>() / total
}
