use std::fs::{self, File};
use std::path::Path;

use lifecycle::Shutdown;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field;
use prost::Message as _;
use proto::otlp::trace::{ResourceSpans, Span, Status, span};

use super::schema::{self, AttributeColumn};
use super::{BlockSummary, RESOURCES_FILE, SPANS_FILE, writer};
use crate::decode::SpanDecoder;
use crate::testing::{attribute, int, list, record, service, span, text};

/// Returns the rows of a file as lists of column and value. Columns without a value are left out.
fn rows(path: &Path) -> Vec<Vec<(String, Field)>> {
    let reader = SerializedFileReader::new(File::open(path).unwrap()).unwrap();
    let rows = reader.get_row_iter(None).unwrap().map(|row| {
        let row = row.unwrap().into_columns().into_iter();
        row.filter(|(_, value)| *value != Field::Null).collect()
    });
    rows.collect()
}

fn metadata(path: &Path, key: &str) -> String {
    let reader = SerializedFileReader::new(File::open(path).unwrap()).unwrap();
    let metadata = reader.metadata().file_metadata();
    let mut entries = metadata.key_value_metadata().unwrap().iter();
    let entry = entries.find(|entry| entry.key == key).unwrap();
    entry.value.clone().unwrap()
}

fn value<'a>(row: &'a [(String, Field)], column: &str) -> Option<&'a Field> {
    let mut columns = row.iter();
    columns
        .find(|(name, _)| name == column)
        .map(|(_, value)| value)
}

fn string(text: &str) -> Field {
    Field::Str(text.to_owned())
}

fn write(spans: Vec<ResourceSpans>, directory: &Path) -> BlockSummary {
    let mut decoder = SpanDecoder::for_block();
    decoder.add(&record(spans));
    writer::write(decoder.into_spans(), 7, directory, &Shutdown::new()).unwrap()
}

#[test]
fn block_has_every_field_of_its_spans() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().join("block");
    let mut late = span(2, 21, 0, 3_000_000, "GET /");
    late.attributes = vec![
        text("http.route", "/"),
        int("size", 7),
        attribute(
            "ok",
            Some(proto::otlp::common::any_value::Value::BoolValue(true)),
        ),
        list("tags", []),
    ];
    late.kind = span::SpanKind::Server.into();
    late.status = Some(Status {
        message: "timeout".to_owned(),
        code: 2,
    });
    let mut early = span(1, 11, 10, 1_000_000, "query");
    early.attributes = vec![text("size", "large")];
    early.trace_state = "a=b".to_owned();
    early.events = vec![span::Event {
        name: "retry".to_owned(),
        ..span::Event::default()
    }];
    early.flags = 257;
    early.end_time_unix_nano = 999_999;
    let summary = write(
        vec![service("web", vec![late]), service("shop", vec![early])],
        &directory,
    );
    let size = |file| fs::metadata(directory.join(file)).unwrap().len();
    assert_eq!(
        summary,
        BlockSummary {
            id: 7,
            first_start_ms: 1,
            last_end_ms: 4,
            spans: 2,
            bytes: size(SPANS_FILE) + size(RESOURCES_FILE),
        }
    );
    let resources = rows(&directory.join(RESOURCES_FILE));
    assert_eq!(
        value(&resources[1], "resource.service.name"),
        Some(&string("shop"))
    );
    assert_eq!(
        value(&resources[1], schema::INSTRUMENTATION_NAME),
        Some(&string("lib"))
    );
    let Some(Field::Bytes(otlp)) = value(&resources[1], schema::OTLP) else {
        panic!("no resource")
    };
    let resource = ResourceSpans::decode(otlp.data()).unwrap();
    assert_eq!(resource, service("shop", Vec::new()));

    let spans = rows(&directory.join(SPANS_FILE));
    let first = &spans[0];
    for (column, expected) in [
        (schema::TRACE_ID, Field::Bytes(vec![1; 16].into())),
        (
            schema::SPAN_ID,
            Field::Bytes(11_u64.to_be_bytes().to_vec().into()),
        ),
        (
            schema::PARENT_SPAN_ID,
            Field::Bytes(10_u64.to_be_bytes().to_vec().into()),
        ),
        (schema::DURATION_NS, Field::Long(-1)),
        (schema::KIND, string("unspecified")),
        (schema::STATUS, string("unset")),
        (schema::NAME, string("query")),
        ("span.size", string("large")),
    ] {
        assert_eq!(value(first, column), Some(&expected), "{column}");
    }
    assert_eq!(
        value(first, schema::RESOURCE_ID),
        value(&resources[1], schema::RESOURCE_ID)
    );
    let Some(Field::Bytes(rest)) = value(first, schema::REST) else {
        panic!("no rest")
    };
    assert_eq!(
        Span::decode(rest.data()).unwrap(),
        Span {
            trace_state: "a=b".to_owned(),
            events: vec![span::Event {
                name: "retry".to_owned(),
                ..span::Event::default()
            }],
            flags: 257,
            ..Span::default()
        }
    );
    let second = &spans[1];
    for (column, expected) in [
        (schema::DURATION_NS, Field::Long(10)),
        (schema::KIND, string("server")),
        (schema::STATUS, string("error")),
        (schema::STATUS_MESSAGE, string("timeout")),
        ("span.http.route", string("/")),
        ("span.size:int", Field::Long(7)),
        ("span.ok", Field::Bool(true)),
        ("span.tags", Field::Bytes(vec![0x2a, 0].into())),
    ] {
        assert_eq!(value(second, column), Some(&expected), "{column}");
    }
    assert_eq!(value(second, schema::PARENT_SPAN_ID), None);
    assert_eq!(value(second, "span.size"), None);
    assert_eq!(value(second, schema::REST), None);
}

