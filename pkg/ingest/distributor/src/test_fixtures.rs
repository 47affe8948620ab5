//! Test fixtures: a distributor in front of a recording generator, and requests for it.

use std::sync::Arc;

use model::{Push, PushError, PushOutcome, PushSpans};
use overrides::{Overrides, TenantConfig};
use parking_lot::Mutex;
use prost::Message;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use server::authentication::{RequiredAccess, Role};
use server::{Admission, AdmissionDependencies, DeclaredRouter, MemoryBudget, Tenancy};
use telemetry::{MetricsRegistry, encode_metrics, new_metrics_registry};

use crate::config::{RequestTenantSource, TenantSourceConfig};
use crate::{Distributor, DistributorConfig, DistributorMetrics, Limits};

/// A generator that records pushes, and returns the same result for each.
#[derive(Clone)]
pub(crate) struct Recorder(Arc<Mutex<Recorded>>);

struct Recorded {
    pushes: Vec<Push>,
    result: Result<PushOutcome, PushError>,
}

impl Recorder {
    pub(crate) fn pushes(&self) -> Vec<Push> {
        self.0.lock().pushes.clone()
    }

    pub(crate) fn set_result(&self, result: Result<PushOutcome, PushError>) {
        self.0.lock().result = result;
    }
}

impl PushSpans for Recorder {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        let mut recorded = self.0.lock();
        recorded.pushes.push(push);
        recorded.result.clone()
    }
}

/// Makes limits with the same settings for all tenants.
pub(crate) fn limits(config: TenantConfig) -> Limits {
    limits_within(config, MemoryBudget::unlimited())
}

fn limits_within(config: TenantConfig, budget: MemoryBudget) -> Limits {
    let overrides = Overrides::fixed(config);
    Limits::new(overrides, budget, &DistributorConfig::default())
}

/// A distributor that pushes to a recorder.
pub(crate) struct Fixture {
    pub(crate) distributor: Distributor,
    pub(crate) recorder: Recorder,
    pub(crate) admission: Admission,
    registry: MetricsRegistry,
}

impl Fixture {
    pub(crate) fn new(multitenancy_enabled: bool) -> Self {
        Self::with(multitenancy_enabled, TenantConfig::default())
    }

    /// Makes a fixture with the same settings for all tenants.
    pub(crate) fn with(multitenancy_enabled: bool, config: TenantConfig) -> Self {
        Self::with_limits(multitenancy_enabled, limits(config))
    }

    /// Makes a fixture whose requests in flight share the memory of `budget`.
    pub(crate) fn within(budget: MemoryBudget) -> Self {
        Self::with_limits(false, limits_within(TenantConfig::default(), budget))
    }

    fn with_limits(multitenancy_enabled: bool, limits: Limits) -> Self {
        let mut registry = new_metrics_registry();
        let metrics = DistributorMetrics::register(&mut registry);
        let recorder = Recorder(Arc::new(Mutex::new(Recorded {
            pushes: Vec::new(),
            result: Ok(PushOutcome::default()),
        })));
        let tenancy = Tenancy {
            multitenancy_enabled,
        };
        Self {
            distributor: Distributor::new(recorder.clone(), metrics, limits),
            admission: Admission::new(AdmissionDependencies {
                tenancy,
                ..AdmissionDependencies::default()
            }),
            recorder,
            registry,
        }
    }

    /// Puts the admission in front of a receiver.
    pub(crate) fn admitted(&self, routes: DeclaredRouter) -> axum::Router {
        let required = |_: &http::Method, _: &str| RequiredAccess::Tenant(Role::Write);
        self.admission.clone().wrap(routes.into_router(), required)
    }

    /// Returns the value of a metric of the distributor, by its name and labels; 0 if it is
    /// missing.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let text = encode_metrics(&self.registry);
        let prefix = format!("spanmill_distributor_{name} ");
        text.lines()
            .find_map(|line| line.strip_prefix(&prefix))
            .map_or(0, |value| value.parse().unwrap())
    }

    /// Checks that spans received = pushed + rejected, and returns these three.
    pub(crate) fn ledger(&self, tenant: &str) -> (u64, u64, u64) {
        let received = self.metric(&format!("spans_received_total{{tenant=\"{tenant}\"}}"));
        let pushed = self.metric(&format!("spans_pushed_total{{tenant=\"{tenant}\"}}"));
        let prefix =
            format!("spanmill_distributor_spans_refused_total{{tenant=\"{tenant}\",reason=");
        let rejected = encode_metrics(&self.registry)
            .lines()
            .filter(|line| line.starts_with(&prefix))
            .map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap())
            .sum();
        assert_eq!(received, pushed + rejected);
        (received, pushed, rejected)
    }
}

pub(crate) fn span(name: &str) -> Span {
    Span {
        name: name.into(),
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        ..Default::default()
    }
}

pub(crate) fn span_without_trace(name: &str) -> Span {
    Span {
        trace_id: vec![],
        ..span(name)
    }
}

pub(crate) fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            scope_spans: vec![ScopeSpans {
                spans,
                ..Default::default()
            }],
            ..Default::default()
        }],
    }
}

/// Returns settings with which the attribute `team`, or else `ns`, names the tenant.
pub(crate) fn by_attribute() -> TenantSourceConfig {
    TenantSourceConfig {
        from: RequestTenantSource::Attribute,
        attributes: vec!["team".into(), "ns".into()],
        ..TenantSourceConfig::default()
    }
}

pub(crate) fn resource_with(
    attributes: Vec<(&str, any_value::Value)>,
    spans: usize,
) -> ResourceSpans {
    let attribute = |(key, value): (&str, _)| KeyValue {
        key: key.into(),
        value: Some(AnyValue { value: Some(value) }),
        ..Default::default()
    };
    ResourceSpans {
        resource: Some(Resource {
            attributes: attributes.into_iter().map(attribute).collect(),
            ..Default::default()
        }),
        ..request(vec![span("s"); spans]).resource_spans.remove(0)
    }
}

/// Returns the names of the spans of each push.
pub(crate) fn names(pushes: &[Push]) -> Vec<Vec<String>> {
    pushes
        .iter()
        .map(|push| {
            let request = ExportTraceServiceRequest::decode(push.request.clone()).unwrap();
            request
                .resource_spans
                .into_iter()
                .flat_map(|resource| resource.scope_spans)
                .flat_map(|scope| scope.spans)
                .map(|span| span.name)
                .collect()
        })
        .collect()
}
