//! Error responses with a `google.rpc.Status`, as OTLP defines them.
//!
//! A response has the format of its request: gRPC, OTLP/HTTP in protobuf or JSON, or plain text.
//! See <https://opentelemetry.io/docs/specs/otlp/#failures-1>.

use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse as _;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use prost::Message;
use proto::rpc;
use serde_json::{Value, json};
use tonic::Code;

/// The format of an OTLP/HTTP response: that of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaType {
    /// `application/x-protobuf`.
    Protobuf,
    /// `application/json`.
    Json,
}

/// An error to report to a client: the content of a `google.rpc.Status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorResponse {
    /// The gRPC code.
    pub code: Code,
    /// A sentence for the client.
    pub message: String,
    /// The delay after which the client may retry; `None` if a retry cannot succeed.
    pub retry_after: Option<Duration>,
    /// The invalid field of the request, and what is wrong with it.
    pub bad_field: Option<(String, String)>,
}

/// The shortest delay that `Retry-After` names.
///
/// The SDKs for Python, JavaScript and Java make five or six attempts, and use the header in place
/// of their exponential back-off, so a shorter delay uses up their attempts sooner. Without the
/// header, their attempts end after 7 or 8 s, which can be too early for a longer delay. No client shortens
/// its back-off for a `RetryInfo`, so that has every delay. The measurements are in
/// `docs/operators/receivers.md`.
const MIN_RETRY_AFTER_HEADER: Duration = Duration::from_secs(3);

const RETRY_INFO: &str = "type.googleapis.com/google.rpc.RetryInfo";
const BAD_REQUEST: &str = "type.googleapis.com/google.rpc.BadRequest";

impl MediaType {
    /// Returns the value of `Content-Type`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Protobuf => "application/x-protobuf",
            Self::Json => "application/json",
        }
    }
}

impl ErrorResponse {
    /// Creates an error that is not worth a retry.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            retry_after: None,
            bad_field: None,
        }
    }

    /// Asks the client to retry after a delay.
    #[must_use]
    pub fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after = Some(delay);
        self
    }

    /// Names the invalid field of the request.
    #[must_use]
    pub fn bad_field(mut self, field: impl Into<String>, problem: impl Into<String>) -> Self {
        self.bad_field = Some((field.into(), problem.into()));
        self
    }

    /// Returns an encoded `google.rpc.Status`.
    pub fn to_protobuf(&self) -> Bytes {
        let mut details = Vec::new();
        if let Some(delay) = self.retry_after {
            details.push(retry_info_detail(delay));
        }
        if let Some((field, description)) = &self.bad_field {
            let detail = rpc::BadRequest {
                field_violations: vec![rpc::bad_request::FieldViolation {
                    field: field.clone(),
                    description: description.clone(),
                }],
            };
            details.push(prost_types::Any {
                type_url: BAD_REQUEST.to_owned(),
                value: detail.encode_to_vec(),
            });
        }
        rpc::Status {
            code: self.code as i32,
            message: self.message.clone(),
            details,
        }
        .encode_to_vec()
        .into()
    }

    /// Returns a `google.rpc.Status` in the JSON mapping of protobuf.
    pub fn to_json(&self) -> Bytes {
        let mut details = Vec::new();
        if let Some(delay) = self.retry_after {
            let seconds = format!("{}s", delay.as_secs_f64());
            details.push(json!({"@type": RETRY_INFO, "retryDelay": seconds}));
        }
        if let Some((field, description)) = &self.bad_field {
            details.push(json!({
                "@type": BAD_REQUEST,
                "fieldViolations": [{"field": field, "description": description}],
            }));
        }
        let mut status = json!({"code": self.code as i32, "message": self.message});
        if let (false, Value::Object(fields)) = (details.is_empty(), &mut status) {
            fields.insert("details".to_owned(), Value::Array(details));
        }
        status.to_string().into()
    }

    /// Returns an OTLP/HTTP response, with `Retry-After` if the client has to wait long.
    pub fn to_http(&self, status: StatusCode, media_type: MediaType) -> Response<Body> {
        let body = match media_type {
            MediaType::Protobuf => self.to_protobuf(),
            MediaType::Json => self.to_json(),
        };
        let content_type = [(header::CONTENT_TYPE, media_type.as_str())];
        self.with_retry_after((status, content_type, body).into_response())
    }

    /// Returns a response in the format of a request with these headers: gRPC, OTLP/HTTP or text.
    /// `status` applies to the latter two.
    pub fn to_response(&self, status: StatusCode, request: &HeaderMap) -> Response<Body> {
        let content_type = request.get(header::CONTENT_TYPE);
        let content_type = content_type.map_or(&b""[..], HeaderValue::as_bytes);
        let is_a = |media_type: &str| {
            // Parameters, such as a character set, may follow.
            let start = content_type.get(..media_type.len()).unwrap_or_default();
            start.eq_ignore_ascii_case(media_type.as_bytes())
        };
        if is_a("application/grpc") {
            return self.to_grpc().into_http();
        }
        let media_types = [MediaType::Protobuf, MediaType::Json];
        match media_types.into_iter().find(|one| is_a(one.as_str())) {
            Some(media_type) => self.to_http(status, media_type),
            None => self.with_retry_after((status, format!("{}\n", self.message)).into_response()),
        }
    }

    /// Adds `Retry-After` to a response if the client has to wait long. For a short delay, the
    /// client's own back-off lasts longer.
    pub fn with_retry_after(&self, mut response: Response<Body>) -> Response<Body> {
        if let Some(delay) = self.retry_after.filter(|it| *it >= MIN_RETRY_AFTER_HEADER) {
            let headers = response.headers_mut();
            headers.insert(header::RETRY_AFTER, whole_seconds(delay).into());
        }
        response
    }

    /// Returns a gRPC status, with details if there are any.
    pub fn to_grpc(&self) -> tonic::Status {
        if self.retry_after.is_none() && self.bad_field.is_none() {
            return tonic::Status::new(self.code, self.message.clone());
        }
        tonic::Status::with_details(self.code, self.message.clone(), self.to_protobuf())
    }
}

