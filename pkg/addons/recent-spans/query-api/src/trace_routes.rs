//! `/api/traces/{id}` and `/api/v2/traces/{id}`: all spans of a trace.

use axum::extract::Path;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use encoding::protobuf::{put_field, put_varint_field};
use serde_json::json;
use server::request_job::streamed;

use super::error::QueryError;
use super::span_queries::TraceAnswer;
use super::trace_json::write_resources;
use super::{ApiRequest, HttpResult, JSON, with_notice};

/// The media type with which Grafana asks for protobuf.
const PROTOBUF: &str = "application/protobuf";

/// Parses a trace id: up to 32 hexadecimal digits. Leading zeros can be missing.
pub fn parse_trace_id(text: &str) -> Result<[u8; 16], QueryError> {
    // `from_str_radix` also accepts a leading `+`.
    let is_hex = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u128::from_str_radix(text, 16).ok().filter(|_| is_hex);
    let invalid = || QueryError::not_accepted("trace id", text, "up to 32 hexadecimal digits");
    number.map(u128::to_be_bytes).ok_or_else(invalid)
}

/// `/api/traces/{id}`. An unknown trace is 404.
pub(super) async fn trace(Path(id): Path<String>, request: ApiRequest) -> HttpResult {
    let answer = find(&request, &id).await?;
    if answer.trace.is_empty() {
        if let Some(reason) = answer.incomplete {
            let message = format!("no span of this trace was found, but {reason}\n");
            let status = if answer.has_unread_spans {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::NOT_FOUND
            };
            return Ok((status, message).into_response());
        }
        let message = "no span of this trace is kept\n";
        return Ok((StatusCode::NOT_FOUND, message).into_response());
    }
    let response = if accepts_protobuf(&request.headers) {
        ([(CONTENT_TYPE, PROTOBUF)], answer.trace).into_response()
    } else {
        streamed(&request.headers, JSON, move |out| {
            out.write_all(br#"{"batches":"#)?;
            write_resources(&answer.trace, out)?;
            out.write_all(b"}")
        })
    };
    Ok(with_notice(response, answer.incomplete.as_deref()))
}

/// `/api/v2/traces/{id}`. An unknown trace is empty.
pub(super) async fn trace_with_status(Path(id): Path<String>, request: ApiRequest) -> HttpResult {
    let answer = find(&request, &id).await?;
    if accepts_protobuf(&request.headers) {
        scheduler::reserve(answer.trace.len())?;
        return Ok(([(CONTENT_TYPE, PROTOBUF)], encode_with_status(&answer)).into_response());
    }
    Ok(streamed(&request.headers, JSON, move |out| {
        out.write_all(br#"{"trace":{"#)?;
        if !answer.trace.is_empty() {
            out.write_all(br#""resourceSpans":"#)?;
            write_resources(&answer.trace, out)?;
        }
        out.write_all(br#"},"metrics":{}"#)?;
        if let Some(reason) = answer.incomplete {
            write!(out, r#","status":"PARTIAL","message":{}"#, json!(reason))?;
        }
        out.write_all(b"}")
    }))
}

async fn find(request: &ApiRequest, id: &str) -> Result<TraceAnswer, QueryError> {
    let id = parse_trace_id(id)?;
    let times = request.parameters.seconds()?;
    if !request.has_spans() {
        return Ok(TraceAnswer::default());
    }
    request.queries.trace(&request.tenants, id, times).await
}

fn accepts_protobuf(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains(PROTOBUF))
}

/// Encodes Tempo's message `TraceByIDResponse`: `trace` = 1, `status` = 3, `message` = 4.
fn encode_with_status(answer: &TraceAnswer) -> Vec<u8> {
    let reason_bytes = answer.incomplete.as_ref().map_or(0, String::len);
    let mut response = Vec::with_capacity(answer.trace.len() + reason_bytes + 16);
    put_field(&mut response, 1, &answer.trace);
    if let Some(reason) = &answer.incomplete {
        put_field(&mut response, 4, reason.as_bytes());
        put_varint_field(&mut response, 3, 1);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_ids_can_lack_leading_zeros() {
        assert_eq!(parse_trace_id("1ff").unwrap(), 0x1ff_u128.to_be_bytes());
        assert_eq!(parse_trace_id(&"f".repeat(32)).unwrap(), [255; 16]);
        for id in ["", "xyz", "+1", &"0".repeat(33)] {
            let is_short = id.len() == 33;
            assert_eq!(parse_trace_id(id).is_ok(), is_short, "{id}");
        }
    }
}
