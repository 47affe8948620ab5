//! Significance tests: do the requests of one source fail more often, or take longer, than usual?
//!
//! A change must be both large and significant. Thousands of sources are tested every few seconds, and
//! requests are not independent, so the thresholds are far above those of a single experiment.

use super::Input;
use crate::counts::{Connection, Counts, Source, Timing, ratio};
use crate::history::History;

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

/// The z-score from which failures are unusual.
const FAILURE_SCORE: f32 = 5.0;
/// The share of requests that must fail in addition to the usual ones.
const FAILURE_SHARE: f32 = 0.05;
/// The number of usual requests from which their share of failures is trusted.
const TRUSTED_REQUESTS: f32 = 15.0;
/// The share of failures that is assumed until then, and the number of requests that it stands for.
const ASSUMED_FAILURES: (f32, f32) = (0.1, 1_000.0);
/// The highest share of failures that can be usual. So it is always a problem if half of the requests fail.
const MAX_USUAL_FAILURES: f32 = 0.25;

/// The part of the z-score that is enough for a call that explains an unusual caller.
const CAUSE_SCORE_SHARE: f32 = 0.6;
/// The z-score from which a change is not taken for noise.
const RAISED_SCORE: f32 = 3.0;
/// The part of each threshold that keeps a known problem going, so that it does not flap.
pub(super) const HYSTERESIS: f32 = 0.6;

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
    pub(super) history: &'a History,
    pub(super) now: Counts,
    pub(super) latest: Counts,
    pub(super) earlier: Counts,
    /// The number of intervals in `now`.
    intervals: usize,
    weight: f32,
    /// Whether its service had a problem in the previous verdict.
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
    pub(super) fn new(source: &'a Source, history: &'a History, input: &Input<'_>) -> Self {
        Self {
            source,
            history,
            now: history.sum(&input.windows.now),
            latest: history.sum(&input.windows.latest),
            earlier: history.sum(&input.windows.earlier),
            weight: input.weight,
            intervals: input.windows.now.end,
            is_known: input.known(source.service()).is_some(),
        }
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

    /// Returns how much more of a symptom some counts have than as many usual requests.
    pub(super) fn excess(&self, symptom: Symptom, counts: &Counts) -> f32 {
        match symptom {
            Symptom::Failures => {
                let usual = self.usual_failures().unwrap_or(0.0);
                counts.failed - counts.requests * usual.min(MAX_USUAL_FAILURES)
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

    /// Returns whether the last minute has a symptom beyond doubt.
    pub(super) fn is_unusual(&self, symptom: Symptom) -> bool {
        let Change { score, size } = self.change(symptom);
        score >= symptom.score() * self.strictness()
            && size >= self.strictness()
            && (symptom == Symptom::Failures || self.is_known || self.delay_lasts())
    }

    /// Returns whether a change is certain enough to be the cause of an unusual one, however small it is.
    pub(super) fn can_be_cause(&self, symptom: Symptom) -> bool {
        self.change(symptom).score >= CAUSE_SCORE_SHARE * symptom.score() * self.strictness()
    }

    /// Returns whether a delay also shows without its worst interval. One stall, such as a garbage
    /// collection, delays many requests at once, and the z-test takes them for independent evidence.
    fn delay_lasts(&self) -> bool {
        let excess =
            |place: &usize| self.excess(Symptom::Delay, &self.history.sum(&(*place..place + 1)));
        let worst = (0..self.intervals)
            .max_by(|a, b| excess(a).total_cmp(&excess(b)))
            .unwrap_or(0);
        let mut others = self.history.sum(&(0..worst));
        others.add(self.history.sum(&(worst + 1..self.intervals.max(2))));
        self.change_of_durations(&others).size >= 1.0
    }

    /// Returns the factor for all thresholds.
    fn strictness(&self) -> f32 {
        if self.is_known { HYSTERESIS } else { 1.0 }
    }

    /// Returns whether the last minute probably has more of a symptom than usual, however little.
    pub(super) fn is_raised(&self, symptom: Symptom) -> bool {
        self.change(symptom).score >= RAISED_SCORE * self.strictness()
    }

    /// Returns whether most requests of a recent interval failed, although they usually succeed.
    pub(super) fn mostly_fails_anew(&self) -> bool {
        self.is_raised(Symptom::Failures) && self.mostly_failed()
    }

    /// Returns whether most requests of a recent interval failed.
    pub(super) fn mostly_failed(&self) -> bool {
        let mostly_fail = |counts: &Counts| counts.failed > counts.requests / 2.0;
        self.history.recent.iter().any(mostly_fail)
    }

    fn change(&self, symptom: Symptom) -> Change {
        let mut change = match symptom {
            Symptom::Failures => self.change_of_failures(),
            Symptom::Delay => self.change_of_durations(&self.now),
        };
        change.score /= self.weight.sqrt();
        change
    }

    /// Compares two proportions with a G-test, which holds for small numbers, too.
    fn change_of_failures(&self) -> Change {
        let (usual, usual_requests) = match self.usual_failures() {
            Some(share) => (
                share.min(MAX_USUAL_FAILURES),
                self.history.usual.healthy_requests,
            ),
            None => (ASSUMED_FAILURES.0, ASSUMED_FAILURES.1 * self.weight),
        };
        let requests = self.now.requests;
        // A late server span can add a failure without a request.
        let share = ratio(self.now.failed, requests).min(1.0);
        if share <= usual {
            return Change::default();
        }
        let pooled = (share * requests + usual * usual_requests) / (requests + usual_requests);
        let g = 2.0
            * (requests * divergence(share, pooled) + usual_requests * divergence(usual, pooled));
        Change {
            score: g.max(0.0).sqrt(),
            size: (share - usual) / usual.max(FAILURE_SHARE),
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
                .max(size(LEAST_TYPICAL_FACTOR, MEAN_FACTOR)),
        }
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
