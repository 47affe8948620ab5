//! Generates one random trace by following the calls of a topology.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use telemetry::Expected as _;

use super::{
    Api, Callee, Database, Operation, Outage, Protocol, Queue, Topology, Work, log_normal,
};
use crate::semconv::{self, Host, Outcome, scope};
use crate::trace::{Attributes, Kind, Span, Trace};

/// The median round-trip time of the network.
const NETWORK: Duration = Duration::from_micros(600);

/// The median duration of sending a message to a queue.
const PUBLISH: Duration = Duration::from_millis(2);

/// The median duration of a request for an unknown URL.
const NOT_FOUND: Duration = Duration::from_millis(1);

/// A trace under construction. Times are in nanoseconds since its start.
struct TraceGenerator<'a> {
    topology: &'a Topology,
    random: &'a mut StdRng,
    customer: Option<&'a str>,
    spans: Trace,
}

/// Where and when a span starts.
#[derive(Clone, Copy)]
struct Start {
    resource: usize,
    parent: Option<usize>,
    at: u64,
}

/// The end time and outcome of a call.
#[derive(Clone, Copy)]
struct CallResult {
    at: u64,
    failed: bool,
}

/// Generates the trace of a request from outside to an operation.
pub(super) fn generate(topology: &Topology, operation: usize, random: &mut StdRng) -> Trace {
    let mut generator = TraceGenerator {
        topology,
        customer: topology.customers.choose(random).map(String::as_str),
        random,
        spans: Trace::new(),
    };
    generator.run(operation, None, 0);
    generator.spans
}

/// Generates the trace of a request for an unknown URL. Without a route, libraries such as Flask's put
/// the path into the span's name.
pub(super) fn scan(topology: &Topology, service: usize, random: &mut StdRng) -> Trace {
    let service = &topology.services[service];
    let path = format!("/{:08x}.php", random.random::<u32>());
    let start = Start {
        resource: random.random_range(service.instances.clone()),
        parent: None,
        at: 0,
    };
    let end = log_normal(NOT_FOUND, 0.4, random);
    let mut generator = TraceGenerator {
        topology,
        customer: None,
        random,
        spans: Trace::new(),
    };
    let span = generator.begin(start, Kind::Server, scope::HTTP, format!("GET {path}"));
    generator.end(
        span,
        end,
        None,
        semconv::http_not_found(&path, &service.name),
    );
    generator.spans
}

impl<'a> TraceGenerator<'a> {
    /// Adds a span that has not ended yet, and returns its index.
    fn begin(&mut self, start: Start, kind: Kind, scope: &'static str, name: String) -> usize {
        self.spans.push(Span {
            resource: start.resource,
            parent: start.parent,
            scope,
            name,
            churn: None,
            kind,
            failure: None,
            start: start.at,
            end: start.at,
            overrun: None,
            callee: None,
            exception: None,
            attributes: Attributes::new(),
        });
        self.spans.len() - 1
    }

    /// Ends a span at a time. `failure` is the message of its status if it failed.
    fn end(
        &mut self,
        span: usize,
        at: u64,
        failure: Option<&'static str>,
        attributes: Attributes,
    ) -> CallResult {
        let span = &mut self.spans[span];
        (span.end, span.failure, span.attributes) = (at, failure, attributes);
        let failed = failure.is_some();
        CallResult { at, failed }
    }

    /// Simulates an operation on a random instance of its service.
    fn run(&mut self, operation: usize, parent: Option<usize>, at: u64) -> CallResult {
        let service = self.topology.operations[operation].service;
        let instances = &self.topology.services[service].instances;
        let resource = self.random.random_range(instances.clone());
        self.run_on(
            operation,
            Start {
                resource,
                parent,
                at,
            },
        )
    }

