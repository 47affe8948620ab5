//! A dead man's switch: finds services whose steady spans have stopped. That is a problem only with a witness,
//! such as a caller that still has work for it, or after a history without pauses.

use api::problems::{Problem, ProblemKind};

use super::graph::{Graph, Node};
use super::signal::{Signal, Symptom};
use super::{
    CHANGE_PATIENCE_MS, Candidate, Finding, Input, MAX_AFFECTED, OUTAGE_PATIENCE_MS, evidence,
};
use crate::counts::{Connection, Source, ratio};
use crate::history::LEARNING_SECONDS;

/// The share of the usual intervals that must have requests. A periodic job is not silent between its runs.
const STEADY_SHARE: f32 = 0.95;
/// The number of requests that must be missing.
const MIN_MISSING: f32 = 15.0;
/// The share of the missing requests that callers or producers must still send.
const DEMAND_SHARE: f32 = 0.25;
/// The share of a job's spans that are neither server nor consumer spans, with room for rounding.
const JOB_SHARE: f32 = 0.9999;
/// The time for which spans may be held up on their way before that is a problem, in milliseconds.
const LATE_COLLECTOR_MS: i64 = 10 * 60_000;
/// The most time between the start of a service and the end of the one that it replaces, in seconds.
const TAKEOVER_SECONDS: f32 = 600.0;

/// The reason to take a silence for an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    /// There is none: it may be a job, or have scaled to zero.
    None,
    /// It has hardly ever paused.
    History,
    /// Calls to it continue, and do not fail.
    Answers,
    /// Messages to it are still sent, as far as is known, or calls to it fail.
    Demand,
}

/// A service whose work has stopped.
struct Silence {
    problem: Problem,
    reason: Reason,
}

/// Returns the problem of a tenant without any spans in the last minute, if that is unusual.
pub(super) fn of_tenant(graph: &Graph<'_>, input: &Input<'_>) -> Option<Candidate> {
    let signs = &graph.vital_signs;
    let is_due = |signal: &&&Signal<'_>| is_steady(signal, input) && !signal.track.often_pauses();
    if !have_stopped(signs, input) {
        return None;
    }
    let due: Vec<_> = signs.iter().filter(is_due).collect();
    let has_only_jobs = signs.iter().all(|signal| is_job(signal));
    let reason = match *due {
        _ if input.had_problem("") => Reason::History,
        [] => return None,
        // A job is meant to end, but several hardly do so in the same minute.
        [job] if has_only_jobs && !job.track.is_permanent(f32::INFINITY) => Reason::None,
        _ => Reason::History,
    };
    // A few late spans, as of a host with a wrong clock, do not stand for the missing ones.
    let missing_rate: f32 = signs.iter().copied().map(usual_rate).sum();
    let may_be_late = input.late_rate > DEMAND_SHARE * missing_rate;
    let problem = problem("", "spans", signs, input);
    Some(Silence { problem, reason }.candidate(may_be_late, input))
}

/// Returns whether some spans are those of a job: its service usually has neither server nor consumer spans.
fn is_job(spans: &Signal<'_>) -> bool {
    let usual = &spans.history.usual.counts;
    matches!(spans.source, Source::Spans { .. })
        && usual.unserved_spans() >= JOB_SHARE * usual.requests
}

/// Returns whether the steady spans of a tenant have just stopped. It is too early to call that a problem.
pub(super) fn may_begin(graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let mut signs = graph.vital_signs.iter();
    !graph.has_spans(|signal| signal.latest) && signs.any(|signal| is_unbatched(signal, input))
}

