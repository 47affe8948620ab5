//! The columns of a block's Parquet files. `docs/internals/block-format.md` describes them for people who read
//! blocks with other tools.
//!
//! `spans.parquet` has one row per span, sorted by trace id, then by arrival, in one row group:
//!
//! | column | type | encoding |
//! |---|---|---|
//! | `trace_id` | 16 bytes | dictionary in ascending order |
//! | `span_id`, `parent_span_id` | 8 bytes, big-endian; a root has no parent | plain |
//! | `start_time` | timestamp in nanoseconds, UTC | delta |
//! | `duration_ns` | `INT64`; negative if a span ends before it starts | delta |
//! | `name`, `kind`, `status`, `status_message` | string | dictionary |
//! | `resource_id` | `INT64` | dictionary, in the order of the rows of `resources.parquet` |
//! | `span.<key>` | string, `INT64`, `DOUBLE`, `BOOLEAN` or bytes | dictionary; booleans are plain |
//! | `rest` | bytes | dictionary |
//!
//! `resources.parquet` has one row per resource and instrumentation scope. Its columns are
//! `resource_id`, `resource.<key>`, `instrumentation_name`, `instrumentation_version`,
//! `instrumentation.<key>` and `otlp`.
//!
//! Every column chunk has one data page (version 2) and at most one dictionary page. An optional column
//! has one bit per row as definition levels.

use parquet::file::metadata::KeyValue;
use parquet::schema::types::ColumnDescPtr;
use query_syntax::ast::Scope;

/// The version of the format, in the metadata of both files under [`VERSION_KEY`].
pub const VERSION: &str = "1";

/// The metadata key of the format's version.
pub const VERSION_KEY: &str = "spanmill.version";

/// The metadata key that maps columns to attributes. Its value has one line per column, see
/// [`AttributeColumn::to_line`].
pub const ATTRIBUTES_KEY: &str = "spanmill.attributes";

/// The metadata key of the attributes that at least one span has only in [`REST`]. Its value has one
/// attribute key per line, with the escapes of [`escape`]. `*` is any key.
pub const REST_ATTRIBUTES_KEY: &str = "spanmill.rest_attributes";

/// The metadata key of checksums. Its value has one CRC-32 per line, in hexadecimal: one for the bytes of each
/// column, then [`names_checksum`].
pub const CHECKSUMS_KEY: &str = "spanmill.checksums";

/// The trace id.
pub const TRACE_ID: &str = "trace_id";
/// The span id.
pub const SPAN_ID: &str = "span_id";
/// The span id of the parent. A root has none.
pub const PARENT_SPAN_ID: &str = "parent_span_id";
/// The start.
pub const START_TIME: &str = "start_time";
/// The duration in nanoseconds.
pub const DURATION_NS: &str = "duration_ns";
/// The name of the span.
pub const NAME: &str = "name";
/// The kind, as a word of [`KINDS`].
pub const KIND: &str = "kind";
/// The status, as a word of [`STATUSES`].
pub const STATUS: &str = "status";
/// The status message. A span without one has no value.
pub const STATUS_MESSAGE: &str = "status_message";
/// Refers to a row of `resources.parquet`. In `spans.parquet`, the index in the dictionary is the
/// number of the row.
pub const RESOURCE_ID: &str = "resource_id";
/// An encoded OTLP `Span` with the fields that have no column: events, links, trace state, flags and
/// dropped counts, and attributes whose keys have no column. A span without any of them has no value.
pub const REST: &str = "rest";
/// The name of the instrumentation scope.
pub const INSTRUMENTATION_NAME: &str = "instrumentation_name";
/// The version of the instrumentation scope.
pub const INSTRUMENTATION_VERSION: &str = "instrumentation_version";
/// An encoded OTLP `ResourceSpans` with the resource, one scope and no spans.
pub const OTLP: &str = "otlp";

/// The words for span kinds, in the order of their numbers in OTLP.
pub const KINDS: [&str; 6] = [
    "unspecified",
    "internal",
    "server",
    "client",
    "producer",
    "consumer",
];

