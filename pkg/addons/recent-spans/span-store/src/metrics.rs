//! Metrics of the store, all named `span_store_*`.

use model::TenantId;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::MetricsRegistry;

/// The reason why spans were deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DeletionReason {
    /// They are older than the tenant's retention.
    Retention,
    /// The tenant's spans take more disk space than its limit.
    TenantLimit,
    /// All spans take more disk space than the limit of the process.
    ProcessLimit,
    /// The disk is almost full.
    DiskFull,
}

impl DeletionReason {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::TenantLimit => "tenant_limit",
            Self::ProcessLimit => "process_limit",
            Self::DiskFull => "disk_full",
        }
    }
}

impl EncodeLabelValue for DeletionReason {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        self.name().encode(encoder)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTenant {
    tenant: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: DeletionReason,
}

/// Metrics of the store. Clones share the values and are cheap.
#[derive(Clone, Debug, Default)]
pub struct SpanStoreMetrics {
    log_bytes: Family<ByTenant, Gauge>,
    block_bytes: Family<ByTenant, Gauge>,
    blocks: Family<ByTenant, Gauge>,
    blocks_written: Family<ByTenant, Counter>,
    spans_deleted: Family<ByReason, Counter>,
    write_failures: Counter,
}

/// The disk space of a tenant's spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) log_bytes: u64,
    pub(crate) block_bytes: u64,
    pub(crate) blocks: u64,
}

impl Usage {
    pub(crate) fn bytes(self) -> u64 {
        self.log_bytes + self.block_bytes
    }
}

impl SpanStoreMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("span_store");
        let metrics = Self::default();
        registry.register(
            "log_bytes",
            "Disk space of recent spans that are not in a block yet",
            metrics.log_bytes.clone(),
        );
        registry.register(
            "block_bytes",
            "Disk space of the blocks with recent spans",
            metrics.block_bytes.clone(),
        );
        registry.register("blocks", "Blocks with recent spans", metrics.blocks.clone());
        registry.register(
            "blocks_written",
            "Blocks written since the start",
            metrics.blocks_written.clone(),
        );
        registry.register(
            "spans_deleted",
            "Stored spans that were deleted, by reason; all but \"retention\" mean that a limit on disk space was reached",
            metrics.spans_deleted.clone(),
        );
        registry.register(
            "write_failures",
            "Failed attempts to write a block; they are repeated",
            metrics.write_failures.clone(),
        );
        metrics
    }

    pub(crate) fn used(&self, tenant: &TenantId, usage: Usage) {
        let labels = by_tenant(tenant);
        for (family, value) in [
            (&self.log_bytes, usage.log_bytes),
            (&self.block_bytes, usage.block_bytes),
            (&self.blocks, usage.blocks),
        ] {
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            family.get_or_create(&labels).set(value);
        }
    }

    pub(crate) fn block_written(&self, tenant: &TenantId) {
        self.blocks_written.get_or_create(&by_tenant(tenant)).inc();
    }

    pub(crate) fn write_failed(&self) {
        self.write_failures.inc();
    }

    pub(crate) fn deleted(&self, reason: DeletionReason, spans: u64) {
        let reason = ByReason { reason };
        self.spans_deleted.get_or_create(&reason).inc_by(spans);
    }

    /// Removes the metrics of a tenant.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        let labels = by_tenant(tenant);
        self.log_bytes.remove(&labels);
        self.block_bytes.remove(&labels);
        self.blocks.remove(&labels);
        self.blocks_written.remove(&labels);
    }
}

fn by_tenant(tenant: &TenantId) -> ByTenant {
    ByTenant {
        tenant: tenant.to_string(),
    }
}
