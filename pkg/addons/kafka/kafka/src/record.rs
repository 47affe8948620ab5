//! Decodes records: finds their tenant, and converts their value to OTLP in protobuf.

use std::collections::HashMap;
use std::error::Error;

use distributor::config::receivers::kafka::{
    KafkaConfig, KafkaTenantConfig, RecordEncoding, TenantSource,
};
use distributor::conversion::{ConversionError, jaeger, zipkin};
use encoding::protobuf::put_field;
use model::{InvalidTenantId, TenantId};
use otlp::WireError;
use otlp::fields::request;
use otlp::protobuf_reader::Fields;

mod jaeger_json;

/// The number of cached tenant ids at which the cache is cleared.
const MAX_CACHED_TENANTS: usize = 16_384;

/// The field of Tempo's records with the spans of one trace, in the format of an OTLP request.
const TEMPO_TRACE: u32 = 2;
/// The field of Tempo's records that excludes them from metrics.
const TEMPO_SKIP_METRICS: u32 = 5;

/// Decodes the records of one receiver.
#[derive(Debug)]
pub struct RecordDecoder {
    encoding: RecordEncoding,
    max_bytes: usize,
    source: TenantSource,
    names: KafkaTenantConfig,
    default_tenant: Option<TenantId>,
    /// Parsed ids, so that a record needs no allocation.
    tenants: HashMap<Box<[u8]>, TenantId>,
    /// The last result, which saves the look-up in a run of records.
    last_tenant: Option<TenantId>,
}

/// The reason why a record is skipped.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The value is not in the configured format.
    #[error(
        "the record is not {encoding} ({problem}); set traces.encoding to the format of the producer"
    )]
    Invalid {
        /// The configured format.
        encoding: RecordEncoding,
        /// The start of the decoder's message.
        problem: String,
    },
    /// The value, or its conversion, has this many bytes.
    #[error(
        "the record has {0} bytes; raise max_record_bytes, or let the producer write smaller batches"
    )]
    TooLarge(usize),
    /// The value is missing or empty.
    #[error("the record has no value")]
    NoValue,
    /// The record names no tenant.
    #[error("the record has no tenant; {}", missing_tenant_advice(*.0))]
    NoTenant(TenantSource),
    /// The record's headers name different tenants.
    #[error("the headers of the record name more than one tenant")]
    SeveralTenants,
    /// The record's tenant is not a valid id.
    #[error("the record has no valid tenant ({0}); check tenant.from")]
    InvalidTenant(InvalidTenantId),
    /// Tempo has marked the record.
    #[error("Tempo has excluded the record from metrics")]
    SkipMetrics,
}

impl RecordDecoder {
    /// Returns a decoder. Without multi-tenancy, all records belong to the single tenant.
    pub fn new(config: &KafkaConfig, multitenancy_enabled: bool) -> Self {
        let (source, default_tenant) = if multitenancy_enabled {
            (
                config.tenant_source(),
                TenantId::parse(&config.tenant.id).ok(),
            )
        } else {
            (TenantSource::Setting, Some(TenantId::single()))
        };
        Self {
            encoding: config.traces.encoding,
            max_bytes: config.max_record_bytes.as_usize(),
            source,
            names: config.tenant.clone(),
            default_tenant,
            tenants: HashMap::new(),
            last_tenant: None,
        }
    }

    /// Returns the tenant of a record. `headers` has names and values.
    ///
    /// # Errors
    ///
    /// If the record does not name one valid tenant.
    pub fn tenant<'a>(
        &mut self,
        topic: &str,
        key: Option<&[u8]>,
        headers: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<TenantId, RecordError> {
        let id = match self.source {
            TenantSource::Header => only_header(&self.names.header, headers)?,
            TenantSource::Key => key,
            TenantSource::Topic => topic
                .strip_prefix(&self.names.topic_prefix)
                .map(str::as_bytes),
            TenantSource::Setting => None,
        };
        let id = id.unwrap_or_default().trim_ascii();
        if id.is_empty() {
            return self
                .default_tenant
                .clone()
                .ok_or(RecordError::NoTenant(self.source));
        }
        self.last_tenant
            .take_if(|last| last.as_str().as_bytes() != id);
        if self.last_tenant.is_none() {
            self.last_tenant = self.tenants.get(id).cloned();
        }
        if let Some(tenant) = &self.last_tenant {
            return Ok(tenant.clone());
        }
        let tenant =
            TenantId::parse(&String::from_utf8_lossy(id)).map_err(RecordError::InvalidTenant)?;
        if self.tenants.len() >= MAX_CACHED_TENANTS {
            self.tenants.clear();
        }
        self.tenants.insert(id.into(), tenant.clone());
        Ok(tenant)
    }