/// The words for the status, in the order of their numbers in OTLP.
pub const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// The type of an attribute's values in one column. An attribute with values of several types has a
/// column for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ValueType {
    /// A string: `BYTE_ARRAY`, marked as UTF-8.
    String,
    /// An integer: `INT64`.
    Int,
    /// A floating-point number: `DOUBLE`.
    Float,
    /// A `BOOLEAN`.
    Bool,
    /// An array, a map, bytes or no value: `BYTE_ARRAY` with an encoded OTLP `AnyValue`.
    Other,
}

impl ValueType {
    /// All types.
    pub const ALL: [Self; 5] = [
        Self::String,
        Self::Int,
        Self::Float,
        Self::Bool,
        Self::Other,
    ];

    /// Returns the name of the type in the metadata.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Int => "int",
            Self::Float => "float",
            Self::Bool => "bool",
            Self::Other => "other",
        }
    }
}

/// A column with the values of one attribute that have the same type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeColumn {
    /// The name of the column.
    pub column: String,
    /// The scope: span, resource or instrumentation.
    pub scope: Scope,
    /// The key of the attribute.
    pub key: String,
    /// The type of the values.
    pub value_type: ValueType,
}

impl AttributeColumn {
    /// Returns the column for values of this type. The first type of a key has the name `span.<key>`,
    /// every other one `span.<key>:<type>`.
    pub fn new(scope: Scope, key: &str, value_type: ValueType, is_first: bool) -> Self {
        let mut column = format!("{}.{key}", scope.name());
        if !is_first {
            column.push(':');
            column.push_str(value_type.name());
        }
        Self {
            column,
            scope,
            key: key.to_owned(),
            value_type,
        }
    }

    /// Returns the line of the metadata: column, scope, type and key, separated by tabs.
    pub fn to_line(&self) -> String {
        format!(
            "{}\t{}\t{}\t{}",
            escape(&self.column),
            self.scope.name(),
            self.value_type.name(),
            escape(&self.key)
        )
    }

    /// Reads a line of the metadata; `None` if it is invalid or from a later version.
    pub fn from_line(line: &str) -> Option<Self> {
        let mut fields = line.split('\t');
        let column = unescape(fields.next()?);
        let scope = fields.next()?;
        let scopes = [Scope::Span, Scope::Resource, Scope::Instrumentation];
        let scope = scopes.into_iter().find(|it| it.name() == scope)?;
        let name = fields.next()?;
        let mut types = ValueType::ALL.into_iter();
        Some(Self {
            column,
            scope,
            value_type: types.find(|it| it.name() == name)?,
            key: unescape(fields.next()?),
        })
    }
}

/// Escapes tabs, line breaks and backslashes for the metadata.
pub fn escape(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('\t', "\\t")
        .replace('\n', "\\n")
}

/// Reverses [`escape`].
pub fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        plain.push(match character {
            '\\' => match characters.next() {
                Some('t') => '\t',
                Some('n') => '\n',
                Some(other) => other,
                None => '\\',
            },
            other => other,
        });
    }
    plain
}

/// Returns the CRC-32 of the names of all columns and of the metadata about attributes. Damage there would make
/// an attribute disappear.
pub fn names_checksum(columns: &[ColumnDescPtr], metadata: &[KeyValue]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for column in columns {
        hasher.update(column.name().as_bytes());
    }
    for entry in metadata {
        if [ATTRIBUTES_KEY, REST_ATTRIBUTES_KEY].contains(&entry.key.as_str()) {
            hasher.update(entry.value.as_deref().unwrap_or_default().as_bytes());
        }
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_lines_name_any_attribute() {
        for key in ["http.route", "tab\tand\nline", "back\\slash\\t", ""] {
            for value_type in ValueType::ALL {
                let column = AttributeColumn::new(Scope::Span, key, value_type, false);
                let line = column.to_line();
                assert!(!line.contains('\n'));
                assert_eq!(AttributeColumn::from_line(&line), Some(column));
            }
        }
        let column = AttributeColumn::new(Scope::Resource, "service.name", ValueType::String, true);
        assert_eq!(
            column.to_line(),
            "resource.service.name\tresource\tstring\tservice.name"
        );
        assert_eq!(AttributeColumn::from_line("a\tplanet\tint\tb"), None);
    }
}
