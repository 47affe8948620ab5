//! Checks that any response of a destination is interpreted without a panic and within bounds.
//!
//! Shared by the fuzz target and the replay of its corpus.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use spanmill_remote_write::Protocol;
use spanmill_remote_write::response::{Attempt, FailureCause, Response};

/// The longest delay that a response may cause.
const LONGEST: Duration = Duration::from_secs(5 * 60);

/// The largest text of a problem in bytes: a status with its name, and 1024 characters of UTF-8.
const MOST_BYTES: usize = 64 + 4 * 1024;

/// 2026-01-01.
const NOW: u64 = 1_767_225_600_000_000_000;

/// Parses `bytes` as a response: the status on a line, headers on their own lines, an empty line,
/// the body. Interprets it, and checks the bounds. Returns the outcomes in 1.0 and in 2.0, if it
/// is a response.
pub(crate) fn check(bytes: &[u8]) -> Option<[Attempt; 2]> {
    let mut rest = bytes;
    let status = StatusCode::from_bytes(line(&mut rest)).ok()?;
    let mut headers = HeaderMap::new();
    while !rest.is_empty() {
        let text = line(&mut rest);
        let Some(colon) = text.iter().position(|byte| *byte == b':') else {
            break;
        };
        let (name, value) = text.split_at(colon);
        let name = HeaderName::from_bytes(name);
        let value = HeaderValue::from_bytes(value.get(1..).unwrap_or_default());
        if let (Ok(name), Ok(value)) = (name, value) {
            headers.append(name, value);
        }
    }
    let response = Response {
        status,
        headers: &headers,
        body: rest,
    };
    for protocol in [Protocol::OtlpHttp, Protocol::OtlpGrpc] {
        check_bounds(
            status,
            protocol,
            &Attempt::from_response(&response, protocol, NOW),
        );
    }
    let read = [Protocol::V1, Protocol::V2].map(|protocol| {
        for now in [0, NOW, u64::MAX] {
            check_bounds(
                status,
                protocol,
                &Attempt::from_response(&response, protocol, now),
            );
        }
        Attempt::from_response(&response, protocol, NOW)
    });
    Some(read)
}

fn check_bounds(status: StatusCode, protocol: Protocol, attempt: &Attempt) {
    let is_otlp = matches!(protocol, Protocol::OtlpHttp | Protocol::OtlpGrpc);
    let problem = match attempt {
        Attempt::Delivered(written) => {
            assert!(
                status.is_success() || protocol == Protocol::OtlpGrpc,
                "{status}"
            );
            // In 2.0, only a response with counts is a success.
            assert_eq!(written.is_some(), protocol == Protocol::V2);
            return;
        }
        Attempt::PartlyDelivered { problem, .. } => {
            assert!(is_otlp, "{problem}");
            problem
        }
        Attempt::Failed {
            problem,
            retry_after,
            cause,
        } => {
            assert_ne!(*cause, FailureCause::NoResponse, "{problem}");
            assert!(*retry_after <= Some(LONGEST), "{retry_after:?}");
            problem
        }
        Attempt::Rejected { problem, .. } => {
            // Prometheus responds with 500 to some samples that it would never accept.
            let is_final = status == StatusCode::INTERNAL_SERVER_ERROR;
            assert!(is_otlp || !status.is_success() && (!status.is_server_error() || is_final));
            problem
        }
        Attempt::Redirected { problem, location } => {
            assert!(status.is_redirection());
            if let Some(location) = location {
                assert!(location.len() <= MOST_BYTES, "{} bytes", location.len());
                assert!(!location.contains(char::is_control), "{location:?}");
            }
            problem
        }
        Attempt::HistogramsDisabled { problem } => {
            assert!(status.is_client_error() || status.is_server_error());
            problem
        }
        Attempt::Unsupported { problem, .. } => {
            assert_eq!(protocol, Protocol::V2, "{problem}");
            problem
        }
    };
    assert!(problem.len() <= MOST_BYTES, "{} bytes", problem.len());
    assert!(!problem.contains(char::is_control), "{problem:?}");
}

/// Removes a line from the front, and returns it without its end.
fn line<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let end = rest.iter().position(|byte| *byte == b'\n');
    let (line, after) = rest.split_at(end.unwrap_or(rest.len()));
    *rest = after.get(1..).unwrap_or_default();
    line.strip_suffix(b"\r").unwrap_or(line)
}
