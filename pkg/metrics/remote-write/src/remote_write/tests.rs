use std::collections::VecDeque;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use model::{Exemplar, HistogramSample, LabelSetBuf, Point, SampleSink as _, Series};
use parking_lot::Mutex;
use prost::Message as _;
use proto::remote_write as pb;
use serde_json::json;

use super::*;
use std::collections::BTreeMap;

use http::HeaderMap;
use settings::Secret;

use crate::config::EndpointConfig;
use crate::encode::test_transcode::to_v1;
use crate::sender::destination::endpoint_names;
use crate::spool::{Fsync, SpoolConfig};

mod bounds;
mod destinations;
mod down;
mod failures;
mod handover;
mod inspect;
mod leftovers;
mod otlp;
mod partial;
mod rejections;
mod requests;
mod restarts;
mod shards;
mod sizes;
mod versions;

/// A destination that sends the given responses first, then those of its rule, and otherwise 204.
/// Keeps the requests.
#[derive(Clone, Default)]
struct TestDestination {
    requests: Arc<Mutex<Vec<(HeaderMap, pb::WriteRequest)>>>,
    responses: Arc<Mutex<VecDeque<Response>>>,
    rule: Arc<Mutex<Option<Rule>>>,
}

/// Returns the response to a request; `None` for 204.
type Rule = Box<dyn Fn(&pb::WriteRequest) -> Option<Response> + Send>;

