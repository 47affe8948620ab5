//! Serves the pages about recent spans: `/query`, `/trace` and `/why`.

mod differences;
mod failure_conditions;
mod narrower_queries;
mod query_results;
mod reasons;
mod trace_content;
pub(super) mod why;

use std::slice;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use model::TenantId;
use query_api::QueryError;
use query_api::check_graph;
use query_api::parse_trace_id;
use query_api::questions::{MetricsQuestion, SearchQuestion, Times};
use query_api::span_queries::{TraceAnswer, incomplete};
use query_syntax::ast::{Body, Function, MetricsExpr, MetricsQuery};
use serde::Deserialize;
use traceql::TimeRange;
use ui::prepared_queries::{DEFAULT, examples};
use ui::query::{Outcome, Problem, Request};

use self::query_results::FoundTraces;
use super::viewer::Viewer;
use super::{Ui, problem};
use crate::html::html_page;

/// The time range if the URL has none.
const DEFAULT_SINCE: &str = "15m";

/// The number of traces on the page.
const MAX_TRACES: usize = 50;

/// The number of matching spans for each trace.
const MAX_SPANS: usize = 3;

/// The number of traces that a chart links to.
const MAX_EXEMPLARS: usize = 60;

/// The number of values for each attribute that `compare()` returns to the page. With fewer, values that
/// are frequent on one side only would look absent on the other one.
const MAX_COMPARED_VALUES: usize = 1_000;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The query of the URL. All values are text, because forms send empty fields, too.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct QueryParameters {
    q: String,
    since: String,
    start: String,
    end: String,
    step: String,
    show: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TraceParameters {
    id: String,
    /// The id of a span to open.
    span: Option<String>,
}

/// A time range with its step, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Period {
    start_ns: u64,
    end_ns: u64,
    step_ns: u64,
}

/// The result of a query.
struct QueryResult {
    outcome: Outcome,
    /// Why it is not complete.
    incomplete: Option<String>,
    /// The part of that reason that the query itself has caused.
    missing_series: Option<String>,
    /// The path of the JSON API with the same result, and its query.
    api: Option<(&'static str, Vec<(&'static str, String)>)>,
}

impl QueryParameters {
    fn into_request(self) -> Request {
        let second = |text: &str| text.parse::<u64>().ok();
        let period = second(&self.start).zip(second(&self.end));
        // The form sends both if another time was selected.
        let period = period.filter(|_| self.since.is_empty());
        let since = match (period, self.since.is_empty()) {
            (None, true) => DEFAULT_SINCE.to_owned(),
            _ => self.since,
        };
        Request {
            query: match self.q.trim() {
                "" => DEFAULT.to_owned(),
                // Browsers send line breaks of forms as two characters.
                _ => self.q.replace("\r\n", "\n"),
            },
            since,
            period,
            step: self.step,
            shows_traces: self.show == "traces",
        }
    }
}

impl Period {
    /// Returns the time range of a request. A range that ends now ends with a complete interval.
    fn of(request: &Request, now_ns: u64) -> Result<Self, QueryError> {
        let step = match request.step.trim() {
            "" => None,
            text => Some(nanoseconds("step", text)?),
        };
        let default_step = |start_ns, end_ns| {
            // Twice the step of the API: lines on a page need fewer points than panels of Grafana.
            TimeRange::default_step_ns(start_ns, end_ns + (end_ns - start_ns))
        };
        match request.period {
            Some((start, end)) => {
                let start_ns = start.saturating_mul(NANOS_PER_SECOND);
                let end_ns = end.saturating_mul(NANOS_PER_SECOND);
                // The upper bound keeps the sum in `default_step` from overflowing.
                if end_ns <= start_ns || end_ns > u64::MAX / 4 {
                    return Err(QueryError::parameter("end", "must be after the start"));
                }
                Ok(Self {
                    start_ns,
                    end_ns,
                    step_ns: step.unwrap_or_else(|| default_step(start_ns, end_ns)),
                })
            }
            None => {
                let length_ns = nanoseconds("since", &request.since)?.min(now_ns);
                let step_ns = step.unwrap_or_else(|| default_step(now_ns - length_ns, now_ns));
                let end_ns = now_ns - now_ns.checked_rem(step_ns).unwrap_or(0);
                Ok(Self {
                    start_ns: end_ns.saturating_sub(length_ns),
                    end_ns,
                    step_ns,
                })
            }
        }
    }

