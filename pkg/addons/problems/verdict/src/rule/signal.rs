//! Significance tests: do the requests of one source fail more often, or take longer, than usual?
//!
//! A change must be both large and significant. Thousands of sources are tested every few seconds, and
//! requests are not independent, so the thresholds are far above those of a single experiment.

use std::collections::BTreeMap;

use super::Input;
use crate::counts::{Connection, Counts, Source, Timing, ratio};
use crate::history::{ASSUMED_FAILURE_SHARE, History, Scale, Timeline};
use crate::track::Track;

/// The number of usual requests from which durations are compared.
const MIN_USUAL_REQUESTS: f32 = 4.5;
/// The least standard deviation of logarithms. Durations that share one bucket seem to have none.
const MIN_DEVIATION: f32 = 0.3;
/// The z-score from which a delay is unusual.
const DELAY_SCORE: f32 = 8.0;
/// The factor by which the typical request must be slower.
const TYPICAL_FACTOR: f32 = 1.5;
/// The factor that is enough for the typical request if the mean has grown by [`MEAN_FACTOR`]. This
/// finds fast calls that take many times as long, and one slow instance among several.
const LEAST_TYPICAL_FACTOR: f32 = 1.15;
const MEAN_FACTOR: f32 = 2.5;
/// The delay that is felt by the requests that wait for it if the origin takes [`SEVERE_FACTOR`] times as long, in
/// seconds. Both leave room for the noise in measuring a fivefold slowdown by 50 ms.
pub(super) const SEVERE_SECONDS: f32 = 0.04;
pub(super) const SEVERE_FACTOR: f32 = 4.25;
/// The number of calls in a request of the caller from which their delays are added up.
const REPEATED_CALLS: f32 = 2.0;
/// How many times as large a delay must be on the long scale. Real latencies wander with the time of day.
const LONG_DELAY_SIZE: f32 = 2.0;

/// The z-score from which failures are unusual.
const FAILURE_SCORE: f32 = 5.0;
/// The share of requests that must fail in addition to the usual ones.
const FAILURE_SHARE: f32 = 0.05;
/// The share of additional failures that the long scale requires.
const LONG_FAILURE_SHARE: f32 = 0.02;
/// The number of usual requests from which their share of failures is trusted.
const TRUSTED_REQUESTS: f32 = 15.0;
/// The share of failures that is assumed until then, and the number of requests that it stands for.
const ASSUMED_FAILURES: (f32, f32) = (ASSUMED_FAILURE_SHARE, 1_000.0);
/// The highest share of failures that can be usual for requests. So it always shows if half of them fail. Calls
/// have no such limit, because most answers to a lookup can be 404.
const MAX_USUAL_FAILURES: f32 = 0.25;

/// The part of the z-score that is enough for a call that explains an unusual caller.
const CAUSE_SCORE_SHARE: f32 = 0.6;
/// The z-score from which a change is not taken for noise.
const RAISED_SCORE: f32 = 3.0;
/// The part of each threshold that keeps a known problem going, so that it does not flap.
pub(super) const HYSTERESIS: f32 = 0.6;

/// The number of failures, or of slow requests, whose absence shows that a symptom is over.
const MISSING_EVIDENCE: f32 = 8.0;

/// An effect that spreads from a service to its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symptom {
    /// Measured in failed requests.
    Failures,
    /// Measured in seconds.
    Delay,
}

/// A source with its counts in each of the [`Windows`](crate::history::Windows).
#[derive(Debug)]
pub(super) struct Signal<'a> {
    pub(super) source: &'a Source,
    pub(super) track: &'a Track,
    /// The part of `track` on the scale that is judged.
    pub(super) history: &'a History,
    pub(super) now: Counts,
    pub(super) latest: Counts,
    pub(super) earlier: Counts,
    /// Whether the windows reach back to the last success of a rare source.
    pub(super) is_streak: bool,
    timeline: &'a Timeline,
    /// The number of intervals in `now`.
    intervals: usize,
    /// The number of intervals in the last minute, on the short scale.
    minute_intervals: usize,
    weight: f32,
    /// All sources of the tenant.
    tracks: &'a BTreeMap<Source, Box<Track>>,
    /// Whether its service was listed in the previous verdict.
    is_known: bool,
}

/// A difference from the usual values.
#[derive(Clone, Copy, Debug, Default)]
struct Change {
    /// The z-score.
    score: f32,
    /// The effect size, where 1 is large enough to matter.
    size: f32,
}

