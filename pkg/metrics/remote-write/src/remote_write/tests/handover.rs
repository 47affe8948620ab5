//! The hand-over of undelivered samples.

use model::{Metadata, MetricType};

use super::*;
use crate::handover::ChunkError;
use crate::handover::chunk::Origin;
use crate::handover::export::{Exporter, encode};
use crate::handover::positions::write_exported_position;

mod running_source;

#[derive(Clone, Debug)]
struct ExportedChunk {
    bytes: bytes::Bytes,
    samples: u64,
}

/// Starts a node whose tenants all send to the same endpoints.
fn node(endpoints: &[serde_json::Value]) -> Fixture {
    start(endpoints.to_vec(), false)
}

fn node_in(directory: tempfile::TempDir, endpoints: &[serde_json::Value]) -> Fixture {
    let next = start_in(directory, Clock::system(), endpoints.to_vec(), false);
    let destinations = next.destinations.clone();
    next.remote_write.resume(|_| destinations.clone());
    next
}

fn down(_: &pb::WriteRequest) -> Option<Response> {
    Some(response_with(503, &[], "down"))
}

impl Fixture {
    /// Lets all destinations fail, and stops the node.
    async fn fail(&self, pending: u64) {
        let left = self.remote_write.flush(Duration::from_secs(60)).await;
        assert_eq!(left, pending);
        self.remote_write.stop_and_wait().await;
    }

