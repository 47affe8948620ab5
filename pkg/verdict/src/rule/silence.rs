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
    let is_still_sent = |messages: &&Signal<'_>| {
        graph
            .nodes
            .get(messages.source.detail())
            .is_some_and(|sender| {
                let is_queue =
                    sender.spans.is_none() && sender.incoming.iter().all(|call| is_message(call));
                let sent = if is_queue {
                    &sender.incoming
                } else {
                    &sender.messages
                };
                // The producers of a queue may send no spans.
                sent.is_empty() || continues(sent, expected(messages, input))
            })
    };
    (have_stopped(&consumed, input) && consumed.iter().any(is_still_sent))
        .then(|| problem(node.name, "consumed messages", &consumed, input))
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

fn have_stopped(signals: &[&Signal<'_>], input: &Input<'_>) -> bool {
    let is_steady = |signal: &&Signal<'_>| {
        let usual = &signal.history.usual;
        usual.seconds >= LEARNING_SECONDS
            && usual.busy_seconds >= STEADY_SHARE * usual.seconds
            && expected(signal, input) >= MIN_MISSING * input.weight
    };
    // After a long pause, the window is shorter than a minute at first.
    input.windows.now.end < input.timeline.0.len()
        && signals.iter().all(|signal| signal.now.requests == 0.0)
        && signals.iter().any(is_steady)
}

/// Returns whether requests were sent throughout the silence, compared to their usual number.
fn continues(signals: &[&Signal<'_>], usual: f32) -> bool {
    let sent = signals
        .iter()
        .map(|signal| signal.now.requests.min(signal.earlier.requests));
    sent.sum::<f32>() > (DEMAND_SHARE * usual).max(DEMAND_SHARE * MIN_MISSING)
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
