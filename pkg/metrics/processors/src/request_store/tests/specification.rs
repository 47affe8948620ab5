//! The requests that a whole trace must have, as a plain function. It knows nothing about pushes, waiting or memory.

use std::iter::successors;

/// The kind of a span, with the attributes that refine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Server {
        has_route: bool,
        is_http: bool,
    },
    Process,
    Receive {
        has_link: bool,
    },
    Internal,
    /// An internal span that names a peer.
    Connect,
    Client,
    Producer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Success,
    Failure,
    /// 404 or `NOT_FOUND`, of a server.
    Refusal,
    /// 101, of an HTTP server.
    Upgrade,
    /// 404 or `NOT_FOUND`, which a rule of the tenant fails.
    FailedByRule,
    /// A server error that a rule of the tenant excuses.
    Excused,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Parent {
    None,
    /// An index in the trace.
    Span(usize),
    /// It is never sent. The span's flags say whether it is remote, if it has any.
    Missing {
        is_remote: Option<bool>,
    },
}

#[derive(Clone, Debug)]
pub(super) struct TraceSpan {
    pub(super) service: &'static str,
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) parent: Parent,
    pub(super) answer: Answer,
    pub(super) is_excluded: bool,
    pub(super) weight: u8,
    pub(super) start_ms: u64,
    pub(super) duration_ms: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Request {
    pub(super) service: &'static str,
    pub(super) endpoint: String,
    pub(super) weight: u8,
    pub(super) is_failed: bool,
    /// `None` for a connection.
    pub(super) duration_ms: Option<u64>,
}

struct Trace<'a>(&'a [TraceSpan]);

/// Returns the requests of a trace. One that a filter excludes is `None`.
pub(super) fn requests(spans: &[TraceSpan]) -> Vec<Option<Request>> {
    let trace = Trace(spans);
    let request = |span: usize| match spans[span].kind {
        Kind::Server { .. } => trace.served(span),
        Kind::Process | Kind::Receive { .. } => trace.message(span),
        Kind::Internal | Kind::Connect => trace.job(span),
        Kind::Client | Kind::Producer => None,
    };
    trace.all().filter_map(request).collect()
}

