//! Diagnostics for the web pages: the recent [`Activity`] of a tenant's services with their problems, and the
//! [`InspectionReport`] on one service.
//!
//! This crate counts no spans. The generator calls it with a view of a registry, [`TenantSeries`].

mod activity;
pub mod attribute_sample;
mod inspection;

use model::TenantId;
use registry::{Registry, TableId};
use tenant_config::TenantConfig;

pub use self::activity::{
    Activity, ActivityMemory, ActivityReport, Durations, EdgeActivity, EndpointActivity,
    InstanceActivity, MinuteActivity, MixedNames, Namespaces, Requests, ServiceActivity,
    ServiceDetail, SpanMetricNames, SpanTallies, TenantLabel, TraceActivity,
};
pub use self::inspection::overflow_share::Overflow;
pub use self::inspection::report::{InspectionReport, ReasonExample, SpanDiscards};
pub use self::inspection::split_by_service::Split;

/// The series of a tenant, with the settings that produce them.
#[derive(Clone, Copy, Debug)]
pub struct TenantSeries<'a> {
    /// The tenant.
    pub tenant: &'a TenantId,
    /// Its settings, which name the metrics and labels.
    pub config: &'a TenantConfig,
    /// Its series.
    pub registry: &'a Registry,
    /// The table of span metrics, if they are on.
    pub spans: Option<&'a TableId>,
    /// The table of the processor `requests`, if it is on.
    pub requests: Option<&'a TableId>,
    /// The table of service graphs, if they are on.
    pub edges: Option<&'a TableId>,
    /// The table of target info, if it is on.
    pub target_info: Option<&'a TableId>,
    /// Whether the processor `problems` is on.
    pub has_problem_gauge: bool,
}
