//! The reference profile: a workload of a fixed size and shape, for benchmarks.
//!
//! | Unit | Contents |
//! |---|---|
//! | span | 630 bytes with its share of the resource, 13 attributes |
//! | resource | 11 attributes |
//! | trace | 21 spans |
//! | request | 315 spans of about 60 resources |
//!
//! The number of label sets (service, span name, span kind, status code) is configurable. Each gets
//! about the same number of spans.

#![expect(
    clippy::indexing_slicing,
    reason = "all indices are remainders, or count the servers of a trace"
)]

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::request_template::Churn;
use crate::semconv::{self, scope};
use crate::trace::{Attributes, Kind, Resource, Span, Trace};

/// The number of series for each label set with classic span metrics: calls, size, and a histogram
/// with 14 buckets, `+Inf`, sum and count.
pub(crate) const SERIES_PER_LABEL_SET: u64 = 19;

/// The default number of series.
pub(crate) const SERIES: u64 = 52_060;

/// The default number of spans in a request: 15 traces.
pub(crate) const SPANS_PER_REQUEST: u64 = 15 * SPANS_PER_TRACE as u64;

/// The maximum number of services. There are fewer if there are few label sets.
const SERVICES: u32 = 60;

/// The number of services that each service calls.
const CALLEES: u32 = 10;

/// The span kinds of a service's label sets, in the same proportions as in a trace.
const KINDS: [Kind; SPANS_PER_TRACE] = {
    use Kind::{Client as C, Internal as I, Server as S};
    [
        S, C, I, S, C, S, C, S, C, S, C, I, S, C, S, C, S, C, S, C, S,
    ]
};

/// The number of spans in a trace: 10 server, 9 client and 2 internal spans.
const SPANS_PER_TRACE: usize = 21;

/// The number of server spans in a trace.
const SERVERS: usize = 10;

/// One of this many label sets of a service is for failed spans.
const FAILURES: u32 = 16;

/// A generator for the traces of the reference profile.
#[derive(Debug)]
pub(crate) struct ReferenceProfile {
    services: Vec<Service>,
    resources: Vec<Resource>,
    label_sets: u32,
    traces: u32,
}

/// The label sets of a service by span kind.
#[derive(Debug, Default)]
struct Service {
    server: Cycle,
    client: Cycle,
    internal: Cycle,
}

/// Label sets that are used one after the other, in a cycle.
#[derive(Debug, Default)]
struct Cycle {
    label_sets: Vec<LabelSet>,
    next: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct LabelSet {
    number: u32,
    ordinal: u32,
    failed: bool,
}

impl ReferenceProfile {
    /// Creates a profile with about `series` series, at least 19 for each of 6 label sets.
    pub(crate) fn new(series: u64) -> Self {
        let label_sets = (series / SERIES_PER_LABEL_SET).clamp(6, u64::from(u32::MAX / 2)) as u32;
        let services_count = (label_sets / 3).clamp(2, SERVICES);
        let mut services: Vec<Service> = Vec::new();
        services.resize_with(services_count as usize, Service::default);
        for number in 0..label_sets {
            let place = number / services_count;
            let kind = KINDS[place as usize % SPANS_PER_TRACE];
            let failed = place % FAILURES == FAILURES - 1;
            let service = &mut services[(number % services_count) as usize];
            service.cycle(kind).add(number, failed);
        }
        Self {
            services,
            resources: (0..services_count as usize).map(resource).collect(),
            label_sets,
            traces: 0,
        }
    }

    /// Returns the resources, one for each service.
    pub(crate) fn resources(&self) -> &[Resource] {
        &self.resources
    }

    /// Returns the progress of replacing label sets after some time.
    pub(crate) fn churn(&self, percent_per_minute: f64, elapsed: Duration) -> Churn {
        Churn {
            rounds: elapsed.as_secs_f64() / 60.0 * percent_per_minute / 100.0,
            label_sets: self.label_sets,
        }
    }

    /// Returns the number of traces that contain every label set at least once.
    pub(crate) fn traces_to_see_all(&self) -> usize {
        let rounds = self.services.iter().map(|service| {
            let (server, client) = (&service.server.label_sets, &service.client.label_sets);
            let internal = service.internal.label_sets.len().div_ceil(2);
            server
                .len()
                .div_ceil(10)
                .max(client.len().div_ceil(9))
                .max(internal)
        });
        rounds.max().unwrap_or(1) * self.services.len()
    }