/// Adds a `RetryInfo` to a gRPC status: OTLP clients retry after the delay.
pub fn retry_info(status: tonic::Status, delay: Duration) -> tonic::Status {
    ErrorResponse::new(status.code(), status.message())
        .retry_after(delay)
        .to_grpc()
}

fn retry_info_detail(delay: Duration) -> prost_types::Any {
    let detail = rpc::RetryInfo {
        retry_delay: Some(prost_types::Duration {
            seconds: i64::try_from(delay.as_secs()).unwrap_or(i64::MAX),
            nanos: i32::try_from(delay.subsec_nanos()).unwrap_or(0),
        }),
    };
    prost_types::Any {
        type_url: RETRY_INFO.to_owned(),
        value: detail.encode_to_vec(),
    }
}

/// Returns the value of `Retry-After`. It is rounded up, so that the retry is not too early.
fn whole_seconds(delay: Duration) -> u64 {
    delay.as_secs() + u64::from(delay.subsec_nanos() > 0)
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn overloaded() -> ErrorResponse {
        ErrorResponse::new(Code::Unavailable, "try \"later\"")
            .retry_after(Duration::from_millis(11_500))
    }

    #[test]
    fn protobuf_reads_back_with_its_details() {
        let failure = overloaded().bad_field("spans[3].trace_id", "is 15 bytes long");
        let status = rpc::Status::decode(failure.to_protobuf()).unwrap();
        assert_eq!(
            (status.code, status.message.as_str()),
            (14, "try \"later\"")
        );
        assert_eq!(status.details.len(), 2);
        assert_eq!(status.details[0].type_url, RETRY_INFO);
        let retry = rpc::RetryInfo::decode(status.details[0].value.as_slice()).unwrap();
        let delay = retry.retry_delay.unwrap();
        assert_eq!((delay.seconds, delay.nanos), (11, 500_000_000));
        let bad = rpc::BadRequest::decode(status.details[1].value.as_slice()).unwrap();
        assert_eq!(bad.field_violations[0].field, "spans[3].trace_id");
    }

    #[test]
    fn json_is_the_canonical_form() {
        assert_eq!(
            overloaded().to_json(),
            r#"{"code":14,"message":"try \"later\"","details":[{"@type":"type.googleapis.com/google.rpc.RetryInfo","retryDelay":"11.5s"}]}"#
        );
        assert_eq!(
            ErrorResponse::new(Code::InvalidArgument, "bad").to_json(),
            r#"{"code":3,"message":"bad"}"#
        );
    }

    #[tokio::test]
    async fn http_response_has_type_status_and_rounded_up_delay() {
        let response = overloaded().to_http(StatusCode::SERVICE_UNAVAILABLE, MediaType::Protobuf);
        assert_eq!(response.status(), 503);
        assert_eq!(response.headers()["content-type"], "application/x-protobuf");
        assert_eq!(response.headers()["retry-after"], "12");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, overloaded().to_protobuf());

        let response = ErrorResponse::new(Code::InvalidArgument, "bad")
            .to_http(StatusCode::BAD_REQUEST, MediaType::Json);
        assert_eq!(response.headers()["content-type"], "application/json");
        assert!(!response.headers().contains_key("retry-after"));
    }

    #[test]
    fn header_names_only_a_long_delay() {
        for (millis, want) in [(1_000, None), (2_999, None), (3_000, Some("3"))] {
            let failure = overloaded().retry_after(Duration::from_millis(millis));
            let response = failure.to_http(StatusCode::TOO_MANY_REQUESTS, MediaType::Protobuf);
            let header = response.headers().get(header::RETRY_AFTER);
            assert_eq!(header.map(|it| it.to_str().unwrap()), want, "{millis}");
        }
    }

    #[test]
    fn response_has_the_format_of_its_request() {
        for (sent, want) in [
            ("application/grpc+proto", (200, "application/grpc", None)),
            (
                "application/x-protobuf",
                (503, "application/x-protobuf", Some("12")),
            ),
            (
                "Application/JSON; charset=utf-8",
                (503, "application/json", Some("12")),
            ),
            (
                "application/vnd.apache.thrift.binary",
                (503, "text/plain; charset=utf-8", Some("12")),
            ),
        ] {
            let mut request = HeaderMap::new();
            request.insert(header::CONTENT_TYPE, HeaderValue::from_static(sent));
            let response = overloaded().to_response(StatusCode::SERVICE_UNAVAILABLE, &request);
            let text = |name| {
                response
                    .headers()
                    .get(name)
                    .map(|value| value.to_str().unwrap())
            };
            let got = (
                response.status().as_u16(),
                text(header::CONTENT_TYPE).unwrap(),
                text(header::RETRY_AFTER),
            );
            assert_eq!(got, want, "{sent}");
        }
    }

    #[test]
    fn grpc_status_carries_retry_info_only_when_asked() {
        let status = retry_info(tonic::Status::unavailable("busy"), Duration::from_secs(5));
        assert_eq!(
            (status.code(), status.message()),
            (Code::Unavailable, "busy")
        );
        let details = rpc::Status::decode(status.details()).unwrap();
        assert_eq!((details.code, details.details.len()), (14, 1));
        assert!(
            ErrorResponse::new(Code::ResourceExhausted, "x")
                .to_grpc()
                .details()
                .is_empty()
        );
    }
}
