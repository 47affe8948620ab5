//! Alerting on symptoms: follows the excess of an origin up to the requests that enter the system. Only what
//! arrives there is a problem.

use std::collections::BTreeSet;

use api::problems::ProblemKind;

use super::blame::{CAUSE_SHARE, Suspect};
use super::graph::{Graph, Node};
use super::signal::{HYSTERESIS, SEVERE_FACTOR, SEVERE_SECONDS, Signal, Symptom};
use super::{DOWN_SHARE, Finding, Input};
use crate::counts::{Source, ratio};

/// The share of an entry's requests whose failure is felt, even if most failures of the origin do not arrive.
const FELT_FAILURES: f32 = 0.01;
/// The delay that is felt as the mean of an entry's endpoint, in seconds.
const FELT_MEAN_SECONDS: f32 = 0.035;
/// The delay that is felt by the requests that wait for it, however few they are, in seconds.
const FELT_SECONDS: f32 = 0.1;
/// The age from which a notice shows what callers absorb, in milliseconds. Until then, its effect may be on its way.
const SETTLED_MS: i64 = 60_000;

/// The part of an origin's excess that has arrived at a service.
#[derive(Clone, Copy)]
struct Arrival<'a> {
    node: &'a Node<'a>,
    /// The failures or seconds.
    amount: f32,
    /// The delay of a request that waits for the origin, in seconds.
    seconds_each: f32,
}

struct Search<'a> {
    graph: &'a Graph<'a>,
    symptom: Symptom,
    /// The factor for all thresholds.
    strictness: f32,
    /// The excess at the origin.
    total: f32,
    /// The delay that is felt by the requests that wait for the origin, in seconds.
    felt_seconds: f32,
}

/// Returns whether the symptom of a service reaches requests at an entry or a consumer.
pub(super) fn is_felt(suspect: &Suspect<'_>, graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let Suspect {
        node,
        signal,
        symptom,
        ..
    } = *suspect;
    if symptom == Symptom::Failures && fails_all_anew(node) {
        return true;
    }
    let excess = signal.excess(symptom, &signal.now);
    let search = Search {
        graph,
        symptom,
        strictness: if input.had_problem(node.name) {
            HYSTERESIS
        } else {
            1.0
        },
        total: excess.max(node.excess(symptom, |signal| signal.now)),
        felt_seconds: match is_severely_slow(signal, input.had_problem(node.name)) {
            true => SEVERE_SECONDS,
            false => FELT_SECONDS,
        },
    };
    let mut pending = vec![Arrival {
        node,
        amount: search.total,
        seconds_each: ratio(excess, signal.amount(symptom, &signal.now).1),
    }];
    let mut followed = BTreeSet::new();
    while let Some(arrival) = pending.pop() {
        if search.is_entry(arrival.node) && search.is_large(arrival) {
            return true;
        }
        for call in arrival.node.incoming.iter().filter(|it| it.is_awaited()) {
            let next = search.follow(call, arrival, arrival.node.name == node.name);
            pending.extend(next.filter(|_| followed.insert(call.source)));
        }
    }
    false
}

/// Returns what the callers of a listed service absorb. That much cannot explain a later symptom of theirs.
pub(super) fn absorbed(
    finding: &Finding,
    graph: &Graph<'_>,
    input: &Input<'_>,
) -> Vec<(Source, [f32; 2])> {
    let Finding { problem, is_notice } = finding;
    let is_settled = *is_notice
        && problem.kind != ProblemKind::Silent
        && input.now_ms.saturating_sub(problem.since_ms) >= SETTLED_MS;
    let node = graph.nodes.get(problem.service.as_str());
    let calls = node.into_iter().flat_map(|node| &node.incoming);
    let of_call = |call: &&Signal<'_>| {
        let caller = graph.nodes.get(call.source.detail())?;
        let levels = [Symptom::Failures, Symptom::Delay].map(|symptom| {
            if !is_settled || !call.is_raised(symptom) {
                return call.absorbed(symptom);
            }
            // A call and its caller's span are counted at different times, so both windows must agree.
            let shown = caller.excess(symptom, |signal| signal.now);
            let shown = shown.max(caller.excess(symptom, |signal| signal.earlier));
            let [now, earlier] = [call.now, call.earlier].map(|counts| {
                let (amount, requests) = call.amount(symptom, &counts);
                ratio(amount - shown.max(0.0), requests)
            });
            let is_absorbed = shown < CAUSE_SHARE * call.excess(symptom, &call.now);
            call.absorbed(symptom)
                .max(if is_absorbed { now.min(earlier) } else { 0.0 })
        });
        (call.is_awaited() && levels != [0.0; 2]).then(|| (call.source.clone(), levels))
    };
    calls.filter_map(of_call).collect()
}

/// Returns whether requests take [`SEVERE_FACTOR`] times as long. To start a problem, that must be beyond noise.
fn is_severely_slow(signal: &Signal<'_>, is_problem: bool) -> bool {
    let (now, usual) = (
        signal.timing(&signal.now),
        signal.timing(&signal.history.usual.counts),
    );
    let doubt = f32::from(!is_problem) * 2.0 * now.error_of_mean();
    now.mean() - doubt >= SEVERE_FACTOR * usual.mean()
}

/// Returns whether a service that used to work fails nearly all requests. It is as good as down.
fn fails_all_anew(node: &Node<'_>) -> bool {
    node.requests.is_some_and(|requests| {
        requests.now.failed > DOWN_SHARE * requests.now.requests
            && requests.usual_failures().is_some_and(|usual| usual < 0.5)
    })
}

