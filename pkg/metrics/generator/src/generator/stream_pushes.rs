//! Answers the calls of Kafka readers. Only a tenant's home counts their records, because only it has the positions.

use std::time::Duration;

use futures_util::future::join_all;
use model::TenantId;
use server::MemoryBudget;
use streams::{Answer, Push, Request, Response};
use tokio::time::timeout;

use crate::generator::Generator;

/// How long a push may delay the answers for other tenants. The reader then repeats it in a call of its own.
const SHARED_CALL_TIME: Duration = Duration::from_secs(1);

impl Generator {
    /// Counts the new records of a reader's call. Cancel-safe: a repeated record does not count again.
    pub async fn count_records(&self, request: Request, budget: &MemoryBudget) -> Response {
        if let Some(report) = request.report {
            let now_ms = self.tenants.dependencies.clock.corrected_millis();
            self.tenants
                .stream_reports
                .add(report, request.max_backlog_ms, now_ms);
        }
        let (is_shared, max_backlog_ms) = (request.pushes.len() > 1, request.max_backlog_ms);
        let count = |push: Push| async move {
            let tenant = TenantId::parse(&push.tenant).map_err(|error| error.to_string())?;
            let bytes = push.bytes();
            if bytes > 0 {
                // The records are in memory already. But a tenant whose series fill the process must wait in Kafka.
                budget
                    .reserve(&tenant, 0)
                    .map_err(|error| error.to_string())?;
            }
            let (generator, id) = (self.clone(), tenant.clone());
            let counted = self.tenants.schedule_push(&tenant, bytes, move || {
                generator.count_push(&id, &push, max_backlog_ms)
            });
            let limit = if is_shared {
                SHARED_CALL_TIME
            } else {
                Duration::MAX
            };
            let counted = timeout(limit, counted)
                .await
                .map_err(|_| "its filters take too long")?;
            counted.map_err(|error| error.to_string())
        };
        let answers = join_all(request.pushes.into_iter().map(count))
            .await
            .into_iter();
        let mut response = Response {
            answers: answers
                .map(|answer| answer.unwrap_or_else(Answer::refused))
                .collect(),
            ..Response::default()
        };
        if request.asks_progress {
            for (_, instance) in self.tenants.all() {
                instance.with_positions(|it| it.add_progress(&mut response.progress));
            }
            let homes = self.homes();
            response.is_starting =
                Some(homes.is_some_and(|it| !it.add_progress(&mut response.progress)));
        }
        response
    }

    pub(crate) fn count_push(&self, tenant: &TenantId, push: &Push, max_backlog_ms: i64) -> Answer {
        if let Some(homes) = self.homes() {
            // A home without a quorum may have been replaced, and can make no position safe.
            if !homes.has_quorum() {
                return Answer::refused("its generator does not reach most others");
            }
            if !self
                .tenants
                .get(tenant)
                .is_some_and(|instance| instance.is_home())
            {
                // A tenant that is closed gets no home either.
                let _ = self.tenants.with_instance(tenant, |helper| {
                    helper
                        .stream_clock()
                        .note_offer(helper.clock.corrected_millis())
                });
                let home = homes.find_home(tenant).unwrap_or_default();
                return Answer {
                    home,
                    ..Answer::refused("it has no home yet")
                };
            }
        }
        let answer = self.tenants.with_instance(tenant, |instance| {
            instance.count_records(tenant, push, max_backlog_ms)
        });
        answer.unwrap_or_else(|closed| Answer::refused(closed.reason()))
    }
}
