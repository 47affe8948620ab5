//! Reconciles the calls in one environment with the requests in others.
//!
//! An edge has the environment of its caller, so a shared gateway mixes the calls to all namesakes of a service.
//! Their requests are separate, and show which of them is broken.

use super::Input;
use super::blame::CAUSE_SHARE;
use super::signal::{Signal, Symptom};
use super::silence::{expected, have_stopped, is_unbatched};
use crate::counts::{Connection, Counts, Source, ratio};

/// The share of the excess of calls that other environments must explain.
const EXPLAINED_SHARE: f32 = 1.0 - CAUSE_SHARE;
/// The share that keeps a problem there.
const STAYING_SHARE: f32 = 0.9 * EXPLAINED_SHARE;

/// What a service in one environment has of a symptom. Amounts are failures or seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Balance {
    /// The excess of the calls to it.
    called: f32,
    /// The excess of those of its requests that callers in other environments may have sent.
    exported: f32,
    /// The calls to it that have no server span.
    unanswered: f32,
    /// The usual requests that it lacks.
    missing: f32,
    /// The requests from other environments that it may lack during a pause, at the rate of its busy times.
    paused: f32,
    are_calls_raised: bool,
    /// Whether its own requests have the symptom, or have stopped.
    is_affected: bool,
    /// Whether a recent interval has no requests.
    has_paused: bool,
}

/// The signals of a service in one environment, on one scale.
struct Namesake<'a> {
    input: &'a Input<'a>,
    symptom: Symptom,
    requests: Option<Signal<'a>>,
    endpoints: Vec<Signal<'a>>,
    calls: Vec<Signal<'a>>,
}

impl Balance {
    /// Examines the delays or the failures of a service.
    pub(crate) fn of(service: &str, is_slow: bool, input: &Input<'_>) -> Self {
        let symptom = match is_slow {
            true => Symptom::Delay,
            false => Symptom::Failures,
        };
        let namesake = Namesake::new(service, symptom, input);
        let (calls, requests) = (namesake.raised(&namesake.calls), namesake.requests.as_ref());
        // Calls and requests are counted at different times. So the smaller excess of two windows is compared with the
        // larger explanation.
        let (now, earlier) = namesake.excess(&calls);
        let mut own = namesake.endpoints.iter().chain(requests);
        Self {
            called: now.min(earlier).max(0.0),
            exported: requests.map_or(0.0, |it| namesake.exported(it)),
            unanswered: calls.iter().map(|it| unanswered(it)).sum(),
            missing: requests.map_or(0.0, |it| (expected(it, input) - it.now.requests).max(0.0)),
            paused: requests.map_or(0.0, |it| namesake.paused(it)),
            are_calls_raised: !calls.is_empty(),
            is_affected: own.any(|it| it.is_unusual(symptom) || it.is_unusual(Symptom::Delay))
                || requests.is_some_and(|it| have_stopped(&[it], input)),
            has_paused: requests.is_none_or(|it| {
                it.history
                    .recent
                    .iter()
                    .any(|counts| counts.requests == 0.0)
            }),
        }
    }
}

impl<'a> Namesake<'a> {
    fn new(service: &str, symptom: Symptom, input: &'a Input<'a>) -> Self {
        let mut namesake = Self {
            input,
            symptom,
            requests: None,
            endpoints: Vec::new(),
            calls: Vec::new(),
        };
        let tracks = input.tracks.iter();
        for (source, track) in tracks.filter(|(source, _)| source.service() == service) {
            let signal = Signal::new(source, track, input);
            match source {
                Source::Spans { .. } => {}
                Source::Requests { .. } => namesake.requests = Some(signal),
                Source::Endpoint { .. } => namesake.endpoints.push(signal),
                Source::Call { .. } => namesake.calls.push(signal),
            }
        }
        namesake
    }

