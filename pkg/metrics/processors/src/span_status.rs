//! Reads the status codes of a span once for all processors, and decides whether the span has failed.
//!
//! There are three rules, which differ on purpose:
//!
//! | Rule | Used by | With the status `error` | Without a status |
//! |---|---|---|---|
//! | [`is_error`](SpanStatus::is_error) | the label `status_code` of span metrics; service graphs without `use_http_status` | fails | never fails |
//! | [`is_failed_call`](SpanStatus::is_failed_call) | service graphs | fails | fails by an HTTP 5xx or the tag `error` |
//! | [`is_failed_request`](SpanStatus::is_failed_request) | the processor `requests`, the verdict and the pages | fails, except for an answer such as 404 | also fails by a server error of gRPC; same exception |

use api::requests::{ERROR_KEY, GRPC_CODE_KEYS, HTTP_CODE_KEYS, Response};
use otlp::{AnyValue, Span};
use tenant_config::ServiceGraphsConfig;

use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys, is_true};

/// The values of `Status.code` in OTLP.
const STATUS_UNSET: i32 = 0;
const STATUS_ERROR: i32 = 2;

/// The attributes with status codes. Those that no enabled processor needs are missing.
#[derive(Debug)]
pub(crate) struct StatusKeys {
    http_codes: Option<[KeyIndex; 2]>,
    grpc_codes: Option<[KeyIndex; 2]>,
    error: Option<KeyIndex>,
    /// All keys above.
    all: KeySet,
}

/// The status of a span, and the response that its attributes record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpanStatus {
    code: i32,
    /// The class of its HTTP code. The current name of the attribute takes precedence over the former one.
    pub(crate) http: HttpClass,
    /// The greatest class among its HTTP codes, its gRPC codes and the tag `error`.
    pub(crate) response: Response,
    /// Whether it has a gRPC code other than `OK`.
    pub(crate) is_grpc: bool,
    has_error_tag: bool,
}

/// The class of an HTTP status code.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum HttpClass {
    /// The span has no status code, or the tenant's settings ignore it.
    #[default]
    Unknown,
    Success,
    Redirect,
    ClientError,
    ServerError,
}

impl StatusKeys {
    /// Adds the attributes to `wanted`. `graphs` is `None` if service graphs are off.
    pub(crate) fn new(
        classifies: bool,
        graphs: Option<&ServiceGraphsConfig>,
        wanted: &mut WantedKeys,
    ) -> Self {
        let needs_tag = classifies || graphs.is_some_and(|it| it.use_http_status);
        let needs_http = needs_tag || graphs.is_some_and(|it| it.count_unpaired_calls);
        let mut all = KeySet::default();
        let mut want = |name| {
            let key = wanted.want(name);
            all.add(key.into());
            key
        };
        Self {
            http_codes: needs_http.then(|| HTTP_CODE_KEYS.map(&mut want)),
            grpc_codes: classifies.then(|| GRPC_CODE_KEYS.map(&mut want)),
            error: needs_tag.then(|| want(ERROR_KEY)),
            all,
        }
    }

    /// Reads the status of a span for which it is not known which attributes it has.
    pub(crate) fn read_all(&self, span: &Span<'_>, values: Values<'_, '_>) -> SpanStatus {
        self.read(span, values, self.all)
    }

    /// Reads the status of a span that has the wanted attributes `keys`.
    #[inline]
    pub(crate) fn read(&self, span: &Span<'_>, values: Values<'_, '_>, keys: KeySet) -> SpanStatus {
        let mut status = SpanStatus {
            code: span.status_code,
            ..SpanStatus::default()
        };
        if !keys.intersects(self.all) {
            return status;
        }
        if is_true(self.error.and_then(|key| values.in_span(key))) {
            (status.has_error_tag, status.response) = (true, Response::ServerError);
        }
        if let Some([current, former]) = self.http_codes {
            for key in [former, current] {
                if let Some(value) = values.in_span(key) {
                    status.add_http_code(value);
                }
            }
        }
        if let Some(keys) = self.grpc_codes {
            for key in keys {
                if let Some(value) = values.in_span(key) {
                    status.add_grpc_code(value);
                }
            }
        }
        status
    }
}

impl SpanStatus {
    /// Returns whether the span has the status `error`.
    #[inline]
    pub(crate) fn is_error(self) -> bool {
        self.code == STATUS_ERROR
    }

    /// Returns whether the span has an HTTP status code.
    #[inline]
    pub(crate) fn is_http(self) -> bool {
        self.http != HttpClass::Unknown
    }

    /// Returns whether its side of a call has failed. A status takes precedence over attributes.
    #[inline]
    pub(crate) fn is_failed_call(self) -> bool {
        self.is_error()
            || self.code == STATUS_UNSET
                && (self.http == HttpClass::ServerError || self.has_error_tag)
    }

