//! Encodes the schemas of a snapshot. Only the parts that define its series are saved.

use encoding::{Fields, put_bytes, put_number, put_signed, put_varint};

use crate::binary_format::RestoreError;
use crate::native_histogram::NativeBuckets;
use crate::schema::{Metric, MetricKind, Schema};
use crate::update::MAX_METRICS;

const COUNTER: u8 = 0;
const GAUGE: u8 = 1;
const CLASSIC: u8 = 2;
const NATIVE: u8 = 3;
const CLASSIC_AND_NATIVE: u8 = 4;

/// Appends a schema, without help texts and units.
pub(super) fn put_schema(out: &mut Vec<u8>, schema: &Schema) {
    out.push(u8::from(schema.limits_labels()));
    put_varint(out, schema.metrics().count() as u64);
    for metric in schema.metrics() {
        put_bytes(out, metric.name.as_bytes());
        out.push(u8::from(metric.sparse));
        match &metric.kind {
            MetricKind::Counter => out.push(COUNTER),
            MetricKind::Gauge => out.push(GAUGE),
            MetricKind::ClassicHistogram { bounds } => {
                out.push(CLASSIC);
                put_bounds(out, bounds);
            }
            MetricKind::NativeHistogram { buckets } => {
                out.push(NATIVE);
                put_buckets(out, *buckets);
            }
            MetricKind::ClassicAndNative { bounds, buckets } => {
                out.push(CLASSIC_AND_NATIVE);
                put_bounds(out, bounds);
                put_buckets(out, *buckets);
            }
        }
    }
}

fn put_bounds(out: &mut Vec<u8>, bounds: &[f64]) {
    put_varint(out, bounds.len() as u64);
    bounds.iter().for_each(|bound| put_number(out, *bound));
}

fn put_buckets(out: &mut Vec<u8>, buckets: NativeBuckets) {
    put_signed(out, i64::from(buckets.schema()));
    put_varint(out, u64::from(buckets.max_buckets));
    put_signed(out, buckets.min_reset_ms);
}

/// Reads a schema. Help texts and units are empty.
pub(super) fn read_schema(fields: &mut Fields<'_>) -> Result<Schema, RestoreError> {
    let limits_labels = fields.byte()? != 0;
    let count: usize = fields.small()?;
    if count > MAX_METRICS {
        return Err(RestoreError::damaged("a label set has too many metrics"));
    }
    let mut metrics = Vec::new();
    for _ in 0..count {
        metrics.push(Metric {
            name: fields.text()?.to_owned(),
            help: "",
            unit: "",
            sparse: fields.byte()? != 0,
            kind: read_kind(fields)?,
        });
    }
    let schema = Schema::new(metrics);
    Ok(if limits_labels {
        schema.limiting_labels()
    } else {
        schema
    })
}

fn read_kind(fields: &mut Fields<'_>) -> Result<MetricKind, RestoreError> {
    Ok(match fields.byte()? {
        COUNTER => MetricKind::Counter,
        GAUGE => MetricKind::Gauge,
        CLASSIC => MetricKind::ClassicHistogram {
            bounds: read_bounds(fields)?,
        },
        NATIVE => MetricKind::NativeHistogram {
            buckets: read_buckets(fields)?,
        },
        CLASSIC_AND_NATIVE => MetricKind::ClassicAndNative {
            bounds: read_bounds(fields)?,
            buckets: read_buckets(fields)?,
        },
        _ => return Err(RestoreError::damaged("a kind of metric is unknown")),
    })
}

fn read_bounds(fields: &mut Fields<'_>) -> Result<Vec<f64>, RestoreError> {
    let count: u64 = fields.varint()?;
    (0..count).map(|_| Ok(fields.number()?)).collect()
}

fn read_buckets(fields: &mut Fields<'_>) -> Result<NativeBuckets, RestoreError> {
    let schema = i8::try_from(fields.signed()?);
    let schema = schema.map_err(|_| RestoreError::damaged("a number is too large"))?;
    NativeBuckets::restore(schema, fields.small()?, fields.signed()?)
        .ok_or(RestoreError::damaged("a native schema is unknown"))
}