/// Returns the silent services, and those that are down behind a proxy.
pub(super) fn of_services(graph: &Graph<'_>, input: &Input<'_>) -> Vec<Candidate> {
    // When all spans stop or return, the services do so one after the other.
    let others_continue =
        graph.has_spans(|signal| signal.latest) && graph.has_spans(|signal| signal.earlier);
    let (mut candidates, mut silences) = (Vec::new(), Vec::new());
    for node in graph.nodes.values().filter(|node| !node.name.is_empty()) {
        if let Some(backend) = of_backend(node, graph, input) {
            candidates.push(backend);
        } else if others_continue || input.known(node.name).is_some() {
            let silence = of_consumer(node, graph, input)
                .or_else(|| of_server(node, graph, input))
                .or_else(|| of_entry(node, graph, input));
            silences.extend(silence.filter(|it| !is_replaced(node, it.reason, graph, input)));
        }
    }
    // If one of several silent services still answers, their spans are probably held up on the way.
    let witnessed = silences.iter().filter(|it| it.reason != Reason::None);
    let is_collector =
        witnessed.count() > 1 && silences.iter().any(|it| it.reason == Reason::Answers);
    let silences = silences.into_iter();
    candidates.extend(silences.map(|silence| silence.candidate(is_collector, input)));
    candidates
}

/// Returns whether the failures of a service are mostly the gateway errors for backends that are down.
pub(super) fn explains_proxy(silent: &[Candidate], proxy: &Node<'_>, input: &Input<'_>) -> bool {
    let is_down = |call: &&&Signal<'_>| {
        let mut problems = silent.iter().map(|candidate| &candidate.finding.problem);
        problems.any(|it| it.kind == ProblemKind::Down && it.service == call.source.service())
    };
    let calls = proxy.outgoing.iter().filter(is_down);
    let missing: f32 = calls.map(|call| expected(call, input)).sum();
    // The usual rate is that of the time before the outage, so it is only a rough limit.
    missing > 0.0 && proxy.excess(Symptom::Failures, |signal| signal.now) < 4.0 * missing
}

impl Silence {
    /// `may_be_late` says that there are signs of a late Collector.
    fn candidate(self, may_be_late: bool, input: &Input<'_>) -> Candidate {
        let service = &self.problem.service;
        let known = input.known(service).map(|known| &known.problem);
        let since_ms = known.unwrap_or(&self.problem).since_ms;
        let is_early = input.now_ms.saturating_sub(since_ms) < LATE_COLLECTOR_MS;
        let is_waiting = may_be_late && is_early && !input.had_problem(service);
        let patience_ms = match self.reason {
            Reason::None => None,
            Reason::History | Reason::Answers => Some(CHANGE_PATIENCE_MS),
            Reason::Demand => Some(OUTAGE_PATIENCE_MS),
        };
        let finding = Finding {
            problem: self.problem,
            is_notice: is_waiting || patience_ms.is_none(),
        };
        Candidate {
            finding,
            patience_ms,
        }
    }
}

/// Finds a service whose spans have stopped while its caller answers with gateway errors instead. A proxy makes
/// no call to a backend that has failed its health check, and some have no client spans at all.
fn of_backend(node: &Node<'_>, graph: &Graph<'_>, input: &Input<'_>) -> Option<Candidate> {
    let spans = node.spans?;
    if !has_just_stopped(spans, input) {
        return None;
    }
    let mut calls = node.incoming.iter().filter(|call| call.is_awaited());
    let (proxy, errors) = calls.find_map(|call| {
        let proxy = graph.nodes.get(call.source.detail())?;
        let requests = proxy.requests?;
        let is_witness = call.latest.requests == 0.0
            && is_steady(call, input)
            && requests.is_raised(Symptom::Failures)
            && lacks_backend(proxy, requests, call, input);
        is_witness.then_some((proxy.name, requests.now.gateway_errors()))
    })?;
    let reached = graph.with_callers(node.name, |call| {
        call.source.detail() == proxy || call.is_raised(Symptom::Failures)
    });
    let problem = Problem {
        kind: ProblemKind::Down,
        evidence: evidence::of_backend(proxy, errors),
        environment: None,
        affected: reached.into_iter().skip(1).take(MAX_AFFECTED).collect(),
        ..problem(node.name, "spans", &[spans], input)
    };
    Some(Candidate {
        finding: Finding {
            problem,
            is_notice: false,
        },
        patience_ms: Some(i64::MAX),
    })
}

