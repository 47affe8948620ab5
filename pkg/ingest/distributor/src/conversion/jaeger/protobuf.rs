//! Decodes Jaeger spans in protobuf, which Jaeger sends over gRPC.

use encoding::protobuf::MessageTooLong;
use otlp::WireError;
use otlp::protobuf_reader::{FieldValue, Fields};

use super::super::attributes::{Attributes, Value};
use super::super::otlp_output::{Event, OtlpOutput};
use super::super::{ConversionError, trace_id};
use super::{JaegerSpan, Reference, event, nanoseconds, resource};

/// Converts a `PostSpansRequest`.
///
/// # Errors
///
/// [`ConversionError`] if the request, a batch or a process is not protobuf. A malformed span
/// becomes a placeholder that fails validation.
pub fn post_spans(request: &[u8]) -> Result<Vec<u8>, ConversionError> {
    let mut output = OtlpOutput::default();
    let mut fields = Fields::new(request);
    while let Some((number, value)) = fields.read()? {
        if number == 1 {
            batch(value.bytes(number)?, &mut output)?;
        }
    }
    Ok(output.finish()?)
}

/// Converts a batch. Its process is encoded after its spans, so a first pass reads it. A span may
/// have its own process, which takes precedence.
fn batch<'a>(batch: &'a [u8], output: &mut OtlpOutput<'a>) -> Result<(), ConversionError> {
    let mut batch_resource = Attributes::default();
    let mut fields = Fields::new(batch);
    while let Some((number, value)) = fields.read()? {
        if number == 2 {
            batch_resource = process(value.bytes(number)?)?;
        }
    }
    output.resource(&batch_resource)?;
    let mut has_own_processes = false;
    each_span(batch, |span| match span {
        Ok((span, None)) => span.write(output),
        Ok((_, Some(_))) => {
            has_own_processes = true;
            Ok(())
        }
        Err(_) => output.malformed_span(),
    })?;
    if !has_own_processes {
        return Ok(());
    }
    // Spans with their own process are written last. Otherwise the process of the batch would have
    // to be written again after each of them.
    each_span(batch, |span| match span {
        Ok((span, Some(own))) => {
            output.resource(&own)?;
            span.write(output)
        }
        Ok((_, None)) | Err(_) => Ok(()),
    })
}

fn each_span<'a>(
    batch: &'a [u8],
    mut take: impl FnMut(Result<WithProcess<'a>, WireError>) -> Result<(), MessageTooLong>,
) -> Result<(), ConversionError> {
    let mut fields = Fields::new(batch);
    while let Some((number, value)) = fields.read()? {
        if number == 1 {
            take(span(value.bytes(number)?))?;
        }
    }
    Ok(())
}

fn process(process: &[u8]) -> Result<Attributes<'_>, WireError> {
    let mut service_name: &[u8] = &[];
    let mut tags = Attributes::default();
    let mut fields = Fields::new(process);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => service_name = value.bytes(number)?,
            2 => tag(value.bytes(number)?, &mut tags)?,
            _ => {}
        }
    }
    Ok(resource(service_name, tags))
}

type WithProcess<'a> = (JaegerSpan<'a>, Option<Attributes<'a>>);

fn span(bytes: &[u8]) -> Result<WithProcess<'_>, WireError> {
    let mut span = JaegerSpan::default();
    let mut own = None;
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => span.trace_id = trace_id(value.bytes(number)?),
            2 => span.span_id = value.bytes(number)?.try_into().ok(),
            3 => span.operation = value.bytes(number)?.into(),
            4 => span.references.push(reference(value.bytes(number)?)?),
            6 => span.start = time(value.bytes(number)?)?,
            7 => span.duration = time(value.bytes(number)?)?,
            8 => tag(value.bytes(number)?, &mut span.tags)?,
            9 => span.logs.push(log(value.bytes(number)?)?),
            10 => own = Some(process(value.bytes(number)?)?),
            _ => {}
        }
    }
    Ok((span, own))
}

fn reference(bytes: &[u8]) -> Result<Reference, WireError> {
    let mut reference = Reference::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => reference.trace_id = trace_id(value.bytes(number)?),
            2 => reference.span_id = value.bytes(number)?.try_into().ok(),
            3 => reference.follows_from = value.varint(number)? == 1,
            _ => {}
        }
    }
    Ok(reference)
}

/// Reads a `Timestamp` or a `Duration`, which have the same fields.
fn time(bytes: &[u8]) -> Result<u64, WireError> {
    let (mut seconds, mut nanos) = (0, 0);
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => seconds = value.varint(number)? as i64,
            2 => nanos = value.varint(number)? as i64,
            _ => {}
        }
    }
    Ok(nanoseconds(seconds, nanos))
}

fn log(bytes: &[u8]) -> Result<Event<'_>, WireError> {
    let mut at = 0;
    let mut attributes = Attributes::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => at = time(value.bytes(number)?)?,
            2 => tag(value.bytes(number)?, &mut attributes)?,
            _ => {}
        }
    }
    Ok(event(at, attributes))
}

fn tag<'a>(bytes: &'a [u8], tags: &mut Attributes<'a>) -> Result<(), WireError> {
    let mut key: &[u8] = &[];
    let mut kind = 0;
    let (mut text, mut truth, mut int, mut double, mut binary) = (&[][..], false, 0, 0.0, &[][..]);
    let mut fields = Fields::new(bytes);
    while let Some((number, value)) = fields.read()? {
        match number {
            1 => key = value.bytes(number)?,
            2 => kind = value.varint(number)?,
            3 => text = value.bytes(number)?,
            4 => truth = value.varint(number)? != 0,
            5 => int = value.varint(number)? as i64,
            6 => double = f64::from_bits(FieldValue::fixed64(value, number)?),
            7 => binary = value.bytes(number)?,
            _ => {}
        }
    }
    let value = match kind {
        0 => Value::text(text),
        1 => Value::Bool(truth),
        2 => Value::Int(int),
        3 => Value::Double(double),
        4 => Value::Bytes(binary),
        _ => Value::text(format!("<Unknown Jaeger TagType \"{kind}\">").into_bytes()),
    };
    tags.push(key, value);
    Ok(())
}
