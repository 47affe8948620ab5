//! Shortens the conditions for failed spans to the spellings that a tenant's spans have. Most tenants have two or
//! three, and links repeat these conditions.

use std::slice;
use std::time::Duration;

use api::failures::Conditions;
use model::TenantId;
use query_api::questions::{SummaryQuestion, Times};
use query_syntax::Value;
use ui::prepared_queries::around_failures;
use ui::query::Request;

use super::{Period, Ui};

/// The time limit for finding the spellings of one time range. The page's own queries still follow.
const TIME_LIMIT: Duration = Duration::from_secs(5);

impl Ui {
    /// Returns a prepared query with the tenant's whole condition for failed spans, if it asks for that.
    pub(super) async fn with_all_failures(
        &self,
        tenant: &TenantId,
        request: &Request,
    ) -> Option<String> {
        let (before, after) = around_failures(&request.query)?;
        let now_ns = self.queries.now_ns();
        let period = Period::of(request, now_ns).ok()?;
        // A range that ends now can end some seconds earlier for a graph than for a search.
        let end_ns = request.period.map_or(now_ns, |_| period.end_ns);
        let ranges = [(period.start_ns, end_ns)];
        let failure = self.failure_conditions(tenant, &ranges).await.failure();
        Some(format!("{before}{failure}{after}"))
    }

    /// Returns the tenant's conditions for some time ranges, in nanoseconds since 1970. If it is unknown which
    /// attributes the errors of that time have, they read all.
    pub(super) async fn failure_conditions(
        &self,
        tenant: &TenantId,
        ranges: &[(u64, u64)],
    ) -> Conditions {
        let mut conditions = self.overrides.for_tenant(tenant).failures.conditions();
        let mut found = Vec::new();
        for &(start_ns, end_ns) in ranges {
            let times = Times::Instant { start_ns, end_ns };
            match self.keys_of_errors(tenant, &conditions, times).await {
                Some(keys) => found.extend(keys),
                None => return conditions,
            }
        }
        conditions.keys.retain(|key| found.contains(key));
        conditions
    }

    async fn keys_of_errors(
        &self,
        tenant: &TenantId,
        conditions: &Conditions,
        times: Times,
    ) -> Option<Vec<&'static str>> {
        let keys = &conditions.keys;
        let question = SummaryQuestion {
            query: format!("{{ {} }}", conditions.error()),
            by: keys.iter().map(|key| format!("span.{key}")).collect(),
            times,
        };
        let answer = Box::pin(self.queries.ask(slice::from_ref(tenant), question));
        let answer = tokio::time::timeout(TIME_LIMIT, answer).await.ok()?;
        let answer = answer.ok().filter(|it| it.problems.is_empty())?;
        let groups = answer.part.finish(&answer.plan).ok()?;
        let is_found = |place: usize| {
            let mut values = groups.iter().filter_map(|group| group.values.get(place));
            values.any(|value| *value != Value::Nil)
        };
        let found = keys.iter().enumerate().filter(|it| is_found(it.0));
        Some(found.map(|(_, key)| *key).collect())
    }
}
