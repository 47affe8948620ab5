//! Transcodes a Jaeger span from the JSON form of protobuf to protobuf. This is not the JSON of
//! Jaeger's user interface.
//!
//! Sources: `proto/api_v2/model.proto` of <https://github.com/jaegertracing/jaeger-idl>;
//! <https://protobuf.dev/programming-guides/json/>.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use encoding::protobuf::ProtobufWriter;
use serde_json::value::RawValue;

use self::Type::{Base64, Double, Elapsed, Enum, Integer, List, Message, Text, Timestamp};

/// The fields of a message: name in JSON, number and type.
type Schema = &'static [(&'static str, u32, Type)];

#[derive(Clone, Copy)]
enum Type {
    Text,
    Base64,
    Integer,
    Double,
    /// The names of the values, from 0 on.
    Enum(&'static [&'static str]),
    Timestamp,
    Elapsed,
    Message(Schema),
    List(Schema),
}

const SPAN: Schema = &[
    ("traceId", 1, Base64),
    ("spanId", 2, Base64),
    ("operationName", 3, Text),
    ("references", 4, List(REFERENCE)),
    ("startTime", 6, Timestamp),
    ("duration", 7, Elapsed),
    ("tags", 8, List(TAG)),
    ("logs", 9, List(LOG)),
    ("process", 10, Message(PROCESS)),
];
const REFERENCE: Schema = &[
    ("traceId", 1, Base64),
    ("spanId", 2, Base64),
    ("refType", 3, Enum(&["CHILD_OF", "FOLLOWS_FROM"])),
];
const TAG: Schema = &[
    ("key", 1, Text),
    (
        "vType",
        2,
        Enum(&["STRING", "BOOL", "INT64", "FLOAT64", "BINARY"]),
    ),
    ("vStr", 3, Text),
    ("vBool", 4, Enum(&["false", "true"])),
    ("vInt64", 5, Integer),
    ("vFloat64", 6, Double),
    ("vBinary", 7, Base64),
];
const LOG: Schema = &[("timestamp", 1, Timestamp), ("fields", 2, List(TAG))];
const PROCESS: Schema = &[("serviceName", 1, Text), ("tags", 2, List(TAG))];

/// Returns the span in protobuf.
pub(super) fn to_protobuf(json: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    let mut writer = ProtobufWriter::default();
    write_message(SPAN, std::str::from_utf8(json)?, &mut writer)?;
    let span = writer.finish();
    if span.is_empty() {
        return Err("it has no field of a span".into());
    }
    Ok(span)
}

fn write_message(
    schema: Schema,
    json: &str,
    writer: &mut ProtobufWriter,
) -> Result<(), Box<dyn Error>> {
    let object: BTreeMap<&str, Option<&RawValue>> = serde_json::from_str(json)?;
    for (name, number, kind) in schema {
        if let Some(Some(value)) = object.get(name) {
            write_field(*number, *kind, value.get(), writer)
                .map_err(|error| format!("{name}: {error}"))?;
        }
    }
    Ok(())
}

fn write_field(
    number: u32,
    kind: Type,
    json: &str,
    writer: &mut ProtobufWriter,
) -> Result<(), Box<dyn Error>> {
    let text = || serde_json::from_str::<String>(json);
    // Numbers may be written as text.
    let word = json.trim_matches('"');
    match kind {
        Text => writer.bytes(number, text()?.as_bytes(), false),
        Base64 => writer.bytes(number, &STANDARD.decode(text()?)?, false),
        Integer => writer.varint(number, word.parse::<i64>()?.cast_unsigned(), false),
        Double => writer.fixed64(number, word.parse::<f64>()?.to_bits(), false),
        Enum(names) => {
            let index = names.iter().position(|name| *name == word);
            let index = index.or_else(|| word.parse().ok()).ok_or("unknown value")?;
            writer.varint(number, index as u64, false);
        }
        Timestamp => {
            let time = humantime::parse_rfc3339(word)?.duration_since(UNIX_EPOCH)?;
            write_time(number, time, writer)?;
        }
        Elapsed => {
            let seconds: f64 = word.trim_end_matches('s').parse()?;
            write_time(
                number,
                Duration::try_from_secs_f64(seconds.max(0.0))?,
                writer,
            )?;
        }
        Message(schema) => {
            let open = writer.open(number);
            write_message(schema, json, writer)?;
            writer.close(open)?;
        }
        List(schema) => {
            for item in serde_json::from_str::<Vec<&RawValue>>(json)? {
                write_field(number, Message(schema), item.get(), writer)?;
            }
        }
    }
    Ok(())
}

fn write_time(
    number: u32,
    time: Duration,
    writer: &mut ProtobufWriter,
) -> Result<(), Box<dyn Error>> {
    let open = writer.open(number);
    writer.varint(1, time.as_secs(), false);
    writer.varint(2, time.subsec_nanos().into(), false);
    Ok(writer.close(open)?)
}