    /// Appends the spans of a record to an OTLP request. Does not validate them.
    ///
    /// # Errors
    ///
    /// The reason why the record is skipped. Then `request` is unchanged.
    pub fn append(&self, value: Option<&[u8]>, request: &mut Vec<u8>) -> Result<(), RecordError> {
        let value = value
            .filter(|value| !value.is_empty())
            .ok_or(RecordError::NoValue)?;
        if value.len() > self.max_bytes {
            return Err(RecordError::TooLarge(value.len()));
        }
        let start = request.len();
        let error = match self.convert(value, request) {
            Ok(true) if request.len() - start <= self.max_bytes => return Ok(()),
            Ok(true) => RecordError::TooLarge(request.len() - start),
            Ok(false) => RecordError::SkipMetrics,
            Err(error) => RecordError::Invalid {
                encoding: self.encoding,
                // The message can quote the record.
                problem: error
                    .to_string()
                    .chars()
                    .filter(|character| !character.is_control())
                    .take(200)
                    .collect(),
            },
        };
        request.truncate(start);
        Err(error)
    }

    /// Appends the value as OTLP. Returns whether its spans are meant for metrics.
    fn convert(&self, value: &[u8], request: &mut Vec<u8>) -> Result<bool, Box<dyn Error>> {
        let options = zipkin::Options {
            parse_string_tags: false,
            resource_tags: &[],
        };
        let json = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
        match self.encoding {
            RecordEncoding::OtlpProto => append_otlp(value, request)?,
            RecordEncoding::Tempo => return append_tempo(value, request),
            RecordEncoding::OtlpJson => {
                let converted = otlp::json::to_protobuf(json)?;
                match converted.first_error {
                    Some(error) if converted.request.is_empty() => return Err(error.into()),
                    _ => request.extend(converted.request),
                }
            }
            RecordEncoding::JaegerProto => request.extend(jaeger_span(value)?),
            RecordEncoding::JaegerJson => {
                request.extend(jaeger_span(&jaeger_json::to_protobuf(json)?)?)
            }
            RecordEncoding::ZipkinProto => request.extend(zipkin::list_of_spans(value, options)?),
            RecordEncoding::ZipkinJson => request.extend(zipkin::v2_json(json, options)?),
        }
        Ok(true)
    }
}

impl RecordError {
    /// All results of [`reason`](Self::reason).
    pub const REASONS: [&str; 5] = [
        "invalid",
        "too_large",
        "no_value",
        "no_tenant",
        "skip_metrics",
    ];

    /// Returns the label value by which the record is counted.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Invalid { .. } => "invalid",
            Self::TooLarge(_) => "too_large",
            Self::NoValue => "no_value",
            Self::NoTenant(_) | Self::SeveralTenants | Self::InvalidTenant(_) => "no_tenant",
            Self::SkipMetrics => "skip_metrics",
        }
    }
}

fn missing_tenant_advice(source: TenantSource) -> &'static str {
    match source {
        TenantSource::Header | TenantSource::Key => {
            "the usual cause is a Collector's batch processor without metadata_keys, see docs/operators/kafka.md"
        }
        TenantSource::Topic => "the name of its topic must be tenant.topic_prefix and a tenant",
        TenantSource::Setting => "set tenant.id",
    }
}

fn only_header<'a>(
    wanted: &str,
    headers: impl IntoIterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<Option<&'a [u8]>, RecordError> {
    let mut values = headers
        .into_iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case(wanted.as_bytes()))
        .map(|(_, value)| value);
    let first = values.next();
    if values.any(|other| Some(other) != first) {
        return Err(RecordError::SeveralTenants);
    }
    Ok(first)
}

/// Returns whether a message has a field. Reads all fields, because a truncated one would swallow
/// the start of the next record in the request.
fn has_field(message: &[u8], field: u32) -> Result<bool, WireError> {
    let mut is_found = false;
    let mut fields = Fields::new(message);
    while let Some((number, value)) = fields.read()? {
        if number == field {
            value.bytes(number)?;
            is_found = true;
        }
    }
    Ok(is_found)
}

fn append_otlp(message: &[u8], request: &mut Vec<u8>) -> Result<(), Box<dyn Error>> {
    // Protobuf ignores unknown fields, so a record of Tempo would pass as an empty request.
    if !has_field(message, request::RESOURCE_SPANS)? && !message.is_empty() {
        return Err("it has no resource spans".into());
    }
    request.extend_from_slice(message);
    Ok(())
}

/// Appends the traces of a record of Tempo. Returns whether they are meant for metrics.
fn append_tempo(record: &[u8], request: &mut Vec<u8>) -> Result<bool, Box<dyn Error>> {
    let (mut has_traces, mut skips_metrics) = (false, false);
    let mut fields = Fields::new(record);
    while let Some((number, value)) = fields.read()? {
        match number {
            TEMPO_TRACE => {
                append_otlp(value.bytes(number)?, request)?;
                has_traces = true;
            }
            TEMPO_SKIP_METRICS => skips_metrics = value.varint(number)? != 0,
            _ => {}
        }
    }
    if !has_traces {
        return Err("it has no traces".into());
    }
    Ok(!skips_metrics)
}

/// Converts a Jaeger span as the only span of a request.
fn jaeger_span(span: &[u8]) -> Result<Vec<u8>, ConversionError> {
    // Field 1 is the trace id of Jaeger's span, the span of its batch, and the batch of its request.
    has_field(span, 1)?;
    let (mut batch, mut request) = (Vec::new(), Vec::new());
    put_field(&mut batch, 1, span);
    put_field(&mut request, 1, &batch);
    jaeger::post_spans(&request)
}
