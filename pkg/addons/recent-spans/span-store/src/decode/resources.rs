//! The resources and instrumentation scopes of spans. They are deduplicated by their encoded bytes.

use otlp::fields::{resource, scope};
use otlp::protobuf_reader::messages;
use otlp::{ResourceSpans, ScopeSpans, WireError};
use xxhash_rust::xxh3::xxh3_64;

use super::attribute_columns::AttributeColumns;
use super::dictionary::{Dictionary, ValueColumn};
use crate::block::schema::ValueType;
use crate::trace_builder::encode_resource;

/// The distinct pairs of resource and instrumentation scope.
#[derive(Debug, Default)]
pub(crate) struct Resources {
    /// Encoded `ResourceSpans` with one scope and no spans.
    pub(crate) encoded: Dictionary,
    pub(crate) attributes: AttributeColumns,
    pub(crate) scope_attributes: AttributeColumns,
    pub(crate) scope_names: ValueColumn,
    pub(crate) scope_versions: ValueColumn,
    /// The resource of each span.
    pub(crate) rows: Vec<u32>,
    message: Vec<u8>,
    scope: Vec<u8>,
}

impl Resources {
    pub(crate) fn new(attributes: AttributeColumns, scope_attributes: AttributeColumns) -> Self {
        Self {
            attributes,
            scope_attributes,
            ..Self::default()
        }
    }

    /// Returns the number of the resource and scope, and adds them if they are new.
    pub(crate) fn find_or_add(
        &mut self,
        resource_spans: ResourceSpans<'_>,
        scope_spans: ScopeSpans<'_>,
    ) -> Result<u32, WireError> {
        let (scope, message) = (&mut self.scope, &mut self.message);
        encode_resource(resource_spans, scope_spans, scope, message)?;
        let known = self.encoded.len();
        let number = self.encoded.number(ValueType::Other, &self.message);
        if number as usize == known {
            // A part that is not valid has no columns. The spans are stored nevertheless.
            let _ = self.add_columns(number, resource_spans, scope_spans);
        }
        Ok(number)
    }

    fn add_columns(
        &mut self,
        row: u32,
        resource_spans: ResourceSpans<'_>,
        scope_spans: ScopeSpans<'_>,
    ) -> Result<(), WireError> {
        for resource in resource_spans.resources() {
            for attribute in messages(resource?, resource::ATTRIBUTES) {
                self.attributes.add(row, attribute);
            }
        }
        let scope = scope_spans.scope()?;
        for (column, value) in [
            (&mut self.scope_names, scope.name),
            (&mut self.scope_versions, scope.version),
        ] {
            if !value.is_empty() {
                column.push(row, ValueType::String, value);
            }
        }
        for scope in scope_spans.scopes() {
            for attribute in messages(scope?, scope::ATTRIBUTES) {
                self.scope_attributes.add(row, attribute);
            }
        }
        Ok(())
    }

    /// Returns the ids of the resources: hashes of their bytes, so that they are the same in all blocks.
    pub(crate) fn ids(&self) -> Vec<i64> {
        let values = self.encoded.values();
        values.map(|(_, message)| xxh3_64(message) as i64).collect()
    }
}
