//! A discrete-event simulation of a web shop. Its spans pass through a real instance, in virtual time.

use std::collections::BTreeMap;

use api::problems::Verdict;
use generator::Dependencies;
use generator::simulation_access::Instance;
use model::{Clock, Push, TenantId};
use overrides::{Processor, TenantConfig};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::{AnyValue, KeyValue, any_value::Value};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::dependencies;

pub(super) const SECOND: u64 = 1_000_000_000;
pub(super) const NOW: u64 = 1_700_000_000 * SECOND;

pub(super) const DATABASE: &str = "postgresql/products";
pub(super) const CACHE: &str = "redis/carts";
pub(super) const BANK: &str = "api.bank.example";

const SERVER: i32 = 2;
const CLIENT: i32 = 3;
const PRODUCER: i32 = 4;
const CONSUMER: i32 = 5;
const TIMEOUT_SECONDS: f64 = 5.0;
/// The seconds between two exports of a service, as in the SDKs.
const EXPORT_INTERVAL: u64 = 5;

/// The endpoints of `frontend`, with their share of the visits and their calls.
const PAGES: [(&str, f64, &[&str]); 3] = [
    ("GET /product", 0.5, &["catalog"]),
    ("GET /cart", 0.2, &["cart"]),
    ("POST /checkout", 0.3, &["checkout"]),
];