impl Symptom {
    fn score(self) -> f32 {
        match self {
            Self::Failures => FAILURE_SCORE,
            Self::Delay => DELAY_SCORE,
        }
    }
}

impl<'a> Signal<'a> {
    pub(super) fn new(source: &'a Source, track: &'a Track, input: &Input<'a>) -> Self {
        let history = track.history(input.timeline.scale);
        let mut signal = Self {
            source,
            track,
            history,
            now: history.sum(&input.windows.now),
            latest: history.sum(&input.windows.latest),
            earlier: history.sum(&input.windows.earlier),
            is_streak: false,
            timeline: input.timeline,
            weight: input.weight,
            tracks: input.tracks,
            intervals: input.windows.now.end,
            minute_intervals: input.minute_intervals,
            is_known: input.known(source.service()).is_some(),
        };
        if signal.is_long()
            && let Some(failed) = track.streak.repeated_failures()
            && failed >= signal.now.requests
        {
            signal.is_streak = true;
            for counts in [&mut signal.now, &mut signal.latest, &mut signal.earlier] {
                (counts.requests, counts.failed) = (failed, failed);
            }
        }
        signal
    }

    pub(super) fn is_long(&self) -> bool {
        self.timeline.scale == Scale::Long
    }

    /// Returns whether the called side sends spans. The edge of a database repeats the client's durations.
    pub(super) fn has_server(&self) -> bool {
        self.source.connection() != Some(Connection::Database)
            && self.history.usual.counts.server.seconds + self.now.server.seconds > 0.0
    }

    /// Returns whether this is a call that a service waits for. A producer does not wait for its consumer,
    /// and `user` is no service.
    pub(super) fn is_awaited(&self) -> bool {
        match self.source.connection() {
            None => false,
            Some(Connection::Direct | Connection::Database) => true,
            Some(Connection::Message | Connection::Virtual) => !self.has_server(),
        }
    }

    /// Returns the durations as the caller sees them, as far as they are known.
    pub(super) fn timing(&self, counts: &Counts) -> Timing {
        if self.is_awaited() {
            counts.client
        } else {
            counts.server
        }
    }

    /// Returns the usual share of failed requests, if it is known.
    pub(super) fn usual_failures(&self) -> Option<f32> {
        let usual = &self.history.usual;
        let is_trusted = usual.healthy_requests >= TRUSTED_REQUESTS * self.weight;
        is_trusted.then(|| usual.counts.failed / usual.healthy_requests)
    }

    fn capped(&self, usual_failures: f32) -> f32 {
        if self.is_awaited() {
            usual_failures
        } else {
            usual_failures.min(MAX_USUAL_FAILURES)
        }
    }

    /// Returns the failures or seconds of some counts, and the number of requests that they belong to.
    pub(super) fn amount(&self, symptom: Symptom, counts: &Counts) -> (f32, f32) {
        match symptom {
            Symptom::Failures => (counts.failed, counts.requests),
            Symptom::Delay => (self.timing(counts).seconds, self.timing(counts).count),
        }
    }

    /// Returns the failures or seconds per call that the caller was seen to absorb.
    pub(super) fn absorbed(&self, symptom: Symptom) -> f32 {
        let of = |[failures, seconds]: [f32; 2]| match symptom {
            Symptom::Failures => failures,
            Symptom::Delay => seconds,
        };
        // The short scale knows it minutes earlier.
        of(self.history.absorbed).max(of(self.track.short.absorbed))
    }

    /// Returns the part of a call's excess that can explain a symptom of its caller.
    pub(super) fn harm(&self, symptom: Symptom, counts: &Counts) -> f32 {
        let (amount, requests) = self.amount(symptom, counts);
        let unabsorbed = amount - requests * self.absorbed(symptom);
        self.excess(symptom, counts).min(unabsorbed).max(0.0)
    }

    /// Returns how much more of a symptom some counts have than as many usual requests.
    pub(super) fn excess(&self, symptom: Symptom, counts: &Counts) -> f32 {
        match symptom {
            Symptom::Failures => {
                let usual = self.usual_failures().unwrap_or(0.0);
                counts.failed - counts.requests * self.capped(usual)
            }
            Symptom::Delay => {
                excess_seconds(self.timing(counts), self.timing(&self.history.usual.counts))
            }
        }
    }

    /// Returns the excess delay of a call that its server spans show, in seconds.
    pub(super) fn server_excess(&self, counts: &Counts) -> f32 {
        if self.has_server() {
            excess_seconds(counts.server, self.history.usual.counts.server)
        } else {
            0.0
        }
    }