impl Trace<'_> {
    /// Server spans of one service, with only internal spans between them, are one request.
    fn served(&self, span: usize) -> Option<Option<Request>> {
        if !self.outer_servers(span).is_empty() {
            return None;
        }
        let inner: Vec<_> = self
            .all()
            .filter(|it| self.outer_servers(*it).contains(&span))
            .collect();
        let is_http = |it: usize| matches!(self.0[it].kind, Kind::Server { is_http: true, .. });
        let has_route = |it: &usize| {
            matches!(
                self.0[*it].kind,
                Kind::Server {
                    has_route: true,
                    ..
                }
            )
        };
        // The caller has got the outer one of two HTTP responses, and an answer such as 404 excuses all inside it.
        let overrules = |outer: usize, inner: usize| {
            self.0[inner].answer != Answer::FailedByRule
                && (matches!(self.0[outer].answer, Answer::Refusal | Answer::Excused)
                    || is_http(outer) && is_http(inner))
        };
        let shows = |it: &usize| {
            self.is_failed(*it)
                && !self
                    .outer_servers(*it)
                    .iter()
                    .any(|outer| overrules(*outer, *it))
        };
        let is_failed = self.is_failed(span) || inner.iter().any(shows);
        // The outermost span with a route names it, and of several the longest.
        let routes = inner
            .iter()
            .copied()
            .filter(|it| has_route(it) && !self.outer_servers(*it).iter().any(has_route));
        let named = routes.max_by_key(|it| (self.0[*it].duration_ms, self.order(*it)));
        let named = named.unwrap_or(span);
        let is_excused = [span, named]
            .iter()
            .any(|it| self.0[*it].answer == Answer::Excused);
        Some(self.request(span, named, is_failed && !is_excused))
    }

    /// A message counts by the innermost span that processes it, or else by the one that has received it.
    fn message(&self, span: usize) -> Option<Option<Request>> {
        if self
            .all()
            .any(|it| self.outer_consumers(it).contains(&span))
        {
            return None;
        }
        let own = &self.0[span];
        if let Kind::Receive { has_link } = own.kind {
            let is_sibling = |it: &TraceSpan| {
                (it.kind, it.service, it.parent) == (Kind::Process, own.service, own.parent)
            };
            let has_remote_parent = match own.parent {
                Parent::None => false,
                Parent::Span(it) => {
                    self.0[it].service != own.service || self.0[it].kind == Kind::Producer
                }
                Parent::Missing { is_remote } => is_remote != Some(false),
            };
            if !(has_link || has_remote_parent)
                || own.parent != Parent::None && self.0.iter().any(is_sibling)
            {
                return None;
            }
        }
        let is_failed = self.is_failed(span)
            || self
                .all()
                .any(|it| self.message_failed_by(it) == Some(span));
        Some(self.request(span, span, is_failed))
    }

    /// A process span around others that have not failed fails one of its innermost messages.
    fn message_failed_by(&self, outer: usize) -> Option<usize> {
        let depth = |it: usize| self.outer_consumers(it).iter().position(|it| *it == outer);
        let inner: Vec<_> = self.all().filter(|it| depth(*it).is_some()).collect();
        let shows = self.0[outer].kind == Kind::Process
            && self.is_failed(outer)
            && !self.0[outer].is_excluded;
        let message = inner
            .iter()
            .copied()
            .max_by_key(|it| (depth(*it), self.order(*it)));
        message.filter(|_| shows && !inner.iter().any(|it| self.is_failed(*it)))
    }

    /// An internal span is a job if it is a root or another service has started it. The requests inside it count in its
    /// place, unless that would hide its failure.
    fn job(&self, span: usize) -> Option<Option<Request>> {
        let own = &self.0[span];
        let is_job = match own.parent {
            Parent::None => own.kind == Kind::Internal,
            Parent::Span(parent) => self.0[parent].service != own.service,
            Parent::Missing { is_remote } => is_remote == Some(true),
        };
        let is_inside = |it: &usize| {
            let outer = match self.0[*it].kind {
                Kind::Process => self.outer_consumers(*it),
                Kind::Server { .. } if self.outer_servers(*it).is_empty() => Vec::new(),
                Kind::Receive { has_link: true } => Vec::new(),
                _ => return false,
            };
            let mut above = self.ancestors(outer.last().copied().unwrap_or(*it));
            above.find(|it| *it == span || !self.is_internal(*it)) == Some(span)
        };
        let inner: Vec<_> = self.all().filter(is_inside).collect();
        let shows_failure = self.is_failed(span) && !inner.iter().any(|it| self.is_failed(*it));
        (is_job && (inner.is_empty() || shows_failure))
            .then(|| self.request(span, span, self.is_failed(span)))
    }

    fn request(&self, outermost: usize, named: usize, is_failed: bool) -> Option<Request> {
        let (span, named) = (&self.0[outermost], &self.0[named]);
        (!span.is_excluded && !named.is_excluded).then(|| Request {
            service: span.service,
            endpoint: named.name.clone(),
            weight: span.weight,
            is_failed,
            duration_ms: Some(span.duration_ms).filter(|_| span.answer != Answer::Upgrade),
        })
    }

    /// Returns the server spans around a server span, from the inside out.
    fn outer_servers(&self, span: usize) -> Vec<usize> {
        let (mut outer, mut inner) = (Vec::new(), &self.0[span]);
        for ancestor in self.ancestors(span).filter(|it| !self.is_internal(*it)) {
            let next = &self.0[ancestor];
            match (inner.kind, next.kind) {
                // A connection carries any number of calls of other protocols.
                (Kind::Server { is_http, .. }, Kind::Server { .. })
                    if is_http || next.answer != Answer::Upgrade => {}
                _ => break,
            }
            outer.push(ancestor);
            inner = next;
        }
        outer
    }

    /// Returns the consumer spans that a process span works for, from the inside out.
    fn outer_consumers(&self, span: usize) -> Vec<usize> {
        let (mut outer, mut inner) = (Vec::new(), &self.0[span]);
        for ancestor in self.ancestors(span).filter(|it| !self.is_internal(*it)) {
            let next = &self.0[ancestor];
            let is_same_work = match (inner.kind, next.kind) {
                (Kind::Process, Kind::Process) => inner.start_ms < next.start_ms + next.duration_ms,
                (Kind::Process | Kind::Receive { .. }, Kind::Receive { .. }) => {
                    self.0[span].kind == Kind::Process
                }
                _ => false,
            };
            if !is_same_work {
                break;
            }
            outer.push(ancestor);
            inner = next;
        }
        outer
    }

    /// Returns the ancestors of a span up to the first one of another service.
    fn ancestors(&self, span: usize) -> impl Iterator<Item = usize> {
        let parent = |it: &usize| match self.0[*it].parent {
            Parent::Span(parent) if self.0[parent].service == self.0[*it].service => Some(parent),
            _ => None,
        };
        successors(Some(span), parent).skip(1)
    }

    fn is_internal(&self, span: usize) -> bool {
        let span = &self.0[span];
        span.kind == Kind::Internal || span.kind == Kind::Connect && span.parent != Parent::None
    }

    fn is_failed(&self, span: usize) -> bool {
        matches!(self.0[span].answer, Answer::Failure | Answer::FailedByRule)
    }

    /// Returns an arbitrary but fixed order for spans that are equal otherwise: that of their encoded labels.
    fn order(&self, span: usize) -> Option<(usize, &str, u8)> {
        let span = &self.0[span];
        (!span.is_excluded).then_some((span.name.len(), &span.name, span.weight))
    }

    fn all(&self) -> std::ops::Range<usize> {
        0..self.0.len()
    }
}
