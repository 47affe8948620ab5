//! A model of services that call each other, in virtual time. It passes its counts to a detector, and evaluates the
//! shipped alert rule on the verdicts.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use api::problems::Verdict;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use verdict::{Connection, Counts, Detector, Period, Source, Timing};

pub(crate) const MINUTE: u32 = 60;
pub(crate) const HOUR: u32 = 3_600;
pub(crate) const DAY: u32 = 86_400;
/// The collection interval in seconds.
const STEP: u32 = 15;
/// `for` and `keep_firing_for` of the shipped alert, in seconds.
static ALERT: LazyLock<(u32, u32)> = LazyLock::new(|| {
    let rule = include_str!("../../../../operations/prometheus/problems.yaml");
    let seconds = |key| {
        let value = rule.lines().find_map(|line| line.trim().strip_prefix(key));
        let minutes = value.unwrap().strip_suffix('m').unwrap();
        minutes.parse::<u32>().unwrap() * MINUTE
    };
    (seconds("for: "), seconds("keep_firing_for: "))
});
const BUCKETS: usize = 15;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Server,
    Consumer,
    /// A root span without an edge.
    Job,
    /// A loop that makes calls outside of any request.
    Loop,
    Database,
    External,
}

/// An endpoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct Op {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The median of its own time.
    pub(crate) ms: f64,
    /// The standard deviation of the logarithm of that time.
    pub(crate) sigma: f64,
    pub(crate) calls: Vec<usize>,
    /// The requests a second from outside.
    pub(crate) rate: f64,
    /// The seconds between further requests from outside; 0 for none.
    pub(crate) every: u32,
    /// The share of its caller's requests that call it.
    pub(crate) share: f64,
    pub(crate) errors: f64,
    /// The share of answers that are a failure only in the client's span.
    pub(crate) not_found: f64,
    pub(crate) retries: u32,
    pub(crate) is_optional: bool,
    pub(crate) is_down: bool,
    /// Whether its caller knows when it is down, and answers with 503 instead of calling.
    pub(crate) is_health_checked: bool,
    /// Whether all its failures have status 503.
    pub(crate) fails_with_503: bool,
    /// Whether its spans are lost.
    pub(crate) is_mute: bool,
}

#[derive(Clone, Copy, Default)]
struct Histogram {
    counts: [f64; BUCKETS],
    sum: f64,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    requests: f32,
    failed: f32,
    gateway_errors: f32,
    client: Histogram,
    server: Histogram,
}

pub(crate) struct World {
    pub(crate) ops: Vec<Op>,
    /// The seconds between two exports.
    pub(crate) batch_seconds: u32,
    /// The second after which the detector keeps only what an earlier version saves.
    pub(crate) upgrade_at: u32,
    /// Whether all spans arrive too late to be counted.
    pub(crate) is_late: bool,
    /// The spans in a second that are always discarded because of their time.
    pub(crate) mistimed_rate: f32,
    random: SmallRng,
    /// For each endpoint its own spans, and its edges by the caller's endpoint and by whether it answered.
    tallies: Vec<(Tally, Edges)>,
}

type Edges = BTreeMap<(Option<usize>, bool), Tally>;

/// An alert, with its times in seconds.
#[derive(Debug)]
pub(crate) struct Alert {
    pub(crate) service: String,
    pub(crate) since: u32,
    pub(crate) until: u32,
    #[expect(dead_code, reason = "failed tests print it")]
    evidence: String,
}

/// The alert rule, as Prometheus evaluates it.
#[derive(Default)]
pub(crate) struct Alerts {
    pub(crate) fired: Vec<Alert>,
    /// The start of each service's series.
    pending: BTreeMap<String, u32>,
}

impl Histogram {
    fn observe(&mut self, seconds: f64) {
        let bucket = (seconds / 0.002).log2().ceil().max(0.0) as usize;
        self.counts[bucket.min(BUCKETS - 1)] += 1.0;
        self.sum += seconds;
    }