    fn seconds(self) -> [(&'static str, String); 2] {
        [
            ("start", (self.start_ns / NANOS_PER_SECOND).to_string()),
            ("end", self.end_ns.div_ceil(NANOS_PER_SECOND).to_string()),
        ]
    }
}

fn nanoseconds(name: &'static str, text: &str) -> Result<u64, QueryError> {
    let duration = settings::duration::parse(text).unwrap_or(Duration::ZERO);
    let nanoseconds = u64::try_from(duration.as_nanos()).ok().filter(|ns| *ns > 0);
    nanoseconds.ok_or_else(|| QueryError::not_accepted(name, text, "a duration such as 30s or 15m"))
}

/// `/query`.
pub(super) async fn query(
    State(ui): State<Ui>,
    Query(parameters): Query<QueryParameters>,
    viewer: Viewer,
) -> Response {
    let mut asked = parameters.into_request();
    if let Some(query) = ui.with_all_failures(&viewer.tenant, &asked).await {
        asked.query = query;
    }
    let (services, result) = tokio::join!(
        ui.services.map(&viewer.tenant),
        ui.run_query(&viewer.tenant, &asked)
    );
    let (status, result) = match result {
        Ok(result) => (StatusCode::OK, result),
        Err(error) => (
            status_of(&error),
            QueryResult::failed(&viewer.frame, &error),
        ),
    };
    let json_url = result.api.zip(ui.api_prefix.as_deref());
    let json_url = json_url.map(|((path, parameters), prefix)| {
        let link = viewer.frame.link(&format!("{prefix}{path}"));
        let link = parameters
            .iter()
            .fold(link, |link, (key, value)| link.with(key, value));
        link.as_str().to_owned()
    });
    let response = ui::query::Response {
        outcome: result.outcome,
        incomplete: result.incomplete.map(|reason| {
            reasons::partial(&viewer.frame, reason, result.missing_series.as_deref())
        }),
        json_url,
        examples: examples(&services),
    };
    let mut page = viewer.render(|frame| ui::query::page(frame, &asked, &response));
    *page.status_mut() = status;
    page
}

/// Returns the status of a page that explains an error.
fn status_of(error: &QueryError) -> StatusCode {
    match error {
        QueryError::NotStored { .. } => StatusCode::OK,
        other => other.http_status(),
    }
}

/// `/trace`.
pub(super) async fn trace(
    State(ui): State<Ui>,
    Query(parameters): Query<TraceParameters>,
    viewer: Viewer,
) -> Response {
    let found = match parse_trace_id(parameters.id.trim()) {
        Ok(id) => {
            ui.queries
                .trace(slice::from_ref(&viewer.tenant), id, Times::ALL)
                .await
        }
        Err(error) => Err(error),
    };
    let mut found = match found {
        Ok(found) => found,
        Err(QueryError::NotStored { .. }) => TraceAnswer::default(),
        Err(error) => {
            let (status, text) = (error.http_status(), reasons::failure(&viewer.frame, &error));
            return problem(&viewer.frame, status, "No trace", &text);
        }
    };
    found.incomplete = found
        .incomplete
        .map(|reason| reasons::partial(&viewer.frame, reason, None));
    if found.trace.is_empty() {
        if let Some(reason) = &found.incomplete {
            return problem(
                &viewer.frame,
                StatusCode::SERVICE_UNAVAILABLE,
                "No trace",
                reason,
            );
        }
        let page = ui::trace::unknown_page(&viewer.frame, &parameters.id);
        return (StatusCode::NOT_FOUND, html_page(page)).into_response();
    }
    let json_url = ui.api_prefix.as_ref().map(|prefix| {
        let path = format!("{prefix}/api/v2/traces/{}", parameters.id.trim());
        viewer.frame.link(&path).as_str().to_owned()
    });
    let page = trace_content::decode(&parameters.id, &found, json_url).map(|trace| {
        viewer.render(|frame| ui::trace::page(frame, &trace, parameters.span.as_deref()))
    });
    page.unwrap_or_else(|stopped| {
        let error = QueryError::Stopped(stopped);
        let text = reasons::failure(&viewer.frame, &error);
        problem(&viewer.frame, error.http_status(), "No trace", &text)
    })
}

impl QueryResult {
    fn failed(frame: &ui::Frame, error: &QueryError) -> Self {
        let outcome = match error {
            QueryError::NotStored { .. } => Outcome::NotStored,
            QueryError::Parse(error) => Outcome::Problem(Problem {
                message: error.message.clone(),
                position: Some((error.line, error.column)),
            }),
            other => Outcome::Problem(Problem {
                message: reasons::failure(frame, other),
                position: None,
            }),
        };
        Self {
            outcome,
            incomplete: None,
            missing_series: None,
            api: None,
        }
    }
}

impl Ui {
    async fn run_query(
        &self,
        tenant: &TenantId,
        request: &Request,
    ) -> Result<QueryResult, QueryError> {
        if !self.queries.stores(tenant) {
            return Err(self.queries.not_stored(tenant));
        }
        let mut query = query_syntax::parse(&request.query)?;
        let period = Period::of(request, self.queries.now_ns())?;
        if request.shows_traces {
            return self.search(tenant, request, &query.body, period).await;
        }
        match &mut query.body {
            Body::Spans(_) => self.search(tenant, request, &query.body, period).await,
            Body::Metrics(MetricsExpr::Query(MetricsQuery {
                function: Function::Compare { top, .. },
                ..
            })) => {
                *top = MAX_COMPARED_VALUES;
                let query = query.to_string();
                self.compare(tenant, request, query, period).await
            }
            Body::Metrics(expression) => self.graph(tenant, request, expression, period).await,
        }
    }

