//! The table of the attributes in which libraries record how an operation has ended. It classifies spans during
//! ingest, and makes the TraceQL [`Conditions`] for stored spans. See docs/reference/failures.md.

mod conditions;

use crate::requests::Response;

pub use self::conditions::{Conditions, all, any, one_of_numbers};

/// The attributes with an HTTP status code, the current name first.
pub const HTTP_CODE_KEYS: [&str; 2] = ["http.response.status_code", "http.status_code"];

/// The attributes that say what the value of another one means.
pub const CONTEXT_KEYS: [&str; 4] = [OUTCOME, SYSTEM_KEYS[0], SYSTEM_KEYS[1], MCP_METHOD];

/// The row of the conventions for HTTP. Envoy sends the former name, with the code as text.
pub const HTTP: Spelling = row("HTTP", &HTTP_CODE_KEYS, Codes::Http, Guard::Always);

/// All spellings. If a span has several HTTP codes, edges take the first one.
#[rustfmt::skip]
pub static SPELLINGS: [Spelling; 10] = [
    // Envoy sends `grpc.status_code` with the number as text, and Micrometer with the name.
    row("gRPC", &["rpc.grpc.status_code", "grpc.status_code"], Codes::Grpc, Guard::Always),
    // Connect and Dubbo's protocol Triple have the names of gRPC.
    row("gRPC or Connect", &[RPC_KEYS[0], RPC_KEYS[1], "rpc.connect_rpc.error_code"], Codes::GrpcNames, Guard::Always),
    row("gRPC", &RPC_KEYS, Codes::GrpcNumbers, Guard::NoOtherSystem),
    row("JSON-RPC", &RPC_KEYS, Codes::JsonRpc, Guard::JsonRpc),
    row("JSON-RPC", &["rpc.jsonrpc.error_code"], Codes::JsonRpc, Guard::Always),
    row("MCP", &RPC_KEYS, Codes::McpRefusals, Guard::Mcp),
    HTTP,
    row("HTTP by Micrometer", &["status"], Codes::Http, Guard::Outcome),
    row("OpenTelemetry", &["error.type"], Codes::ErrorType, Guard::Always),
    row("OpenTracing", &["error"], Codes::Flag, Guard::Always),
];

/// The attributes with the status code of any RPC system, and those that name the system.
const RPC_KEYS: [&str; 2] = ["rpc.status_code", "rpc.response.status_code"];
const SYSTEM_KEYS: [&str; 2] = ["rpc.system.name", "rpc.system"];
const GRPC: &str = "grpc";
const JSON_RPC: &str = "jsonrpc";

/// The attribute that each span of the Model Context Protocol has. That protocol uses JSON-RPC.
const MCP_METHOD: &str = "mcp.method.name";

/// The codes that blame the caller by the conventions for MCP: for syntax, request, method, parameters and resource.
const MCP_REFUSALS: [i64; 5] = [-32_700, -32_602, -32_601, -32_600, -32_002];

/// Micrometer's attribute with the class of an HTTP status code, and its values for 1xx to 5xx.
const OUTCOME: &str = "outcome";
const OUTCOMES: [&str; 5] = [
    "INFORMATIONAL",
    "SUCCESS",
    "REDIRECTION",
    "CLIENT_ERROR",
    "SERVER_ERROR",
];

/// The values of `error.type` that mean no error. Micrometer writes `none` for each tag without a value. Java's
/// instrumentation of WebClient writes `cancelled` for a call whose caller no longer needs it.
const NO_ERROR_TYPES: [&str; 3] = ["", "none", "cancelled"];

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

/// Connect's spelling of the code 1.
const CANCELED: (&str, Response) = ("CANCELED", Response::Refusal);

/// A row of the table: attributes, and how their values are read.
#[derive(Debug)]
pub struct Spelling {
    /// The protocol or convention, for explanations.
    pub name: &'static str,
    /// The keys of the span's attributes.
    pub keys: &'static [&'static str],
    /// The meaning of their values.
    pub codes: Codes,
    guard: Guard,
}

/// The meaning of the values of an attribute. Numbers can also be text, as all tags of Zipkin and Envoy are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codes {
    /// HTTP status codes.
    Http,
    /// The numbers and names of gRPC's status codes.
    Grpc,
    /// Only their names, in upper or lower case.
    GrpcNames,
    /// Only their numbers.
    GrpcNumbers,
    /// Each number but 0 is an error.
    JsonRpc,
    /// The errors of JSON-RPC that blame the caller of an MCP server.
    McpRefusals,
    /// Any text names an error.
    ErrorType,
    /// `true` is an error. Proxies set this in place of a status.
    Flag,
}

/// The value of an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code<'a> {
    /// A number.
    Number(i64),
    /// A text.
    Text(&'a [u8]),
    /// The Boolean value `true`.
    True,
    /// Any other value.
    Other,
}

