//! Golden files: what this version writes has the format of the fixtures, and it reads every version.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fixtures::{Format, FormatError};
use model::TenantId;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::schema::printer::print_schema;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, InstrumentationScope, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status, span};
use spanmill_span_store::log::record::{PushSummary, Selection};
use spanmill_span_store::{SpanFsync, SpanStore, SpanStoreMetrics, StoreConfig};

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

/// Returns two spans with every kind of value.
fn request() -> Vec<u8> {
    let text = |text: &str| Value::StringValue(text.to_owned());
    let root = Span {
        trace_id: vec![1; 16],
        span_id: vec![2; 8],
        name: "GET /cart".to_owned(),
        kind: 2,
        start_time_unix_nano: 1_700_000_000_000_000_000,
        end_time_unix_nano: 1_700_000_000_250_000_000,
        attributes: vec![
            attribute("http.route", text("/cart")),
            attribute("http.response.status_code", Value::IntValue(500)),
            attribute("ratio", Value::DoubleValue(0.5)),
            attribute("cached", Value::BoolValue(true)),
            attribute("raw", Value::BytesValue(vec![1, 2])),
        ],
        status: Some(Status {
            message: "timeout".to_owned(),
            code: 2,
        }),
        ..Span::default()
    };
    let child = Span {
        span_id: vec![3; 8],
        parent_span_id: vec![2; 8],
        name: "SELECT".to_owned(),
        kind: 3,
        attributes: vec![attribute("ratio", text("half"))],
        events: vec![span::Event {
            name: "retry".to_owned(),
            ..span::Event::default()
        }],
        status: None,
        ..root.clone()
    };
    let request = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![attribute("service.name", text("shop"))],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                scope: Some(InstrumentationScope {
                    name: "http".to_owned(),
                    version: "1.2".to_owned(),
                    ..InstrumentationScope::default()
                }),
                spans: vec![root, child],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    };
    request.encode_to_vec()
}

fn store(directory: &Path) -> SpanStore {
    let config = StoreConfig {
        directory: directory.to_owned(),
        max_bytes: u64::MAX,
        min_free_bytes: 0,
        fsync: SpanFsync::Never,
    };
    SpanStore::open(config, SpanStoreMetrics::default()).unwrap()
}

/// Stores the spans, and returns the store and the path of its only segment.
fn written(directory: &Path) -> (SpanStore, PathBuf) {
    let (store, tenant) = (store(directory), TenantId::single());
    let summary = PushSummary {
        arrival_ns: 1_700_000_001_000_000_000,
        selection: Selection::ALL,
        spans: 2,
        first_start_ns: 1_700_000_000_000_000_000,
        last_end_ns: 1_700_000_000_250_000_000,
    };
    assert!(store.append(&tenant, &summary, &request(), &[], u64::MAX));
    let segment = directory.join(tenant.directory()).join("0000000001.log");
    (store, segment)
}

fn format(name: &str) -> Format {
    Format::new(env!("CARGO_MANIFEST_DIR"), name)
}

/// Returns the schema, the names of the metadata and the rows of a Parquet file as text. Compressed bytes
/// may differ from one version of a library to the next.
fn content(file: Vec<u8>) -> String {
    let reader = SerializedFileReader::new(Bytes::from(file)).unwrap();
    let metadata = reader.metadata().file_metadata();
    let mut text = Vec::new();
    print_schema(&mut text, metadata.schema());
    let mut text = String::from_utf8(text).unwrap();
    let entries = metadata.key_value_metadata().unwrap().iter();
    // Checksums are those of the compressed bytes.
    for entry in entries.filter(|entry| entry.key != "spanmill.checksums") {
        text += &format!("{}={:?}\n", entry.key, entry.value);
    }
    for row in reader.get_row_iter(None).unwrap() {
        text += &format!("{}\n", row.unwrap());
    }
    text
}

#[test]
fn segments_of_all_versions_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let (_, segment) = written(directory.path());
    let format = format("span-segment");
    format.check(1, &fs::read(segment).unwrap()).unwrap();
    for (version, bytes) in format.kept().unwrap() {
        let directory = tempfile::tempdir().unwrap();
        let tenant = directory.path().join(TenantId::single().directory());
        fs::create_dir(&tenant).unwrap();
        fs::write(tenant.join("0000000001.log"), bytes).unwrap();
        let store = store(directory.path());
        let snapshot = store.tenant(&TenantId::single()).unwrap().snapshot();
        let segment = &snapshot.segments[0];
        let records = segment.read(&segment.chunks()[0]).unwrap();
        assert_eq!(records[0].request, request(), "version {version}");
    }
}

#[test]
fn blocks_have_the_schema_and_values_of_their_fixture() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = written(directory.path());
    store.convert_all().unwrap();
    let snapshot = store.tenant(&TenantId::single()).unwrap().snapshot();
    let block = &snapshot.blocks[0];
    for (name, path) in [
        ("span-block-spans", block.spans_path()),
        ("span-block-resources", block.resources_path()),
    ] {
        let (format, now) = (format(name), fs::read(path).unwrap());
        if let Err(error @ FormatError::New { .. }) = format.check(1, &now) {
            panic!("{error}");
        }
        let kept = format.kept().unwrap();
        let (_, newest) = kept.last().unwrap();
        assert_eq!(content(now), content(newest.clone()), "{name}");
    }
}
