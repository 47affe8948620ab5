//! `tempopb.MetricsGenerator/{QueryRange, GetMetrics}`: how a querier of Tempo reads the spans of one
//! generator. It asks all of them and merges their series.

use bytes::Bytes;
use http::request::Parts;
use model::TenantId;
use proto::tempopb;
use server::grpc::{call_routes, unary};
use server::{Access, DeclaredRouter, Route};
use tonic::Status;

use super::super::TraceqlApi;
use super::super::error::QueryError;
use super::super::metrics_routes::summary_question;
use super::super::parameters::Parameters;
use super::super::questions::{MetricsQuestion, Times};
use super::super::span_queries::incomplete;
use super::messages::{span_metrics, time_series};
use super::{MAX_REQUEST_BYTES, decode, encode, partial_status, unknown_method};

const QUERY_RANGE: &str = "/tempopb.MetricsGenerator/QueryRange";
const GET_METRICS: &str = "/tempopb.MetricsGenerator/GetMetrics";

/// The paths of the service that return spans.
const GENERATOR_QUERIES: [&str; 2] = [QUERY_RANGE, GET_METRICS];

impl TraceqlApi {
    /// Declares the methods for the internal listener.
    pub fn declared_generator_routes() -> Vec<Route> {
        GENERATOR_QUERIES
            .map(|path| Route::any(path, Access::SpanReader))
            .into()
    }

    /// Returns the methods for the internal listener of a generator.
    pub fn generator_routes(self) -> DeclaredRouter {
        let methods = Self::declared_generator_routes();
        call_routes(methods, MAX_REQUEST_BYTES, move |parts, body| {
            let api = self.clone();
            async move { unary(body, |request| api.call_generator(&parts, request)).await }
        })
    }

    async fn call_generator(&self, parts: &Parts, request: Bytes) -> Result<Bytes, Status> {
        let tenant = self.tenancy.tenant(&parts.headers);
        let tenant = tenant.map_err(QueryError::from)?;
        match parts.uri.path() {
            QUERY_RANGE => encode(self.intermediate_series(tenant, decode(request)?).await),
            GET_METRICS => encode(self.latencies(tenant, decode(request)?).await),
            _ => Err(unknown_method()),
        }
    }

    /// Returns series for another process to merge: counts by bucket instead of quantiles, and no top-k.
    async fn intermediate_series(
        &self,
        tenant: TenantId,
        request: tempopb::QueryRangeRequest,
    ) -> Result<tempopb::QueryRangeResponse, QueryError> {
        let (start_ns, end_ns, step_ns) = (request.start, request.end, request.step);
        for (name, value) in [("start", start_ns), ("end", end_ns), ("step", step_ns)] {
            if value == 0 {
                return Err(QueryError::parameter(name, "is required, in nanoseconds"));
            }
        }
        let question = MetricsQuestion {
            times: match request.instant {
                Some(true) => Times::Instant { start_ns, end_ns },
                _ => Times::Clipped {
                    start_ns,
                    end_ns,
                    step_ns,
                },
            },
            exemplars: (request.exemplars as usize)
                .min(self.queries.limits().metrics.max_exemplars),
            max_series: request.max_series as usize,
            query: request.query,
        };
        self.queries.check_query(&question.query)?;
        let answer = self.queries.ask_here(tenant, &question).await?;
        let result = answer.part.finish_intermediate(&answer.plan)?;
        let mut problems = answer.problems;
        problems.extend(result.missing_series.clone());
        let incomplete = incomplete(problems);
        Ok(tempopb::QueryRangeResponse {
            series: result.series.into_iter().map(time_series).collect(),
            status: partial_status(incomplete.as_deref()),
            message: incomplete.unwrap_or_default(),
            ..tempopb::QueryRangeResponse::default()
        })
    }

    async fn latencies(
        &self,
        tenant: TenantId,
        request: tempopb::SpanMetricsRequest,
    ) -> Result<tempopb::SpanMetricsResponse, QueryError> {
        let parameters = Parameters::from(tempopb::SpanMetricsSummaryRequest {
            query: request.query,
            group_by: request.group_by,
            limit: request.limit,
            start: request.start,
            end: request.end,
        });
        let question = summary_question(&self.queries, &parameters)?;
        let answer = self.queries.ask_here(tenant, &question).await?;
        let unread = incomplete(answer.unread());
        if let Some(reason) = unread.filter(|_| !self.queries.limits().metrics.partial_results) {
            return Err(QueryError::Incomplete(reason));
        }
        let groups = answer.part.finish(&answer.plan)?;
        Ok(tempopb::SpanMetricsResponse {
            estimated: !answer.problems.is_empty(),
            span_count: groups.iter().map(|group| group.spans).sum(),
            // Tempo leaves it 0, and counts errors only by group.
            error_span_count: 0,
            metrics: groups
                .iter()
                .map(|group| span_metrics(&question.by, group))
                .collect(),
        })
    }
}
