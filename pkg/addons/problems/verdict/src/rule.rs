//! The rule: a pure function from the histories of a tenant to its problems.
//!
//! [`signal`] tests each endpoint and call against its usual values. [`blame`] follows failures and delays
//! down the [`graph`] to the service whose own calls do not explain them. [`impact`] follows them up again, to tell
//! problems from notices. [`silence`] finds what has stopped. [`location`] finds the environment of an origin.

mod blame;
mod evidence;
mod graph;
mod impact;
pub(crate) mod location;
mod signal;
mod silence;

use std::collections::{BTreeMap, BTreeSet};

use api::problems::{Problem, ProblemKind, State, server_of};

use self::blame::Suspect;
use self::graph::{Graph, Node};
use self::signal::{Signal, Symptom};
use crate::counts::{Connection, Counts, Source};
use crate::history::{LEARNING_SECONDS, Scale, Timeline, Windows};
use crate::track::Track;

/// The share of calls that must fail without a response for a service to be down.
const DOWN_SHARE: f32 = 0.9;
/// The share of such calls above which it stays down.
const STILL_DOWN_SHARE: f32 = 0.75;
/// The number of calls from which the newest intervals alone show that a service is down.
const MIN_DOWN_CALLS: f32 = 15.0;
/// The most affected services that a problem lists.
const MAX_AFFECTED: usize = 50;
/// The number of requests in a minute below which even the failure of all would not be significant.
const MIN_REQUESTS: f32 = 4.0;

const HOUR_MS: i64 = 3_600_000;
/// The age from which a change that may be intended becomes usual, in milliseconds. Otherwise a service that was
/// removed on purpose would be silent forever.
const CHANGE_PATIENCE_MS: i64 = 6 * HOUR_MS;
/// The age from which an outage of some requests or of a consumer becomes usual, in milliseconds.
const OUTAGE_PATIENCE_MS: i64 = 7 * 24 * HOUR_MS;

/// Everything that the verdict depends on.
#[derive(Debug)]
pub(crate) struct Input<'a> {
    pub(crate) tracks: &'a BTreeMap<Source, Box<Track>>,
    /// The intervals of the scale that is judged.
    pub(crate) timeline: &'a Timeline,
    pub(crate) windows: &'a Windows,
    /// The number of intervals in the last minute, on the short scale.
    pub(crate) minute_intervals: usize,
    /// The previous findings on this scale.
    pub(crate) known: &'a [Finding],
    /// The number of requests that one span stands for.
    pub(crate) weight: f32,
    /// The spans in a second that are discarded because of their time, beyond the usual ones.
    pub(crate) late_rate: f32,
    /// The time, in milliseconds since the Unix epoch.
    pub(crate) now_ms: i64,
}

/// The result of the rule on one scale.
#[derive(Debug, Default)]
pub(crate) struct Judgement {
    /// The state that holds if there is no problem.
    pub(crate) state: State,
    pub(crate) has_too_few_requests: bool,
    /// Problems, then notices. Of both: failures, then silence, then delays, and of each the largest first.
    pub(crate) findings: Vec<Finding>,
    pub(crate) reaches: Vec<Reach>,
    /// The next values of [`History::absorbed`](crate::history::History::absorbed) that are not 0.
    pub(crate) absorbed: BTreeMap<Source, [f32; 2]>,
}

/// A problem or a notice.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Finding {
    pub(crate) problem: Problem,
    pub(crate) is_notice: bool,
}

/// The services whose counts a problem can influence. An empty name stands for all.
#[derive(Debug)]
pub(crate) struct Reach {
    pub(crate) services: BTreeSet<String>,
    pub(crate) origin: String,
    /// The kind of the problem, with `Failing` for `Down`.
    pub(crate) symptom: ProblemKind,
    /// Whether the problem is old enough to become usual.
    pub(crate) is_due: bool,
}

/// A possible finding. A service can have several.
#[derive(Debug)]
struct Candidate {
    finding: Finding,
    /// The age from which it becomes usual, in milliseconds. With `None`, it is learned like any other counts.
    patience_ms: Option<i64>,
}

/// The calls to a service in one window.
#[derive(Default)]
struct Losses {
    calls: f32,
    failed: f32,
    /// The failed calls that it has not handled.
    lost: f32,
}