    async fn graph(
        &self,
        tenant: &TenantId,
        request: &Request,
        expression: &MetricsExpr,
        period: Period,
    ) -> Result<QueryResult, QueryError> {
        let Period {
            start_ns,
            end_ns,
            step_ns,
        } = period;
        let limits = &self.queries.limits().metrics;
        let question = MetricsQuestion {
            query: request.query.clone(),
            times: check_graph(start_ns, end_ns, step_ns, limits)?,
            exemplars: MAX_EXEMPLARS.min(limits.max_exemplars),
            max_series: limits.max_response_series,
        };
        let tenants = slice::from_ref(tenant);
        let answer = self.queries.metrics(tenants, question).await?;
        let range = TimeRange::graph(start_ns, end_ns, step_ns)?;
        let step = format!("{}s", step_ns as f64 / 1e9);
        let mut parameters = vec![("q", request.query.clone()), ("step", step)];
        parameters.extend(period.seconds());
        parameters.extend(
            answer
                .incomplete
                .as_ref()
                .map(|_| ("partial", "true".to_owned())),
        );
        Ok(QueryResult {
            outcome: Outcome::Graph(query_results::graph(expression, &answer.result, &range)),
            incomplete: answer.incomplete,
            missing_series: answer.result.missing_series,
            api: Some(("/api/metrics/query_range", parameters)),
        })
    }

    async fn compare(
        &self,
        tenant: &TenantId,
        request: &Request,
        query: String,
        period: Period,
    ) -> Result<QueryResult, QueryError> {
        let question = MetricsQuestion {
            query,
            times: Times::Instant {
                start_ns: period.start_ns,
                end_ns: period.end_ns,
            },
            exemplars: 0,
            max_series: 0,
        };
        let tenants = slice::from_ref(tenant);
        let answer = self.queries.metrics(tenants, question).await?;
        let mut parameters = vec![("q", request.query.clone())];
        parameters.extend(period.seconds());
        parameters.extend(
            answer
                .incomplete
                .as_ref()
                .map(|_| ("partial", "true".to_owned())),
        );
        Ok(QueryResult {
            outcome: Outcome::Comparison(differences::comparison(&request.query, &answer.result)),
            incomplete: answer.incomplete,
            missing_series: answer.result.missing_series,
            api: Some(("/api/metrics/query", parameters)),
        })
    }

    async fn search(
        &self,
        tenant: &TenantId,
        request: &Request,
        body: &Body,
        period: Period,
    ) -> Result<QueryResult, QueryError> {
        let spans = narrower_queries::spans_of(body).ok_or_else(|| {
            let problem = "the query has no spans to search for".to_owned();
            QueryError::Limit(problem)
        })?;
        let times = Times::Instant {
            start_ns: period.start_ns,
            // Unlike a chart, a search without a fixed end includes the current, incomplete
            // interval, so that it finds the newest traces.
            end_ns: match request.period {
                Some(_) => period.end_ns,
                None => u64::MAX,
            },
        };
        let question = SearchQuestion {
            query: FoundTraces::query(spans),
            times,
            traces: MAX_TRACES,
            spans: MAX_SPANS,
        };
        let tenants = slice::from_ref(tenant);
        let answer = self.queries.ask(tenants, question).await?;
        let found = FoundTraces(answer.part.finish(&answer.plan));
        let mut parameters = vec![("q", spans.to_string())];
        parameters.extend(period.seconds());
        Ok(QueryResult {
            outcome: Outcome::Traces(found.for_page(MAX_TRACES)),
            incomplete: incomplete(answer.problems),
            missing_series: None,
            api: Some(("/api/search", parameters)),
        })
    }
}

#[cfg(test)]
mod tests;