    fn timing(&self) -> Timing {
        let bounds = (0..BUCKETS - 1).map(|bucket| 0.002 * f64::from(1 << bucket));
        Timing::of_histogram(self.sum, bounds.chain([f64::INFINITY]).zip(self.counts))
    }
}

impl Tally {
    fn counts(&self) -> Counts {
        Counts {
            requests: self.requests,
            failed: self.failed,
            client: self.client.timing(),
            server: self.server.timing(),
        }
    }
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            ops: Vec::new(),
            batch_seconds: STEP,
            upgrade_at: 0,
            is_late: false,
            mistimed_rate: 0.0,
            random: SmallRng::seed_from_u64(seed),
            tallies: Vec::new(),
        }
    }

    /// Adds an endpoint that is named like `service name`.
    pub(crate) fn add(&mut self, name: &str, kind: Kind, ms: f64, calls: &[usize]) -> &mut Op {
        let (service, name) = name.split_once(' ').unwrap_or((name, name));
        self.tallies.push(Default::default());
        self.ops.push(Op {
            service: service.to_owned(),
            name: name.to_owned(),
            kind,
            ms,
            sigma: 0.4,
            share: 1.0,
            calls: calls.into(),
            ..Op::default()
        });
        self.ops.last_mut().unwrap()
    }

    /// Plays some seconds. `change` is called before each, and `look` after each verdict.
    pub(crate) fn play(
        &mut self,
        seconds: u32,
        mut change: impl FnMut(&mut Self, u32),
        mut look: impl FnMut(&Verdict, u32),
    ) {
        let mut detector = Detector::default();
        for now in (STEP..=seconds).step_by(STEP as usize) {
            for second in now - STEP..now {
                change(self, second);
                self.visit(second);
            }
            let [since_ms, until_ms] = [now - STEP, now].map(|it| i64::from(it) * 1_000);
            detector.begin(Period { since_ms, until_ms });
            let mut late = self.mistimed_rate * STEP as f32;
            if self.is_late {
                late += self.tallies.iter().map(|it| it.0.requests).sum::<f32>();
                self.tallies.fill(Default::default());
            } else if now.is_multiple_of(self.batch_seconds) {
                (0..self.ops.len()).for_each(|op| self.export(op, &mut detector));
            }
            detector.note_late_spans(late, STEP as f32);
            detector.judge(10.0);
            look(detector.verdict(), now);
            if now == self.upgrade_at {
                let mut saved = Vec::new();
                detector.encode(&mut saved);
                detector = Detector::decode(&mut encoding::Fields::new(&saved)).unwrap();
            }
        }
    }

    fn visit(&mut self, second: u32) {
        for op in 0..self.ops.len() {
            let Op { rate, every, .. } = self.ops[op];
            if every > 0 && second.is_multiple_of(every) {
                self.call(None, op);
            }
            let mut at = 0.0;
            while rate > 0.0 && at < 1.0 {
                at -= self.random.random::<f64>().ln() / rate;
                if at < 1.0 {
                    self.call(None, op);
                }
            }
        }
    }

    /// Returns the seconds that the caller waits, and whether the call has failed.
    fn call(&mut self, caller: Option<usize>, op: usize) -> (f64, bool) {
        let Op {
            kind,
            is_down,
            is_mute,
            not_found,
            ..
        } = self.ops[op];
        let (seconds, failed) = if is_down {
            (0.001, kind != Kind::Consumer)
        } else {
            self.handle(op)
        };
        let is_answered = !is_down && !is_mute && kind != Kind::External;
        let caller = caller.filter(|caller| !self.ops[*caller].is_mute);
        if caller.is_some() || is_answered && matches!(kind, Kind::Server | Kind::Consumer) {
            let is_missing = not_found > 0.0 && self.random.random_bool(not_found);
            let edge = self.tallies[op].1.entry((caller, is_answered)).or_default();
            edge.requests += 1.0;
            edge.failed += f32::from(failed || is_missing);
            if caller.is_some() {
                edge.client.observe(seconds + 0.000_5);
            }
            if is_answered {
                edge.server.observe(seconds);
            }
        }
        match kind {
            Kind::Consumer => (0.001, false),
            _ => (seconds + 0.000_5, failed),
        }
    }

    fn handle(&mut self, op: usize) -> (f64, bool) {
        // The sum of three uniform numbers is nearly normal.
        let normal = 2.0 * self.random.random::<[f64; 3]>().iter().sum::<f64>() - 3.0;
        let mut seconds = self.ops[op].ms / 1e3 * (self.ops[op].sigma * normal).exp();
        let (mut failed, mut is_unserved) = (self.random.random_bool(self.ops[op].errors), false);
        for place in 0..self.ops[op].calls.len() {
            let called = self.ops[op].calls[place];
            if failed || !self.random.random_bool(self.ops[called].share) {
                continue;
            }
            is_unserved = self.ops[called].is_health_checked && self.ops[called].is_down;
            failed = is_unserved
                || (0..=self.ops[called].retries).all(|_| {
                    let (waited, failed) = self.call(Some(op), called);
                    seconds += waited;
                    failed
                }) && !self.ops[called].is_optional;
        }
        let own = &mut self.tallies[op].0;
        own.requests += 1.0;
        own.failed += f32::from(failed);
        own.gateway_errors += f32::from(is_unserved || failed && self.ops[op].fails_with_503);
        own.server.observe(seconds);
        (seconds, failed)
    }

    fn export(&mut self, place: usize, detector: &mut Detector) {
        let ((own, edges), op) = (std::mem::take(&mut self.tallies[place]), &self.ops[place]);
        let service = || Box::from(&*op.service);
        if own.requests > 0.0 && !op.is_mute && !matches!(op.kind, Kind::Database | Kind::External)
        {
            let mut counts = Counts {
                requests: own.requests,
                ..Counts::default()
            };
            let unserved = own.requests * f32::from(matches!(op.kind, Kind::Job | Kind::Loop));
            let spans = counts.with_unserved_spans(unserved);
            detector.add(Source::Spans { service: service() }, spans);
            if op.kind != Kind::Loop {
                counts.failed = own.failed;
                let counts = counts.with_gateway_errors(own.gateway_errors);
                detector.add(Source::Requests { service: service() }, counts);
                let (service, name) = (service(), op.name.as_str().into());
                detector.add(Source::Endpoint { service, name }, own.counts());
            }
        }
        for ((caller, is_answered), edge) in edges {
            let client = caller.map(|caller| self.ops[caller].service.as_str());
            let (client, server, connection) = match (op.kind, client) {
                (Kind::Consumer, None) => ("queue", service(), Connection::Message),
                (Kind::Consumer, Some(client)) if !is_answered => {
                    (client, "queue".into(), Connection::Message)
                }
                (Kind::Consumer, Some(client)) => (client, service(), Connection::Message),
                (Kind::Database, Some(client)) => (client, service(), Connection::Database),
                (Kind::Server, Some(client)) => (client, service(), Connection::Direct),
                (_, client) => (client.unwrap_or("user"), service(), Connection::Virtual),
            };
            let call = Source::Call {
                client: client.into(),
                server,
                connection,
            };
            let counts = match connection {
                Connection::Database => edge.counts().with_refusals(0.0),
                _ => edge.counts(),
            };
            detector.add(call, counts);
        }
    }
}

impl Alerts {
    pub(crate) fn evaluate(&mut self, verdict: &Verdict, now: u32) {
        let is_current =
            |service: &String| verdict.problems.iter().any(|it| it.service == *service);
        self.pending.retain(|service, _| is_current(service));
        for problem in &verdict.problems {
            let since = *self.pending.entry(problem.service.clone()).or_insert(now);
            let mut fired = self.fired.iter_mut();
            match fired.rfind(|it| it.service == problem.service && it.until >= now - STEP) {
                Some(firing) => firing.until = now + ALERT.1,
                None if now - since >= ALERT.0 => self.fired.push(Alert {
                    service: problem.service.clone(),
                    since: now,
                    until: now + ALERT.1,
                    evidence: problem.evidence.clone(),
                }),
                None => {}
            }
        }
    }
}