/// The condition on other attributes of the span under which a row applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    Always,
    /// [`OUTCOME`] has the class of the code. Applications have attributes named `status`, too.
    Outcome,
    /// The span names gRPC as its system, or none.
    NoOtherSystem,
    /// The span belongs to JSON-RPC or MCP.
    JsonRpc,
    Mcp,
}

const fn row(
    name: &'static str,
    keys: &'static [&'static str],
    codes: Codes,
    guard: Guard,
) -> Spelling {
    Spelling {
        name,
        keys,
        codes,
        guard,
    }
}

/// Returns each key of the table once, in its order.
pub fn keys() -> Vec<&'static str> {
    let mut keys = Vec::new();
    for key in SPELLINGS.iter().flat_map(|row| row.keys) {
        if !keys.contains(key) {
            keys.push(*key);
        }
    }
    keys
}

impl Spelling {
    /// Classifies the value of one of its keys. Returns `None` if the row says nothing about the span. `context`
    /// returns one of the span's [`CONTEXT_KEYS`], and is only called if the result depends on it.
    #[inline]
    pub fn classify<'a>(
        &self,
        code: Code<'_>,
        context: &dyn Fn(&str) -> Option<Code<'a>>,
    ) -> Option<Response> {
        let response = self.codes.classify(code)?;
        (self.guard == Guard::Always || self.guard.holds(code, context)).then_some(response)
    }
}

impl Codes {
    #[inline]
    fn classify(self, code: Code<'_>) -> Option<Response> {
        let response = match self {
            // Edges also read the codes of successes.
            Self::Http => return Some(of_http(code.number().unwrap_or_default())),
            Self::Grpc => of_grpc_number(code).or_else(|| of_grpc_name(code))?,
            Self::GrpcNames => of_grpc_name(code)?,
            Self::GrpcNumbers => of_grpc_number(code)?,
            Self::JsonRpc => (code.number()? != 0).then_some(Response::ServerError)?,
            Self::McpRefusals => {
                let is_refusal = MCP_REFUSALS.contains(&code.number()?);
                is_refusal.then_some(Response::Refusal)?
            }
            Self::ErrorType => {
                let text = code.text()?;
                let is_error = NO_ERROR_TYPES.iter().all(|none| none.as_bytes() != text);
                is_error.then_some(Response::ServerError)?
            }
            Self::Flag => {
                matches!(code, Code::True | Code::Text(b"true")).then_some(Response::ServerError)?
            }
        };
        (response != Response::Other).then_some(response)
    }
}

impl<'a> Code<'a> {
    /// Returns its number, also from a text.
    #[inline]
    pub fn number(self) -> Option<i64> {
        match self {
            Self::Number(number) => Some(number),
            // The first byte rules out names, which successful calls have, too.
            Self::Text(text @ [..=b'9', ..]) => str::from_utf8(text).ok()?.parse().ok(),
            _ => None,
        }
    }

    #[inline]
    fn text(self) -> Option<&'a [u8]> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

impl Guard {
    fn holds<'a>(self, code: Code<'_>, context: &dyn Fn(&str) -> Option<Code<'a>>) -> bool {
        let text = |key: &str| context(key)?.text();
        let mut systems = SYSTEM_KEYS.into_iter().filter_map(text);
        let is_mcp = || context(MCP_METHOD).is_some();
        match self {
            Self::Always => true,
            Self::Outcome => (code.number().and_then(outcome_of))
                .is_some_and(|outcome| text(OUTCOME) == Some(outcome.as_bytes())),
            Self::NoOtherSystem => systems.all(|it| it == GRPC.as_bytes()) && !is_mcp(),
            Self::JsonRpc => systems.any(|it| it == JSON_RPC.as_bytes()) || is_mcp(),
            Self::Mcp => is_mcp(),
        }
    }
}

#[inline]
fn of_http(code: i64) -> Response {
    match code {
        101 => Response::Wait,
        400..500 => Response::Refusal,
        502..=504 => Response::GatewayError,
        500..600 => Response::ServerError,
        _ => Response::Other,
    }
}

#[inline]
fn of_grpc_number(code: Code<'_>) -> Option<Response> {
    Some(GRPC_CODES.get(usize::try_from(code.number()?).ok()?)?.1)
}

#[inline]
fn of_grpc_name(code: Code<'_>) -> Option<Response> {
    let text = code.text()?;
    let found = grpc_names().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(text));
    found.map(|(_, response)| *response)
}

#[inline]
fn grpc_names() -> impl Iterator<Item = &'static (&'static str, Response)> {
    GRPC_CODES.iter().chain([&CANCELED])
}

fn outcome_of(http_code: i64) -> Option<&'static str> {
    let class = usize::try_from(http_code / 100 - 1).ok()?;
    OUTCOMES.get(class).copied()
}