#[test]
fn metadata_names_the_attribute_of_each_column() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().join("block");
    let mut only = span(1, 1, 0, 5, "only");
    only.attributes = vec![text("a", "b"), int("a\nb", 1)];
    write(vec![service("web", vec![only])], &directory);
    let path = directory.join(SPANS_FILE);
    assert_eq!(metadata(&path, schema::VERSION_KEY), "1");
    let attributes = metadata(&path, schema::ATTRIBUTES_KEY);
    let columns: Vec<_> = attributes
        .lines()
        .map(|line| AttributeColumn::from_line(line).unwrap())
        .map(|column| (column.column, column.key))
        .collect();
    let expected = ["a", "a\nb"].map(|key| (format!("span.{key}"), key.to_owned()));
    assert_eq!(columns, expected);
}

#[test]
fn block_of_many_spans_has_the_values_of_each() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().join("block");
    let spans = (0..5_000_u64).map(|number| {
        let mut span = span((number % 251) as u8, number + 1, number, number, "x");
        span.attributes = vec![int("number", number as i64)];
        if number % 3 == 0 {
            span.attributes
                .push(text("third", &format!("{}", number % 700)));
        }
        span
    });
    write(vec![service("web", spans.collect())], &directory);
    let rows = rows(&directory.join(SPANS_FILE));
    assert_eq!(rows.len(), 5_000);
    let mut last = (0, 0);
    for row in rows {
        let Some(Field::Long(number)) = value(&row, "span.number") else {
            panic!("no number")
        };
        let number = *number as u64;
        assert!((number % 251, number) >= last);
        last = (number % 251, number);
        let id = (number + 1).to_be_bytes().to_vec();
        assert_eq!(value(&row, schema::SPAN_ID), Some(&Field::Bytes(id.into())));
        let third = number
            .is_multiple_of(3)
            .then(|| string(&format!("{}", number % 700)));
        assert_eq!(value(&row, "span.third"), third.as_ref());
        let trace = vec![(number % 251) as u8; 16];
        assert_eq!(
            value(&row, schema::TRACE_ID),
            Some(&Field::Bytes(trace.into()))
        );
    }
}

#[test]
fn shutdown_ends_the_writing_of_a_block() {
    let directory = tempfile::tempdir().unwrap();
    let mut decoder = SpanDecoder::for_block();
    decoder.add(&record(vec![service("web", vec![span(1, 1, 0, 1, "a")])]));
    let shutdown = Shutdown::new();
    shutdown.trigger();
    let block = directory.path().join("block");
    let written = writer::write(decoder.into_spans(), 7, &block, &shutdown);
    assert!(matches!(written, Err(writer::WriteBlockError::Canceled)));
}

#[test]
fn directory_name_contains_the_summary() {
    let summary = BlockSummary {
        id: 7,
        first_start_ms: 1_766_600_000_000,
        last_end_ms: 1_766_600_060_001,
        spans: 200_000,
        bytes: 14_000_000,
    };
    let name = summary.directory_name();
    assert_eq!(
        name,
        "0000000007-1766600000000-1766600060001-200000-14000000"
    );
    assert_eq!(BlockSummary::from_directory_name(&name), Some(summary));
    for other in [
        "0000000007.log",
        "0000000007.tmp",
        "1-2-3-4",
        "1-2-3-4-5-6",
        "",
    ] {
        assert_eq!(BlockSummary::from_directory_name(other), None, "{other}");
    }
}