/// Returns whether the gateway errors of a caller stand for a call that has stopped, and have no other explanation.
fn lacks_backend(
    proxy: &Node<'_>,
    requests: &Signal<'_>,
    call: &Signal<'_>,
    input: &Input<'_>,
) -> bool {
    let others = proxy.outgoing.iter().copied();
    let others = others.filter(|other| other.source.service() != call.source.service());
    let (stopped, going): (Vec<_>, Vec<_>) = others.partition(|it| has_just_stopped(it, input));
    // A service that sheds load stops all its calls. One fault is more likely than several.
    if !stopped.is_empty() && going.iter().all(|it| it.latest.requests == 0.0) {
        return false;
    }
    // A service can pass on the status of a failed call, and then skips its later calls.
    let failing = going.iter().filter(|it| it.is_raised(Symptom::Failures));
    let passed_on: f32 = failing.map(|it| it.harm(Symptom::Failures, &it.now)).sum();
    let mut errors = requests.now.gateway_errors();
    if passed_on > 0.0 {
        // Calls without an answer are counted later than the requests that made them.
        errors = errors.min(requests.earlier.gateway_errors()) - passed_on;
    }
    let missing = stopped.into_iter().chain([call]);
    is_demand(errors, missing.map(|it| expected(it, input)).sum())
}

/// Finds a consumer that takes no messages while they are still sent. It may have other spans.
fn of_consumer(node: &Node<'_>, graph: &Graph<'_>, input: &Input<'_>) -> Option<Silence> {
    let is_consumed = |call: &&Signal<'_>| is_message(call) && call.has_server();
    let consumed: Vec<_> = node.incoming.iter().copied().filter(is_consumed).collect();
    if !have_stopped(&consumed, input) {
        return None;
    }
    // The last messages of a killed producer have no sender, but are not steady.
    let mut steady = consumed.iter().filter(|it| is_steady(it, input));
    let has_sender = |messages: &&Signal<'_>| {
        let sender = graph.nodes.get(messages.source.detail());
        // A queue whose producers send no spans cannot tell whether it still gets messages.
        !sender.is_some_and(|it| {
            it.spans.is_none() && it.incoming.is_empty() && it.outgoing.is_empty()
        })
    };
    let is_sent = |messages: &&Signal<'_>| are_still_sent(messages, graph, input);
    // Its unconsumed messages soon become usual, so only their start is evidence.
    let known = input.known(node.name).filter(|known| !known.is_notice);
    let is_known = known.is_some_and(|known| known.problem.kind == ProblemKind::Silent);
    let reason = if !steady.clone().any(has_sender) {
        match reason_without_witness(node, &consumed, graph, input) {
            Reason::None => Reason::None,
            // Its queue probably fills, although no span shows that.
            _ => Reason::Demand,
        }
    } else if is_known || steady.any(is_sent) {
        Reason::Demand
    } else {
        return None;
    };
    let problem = problem(node.name, "consumed messages", &consumed, input);
    Some(Silence { problem, reason })
}

/// Returns whether the sender of some messages still sends them. Edges do not name their queue, so this is
/// concluded from its other messages.
fn are_still_sent(messages: &Signal<'_>, graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let Some(sender) = graph.nodes.get(messages.source.detail()) else {
        return false;
    };
    let usual = expected(messages, input);
    if sender.spans.is_none() && sender.incoming.iter().all(|call| is_message(call)) {
        // The sender is a queue, or a job without span metrics.
        return continues(&sender.incoming, usual) || continues(&sender.messages, usual);
    }
    let path = graph.with_callers(sender.name, |_| true);
    let path = path
        .iter()
        .filter_map(|name| graph.nodes.get(name.as_str()));
    let mut signals = path.flat_map(|node| node.handled.iter().chain(&node.outgoing));
    if !signals.any(|signal| signal.mostly_fails_anew()) {
        return continues(&sender.messages, usual);
    }
    // Requests may fail before they send this message. Then only more unconsumed messages are evidence.
    let unconsumed = sender.messages.iter().filter(|sent| !sent.has_server());
    let more = unconsumed.map(|sent| (throughout(sent) - expected(sent, input)).max(0.0));
    is_demand(more.sum(), usual)
}

