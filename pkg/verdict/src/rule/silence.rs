//! A dead man's switch: finds services whose steady spans have stopped although they still have work.

use api::problems::{Problem, ProblemKind};

use super::graph::{Graph, Node};
use super::signal::Signal;
use super::{Input, evidence};
use crate::counts::{Connection, ratio};
use crate::history::LEARNING_SECONDS;

/// The share of the usual intervals that must have requests. A periodic job is not silent between its runs.
const STEADY_SHARE: f32 = 0.95;
/// The number of requests that must be missing.
const MIN_MISSING: f32 = 15.0;
/// The share of the missing requests that callers or producers must still send.
const DEMAND_SHARE: f32 = 0.25;

/// Returns the problem of a tenant without any spans in the last minute, if that is unusual.
pub(super) fn of_tenant(graph: &Graph<'_>, input: &Input<'_>) -> Option<Problem> {
    let signs = &graph.vital_signs;
    have_stopped(signs, input).then(|| problem("", "spans", signs, input))
}

/// Returns whether the steady spans of a tenant have just stopped. It is too early to call that a problem.
pub(super) fn may_begin(graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let mut signs = graph.vital_signs.iter();
    !graph.has_spans(|signal| signal.latest) && signs.any(|signal| is_steady(signal, input))
}

/// Returns the problems of silent services.
pub(super) fn of_services(graph: &Graph<'_>, input: &Input<'_>) -> Vec<Problem> {
    // When all spans stop or return, the services do so one after the other.
    let others_continue =
        graph.has_spans(|signal| signal.latest) && graph.has_spans(|signal| signal.earlier);
    let nodes = graph.nodes.values().filter(|node| !node.name.is_empty());
    nodes
        .filter(|node| others_continue || input.known(node.name).is_some())
        .filter_map(|node| of_consumer(node, graph, input).or_else(|| of_server(node, input)))
        .collect()
}

/// Finds a consumer that takes no messages while they are still sent. It may have other spans.
fn of_consumer(node: &Node<'_>, graph: &Graph<'_>, input: &Input<'_>) -> Option<Problem> {
    let is_consumed = |call: &&Signal<'_>| is_message(call) && call.has_server();
    let consumed: Vec<_> = node.incoming.iter().copied().filter(is_consumed).collect();
    let is_sent = |messages: &&Signal<'_>| are_still_sent(messages, graph, input);
    // Its unconsumed messages soon become usual, so only their start is evidence.
    let known = input.known(node.name);
    let is_known = known.is_some_and(|known| known.kind == ProblemKind::Silent);
    (have_stopped(&consumed, input) && (is_known || consumed.iter().any(is_sent)))
        .then(|| problem(node.name, "consumed messages", &consumed, input))
}

/// Returns whether the sender of some messages still sends them. Edges do not name their queue, so this is
/// concluded from its other messages.
fn are_still_sent(messages: &Signal<'_>, graph: &Graph<'_>, input: &Input<'_>) -> bool {
    let Some(sender) = graph.nodes.get(messages.source.detail()) else {
        return false;
    };
    let usual = expected(messages, input);
    if sender.spans.is_none() && sender.incoming.iter().all(|call| is_message(call)) {
        // The sender is a queue, whose producers may send no spans.
        return sender.incoming.is_empty() || continues(&sender.incoming, usual);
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
fn of_server(node: &Node<'_>, input: &Input<'_>) -> Option<Problem> {
    let spans = [node.spans?];
    let has_caller = |call: &&Signal<'_>| call.is_awaited() || is_message(call);
    let calls: Vec<_> = node.incoming.iter().copied().filter(has_caller).collect();
    let usual_calls = calls.iter().map(|call| expected(call, input)).sum();
    (have_stopped(&spans, input) && (calls.is_empty() || continues(&calls, usual_calls)))
        .then(|| problem(node.name, "spans", &spans, input))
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
fn expected(signal: &Signal<'_>, input: &Input<'_>) -> f32 {
    usual_rate(signal) * input.timeline.seconds(input.windows.now.clone())
}

fn is_steady(signal: &Signal<'_>, input: &Input<'_>) -> bool {
    let usual = &signal.history.usual;
    usual.seconds >= LEARNING_SECONDS
        && usual.busy_seconds >= STEADY_SHARE * usual.seconds
        && expected(signal, input) >= MIN_MISSING * input.weight
}

fn have_stopped(signals: &[&Signal<'_>], input: &Input<'_>) -> bool {
    // After a long pause, the window is shorter than a minute at first.
    input.windows.now.end < input.timeline.0.len()
        && signals.iter().all(|signal| signal.now.requests == 0.0)
        && signals.iter().any(|signal| is_steady(signal, input))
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
