//! Runs a push as a job if its tenant's settings would keep a thread for I/O busy for long.
//!
//! Filters and dimension mappings multiply the time for each byte, and a regular expression may not be compiled yet.

use std::sync::Arc;
use std::time::Duration;

use model::{PushError, TenantId};
use parking_lot::Mutex;
use patterns::FilterPattern;
use processors::Processors;
use scheduler::{JobClass, Stopped};
use tokio::sync::oneshot;

use crate::tenants::Tenants;

/// The highest cost of a push on a thread for I/O, which is some milliseconds. Comparing or copying a byte costs 1.
const MAX_INLINE_COST: usize = 20_000_000;

/// The cost of a byte for a regular expression with a transition table, and for one without.
const TABLE_COST: usize = 8;
const GENERAL_COST: usize = 1_000;

/// The time in which a push must begin. It is not interrupted after that, because it holds locks.
const START_LIMIT: Duration = Duration::from_secs(10);

/// The time after which a client may send a rejected push again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl Tenants {
    /// Calls `apply` for a push of this length, at once or in a job. Cancel-safe: it runs completely or not at all.
    ///
    /// # Errors
    ///
    /// [`PushError::Unavailable`] if the job exceeds a limit.
    pub(crate) async fn schedule_push<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        bytes: usize,
        apply: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PushError> {
        let Some(patterns) = self.patterns_if_costly(tenant, bytes) else {
            return Ok(apply());
        };
        let cores = self.dependencies.max_lanes.max(1);
        let class = JobClass {
            name: "costly-push",
            time_limit: START_LIMIT,
            time_limit_name: "the time limit of pushes with costly filters",
            max_running: cores,
            max_running_per_tenant: cores.div_ceil(2),
            is_background: true,
            ..JobClass::REQUEST
        };
        // A job can be stopped while it applies the push. The outcome must still arrive, or the client would retry.
        let (sender, outcome) = oneshot::channel();
        let pending = Arc::new(Mutex::new(Some(move || drop(sender.send(apply())))));
        let for_job = Arc::clone(&pending);
        let work = async move {
            patterns.iter().try_for_each(|pattern| pattern.compile())?;
            scheduler::restart_deadline(JobClass::REQUEST.time_limit);
            // A push has no checkpoints, so it must not keep a CPU permit. Its receiver accounts for its memory.
            scheduler::wait(async {
                let apply = for_job.lock().take();
                apply.map(|apply| apply())
            })
        };
        // Boxed, so that the future of every other push stays small.
        let job = Box::pin(
            self.dependencies
                .scheduler
                .run(tenant.as_str(), class, work),
        );
        let reason = job.await.flatten().err().unwrap_or(Stopped::Failed);
        // From here on, the push cannot begin.
        pending.lock().take();
        outcome.await.map_err(|_| PushError::Unavailable {
            reason: reason.to_string(),
            retry_after: RETRY_AFTER,
        })
    }

    /// Returns the tenant's regular expressions if a push needs a job.
    fn patterns_if_costly(
        &self,
        tenant: &TenantId,
        bytes: usize,
    ) -> Option<Vec<Arc<FilterPattern>>> {
        let config = self.config_of(tenant);
        let (spans, graphs) = (
            &config.processor.span_metrics,
            &config.processor.service_graphs,
        );
        let mapped: usize = spans
            .dimension_mappings
            .iter()
            .chain(&config.processor.requests.dimension_mappings)
            .map(|mapping| mapping.source_labels.len())
            .sum();
        // Without filters and mappings no push is costly, so the instance need not be looked up.
        if mapped == 0
            && config.failures.is_empty()
            && spans.filter_policies.is_empty()
            && graphs.filter_policies.is_empty()
            && config.processor.requests.filter_policies.is_empty()
        {
            return None;
        }
        let aggregator = self.get(tenant).map(|instance| instance.aggregator());
        let processors: &Processors = match &aggregator {
            Some(aggregator) if Arc::ptr_eq(&aggregator.config, &config) => &aggregator.processors,
            // The push will apply these settings.
            _ => &Processors::new(&config),
        };
        let filters = [
            processors.span_metrics.as_ref().map(|spans| &spans.filter),
            processors.requests.as_ref().map(|it| &it.metrics.filter),
            processors
                .service_graphs
                .as_ref()
                .map(|graphs| &graphs.filter),
        ];
        let conditions = || {
            filters
                .iter()
                .flatten()
                .flat_map(|filter| filter.patterns())
                .chain(processors.failure_patterns())
        };
        let costs = conditions().map(|pattern| match pattern {
            None => 1,
            Some(pattern) if pattern.has_table() => TABLE_COST,
            Some(pattern) if pattern.is_compiled() => GENERAL_COST,
            Some(_) => MAX_INLINE_COST,
        });
        let cost = bytes.saturating_mul(costs.fold(mapped, usize::saturating_add));
        (cost > MAX_INLINE_COST).then(|| conditions().flatten().cloned().collect())
    }
}