    /// Returns whether it has failed by a fault of the server. `api` has the rule, next to its form in TraceQL.
    #[inline]
    pub(crate) fn is_failed_request(self) -> bool {
        self.response.is_failure(self.code)
    }

    #[inline]
    fn add_http_code(&mut self, value: AnyValue<'_>) {
        let code = number(value).unwrap_or_default();
        self.response = self.response.max(Response::of_http(code));
        self.http = match code {
            // Not all 3xx codes lead to another server: 304 is a final response. See
            // <https://www.rfc-editor.org/rfc/rfc9110#section-15.4>.
            301..=303 | 307 | 308 => HttpClass::Redirect,
            100..400 => HttpClass::Success,
            400..500 => HttpClass::ClientError,
            500..600 => HttpClass::ServerError,
            _ => HttpClass::Unknown,
        };
    }

    #[inline]
    fn add_grpc_code(&mut self, value: AnyValue<'_>) {
        let response = match (number(value), value) {
            (Some(code), _) => Response::of_grpc(code),
            (None, AnyValue::String(name)) => Response::of_grpc_name(name),
            _ => Response::Other,
        };
        self.response = self.response.max(response);
        self.is_grpc |= response != Response::Other;
    }
}

#[inline]
fn number(value: AnyValue<'_>) -> Option<i64> {
    match value {
        AnyValue::Int(number) => Some(number),
        AnyValue::Double(number) => Some(number as i64),
        // Zipkin's tags are always text.
        AnyValue::String(text) => str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::common::any_value::Value::{BoolValue, DoubleValue, IntValue, StringValue};
    use proto::otlp::common::{AnyValue, KeyValue};

    use super::*;

    #[test]
    fn three_rules_for_failures_differ_on_purpose() {
        let (unset, ok, error) = (0, 1, 2);
        let ([http, former], [grpc, rpc]) = (HTTP_CODE_KEYS, GRPC_CODE_KEYS);
        let (int, text) = (IntValue, |text: &str| StringValue(text.to_owned()));
        let tag = |is_set| (ERROR_KEY, BoolValue(is_set));
        // The results are for span metrics, service graphs and the verdict.
        #[rustfmt::skip]
        let cases = [
            ("no status", unset, vec![], [false, false, false]),
            ("only a status", error, vec![], [true, true, true]),
            ("success", unset, vec![(http, int(200))], [false, false, false]),
            ("exception after 200", error, vec![(http, int(200))], [true, true, true]),
            ("404 of a client", error, vec![(http, int(404))], [true, true, false]),
            ("404 of a server", unset, vec![(http, int(404))], [false, false, false]),
            ("500", unset, vec![(http, int(500))], [false, true, true]),
            ("503 as text", unset, vec![(former, text("503"))], [false, true, true]),
            ("500 as a double", unset, vec![(http, DoubleValue(500.0))], [false, true, true]),
            ("500 that is meant to be ok", ok, vec![(http, int(500))], [false, false, false]),
            ("former name disagrees", unset, vec![(http, int(200)), (former, int(500))], [false, false, true]),
            ("current name has no number", unset, vec![(http, text("-")), (former, int(500))], [false, false, true]),
            ("tag", unset, vec![tag(true)], [false, true, true]),
            ("tag as text", unset, vec![(ERROR_KEY, text("true"))], [false, true, true]),
            ("false tag", unset, vec![tag(false)], [false, false, false]),
            ("tag with 404", unset, vec![tag(true), (http, int(404))], [false, true, false]),
            ("INTERNAL", unset, vec![(grpc, int(13))], [false, false, true]),
            ("NOT_FOUND", error, vec![(rpc, text("NOT_FOUND"))], [true, true, false]),
        ];
        let mut wanted = WantedKeys::default();
        let reader = StatusKeys::new(true, None, &mut wanted);
        for (name, status_code, attributes, want) in cases {
            let attributes = attributes.into_iter().map(|(key, value)| KeyValue {
                key: key.to_owned(),
                value: Some(AnyValue { value: Some(value) }),
                ..Default::default()
            });
            let attributes: Vec<_> = attributes.map(|it| it.encode_to_vec()).collect();
            let (mut values, mut keys) = (vec![None; wanted.len()], KeySet::default());
            for attribute in &attributes {
                keys.add(wanted.collect(attribute, &mut values).unwrap());
            }
            let span = Span {
                status_code,
                ..Span::default()
            };
            let values = Values {
                resource: &[],
                span: &values,
            };
            let it = reader.read(&span, values, keys);
            let got = [it.is_error(), it.is_failed_call(), it.is_failed_request()];
            assert_eq!(got, want, "{name}");
        }
    }
}
