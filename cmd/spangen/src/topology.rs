//! A model of services that call each other, from which random traces are generated.

#![expect(
    clippy::indexing_slicing,
    reason = "parsing resolves every name to an index that exists"
)]

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::trace::{Resource, Trace};

mod incident;
mod topology_file;
mod trace_generator;

use telemetry::Expected as _;
use topology_file::Queue;

/// The built-in topology, as YAML.
pub(crate) const WEB_SHOP: &str = include_str!("topology/web-shop.yaml");

/// A valid topology, in which names are resolved to indices.
#[derive(Clone, Debug)]
pub(crate) struct Topology {
    services: Vec<Service>,
    databases: Vec<Database>,
    apis: Vec<Api>,
    queues: Vec<Queue>,
    operations: Vec<Operation>,
    /// The operations that are called from outside, each with the sum of all weights up to it.
    entries: Vec<(f64, usize)>,
    resources: Vec<Resource>,
    incidents: Vec<incident::Incident>,
    /// Whether HTTP client spans name the service that they call in `peer.service`.
    peer_service: bool,
    /// The values of `customer.id`. Each trace has one of them.
    customers: Vec<String>,
    fault: Option<incident::Fault>,
    scanner: Option<Scanner>,
    /// The age of all spans when they are sent.
    delay: Duration,
}

/// A client outside that asks for unknown URLs.
#[derive(Clone, Copy, Debug)]
struct Scanner {
    service: usize,
    /// Its percentage of the requests from outside.
    percent: f64,
}

#[derive(Clone, Debug)]
struct Service {
    name: String,
    language: String,
    /// The indices of its resources.
    instances: std::ops::Range<usize>,
}

#[derive(Clone, Debug)]
struct Database {
    name: String,
    system: String,
    database: String,
    work: Work,
}

/// An external API: an HTTPS server without spans.
#[derive(Clone, Debug)]
struct Api {
    /// The host.
    name: String,
    work: Work,
}

#[derive(Clone, Debug)]
struct Operation {
    service: usize,
    protocol: Protocol,
    work: Work,
    calls: Vec<Call>,
}

/// How an operation is called.
#[derive(Clone, Debug, PartialEq)]
enum Protocol {
    Http { method: &'static str, route: String },
    Grpc { service: String, method: String },
    Consumes { queue: usize },
    Internal { name: String },
}

/// The duration and error rate of an operation, without the calls that it makes.
#[derive(Clone, Copy, Debug)]
struct Work {
    median: Duration,
    spread: f64,
    errors: f64,
    outage: Option<Outage>,
}

/// A fault in which callers get no response.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Outage {
    /// Connections are refused.
    Down,
    /// Callers give up after `timeout`, and the server goes on for `overrun`.
    Hang {
        timeout: Duration,
        overrun: Duration,
    },
}

#[derive(Clone, Debug)]
struct Call {
    to: Callee,
    probability: f64,
}

#[derive(Clone, Debug)]
enum Callee {
    Operation(usize),
    Query {
        database: usize,
        query: String,
        statement: Option<String>,
    },
    Request {
        api: usize,
        method: &'static str,
        route: String,
    },
    Queue(usize),
}

impl Topology {
    /// Parses and validates a topology file.
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        topology_file::read(text)
    }

    /// Returns all instances of all services.
    pub(crate) fn resources(&self) -> &[Resource] {
        &self.resources
    }

    /// Returns the age of all spans when they are sent.
    pub(crate) fn delay(&self) -> Duration {
        self.delay
    }

    /// Returns the name of a queue with several consumers, if there is one.
    pub(crate) fn shared_queue(&self) -> Option<&str> {
        let shared = self.queues.iter().find(|queue| queue.consumers.len() > 1);
        shared.map(|queue| queue.name.as_str())
    }

    /// Returns the service and name of an operation, for messages.
    fn title(&self, operation: usize) -> String {
        let operation = &self.operations[operation];
        let service = &self.services[operation.service].name;
        format!("{service} {}", operation.protocol.title())
    }

    /// Generates a trace: one request from outside with all the calls that it causes.
    pub(crate) fn trace(&self, random: &mut StdRng) -> Trace {
        if let Some(scanner) = self.scanner
            && random.random::<f64>() * 100.0 < scanner.percent
        {
            return trace_generator::scan(self, scanner.service, random);
        }
        let total = self.entries.last().expected().map_or(0.0, |(sum, _)| *sum);
        let pick = random.random::<f64>() * total;
        let entry = self.entries.iter().find(|(sum, _)| pick < *sum);
        entry.map_or_else(Trace::new, |(_, operation)| {
            trace_generator::generate(self, *operation, random)
        })
    }
}

impl Protocol {
    /// Returns the name by which calls and incidents refer to the operation.
    fn title(&self) -> String {
        match self {
            Self::Http { method, route } => format!("{method} {route}"),
            Self::Grpc { service, method } => format!("{service}/{method}"),
            Self::Consumes { .. } => "consumer".to_owned(),
            Self::Internal { name } => name.clone(),
        }
    }
}

impl Work {
    /// Returns a random duration in nanoseconds, at most 10 s.
    fn sample(&self, random: &mut StdRng) -> u64 {
        log_normal(self.median, self.spread, random)
    }

    fn fails(&self, random: &mut StdRng) -> bool {
        random.random::<f64>() * 100.0 < self.errors
    }
}

/// Returns a log-normal random duration in nanoseconds. `sigma` is the standard deviation of its
/// logarithm.
fn log_normal(median: Duration, sigma: f64, random: &mut StdRng) -> u64 {
    const LONGEST: f64 = 1e10;
    // Box–Muller transform. Only one of its two values is needed.
    let radius = (-2.0 * (1.0 - random.random::<f64>()).ln()).sqrt();
    let normal = radius * (std::f64::consts::TAU * random.random::<f64>()).cos();
    let nanos = median.as_secs_f64() * 1e9 * (sigma * normal).exp();
    nanos.clamp(1_000.0, LONGEST) as u64
}

#[cfg(test)]
mod tests;