/// Finds a service without spans, unless its callers have stopped calling it.
fn of_server(node: &Node<'_>, graph: &Graph<'_>, input: &Input<'_>) -> Option<Silence> {
    let spans = [node.spans?];
    if !have_stopped(&spans, input) {
        return None;
    }
    let calls: Vec<_> = node.incoming.iter().copied().filter(has_caller).collect();
    let usual_calls = calls.iter().map(|call| expected(call, input)).sum();
    let caller_fails = |call: &&Signal<'_>| {
        let caller = graph.nodes.get(call.source.detail());
        let requests = caller.and_then(|caller| caller.requests);
        call.is_awaited() && requests.is_some_and(Signal::mostly_fails_anew)
    };
    let reason = if calls.is_empty() {
        reason_without_witness(node, &spans, graph, input)
    } else if continues(&calls, usual_calls) {
        let fail = calls.iter().any(|call| call.mostly_fails_anew());
        if fail {
            Reason::Demand
        } else {
            Reason::Answers
        }
    } else if calls.iter().any(caller_fails) {
        // The caller may fail before it makes the call, or because it finds no server.
        Reason::None
    } else {
        return None;
    };
    let problem = problem(node.name, "spans", &spans, input);
    Some(Silence { problem, reason })
}

/// Finds a service without callers whose work has stopped, while some spans continue, as those of health checks.
fn of_entry(node: &Node<'_>, graph: &Graph<'_>, input: &Input<'_>) -> Option<Silence> {
    let has_stopped = |signal: &&Signal<'_>| have_stopped(&[signal], input);
    let stopped: Vec<_> = node.handled.iter().copied().filter(has_stopped).collect();
    if stopped.is_empty() || node.incoming.iter().any(has_caller) {
        return None;
    }
    let calls: Vec<_> = node
        .outgoing
        .iter()
        .chain(&node.messages)
        .copied()
        .collect();
    let requests = node.requests?;
    let (usual, missing) = (
        expected(requests, input),
        stopped.iter().map(|it| expected(it, input)).sum::<f32>(),
    );
    // An endpoint that was only renamed still has its requests, and makes its calls.
    let has_no_work = if calls.is_empty() {
        missing > usual / 2.0 && requests.now.requests < usual - missing / 2.0
    } else {
        have_stopped(&calls, input)
    };
    has_no_work.then(|| Silence {
        problem: problem(node.name, "work", &stopped, input),
        reason: reason_without_witness(node, &stopped, graph, input),
    })
}

fn reason_without_witness(
    node: &Node<'_>,
    stopped: &[&Signal<'_>],
    graph: &Graph<'_>,
    input: &Input<'_>,
) -> Reason {
    let ages = graph.vital_signs.iter().map(|signal| signal.track.age());
    // A job can be as old as its tenant, and is meant to end.
    let tenant_age = match node.spans.is_some_and(is_job) {
        true => f32::INFINITY,
        false => ages.fold(0.0, f32::max),
    };
    let never_paused =
        |signal: &&Signal<'_>| is_steady(signal, input) && signal.track.is_permanent(tenant_age);
    if input.had_problem(node.name) || stopped.iter().any(never_paused) {
        Reason::History
    } else {
        Reason::None
    }
}

/// Returns whether a new service has taken over most endpoints or calls of a service, as after a change of its name.
fn is_replaced(node: &Node<'_>, reason: Reason, graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let known = input.known(node.name).filter(|known| !known.is_notice);
    if known.is_some_and(|Finding { problem, .. }| {
        let seconds = input.now_ms.saturating_sub(problem.since_ms) as f32 / 1e3;
        problem.kind == ProblemKind::Silent && seconds > TAKEOVER_SECONDS
    }) {
        return false;
    }
    let age = |node: &Node<'_>| {
        let signals = node.spans.iter().chain(&node.incoming);
        signals.map(|it| it.track.age()).fold(0.0, f32::max)
    };
    let takes_over = |old: &[&Signal<'_>], new: &[&Signal<'_>], name: fn(&Source) -> &str| {
        let taken = old.iter().map(|old| {
            let same = new
                .iter()
                .filter(|new| name(new.source) == name(old.source));
            // What a service did long before the silence is its own work.
            let gained = same.map(|new| {
                if new.track.age() < old.track.idle() + TAKEOVER_SECONDS {
                    new.now.requests
                } else {
                    (new.now.requests - expected(new, input)).max(0.0)
                }
            });
            expected(old, input).min(gained.sum())
        });
        let usual: f32 = old.iter().map(|old| expected(old, input)).sum();
        taken.sum::<f32>() > usual / 2.0
    };
    let newcomers = graph.nodes.values();
    let mut newcomers = newcomers.filter(|other| age(other) < age(node) / 2.0);
    newcomers.any(|new| {
        if reason == Reason::Demand {
            // The work is still sent, so a successor must get it from the same senders. A queue is none.
            let handled = new.incoming.iter().copied().filter(|it| it.has_server());
            return takes_over(&node.incoming, &handled.collect::<Vec<_>>(), Source::detail);
        }
        takes_over(&node.handled, &new.handled, Source::detail)
            || takes_over(&node.outgoing, &new.outgoing, Source::service)
    })
}

