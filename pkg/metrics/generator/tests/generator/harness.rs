//! The test harness: a generator with its pushes, its scrapes and its own metrics.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use exposition::{Negotiated, ResponseOptions, empty_response, write_response};
use model::{Clock, Push, PushError, PushOutcome, PushSpans as _, TenantId};
use overrides::{Overrides, Processor, TenantConfig};
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use span_store::{SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig};
use spanmill_generator::{Dependencies, Generator, GeneratorMetrics};
use tempfile::TempDir;

pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
/// The time at which each test starts.
pub(crate) const NOW: u64 = 1_700_000_000 * SECOND;

pub(crate) struct Harness {
    pub(crate) generator: Generator,
    pub(crate) clock: Clock,
    own: telemetry::MetricsRegistry,
    /// The directory of recent spans, for tenants with that processor.
    _spans: Option<TempDir>,
}

impl Harness {
    /// Creates a generator whose tenants all have the settings `config`.
    pub(crate) fn new(config: TenantConfig) -> Self {
        Self::with(config, true)
    }

    /// Does the same, with or without deduplication.
    pub(crate) fn with(config: TenantConfig, deduplicate_pushes: bool) -> Self {
        Self::start(config, deduplicate_pushes, None, Clock::manual(NOW))
    }

    /// Does the same with a given clock and a directory for saved state.
    pub(crate) fn start(
        config: TenantConfig,
        deduplicate_pushes: bool,
        state_dir: Option<PathBuf>,
        clock: Clock,
    ) -> Self {
        let mut own = telemetry::new_metrics_registry();
        let has_spans = config.processors.contains(Processor::LocalBlocks);
        let spans = has_spans.then(|| tempfile::tempdir().unwrap());
        let span_store = spans.as_ref().map(|directory| {
            let store = store_config(directory.path());
            let metrics = SpanStoreMetrics::register(&mut own);
            Arc::new(SpanStore::open(store, metrics).unwrap())
        });
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(config),
            remote_write: None,
            metrics: GeneratorMetrics::register(&mut own),
            clock: clock.clone(),
            max_lanes: 4,
            deduplicate_pushes,
            instance_label: "host-1".into(),
            state_dir,
            retire_after: std::time::Duration::ZERO,
            scheduler: Default::default(),
            activity: spanmill_generator::ActivityMemory::default(),
            span_store,
            usage: None,
        });
        Self {
            generator,
            clock,
            own,
            _spans: spans,
        }
    }

    pub(crate) fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        block_on(self.generator.push(push))
    }

    /// Returns the text of a scrape with this `Accept` header.
    pub(crate) async fn scrape_text(&self, accept: &str) -> String {
        let negotiated = Negotiated::of(accept, false);
        let Some(target) = self.generator.scrape_target(&TenantId::single()) else {
            return String::from_utf8(empty_response(negotiated).into()).unwrap();
        };
        let scrape = move || {
            let takes_exemplars = negotiated.takes_exemplars();
            let series = target.series(None, takes_exemplars).unwrap();
            let options = ResponseOptions {
                negotiated,
                tenant_labels: model::TenantLabels::new(
                    &TenantId::single(),
                    &series.external_labels,
                ),
                external_labels: series.external_labels,
                trace_id_label: target.config().trace_id_label_name.clone(),
                has_created_lines: false,
            };
            let mut text = Vec::new();
            write_response(&series.registry, series.scrape, options, &mut text).unwrap();
            String::from_utf8(text).unwrap()
        };
        tokio::task::spawn_blocking(scrape).await.unwrap()
    }

    /// Returns a scrape in OpenMetrics, which has exemplars.
    pub(crate) async fn open_metrics(&self) -> String {
        self.scrape_text("application/openmetrics-text; version=1.0.0")
            .await
    }

    /// Returns all samples of a scrape, with labels in the order of the text.
    pub(crate) async fn scrape(&self) -> BTreeMap<String, f64> {
        let text = self.scrape_text("").await;
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let samples = samples.map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse().unwrap())
        });
        samples.collect()
    }

    /// Returns the generator's own metrics without the prefix `spanmill_generator_`. Only whole
    /// numbers are included.
    pub(crate) fn own(&self) -> BTreeMap<String, u64> {
        let text = telemetry::encode_metrics(&self.own);
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("spanmill_generator_"));
        let samples = lines.filter_map(|line| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series.to_owned(), value.parse().ok()?))
        });
        samples.collect()
    }
}

pub(crate) fn store_config(data_dir: &Path) -> StoreConfig {
    StoreConfig {
        directory: data_dir.join("recent-spans"),
        max_bytes: 1 << 30,
        min_free_bytes: 0,
        fsync: SpanFsync::Never,
    }
}

pub(crate) fn text(value: &str) -> AnyValue {
    AnyValue {
        value: Some(Value::StringValue(value.to_owned())),
    }
}

pub(crate) fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let attribute = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(text(value)),
        ..KeyValue::default()
    };
    pairs.iter().map(attribute).collect()
}

/// Returns a request with the spans of one resource.
pub(crate) fn request(resource: &[(&str, &str)], spans: Vec<Span>) -> ExportTraceServiceRequest {
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: attributes(resource),
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans,
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    }
}

/// Waits for a future that may start jobs, in a test with or without a runtime.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    static RUNTIME: std::sync::OnceLock<tokio::runtime::Runtime> = std::sync::OnceLock::new();
    let runtime = tokio::runtime::Handle::try_current().unwrap_or_else(|_| {
        RUNTIME
            .get_or_init(|| tokio::runtime::Runtime::new().unwrap())
            .handle()
            .clone()
    });
    let _runtime = runtime.enter();
    scheduler::wait(tokio::task::unconstrained(future)).unwrap()
}
