//! Connects the agreement on homes to the ring, the clock and the network, and hands tenants over at a stop.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use generator::{AnswerError, Call, Homes, TICK, TenantThreads, Unsendable};
use node_client::{CallError, Purpose};
use remote_write::RemoteWrite;
use scheduler::MemoryLimit;
use server::{DeclaredRouter, NodeAuthentication};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout, timeout_at};
use tonic::Status;

use super::Cluster;
use super::node_connections::{NodeConnections, failure};
use super::sample_handover::SampleHandover;
use super::thread_pool::ThreadPool;
use super::transfer_route::transfer_route;
use crate::shutdown_group::ShutdownGroup;

/// The path of the gRPC method.
pub const EXCHANGE: &str = "/spanmill.v1.Homes/Exchange";

/// The number of threads that answer calls, and of those that handle the results of calls. When many tenants move,
/// hundreds of calls arrive at once. A large tenant can block some threads for seconds.
const MAX_THREADS: usize = 16;

/// How often a stop checks whether other generators have everything.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How long destinations with delta temporality may delay the saving of states at a stop.
const DELTA_PATIENCE: Duration = Duration::from_secs(5);

/// Makes the calls of a generator about the homes of tenants.
#[derive(Clone, Debug)]
pub struct HomeCalls {
    /// The home protocol of this generator.
    pub homes: Homes,
    cluster: Cluster,
    connections: NodeConnections,
    /// For the calls of large tenants, whose bytes would delay the others.
    bulk_connections: NodeConnections,
    threads: ThreadPool,
    /// These tasks continue after the intake has closed.
    group: ShutdownGroup,
}

impl HomeCalls {
    /// Starts the ticks and the calls. The saved states must have been restored.
    pub fn start(homes: Homes, cluster: Cluster) -> Self {
        let calls = Self {
            homes,
            cluster,
            connections: NodeConnections::new(Purpose::Homes),
            bulk_connections: NodeConnections::new(Purpose::Homes),
            threads: ThreadPool::new("home-results", MAX_THREADS),
            group: ShutdownGroup::default(),
        };
        let ticks = calls.clone();
        calls.group.tasks.spawn_thread("homes", move || {
            let mut threads = TenantThreads::new(&ticks.group.tasks, "home-ticks");
            let pause = || ticks.homes.throttle().stretch(TICK);
            while !ticks.group.shutdown.wait_blocking(pause()) {
                let placement = ticks.cluster.ring.view().placement();
                ticks.homes.tick(&mut threads, placement, Instant::now());
            }
        });
        calls.group.tasks.spawn("home-calls", calls.clone().run());
        calls
            .group
            .spawn_until_shutdown("heartbeats", calls.cluster.clone().send_heartbeats());
        calls
            .group
            .spawn_until_shutdown("roster", calls.cluster.clone().flush_roster());
        calls
    }

    /// Returns the gRPC method as a route for the internal listener. It authenticates nodes itself.
    pub fn routes(
        homes: Homes,
        memory_limit: MemoryLimit,
        authentication: NodeAuthentication,
    ) -> DeclaredRouter {
        let threads = ThreadPool::new("home-answers", MAX_THREADS);
        let admission = homes.clone();
        let reserve = move |bytes| admission.reserve_transfer(bytes, Instant::now());
        let answer = async move |message: Bytes| {
            let answered = threads
                .run(move || homes.answer(message, Instant::now()))
                .await;
            let answered = answered.map_err(|error| Status::internal(error.to_string()))?;
            answered.map_err(|error| match error {
                AnswerError::Malformed(_) => Status::invalid_argument(error.to_string()),
                AnswerError::OtherGenerator => Status::not_found(error.to_string()),
            })
        };
        transfer_route(EXCHANGE, memory_limit, authentication, reserve, answer)
    }

    async fn run(self) {
        let (mut calls, mut failures) = (FuturesUnordered::new(), FuturesUnordered::new());
        // Its own thread, because the calls that hold the others are not polled meanwhile.
        let outbox = ThreadPool::new("home-outbox", 1);
        loop {
            tokio::select! {
                () = self.until_due() => {
                    let homes = self.homes.clone();
                    let (due, unsendable) = outbox.run(move || homes.drain_outbox(Instant::now())).await.unwrap_or_default();
                    calls.extend(due.into_iter().map(|call| self.make(call)));
                    failures.extend(unsendable.into_iter().map(|it| self.give_up(it)));
                }
                Some(()) = calls.next() => {}
                Some(()) = failures.next() => {}
                () = self.group.shutdown.requested() => return,
            }
        }
    }