    /// Waits until everything has arrived after the destinations have recovered.
    async fn recover(&self) {
        while self.remote_write.flush(Duration::from_secs(60)).await > 0 {
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn take(&self, tenant: &str, chunk: &ExportedChunk) -> Result<u64, ImportError> {
        let taken = self
            .remote_write
            .import(&id(tenant), &chunk.bytes, &self.destinations)?;
        Ok(taken.samples)
    }

    /// Returns the undelivered samples of a tenant as chunks, with a new generation.
    fn chunks(&self, tenant: &str) -> Vec<ExportedChunk> {
        let queues = self.remote_write.0.tenants.lock()[&id(tenant)].clone();
        let undelivered = queues.park_queues();
        let mut exporter = Exporter::new(Arc::clone(&queues.spool), undelivered);
        let generation = rand::random();
        let parts = std::iter::from_fn(|| exporter.next().unwrap()).filter(|part| part.samples > 0);
        let chunks = parts.map(|part| {
            let origin = Origin {
                tenant: id(tenant),
                source: "a".to_owned(),
                generation,
                first: part.first,
                end: part.end,
            };
            ExportedChunk {
                bytes: encode(&origin, &part.records),
                samples: part.samples,
            }
        });
        chunks.collect()
    }

    /// Hands over all samples of a tenant. Returns the number of chunks.
    fn hand_over_all(&self, tenant: &str, to: &Self) -> usize {
        let chunks = self.chunks(tenant);
        for chunk in &chunks {
            assert_eq!(to.take(tenant, chunk).unwrap(), chunk.samples);
        }
        chunks.len()
    }
}

/// Asserts that the counters of the spool and of the endpoint `sink` add up.
fn assert_balanced(fixture: &Fixture) {
    let spooled = fixture.metric("samples_spooled_total{tenant=\"acme\"}");
    let spooled: u64 = spooled.map_or(0, |value| value.parse().unwrap());
    let reasons = [
        "delivered_elsewhere",
        "damaged",
        "bad_request",
        "spool_full",
    ];
    let dropped = reasons.map(|reason| fixture.count(&format!("samples_dropped_total {reason}")));
    let pending = fixture.remote_write.unsent_samples(&id("acme"));
    let sum = fixture.count("samples_sent_total") + dropped.iter().sum::<u64>() + pending;
    assert_eq!(sum, spooled);
}

#[tokio::test]
async fn samples_that_are_handed_over_arrive_once_and_in_order_beside_the_targets_own() {
    let (destination, url) = TestDestination::ruled(down).await;
    let (source, target) = (node(&[endpoint(&url)]), node(&[endpoint(&url)]));
    let writer = source.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        write_one(&writer, value);
    }
    source.fail(3).await;
    assert_eq!(source.remote_write.undelivered_tenants(), [id("acme")]);
    assert_eq!(source.hand_over_all("acme", &target), 1);
    let of_acme = |name: &str| target.metric(&format!("{name}{{tenant=\"acme\"}}"));
    for name in [
        "samples_taken_over_total",
        "samples_collected_total",
        "samples_spooled_total",
    ] {
        assert_eq!(of_acme(name).as_deref(), Some("3"), "{name}");
    }
    // From now on the target collects the tenant, too.
    let own = target.writer("acme");
    let mut append = own.append(&[("instance".to_owned(), "b".to_owned())], "traceID");
    let mut labels = LabelSetBuf::new();
    labels.push("service", "web");
    append.label_set(labels.finish());
    let calls = Series {
        name: "calls",
        le: None,
    };
    append.series(calls, &[point(4.0)], None);
    append.commit();
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    target.recover().await;
    let mut got: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for (series, values) in destination.series().concat() {
        got.entry(series).or_default().extend(values);
    }
    let want = [
        ("__name__=calls instance=b service=web", vec![4.0]),
        ("__name__=calls service=web", vec![1.0, 2.0, 3.0]),
    ];
    assert_eq!(got, want.map(|(k, v)| (k.to_owned(), v)).into());
    assert_balanced(&target);
}

/// The target does not collect the tenant, so it forgets it after the delivery.
#[tokio::test]
async fn imported_tenant_without_an_instance_is_delivered_and_forgotten() {
    let (destination, url) = TestDestination::ruled(down).await;
    let (source, target) = (
        node(&[endpoint_of_ones(&url)]),
        node(&[endpoint_of_ones(&url)]),
    );
    for (tenant, value) in [("acme", 1.0), ("globex", 2.0), ("acme", 3.0)] {
        write_one(&source.writer(tenant), value);
    }
    source.fail(3).await;
    for tenant in ["acme", "globex"] {
        source.hand_over_all(tenant, &target);
    }
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    target.recover().await;
    let mut values = destination.values();
    values.sort_by(f64::total_cmp);
    assert_eq!(values, [1.0, 2.0, 3.0]);
    assert_eq!(source.remote_write.remove_delivered_tenants(), 2);
    target.remote_write.stop_and_wait().await;
    assert_eq!(target.remote_write.remove_delivered_tenants(), 0);
    let left = std::fs::read_dir(target.directory.path()).unwrap().count();
    assert_eq!(left, 0);
}

#[tokio::test]
async fn repeated_chunk_is_imported_once_also_after_a_restart() {
    let (destination, url) = TestDestination::ruled(down).await;
    let endpoints = [endpoint_of_ones(&url)];
    let (source, target) = (node(&endpoints), node(&endpoints));
    let writer = source.writer("acme");
    write_one(&writer, 1.0);
    source.fail(1).await;
    let chunks = source.chunks("acme");
    let chunk = chunks[0].clone();
    assert_eq!(target.take("acme", &chunk).unwrap(), 1);
    assert_eq!(target.take("acme", &chunk).unwrap(), 0);
    let next = node_in(target.stop().await, &endpoints);
    assert_eq!(next.take("acme", &chunk).unwrap(), 0);
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    next.recover().await;
    assert_eq!(destination.values(), [1.0]);
}

/// Appends collections of series with long labels, which fill several chunks. The values of a
/// collection are its number.
fn write_much(writer: &TenantWriter, collections: std::ops::Range<u64>) {
    let filling = "x".repeat(1_000);
    for collection in collections {
        let mut append = writer.append(&[("cluster".to_owned(), "c".to_owned())], "traceID");
        for number in 0..1_500 {
            let mut labels = LabelSetBuf::new();
            labels.push("filling", &filling);
            labels.push("n", &number.to_string());
            append.label_set(labels.finish());
            append.started(5);
            append.metric(Metadata {
                kind: MetricType::Counter,
                help: "",
                unit: "",
            });
            let m = Series {
                name: "m",
                le: None,
            };
            append.series(m, &[point(collection as f64)], None);
        }
        append.commit();
    }
}

/// Returns the values of each series of [`write_much`], in the order of their arrival.
fn by_number(destination: &TestDestination) -> BTreeMap<String, Vec<f64>> {
    let mut all: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for (_, request) in destination.requests.lock().iter() {
        for series in &request.timeseries {
            let n = series.labels.iter().find(|label| label.name == "n");
            let values = series.samples.iter().map(|sample| sample.value);
            all.entry(n.unwrap().value.clone())
                .or_default()
                .extend(values);
        }
    }
    all
}

fn assert_each_has(destination: &TestDestination, want: &[f64]) {
    let got = by_number(destination);
    assert_eq!(got.len(), 1_500);
    for (n, values) in got {
        assert_eq!(values, want, "{n}");
    }
}

/// The cursors may be older than the file `handed-over`, or missing.
#[tokio::test]
async fn node_that_comes_back_does_not_send_what_it_handed_over() {
    for keeps_cursors in [true, false] {
        let (destination, url) = TestDestination::ruled(down).await;
        let endpoints = [endpoint_of_ones(&url)];
        let source = node(&endpoints);
        let writer = source.writer("acme");
        for value in [1.0, 2.0] {
            write_one(&writer, value);
        }
        source.fail(2).await;
        let tenant = source.directory.path().join(id("acme").directory());
        let cursor = || {
            let files = std::fs::read_dir(&tenant).unwrap();
            let mut paths = files.map(|file| file.unwrap().path());
            let is_cursor = |path: &std::path::PathBuf| {
                path.extension()
                    .is_some_and(|extension| extension == "cursor")
            };
            paths.find(is_cursor).unwrap()
        };
        write_exported_position(&tenant, 1, 2);
        let path = cursor();
        drop(writer);
        let directory = source.stop().await;
        if !keeps_cursors {
            std::fs::remove_file(path).unwrap();
        }
        destination.requests.lock().clear();
        destination.set_rule(|_| None);
        let back = node_in(directory, &endpoints);
        write_one(&back.writer("acme"), 3.0);
        back.recover().await;
        assert_eq!(destination.values(), [3.0], "{keeps_cursors:?}");
    }
}

/// A new spool of the same node has positions that were imported before, and a new generation.
#[tokio::test]
async fn new_spool_of_a_source_is_told_from_the_former_one() {
    let (destination, url) = TestDestination::ruled(down).await;
    let endpoints = [endpoint_of_ones(&url)];
    let target = node(&endpoints);
    for value in [1.0, 2.0] {
        let source = node(&endpoints);
        write_one(&source.writer("acme"), value);
        source.fail(1).await;
        assert_eq!(source.hand_over_all("acme", &target), 1);
    }
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    target.recover().await;
    assert_eq!(destination.values(), [1.0, 2.0]);
}

/// The shards have different progress, and one destination has more than the other.
#[tokio::test]
async fn each_destination_gets_exactly_its_undelivered_samples() {
    let (sink, sink_url) = TestDestination::ruled(down).await;
    let (other, other_url) = TestDestination::start([]).await;
    let mut endpoints = [endpoint(&sink_url), endpoint(&other_url)];
    endpoints[1]["name"] = json!("other");
    for settings in &mut endpoints {
        settings["queue_config"] = json!({"max_samples_per_send": 100, "max_shards": 4, "min_backoff": "1ms", "max_backoff": "2ms"});
    }
    let (source, target) = (node(&endpoints), node(&endpoints));
    let writer = source.writer("acme");
    // `other` has the first collection, and the first two requests of the second.
    write_much(&writer, 1..2);
    assert_eq!(
        source.remote_write.flush(Duration::from_secs(60)).await,
        1_500
    );
    let responses = (0..2).map(|_| response_with(204, &[], ""));
    other.responses.lock().extend(responses);
    other.set_rule(down);
    write_much(&writer, 2..4);
    let left = source.remote_write.flush(Duration::from_secs(60)).await;
    // A request may not be full.
    assert!((4_500 + 2_800..4_500 + 3_000).contains(&left), "{left}");
    source.remote_write.stop_and_wait().await;
    source.hand_over_all("acme", &target);
    target.remote_write.flush(Duration::from_secs(60)).await;
    sink.requests.lock().clear();
    for destination in [&sink, &other] {
        destination.set_rule(|_| None);
    }
    // `other` has not stored the requests that it rejected.
    let taken = 9_000 - left;
    let mut seen = 0;
    other.requests.lock().retain(|(_, request)| {
        seen += request.timeseries.len() as u64;
        seen <= taken
    });
    target.recover().await;
    assert_each_has(&sink, &[1.0, 2.0, 3.0]);
    assert_each_has(&other, &[1.0, 2.0, 3.0]);
    assert_balanced(&target);
}

#[tokio::test]
async fn rejected_chunk_leaves_nothing_and_another_node_imports_it() {
    let (destination, url) = TestDestination::ruled(down).await;
    let endpoints = [endpoint_of_ones(&url)];
    let source = node(&endpoints);
    write_much(&source.writer("acme"), 1..2);
    write_one(&source.writer("acme"), 2.0);
    source.fail(1_501).await;
    let chunks = source.chunks("acme");
    let chunk = chunks[0].clone();

    let full = node(&endpoints);
    let mut config = spool(&full.directory);
    config.max_bytes_per_tenant = 1 << 20;
    let tasks = TaskGroup::new();
    let registry = &mut telemetry::new_metrics_registry();
    let small = RemoteWrite::start(
        RemoteWriteConfig {
            endpoints: Vec::new(),
            add_org_id_header: false,
            spool: config,
        },
        RemoteWriteMetrics::register(registry),
        Clock::system(),
        &tasks,
    );
    let small = small.unwrap();
    let rejected = small.import(&id("acme"), &chunk.bytes, &full.destinations);
    assert!(
        matches!(rejected, Err(ImportError::Full { .. })),
        "{rejected:?}"
    );
    assert_eq!(small.unsent_samples(&id("acme")), 0);

    let nowhere = TenantDestinations::default();
    let rejected = small.import(&id("acme"), &chunk.bytes, &nowhere);
    assert!(
        matches!(rejected, Err(ImportError::NoDestination)),
        "{rejected:?}"
    );

    // A file in place of the tenant's directory.
    let broken = node(&endpoints);
    let place = broken.directory.path().join(id("acme").directory());
    std::fs::write(&place, "").unwrap();
    let rejected = broken.take("acme", &chunk);
    assert!(
        matches!(rejected, Err(ImportError::Disk(_))),
        "{rejected:?}"
    );
    std::fs::remove_file(place).unwrap();
    assert_eq!(broken.remote_write.unsent_samples(&id("acme")), 0);

    let rejected = broken.take("globex", &chunk);
    assert!(
        matches!(rejected, Err(ImportError::OtherTenant { .. })),
        "{rejected:?}"
    );
    let mut damaged = chunk.bytes.to_vec();
    damaged[5_000] ^= 1;
    let damaged = ExportedChunk {
        bytes: damaged.into(),
        ..chunk.clone()
    };
    let rejected = broken.take("acme", &damaged);
    let is_damaged = matches!(
        rejected,
        Err(ImportError::Chunk(ChunkError::Damaged { .. }))
    );
    assert!(is_damaged, "{rejected:?}");

    broken.remote_write.stop_and_wait().await;
    let rejected = broken.take("acme", &chunk);
    assert!(
        matches!(rejected, Err(ImportError::Stopping)),
        "{rejected:?}"
    );

    let target = node(&endpoints);
    for chunk in &chunks {
        assert_eq!(target.take("acme", chunk).unwrap(), chunk.samples);
    }
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    target.recover().await;
    assert_eq!(target.count("samples_sent_total"), 1_501);
}
