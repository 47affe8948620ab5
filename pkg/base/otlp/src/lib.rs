//! OTLP trace requests as encoded bytes: reading, validating, splitting and rewriting them without
//! decoding them into owned messages.
//!
//! [`view`] has borrowed views of the messages. [`validate`], [`split`] and the other modules work
//! on the same bytes. [`json`] converts OTLP/JSON to protobuf. [`fields`] names the field numbers.
//!
//! Nothing here allocates memory for each span.

pub mod copy_fields;
pub mod fields;
pub mod json;
pub mod protobuf_reader;
pub mod sanitize;
mod schema;
pub mod selection;
pub mod split;
pub mod truncate_attributes;
pub mod undecodable_spans;
pub mod validate;
pub mod view;

pub use protobuf_reader::WireError;
pub use view::{AnyValue, KeyValue, Request, ResourceSpans, ScopeSpans, Span};

/// The attribute that is `true` on a server span with Zipkin's flag `shared`: the span has the id of its client
/// span. OTLP has no field for that.
pub const ZIPKIN_SHARED: &str = "zipkin.shared";