impl Input<'_> {
    fn known(&self, service: &str) -> Option<&Finding> {
        // This runs for each source, and most are no databases.
        let has_server = server_of(service).is_some();
        self.known.iter().find(|Finding { problem, .. }| {
            problem.service == service || has_server && problem.is_at(service)
        })
    }

    /// Returns whether a service had a problem, and not just a notice.
    fn had_problem(&self, service: &str) -> bool {
        self.known(service).is_some_and(|known| !known.is_notice)
    }
}

impl Losses {
    fn of(node: &Node<'_>, window: fn(&Signal<'_>) -> Counts) -> Self {
        let mut sum = Self::default();
        for call in &node.incoming {
            let counts = window(call);
            sum.calls += counts.requests;
            sum.failed += counts.failed;
            sum.lost += match call.source.connection() {
                Some(Connection::Database) => counts.failed - counts.refusals(),
                Some(Connection::Direct) => counts.failed.min(counts.unanswered()),
                _ => 0.0,
            };
        }
        sum
    }

    /// Returns whether more than a share of the calls is lost.
    fn exceed(&self, share: f32) -> bool {
        self.lost > share * self.calls
    }
}

/// Applies the rule.
pub(crate) fn judge(input: &Input<'_>) -> Judgement {
    let is_long = input.timeline.scale == Scale::Long;
    // The long scale remembers sources for days, also those that were removed.
    let tracks = input.tracks.iter();
    let signals: Vec<_> = tracks
        .filter(|(_, track)| is_long || track.is_current())
        .map(|(source, track)| Signal::new(source, track, input))
        .collect();
    let graph = Graph::new(&signals);
    let (state, mut candidates) = if is_long || graph.has_spans(|signal| signal.now) {
        origins(&graph, input)
    } else {
        (
            State::Idle,
            Vec::from_iter(silence::of_tenant(&graph, input)),
        )
    };
    candidates.sort_by_key(|candidate| candidate.finding.is_notice);
    let mut named = BTreeSet::new();
    candidates.retain(|candidate| named.insert(candidate.finding.problem.service.clone()));
    let has_too_few_requests = state == State::Ok && has_too_few_requests(&graph, input);
    let mut judgement = Judgement {
        state: if has_too_few_requests {
            State::Unclear
        } else {
            state
        },
        has_too_few_requests,
        ..Judgement::default()
    };
    for candidate in &mut candidates {
        let Finding { problem, is_notice } = &mut candidate.finding;
        if let Some(known) = input.known(&problem.service) {
            // A new incident must not inherit the age of another finding, or it would be accepted at once.
            let continues = symptom_of(known.problem.kind) == symptom_of(problem.kind)
                && (!known.is_notice || problem.kind == ProblemKind::Silent);
            problem.since_ms = if continues || *is_notice {
                known.problem.since_ms
            } else {
                let oldest_ms = input.timeline.start_of_last(usize::MAX);
                problem.since_ms.max(oldest_ms)
            };
        }
        if let Some(patience_ms) = candidate.patience_ms {
            let services = graph.with_callers(&problem.service, |_| true);
            judgement.reaches.push(Reach {
                services: services.into_iter().collect(),
                origin: problem.service.clone(),
                symptom: symptom_of(problem.kind),
                is_due: input.now_ms.saturating_sub(problem.since_ms) >= patience_ms,
            });
        }
        let absorbed = impact::absorbed(&candidate.finding, &graph, input);
        judgement.absorbed.extend(absorbed);
    }
    let findings = candidates.into_iter().map(|candidate| candidate.finding);
    judgement.findings = by_server(findings.collect(), &graph, input);
    judgement
}

/// Returns one kind for both kinds of failures.
fn symptom_of(kind: ProblemKind) -> ProblemKind {
    match kind {
        ProblemKind::Down => ProblemKind::Failing,
        kind => kind,
    }
}

