//! Runs the load: workers take requests from a common plan, send them, retry them and count the
//! outcomes.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use lifecycle::Backoff;
use model::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::client::{Client, Outcome, Payload};
use crate::ground_truth::GroundTruth;
use crate::incident_schedule::Workloads;
use crate::report::{Counts, Report};
use crate::request_queue::{Outgoing, RequestQueue};
use crate::request_template::{TemplateValues, mix};
use crate::send_schedule::SendSchedule;

/// The options of a run.
#[derive(Clone, Debug)]
pub(crate) struct RunOptions {
    /// Spans per second; `None` means as fast as possible.
    pub(crate) rate: Option<f64>,
    /// The duration of the run; `None` means until [`Run::stop`].
    pub(crate) duration: Option<Duration>,
    /// The number of spans to send; `None` means no limit.
    pub(crate) spans: Option<u64>,
    /// The maximum number of requests in flight per client.
    pub(crate) in_flight: usize,
    /// The timeout of a request.
    pub(crate) timeout: Duration,
    /// How long to retry a request.
    pub(crate) retry_for: Duration,
    /// Whether to retry requests that the server may have accepted.
    pub(crate) retry_unknown: bool,
    /// The seed for all ids.
    pub(crate) seed: u64,
    /// The value of `Authorization`.
    pub(crate) authorization: Option<HeaderValue>,
}

/// A run in progress. Cloning is cheap.
#[derive(Clone, Debug)]
pub(crate) struct Run(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    options: RunOptions,
    clock: Clock,
    started: Instant,
    tenants: Vec<HeaderValue>,
    plan: Mutex<Plan>,
    counts: Mutex<Counts>,
    latency_log: Option<Mutex<BufWriter<File>>>,
    stop: watch::Sender<bool>,
}

/// The state that decides which request is next.
#[derive(Debug)]
struct Plan {
    workloads: Workloads,
    queue: RequestQueue,
    truth: Option<GroundTruth>,
    schedule: SendSchedule,
    batches: u64,
    remaining: Option<u64>,
}

/// A request with its time.
struct Job {
    payload: Payload,
    due: Duration,
    repeat: bool,
}

impl Run {
    /// Creates a run whose time starts now.
    pub(crate) fn new(
        options: RunOptions,
        workloads: Workloads,
        queue: RequestQueue,
        truth: Option<GroundTruth>,
        tenants: Vec<HeaderValue>,
        latency_log: Option<File>,
    ) -> Self {
        Self(Arc::new(Shared {
            options: options.clone(),
            clock: Clock::system(),
            started: Instant::now(),
            tenants,
            plan: Mutex::new(Plan {
                workloads,
                queue,
                truth,
                schedule: SendSchedule::new(options.rate),
                batches: 0,
                remaining: options.spans,
            }),
            counts: Mutex::default(),
            latency_log: latency_log.map(|file| Mutex::new(BufWriter::new(file))),
            stop: watch::Sender::new(false),
        }))
    }

    /// Ends the run early. No new requests are sent. Requests that wait for a retry are sent at
    /// once, for the last time.
    pub(crate) fn stop(&self) {
        self.0.stop.send_replace(true);
    }

    /// Returns a report of the run so far.
    pub(crate) fn report(&self) -> Report {
        self.0.counts.lock().report(self.0.started.elapsed())
    }

    /// Returns the name of the current incident.
    pub(crate) fn incident(&self) -> Option<String> {
        let plan = self.0.plan.lock();
        let name = plan.workloads.incident(self.0.started.elapsed());
        name.map(str::to_owned)
    }

    /// Sends requests with all clients until the end of the run, then waits for responses.
    ///
    /// Not cancel-safe: call [`Run::abandon`] afterwards to correct the counts.
    pub(crate) async fn drive(&self, clients: Vec<Client>) {
        let mut workers = JoinSet::new();
        for client in clients {
            for _ in 0..self.0.options.in_flight.max(1) {
                workers.spawn(self.clone().work(client.clone()));
            }
        }
        while workers.join_next().await.is_some() {}
    }

    /// Counts requests in flight as unknown, flushes the latency log, and returns the final report.
    pub(crate) fn abandon(&self) -> Report {
        if let Some(log) = &self.0.latency_log {
            let _ = log.lock().flush();
        }
        let mut counts = self.0.counts.lock();
        counts.abandoned();
        counts.report(self.0.started.elapsed())
    }

    /// Returns the service graph of the generated spans; `None` if it was not requested, or if the
    /// run was stopped before all of them were sent.
    pub(crate) fn take_truth(&self) -> Option<GroundTruth> {
        let stopped = *self.0.stop.borrow();
        self.0.plan.lock().truth.take().filter(|_| !stopped)
    }

    async fn work(self, client: Client) {
        let mut stop = self.0.stop.subscribe();
        while let Some(mut job) = self.next_job() {
            let due = self.0.started + job.due;
            let since = latency_start(self.0.options.rate, due, Instant::now());
            if due > Instant::now() {
                tokio::select! {
                    () = tokio::time::sleep_until(due) => {}
                    _ = stop.wait_for(|stop| *stop) => return,
                }
            }
            if *stop.borrow() {
                return;
            }
            if job.payload.values.now == 0 {
                job.payload.values.now = self.0.clock.unix_nanos();
            }
            self.deliver(&client, &job.payload, since).await;
            if job.repeat && !*stop.borrow() {
                self.deliver(&client, &job.payload, None).await;
            }
        }
    }

