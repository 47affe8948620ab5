//! The service graph, with the signals of each node.

use std::collections::{BTreeMap, BTreeSet};

use super::signal::{Signal, Symptom};
use crate::counts::{Connection, Counts, Source};

/// A service, database, queue or external system.
#[derive(Debug, Default)]
pub(super) struct Node<'a> {
    /// Empty for all whose names are unknown.
    pub(super) name: &'a str,
    /// All of its spans.
    pub(super) spans: Option<&'a Signal<'a>>,
    /// All requests that it handled.
    pub(super) requests: Option<&'a Signal<'a>>,
    /// Its endpoints. There are none without span metrics.
    pub(super) handled: Vec<&'a Signal<'a>>,
    /// Calls and messages to it.
    pub(super) incoming: Vec<&'a Signal<'a>>,
    /// Its calls that it waits for.
    pub(super) outgoing: Vec<&'a Signal<'a>>,
    /// The messages that it sends.
    pub(super) messages: Vec<&'a Signal<'a>>,
}

#[derive(Debug)]
pub(super) struct Graph<'a> {
    pub(super) nodes: BTreeMap<&'a str, Node<'a>>,
    /// The signals that show whether any spans arrive.
    pub(super) vital_signs: Vec<&'a Signal<'a>>,
}

impl<'a> Node<'a> {
    /// Returns whether it handles requests, as far as that is known. A loop that polls a queue has none.
    pub(super) fn has_requests(&self) -> bool {
        self.spans.is_none() || !self.handled.is_empty()
    }

    /// Returns whether its own spans show an excess that is no noise. That is assumed without span metrics.
    pub(super) fn shows(&self, symptom: Symptom, strictness: f32) -> bool {
        let mut signals = self.handled.iter().chain(&self.requests);
        self.handled.is_empty() || signals.any(|signal| signal.is_raised_at(symptom, strictness))
    }

    /// Returns the calls to it that can show a symptom. The messages to a consumer that polls include its waits.
    pub(super) fn calls_showing(
        &self,
        symptom: Symptom,
    ) -> impl Iterator<Item = &&'a Signal<'a>> + Clone {
        let has_waits = |it: &&Signal<'_>| it.now.waits() + it.earlier.waits() > 0.0;
        let may_poll = symptom == Symptom::Delay && self.handled.iter().any(has_waits);
        self.incoming
            .iter()
            .filter(move |call| !may_poll || call.source.connection() != Some(Connection::Message))
    }

    /// Returns the excess of its requests in a window.
    pub(super) fn excess(&self, symptom: Symptom, window: fn(&Signal<'_>) -> Counts) -> f32 {
        let excess = |signal: &&Signal<'_>| signal.excess(symptom, &window(signal));
        // The noise of busy signals must not outweigh a rare one.
        let named = self.handled.iter().filter(|signal| {
            (symptom == Symptom::Delay || !signal.source.detail().is_empty())
                && signal.is_raised(symptom)
        });
        let all = match self.requests {
            _ if self.handled.is_empty() => self.incoming.iter().map(excess).sum(),
            Some(requests) if symptom == Symptom::Failures => excess(&requests),
            _ => self.handled.iter().map(excess).sum(),
        };
        named.map(excess).sum::<f32>().max(all)
    }
}

impl<'a> Graph<'a> {
    pub(super) fn new(signals: &'a [Signal<'a>]) -> Self {
        let mut graph = Self {
            nodes: BTreeMap::new(),
            vital_signs: Vec::new(),
        };
        for signal in signals {
            match signal.source {
                Source::Spans { service } => {
                    graph.node(service).spans = Some(signal);
                    graph.vital_signs.push(signal);
                }
                Source::Requests { service } => graph.node(service).requests = Some(signal),
                Source::Endpoint { service, .. } => graph.node(service).handled.push(signal),
                Source::Call {
                    client,
                    server,
                    connection,
                } => {
                    graph.node(server).incoming.push(signal);
                    if signal.is_awaited() {
                        graph.node(client).outgoing.push(signal);
                    }
                    if *connection == Connection::Message {
                        graph.node(client).messages.push(signal);
                    }
                }
            }
        }
        // Calls are the second choice, because some count minutes after their spans.
        if graph.vital_signs.is_empty() {
            graph.vital_signs.extend(signals);
        }
        graph
    }

    fn node(&mut self, name: &'a str) -> &mut Node<'a> {
        self.nodes.entry(name).or_insert_with(|| Node {
            name,
            ..Node::default()
        })
    }

    /// Returns whether any span was counted in a window.
    pub(super) fn has_spans(&self, window: fn(&Signal<'_>) -> Counts) -> bool {
        self.vital_signs
            .iter()
            .any(|signal| window(signal).requests > 0.0)
    }

    /// Returns a service and those that wait for it, breadth first, along the calls that `follows` accepts.
    pub(super) fn with_callers(
        &self,
        service: &str,
        follows: impl Fn(&Signal<'_>) -> bool,
    ) -> Vec<String> {
        let (mut found, mut seen, mut next) = (vec![service], BTreeSet::from([service, ""]), 0);
        while let Some(node) = found.get(next).and_then(|name| self.nodes.get(name)) {
            for call in &node.incoming {
                if call.is_awaited() && follows(call) && seen.insert(call.source.detail()) {
                    found.push(call.source.detail());
                }
            }
            next += 1;
        }
        found.into_iter().map(str::to_owned).collect()
    }
}
