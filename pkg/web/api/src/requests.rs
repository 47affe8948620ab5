//! The definitions of a request and of a failed span for the verdict, the pages and the commands. The same tables classify a span
//! during ingest, and make the TraceQL conditions for stored spans.

use std::fmt;
use std::ops::Range;

/// The attributes with an HTTP status code, as a number or as text.
pub const HTTP_CODE_KEYS: [&str; 2] = ["http.response.status_code", "http.status_code"];
/// The attributes with a gRPC status code, as a number, or as text with its number or its name.
pub const GRPC_CODE_KEYS: [&str; 2] = ["rpc.grpc.status_code", "rpc.response.status_code"];
/// OpenTracing's tag for a failure, which proxies set instead of a status.
pub const ERROR_KEY: &str = "error";
/// The label with the kind of the spans that are tallied only because they can fail an edge. No series has it.
pub const ERROR_SIDE_LABEL: &str = "__error_side";

/// The TraceQL condition for spans by which work can enter a service.
pub const REQUESTS: &str = "(kind = server || kind = consumer || (kind != client && kind != producer && nestedSetParent < 0))";

/// The values of `Status.code` in OTLP.
const STATUS_UNSET: i32 = 0;
const STATUS_ERROR: i32 = 2;

const HTTP_REFUSALS: Range<i64> = 400..500;
const HTTP_ERRORS: Range<i64> = 500..600;

/// The status codes of gRPC, in the order of their numbers. The conventions say which are errors of the server:
/// <https://opentelemetry.io/docs/specs/semconv/rpc/grpc/>.
const GRPC_CODES: [(&str, Response); 17] = [
    ("OK", Response::Other),
    ("CANCELLED", Response::Refusal),
    ("UNKNOWN", Response::ServerError),
    ("INVALID_ARGUMENT", Response::Refusal),
    ("DEADLINE_EXCEEDED", Response::ServerError),
    ("NOT_FOUND", Response::Refusal),
    ("ALREADY_EXISTS", Response::Refusal),
    ("PERMISSION_DENIED", Response::Refusal),
    ("RESOURCE_EXHAUSTED", Response::Refusal),
    ("FAILED_PRECONDITION", Response::Refusal),
    ("ABORTED", Response::Refusal),
    ("OUT_OF_RANGE", Response::Refusal),
    ("UNIMPLEMENTED", Response::ServerError),
    ("INTERNAL", Response::ServerError),
    ("UNAVAILABLE", Response::GatewayError),
    ("DATA_LOSS", Response::ServerError),
    ("UNAUTHENTICATED", Response::Refusal),
];

/// The class of the response that a span has recorded. If its attributes disagree, the greatest class counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Response {
    /// A success, or none.
    #[default]
    Other,
    /// The span lasts as long as a connection, such as a WebSocket, or until its queue has a message.
    Wait,
    /// An error of the server, or the tag `error`.
    ServerError,
    /// A server error that blames a server further down.
    GatewayError,
    /// An answer such as 404, which is no fault of the server.
    Refusal,
}

/// The role and outcome of a span, which the labels of its series do not show.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpanClass {
    /// Whether it is a request.
    pub is_request: bool,
    /// The class of its response.
    pub response: Response,
    /// See [`Response::is_failure`].
    pub is_failed: bool,
    /// Whether it has a gRPC code other than `OK`, which the service graph does not read.
    pub is_grpc: bool,
}

/// A TraceQL condition, which [`Display`](fmt::Display) writes in parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The span has the status `error`, or no status and a server error.
    Error,
    /// The span has an answer such as 404.
    Refusal,
    /// The span has an error that is no refusal, as in [`Response::is_failure`].
    Failure,
}

impl Response {
    /// Classifies an HTTP status code.
    #[inline]
    pub fn of_http(code: i64) -> Self {
        match code {
            101 => Self::Wait,
            502..=504 => Self::GatewayError,
            _ if HTTP_REFUSALS.contains(&code) => Self::Refusal,
            _ if HTTP_ERRORS.contains(&code) => Self::ServerError,
            _ => Self::Other,
        }
    }