    /// Generates the next trace: a tree of ten servers that call each other.
    pub(crate) fn trace(&mut self, random: &mut StdRng) -> Trace {
        let services = u32::try_from(self.services.len()).unwrap_or(1);
        // The step and the number of services have no common divisor. So each service is the root
        // once per round, and the traces of one request are spread over all of them.
        let step = if services.is_multiple_of(7) { 11 } else { 7 };
        let round = self.traces / services;
        let root = self.traces % services * step % services;
        self.traces += 1;
        let callees = CALLEES.min(services - 1).max(1);
        let mut service_of = [root; SERVERS];
        for server in 1..SERVERS {
            let hop = 1 + (server as u32 + round) % callees;
            service_of[server] = (service_of[caller(server)] + hop) % services;
        }

        let mut trace = Trace::with_capacity(SPANS_PER_TRACE);
        let mut span_of = [0; SERVERS];
        for (server, time) in timings(random).into_iter().enumerate() {
            let service = service_of[server];
            let mut parent = None;
            if server > 0 {
                let (client, above) = (service_of[caller(server)], span_of[caller(server)]);
                parent = Some(trace.len());
                trace.push(self.span(client, Kind::Client, Some(above), time.outer(), service));
            }
            span_of[server] = trace.len();
            trace.push(self.span(service, Kind::Server, parent, time, service));
            if server < 2 {
                let parent = Some(span_of[server]);
                trace.push(self.span(service, Kind::Internal, parent, time.inner(), service));
            }
        }
        trace
    }

    fn span(
        &mut self,
        service: u32,
        kind: Kind,
        parent: Option<usize>,
        time: Time,
        peer: u32,
    ) -> Span {
        let label_set = self.services[service as usize].cycle(kind).next();
        let LabelSet {
            number,
            ordinal,
            failed,
        } = label_set;
        Span {
            resource: service as usize,
            parent,
            scope: if kind == Kind::Internal {
                scope::OWN
            } else {
                scope::HTTP
            },
            name: name(kind, ordinal),
            churn: Some(number),
            kind,
            failure: failed.then_some("upstream request timeout"),
            start: time.start,
            end: time.end,
            overrun: None,
            callee: None,
            exception: None,
            attributes: attributes(kind, ordinal, peer, failed),
        }
    }
}

impl Service {
    fn cycle(&mut self, kind: Kind) -> &mut Cycle {
        match kind {
            Kind::Client | Kind::Producer => &mut self.client,
            Kind::Internal => &mut self.internal,
            Kind::Server | Kind::Consumer => &mut self.server,
        }
    }
}

impl Cycle {
    /// Adds a label set. One for failed spans has the span name of the previous label set.
    fn add(&mut self, number: u32, failed: bool) {
        let before = self.label_sets.last().filter(|_| failed);
        let before = before.filter(|last| !last.failed).map(|last| last.ordinal);
        let ordinal = before.unwrap_or(number);
        self.label_sets.push(LabelSet {
            number,
            ordinal,
            failed,
        });
    }

    fn next(&mut self) -> LabelSet {
        let at = self.next % self.label_sets.len().max(1);
        self.next = at + 1;
        self.label_sets.get(at).copied().unwrap_or_default()
    }
}

/// Start and end of a span, in nanoseconds since the start of the trace.
#[derive(Clone, Copy, Debug, Default)]
struct Time {
    start: u64,
    end: u64,
}

/// The network latency in each direction, in nanoseconds.
const NETWORK: u64 = 250_000;

impl Time {
    /// Returns the time of the client span: the server's time and the network latency.
    fn outer(self) -> Self {
        Self {
            start: self.start.saturating_sub(NETWORK),
            end: self.end + NETWORK,
        }
    }