    /// Simulates half of an operation's own work, its calls one after the other, and the other half.
    fn run_on(&mut self, index: usize, start: Start) -> CallResult {
        let operation = &self.topology.operations[index];
        let fault = self.topology.fault.as_ref();
        let faulty = fault.and_then(|fault| fault.work(index, start.resource, self.customer));
        let work = faulty.unwrap_or(operation.work);
        let protocol = &operation.protocol;
        let name = match protocol {
            Protocol::Consumes { queue } => {
                format!("process {}", self.topology.queues[*queue].name)
            }
            _ => protocol.title(),
        };
        let span = self.begin(start, protocol.kind(), protocol.scope(), name);
        let own = work.sample(self.random) / 2;
        let mut next = Start {
            resource: start.resource,
            parent: Some(span),
            at: start.at + own,
        };
        let mut failure = work.fails(self.random).then_some("internal error");
        if failure.is_some() && faulty.is_some() {
            self.spans[span].exception = fault.and_then(|fault| fault.exception.clone());
        }
        for call in &operation.calls {
            if failure.is_none() && self.random.random::<f64>() < call.probability {
                let ended = self.call(&call.to, next);
                next.at = ended.at;
                failure = ended.failed.then_some("a call failed");
            }
        }
        let mut attributes = self.attributes(operation, failure.is_some());
        attributes.extend(
            self.customer
                .map(|customer| ("customer.id", customer.to_owned().into())),
        );
        self.end(span, next.at + own, failure, attributes)
    }

    fn call(&mut self, to: &Callee, start: Start) -> CallResult {
        let topology = self.topology;
        match to {
            Callee::Operation(callee) => self.call_operation(*callee, start),
            Callee::Query {
                database,
                query,
                statement,
            } => self.query(
                &topology.databases[*database],
                query,
                statement.as_deref(),
                start,
            ),
            Callee::Request { api, method, route } => {
                self.request(&topology.apis[*api], method, route, start)
            }
            Callee::Queue(queue) => self.publish(&topology.queues[*queue], start),
        }
    }

    fn call_operation(&mut self, index: usize, start: Start) -> CallResult {
        let operation = &self.topology.operations[index];
        let protocol = &operation.protocol;
        if let Protocol::Internal { .. } = protocol {
            return self.run_on(index, start);
        }
        let half = log_normal(NETWORK, 0.4, self.random) / 2;
        let client = self.begin(
            start,
            Kind::Client,
            protocol.scope(),
            protocol.client_name(),
        );
        let instances = &self.topology.services[operation.service].instances;
        let server = Start {
            resource: self.random.random_range(instances.clone()),
            parent: Some(client),
            at: start.at + half,
        };
        let (end, outcome) = match operation.work.outage {
            None => {
                let served = self.run_on(index, server);
                (served.at + half, Outcome::of_response(served.failed))
            }
            Some(Outage::Down) => (server.at + half, Outcome::Refused),
            Some(Outage::Hang { timeout, overrun }) => {
                // The server is stuck before its own calls, and never learns that its caller is gone.
                let end = server.at + timeout.as_nanos() as u64;
                let span = self.begin(server, Kind::Server, protocol.scope(), protocol.title());
                self.end(span, end, None, self.attributes(operation, false));
                self.spans[span].overrun = Some(overrun);
                (end, Outcome::TimedOut)
            }
        };
        self.spans[client].callee = Some(server.resource);
        let attributes = self.client_attributes(operation, start, server, outcome);
        self.end(client, end, outcome.failure(), attributes)
    }

    fn query(
        &mut self,
        to: &Database,
        query: &str,
        statement: Option<&str>,
        start: Start,
    ) -> CallResult {
        let span = self.begin(start, Kind::Client, scope::DATABASE, query.to_owned());
        let (duration, outcome) = self.without_spans(&to.work);
        let failure = match outcome {
            Outcome::Error => Some("canceling statement due to statement timeout"),
            _ => outcome.failure(),
        };
        let mut attributes = semconv::database(&to.system, &to.database, &to.name, query, outcome);
        attributes.extend(statement.map(|text| ("db.query.text", text.to_owned().into())));
        self.end(span, start.at + duration, failure, attributes)
    }

    fn request(&mut self, to: &Api, method: &'static str, route: &str, start: Start) -> CallResult {
        let span = self.begin(start, Kind::Client, scope::HTTP, method.to_owned());
        let (duration, outcome) = self.without_spans(&to.work);
        let host = Host::External(&to.name);
        let attributes = semconv::http_client(self.language(start), method, route, host, outcome);
        self.end(span, start.at + duration, outcome.failure(), attributes)
    }