fn has_caller(call: &&Signal<'_>) -> bool {
    call.is_awaited() || is_message(call)
}

fn is_message(call: &Signal<'_>) -> bool {
    call.source.connection() == Some(Connection::Message)
}

fn usual_rate(signal: &Signal<'_>) -> f32 {
    ratio(
        signal.history.usual.counts.requests,
        signal.history.usual.seconds,
    )
}

/// Returns the number of requests that the last minute would usually have.
pub(super) fn expected(signal: &Signal<'_>, input: &Input<'_>) -> f32 {
    usual_rate(signal) * input.timeline.seconds(input.windows.now.clone())
}

fn is_steady(signal: &Signal<'_>, input: &Input<'_>) -> bool {
    let usual = &signal.history.usual;
    usual.seconds >= LEARNING_SECONDS
        && usual.busy_seconds + usual.batching_seconds >= STEADY_SHARE * usual.seconds
        && expected(signal, input) >= MIN_MISSING * input.weight
}

/// Returns whether a source is so steady that each interval has requests.
pub(super) fn is_unbatched(signal: &Signal<'_>, input: &Input<'_>) -> bool {
    let usual = &signal.history.usual;
    is_steady(signal, input) && usual.busy_seconds >= STEADY_SHARE * usual.seconds
}

pub(super) fn have_stopped(signals: &[&Signal<'_>], input: &Input<'_>) -> bool {
    // After a long pause, the window is shorter than a minute at first.
    input.windows.now.end < input.timeline.intervals.len()
        && signals.iter().all(|signal| signal.now.requests == 0.0)
        && signals.iter().any(|signal| is_steady(signal, input))
}

/// Returns whether a steady source has stopped. Without batches that shows early, before a proxy is blamed.
fn has_just_stopped(signal: &Signal<'_>, input: &Input<'_>) -> bool {
    is_unbatched(signal, input) && signal.history.sum(&(0..2)).requests == 0.0
        || have_stopped(&[signal], input)
}

/// Returns whether requests were sent throughout the silence, compared to their usual number.
fn continues(signals: &[&Signal<'_>], usual: f32) -> bool {
    is_demand(signals.iter().copied().map(throughout).sum(), usual)
}

/// Returns the number of requests that both windows have at least.
fn throughout(signal: &Signal<'_>) -> f32 {
    signal.now.requests.min(signal.earlier.requests)
}

fn is_demand(sent: f32, usual: f32) -> bool {
    sent > DEMAND_SHARE * usual.max(MIN_MISSING)
}

fn problem(service: &str, what: &str, signals: &[&Signal<'_>], input: &Input<'_>) -> Problem {
    let quiet_intervals = signals.iter().map(|signal| {
        let recent = signal.history.recent.iter();
        recent.take_while(|counts| counts.requests == 0.0).count()
    });
    Problem {
        service: service.to_owned(),
        kind: ProblemKind::Silent,
        since_ms: input
            .timeline
            .start_of_last(quiet_intervals.min().unwrap_or(0)),
        evidence: evidence::of_silence(what, signals.iter().copied().map(usual_rate).sum()),
        ..Problem::default()
    }
}
