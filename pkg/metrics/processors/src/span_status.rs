//! Reads the status codes of a span once for all processors, and decides whether the span has failed. The table of
//! their spellings is [`api::failures`].
//!
//! There are three rules, which differ on purpose:
//!
//! | Rule | Used by | With the status `error` | Without a status |
//! |---|---|---|---|
//! | [`is_error`](SpanStatus::is_error) | the label `status_code` of span metrics; service graphs without `use_http_status` | fails | never fails |
//! | [`is_failed_call`](SpanStatus::is_failed_call) | service graphs | fails | fails by an HTTP 5xx or the tag `error` |
//! | [`is_failed_request`](SpanStatus::is_failed_request) | the processor `requests`, the verdict and the pages | fails, except for a server or a call with an answer such as 404 | fails by any error in the table; same exception |
//!
//! The tenant's setting `failures` takes precedence over the third rule.

mod explain;

use api::failures::{self, Code, Codes, HTTP, HTTP_CODE_KEYS, SPELLINGS, Spelling};
use api::requests::Response;
use otlp::{AnyValue, Span};
use tenant_config::{FailuresConfig, ServiceGraphsConfig};

use crate::attributes::{KeyIndex, KeySet, Values, WantedKeys};
use crate::span_fields::kind;
use crate::span_filter::FilterMemo;
use crate::span_filter::failure_rules::FailureRules;

/// The values of `Status.code` in OTLP.
const STATUS_UNSET: i32 = 0;
const STATUS_ERROR: i32 = 2;

/// The attributes with status codes, and the tenant's rules. Those that no enabled processor needs are missing.
#[derive(Debug)]
pub(crate) struct StatusKeys {
    /// In the order of the table.
    keys: Vec<StatusKey>,
    /// The current name of the HTTP code. Most spans have no other of the keys, and need no search of the table.
    usual: Option<KeyIndex>,
    /// All other keys.
    others: KeySet,
    pub(crate) rules: FailureRules,
}

/// The status of a span, and the response that its attributes record.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpanStatus {
    code: i32,
    /// The class of its first HTTP code, in the order of the table.
    pub(crate) http: HttpClass,
    /// The greatest class among its codes, but always [`Response::Wait`] for HTTP 101. It agrees with the span's kind
    /// and the tenant's rules: an error that is excused is a refusal, and a failure never is one.
    pub(crate) response: Response,
    /// Whether it has failed in a way that the service graph does not read, such as by a gRPC code.
    pub(crate) is_hidden_from_edges: bool,
    /// Whether a rule of the tenant has decided.
    pub(crate) is_ruled: bool,
    is_failed: bool,
    is_http: bool,
    is_upgraded: bool,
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

/// An attribute, with the rows of the table that read it.
#[derive(Debug)]
struct StatusKey {
    name: &'static str,
    index: KeyIndex,
    rows: Vec<&'static Spelling>,
}

/// An attribute of a span to which a row of the table applies.
#[derive(Clone, Copy)]
struct Reading<'a> {
    key: &'static str,
    value: AnyValue<'a>,
    row: &'static Spelling,
    response: Response,
}

impl StatusKeys {
    /// Adds the attributes to `wanted`. `failures` is `None` if no processor classifies requests, and `graphs` if
    /// service graphs are off.
    pub(crate) fn new(
        failures: Option<&FailuresConfig>,
        graphs: Option<&ServiceGraphsConfig>,
        wanted: &mut WantedKeys,
    ) -> Self {
        let read_by_graphs = |codes| {
            graphs.is_some_and(|graphs| match codes {
                Codes::Http => graphs.use_http_status || graphs.count_unpaired_calls,
                Codes::Flag => graphs.use_http_status,
                _ => false,
            })
        };
        let mut all = Self {
            keys: Vec::new(),
            usual: None,
            others: KeySet::default(),
            rules: failures.map_or_else(FailureRules::default, |it| FailureRules::new(it, wanted)),
        };
        for name in failures::keys() {
            let rows = SPELLINGS.iter().filter(|row| row.keys.contains(&name));
            let rows = rows.filter(|row| failures.is_some() || read_by_graphs(row.codes));
            let rows: Vec<_> = rows.collect();
            if rows.is_empty() {
                continue;
            }
            let index = wanted.want(name);
            match name == HTTP_CODE_KEYS[0] {
                true => all.usual = Some(index),
                false => all.others.add(index.into()),
            }
            all.keys.push(StatusKey { name, index, rows });
        }
        all
    }

    /// Reads the status of a span for which it is not known which attributes it has.
    pub(crate) fn read_all(&self, span: &Span<'_>, values: Values<'_, '_>) -> SpanStatus {
        self.read(span, values, KeySet::ALL, &mut FilterMemo::default())
    }