    /// Waits until a call is due. Cancel-safe.
    async fn until_due(&self) {
        loop {
            let now = Instant::now();
            match self.homes.next_call_at(now) {
                Some(at) if at <= now => return,
                Some(at) => _ = timeout_at(at.into(), self.homes.until_calls()).await,
                None => self.homes.until_calls().await,
            }
        }
    }

    async fn make(&self, call: Call) {
        let pool = if call.is_large {
            &self.bulk_connections
        } else {
            &self.connections
        };
        let connection = pool.get(&self.cluster, &call.to);
        let response = connection
            .transfer(EXCHANGE, &call.message, call.timeout)
            .await;
        if matches!(response, Err(CallError::TimedOut { .. })) {
            pool.discard(&connection);
        }
        let response = response.map_err(|error| failure(&call.to, &error.into()));
        let homes = self.homes.clone();
        let finish = move || homes.finish(call, response, Instant::now());
        // A panic is logged.
        self.threads.run(finish).await.ok();
    }

    async fn give_up(&self, requests: Unsendable) {
        let homes = self.homes.clone();
        let give_up = move || homes.give_up(requests, Instant::now());
        self.threads.run(give_up).await.ok();
    }

    /// Runs an operation on a thread that may block. Returns `None` if it panicked, which is logged.
    async fn blocking<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Homes) -> T + Send + 'static,
    ) -> Option<T> {
        let homes = self.homes.clone();
        spawn_blocking(move || run(&homes)).await.ok()
    }

    /// Waits until other generators have taken all tenants. This node must be leaving, with its internal listener
    /// open. Destinations have `for_delivery` to take its samples first, and the generators `for_moves` after that.
    ///
    /// Cancel-safe.
    pub async fn hand_over(
        &self,
        remote_write: &RemoteWrite,
        for_delivery: Duration,
        for_moves: Duration,
    ) {
        let left = async || {
            self.blocking(|homes| homes.tenants_to_hand_over(Instant::now()))
                .await
                .unwrap_or(0)
        };
        let moved = async {
            while left().await > 0 {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let too_late = async {
            let end = Instant::now() + for_delivery;
            // Collections continue, so a spool that was empty can have samples again.
            while Instant::now() < end
                && remote_write.flush(end.duration_since(Instant::now())).await == 0
            {
                sleep(CHECK_INTERVAL).await;
            }
            // A flush ends early if one destination keeps failing. Tenants with other destinations still need the time.
            sleep(end.saturating_duration_since(Instant::now())).await;
            self.homes.stop_waiting_for_delivery();
            sleep(for_moves).await;
        };
        let samples = SampleHandover::new(&self.homes, &self.cluster, remote_write);
        tokio::select! {
            () = moved => {}
            () = samples.run(for_delivery) => {}
            () = too_late => {
                let tenants = left().await;
                tracing::warn!(tenants, "other generators have not taken all tenants in time; they continue from their copies");
            }
        }
    }

    /// Rejects new pushes, and waits for those in progress.
    pub async fn reject_pushes(&self) {
        self.blocking(Homes::reject_pushes).await;
    }

    /// Collects the remaining tenants a last time, sends the last increments, and ends all calls. Waits for at most
    /// `patience` after the collections.
    pub async fn stop(&self, is_permanent: bool, patience: Duration) {
        let series = self
            .blocking(move |homes| homes.stop(is_permanent, Instant::now()))
            .await;
        if let Some(series @ 1..) = series {
            tracing::info!(
                series,
                "no generator continues these series, so they have ended"
            );
        }
        let started = Instant::now();
        let settled = async {
            while self
                .blocking(|homes| homes.is_settled(Instant::now()))
                .await
                == Some(false)
            {
                sleep(CHECK_INTERVAL).await;
            }
        };
        // The rest is saved, or counted as lost.
        if timeout(patience, settled).await.is_err() {
            tracing::warn!(
                "the last calls between generators did not end in time, so last samples may be missing; raise shutdown_deadline"
            );
        }
        // A saved state has only the baselines of destinations that have all samples.
        let delivered = async {
            while self.blocking(Homes::has_pending_deltas).await == Some(true) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let left = patience.saturating_sub(started.elapsed());
        let _ = timeout(left.min(DELTA_PATIENCE), delivered).await;
        self.group.shutdown.trigger();
        self.group.tasks.join(patience).await;
    }
}
