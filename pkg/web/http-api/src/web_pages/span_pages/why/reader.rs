//! Runs the queries of one page under a common deadline. A query that fails leaves a gap and a note.

use std::slice;
use std::time::Duration;

use model::TenantId;
use query_api::QueryError;
use query_api::questions::{MetricsQuestion, Question, SearchQuestion, SummaryQuestion, Times};
use query_api::span_queries::{SpanQueries, incomplete};
use tokio::time::{Instant, timeout_at};
use traceql::results::{ResultSet, SearchResult};

use super::super::{MAX_SPANS, NANOS_PER_SECOND, reasons};
use super::groups::{self, Group};

/// The time limit for all queries together.
const TIME_LIMIT: Duration = Duration::from_secs(45);

/// A start and an end, in seconds since 1970.
pub(super) type Window = (u64, u64);

/// Runs one query at a time, so that a page takes only one of the tenant's query slots.
pub(super) struct Reader<'a> {
    queries: &'a SpanQueries,
    tenant: &'a TenantId,
    frame: &'a ui::Frame,
    deadline: Instant,
    notes: Vec<String>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        queries: &'a SpanQueries,
        tenant: &'a TenantId,
        frame: &'a ui::Frame,
    ) -> Self {
        Self {
            queries,
            tenant,
            frame,
            deadline: Instant::now() + TIME_LIMIT,
            notes: Vec::new(),
        }
    }

    /// Adds a reason why results are partial.
    pub(super) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Returns why results are partial.
    pub(super) fn incomplete(self) -> Option<String> {
        incomplete(self.notes)
    }

    /// Counts spans by fields. The largest group comes first.
    pub(super) async fn groups(
        &mut self,
        spans: &str,
        by: &[&'static str],
        window: Window,
    ) -> Vec<Group> {
        self.try_groups(spans, by, window).await.unwrap_or_default()
    }

    /// Counts spans by fields, or returns `None` if the query fails.
    pub(super) async fn try_groups(
        &mut self,
        spans: &str,
        by: &[&'static str],
        window: Window,
    ) -> Option<Vec<Group>> {
        let question = SummaryQuestion {
            query: spans.to_owned(),
            by: by.iter().map(ToString::to_string).collect(),
            times: times(window),
        };
        let by = by.to_vec();
        let found = self.ask(question, move |part, plan| {
            Ok(groups::merged(&by, part.finish(plan)?))
        });
        found.await
    }

    /// Returns the newest traces with matching spans.
    pub(super) async fn search(
        &mut self,
        query: String,
        window: Window,
        traces: usize,
    ) -> SearchResult {
        let question = SearchQuestion {
            query,
            times: times(window),
            traces,
            spans: MAX_SPANS,
        };
        let found = self.ask(question, |part, plan| Ok(part.finish(plan)));
        found.await.unwrap_or_default()
    }

    /// Runs a metrics query with one interval.
    pub(super) async fn metrics(&mut self, query: &str, window: Window) -> Option<ResultSet> {
        let question = MetricsQuestion {
            query: query.to_owned(),
            times: times(window),
            exemplars: 0,
            max_series: 0,
        };
        self.ask(question, |part, plan| Ok(part.finish(plan)?))
            .await
    }

    async fn ask<Q: Question, T>(
        &mut self,
        question: Q,
        finish: impl FnOnce(Q::Part, &Q::Plan) -> Result<T, QueryError>,
    ) -> Option<T> {
        let deadline = self.deadline;
        let work = Box::pin(async {
            let answer = self
                .queries
                .ask(slice::from_ref(self.tenant), question)
                .await?;
            for problem in answer.problems {
                self.note(reasons::partial(self.frame, problem, None));
            }
            finish(answer.part, &answer.plan)
        });
        // A timeout polls its future once, which would start the query.
        let work = (Instant::now() < deadline).then_some(work);
        let result = async { timeout_at(deadline, work?).await.ok() }.await;
        match result {
            Some(Ok(result)) => return Some(result),
            Some(Err(error)) => self.note(reasons::failure(self.frame, &error)),
            None => self.note(format!(
                "the queries took longer than {} s, so parts of this page are missing",
                TIME_LIMIT.as_secs()
            )),
        }
        None
    }
}

fn times((start, end): Window) -> Times {
    Times::Instant {
        start_ns: start * NANOS_PER_SECOND,
        end_ns: end * NANOS_PER_SECOND,
    }
}