    /// Reads the status of a span that has the wanted attributes `keys`. The tenant's rules also read its resource.
    #[inline]
    pub(crate) fn read(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        keys: KeySet,
        memo: &mut FilterMemo,
    ) -> SpanStatus {
        let mut status = SpanStatus {
            code: span.status_code,
            ..SpanStatus::default()
        };
        if keys.intersects(self.others) {
            status = self.with_all_codes(status, span, values, keys);
        } else if let Some(value) = self.usual.and_then(|key| values.in_span(key))
            && let Some(response) = HTTP.classify(code(value), &|_| None)
        {
            status.add(span, Codes::Http, value, response);
        }
        status.is_failed = status.response.is_failure(status.code);
        if !self.rules.is_empty()
            && let Some(rule) = self.rules.find(span, values, memo)
        {
            status.overrule(rule.is_failure);
        }
        if status.is_upgraded {
            status.response = Response::Wait;
        }
        status.is_hidden_from_edges = status.is_failed && !status.is_failed_call();
        status
    }

    /// It is not inlined, so that the loop over the spans stays small.
    #[inline(never)]
    fn with_all_codes(
        &self,
        mut status: SpanStatus,
        span: &Span<'_>,
        values: Values<'_, '_>,
        keys: KeySet,
    ) -> SpanStatus {
        self.for_each_reading(span, values, keys, |it| {
            status.add(span, it.row.codes, it.value, it.response);
        });
        status
    }

    #[inline]
    fn for_each_reading<'a>(
        &self,
        span: &Span<'_>,
        values: Values<'_, 'a>,
        keys: KeySet,
        mut visit: impl FnMut(Reading<'a>),
    ) {
        // Few codes need a context. As a wanted key, `rpc.system` would take time for each successful call.
        let context = |key: &str| {
            let mut attributes = span.attributes().map_while(Result::ok);
            let found = attributes.find(|it| it.key == key.as_bytes());
            found.map(|it| code(it.value))
        };
        let present = self.keys.iter();
        for key in present.filter(|key| keys.intersects(key.index.into())) {
            let Some(value) = values.in_span(key.index) else {
                continue;
            };
            for row in &key.rows {
                if let Some(response) = row.classify(code(value), &context) {
                    visit(Reading {
                        key: key.name,
                        value,
                        row,
                        response,
                    });
                }
            }
        }
    }
}

impl SpanStatus {
    /// Returns whether the span has the status `error`.
    #[inline]
    pub(crate) fn is_error(self) -> bool {
        self.code == STATUS_ERROR
    }

    /// Returns whether its side of a call has failed. A status takes precedence over attributes.
    #[inline]
    pub(crate) fn is_failed_call(self) -> bool {
        self.is_error()
            || self.code == STATUS_UNSET
                && (self.http == HttpClass::ServerError || self.has_error_tag)
    }

    /// Returns whether it has failed, and neither an answer such as 404 nor a rule of the tenant excuses that.
    #[inline]
    pub(crate) fn is_failed_request(self) -> bool {
        self.is_failed
    }

    /// Returns whether it has an HTTP status code, in any spelling.
    #[inline]
    pub(crate) fn is_http(self) -> bool {
        self.is_http
    }

    #[inline]
    fn add(&mut self, span: &Span<'_>, codes: Codes, value: AnyValue<'_>, response: Response) {
        match response {
            Response::Wait => self.is_upgraded = true,
            Response::Refusal if !can_be_excused(span) => {}
            _ => self.response = self.response.max(response),
        }
        self.has_error_tag |= codes == Codes::Flag;
        if codes == Codes::Http && !self.is_http() {
            self.is_http = true;
            self.http = match code(value).number().unwrap_or_default() {
                // Not all 3xx codes lead to another server: 304 is a final response. See
                // <https://www.rfc-editor.org/rfc/rfc9110#section-15.4>.
                301..=303 | 307 | 308 => HttpClass::Redirect,
                100..400 => HttpClass::Success,
                400..500 => HttpClass::ClientError,
                500..600 => HttpClass::ServerError,
                _ => HttpClass::Unknown,
            };
        }
    }

    /// Applies the result of a tenant's rule.
    #[inline]
    fn overrule(&mut self, is_failed: bool) {
        if is_failed && !self.response.is_error() {
            self.response = Response::ServerError;
        } else if !is_failed && (self.is_failed || self.response.is_error()) {
            self.response = Response::Refusal;
        }
        (self.is_failed, self.is_ruled) = (is_failed, true);
    }
}

/// Returns whether a span is a server or a call to one. A job or a consumer has no caller whom a 4xx could blame.
#[inline]
fn can_be_excused(span: &Span<'_>) -> bool {
    matches!(span.kind, kind::SERVER | kind::CLIENT | kind::PRODUCER)
}

#[inline]
fn code(value: AnyValue<'_>) -> Code<'_> {
    match value {
        AnyValue::Int(number) => Code::Number(number),
        AnyValue::Double(number) => Code::Number(number as i64),
        AnyValue::String(text) => Code::Text(text),
        AnyValue::Bool(true) => Code::True,
        _ => Code::Other,
    }
}

#[cfg(test)]
mod tests;
