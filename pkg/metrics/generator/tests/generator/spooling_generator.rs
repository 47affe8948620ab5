//! A generator with a spool, and a destination for its samples.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use http::HeaderMap;
use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, Push, PushSpans as _, TenantId};
use overrides::{Overrides, Processor, Processors, TenantConfig};
use parking_lot::Mutex;
use prost::Message as _;
use proto::otlp::trace::Span;
use proto::remote_write::WriteRequest;
use remote_write::config::EndpointConfig;
use remote_write::{Fsync, RemoteWrite, RemoteWriteConfig, RemoteWriteMetrics, SpoolConfig};
use server::{Listener, ServeOptions};
use span_store::{SpanStore, SpanStoreMetrics};
use spanmill_generator::{Dependencies, Generator, GeneratorMetrics};

use crate::harness::{MILLISECOND, NOW, request, store_config};

pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// The samples of a tenant's series, in the order in which the destination got them.
pub(crate) type Got = BTreeMap<(String, String), Vec<(i64, u64)>>;

/// A destination that can be switched off.
#[derive(Clone, Default)]
pub(crate) struct Destination(pub(crate) Arc<Mutex<(bool, Got)>>);

pub(crate) async fn receive(
    State(destination): State<Destination>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let mut destination = destination.0.lock();
    let (is_up, got) = &mut *destination;
    if !*is_up {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    let tenant = headers["x-scope-orgid"].to_str().unwrap();
    let raw = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    for series in WriteRequest::decode(raw.as_slice()).unwrap().timeseries {
        let labels = series.labels.iter();
        let labels: Vec<_> = labels.map(|l| format!("{}={}", l.name, l.value)).collect();
        let values = got
            .entry((tenant.to_owned(), labels.join(" ")))
            .or_default();
        let samples = series.samples.iter();
        values.extend(samples.map(|sample| (sample.timestamp, sample.value.to_bits())));
    }
    StatusCode::NO_CONTENT
}

/// Starts a server that runs until the test ends, and returns its URL.
pub(crate) fn serve(router: Router) -> String {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
    let address = listener.local_addr();
    let (tasks, shutdown) = (TaskGroup::new(), Shutdown::new());
    listener.serve(router, ServeOptions::default(), shutdown, &tasks);
    format!("http://{address}")
}

/// A generator with a spool.
pub(crate) struct Node {
    pub(crate) generator: Generator,
    pub(crate) remote_write: RemoteWrite,
    pub(crate) clock: Clock,
    _directory: tempfile::TempDir,
}

impl Node {
    pub(crate) fn new(destination: &str) -> Self {
        Self::start(destination, Clock::manual(NOW), None, |config| {
            config.stale_on_shutdown = true
        })
    }

    pub(crate) fn start(
        destination: &str,
        clock: Clock,
        state_dir: Option<PathBuf>,
        configure: impl FnOnce(&mut TenantConfig),
    ) -> Self {
        let endpoint = serde_json::json!({
            "url": destination,
            "name": "sink",
            "queue_config": {"min_backoff": "1ms", "max_backoff": "2ms"},
        });
        let endpoint: EndpointConfig = serde_json::from_value(endpoint).unwrap();
        let mut config = TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics]),
            remote_write: [endpoint].into(),
            ..TenantConfig::default()
        };
        configure(&mut config);
        let directory = tempfile::tempdir().unwrap();
        let mut registry = telemetry::new_metrics_registry();
        let span_store = config.processors.contains(Processor::LocalBlocks).then(|| {
            let store = store_config(directory.path());
            Arc::new(SpanStore::open(store, SpanStoreMetrics::register(&mut registry)).unwrap())
        });
        let remote_write = RemoteWrite::start(
            RemoteWriteConfig {
                endpoints: Vec::new(),
                add_org_id_header: true,
                spool: SpoolConfig {
                    directory: directory.path().join("spool"),
                    max_bytes_per_tenant: 1 << 30,
                    max_bytes: 1 << 30,
                    max_memory_bytes: 1 << 20,
                    max_age: Duration::ZERO,
                    fsync: Fsync::Segment,
                },
            },
            RemoteWriteMetrics::register(&mut registry),
            clock.clone(),
            &TaskGroup::new(),
        );
        let remote_write = remote_write.unwrap();
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(config),
            remote_write: Some(remote_write.clone()),
            metrics: GeneratorMetrics::register(&mut registry),
            clock: clock.clone(),
            max_lanes: 1,
            deduplicate_pushes: false,
            instance_label: "g-1".into(),
            state_dir,
            retire_after: Duration::ZERO,
            scheduler: Default::default(),
            activity: spanmill_generator::ActivityMemory::default(),
            span_store,
            usage: None,
        });
        Self {
            generator,
            remote_write,
            clock,
            _directory: directory,
        }
    }

    pub(crate) async fn push(&self, tenant: &str, service: &str, spans: usize) {
        let span = Span {
            trace_id: vec![1; 16],
            span_id: vec![2; 8],
            name: "GET /".to_owned(),
            kind: 2,
            start_time_unix_nano: NOW - 100 * MILLISECOND,
            end_time_unix_nano: NOW,
            ..Span::default()
        };
        let request = request(&[("service.name", service)], vec![span; spans]);
        let push = Push {
            tenant: TenantId::parse(tenant).unwrap(),
            request: request.encode_to_vec().into(),
            skip_metrics: false,
        };
        self.generator.push(push).await.unwrap();
    }

    /// Waits until the destination has all samples.
    pub(crate) async fn deliver(&self) {
        while self.remote_write.flush(PATIENCE).await > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