    /// Returns the time of an internal span within this one.
    fn inner(self) -> Self {
        let tenth = (self.end - self.start) / 10;
        Self {
            start: self.start + tenth,
            end: self.end - tenth,
        }
    }
}

/// Generates the times of servers in a tree. Each server works, then calls others one after the
/// other.
fn timings(random: &mut StdRng) -> [Time; SERVERS] {
    let own: [u64; SERVERS] = std::array::from_fn(|_| random.random_range(1_000_000..40_000_000));
    let mut lengths = own;
    for server in (1..SERVERS).rev() {
        lengths[caller(server)] += lengths[server] + 2 * NETWORK;
    }
    // The time at which each server can make its next call.
    let mut free = [0; SERVERS];
    std::array::from_fn(|server| {
        let mut start = 0;
        if server > 0 {
            start = free[caller(server)] + NETWORK;
            free[caller(server)] += lengths[server] + 2 * NETWORK;
        }
        free[server] = start + own[server];
        let end = start + lengths[server];
        Time { start, end }
    })
}

/// Returns the server that calls another one. Server 0 is the root.
fn caller(server: usize) -> usize {
    (server - 1) / 2
}

/// Returns the name of a span. It ends with the digits of its generation, `0000`.
fn name(kind: Kind, ordinal: u32) -> String {
    match kind {
        Kind::Server | Kind::Consumer => format!("GET /api/resources/{ordinal}/{{id}}/v0000"),
        Kind::Client | Kind::Producer => format!("POST /internal/calls/{ordinal}/v0000"),
        Kind::Internal => format!("Repository.refresh{ordinal}.v0000"),
    }
}

fn service_name(service: u32) -> String {
    format!("service-{service:02}")
}

fn resource(number: usize) -> Resource {
    let mut resource = semconv::resource(semconv::Instance {
        service: &service_name(number as u32),
        namespace: "reference",
        version: "1.24.3",
        language: "java",
        number: 0,
        node: number % 8,
    });
    resource.attributes.truncate(11);
    resource
}

/// Returns the attributes of a span: 13 for every kind.
fn attributes(kind: Kind, ordinal: u32, peer: u32, failed: bool) -> Attributes {
    let status: i64 = if failed { 504 } else { 200 };
    let peer_name = service_name(peer);
    let address = format!("10.42.{}.{}", peer % 8, peer + 10);
    let thread: i64 = (ordinal % 16).into();
    let mut attributes: Attributes = match kind {
        Kind::Server | Kind::Consumer => vec![
            ("http.request.method", "GET".into()),
            (
                "http.route",
                format!("/api/resources/{ordinal}/{{id}}").into(),
            ),
            ("url.path", format!("/api/resources/{ordinal}/5f2c").into()),
            ("url.scheme", "https".into()),
            ("http.response.status_code", status.into()),
            ("http.response.body.size", 2048_i64.into()),
            ("client.address", address.clone().into()),
            ("user_agent.original", "Java-http-client/21.0.2".into()),
        ],
        Kind::Client | Kind::Producer => vec![
            ("http.request.method", "POST".into()),
            (
                "url.full",
                format!("http://{peer_name}.svc:8080/internal/calls/{ordinal}").into(),
            ),
            ("http.response.status_code", status.into()),
            ("http.request.body.size", 512_i64.into()),
            ("http.response.body.size", 2048_i64.into()),
            ("peer.service", peer_name.clone().into()),
            ("network.transport", "tcp".into()),
            ("http.request.resend_count", 1_i64.into()),
        ],
        Kind::Internal => vec![
            (
                "code.function.name",
                format!("Repository.refresh{ordinal}").into(),
            ),
            (
                "code.file.path",
                "src/main/java/reference/Repository.java".into(),
            ),
            ("code.line.number", 214_i64.into()),
            ("cache.hit_ratio_percent", 87_i64.into()),
            ("cache.name", "resources-by-id".into()),
            ("app.items.total", 32_i64.into()),
            ("app.plan", "enterprise".into()),
            ("app.region", "eu-west-1".into()),
        ],
    };
    let host = format!("{peer_name}.reference.svc");
    let thread_name = format!("http-nio-8080-exec-{thread:02}");
    attributes.extend([
        ("server.address", host.into()),
        ("server.port", 8080_i64.into()),
        ("network.peer.address", address.into()),
        ("thread.id", thread.into()),
        ("thread.name", thread_name.into()),
    ]);
    attributes
}

#[cfg(test)]
mod tests;
