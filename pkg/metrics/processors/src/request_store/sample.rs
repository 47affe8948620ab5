//! A request store for a sample of a tenant's traces. It shows which series of span metrics have requests, for the
//! verdict and the pages.
//!
//! The spans of one operation nearly always have the same place in their traces. So a few of them are enough, and the
//! cost does not grow with the traffic.

use parking_lot::Mutex;
use registry::LaneKey;
use tenant_config::TenantConfig;

use super::decisions::{Decisions, Outcome};
use super::{Purpose, RequestRules, RequestStore, SpanFacts};

/// The most spans that are sampled during one wait.
const MAX_SAMPLED: u64 = 1_024;

/// The sample of one tenant.
#[derive(Debug, Default)]
pub struct RequestSample {
    store: RequestStore,
    rate: Mutex<Rate>,
}

/// The outcome of a sampled span.
#[derive(Clone, Copy, Debug)]
pub struct SampledSpan {
    /// The lane key of its series in span metrics.
    pub key: LaneKey,
    /// Whether the span itself has failed.
    pub is_failed: bool,
    /// Whether it stands for a request.
    pub is_request: bool,
}

/// The spans of the current and the previous wait.
#[derive(Debug, Default)]
struct Rate {
    since_ms: i64,
    current: u64,
    previous: u64,
}

impl RequestSample {
    /// Returns the spans whose wait is over.
    pub fn expire(&self, config: &TenantConfig, now_ms: i64) -> Vec<SampledSpan> {
        match self.store.items() {
            0 => Vec::new(),
            _ => sampled(self.store.expire(rules(config), now_ms)).collect(),
        }
    }

    /// Returns the memory in use, in bytes.
    pub fn size(&self) -> usize {
        self.store.size()
    }

    /// Notes the spans of a push. Returns a function that says whether a trace is in the sample.
    pub(crate) fn admit(
        &self,
        spans: usize,
        config: &TenantConfig,
        now_ms: i64,
    ) -> impl Fn([u8; 16]) -> bool + use<> {
        let (mut rate, wait_ms) = (
            self.rate.lock(),
            rules(config).wait_ms.max(1).unsigned_abs(),
        );
        let waits = now_ms.abs_diff(rate.since_ms) / wait_ms;
        if waits > 0 {
            let previous = if waits == 1 { rate.current } else { 0 };
            *rate = Rate {
                since_ms: now_ms,
                current: 0,
                previous,
            };
        }
        rate.current += spans as u64;
        // In powers of two, so that the limit seldom changes between the spans of a trace.
        let one_of = rate
            .current
            .max(rate.previous)
            .div_ceil(MAX_SAMPLED)
            .next_power_of_two();
        let limit = u64::MAX / one_of;
        move |trace_id| {
            // Samplers of SDKs select by the same bits, so they are mixed.
            let id = u128::from_be_bytes(trace_id);
            (id as u64 ^ (id >> 64) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) <= limit
        }
    }

    /// Adds the sampled spans of a push. Returns those that are decided now, including earlier ones.
    pub(crate) fn offer(
        &self,
        spans: &[(SpanFacts, LaneKey)],
        config: &TenantConfig,
        now_ms: i64,
    ) -> Vec<SampledSpan> {
        let mut decided = self.expire(config, now_ms);
        decided.extend(sampled(self.store.offer(
            spans,
            rules(config),
            now_ms,
            |_, _| Ok(()),
        )));
        decided
    }
}

fn rules(config: &TenantConfig) -> RequestRules {
    RequestRules {
        max_spans: 2 * MAX_SAMPLED as usize,
        purpose: Purpose::Shares,
        ..RequestRules::new(config)
    }
}

fn sampled(decisions: Decisions) -> impl Iterator<Item = SampledSpan> {
    decisions.outcomes.into_iter().flatten().filter_map(|span| {
        Some(SampledSpan {
            key: span.key?,
            is_failed: span.is_failed,
            is_request: matches!(span.outcome, Outcome::Request | Outcome::AddsFailure),
        })
    })
}
