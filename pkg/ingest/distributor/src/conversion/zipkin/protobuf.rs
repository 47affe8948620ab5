//! Decodes Zipkin spans in protobuf.

use std::net::IpAddr;

use otlp::WireError;
use otlp::protobuf_reader::Fields;

use super::super::attributes::{Attributes, Value};
use super::super::otlp_output::SpanKind;
use super::super::{ConversionError, trace_id};
use super::{Endpoint, Options, SpanWriter, ZipkinSpan};

/// Converts a `ListOfSpans`.
///
/// # Errors
///
/// [`ConversionError`] if the list is not protobuf. A malformed span becomes a placeholder that
/// fails validation.
pub fn list_of_spans(body: &[u8], options: Options) -> Result<Vec<u8>, ConversionError> {
    let mut spans = SpanWriter::default();
    let mut fields = Fields::new(body);
    while let Some((number, value)) = fields.read()? {
        if number == 1 {
            let span = span(value.bytes(number)?);
            spans.add(span.map(|span| span.convert(options)))?;
        }
    }
    Ok(spans.output.finish()?)
}

fn span(bytes: &[u8]) -> Result<ZipkinSpan<'_>, WireError> {
    let mut span = ZipkinSpan::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => span.trace_id = trace_id(value.bytes(number)?),
            2 => span.parent_id = value.bytes(number)?.try_into().ok(),
            3 => span.id = value.bytes(number)?.try_into().ok(),
            4 => span.kind = kind(value.varint(number)?),
            5 => span.name = value.bytes(number)?.into(),
            6 => span.timestamp = value.fixed64(number)?,
            7 => span.duration = value.varint(number)?,
            8 => span.local = endpoint(value.bytes(number)?)?,
            9 => span.remote = endpoint(value.bytes(number)?)?,
            10 => span.annotations.push(annotation(value.bytes(number)?)?),
            11 => tag(value.bytes(number)?, &mut span.tags)?,
            13 => span.is_shared = value.varint(number)? != 0,
            _ => {}
        }
    }
    Ok(span)
}

fn kind(number: u64) -> SpanKind {
    match number {
        1 => SpanKind::Client,
        2 => SpanKind::Server,
        3 => SpanKind::Producer,
        4 => SpanKind::Consumer,
        _ => SpanKind::Unspecified,
    }
}

fn endpoint(bytes: &[u8]) -> Result<Endpoint<'_>, WireError> {
    let mut endpoint = Endpoint::default();
    let (mut ipv4, mut ipv6) = (None, None);
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => endpoint.service_name = value.bytes(number)?.into(),
            2 => {
                ipv4 = <[u8; 4]>::try_from(value.bytes(number)?)
                    .ok()
                    .map(IpAddr::from)
            }
            3 => {
                ipv6 = <[u8; 16]>::try_from(value.bytes(number)?)
                    .ok()
                    .map(IpAddr::from)
            }
            4 => endpoint.port = value.varint(number)?.try_into().unwrap_or_default(),
            _ => {}
        }
    }
    endpoint.ip = ipv6.or(ipv4);
    Ok(endpoint)
}

fn annotation(bytes: &[u8]) -> Result<(u64, super::Text<'_>), WireError> {
    let (mut timestamp, mut text) = (0, &[][..]);
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => timestamp = value.fixed64(number)?,
            2 => text = value.bytes(number)?,
            _ => {}
        }
    }
    Ok((timestamp, text.into()))
}

/// Reads an entry of the map of tags.
fn tag<'a>(bytes: &'a [u8], tags: &mut Attributes<'a>) -> Result<(), WireError> {
    let (mut key, mut text) = (&[][..], &[][..]);
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => key = value.bytes(number)?,
            2 => text = value.bytes(number)?,
            _ => {}
        }
    }
    tags.push(key, Value::text(text));
    Ok(())
}
