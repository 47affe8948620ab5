//! The samples of fallback series. The simulation of homes tests when they begin and end.

use model::{
    Clock, ClusterSeed, Exemplar, HistogramSample, LabelSet, Point, Push, SampleSink, TenantId,
};
use overrides::{Overrides, Processor, Processors, TenantConfig};
use proto::otlp::trace::Span;

use super::*;
use crate::collection::HeldSamples;
use crate::tenants::instance::tests::{dependencies, request_of};
use crate::tenants::outlet::Outlet;

const SECOND: u64 = 1_000_000_000;

/// Records a line for each series: its name, external labels and values.
#[derive(Clone, Debug, Default)]
struct Recorder {
    lines: Arc<Mutex<Vec<String>>>,
    labels: String,
}

struct Fixture {
    tenants: Tenants,
    instance: Arc<Instance>,
    recorder: Recorder,
}

impl Outlet for Recorder {
    fn append(&self, _: &TenantId, _: &Instance, samples: &HeldSamples) {
        let labels = samples
            .external_labels
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        samples.replay(&mut Self {
            labels: Vec::from_iter(labels).join(","),
            ..self.clone()
        });
    }

    fn is_delivered(&self, _: &TenantId, _: &Instance) -> bool {
        true
    }

    fn newest_ms(&self, _: &TenantId, _: &Instance) -> Option<i64> {
        None
    }
}

impl SampleSink for Recorder {
    fn label_set(&mut self, _: LabelSet<'_>) {}

    fn series(&mut self, series: model::Series<'_>, points: &[Point], _: Option<Exemplar>) {
        let values = Vec::from_iter(points.iter().map(|it| it.value));
        self.lines
            .lock()
            .push(format!("{}{{{}}} {values:?}", series.name, self.labels));
    }

    fn histogram(&mut self, _: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {}
}

fn config() -> TenantConfig {
    let endpoint = serde_json::json!({"url": "http://destination.invalid"});
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetricsCount]),
        remote_write: [serde_json::from_value(endpoint).unwrap()].into(),
        ..TenantConfig::default()
    };
    config.registry.inject_tenant_id_as = "tenant".to_owned();
    config
}

impl Fixture {
    fn begin(config: TenantConfig) -> Self {
        let (clock, recorder) = (Clock::manual(1_700_000_000 * SECOND), Recorder::default());
        let seed = Some(ClusterSeed::from_text("cluster"));
        let tenants = Tenants::new(
            dependencies(config, &clock),
            seed,
            Box::new(recorder.clone()),
        );
        let tenant = TenantId::parse("acme").unwrap();
        tenants.with_instance(&tenant, |_| ()).unwrap();
        let instance = tenants.get(&tenant).unwrap();
        instance.fallback().begin(&tenants, "g-1".into());
        Self {
            tenants,
            instance,
            recorder,
        }
    }

    /// Pushes a client span, and returns the samples of the next collection.
    fn push_and_collect(&self) -> Vec<String> {
        let (instance, now) = (&self.instance, self.instance.clock.unix_nanos());
        let peer = proto::otlp::common::KeyValue {
            key: "peer.service".to_owned(),
            value: Some(proto::otlp::common::AnyValue {
                value: Some(proto::otlp::common::any_value::Value::StringValue(
                    "bank".to_owned(),
                )),
            }),
            ..Default::default()
        };
        let span = Span {
            trace_id: u128::from(now).to_be_bytes().into(),
            span_id: vec![1; 8],
            kind: 3,
            attributes: vec![peer],
            start_time_unix_nano: now - 1,
            end_time_unix_nano: now,
            ..Span::default()
        };
        let push = Push {
            tenant: instance.aggregator().identity.tenant.clone(),
            request: request_of("shop", vec![span]),
            skip_metrics: false,
        };
        instance.push(&push).unwrap();
        instance.clock.set(now + 15 * SECOND);
        instance.collect(CollectionKind::Periodic);
        assert_eq!(instance.fallback().collect(&self.tenants, false), 0);
        std::mem::take(&mut self.recorder.lines.lock())
    }
}

#[test]
fn series_start_at_zero_and_follow_new_external_labels() {
    let fixture = Fixture::begin(config());
    let line = |label, values| format!("traces_spanmetrics_calls_total{{{label}}} {values}");
    let (first, second) = (
        "spanmill_fallback=g-1,tenant=acme",
        "org=acme,spanmill_fallback=g-1",
    );
    assert_eq!(fixture.push_and_collect(), [line(first, "[0.0, 1.0]")]);
    assert_eq!(fixture.push_and_collect(), [line(first, "[2.0]")]);

    let mut next = config();
    next.registry.inject_tenant_id_as = "org".to_owned();
    fixture.instance.update(&Overrides::fixed(next));
    let want = [
        line(first, "[2.0]"),
        line(first, "[NaN]"),
        line(second, "[0.0, 1.0]"),
    ];
    assert_eq!(fixture.push_and_collect(), want);
}

#[test]
fn gauges_are_left_out() {
    let fixture = Fixture::begin(TenantConfig {
        processors: Processors::from_iter([
            Processor::SpanMetricsCount,
            Processor::ServiceGraphsConnectionInfo,
        ]),
        ..config()
    });
    let lines = Vec::from_iter((0..4).flat_map(|_| fixture.push_and_collect()));
    let series = fixture.instance.fallback.series.lock();
    let aggregator = &series.as_ref().unwrap().aggregator;
    assert_eq!(
        aggregator
            .registry
            .label_sets(aggregator.tables.connections.as_ref().unwrap()),
        1
    );
    assert!(
        lines.len() >= 4 && lines.iter().all(|it| !it.contains("_info")),
        "{lines:?}"
    );
}

#[test]
fn samples_follow_the_sample_interval() {
    let fixture = Fixture::begin(TenantConfig {
        min_sample_interval: Duration::from_secs(60),
        ..config()
    });
    let samples = [(); 9].map(|()| fixture.push_and_collect().len());
    assert_eq!(samples, [1, 0, 0, 0, 1, 0, 0, 0, 1]);
}

#[test]
fn counts_without_a_sample_are_left_for_the_home_unless_the_generator_stops() {
    let deferred = TenantConfig {
        min_sample_interval: Duration::from_secs(60),
        ..config()
    };
    let skipped = TenantConfig {
        max_billed_samples_per_minute: 1,
        ..config()
    };
    for (name, config) in [("deferred", deferred), ("skipped", skipped)] {
        for stops in [false, true] {
            let fixture = Fixture::begin(config.clone());
            // Each collection before the first one without samples has written its span.
            let written = (0..100).position(|_| fixture.push_and_collect().is_empty());
            let (written, instance) = (written.unwrap(), &fixture.instance);
            if stops {
                instance.fallback().collect(&fixture.tenants, true);
            }
            instance.fallback().end(&fixture.tenants);
            let (lines, last) = (fixture.recorder.lines.lock(), written + usize::from(stops));
            assert!(
                lines[0].contains(&format!(" [{last}.0")),
                "{name}: {lines:?}"
            );
            let left = instance.role().take_increments().map(|(_, spans)| spans);
            assert_eq!(left, (!stops).then_some(1), "{name}");
        }
    }
}