    /// Returns whether the window has a symptom beyond doubt.
    pub(super) fn is_unusual(&self, symptom: Symptom) -> bool {
        let Change { score, size } = self.change(symptom);
        score >= symptom.score() * self.strictness()
            && size >= self.strictness()
            && (self.is_streak && symptom == Symptom::Failures
                || (self.is_known || self.lasts(symptom)) && !self.is_over(symptom))
    }

    /// Returns whether a change is certain enough to be the cause of an unusual one, however small it is.
    pub(super) fn can_be_cause(&self, symptom: Symptom) -> bool {
        self.change(symptom).score >= CAUSE_SCORE_SHARE * symptom.score() * self.strictness()
    }

    /// Returns whether a symptom also shows without its worst intervals. One stall, such as a garbage
    /// collection, delays many requests at once, and the z-test takes them for independent evidence. On the
    /// long scale, a short incident can lie in two intervals.
    fn lasts(&self, symptom: Symptom) -> bool {
        let ignored = match (self.timeline.scale, symptom) {
            (Scale::Short, Symptom::Failures) => return true,
            (Scale::Short, Symptom::Delay) => 1,
            (Scale::Long, _) => 2,
        };
        let mut intervals: Vec<_> = self.history.recent.iter().collect();
        intervals.truncate(self.intervals.max(2));
        intervals.sort_by(|a, b| self.excess(symptom, b).total_cmp(&self.excess(symptom, a)));
        let mut others = Counts::default();
        for counts in intervals.into_iter().skip(ignored) {
            others.add(*counts);
        }
        self.change_in(symptom, &others).size >= 1.0
    }

    /// Returns whether the end of a long window clearly lacks its symptom. Otherwise each incident would stay for
    /// ten more minutes.
    fn is_over(&self, symptom: Symptom) -> bool {
        if !self.is_long() {
            return false;
        }
        let window = self.timeline.seconds(0..self.intervals);
        let minute = (self.track.short.sum(&(0..self.minute_intervals)), 60.0);
        let ends = (1..self.intervals)
            .map(|end| (self.history.sum(&(0..end)), self.timeline.seconds(0..end)));
        let usual = self.timing(&self.history.usual.counts);
        let shift = |counts: &Counts| self.timing(counts).mean_log() - usual.mean_log();
        let mut ends = ends.filter(|(_, seconds)| *seconds > 60.0).chain([minute]);
        ends.any(|(end, seconds)| {
            let part = ratio(end.requests, self.now.requests);
            // A source can vanish with its incident, so an end without requests is measured in time.
            let part = if part > 0.0 { part } else { seconds / window };
            let least = MISSING_EVIDENCE * self.weight;
            match symptom {
                Symptom::Failures => {
                    let expected = part * self.excess(symptom, &self.now);
                    expected >= least && self.excess(symptom, &end) < expected / 4.0
                }
                Symptom::Delay => {
                    part * self.now.requests >= least && shift(&end) < shift(&self.now) / 4.0
                }
            }
        })
    }

    /// Returns the factor for all thresholds.
    fn strictness(&self) -> f32 {
        if self.is_known { HYSTERESIS } else { 1.0 }
    }

    /// Returns whether the window probably has more of a symptom than usual, however little.
    pub(super) fn is_raised(&self, symptom: Symptom) -> bool {
        self.is_raised_at(symptom, self.strictness())
    }

    /// Returns the same with a given factor for the threshold.
    pub(super) fn is_raised_at(&self, symptom: Symptom, strictness: f32) -> bool {
        self.change(symptom).score >= RAISED_SCORE * strictness
    }

    /// Returns whether most requests of a recent interval failed, although they usually succeed.
    pub(super) fn mostly_fails_anew(&self) -> bool {
        self.is_raised(Symptom::Failures)
            && self.mostly_failed()
            && self.absorbed(Symptom::Failures) < 0.5
    }

    /// Returns whether most requests of a recent interval failed.
    pub(super) fn mostly_failed(&self) -> bool {
        let mostly_fail = |counts: &Counts| counts.failed > counts.requests / 2.0;
        self.history.recent.iter().any(mostly_fail)
    }

    fn change(&self, symptom: Symptom) -> Change {
        self.change_in(symptom, &self.now)
    }

