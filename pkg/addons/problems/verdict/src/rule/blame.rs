//! Attribution by exclusive cost, as in a profiler: a service is blamed for the excess failures or
//! seconds that its own calls do not explain.

use std::collections::{BTreeMap, BTreeSet};

use api::problems::{ProblemKind, server_of};

use super::Input;
use super::graph::{Graph, Node};
use super::signal::{HYSTERESIS, Signal, Symptom};
use crate::counts::{Counts, Source, ratio};

/// The share of an excess from which a service or a call counts as one of its causes.
pub(super) const CAUSE_SHARE: f32 = 0.25;

/// A service that has a symptom.
#[derive(Clone, Copy, Debug)]
pub(super) struct Suspect<'a> {
    pub(super) node: &'a Node<'a>,
    pub(super) symptom: Symptom,
    /// The signal that shows it best.
    pub(super) signal: &'a Signal<'a>,
    pub(super) is_origin: bool,
    /// Whether its own spans have an excess that its calls do not explain.
    pub(super) shows_in_own_spans: bool,
    blame: f32,
}

struct Attribution<'a> {
    graph: &'a Graph<'a>,
    symptom: Symptom,
    /// The calls that lose their time in the network of the caller.
    delayed_by_caller: BTreeSet<&'a Source>,
}

/// The excess of a service in one window.
#[derive(Clone, Copy)]
struct Balance {
    /// The excess of its requests, without the time in the network.
    handled: f32,
    /// The part of `handled` that its own spans show.
    own: f32,
    /// The excess of its calls.
    called: f32,
    /// The excess in the network, or in a server without spans.
    network: f32,
}

/// Returns the services with a symptom, those with the most blame first.
pub(super) fn suspects<'a>(
    graph: &'a Graph<'a>,
    symptom: Symptom,
    input: &Input<'_>,
) -> Vec<Suspect<'a>> {
    let callers = graph.nodes.values().filter(|_| symptom == Symptom::Delay);
    let attribution = Attribution {
        graph,
        symptom,
        delayed_by_caller: callers.flat_map(delayed_by_caller).collect(),
    };
    let signals = attribution.strongest_signals().into_iter();
    let mut suspects: Vec<_> = signals
        .filter_map(|(name, signal)| {
            Some(attribution.suspect(graph.nodes.get(name)?, signal, input))
        })
        .collect();
    suspects.sort_by(|a, b| b.blame.total_cmp(&a.blame));
    suspects
}

impl<'a> Attribution<'a> {
    fn excess(&self, signal: &Signal<'_>) -> f32 {
        signal.excess(self.symptom, &signal.now)
    }

