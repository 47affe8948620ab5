//! The numbers of OTLP's protobuf fields: one module for each message, with the names of the
//! specification. Other crates use these constants instead of numbers.
//!
//! A constant that ends in `_TAG` is the first byte of the encoded field, for fast paths. Messages
//! of metrics only list the fields that are written without generated code.
//!
//! Source: <https://github.com/open-telemetry/opentelemetry-proto/tree/main/opentelemetry/proto>.

#![allow(
    missing_docs,
    reason = "the specification describes each field under this name"
)]

use encoding::protobuf::{WireType, short_tag};

/// The field that leads to spans in both `ResourceSpans` and `ScopeSpans`, for code that treats
/// them alike.
pub const GROUP_ITEMS: u32 = scope_spans::SPANS;

/// `ExportTraceServiceRequest` and `TracesData`.
pub mod request {
    pub const RESOURCE_SPANS: u32 = 1;
}

/// `ResourceSpans`.
pub mod resource_spans {
    pub const RESOURCE: u32 = 1;
    pub const SCOPE_SPANS: u32 = 2;
    pub const SCHEMA_URL: u32 = 3;
}

/// `Resource`.
pub mod resource {
    use super::{WireType, short_tag};

    pub const ATTRIBUTES: u32 = 1;
    pub const DROPPED_ATTRIBUTES_COUNT: u32 = 2;
    pub const ENTITY_REFS: u32 = 3;

    pub const ATTRIBUTES_TAG: u8 = short_tag(ATTRIBUTES, WireType::Bytes);
}

/// `EntityRef`.
pub mod entity_ref {
    pub const SCHEMA_URL: u32 = 1;
    pub const TYPE: u32 = 2;
    pub const ID_KEYS: u32 = 3;
    pub const DESCRIPTION_KEYS: u32 = 4;
}

/// `ScopeSpans`.
pub mod scope_spans {
    pub const SCOPE: u32 = 1;
    pub const SPANS: u32 = 2;
    pub const SCHEMA_URL: u32 = 3;
}

/// `InstrumentationScope`.
pub mod scope {
    pub const NAME: u32 = 1;
    pub const VERSION: u32 = 2;
    pub const ATTRIBUTES: u32 = 3;
    pub const DROPPED_ATTRIBUTES_COUNT: u32 = 4;
}

/// `Span`.
pub mod span {
    use super::{WireType, short_tag};

    pub const TRACE_ID: u32 = 1;
    pub const SPAN_ID: u32 = 2;
    pub const TRACE_STATE: u32 = 3;
    pub const PARENT_SPAN_ID: u32 = 4;
    pub const NAME: u32 = 5;
    pub const KIND: u32 = 6;
    pub const START_TIME_UNIX_NANO: u32 = 7;
    pub const END_TIME_UNIX_NANO: u32 = 8;
    pub const ATTRIBUTES: u32 = 9;
    pub const DROPPED_ATTRIBUTES_COUNT: u32 = 10;
    pub const EVENTS: u32 = 11;
    pub const DROPPED_EVENTS_COUNT: u32 = 12;
    pub const LINKS: u32 = 13;
    pub const DROPPED_LINKS_COUNT: u32 = 14;
    pub const STATUS: u32 = 15;
    pub const FLAGS: u32 = 16;

    pub const TRACE_ID_TAG: u8 = short_tag(TRACE_ID, WireType::Bytes);
    pub const SPAN_ID_TAG: u8 = short_tag(SPAN_ID, WireType::Bytes);
    pub const PARENT_SPAN_ID_TAG: u8 = short_tag(PARENT_SPAN_ID, WireType::Bytes);
    pub const NAME_TAG: u8 = short_tag(NAME, WireType::Bytes);
    pub const KIND_TAG: u8 = short_tag(KIND, WireType::Varint);
    pub const START_TIME_TAG: u8 = short_tag(START_TIME_UNIX_NANO, WireType::Fixed64);
    pub const END_TIME_TAG: u8 = short_tag(END_TIME_UNIX_NANO, WireType::Fixed64);
    pub const ATTRIBUTES_TAG: u8 = short_tag(ATTRIBUTES, WireType::Bytes);
}

/// `Event`.
pub mod event {
    pub const TIME_UNIX_NANO: u32 = 1;
    pub const NAME: u32 = 2;
    pub const ATTRIBUTES: u32 = 3;
    pub const DROPPED_ATTRIBUTES_COUNT: u32 = 4;
}

/// `Link`.
pub mod link {
    pub const TRACE_ID: u32 = 1;
    pub const SPAN_ID: u32 = 2;
    pub const TRACE_STATE: u32 = 3;
    pub const ATTRIBUTES: u32 = 4;
    pub const DROPPED_ATTRIBUTES_COUNT: u32 = 5;
    pub const FLAGS: u32 = 6;
}

/// `Status`.
pub mod status {
    pub const MESSAGE: u32 = 2;
    pub const CODE: u32 = 3;
}

/// `KeyValue`.
pub mod key_value {
    use super::{WireType, short_tag};

    pub const KEY: u32 = 1;
    pub const VALUE: u32 = 2;
    pub const KEY_STRINDEX: u32 = 3;

    pub const KEY_TAG: u8 = short_tag(KEY, WireType::Bytes);
    pub const VALUE_TAG: u8 = short_tag(VALUE, WireType::Bytes);
}

/// `AnyValue`.
pub mod any_value {
    use super::{WireType, short_tag};

    pub const STRING_VALUE: u32 = 1;
    pub const BOOL_VALUE: u32 = 2;
    pub const INT_VALUE: u32 = 3;
    pub const DOUBLE_VALUE: u32 = 4;
    pub const ARRAY_VALUE: u32 = 5;
    pub const KVLIST_VALUE: u32 = 6;
    pub const BYTES_VALUE: u32 = 7;
    pub const STRING_VALUE_STRINDEX: u32 = 8;

    pub const STRING_VALUE_TAG: u8 = short_tag(STRING_VALUE, WireType::Bytes);
}

/// `ArrayValue`.
pub mod array_value {
    pub const VALUES: u32 = 1;
}

/// `KeyValueList`.
pub mod key_value_list {
    pub const VALUES: u32 = 1;
}

/// `ExportMetricsServiceRequest`.
pub mod metrics_request {
    pub const RESOURCE_METRICS: u32 = 1;
}

/// `ResourceMetrics`.
pub mod resource_metrics {
    pub const RESOURCE: u32 = 1;
    pub const SCOPE_METRICS: u32 = 2;
}

/// `ScopeMetrics`.
pub mod scope_metrics {
    pub const SCOPE: u32 = 1;
    pub const METRICS: u32 = 2;
}

/// `Metric`.
pub mod metric {
    pub const GAUGE: u32 = 5;
    pub const SUM: u32 = 7;
    pub const HISTOGRAM: u32 = 9;
    pub const EXPONENTIAL_HISTOGRAM: u32 = 10;
}

/// `Gauge`, `Sum`, `Histogram` and `ExponentialHistogram`.
pub mod metric_data {
    pub const DATA_POINTS: u32 = 1;
}

/// `NumberDataPoint`.
pub mod number_data_point {
    pub const ATTRIBUTES: u32 = 7;
}

/// `HistogramDataPoint`.
pub mod histogram_data_point {
    pub const ATTRIBUTES: u32 = 9;
}

/// `ExponentialHistogramDataPoint`.
pub mod exponential_histogram_data_point {
    pub const ATTRIBUTES: u32 = 1;
}