impl<'a> Search<'a> {
    fn is_raised(&self, signal: &Signal<'_>) -> bool {
        signal.is_raised_at(self.symptom, self.strictness)
    }

    fn excess(&self, signal: &Signal<'_>) -> f32 {
        signal.excess(self.symptom, &signal.now)
    }

    /// Returns the caller that waits for a call in requests of its own.
    fn waiting_caller(&self, call: &Signal<'_>) -> Option<&'a Node<'a>> {
        let caller = self.graph.nodes.get(call.source.detail())?;
        (call.is_awaited() && caller.has_requests()).then_some(caller)
    }

    /// Returns whether a service has the symptom in requests that no other request waits for.
    fn is_entry(&self, node: &Node<'_>) -> bool {
        let is_failing = self.symptom == Symptom::Failures;
        let (inner, outer): (Vec<&Signal<'_>>, Vec<_>) = (node.incoming.iter().copied())
            .filter(|call| call.now.requests > 0.0)
            // The root span of a browser or a load test succeeds, whatever its calls get.
            .partition(|call| {
                self.waiting_caller(call)
                    .is_some_and(|it| !it.incoming.is_empty())
            });
        // A database has no requests. And an answer such as 404 is a failure only in the client's span.
        let is_service = !node.handled.is_empty()
            || !node.outgoing.is_empty()
            || outer.iter().any(|it| it.has_server());
        if !is_service || is_failing && !node.shows(self.symptom, self.strictness) {
            return false;
        }
        if inner.is_empty() && (!is_failing || outer.is_empty() || !node.handled.is_empty())
            || outer.iter().any(|call| self.is_raised(call))
        {
            return true;
        }
        // A job has no edge, so it shows only as an excess that the calls lack.
        let own = node.excess(self.symptom, |signal| signal.now);
        let own = own.min(node.excess(self.symptom, |signal| signal.earlier));
        let called = inner.iter().map(|call| {
            let both = [call.now, call.earlier].map(|it| call.excess(self.symptom, &it));
            both.into_iter().fold(0.0, f32::max)
        });
        !node.handled.is_empty()
            && node.shows(self.symptom, self.strictness)
            && called.sum::<f32>() < own / 2.0
    }

    /// Returns whether users feel what has arrived at an entry.
    fn is_large(&self, arrival: Arrival<'_>) -> bool {
        let node = arrival.node;
        let signals = requests_of(node);
        let count = |signal: &&Signal<'_>| signal.amount(self.symptom, &signal.now).1;
        let of_all = ratio(arrival.amount, signals.iter().map(count).sum());
        let raised = signals.iter().filter(|signal| self.is_raised(signal));
        let each = raised
            .map(|signal| ratio(arrival.amount.min(self.excess(signal)), count(signal)))
            .fold(of_all, f32::max);
        match self.symptom {
            Symptom::Failures => {
                arrival.amount >= CAUSE_SHARE * self.strictness * self.total
                    || each >= FELT_FAILURES * self.strictness
            }
            Symptom::Delay => {
                each >= FELT_MEAN_SECONDS * self.strictness
                    || arrival.seconds_each >= self.felt_seconds * self.strictness
            }
        }
    }

    /// Returns what a call passes on to the requests of its caller.
    fn follow(&self, call: &Signal<'_>, from: Arrival<'_>, is_first: bool) -> Option<Arrival<'a>> {
        let (node, symptom) = (self.waiting_caller(call)?, self.symptom);
        let (harm, shown) = (
            call.harm(symptom, &call.now),
            node.excess(symptom, |signal| signal.now),
        );
        if call.absorbed(symptom) > 0.0 && harm < CAUSE_SHARE * shown.max(self.excess(call) / 2.0) {
            return None;
        }
        if symptom == Symptom::Failures {
            let amount = from.amount.min(harm).min(shown);
            let seconds_each = 0.0;
            return (self.is_raised(call) && amount > 0.0).then_some(Arrival {
                node,
                amount,
                seconds_each,
            });
        }
        // A delay can hide in the noise of slower requests, so it counts unless they clearly lack it.
        let noise = |signals: &[&Signal<'_>]| {
            let variances = signals
                .iter()
                .map(|it| it.timing(&it.now).variance_of_sum());
            2.0 * variances.sum::<f32>().sqrt()
        };
        if is_first && !self.is_raised(call) {
            return None;
        }
        let sent = from.amount.min(harm + noise(&[call]));
        let own = requests_of(node);
        let amount = match own {
            [] => sent,
            _ => sent.min(shown + noise(own)),
        };
        let is_awaited = amount >= CAUSE_SHARE * sent
            && (self.is_raised(call) || sent >= CAUSE_SHARE * from.amount);
        let raised = own.iter().filter(|signal| self.is_raised(signal));
        let seconds_each = raised
            .map(|it| ratio(amount.min(self.excess(it)), it.timing(&it.now).count))
            .fold(if is_awaited { from.seconds_each } else { 0.0 }, f32::max);
        (amount > 0.0 && (is_awaited || node.shows(symptom, self.strictness))).then_some(Arrival {
            node,
            amount,
            seconds_each,
        })
    }
}

/// Returns the endpoints of a service, or without span metrics the calls to it.
fn requests_of<'a>(node: &'a Node<'a>) -> &'a [&'a Signal<'a>] {
    if node.handled.is_empty() {
        &node.incoming
    } else {
        &node.handled
    }
}
