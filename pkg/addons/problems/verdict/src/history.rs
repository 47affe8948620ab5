//! A sliding window of recent intervals, followed by an exponential moving average: the usual values.
//!
//! Ages are sums of the lengths of intervals, not differences of times. So the pause of a restart is
//! not mistaken for silence.

use std::ops::Range;

use crate::counts::Counts;

/// The time that usual values must cover, in seconds.
pub(crate) const LEARNING_SECONDS: f32 = 40.0;
/// The share of failures that is assumed until the usual one is known.
pub(crate) const ASSUMED_FAILURE_SHARE: f32 = 0.1;
/// The longest pause between two export batches, in seconds. It is no pause of the requests.
const BATCH_SECONDS: f32 = 40.0;

/// A time scale. The same rule runs on both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    /// A minute against the last hour, for sudden changes.
    Short,
    /// Ten minutes against the last days, for small, rare and creeping ones.
    Long,
}

/// The recent intervals, which all sources share.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Timeline {
    pub(crate) scale: Scale,
    /// The newest is first.
    pub(crate) intervals: Vec<Interval>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Interval {
    /// The start, in milliseconds since the Unix epoch.
    pub(crate) since_ms: i64,
    pub(crate) seconds: f32,
}

/// Ranges of positions in a [`Timeline`].
#[derive(Debug)]
pub(crate) struct Windows {
    /// The last minute, or the last ten.
    pub(crate) now: Range<usize>,
    /// The newest intervals. Some of their calls still wait for the other side.
    pub(crate) latest: Range<usize>,
    /// As long a time before `latest`.
    pub(crate) earlier: Range<usize>,
}

/// The past of one source.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History {
    /// The counts of each interval of the timeline, back to the first one of this source.
    pub(crate) recent: Vec<Counts>,
    /// The number of intervals at the old end of `recent` that a problem may have influenced.
    pub(crate) tainted: usize,
    pub(crate) usual: Usual,
    /// The share of failures and the mean seconds of a call that its caller's requests were seen to absorb. They
    /// are 0 unless the called side is listed.
    pub(crate) absorbed: [f32; 2],
}

/// The counts of healthy times, with less weight for older ones.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Usual {
    pub(crate) counts: Counts,
    /// The number of requests among which failures were counted.
    pub(crate) healthy_requests: f32,
    /// The time that the counts cover.
    pub(crate) seconds: f32,
    /// The part of it in intervals with requests.
    pub(crate) busy_seconds: f32,
    /// The part of it in intervals that only waited for the next export batch.
    pub(crate) batching_seconds: f32,
}

impl Scale {
    /// Returns the length from which an interval takes no more counts, in seconds. On the short scale, that is just
    /// below the default collection interval.
    fn interval_seconds(self) -> f32 {
        14.0 * self.factor()
    }

    /// Returns the length of the windows that the rule judges, in seconds.
    fn window_seconds(self) -> f32 {
        60.0 * self.factor()
    }

    /// Returns the age at which counts become usual, in seconds. A problem that is found within this time leaves
    /// no trace in the usual values.
    fn quarantine_seconds(self) -> f32 {
        90.0 * self.factor()
    }

    /// Returns the factor by which usual counts lose weight in some time.
    pub(crate) fn decay(self, seconds: f32) -> f32 {
        (-seconds / self.half_life()).exp2()
    }

    /// Returns the weight that the last seconds have in usual values, in seconds.
    pub(crate) fn weighted(self, seconds: f32) -> f32 {
        (1.0 - self.decay(seconds)) * self.half_life() / std::f32::consts::LN_2
    }

    fn half_life(self) -> f32 {
        match self {
            Self::Short => 1_800.0,
            Self::Long => 86_400.0,
        }
    }

    fn factor(self) -> f32 {
        match self {
            Self::Short => 1.0,
            Self::Long => 10.0,
        }
    }
}

impl Timeline {
    pub(crate) fn new(scale: Scale) -> Self {
        let intervals = Vec::new();
        Self { scale, intervals }
    }

    /// Adds observed time. Returns whether it starts a new interval.
    pub(crate) fn extend(&mut self, next: Interval) -> bool {
        if let Some(newest) = self.intervals.first_mut()
            && newest.seconds < self.scale.interval_seconds()
        {
            newest.seconds += next.seconds;
            return false;
        }
        self.intervals.insert(0, next);
        true
    }

