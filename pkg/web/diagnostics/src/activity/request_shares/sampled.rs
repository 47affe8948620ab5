//! The share of requests among the sampled spans of an operation.

use super::NOISE_SHARE;

/// The most spans of earlier periods that count. They do not fade with time, because a rare operation of a busy tenant
/// is seldom in the sample.
const EARLIER_SPANS: f32 = 32.0;

/// The sampled spans that have not failed, and those that have. A span that fails its request stands for it, even if the
/// others of its operation do not.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sampled([Count; 2]);

#[derive(Clone, Copy, Debug, Default)]
struct Count {
    spans: f32,
    requests: f32,
}

impl Sampled {
    pub(super) fn count(&mut self, is_failed: bool, is_request: bool) {
        let [others, failed] = &mut self.0;
        let count = if is_failed { failed } else { others };
        count.spans += 1.0;
        count.requests += f32::from(is_request);
    }

    pub(super) fn add(&mut self, other: Self, is_new_period: bool) {
        if is_new_period {
            *self = self.shortened();
        }
        for (own, other) in self.0.iter_mut().zip(other.0) {
            own.spans += other.spans;
            own.requests += other.requests;
        }
    }

    /// Returns the same shares, with the weight of earlier periods.
    pub(super) fn shortened(self) -> Self {
        Self(self.0.map(|Count { spans, requests }| {
            let kept = EARLIER_SPANS / spans.max(EARLIER_SPANS);
            Count {
                spans: spans * kept,
                requests: requests * kept,
            }
        }))
    }

    pub(super) fn is_empty(self) -> bool {
        self.0.iter().all(|it| it.spans == 0.0)
    }

    /// Returns whether some spans are requests although their kind is not served, or the reverse.
    pub(super) fn differs(self, is_served: bool) -> bool {
        let differs = |it: &Count| (it.spans * f32::from(is_served) - it.requests).abs() > 0.5;
        self.0.iter().any(differs)
    }

    /// Returns the share of requests among the spans that have not failed, and among those that have.
    pub(super) fn shares(self) -> [Option<f32>; 2] {
        let [others, failed] = self.0.map(Count::share);
        [
            others.map(|it| if it < NOISE_SHARE { 0.0 } else { it }),
            failed,
        ]
    }

    pub(super) fn share_of_all(self) -> Option<f32> {
        let [others, failed] = self.0;
        Count::share(Count {
            spans: others.spans + failed.spans,
            requests: others.requests + failed.requests,
        })
    }
}

impl Count {
    fn share(self) -> Option<f32> {
        (self.spans > 0.0).then(|| self.requests / self.spans)
    }
}
