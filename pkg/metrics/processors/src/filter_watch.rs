//! Watches whether the filter policies of a processor discard all of a tenant's spans, and which of them do.
//! See docs/internals/adr/0072-watch-the-result-of-rules.md.

use std::sync::Arc;
use std::time::Duration;

use api::processors::{PerProcessor, ProcessorKind};
use parking_lot::Mutex;
use tenant_config::{FilterPolicy, TenantConfig};

/// How long a filter is reported after the last span that it discarded.
const REPORT_PERIOD: Duration = Duration::from_secs(5 * 60);

/// The keys of a policy, in the order of [`Side`].
const SIDES: [&str; 3] = ["include", "include_any", "exclude"];
/// The bit of [`RuleSet`] that the policies after the first 42 share.
const LATER_RULES: usize = 42 * SIDES.len();

/// The recent results of one tenant's filters.
#[derive(Debug, Default)]
pub struct FilterWatch(Mutex<Option<Box<State>>>);

/// A filter's results for the spans of one push.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterResult {
    pub(crate) passes_any: bool,
    pub(crate) discarding: RuleSet,
}

/// A key of a policy.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Side {
    Include,
    IncludeAny,
    Exclude,
}

/// A bit set of the sides of policies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleSet(u128);

#[derive(Debug)]
struct State {
    config: Arc<TenantConfig>,
    filters: PerProcessor<History>,
}

/// The results of the present policies of a processor. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default)]
struct History {
    passed_ms: Option<i64>,
    /// The first and the last discard since then, and the rules of all.
    discards: Option<(i64, i64, RuleSet)>,
}

impl FilterWatch {
    /// Records the results of a push. Without filters, it takes no lock and no memory.
    pub fn record(
        &self,
        config: &Arc<TenantConfig>,
        results: &PerProcessor<FilterResult>,
        now_ms: i64,
    ) {
        if *results == PerProcessor::default() {
            return;
        }
        let mut state = self.0.lock();
        let state = state.get_or_insert_with(|| {
            Box::new(State {
                config: Arc::clone(config),
                filters: PerProcessor::default(),
            })
        });
        state.follow(config);
        for kind in ProcessorKind::all() {
            let (history, result) = (&mut state.filters[kind], results[kind]);
            if result.passes_any {
                history.passed_ms = Some(now_ms);
                history.discards = None;
            } else if result.discarding != RuleSet::default() {
                let first = (now_ms, now_ms, RuleSet::default());
                let (_, last_ms, rules) = history.discards.get_or_insert(first);
                *last_ms = now_ms;
                rules.0 |= result.discarding.0;
            }
        }
    }

    /// Returns the processors whose filters have a clear result, each with the paths of the rules that discard all
    /// spans. There are none if spans pass.
    pub fn discarding_all(
        &self,
        config: &Arc<TenantConfig>,
        now_ms: i64,
    ) -> Vec<(ProcessorKind, Vec<String>)> {
        let mut state = self.0.lock();
        let Some(state) = state.as_mut() else {
            return Vec::new();
        };
        state.follow(config);
        let age = |ms: i64| Duration::from_millis(now_ms.saturating_sub(ms).max(0).unsigned_abs());
        // The first push after a start or a change may have nothing but health checks.
        let grace = config.collection_interval.min(REPORT_PERIOD / 5);
        let result = |kind| {
            let history = state.filters[kind];
            // Filters that have worked are not blamed for a quiet time, until the series of their spans have ended.
            if history
                .passed_ms
                .is_some_and(|ms| age(ms) < config.registry.stale_duration)
            {
                return Some((kind, Vec::new()));
            }
            let (first_ms, last_ms, rules) = history.discards?;
            let (list, _) = config.processor.filters(kind)?;
            (age(first_ms) >= grace && age(last_ms) < REPORT_PERIOD)
                .then(|| (kind, rules.paths(&list)))
        };
        ProcessorKind::all().filter_map(result).collect()
    }
}

impl RuleSet {
    #[inline]
    pub(crate) fn add(&mut self, policy: usize, side: Side) {
        self.0 |= 1 << (policy * SIDES.len() + side as usize).min(LATER_RULES);
    }

    /// Returns the paths of the rules, given that of their list.
    fn paths(self, list: &str) -> Vec<String> {
        let bits = (0..=LATER_RULES).zip(SIDES.iter().cycle());
        bits.filter(|(bit, _)| self.0 >> bit & 1 == 1)
            .map(|(bit, side)| match bit {
                LATER_RULES => format!("{list}[{}..]", bit / SIDES.len()),
                _ => format!("{list}[{}].{side}", bit / SIDES.len()),
            })
            .collect()
    }
}

impl State {
    /// Forgets the results of policies that have changed.
    fn follow(&mut self, config: &Arc<TenantConfig>) {
        if Arc::ptr_eq(&self.config, config) {
            return;
        }
        for kind in ProcessorKind::all() {
            if policies(&self.config, kind) != policies(config, kind) {
                self.filters[kind] = History::default();
            }
        }
        self.config = Arc::clone(config);
    }
}

fn policies(config: &TenantConfig, kind: ProcessorKind) -> &[FilterPolicy] {
    match config.processor.filters(kind) {
        Some((_, policies)) if config.processors.has_kind(kind) => policies,
        _ => &[],
    }
}

#[cfg(test)]
mod tests;