    /// Returns the windows, if calls are counted up to `lag_seconds` later than their spans.
    pub(crate) fn windows(&self, lag_seconds: f32) -> Windows {
        let all = self.intervals.len();
        let settled = (1..all).find(|end| self.seconds(0..*end) >= lag_seconds);
        let settled = settled.unwrap_or(all);
        Windows {
            now: self.closest_to(self.scale.window_seconds(), 0),
            latest: 0..settled,
            earlier: self.closest_to(self.scale.window_seconds(), settled),
        }
    }

    /// Removes the oldest interval if it is old enough to become usual.
    pub(crate) fn pop_expired(&mut self, windows: &Windows) -> Option<Interval> {
        let kept = self.closest_to(self.scale.quarantine_seconds(), 0).end;
        let is_expired = self.intervals.len() > kept.max(windows.earlier.end);
        self.intervals.pop_if(|_| is_expired)
    }

    /// Returns the intervals from `start` on whose total length is closest to `seconds`, at least one.
    fn closest_to(&self, seconds: f32, start: usize) -> Range<usize> {
        let middle = |place| {
            self.seconds(start..place)
                .midpoint(self.seconds(start..place + 1))
        };
        let end = (start + 1..self.intervals.len()).find(|place| middle(*place) > seconds);
        start..end.unwrap_or(self.intervals.len())
    }

    pub(crate) fn seconds(&self, range: Range<usize>) -> f32 {
        let intervals = self.intervals.iter().take(range.end).skip(range.start);
        intervals.map(|interval| interval.seconds).sum()
    }

    /// Returns the start of the oldest of the newest `intervals`, in milliseconds since the Unix epoch.
    pub(crate) fn start_of_last(&self, intervals: usize) -> i64 {
        let oldest = self.intervals.iter().take(intervals.max(1)).next_back();
        oldest.map_or(0, |interval| interval.since_ms)
    }
}

impl History {
    pub(crate) fn sum(&self, range: &Range<usize>) -> Counts {
        let mut sum = Counts::default();
        for counts in self.recent.iter().take(range.end).skip(range.start) {
            sum.add(*counts);
        }
        sum
    }

    /// Moves the oldest interval, which has this length and has left the timeline, to the usual values.
    pub(crate) fn learn_oldest(&mut self, seconds: f32, timeline: &Timeline) {
        let Some(mut counts) = self.recent.pop() else {
            return;
        };
        let (usual, is_tainted) = (&mut self.usual, self.tainted > 0);
        self.tainted = self.tainted.saturating_sub(1);
        if is_tainted && usual.seconds >= LEARNING_SECONDS {
            return;
        }
        let decay = timeline.scale.decay(seconds);
        usual.batching_seconds *= decay;
        usual.numbers().for_each(|number| *number *= decay);
        if is_tainted {
            // A source that fails from its start still needs usual durations and a usual rate.
            counts.failed = 0.0;
        } else {
            usual.healthy_requests += counts.requests;
        }
        usual.counts.add(counts);
        usual.seconds += seconds;
        if counts.requests > 0.0 {
            usual.busy_seconds += seconds;
        } else if let Some(next) = self.recent.iter().rposition(|counts| counts.requests > 0.0)
            && seconds + timeline.seconds(next + 1..self.recent.len()) <= BATCH_SECONDS
        {
            usual.batching_seconds += seconds;
        }
    }

    /// Returns whether nothing is recent, and fewer than some usual requests are left.
    pub(crate) fn has_faded(&self, requests: f32) -> bool {
        let is_empty = |counts: &Counts| *counts == Counts::default();
        self.usual.counts.requests < requests && self.recent.iter().all(is_empty)
    }
}

impl Usual {
    /// Returns the numbers of the first saved block, in their order.
    pub(crate) fn numbers(&mut self) -> impl Iterator<Item = &mut f32> {
        let own = [
            &mut self.healthy_requests,
            &mut self.seconds,
            &mut self.busy_seconds,
        ];
        self.counts.numbers().into_iter().chain(own)
    }
}