    /// Classifies the number of a gRPC status code.
    #[inline]
    pub fn of_grpc(code: i64) -> Self {
        let found = usize::try_from(code).ok().and_then(|it| GRPC_CODES.get(it));
        found.map_or(Self::Other, |(_, response)| *response)
    }

    /// Classifies the name of a gRPC status code.
    pub fn of_grpc_name(name: &[u8]) -> Self {
        let found = GRPC_CODES.iter().find(|it| it.0.as_bytes() == name);
        found.map_or(Self::Other, |(_, response)| *response)
    }

    /// Returns whether a span with this response and this status of OTLP has failed.
    #[inline]
    pub fn is_failure(self, status_code: i32) -> bool {
        self != Self::Refusal
            && (status_code == STATUS_ERROR || status_code == STATUS_UNSET && self.is_error())
    }

    #[inline]
    fn is_error(self) -> bool {
        matches!(self, Self::ServerError | Self::GatewayError)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error => write!(
                out,
                "(status = error || (status = unset && (span.{ERROR_KEY} = true || span.{ERROR_KEY} = \"true\" || {})))",
                has_code(HTTP_ERRORS, Response::is_error)
            ),
            Self::Refusal => {
                let is_refusal = |response| response == Response::Refusal;
                write!(out, "({})", has_code(HTTP_REFUSALS, is_refusal))
            }
            Self::Failure => write!(out, "({} && !{})", Self::Error, Self::Refusal),
        }
    }
}

/// Returns the condition for a range of HTTP codes, or for the gRPC codes of some classes.
fn has_code(http: Range<i64>, is_wanted: fn(Response) -> bool) -> String {
    let between = |key, quote, Range { start, end }: Range<i64>| {
        format!("(span.{key} >= {quote}{start}{quote} && span.{key} < {quote}{end}{quote})")
    };
    let mut parts = Vec::new();
    for key in HTTP_CODE_KEYS {
        parts.extend(["", "\""].map(|quote| between(key, quote, http.clone())));
    }
    let codes = (0_i64..).zip(GRPC_CODES).filter(|(_, it)| is_wanted(it.1));
    let (numbers, names): (Vec<_>, Vec<_>) = codes.map(|(number, it)| (number, it.0)).unzip();
    let texts = numbers.iter().map(i64::to_string);
    let texts: Vec<_> = texts.chain(names.into_iter().map(str::to_owned)).collect();
    for key in GRPC_CODE_KEYS {
        for run in numbers.chunk_by(|one, next| one + 1 == *next) {
            parts.extend(match run {
                [first, .., last] => Some(between(key, "", *first..last + 1)),
                [only] => Some(format!("span.{key} = {only}")),
                [] => None,
            });
        }
        parts.push(format!("span.{key} =~ \"{}\"", texts.join("|")));
    }
    parts.join(" || ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_no_failures_and_server_errors_need_no_status() {
        for (name, status, response, is_failed) in [
            ("exception", 2, Response::of_http(200), true),
            ("404", 2, Response::of_http(404), false),
            ("NOT_FOUND", 2, Response::of_grpc(5), false),
            ("by name", 2, Response::of_grpc_name(b"NOT_FOUND"), false),
            ("INTERNAL", 0, Response::of_grpc(13), true),
            ("503", 0, Response::of_http(503), true),
            (
                "500 that is meant to be ok",
                1,
                Response::of_http(500),
                false,
            ),
            ("success", 0, Response::of_http(200), false),
        ] {
            assert_eq!(response.is_failure(status), is_failed, "{name}");
        }
    }

    #[test]
    fn condition_has_the_codes_of_the_table() {
        let want = "span.rpc.grpc.status_code = 2 || span.rpc.grpc.status_code = 4 \
            || (span.rpc.grpc.status_code >= 12 && span.rpc.grpc.status_code < 16) \
            || span.rpc.grpc.status_code =~ \"2|4|12|13|14|15|UNKNOWN|";
        let condition = Condition::Error.to_string();
        for key in GRPC_CODE_KEYS {
            let want = want.replace("rpc.grpc.status_code", key);
            assert!(condition.contains(&want), "{condition}");
        }
    }
}