/// Returns the seconds that a node works on a request, and its calls.
fn work(node: &str) -> (f64, &'static [&'static str]) {
    match node {
        "catalog" => (0.008, &[DATABASE; 4]),
        "cart" => (0.004, &[CACHE]),
        "checkout" => (0.02, &["audit", "cart", "tax", "payments", "mailer"]),
        "payments" => (0.015, &[BANK]),
        "mailer" => (0.03, &["templates"]),
        BANK => (0.08, &[]),
        DATABASE | CACHE => (0.002, &[]),
        _ => (0.01, &[]),
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// This share of a node's requests fails.
    Errors(&'static str, f64),
    /// The next request of a node fails.
    OneError(&'static str),
    /// This share of a node's requests takes this many seconds longer.
    Slow(&'static str, f64, f64),
    Down(&'static str),
    /// The calls of a client to a server lose 300 ms in the network.
    Network(&'static str, &'static str),
    /// A service works, but exports no spans.
    Mute(&'static str),
    /// The visits are multiplied by this factor.
    Traffic(f64),
    /// Every 20 s, one of four instances of a service refuses calls for a second, and is then slow for five.
    Deploy(&'static str),
    /// Spans arrive 30 s late.
    TailSampler,
    /// Each visit is followed by one to a URL that never repeats.
    Scanner,
}

pub(super) struct Shop {
    pub(super) tenant: TenantId,
    pub(super) instance: Instance,
    pub(super) dependencies: Dependencies,
    pub(super) faults: Vec<Fault>,
    /// The seconds since the start.
    pub(super) second: u64,
    seed: u64,
    random: StdRng,
    trace_id: [u8; 16],
    /// Spans by the second of their arrival and their service.
    exports: BTreeMap<(u64, &'static str), Vec<Span>>,
}

/// The end of a span in seconds since the start, and whether it failed.
type Outcome = (f64, bool);

impl Shop {
    pub(super) fn new(seed: u64, configure: impl FnOnce(&mut TenantConfig)) -> Self {
        let mut config = TenantConfig {
            processors: [
                Processor::SpanMetrics,
                Processor::ServiceGraphs,
                Processor::Problems,
            ]
            .into(),
            ..TenantConfig::default()
        };
        configure(&mut config);
        let dependencies = dependencies(config, &Clock::manual(NOW));
        let tenant = TenantId::parse("acme").unwrap();
        Self {
            instance: Instance::new(&tenant, &dependencies),
            tenant,
            dependencies,
            faults: Vec::new(),
            second: 0,
            seed,
            random: StdRng::seed_from_u64(seed),
            trace_id: [0; 16],
            exports: BTreeMap::new(),
        }
    }

    /// Returns the last verdict, without renewing it as a view does.
    pub(super) fn verdict(&self) -> Verdict {
        self.instance.last_verdict()
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.visit_for_a_second();
            self.second += 1;
            self.instance.clock().set(NOW + self.second * SECOND);
            let later = self.exports.split_off(&(self.second + 1, ""));
            for ((_, service), spans) in std::mem::replace(&mut self.exports, later) {
                self.instance.push(&self.push_of(service, spans)).unwrap();
            }
            self.instance.expire_waiting_spans();
            let interval = self.instance.config().collection_interval.as_secs();
            if (self.second + 4 * self.seed).is_multiple_of(interval) {
                self.instance.collect();
            }
            // With odd seeds, a page is open.
            if self.seed % 2 == 1 && self.second.is_multiple_of(5) {
                self.instance.activity(None);
            }
        }
    }

    fn push_of(&self, service: &str, spans: Vec<Span>) -> Push {
        let resource_spans = vec![ResourceSpans {
            resource: Some(Resource {
                attributes: key_values(&[("service.name", service)]),
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans,
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }];
        let request = ExportTraceServiceRequest { resource_spans };
        Push {
            tenant: self.tenant.clone(),
            request: request.encode_to_vec().into(),
            skip_metrics: false,
        }
    }

    fn visit_for_a_second(&mut self) {
        let rate = self.faults.iter().fold(8.0, |rate, fault| match fault {
            Fault::Traffic(factor) => rate * factor,
            _ => rate,
        });
        for step in 0..100 {
            let start = self.second as f64 + f64::from(step) / 100.0;
            for (page, share, calls) in PAGES {
                if !self.random.random_bool(rate * share / 100.0) {
                    continue;
                }
                self.trace_id = self.random.random();
                let span = self.span(page, SERVER, &[], &[]);
                self.handle("frontend", span, calls, start);
                if self.faults.contains(&Fault::Scanner) {
                    let url: String = (0..6)
                        .map(|_| self.random.random_range('g'..='z'))
                        .collect();
                    let span = self.span(&url, SERVER, &[], &[]);
                    self.export("frontend", span, start, (start + 0.001, false));
                }
            }
        }
    }

    fn own_work(&mut self, node: &'static str, start: f64) -> Outcome {
        let spread = self.random.random_range(-0.7..0.7_f64).exp();
        let outlier = if self.random.random_bool(0.01) {
            10.0
        } else {
            1.0
        };
        let (mut seconds, mut failed) = (
            work(node).0 * spread * outlier,
            self.random.random_bool(0.001),
        );
        for fault in &self.faults {
            match *fault {
                Fault::Errors(name, share) if name == node => {
                    failed |= self.random.random_bool(share)
                }
                Fault::OneError(name) if name == node => failed = true,
                Fault::Slow(name, share, more)
                    if name == node && self.random.random_bool(share) =>
                {
                    seconds += more * spread
                }
                Fault::Deploy(name)
                    if name == node && self.second % 20 < 6 && self.random.random_bool(0.25) =>
                {
                    seconds *= 5.0
                }
                _ => {}
            }
        }
        self.faults.retain(|fault| *fault != Fault::OneError(node));
        (start + seconds, failed)
    }

    fn handle(
        &mut self,
        service: &'static str,
        span: Span,
        calls: &[&'static str],
        start: f64,
    ) -> Outcome {
        let (mut end, mut failed) = self.own_work(service, start);
        for server in calls {
            if failed {
                break;
            }
            (end, failed) = self.call(service, &span.span_id, server, end);
            if failed && *server == CACHE {
                (end, failed) = self.call(service, &span.span_id, DATABASE, end + 0.1);
            }
        }
        self.export(service, span, start, (end, failed))
    }

    fn call(
        &mut self,
        client: &'static str,
        parent: &[u8],
        server: &'static str,
        start: f64,
    ) -> Outcome {
        let is_restarting =
            self.faults.contains(&Fault::Deploy(server)) && self.second.is_multiple_of(20);
        let is_down = self.faults.contains(&Fault::Down(server))
            || is_restarting && self.random.random_bool(0.25);
        if let "audit" | "mailer" = server {
            let queue = [
                ("messaging.system", "kafka"),
                ("messaging.destination.name", server),
            ];
            let span = self.span("send", PRODUCER, parent, &queue);
            if !is_down {
                let consumer = self.span("process", CONSUMER, &span.span_id, &queue);
                self.handle(server, consumer, work(server).1, start + 0.05);
            }
            return self.export(client, span, start, (start + 0.002, false));
        }
        let target = match server.split_once('/') {
            Some((system, name)) => vec![("db.system", system), ("db.name", name)],
            None => vec![("server.address", server)],
        };
        let span = self.span("call", CLIENT, parent, &target);
        let arrival = start
            + if self.faults.contains(&Fault::Network(client, server)) {
                0.3
            } else {
                0.000_3
            };
        let (end, failed) = if is_down {
            (arrival, true)
        } else if [DATABASE, CACHE, BANK].contains(&server) {
            self.own_work(server, arrival)
        } else {
            let served = self.span("POST /", SERVER, &span.span_id, &[]);
            self.handle(server, served, work(server).1, arrival)
        };
        let deadline = if server == DATABASE {
            end
        } else {
            start + TIMEOUT_SECONDS
        };
        self.export(
            client,
            span,
            start,
            (end.min(deadline), failed || end > deadline),
        )
    }

    fn span(&mut self, name: &str, kind: i32, parent: &[u8], attributes: &[(&str, &str)]) -> Span {
        Span {
            trace_id: self.trace_id.into(),
            span_id: self.random.random::<[u8; 8]>().into(),
            parent_span_id: parent.into(),
            name: name.to_owned(),
            kind,
            // One of 64 traces is sampled. That counts only if the settings say so.
            trace_state: "ot=th:fc".to_owned(),
            attributes: key_values(attributes),
            ..Span::default()
        }
    }

    fn export(
        &mut self,
        service: &'static str,
        mut span: Span,
        start: f64,
        (end, failed): Outcome,
    ) -> Outcome {
        span.start_time_unix_nano = NOW + (start * 1e9) as u64;
        span.end_time_unix_nano = NOW + (end * 1e9) as u64;
        span.status = failed.then(|| Status {
            code: 2,
            ..Status::default()
        });
        let phase = service.len() as u64 * (self.seed + 1);
        let delay = if self.faults.contains(&Fault::TailSampler) {
            30
        } else {
            0
        };
        let arrival = (end as u64 + 1 + phase).next_multiple_of(EXPORT_INTERVAL) - phase + delay;
        if !self.faults.contains(&Fault::Mute(service)) {
            self.exports
                .entry((arrival, service))
                .or_default()
                .push(span);
        }
        (end, failed)
    }
}

fn key_values(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    let key_value = |(key, value): &(&str, &str)| KeyValue {
        key: (*key).to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue((*value).to_owned())),
        }),
        ..KeyValue::default()
    };
    pairs.iter().map(key_value).collect()
}