    /// Simulates a call to a system without spans. Returns its duration in nanoseconds and its outcome.
    fn without_spans(&mut self, work: &Work) -> (u64, Outcome) {
        match work.outage {
            None => {
                let outcome = Outcome::of_response(work.fails(self.random));
                (work.sample(self.random), outcome)
            }
            Some(Outage::Down) => (log_normal(NETWORK, 0.4, self.random), Outcome::Refused),
            Some(Outage::Hang { timeout, .. }) => (timeout.as_nanos() as u64, Outcome::TimedOut),
        }
    }

    /// Simulates a message. Each consumer handles it after the producer's span has ended.
    fn publish(&mut self, queue: &Queue, start: Start) -> CallResult {
        let topology = self.topology;
        let name = format!("send {}", queue.name);
        let producer = self.begin(start, Kind::Producer, scope::MESSAGING, name);
        let end = start.at + log_normal(PUBLISH, 0.4, self.random);
        for consumer in &queue.consumers {
            if topology.operations[*consumer].work.outage != Some(Outage::Down) {
                let received = end + log_normal(queue.delay, 0.6, self.random);
                self.run(*consumer, Some(producer), received);
            }
        }
        let attributes =
            semconv::messaging(&queue.system, &queue.name, "send", "producer-1", false);
        self.end(producer, end, None, attributes)
    }

    fn attributes(&self, operation: &Operation, failed: bool) -> Attributes {
        let server = &self.topology.services[operation.service].name;
        match &operation.protocol {
            Protocol::Http { method, route } => semconv::http_server(method, route, server, failed),
            Protocol::Grpc { service, method } => {
                semconv::rpc_server(service, method, server, failed)
            }
            Protocol::Consumes { queue } => {
                let queue = &self.topology.queues[*queue];
                semconv::messaging(&queue.system, &queue.name, "process", server, failed)
            }
            Protocol::Internal { name } => vec![("code.function.name", name.clone().into())],
        }
    }

    fn client_attributes(
        &self,
        operation: &Operation,
        client: Start,
        server: Start,
        outcome: Outcome,
    ) -> Attributes {
        let language = self.language(client);
        let name = self.topology.services[operation.service].name.as_str();
        match &operation.protocol {
            Protocol::Http { method, route } => {
                let host = Host::Service(name);
                let mut attributes = semconv::http_client(language, method, route, host, outcome);
                if self.topology.peer_service {
                    attributes.push(("peer.service", name.to_owned().into()));
                }
                attributes
            }
            Protocol::Grpc { service, method } => semconv::rpc_client(
                language,
                (service, method),
                (name, server.resource),
                outcome,
            ),
            Protocol::Consumes { .. } | Protocol::Internal { .. } => Attributes::new(),
        }
    }

    /// Returns the language of the service in which a span starts.
    fn language(&self, start: Start) -> &'a str {
        let mut services = self.topology.services.iter();
        let service = services.find(|service| service.instances.contains(&start.resource));
        service.expected().map_or("", |service| &service.language)
    }
}

impl Protocol {
    fn kind(&self) -> Kind {
        match self {
            Self::Http { .. } | Self::Grpc { .. } => Kind::Server,
            Self::Consumes { .. } => Kind::Consumer,
            Self::Internal { .. } => Kind::Internal,
        }
    }

    fn scope(&self) -> &'static str {
        match self {
            Self::Http { .. } => scope::HTTP,
            Self::Grpc { .. } => scope::RPC,
            Self::Consumes { .. } => scope::MESSAGING,
            Self::Internal { .. } => scope::OWN,
        }
    }

    /// Returns the name of the client span. For HTTP it is the method only, because clients do not
    /// know the route.
    fn client_name(&self) -> String {
        match self {
            Self::Http { method, .. } => (*method).to_owned(),
            Self::Grpc { service, method } => format!("{service}/{method}"),
            Self::Consumes { .. } | Self::Internal { .. } => String::new(),
        }
    }
}