    fn change_in(&self, symptom: Symptom, counts: &Counts) -> Change {
        let mut change = match symptom {
            Symptom::Failures => self.change_of_failures(counts),
            Symptom::Delay => self.change_of_durations(counts),
        };
        change.score /= self.weight.sqrt();
        // A daily job would have to fail for a week to be significant.
        if symptom == Symptom::Failures
            && self.is_streak
            && self.track.streak.is_slow()
            && !self.is_awaited()
        {
            change.score = change.score.max(FAILURE_SCORE);
        }
        if self.is_long() && symptom == Symptom::Delay {
            change.size /= LONG_DELAY_SIZE;
        }
        change
    }

    /// Compares two proportions with a G-test, which holds for small numbers, too.
    fn change_of_failures(&self, counts: &Counts) -> Change {
        let (usual, usual_requests) = match self.usual_failures() {
            Some(share) => (self.capped(share), self.history.usual.healthy_requests),
            None => (ASSUMED_FAILURES.0, ASSUMED_FAILURES.1 * self.weight),
        };
        let requests = counts.requests;
        // A late server span can add a failure without a request.
        let share = ratio(counts.failed, requests).min(1.0);
        if share <= usual {
            return Change::default();
        }
        let pooled = (share * requests + usual * usual_requests) / (requests + usual_requests);
        let g = 2.0
            * (requests * divergence(share, pooled) + usual_requests * divergence(usual, pooled));
        let least = match self.timeline.scale {
            Scale::Short => FAILURE_SHARE,
            Scale::Long => LONG_FAILURE_SHARE,
        };
        Change {
            score: g.max(0.0).sqrt(),
            // The failures must double, or the successes halve.
            size: (share - usual) / usual.min((1.0 - usual) / 2.0).max(least),
        }
    }

    /// Compares the means of the logarithms with a z-test.
    fn change_of_durations(&self, counts: &Counts) -> Change {
        let (now, usual) = (self.timing(counts), self.timing(&self.history.usual.counts));
        // Other bucket bounds shift the logarithms, but not the mean.
        if usual.count < MIN_USUAL_REQUESTS || now.mean() <= usual.mean() {
            return Change::default();
        }
        let shift = now.mean_log() - usual.mean_log();
        // Pooled, because a few usual requests underestimate the variance.
        let variance = (now.squared_errors() + usual.squared_errors()) / (now.count + usual.count);
        let error =
            variance.sqrt().max(MIN_DEVIATION) * (now.count.recip() + usual.count.recip()).sqrt();
        let growth = (now.mean() / usual.mean()).ln();
        let size = |typical: f32, mean: f32| (shift / typical.ln()).min(growth / mean.ln());
        Change {
            score: shift / error,
            size: size(TYPICAL_FACTOR, LEAST_TYPICAL_FACTOR)
                .max(size(LEAST_TYPICAL_FACTOR, MEAN_FACTOR))
                .max(self.size_in_requests(growth, now.mean() - usual.mean())),
        }
    }

    /// Returns the effect size of a call that each request makes many times, however short it is. Its mean has grown
    /// by `seconds`, and by a factor whose logarithm is `growth`.
    fn size_in_requests(&self, growth: f32, seconds: f32) -> f32 {
        let size = growth / SEVERE_FACTOR.ln();
        // Nearly all signals end here, before the look-up.
        if size < HYSTERESIS || !self.is_awaited() {
            return 0.0;
        }
        let service = self.source.detail().into();
        let Some(caller) = self.tracks.get(&Source::Requests { service }) else {
            return 0.0;
        };
        // Usual counts do not depend on when a call and its request are counted.
        let rate = |it: &History| ratio(it.usual.counts.requests, it.usual.seconds);
        let calls = ratio(
            rate(self.history),
            rate(caller.history(self.timeline.scale)),
        );
        f32::from(calls >= REPEATED_CALLS) * size.min(calls * seconds / SEVERE_SECONDS)
    }
}

fn excess_seconds(now: Timing, usual: Timing) -> f32 {
    if usual.count < MIN_USUAL_REQUESTS {
        return 0.0;
    }
    now.seconds - now.count * usual.mean()
}

/// Returns the Kullback-Leibler divergence of two shares.
fn divergence(observed: f32, expected: f32) -> f32 {
    let term = |observed: f64, expected: f64| {
        if observed > 0.0 {
            observed * (observed / expected).ln()
        } else {
            0.0
        }
    };
    let (observed, expected) = (f64::from(observed), f64::from(expected));
    (term(observed, expected) + term(1.0 - observed, 1.0 - expected)) as f32
}