    /// Returns the next request, or `None` at the end of the run.
    fn next_job(&self) -> Option<Job> {
        let shared = &self.0;
        let elapsed = shared.started.elapsed();
        if *shared.stop.borrow() {
            return None;
        }
        let mut plan = shared.plan.lock();
        let outgoing = plan.next(&shared.options, elapsed, &shared.clock)?;
        let due = plan.schedule.reserve(elapsed, outgoing.template.spans());
        let tenant = outgoing.batch % shared.tenants.len().max(1) as u64;
        Some(Job {
            payload: Payload {
                template: outgoing.template,
                values: outgoing.values,
                tenant: shared.tenants.get(tenant as usize).cloned(),
                authorization: shared.options.authorization.clone(),
            },
            due: due.max(outgoing.not_before),
            repeat: outgoing.repeat,
        })
    }

    /// Sends a request, retries it if necessary, and counts its outcome.
    ///
    /// `since` is the start of the first attempt's latency, if that is earlier than now.
    async fn deliver(&self, client: &Client, payload: &Payload, mut since: Option<Instant>) {
        let shared = &self.0;
        let spans = payload.template.spans();
        shared
            .counts
            .lock()
            .started(spans, payload.template.length());
        let first = Instant::now();
        let (mut attempt, mut is_last) = (0, false);
        let outcome = loop {
            let start = since.take().unwrap_or_else(Instant::now);
            let outcome = match timeout(shared.options.timeout, client.send(payload)).await {
                Ok(outcome) => outcome,
                Err(_) => Outcome::Unknown {
                    reason: format!("no response within {:?}", shared.options.timeout),
                },
            };
            self.log(&outcome, start.elapsed());
            let after = match &outcome {
                Outcome::Retry { after, .. } => *after,
                Outcome::Unknown { .. } if shared.options.retry_unknown => None,
                _ => break outcome,
            };
            let delay = after.unwrap_or_else(|| backoff(attempt, payload.values.seed));
            let over = first.elapsed() + delay > shared.options.retry_for;
            if over || is_last {
                break outcome;
            }
            is_last = self.stopped_within(delay).await;
            attempt += 1;
            shared.counts.lock().retried();
        };
        shared.counts.lock().finished(spans, &outcome);
    }

    fn log(&self, outcome: &Outcome, latency: Duration) {
        if matches!(outcome, Outcome::Unknown { .. }) {
            return;
        }
        self.0.counts.lock().responded(latency);
        if let Some(log) = &self.0.latency_log {
            let end = u128::from(self.0.clock.unix_nanos() / 1_000);
            let micros = latency.as_micros();
            let _ = writeln!(log.lock(), "{} {micros}", end.saturating_sub(micros));
        }
    }

    /// Waits for `delay` or the end of the run. Returns whether the run was stopped.
    async fn stopped_within(&self, delay: Duration) -> bool {
        let mut stop = self.0.stop.subscribe();
        tokio::select! {
            () = sleep(delay) => false,
            _ = stop.wait_for(|stop| *stop) => true,
        }
    }
}

impl Plan {
    /// Returns the next request: a late one that is due, else one on time. At the end of the run, the
    /// remaining late ones follow.
    fn next(&mut self, options: &RunOptions, elapsed: Duration, clock: &Clock) -> Option<Outgoing> {
        if let Some(late) = self.queue.due(elapsed) {
            return Some(late);
        }
        if self.queue.is_empty() {
            while !self.queue.is_full() && self.add_batch(options, elapsed, clock) {}
            self.queue.shuffle();
        }
        self.queue.next()
    }

    /// Adds the requests of the next batch to the queue. Returns `false` at the end of the run.
    fn add_batch(&mut self, options: &RunOptions, elapsed: Duration, clock: &Clock) -> bool {
        let due = self.schedule.next(elapsed);
        if options.duration.is_some_and(|end| elapsed.max(due) >= end) || self.remaining == Some(0)
        {
            return false;
        }
        let start = due.max(elapsed);
        let workload = self.workloads.at(start);
        let Some(mut batch) = workload.batch(self.batches) else {
            return false;
        };
        if let Some(remaining) = self.remaining {
            if batch.spans > remaining {
                batch = workload.batch_of(remaining);
            }
            self.remaining = Some(remaining - batch.spans);
        }
        let age = workload.delay();
        let values = TemplateValues {
            seed: mix(options.seed ^ self.batches << 20),
            // The requests of a split trace need the same times. A single request of current spans
            // gets its time when it is sent.
            now: if batch.parts.len() > 1 || !age.is_zero() {
                let when_due = clock.unix_nanos() + (start - elapsed).as_nanos() as u64;
                when_due.saturating_sub(age.as_nanos() as u64)
            } else {
                0
            },
            churn: workload.churn(start),
        };
        let repeated = self.queue.add(self.batches, &batch.parts, values, start);
        if let Some(truth) = &mut self.truth {
            truth.add(&batch.graph, &values, repeated);
        }
        self.batches += 1;
        true
    }
}

/// Returns the time from which a request's latency counts, if it was due before now.
///
/// At a given rate, a request can be delayed because earlier ones still wait for responses. That
/// delay is part of the latency. Otherwise a server that stalls would appear slow for a few requests
/// only (coordinated omission).
fn latency_start(rate: Option<f64>, due: Instant, now: Instant) -> Option<Instant> {
    (rate.is_some() && due < now).then_some(due)
}

/// Returns the delay before a retry: 100 ms, doubled with each attempt up to 5 s, minus a random part
/// of up to one half.
fn backoff(attempt: u32, random: u64) -> Duration {
    let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let full = backoff.delay_after(attempt).as_millis() as u64;
    let cut = mix(random ^ u64::from(attempt)) % (full / 2);
    Duration::from_millis(full - cut)
}

#[cfg(test)]
mod tests;
