//! The rule: a pure function from the histories of a tenant to its problems.
//!
//! [`signal`] tests each endpoint and call against its usual values. [`blame`] follows failures and delays
//! down the [`graph`] to the service whose own calls do not explain them. [`silence`] finds what has stopped.

mod blame;
mod evidence;
mod graph;
mod signal;
mod silence;

use std::collections::BTreeMap;

use api::problems::{Problem, ProblemKind, State};

use self::blame::Suspect;
use self::graph::{Graph, Node};
use self::signal::{Signal, Symptom};
use crate::counts::{Connection, Source};
use crate::history::{History, LEARNING_SECONDS, Timeline, Windows};

/// The share of calls that must fail without a response for a service to be down.
const DOWN_SHARE: f32 = 0.9;
/// The most affected services that a problem lists.
const MAX_AFFECTED: usize = 50;

/// Everything that the verdict depends on.
#[derive(Debug)]
pub(crate) struct Input<'a> {
    pub(crate) histories: &'a BTreeMap<Source, History>,
    pub(crate) timeline: &'a Timeline,
    pub(crate) windows: &'a Windows,
    /// The problems of the previous verdict.
    pub(crate) known: &'a [Problem],
    /// The number of requests that one span stands for.
    pub(crate) weight: f32,
}

/// A problem, and the services whose counts it can influence.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) problem: Problem,
    pub(crate) reach: Vec<String>,
}

impl Input<'_> {
    fn known(&self, service: &str) -> Option<&Problem> {
        self.known.iter().find(|problem| problem.service == service)
    }
}

/// Returns the state and the problems: failures, then silence, then delays, and of each the largest first.
pub(crate) fn judge(input: &Input<'_>) -> (State, Vec<Finding>) {
    let signals = input.histories.iter();
    let signals: Vec<_> = signals
        .map(|(source, history)| Signal::new(source, history, input))
        .collect();
    let graph = Graph::new(&signals);
    let (state, problems) = if graph.has_spans(|signal| signal.now) {
        origins(&graph, input)
    } else {
        (
            State::Idle,
            Vec::from_iter(silence::of_tenant(&graph, input)),
        )
    };
    let mut findings: Vec<Finding> = Vec::new();
    for mut problem in problems {
        if findings
            .iter()
            .any(|found| found.problem.service == problem.service)
        {
            continue;
        }
        if let Some(known) = input.known(&problem.service) {
            problem.since_ms = known.since_ms;
        }
        let reach = graph.with_callers(&problem.service, |_| true);
        findings.push(Finding { problem, reach });
    }
    (
        if findings.is_empty() {
            state
        } else {
            State::Problems
        },
        findings,
    )
}

/// Returns the state that holds if there is no problem, and the problems. A service can have several.
fn origins(graph: &Graph<'_>, input: &Input<'_>) -> (State, Vec<Problem>) {
    let failing = blame::suspects(graph, Symptom::Failures, input);
    let slow = blame::suspects(graph, Symptom::Delay, input);
    let mut problems = Vec::new();
    for suspect in failing.iter().filter(|suspect| suspect.is_origin) {
        if !times_out_for_others(suspect, &slow) {
            let kind = if is_down(suspect.node, input) {
                ProblemKind::Down
            } else {
                ProblemKind::Failing
            };
            problems.extend(problem(suspect, kind, graph, input));
        }
    }
    problems.extend(silence::of_services(graph, input));
    for suspect in slow.iter().filter(|suspect| suspect.is_origin) {
        // Retries, back-off and fallbacks after a failed call take time that no single call shows.
        let mut calls = suspect.node.outgoing.iter();
        if !calls.any(|call| call.mostly_fails_anew()) {
            problems.extend(problem(suspect, ProblemKind::Slow, graph, input));
        }
    }
    // The other half is in the recent intervals, and becomes usual before a problem that starts now shows.
    let has_learned = |history: &History| history.usual.seconds >= LEARNING_SECONDS / 2.0;
    let state = if input.windows.earlier.is_empty() || !input.histories.values().any(has_learned) {
        State::Learning
    } else if failing.is_empty() && slow.is_empty() && !silence::may_begin(graph, input) {
        State::Ok
    } else {
        State::Unclear
    };
    (state, problems)
}

/// Returns whether only the callers of a service see its failures, while it waits for a slow call of its own.
fn times_out_for_others(failing: &Suspect<'_>, slow: &[Suspect<'_>]) -> bool {
    let node = failing.node;
    let waits = |suspect: &Suspect<'_>| suspect.node.name == node.name && !suspect.is_origin;
    let mut calls = node.outgoing.iter();
    !failing.shows_in_own_spans
        && slow.iter().any(waits)
        && calls.any(|call| call.is_unusual(Symptom::Delay))
}

/// Returns whether a failing service handles no calls. That is unknown for an external system, because
/// an error response and no response count alike.
fn is_down(node: &Node<'_>, input: &Input<'_>) -> bool {
    let (mut calls, mut lost, mut failed) = (0.0, 0.0, 0.0);
    for call in &node.incoming {
        let counts = call.latest;
        calls += counts.requests;
        failed += counts.failed;
        lost += match call.source.connection() {
            Some(Connection::Database) => counts.failed,
            Some(Connection::Direct) => counts.failed.min(counts.unanswered()),
            _ => 0.0,
        };
    }
    if input
        .known(node.name)
        .is_some_and(|known| known.kind == ProblemKind::Down)
    {
        // While it recovers, the last minute still has the failures of the outage.
        return failed - lost <= calls / 2.0;
    }
    lost > DOWN_SHARE * calls
}

/// Describes the problem of an origin. Returns `None` for the last traces of another service's problem.
fn problem(
    suspect: &Suspect<'_>,
    kind: ProblemKind,
    graph: &Graph<'_>,
    input: &Input<'_>,
) -> Option<Problem> {
    let Suspect {
        node,
        signal,
        symptom,
        ..
    } = *suspect;
    let excess = |counts| signal.excess(symptom, counts);
    let recent = &signal.history.recent;
    let worst = recent.iter().map(excess).fold(0.0, f32::max);
    let is_bad = |counts| excess(counts) >= worst / 4.0;
    let is_fading = excess(&signal.latest) < worst / 4.0;
    // The spans of a service that hung arrive long after its callers have given up.
    let has_hung =
        symptom == Symptom::Delay && node.incoming.iter().any(|call| call.mostly_failed());
    // A problem that fades out of the window keeps its description, for the list of ended ones.
    if let Some(known) = input.known(node.name)
        && (is_fading || has_hung && known.kind != kind)
    {
        return Some(known.clone());
    }
    let mut affected = input.known.iter().flat_map(|known| &known.affected);
    if is_fading && affected.any(|service| service == node.name) {
        return None;
    }
    let first_bad = recent.iter().rposition(is_bad).unwrap_or(0);
    let reached = graph.with_callers(node.name, |call| call.is_raised(symptom));
    Some(Problem {
        service: node.name.to_owned(),
        kind,
        since_ms: input.timeline.start_of_last(first_bad + 1),
        until_ms: None,
        evidence: evidence::of_symptom(signal, symptom),
        affected: reached.into_iter().skip(1).take(MAX_AFFECTED).collect(),
    })
}
