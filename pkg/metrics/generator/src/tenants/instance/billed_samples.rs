//! Applies a tenant's [`SampleBudget`](crate::collection::SampleBudget) to its collections, its new series and its
//! changes of settings.

use std::sync::Arc;

use api::processors::ProcessorKind;
use overrides::TenantConfig;

use super::Instance;
use crate::collection::{Collected, CollectionKind, Collector};
use crate::push::aggregator::Aggregator;
use crate::time::TenantTime;

impl Instance {
    /// Returns those of the `next` settings that may apply now, if there are any.
    pub(super) fn due_settings(
        &self,
        current: &Aggregator,
        next: Arc<TenantConfig>,
    ) -> Option<Arc<TenantConfig>> {
        if !self.postpones(current, &next) {
            return Some(next);
        }
        // Helpers do not wait, and their counts need a table here. This cannot repeat, because removals wait.
        let now = &current.config;
        let processors = now.processors.union(next.processors);
        (processors != now.processors).then(|| {
            // A processor that is off has no series to end, so its new settings apply, too.
            let (mut processor, new) = (now.processor.clone(), next.processor.clone());
            let is_off = |kind| !now.processors.has_kind(kind);
            if is_off(ProcessorKind::SpanMetrics) {
                processor.span_metrics = new.span_metrics;
            }
            if is_off(ProcessorKind::ServiceGraphs) {
                processor.service_graphs = new.service_graphs;
            }
            if is_off(ProcessorKind::HostInfo) {
                processor.host_info = new.host_info;
            }
            if is_off(ProcessorKind::Requests) {
                processor.requests = new.requests;
            }
            if is_off(ProcessorKind::LocalBlocks) {
                processor.local_blocks = new.local_blocks;
            }
            Arc::new(TenantConfig {
                processors,
                processor,
                ..TenantConfig::clone(now)
            })
        })
    }

    /// Returns whether new settings have to wait. Each change can end and start all series, so a tenant with a limit
    /// gets one such change for each collection, and none while it is in debt.
    fn postpones(&self, current: &Aggregator, next: &TenantConfig) -> bool {
        let (now, limit) = (&current.config, next.max_billed_samples_per_minute);
        // Only operators change the limit and the destinations, and that can be urgent.
        let may_wait = limit != 0
            && limit == now.max_billed_samples_per_minute
            && next.remote_write == now.remote_write
            && next.remote_write_headers == now.remote_write_headers;
        may_wait && self.is_home() && {
            let budget = *self.collector.budget.lock();
            budget.is_exhausted(self.tenant_time()) || current.registry.has_changed_tables()
        }
    }
}

/// Returns whether the tenant has no billed samples left for a collection. The counts stay in its series.
pub(super) fn skips_collection(
    collector: &Collector,
    aggregator: &Aggregator,
    kind: CollectionKind,
    now: TenantTime,
) -> bool {
    let budget = {
        let mut budget = collector.budget.lock();
        budget.set_limit(aggregator.config.max_billed_samples_per_minute, now);
        *budget
    };
    kind == CollectionKind::Periodic
            && budget.is_exhausted(now)
            // No state can hold the series that a change has ended.
            && !aggregator.has_outdated_labels()
            && !aggregator.registry.has_changed_tables()
}

/// Charges the collection at the tenant's time `now_ms`, and decides about new series until the next one.
pub(super) fn charge_collection(
    collector: &Collector,
    aggregator: &Aggregator,
    collected: Option<&Collected>,
    now_ms: i64,
) {
    let config = &aggregator.config;
    if config.max_billed_samples_per_minute == 0 {
        return;
    }
    let budget = {
        let mut budget = collector.budget.lock();
        if let Some(collected) = collected {
            budget.charge(collected.billed_quarters(), TenantTime::from_ms(now_ms));
        }
        *budget
    };
    let interval_ms = i64::try_from(config.sample_interval().as_millis()).unwrap_or(i64::MAX);
    let next_ms = collector.last_sample().ms().saturating_add(interval_ms);
    let is_low = budget.is_low(next_ms.max(now_ms));
    aggregator.registry.set_throttled(is_low);
}

#[cfg(test)]
mod tests;