impl TestDestination {
    async fn start(responses: impl IntoIterator<Item = Response>) -> (Self, String) {
        let destination = Self {
            responses: Arc::new(Mutex::new(responses.into_iter().collect())),
            ..Self::default()
        };
        let router = Router::new()
            .fallback(Self::handle)
            .with_state(destination.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/api/v1/write", listener.local_addr().unwrap());
        TaskGroup::new().spawn("test-destination", async move {
            axum::serve(listener, router).await.unwrap();
        });
        (destination, url)
    }

    async fn handle(State(destination): State<Self>, headers: HeaderMap, body: Bytes) -> Response {
        let body = match headers["x-prometheus-remote-write-version"]
            .to_str()
            .unwrap()
        {
            "2.0.0" => to_v1(&body).unwrap(),
            _ => body,
        };
        let raw = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let request = pb::WriteRequest::decode(raw.as_slice()).unwrap();
        let by_rule = || {
            destination
                .rule
                .lock()
                .as_ref()
                .and_then(|rule| rule(&request))
        };
        let response = destination.responses.lock().pop_front().or_else(by_rule);
        destination.requests.lock().push((headers, request));
        response.unwrap_or_else(|| response_with(204, &[], ""))
    }

    /// Starts a destination with a rule.
    async fn ruled(
        rule: impl Fn(&pb::WriteRequest) -> Option<Response> + Send + 'static,
    ) -> (Self, String) {
        let (destination, url) = Self::start([]).await;
        destination.set_rule(rule);
        (destination, url)
    }

    fn set_rule(&self, rule: impl Fn(&pb::WriteRequest) -> Option<Response> + Send + 'static) {
        *self.rule.lock() = Some(Box::new(rule));
    }

    /// Returns the first value of each request.
    fn values(&self) -> Vec<f64> {
        self.series()
            .iter()
            .map(|request| request[0].1[0])
            .collect()
    }

    /// Returns for each request the version of the protocol and the value of the first sample.
    fn versions(&self) -> Vec<(String, f64)> {
        let requests = self.requests.lock();
        let version = |headers: &HeaderMap| {
            let names = ["x-prometheus-remote-write-version", "content-type"];
            names.map(|name| headers[name].to_str().unwrap()).join(" ")
        };
        requests
            .iter()
            .map(|(headers, request)| (version(headers), request.timeseries[0].samples[0].value))
            .collect()
    }

    /// Returns for each request the labels and values of its series.
    fn series(&self) -> Vec<Vec<(String, Vec<f64>)>> {
        self.requests
            .lock()
            .iter()
            .map(|(_, request)| {
                let shown = request.timeseries.iter().map(|series| {
                    let labels: Vec<_> = series
                        .labels
                        .iter()
                        .map(|label| format!("{}={}", label.name, label.value))
                        .collect();
                    let values = series.samples.iter().map(|sample| sample.value).collect();
                    (labels.join(" "), values)
                });
                shown.collect()
            })
            .collect()
    }
}

fn response_with(status: u16, headers: &[(&str, &str)], body: &str) -> Response {
    let mut response = Response::builder().status(status);
    for (name, value) in headers {
        response = response.header(*name, *value);
    }
    response.body(Body::from(body.to_owned())).unwrap()
}

/// Makes a response of a destination that supports 2.0.
fn written(status: u16, samples: &str) -> Response {
    let header = ("X-Prometheus-Remote-Write-Samples-Written", samples);
    response_with(status, &[header], "")
}

struct Fixture {
    remote_write: RemoteWrite,
    destinations: TenantDestinations,
    registry: telemetry::MetricsRegistry,
    tasks: TaskGroup,
    directory: tempfile::TempDir,
}

fn start(endpoints: Vec<serde_json::Value>, add_org_id_header: bool) -> Fixture {
    start_at(Clock::system(), endpoints, add_org_id_header)
}

fn start_at(clock: Clock, endpoints: Vec<serde_json::Value>, add_org_id_header: bool) -> Fixture {
    start_in(
        tempfile::tempdir().unwrap(),
        clock,
        endpoints,
        add_org_id_header,
    )
}

fn spool(directory: &tempfile::TempDir) -> SpoolConfig {
    SpoolConfig {
        directory: directory.path().to_owned(),
        max_bytes_per_tenant: 1 << 30,
        max_bytes: 1 << 30,
        max_memory_bytes: 1 << 20,
        max_age: Duration::ZERO,
        fsync: Fsync::Segment,
    }
}

fn start_in(
    directory: tempfile::TempDir,
    clock: Clock,
    endpoints: Vec<serde_json::Value>,
    add_org_id_header: bool,
) -> Fixture {
    let endpoints: Vec<EndpointConfig> = endpoints
        .into_iter()
        .map(|endpoint| serde_json::from_value(endpoint).unwrap())
        .collect();
    let config = RemoteWriteConfig {
        endpoints: endpoints.clone(),
        add_org_id_header,
        spool: spool(&directory),
    };
    let mut registry = telemetry::new_metrics_registry();
    let metrics = RemoteWriteMetrics::register(&mut registry);
    let tasks = TaskGroup::new();
    let remote_write = RemoteWrite::start(config, metrics, clock, &tasks).unwrap();
    Fixture {
        remote_write,
        destinations: TenantDestinations {
            endpoints: endpoints.into(),
            headers: BTreeMap::new(),
        },
        registry,
        tasks,
        directory,
    }
}

impl Fixture {
    /// Waits until everything is delivered or dropped. The deadline is far longer than that takes.
    async fn flush(&self) {
        assert_eq!(self.remote_write.flush(Duration::from_secs(60)).await, 0);
    }

    /// Stops as a process would. Returns the directory for the next one.
    async fn stop(self) -> tempfile::TempDir {
        self.remote_write.stop();
        assert!(self.tasks.join(Duration::from_secs(60)).await.is_empty());
        self.directory
    }

    /// Returns a counter of the tenant `acme`; 0 if there is none.
    fn count(&self, name: &str) -> u64 {
        let by = "tenant=\"acme\",endpoint=\"sink\"";
        let key = match name.split_once(' ') {
            Some((name, reason)) => format!("{name}{{{by},reason=\"{reason}\"}}"),
            None => format!("{name}{{{by}}}"),
        };
        self.metric(&key).map_or(0, |value| value.parse().unwrap())
    }