/// Returns the state that holds if there is no problem, and the candidates.
fn origins(graph: &Graph<'_>, input: &Input<'_>) -> (State, Vec<Candidate>) {
    let failing = blame::suspects(graph, Symptom::Failures, input);
    let slow = blame::suspects(graph, Symptom::Delay, input);
    let silent = match input.timeline.scale {
        Scale::Short => silence::of_services(graph, input),
        Scale::Long => Vec::new(),
    };
    let is_origin = |suspect: &&Suspect<'_>| {
        suspect.is_origin && !silence::explains_proxy(&silent, suspect.node, input)
    };
    // Retries, back-off and fallbacks after a failed call take time that no single call shows.
    let (retrying, delaying): (Vec<_>, Vec<_>) =
        slow.iter().filter(is_origin).partition(|suspect| {
            let mut calls = suspect.node.outgoing.iter();
            calls.any(|call| call.mostly_fails_anew())
        });
    let mut candidates = Vec::new();
    for suspect in failing.iter().filter(is_origin) {
        if !times_out_for_others(suspect, &slow) {
            let kind = if is_down(suspect.node, input) {
                ProblemKind::Down
            } else {
                ProblemKind::Failing
            };
            let delays = |caller: &&Suspect<'_>| {
                let callers =
                    graph.with_callers(suspect.node.name, |call| call.mostly_fails_anew());
                callers.iter().skip(1).any(|name| name == caller.node.name)
                    && impact::is_felt(caller, graph, input)
            };
            let is_felt = kind == ProblemKind::Down
                || impact::is_felt(suspect, graph, input)
                || retrying.iter().any(delays);
            candidates.extend(candidate(suspect, kind, is_felt, graph, input));
        }
    }
    let mut delays = Vec::new();
    for suspect in delaying {
        // Requests that time out fail, however short the delay is.
        let times_out = |caller: &Suspect<'_>| {
            let mut calls = caller.node.outgoing.iter();
            calls.any(|call| call.source.service() == suspect.node.name)
                && times_out_for_others(caller, &slow)
                && impact::is_felt(caller, graph, input)
        };
        let is_felt = impact::is_felt(suspect, graph, input) || failing.iter().any(times_out);
        delays.extend(candidate(suspect, ProblemKind::Slow, is_felt, graph, input));
    }
    candidates.extend(silent);
    candidates.extend(delays);
    // The other half is in the recent intervals, and becomes usual before a problem that starts now shows.
    let has_learned = |track: &Track| track.short.usual.seconds >= LEARNING_SECONDS / 2.0;
    let is_listed = |suspect: &Suspect<'_>| {
        let mut problems = candidates.iter().map(|it| &it.finding.problem);
        let name = suspect.node.name;
        problems.any(|it| it.service == name || it.affected.iter().any(|it| it == name))
            && (suspect.is_origin || !impact::is_felt(suspect, graph, input))
    };
    let state =
        if input.windows.earlier.is_empty() || !input.tracks.values().any(|it| has_learned(it)) {
            State::Learning
        } else if candidates.iter().all(|it| it.finding.is_notice)
            && failing.iter().chain(&slow).all(is_listed)
            && !silence::may_begin(graph, input)
        {
            State::Ok
        } else {
            State::Unclear
        };
    (state, candidates)
}

/// Returns whether an outage would not show: all sources are rare, or the last requests of a rare service failed.
fn has_too_few_requests(graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let is_rare = |signal: &&Signal<'_>| signal.now.requests < MIN_REQUESTS * input.weight;
    let nodes = graph.nodes.values();
    let mut signals = nodes.clone().flat_map(|node| {
        let own = node.requests.iter().chain(&node.handled);
        own.chain(&node.incoming)
    });
    let fails = |source: &Source, track: &Track| {
        matches!(source, Source::Requests { .. })
            && track.may_be_failing()
            && track.short.sum(&input.windows.now).requests < MIN_REQUESTS * input.weight
            && input.known(source.service()).is_none()
    };
    signals.all(is_rare) || input.tracks.iter().any(|(source, it)| fails(source, it))
}