    /// Returns the excess of some signals in the window `now`, and in `earlier`.
    fn excess(&self, signals: &[&Signal<'_>]) -> (f32, f32) {
        signals.iter().fold((0.0, 0.0), |(now, earlier), it| {
            let of = |counts| it.excess(self.symptom, counts);
            (now + of(&it.now), earlier + of(&it.earlier))
        })
    }

    fn raised<'s>(&self, signals: &'s [Signal<'a>]) -> Vec<&'s Signal<'a>> {
        let signals = signals.iter();
        signals.filter(|it| it.is_raised(self.symptom)).collect()
    }

    /// Returns the number of requests that no call from this environment accounts for, now or usually.
    fn uncalled(&self, requests: &Signal<'_>) -> f32 {
        // The calls of a service without an environment are counted in that of their server.
        let is_local = |call: &&Signal<'_>| {
            let service = call.source.detail().into();
            call.source.connection() != Some(Connection::Direct)
                || self.input.tracks.contains_key(&Source::Spans { service })
        };
        let (mut now, mut usual) = (requests.now.requests, expected(requests, self.input));
        for call in self.calls.iter().filter(is_local) {
            now -= call.now.requests;
            usual -= expected(call, self.input);
        }
        now.max(usual).max(0.0)
    }

    fn paused(&self, requests: &Signal<'_>) -> f32 {
        if self.symptom == Symptom::Delay || requests.latest.requests > 0.0 {
            return 0.0;
        }
        let usual = &requests.history.usual;
        let foreign = self.uncalled(requests).min(expected(requests, self.input));
        (foreign * ratio(usual.seconds, usual.busy_seconds) - requests.now.requests).max(0.0)
    }

    fn exported(&self, requests: &Signal<'_>) -> f32 {
        let raised = self.raised(&self.endpoints);
        let (now, earlier) = self.excess(&raised);
        let excess = now.max(earlier).max(0.0);
        if self.symptom == Symptom::Delay {
            let count = raised.iter().map(|it| it.now.requests).sum();
            return excess * ratio(self.uncalled(requests), count).min(1.0);
        }
        let (now, earlier) = self.excess(&self.raised(self.requests.as_slice()));
        let mut failed = excess.max(now).max(earlier);
        // Calls also fail if the server is too slow for them, or gone.
        let slow = self.endpoints.iter();
        let slow = slow.filter(|it| it.is_unusual(Symptom::Delay));
        failed += slow.map(|it| it.now.requests).sum::<f32>();
        if is_unbatched(requests, self.input) && requests.latest.requests == 0.0
            || have_stopped(&[requests], self.input)
        {
            failed += (expected(requests, self.input) - requests.now.requests).max(0.0);
        }
        failed.min(self.uncalled(requests))
    }
}

/// Returns the most calls without a server span that one of the two windows has.
fn unanswered(call: &Signal<'_>) -> f32 {
    let of = |counts: &Counts| counts.requests - counts.server.count;
    f32::from(call.has_server()) * of(&call.now).max(of(&call.earlier)).max(0.0)
}

/// Returns the other environment in which a problem starts, if there is one.
///
/// `own` has the balances of the short and the long scale, and `judged` those of the problem's scale. `former` is
/// the previous result.
pub(crate) fn locate<'n>(
    (own, judged): ([Balance; 2], Balance),
    others: impl FnOnce() -> Vec<(&'n str, Balance)>,
    former: Option<&'n str>,
) -> Option<&'n str> {
    if own.iter().any(|it| it.is_affected) {
        return None;
    }
    let others = others();
    let explained: f32 = others.iter().map(|(_, it)| it.exported).sum();
    if judged.called > 0.0 && explained >= EXPLAINED_SHARE * judged.called {
        let largest = others.iter();
        let largest = largest.max_by(|a, b| a.1.exported.total_cmp(&b.1.exported));
        return largest.map(|(name, _)| *name);
    }
    // A quiet service is not known to have stopped. But calls that no other namesake lacks were meant for it.
    let missing = judged.missing + others.iter().map(|(_, it)| it.missing).sum::<f32>();
    let mut quiet = others.iter().filter(|(_, it)| {
        let lost = it.paused.min(judged.unanswered - (missing - it.missing));
        judged.called > 0.0 && lost >= EXPLAINED_SHARE * judged.called
    });
    if let (Some((name, _)), None) = (quiet.next(), quiet.next()) {
        return Some(name);
    }
    // Hysteresis: a problem outlasts its evidence, and the usual requests of a stopped service fade.
    let [short, _] = own;
    former.filter(|name| {
        let other = others.iter().find(|(other, _)| other == name);
        !short.are_calls_raised
            || other
                .is_none_or(|(_, it)| it.has_paused || it.exported >= STAYING_SHARE * judged.called)
    })
}