    /// Returns the signal with the largest excess of each service that has the symptom.
    fn strongest_signals(&self) -> BTreeMap<&'a str, &'a Signal<'a>> {
        let mut pending = Vec::new();
        for node in self.graph.nodes.values() {
            // An unnamed endpoint is an arbitrary part of the requests, such as only the failed ones.
            let endpoints = node.handled.iter();
            let endpoints = endpoints
                .filter(|signal| !signal.source.detail().is_empty() || node.handled.len() == 1);
            let signals = node
                .requests
                .iter()
                .chain(node.calls_showing(self.symptom))
                .chain(endpoints)
                .copied();
            pending.extend(signals.filter(|signal| signal.is_unusual(self.symptom)));
        }
        let mut strongest: BTreeMap<&str, &Signal<'_>> = BTreeMap::new();
        while let Some(signal) = pending.pop() {
            let (source, excess) = (signal.source, self.excess(signal));
            let caller = self
                .delayed_by_caller
                .contains(source)
                .then(|| source.detail());
            for name in [source.service()].into_iter().chain(caller) {
                if strongest
                    .get(name)
                    .is_some_and(|known| self.excess(known).total_cmp(&excess).is_ge())
                {
                    continue;
                }
                strongest.insert(name, signal);
                // A small change of a call matters if each request makes many of them.
                let calls = self
                    .graph
                    .nodes
                    .get(name)
                    .into_iter()
                    .flat_map(|node| &node.outgoing)
                    .filter(|call| call.can_be_cause(self.symptom));
                // The databases of one server are one cause.
                let cause = |call: &Signal<'a>| {
                    let called = call.source.service();
                    server_of(called).unwrap_or((called, ""))
                };
                let mut harms = BTreeMap::new();
                for call in calls.clone() {
                    *harms.entry(cause(call)).or_insert(0.0) += call.harm(self.symptom, &call.now);
                }
                pending.extend(
                    calls.filter(|call| harms.get(&cause(call)) >= Some(&(CAUSE_SHARE * excess))),
                );
            }
        }
        strongest
    }

    fn suspect(
        &self,
        node: &'a Node<'a>,
        signal: &'a Signal<'a>,
        input: &Input<'_>,
    ) -> Suspect<'a> {
        // The spans of a request and its calls are counted at different times. With the smaller excess of
        // two windows and the larger explanation, a caller is not blamed while a problem starts or ends.
        let now = self.balance(node, |signal| signal.now);
        let earlier = self.balance(node, |signal| signal.earlier);
        let handled = now.handled.min(earlier.handled);
        let network = now.network.min(earlier.network);
        let called = now.called.max(earlier.called);
        let blame = (handled - called).max(0.0) + network;
        let total = self.excess(signal).max(now.handled);
        let is_known = input.known(node.name).is_some_and(|known| {
            (known.problem.kind == ProblemKind::Slow) == (self.symptom == Symptom::Delay)
        });
        let blame_now = (now.handled - now.called).max(0.0) + now.network;
        let stays = is_known && blame_now > HYSTERESIS * CAUSE_SHARE * total;
        Suspect {
            node,
            symptom: self.symptom,
            signal,
            is_origin: !node.name.is_empty() && (stays || blame > CAUSE_SHARE * total),
            shows_in_own_spans: now.own.min(earlier.own) - called > CAUSE_SHARE * total,
            blame,
        }
    }

    fn balance(&self, node: &Node<'_>, window: fn(&Signal<'_>) -> Counts) -> Balance {
        let excess = |signal: &&Signal<'_>| signal.excess(self.symptom, &window(signal));
        // The noise of busy signals must not outweigh a rare one.
        let is_raised = |signal: &&&Signal<'_>| signal.is_raised(self.symptom);
        let incoming = node.calls_showing(self.symptom).filter(is_raised);
        let calls = node.outgoing.iter();
        let called = calls
            .map(|call| call.harm(self.symptom, &window(call)))
            .sum();
        if self.symptom == Symptom::Failures {
            let all = node.requests.as_ref().map_or(0.0, excess);
            let named = node
                .handled
                .iter()
                .filter(|signal| !signal.source.detail().is_empty());
            let named: f32 = named.filter(is_raised).map(excess).sum();
            let own = named.max(all);
            return Balance {
                handled: own.max(incoming.map(excess).sum()),
                own,
                called,
                network: 0.0,
            };
        }
        // Endpoints are preferred, because a call also gets slower if its mix of endpoints changes.
        let endpoints: f32 = node.handled.iter().filter(is_raised).map(excess).sum();
        let has_durations = |signal: &&Signal<'_>| signal.has_server();
        let handled = if !node.handled.is_empty() && node.handled.iter().all(has_durations) {
            endpoints
        } else {
            endpoints.max(
                incoming
                    .clone()
                    .map(|call| call.server_excess(&window(call)))
                    .sum(),
            )
        };
        let is_callers = |call: &&&Signal<'_>| self.delayed_by_caller.contains(call.source);
        let delayed = incoming
            .filter(|call| !is_callers(call))
            .chain(node.outgoing.iter().filter(is_callers));
        Balance {
            handled,
            own: handled,
            called,
            network: delayed.map(|call| gap(call, &window(call))).sum(),
        }
    }
}

/// Returns the excess delay of a call that its server spans do not show, in seconds.
fn gap(call: &Signal<'_>, counts: &Counts) -> f32 {
    (call.excess(Symptom::Delay, counts) - call.server_excess(counts).max(0.0)).max(0.0)
}

/// Returns the calls of a service whose gap most of its other calls have, too. One slow network
/// is more likely than several.
fn delayed_by_caller<'a>(caller: &Node<'a>) -> Vec<&'a Source> {
    let mean_gap = |call: &Signal<'_>| ratio(gap(call, &call.now), call.now.client.count);
    // The gap of a call that times out says nothing about the network.
    let calls = caller
        .outgoing
        .iter()
        .filter(|call| call.now.client.count > 0.0 && !call.is_raised(Symptom::Failures));
    let gaps: Vec<_> = calls.map(|call| (*call, mean_gap(call))).collect();
    let is_shared = |gap: f32| {
        let mut similar = gaps.iter().filter(|(_, other)| *other >= CAUSE_SHARE * gap);
        let count = similar.clone().count();
        // For a service with one call, the second witness is a call to it.
        let is_witness = |call: &&Signal<'_>| {
            call.is_raised(Symptom::Delay) && mean_gap(call) >= CAUSE_SHARE * gap
        };
        let has_second = count >= 2 || caller.incoming.iter().any(is_witness);
        // Without server spans, the called sides may as well share one slow host.
        has_second && 2 * count > gaps.len() && similar.any(|(call, _)| call.has_server())
    };
    let delayed = gaps
        .iter()
        .filter(|(call, gap)| *gap > 0.0 && call.is_raised(Symptom::Delay) && is_shared(*gap));
    delayed.map(|(call, _)| call.source).collect()
}
