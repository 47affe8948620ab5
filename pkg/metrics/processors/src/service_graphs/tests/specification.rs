//! The specification of service graphs with default settings: a slow function from a whole trace to its
//! edges. docs/reference/service-graphs.md has the same rules in words.

use std::collections::BTreeMap;

/// The name of the only queue.
pub(super) const QUEUE: &str = "jobs";

/// Calls and failures by client, server and connection type.
///
/// Hosts have the names of services, and edges to them lack `virtual_node`. So it does not matter whether earlier
/// calls have shown the service behind a host.
pub(super) type Edges = BTreeMap<[String; 3], [u32; 2]>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Internal,
    Server,
    Client,
    /// A client span that names a database.
    Query,
    Producer,
    Consumer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parent {
    None,
    /// The parent never arrives. All such spans of a trace have the same one.
    Missing,
    At(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) service: &'static str,
    pub(super) kind: Kind,
    pub(super) parent: Parent,
    /// The `server.address` of a client span or a query.
    pub(super) host: Option<&'static str>,
    pub(super) is_failed: bool,
    /// Whether it has an HTTP status code: 503 if it has failed, and 200 otherwise.
    pub(super) has_status: bool,
    /// Whether a filter policy excludes it. That removes its calls, and has no effect on who calls whom.
    pub(super) is_filtered: bool,
}

/// The spans of a trace. Each starts before its parent ends.
#[derive(Clone, Debug)]
pub(super) struct Trace(pub(super) Vec<Span>);

impl Span {
    /// Returns whether it is the calling side of a call by its kind.
    pub(super) fn calls(self) -> bool {
        matches!(self.kind, Kind::Client | Kind::Query | Kind::Producer)
    }

    fn is_messaging(self) -> bool {
        matches!(self.kind, Kind::Producer | Kind::Consumer)
    }

    /// Returns the node that it counts for without a counterpart, and the connection type.
    pub(super) fn target(self) -> (String, &'static str) {
        match (self.kind, self.host) {
            (Kind::Query, Some(host)) => (format!("postgresql@{host}"), "database"),
            (Kind::Query, None) => ("postgresql".to_owned(), "database"),
            (Kind::Producer, _) => (QUEUE.to_owned(), "messaging_system"),
            (_, Some(host)) => (host.to_owned(), ""),
            (_, None) => ("unknown".to_owned(), "virtual_node"),
        }
    }
}

impl Trace {
    /// Returns the edges of the trace.
    pub(super) fn edges(&self) -> Edges {
        // Spans with the same key are one call, which fails if any of them fails.
        let mut calls = BTreeMap::<([String; 3], String), bool>::new();
        let mut add = |edge: [&str; 3], key: String, is_failed: bool| {
            *calls.entry((edge.map(str::to_owned), key)).or_default() |= is_failed;
        };
        for (at, span) in self.spans().filter(|(_, span)| !span.is_filtered) {
            if let Some(from) = self.caller(at) {
                let caller = self.0[from];
                let edge = [caller.service, span.service, self.connection(from, at)];
                let key = match caller.calls() || span.is_messaging() {
                    true => format!("from {from}"),
                    false => format!("to {at}"),
                };
                // The span of a database itself adds nothing to its query.
                if caller.kind != Kind::Query && !caller.is_filtered {
                    add(edge, key, call_fails(caller, span));
                }
            } else if span.kind == Kind::Server && self.parent(at).is_none() {
                let edge = ["user", span.service, "virtual_node"];
                add(edge, format!("to {at}"), span.is_failed);
            } else if span.kind == Kind::Consumer
                && (self.parent(at)).is_none_or(|it| self.0[it].kind != Kind::Consumer)
            {
                let key = match span.parent {
                    Parent::Missing => "from the missing span".to_owned(),
                    _ => format!("to {at}"),
                };
                let edge = [QUEUE, span.service, "messaging_system"];
                add(edge, key, span.is_failed);
            }
            if span.calls() && self.counts_alone(at) {
                let (target, connection) = span.target();
                let edge = [span.service, &target, connection];
                add(edge, format!("from {at}"), span.is_failed);
            }
        }
        let mut edges = Edges::new();
        for ((edge, _), is_failed) in calls {
            let [calls, failures] = edges.entry(edge).or_default();
            (*calls, *failures) = (*calls + 1, *failures + u32::from(is_failed));
        }
        edges
    }

