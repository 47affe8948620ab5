//! A light, steady load: one client for each tenant, behind a load balancer that checks readiness.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use spanmill_integration::Node;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::polling::test_timeout;
use spanmill_integration::traces::{Traces, post};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The name of half of the spans. Its series rises at each collection.
pub(super) const STEADY_NAME: &str = "steady";
/// The number of spans per request.
pub(super) const REQUEST_SPANS: u64 = 20;
/// The pause after each attempt.
pub(super) const PACE: Duration = Duration::from_millis(100);
/// The other spans take this number of names in turn, so that series also begin and rest during a fault.
const CHANGING_NAMES: u64 = 8;
/// The number of requests after which that name changes.
const REQUESTS_PER_NAME: u64 = 30;

/// The client of one tenant. It stops when it is dropped.
#[derive(Default)]
pub(super) struct Load {
    progress: Arc<Progress>,
    task: JoinSet<()>,
}

#[derive(Default)]
struct Progress {
    accepted_requests: AtomicU64,
    should_stop: AtomicBool,
}

struct Distributor {
    otlp_url: String,
    ready_url: String,
}

impl Load {
    /// Starts to send requests to these distributors in turn.
    pub(super) fn start<'a>(
        &mut self,
        tenant: &'static str,
        nodes: impl Iterator<Item = &'a Node>,
    ) {
        let distributors = nodes.map(|node| Distributor {
            otlp_url: node.otlp_http(),
            ready_url: node.api("/ready"),
        });
        self.progress.should_stop.store(false, Ordering::Relaxed);
        self.task.spawn(send(
            tenant,
            distributors.collect(),
            Arc::clone(&self.progress),
        ));
    }

    /// Waits until the current request is accepted, because it may have been applied, and sends no more.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        self.progress.should_stop.store(true, Ordering::Relaxed);
        let ended = timeout(test_timeout(), self.task.join_next()).await;
        ended
            .context("the last request is not accepted")?
            .transpose()?;
        Ok(())
    }

    /// Returns the number of acknowledged spans.
    pub(super) fn acknowledged(&self) -> u64 {
        self.progress.accepted_requests.load(Ordering::Relaxed) * REQUEST_SPANS
    }
}

async fn send(tenant: &str, distributors: Vec<Distributor>, progress: Arc<Progress>) {
    let mut distributors = distributors.iter().cycle();
    while !progress.should_stop.load(Ordering::Relaxed) {
        let number = progress.accepted_requests.load(Ordering::Relaxed);
        let name = format!("op-{}", number / REQUESTS_PER_NAME % CHANGING_NAMES);
        let (first_trace, half) = (1 + number * REQUEST_SPANS, REQUEST_SPANS / 2);
        let request = Traces::of_service("shop")
            .spans(STEADY_NAME, half, Duration::from_millis(5), first_trace)
            .spans(&name, half, Duration::from_millis(5), first_trace + half)
            .request();
        let mut distributor = distributors.next().unwrap();
        loop {
            let response = post(&distributor.otlp_url, &request, Some(tenant)).await;
            if response.is_ok_and(|response| response.accepted().is_ok()) {
                break;
            }
            // Only the same distributor knows which parts have been applied.
            if text_of(client().get(&distributor.ready_url)).await.is_err() {
                distributor = distributors.next().unwrap();
            }
            sleep(PACE).await;
        }
        progress.accepted_requests.fetch_add(1, Ordering::Relaxed);
        sleep(PACE).await;
    }
}