    fn writer(&self, tenant: &str) -> TenantWriter {
        self.remote_write.writer(&id(tenant), &self.destinations)
    }

    fn metric(&self, name_and_labels: &str) -> Option<String> {
        telemetry::encode_metrics(&self.registry)
            .lines()
            .filter_map(|line| line.strip_prefix("spanmill_remote_write_"))
            .filter_map(|line| line.rsplit_once(' '))
            .find(|(key, _)| *key == name_and_labels)
            .map(|(_, value)| value.to_owned())
    }
}

fn id(name: &str) -> TenantId {
    TenantId::parse(name).unwrap()
}

/// Returns the settings of an endpoint that gets each collection of [`write_one`] in a request of
/// its own.
fn endpoint_of_ones(url: &str) -> serde_json::Value {
    let mut settings = endpoint(url);
    settings["queue_config"]["max_samples_per_send"] = json!(1);
    settings
}

fn endpoint(url: &str) -> serde_json::Value {
    json!({"url": url, "name": "sink", "queue_config": {"min_backoff": "1ms", "max_backoff": "2ms"}})
}

fn endpoint_speaking(url: &str, message: &str) -> serde_json::Value {
    let mut settings = endpoint(url);
    settings["protobuf_message"] = json!(message);
    settings
}

/// Appends `calls{service="web"}` with one value, and commits.
fn write_one(writer: &TenantWriter, value: f64) {
    let mut append = writer.append(&[], "traceID");
    let mut labels = LabelSetBuf::new();
    labels.push("service", "web");
    append.label_set(labels.finish());
    let calls = Series {
        name: "calls",
        le: None,
    };
    append.series(calls, &[point(value)], None);
    append.commit();
}

fn point(value: f64) -> Point {
    Point {
        timestamp_ms: 1_700_000_000_000 + value as i64,
        value,
    }
}

#[tokio::test]
async fn scheduler_ends_when_it_is_stopped_and_when_the_last_handle_is_dropped() {
    let (_, url) = TestDestination::start([]).await;
    let stopped = start(vec![endpoint(&url)], false);
    stopped.remote_write.stop();
    assert!(stopped.tasks.join(Duration::from_secs(60)).await.is_empty());

    let left = start(vec![endpoint(&url)], false);
    let writer = left.writer("acme");
    drop(left.remote_write);
    assert_eq!(left.tasks.running(), 1);
    drop(writer);
    assert!(left.tasks.join(Duration::from_secs(60)).await.is_empty());
}

#[tokio::test]
async fn unusable_endpoint_is_named_with_its_reason() {
    let config = RemoteWriteConfig {
        endpoints: vec![
            serde_json::from_value(json!({"url": "http://h"})).unwrap(),
            serde_json::from_value(json!({"url": "ftp://h"})).unwrap(),
        ],
        add_org_id_header: false,
        spool: spool(&tempfile::tempdir().unwrap()),
    };
    let metrics = RemoteWriteMetrics::register(&mut telemetry::new_metrics_registry());
    let tasks = TaskGroup::new();
    let error = RemoteWrite::start(config, metrics, Clock::system(), &tasks).unwrap_err();
    assert_eq!(
        telemetry::error_chain(&error).to_string(),
        "remote_write[1] cannot be used: url: has the scheme \"ftp\"; http and https are accepted"
    );
    assert_eq!(
        tasks.running(),
        0,
        "nothing is started when one is unusable"
    );
}

#[test]
fn endpoints_are_named_by_host_and_port_without_secrets() {
    let configs: Vec<EndpointConfig> = [
        "http://u:p@h/x?k=1",
        "https://h/",
        "http://h:80/",
        "http://h:9090/",
    ]
    .map(|url| serde_json::from_value(json!({ "url": url })).unwrap())
    .into();
    assert_eq!(
        endpoint_names(&configs),
        ["h:80", "h:443", "h:80-2", "h:9090"]
    );
}