    pub(super) fn spans(&self) -> impl Iterator<Item = (usize, Span)> {
        self.0.iter().copied().enumerate()
    }

    pub(super) fn parent(&self, at: usize) -> Option<usize> {
        match self.0[at].parent {
            Parent::At(parent) => Some(parent),
            Parent::None | Parent::Missing => None,
        }
    }

    /// Returns the span that has called a span, if the trace has it.
    pub(super) fn caller(&self, at: usize) -> Option<usize> {
        let (span, parent) = (self.0[at], self.parent(at)?);
        let is_pair = self.0[parent].calls() && matches!(span.kind, Kind::Server | Kind::Consumer);
        let is_remote = self.0[parent].service != span.service;
        (is_pair || is_remote).then(|| self.calling_span(parent).unwrap_or(parent))
    }

    pub(super) fn connection(&self, caller: usize, at: usize) -> &'static str {
        let is_pair = self.0[caller].calls() && self.parent(at) == Some(caller);
        match self.0[at].kind == Kind::Consumer && (is_pair || self.0[caller].is_messaging()) {
            true => "messaging_system",
            false => "",
        }
    }

    /// Returns a span if it calls, or the one above it if only internal spans of its service are between them.
    pub(super) fn calling_span(&self, at: usize) -> Option<usize> {
        match self.0[at].kind {
            Kind::Internal => self.calling_span(self.local_parent(at)?),
            _ => self.0[at].calls().then_some(at),
        }
    }

    pub(super) fn local_parent(&self, at: usize) -> Option<usize> {
        let is_local = |parent: &usize| self.0[*parent].service == self.0[at].service;
        self.parent(at).filter(is_local)
    }

    /// Returns the spans above a calling span that belong to the same call, the nearest one first.
    pub(super) fn outer_spans(&self, at: usize) -> Vec<usize> {
        let above = self.local_parent(at).and_then(|it| self.calling_span(it));
        let Some(above) = above.filter(|_| self.0[at].calls()) else {
            return Vec::new();
        };
        let (outer, inner) = (self.0[above], self.0[at]);
        let is_same_call = match (outer.kind, inner.kind, outer.host, inner.host) {
            (_, _, Some(outer), Some(inner)) => outer == inner,
            (Kind::Producer, Kind::Query, ..) | (Kind::Client, Kind::Query, Some(_), None) => false,
            _ => true,
        };
        match is_same_call {
            true => [vec![above], self.outer_spans(above)].concat(),
            false => Vec::new(),
        }
    }

    /// Returns whether a calling span counts without a counterpart. Of nested spans, those count that know most.
    fn counts_alone(&self, at: usize) -> bool {
        let outer = self.outer_spans(at);
        let all = 0..self.0.len();
        let inner: Vec<_> = (all.clone())
            .filter(|it| self.outer_spans(*it).contains(&at))
            .collect();
        let is = |it: &usize, kind| self.0[*it].kind == kind;
        let is_paired = |it: &usize| all.clone().any(|to| self.caller(to) == Some(*it));
        let is_certain = |it: &usize| is_paired(it) || is(it, Kind::Query);
        let is_special = |it: &usize| is_certain(it) || is(it, Kind::Producer);
        let is_named = |it: &usize| is_special(it) || self.0[*it].host.is_some();
        match self.0[at].kind {
            Kind::Query => !inner.iter().any(|it| is(it, Kind::Query)),
            _ if is_paired(&at) => false,
            Kind::Producer => !outer.iter().any(is_certain) && !inner.iter().any(is_special),
            _ => {
                (is_named(&at) || outer.is_empty())
                    && !outer.iter().any(is_special)
                    && !inner.iter().any(is_named)
            }
        }
    }
}

fn call_fails(caller: Span, callee: Span) -> bool {
    // A success at the client shows that its library has retried after the server's 503.
    let is_retried = caller.calls() && caller.has_status && callee.has_status;
    caller.calls() && caller.is_failed || !callee.calls() && callee.is_failed && !is_retried
}
