//! Per-tenant status for the web pages: series, limits, rates and discarded spans.

use model::TenantId;
use registry::{LabelStats, Limits, RegistryStats, Survey};

use crate::Generator;
use crate::receive_rate::Rate;

/// The status of one tenant.
#[derive(Clone, Debug)]
pub struct TenantOverview {
    /// Whether another generator is the tenant's home. Then this one has no series of it.
    pub is_helper: bool,
    /// Active series and label sets, their demand without limits, and totals.
    pub registry: RegistryStats,
    /// The limits in force. 0 is no limit.
    pub limits: Limits,
    /// The effect of the limit on label values, by label. Empty without that limit.
    pub labels: Vec<LabelStats>,
    /// Spans received since the instance started.
    pub spans: u64,
    /// Bytes of pushes received since the instance started.
    pub bytes: u64,
    /// The current receive rate.
    pub rate: Rate,
    /// Spans counted in overflow series since the instance started.
    pub spans_overflowed: u64,
    /// Spans that wait for their counterpart in the service graph.
    pub waiting_spans: u64,
    /// Discarded spans since the instance started, by reason. Reasons without spans are left out.
    pub discards: Vec<Discards>,
    /// The end of the last collection, in milliseconds since the Unix epoch.
    pub collected_ms: Option<i64>,
}

/// The number of spans discarded for one reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Discards {
    /// The processor that discarded them, or `all` if they reached no processor.
    pub stage: &'static str,
    /// The reason, as in the metric `spans_discarded`.
    pub reason: &'static str,
    /// The number of spans.
    pub spans: u64,
}

/// The numbers by which the web pages sort tenants.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TenantLoad {
    /// Series that count against the limit.
    pub active_series: u64,
    /// Spans that wait for the other half of their edge.
    pub waiting_spans: u64,
    /// The current receive rate in spans per second.
    pub spans_per_second: f64,
    /// Spans that reached no processor, since the instance started.
    pub discarded: u64,
}

impl Generator {
    /// Returns the status of a tenant, or `None` if it has no instance.
    pub fn overview(&self, tenant: &TenantId) -> Option<TenantOverview> {
        Some(self.instance(tenant)?.overview())
    }

    /// Returns the load of all tenants that have an instance, sorted by name.
    pub fn tenant_loads(&self) -> Vec<(TenantId, TenantLoad)> {
        let instances = self.instances().into_iter();
        instances
            .map(|(tenant, instance)| (tenant, instance.load()))
            .collect()
    }

    /// Returns a survey of a tenant's series, which also estimates the number of label sets without
    /// the labels `dropped`. Returns `None` if this generator has no series of the tenant.
    ///
    /// Takes about 3 µs for each label set. Pushes do not wait.
    pub fn survey(&self, tenant: &TenantId, dropped: &[String]) -> Option<Survey> {
        Some(self.instance(tenant)?.series()?.survey(dropped))
    }
}
