//! `/api/metrics/query_range`, `/api/metrics/query` and `/api/metrics/summary`.

use serde_json::to_writer;
use traceql::eval::summary::SummaryGroup;

use super::error::QueryError;
use super::parameters::Parameters;
use super::questions::{MetricsQuestion, SummaryQuestion, Times};
use super::span_queries::{MetricsAnswer, SpanQueries, incomplete};
use super::{ApiRequest, HttpResult, result_json, with_notice};

/// The largest number of attributes in `groupBy`.
const MAX_GROUP_BY: usize = 5;

impl ApiRequest {
    /// Runs a metrics query over time.
    pub(super) async fn range(&self) -> Result<MetricsAnswer, QueryError> {
        let limits = &self.queries.limits().metrics;
        let question = MetricsQuestion {
            query: self.parameters.query().to_owned(),
            times: self.parameters.graph(self.queries.now_ns(), limits)?,
            exemplars: self.parameters.exemplars(limits.max_exemplars),
            max_series: self.parameters.max_series(limits.max_response_series),
        };
        self.metrics(question).await
    }

    /// Runs a metrics query for one value of each series.
    pub(super) async fn instant(&self) -> Result<MetricsAnswer, QueryError> {
        let limits = &self.queries.limits().metrics;
        let question = MetricsQuestion {
            query: self.parameters.query().to_owned(),
            times: self.parameters.instant(self.queries.now_ns(), limits)?,
            exemplars: 0,
            max_series: limits.max_response_series,
        };
        self.metrics(question).await
    }

    async fn metrics(&self, question: MetricsQuestion) -> Result<MetricsAnswer, QueryError> {
        let answer = self.queries.metrics(&self.tenants, question).await?;
        self.check_complete(&answer.unread)?;
        Ok(answer)
    }

    /// Rejects a partial result unless one is wanted. Grafana would show it as a drop in traffic.
    fn check_complete(&self, problems: &[String]) -> Result<(), QueryError> {
        let default = self.queries.limits().metrics.partial_results;
        if self.parameters.flag("partial")?.unwrap_or(default) || problems.is_empty() {
            return Ok(());
        }
        Err(QueryError::Incomplete(problems.join("; ")))
    }

    /// Returns the attributes of a summary, its groups, and why they are incomplete.
    pub(super) async fn groups(
        &self,
    ) -> Result<(Vec<String>, Vec<SummaryGroup>, Option<String>), QueryError> {
        let question = summary_question(&self.queries, &self.parameters)?;
        let (_, end_ns) = question.times.period();
        if self.queries.is_expired(&self.tenants, end_ns) {
            let retention = settings::duration::format(self.queries.retention(&self.tenants));
            let problem = format!("spans are stored for {retention}: use a later time range");
            return Err(QueryError::parameter("end", problem));
        }
        let by = question.by.clone();
        let answer = self.queries.ask(&self.tenants, question).await?;
        self.check_complete(&answer.unread())?;
        Ok((
            by,
            answer.part.finish(&answer.plan)?,
            incomplete(answer.problems),
        ))
    }
}

/// Reads the parameters of a summary.
pub(super) fn summary_question(
    queries: &SpanQueries,
    parameters: &Parameters,
) -> Result<SummaryQuestion, QueryError> {
    // As in Tempo, `limit` has no effect, but an invalid value is rejected.
    parameters.number("limit", 0)?;
    let by = parameters.get("groupBy").unwrap_or_default();
    let by: Vec<_> = by.split(',').map(|name| name.trim().to_owned()).collect();
    if by.len() > MAX_GROUP_BY || by.iter().any(String::is_empty) {
        let problem = format!("expected 1 to {MAX_GROUP_BY} attributes, separated by commas");
        return Err(QueryError::parameter("groupBy", problem));
    }
    let question = SummaryQuestion {
        query: parameters.query().to_owned(),
        by,
        times: match (parameters.get("start"), parameters.get("end")) {
            (None, None) => Times::ALL,
            _ => parameters.seconds()?,
        },
    };
    queries.check_query(&question.query)?;
    Ok(question)
}

pub(super) async fn query_range(request: ApiRequest) -> HttpResult {
    let MetricsAnswer {
        result, incomplete, ..
    } = request.range().await?;
    Ok(
        request
            .json(move |out| to_writer(out, &result_json::range(&result, incomplete.as_deref()))),
    )
}

pub(super) async fn query_instant(request: ApiRequest) -> HttpResult {
    let MetricsAnswer {
        result, incomplete, ..
    } = request.instant().await?;
    Ok(request
        .json(move |out| to_writer(out, &result_json::instant(&result, incomplete.as_deref()))))
}

pub(super) async fn summary(request: ApiRequest) -> HttpResult {
    let (by, groups, incomplete) = request.groups().await?;
    let response = request.json(move |out| to_writer(out, &result_json::summary(&by, &groups)));
    Ok(with_notice(response, incomplete.as_deref()))
}