/// Merges the findings of several databases on one server, because they are one incident.
fn by_server(mut findings: Vec<Finding>, graph: &Graph<'_>, input: &Input<'_>) -> Vec<Finding> {
    let server = |finding: &Finding| {
        let node = graph.nodes.get(finding.problem.service.as_str())?;
        let (system, host) = server_of(node.name).filter(|_| node.spans.is_none())?;
        Some(format!("{system}@{host}"))
    };
    // A notice is no part of an incident.
    let problems = findings.iter().filter(|it| !it.is_notice);
    let troubled: BTreeSet<_> = problems.filter_map(server).collect();
    findings.retain(|it| !it.is_notice || server(it).is_none_or(|it| !troubled.contains(&it)));
    let mut databases = BTreeMap::new();
    for server in findings.iter().filter_map(server) {
        *databases.entry(server).or_insert(0_usize) += 1;
    }
    let mut merged: Vec<Finding> = Vec::new();
    for mut finding in findings {
        let group = server(&finding).and_then(|server| databases.get_key_value(&server));
        let is_known = |server: &String| input.known.iter().any(|it| it.problem.service == *server);
        let Some((server, count)) = group.filter(|(server, count)| **count > 1 || is_known(server))
        else {
            merged.push(finding);
            continue;
        };
        match merged.iter_mut().find(|it| it.problem.service == *server) {
            Some(first) => {
                let affected = &mut first.problem.affected;
                finding.problem.affected.retain(|it| !affected.contains(it));
                affected.extend(finding.problem.affected);
                affected.truncate(MAX_AFFECTED);
            }
            None => {
                finding.problem.service.clone_from(server);
                evidence::add_databases(&mut finding.problem.evidence, *count);
                merged.push(finding);
            }
        }
    }
    merged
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
    let latest = Losses::of(node, |call| call.latest);
    let known = input.known(node.name).map(|known| &known.problem);
    if let Some(known) = known.filter(|known| known.kind == ProblemKind::Down) {
        // While it recovers, the last minute still has the failures of the outage. A short one never fills a window.
        let lasts = known.since_ms >= input.timeline.start_of_last(input.windows.earlier.end)
            || latest.exceed(STILL_DOWN_SHARE)
            || Losses::of(node, |call| call.earlier).exceed(STILL_DOWN_SHARE);
        return lasts && latest.failed - latest.lost <= latest.calls / 2.0;
    }
    // A few calls in a row can fail by chance.
    let now = Losses::of(node, |call| call.now);
    (latest.calls == 0.0 || latest.exceed(DOWN_SHARE))
        && (latest.calls >= MIN_DOWN_CALLS * input.weight
            || now.calls >= MIN_REQUESTS * input.weight && now.exceed(DOWN_SHARE))
}

/// Describes the symptom of an origin. Returns `None` for the last traces of another service's problem.
fn candidate(
    suspect: &Suspect<'_>,
    kind: ProblemKind,
    is_felt: bool,
    graph: &Graph<'_>,
    input: &Input<'_>,
) -> Option<Candidate> {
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
    // A long window has just begun its newest interval, and knows better when a symptom is over.
    let is_fading = !signal.is_long() && excess(&signal.latest) < worst / 4.0;
    // The spans of a service that hung arrive long after its callers have given up.
    let has_hung =
        symptom == Symptom::Delay && node.incoming.iter().any(|call| call.mostly_failed());
    let patience_ms = match kind {
        ProblemKind::Slow => CHANGE_PATIENCE_MS,
        _ if signal.now.failed >= signal.now.requests / 2.0 => i64::MAX,
        // It may never have been better, as behind a sampler that keeps all errors.
        _ if signal.usual_failures().is_none() => CHANGE_PATIENCE_MS,
        _ => OUTAGE_PATIENCE_MS,
    };
    let described = |problem, is_felt: bool| Candidate {
        finding: Finding {
            problem,
            is_notice: !is_felt,
        },
        patience_ms: is_felt.then_some(patience_ms),
    };
    // A problem that fades out of the window keeps its description, for the list of ended ones.
    if let Some(known) = input.known(node.name)
        && (is_fading || has_hung && known.problem.kind != kind)
    {
        let problem = Problem {
            service: node.name.to_owned(),
            ..known.problem.clone()
        };
        let mut fading = described(problem, is_felt || !known.is_notice);
        if symptom_of(known.problem.kind) != symptom_of(kind) {
            // The age is that of the other symptom.
            fading.patience_ms = fading.patience_ms.and(Some(i64::MAX));
        }
        return Some(fading);
    }
    let mut affected = input.known.iter().flat_map(|known| &known.problem.affected);
    if is_fading && affected.any(|service| service == node.name) {
        return None;
    }
    let first_bad = recent.iter().rposition(is_bad).unwrap_or(0);
    let reached = graph.with_callers(node.name, |call| call.is_raised(symptom));
    let problem = Problem {
        service: node.name.to_owned(),
        kind,
        since_ms: input.timeline.start_of_last(first_bad + 1),
        until_ms: None,
        evidence: evidence::of_symptom(signal, symptom, is_felt),
        environment: None,
        affected: reached.into_iter().skip(1).take(MAX_AFFECTED).collect(),
    };
    Some(described(problem, is_felt))
}
