//! Compares the wall clock with the monotonic clock, the other nodes and a destination, and sets the
//! reference time of the [`Clock`]. The generator holds its samples while the two differ.
//!
//! docs/internals/node-health.md has the rules.

use std::time::{Duration, Instant};

use model::{Clock, ClockState};
use overrides::{Author, EndpointConfig, Overrides};
use prometheus_client::metrics::gauge::Gauge;
use remote_write::RemoteWrite;
use ring::Ring;
use telemetry::MetricsRegistry;
use tokio::time::{sleep, timeout};

use crate::ShutdownGroup;

/// The interval of checks while the clock is trusted. Jumps take effect without a check.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of checks while the clock is wrong or unchecked.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The minimum interval between two probes: requests for the time of a destination.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of destinations that are probed.
const MAX_PROBED_DESTINATIONS: usize = 3;
/// How long samples are held after a jump that no other clock confirms or contradicts. Most jumps
/// are corrections, or happen when a suspended machine resumes.
const JUMP_HOLD: Duration = Duration::from_secs(5 * 60);
/// The accepted difference from a destination if there is no third clock, in milliseconds. It is
/// large, because the destination's clock may be the wrong one.
const DESTINATION_TOLERANCE_MS: u64 = 10 * 60_000;
/// The error of a destination's time, in milliseconds: `Date` has whole seconds, and the response
/// takes time.
const PROBE_ERROR_MS: u64 = 5_000;

/// Metrics of the clock.
#[derive(Clone, Debug, Default)]
pub struct ClockMetrics {
    error_seconds: Gauge,
}

/// The task that checks the clock.
#[derive(Debug)]
pub struct ClockMonitor {
    /// The clock that is checked.
    pub clock: Clock,
    /// The other nodes; `None` outside a cluster.
    pub ring: Option<Ring>,
    /// The client that asks destinations for their time; `None` without a generator.
    pub remote_write: Option<RemoteWrite>,
    /// The settings that name the destinations.
    pub overrides: Overrides,
    /// The metrics.
    pub metrics: ClockMetrics,
}

/// The results of earlier checks.
#[derive(Debug, Default)]
struct History {
    /// When the last probe ended, and the destination's time in milliseconds since the Unix epoch.
    probe: Option<(Instant, Option<i64>)>,
    wrong_since: Option<Instant>,
    /// Whether another clock has contradicted this one.
    is_contradicted: bool,
    /// While the reference time is that of a destination: by how many milliseconds the destination's
    /// clock may be wrong itself.
    destination_error_ms: u64,
}

/// The result of a vote among this node and its peers. Times are milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Vote {
    NoPeers,
    /// Most nodes have this time.
    Majority(i64),
    /// No time has a majority. The value is the median of the peers that disagree with this node.
    Tie(i64),
}

impl ClockMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        Self {
            error_seconds: registry.add(
                "clock_error_seconds",
                "Seconds by which a wrong clock is ahead, negative if behind; unless it is 0, the node holds its samples",
            ),
        }
    }
}

impl ClockMonitor {
    /// Checks the clock until shutdown. In a cluster, it is not trusted before the first check.
    pub fn start(self, background: &ShutdownGroup) {
        match self.ring {
            Some(_) => self.clock.require_check(),
            None => self.clock.set_reference(self.clock.unix_millis()),
        }
        background.spawn_until_shutdown("clock-monitor", self.run());
    }

    async fn run(self) {
        let mut history = History::default();
        loop {
            let is_trusted = self.clock.state() == ClockState::Trusted;
            sleep(if is_trusted {
                CHECK_INTERVAL
            } else {
                RECHECK_INTERVAL
            })
            .await;
            if !self.check(&mut history) {
                let time_ms = self.probe().await;
                history.probe = Some((Instant::now(), time_ms));
                self.check(&mut history);
            }
            self.report(&mut history);
        }
    }

    /// Updates the reference time. Returns `false` if that needs the current time of a destination.
    fn check(&self, history: &mut History) -> bool {
        let (own_ms, state) = self.clock.checked_millis();
        let peers = self.ring.iter().flat_map(Ring::peer_clocks);
        let vote = vote(own_ms, peers.map(|(_, time_ms)| time_ms).collect());
        let (probe, is_contradicted) = (history.probe, history.is_contradicted);
        let has_hold_expired = history
            .wrong_since
            .is_some_and(|since| since.elapsed() > JUMP_HOLD);
        let mut decide = |right_ms| {
            history.is_contradicted = right_ms != own_ms;
            self.clock.set_reference(right_ms);
            true
        };
        let is_isolated = self.ring.as_ref().and_then(Ring::isolation).is_some();
        let other_ms = match (vote, state) {
            (Vote::Majority(right_ms), _) => return decide(right_ms),
            (Vote::NoPeers, ClockState::Trusted) => return decide(own_ms),
            (Vote::NoPeers, ClockState::Unchecked) if is_isolated => return true,
            (Vote::NoPeers, ClockState::Unchecked) => None,
            (Vote::NoPeers, ClockState::Wrong { ahead_ms }) => {
                Some(own_ms.saturating_sub(ahead_ms))
            }
            (Vote::Tie(other_ms), _) => Some(other_ms),
        };
        let Some((at, destination_ms)) = probe.filter(|(at, _)| at.elapsed() < PROBE_INTERVAL)
        else {
            return false;
        };
        if let Some(destination_ms) = destination_ms {
            let destination_ms = destination_ms.saturating_add(at.elapsed().as_millis() as i64);
            // Of two candidates, the time that is closer to the destination's is right.
            let tolerance_ms = other_ms.map_or(DESTINATION_TOLERANCE_MS, |other_ms| {
                other_ms.abs_diff(destination_ms)
            });
            // After the first check, the reference time is the destination's, so the tolerance would be
            // 0. That of the first check is kept: the destination's clock can be a minute off itself,
            // and then a repaired clock would stay wrong.
            if !is_contradicted {
                history.destination_error_ms = tolerance_ms
                    .saturating_add(PROBE_ERROR_MS)
                    .min(DESTINATION_TOLERANCE_MS);
            }
            let tolerance_ms = match (vote, is_contradicted) {
                (Vote::NoPeers, true) => tolerance_ms.max(history.destination_error_ms),
                _ => tolerance_ms,
            };
            return match own_ms.abs_diff(destination_ms) > tolerance_ms {
                true => decide(destination_ms),
                false => decide(own_ms),
            };
        }
        let may_trust =
            || state == ClockState::Unchecked || has_hold_expired || self.destinations().is_empty();
        if vote == Vote::NoPeers && !is_contradicted && may_trust() {
            decide(own_ms);
        }
        true
    }

    /// Returns the time of the first destination that responds with a `Date` header.
    async fn probe(&self) -> Option<i64> {
        let remote_write = self.remote_write.as_ref()?;
        for endpoint in self.destinations() {
            let time_ms = Box::pin(remote_write.destination_time_ms(&endpoint));
            if let Ok(Some(time_ms)) = timeout(PROBE_TIMEOUT, time_ms).await {
                return Some(time_ms);
            }
        }
        None
    }

    /// Returns the default destinations, or else those of any tenant. Destinations that a tenant has
    /// chosen itself are left out, because they could stop the samples of all tenants.
    fn destinations(&self) -> Vec<EndpointConfig> {
        let mut found = self.overrides.defaults().remote_write.to_vec();
        if found.is_empty() {
            self.overrides.any(|config| {
                let all = config.remote_write.iter();
                found.extend(
                    all.filter(|endpoint| !matches!(endpoint.author, Author::Tenant(_)))
                        .cloned(),
                );
                found.len() >= MAX_PROBED_DESTINATIONS
            });
        }
        found.truncate(MAX_PROBED_DESTINATIONS);
        found
    }

    /// Updates the metric, and logs changes of the state.
    fn report(&self, history: &mut History) {
        let ClockState::Wrong { ahead_ms } = self.clock.state() else {
            if history.wrong_since.take().is_some() {
                tracing::info!("the clock of this node is right again");
            }
            self.metrics.error_seconds.set(0);
            return;
        };
        let ahead_seconds = ahead_ms / 1_000;
        if history.wrong_since.is_none() {
            history.wrong_since = Some(Instant::now());
            tracing::error!(
                ahead_seconds,
                confirmed = history.is_contradicted,
                "the clock of this node is wrong, so it holds its samples; check NTP"
            );
        }
        self.metrics.error_seconds.set(ahead_seconds);
    }
}

/// Compares the time of this node with those of its peers.
fn vote(own_ms: i64, mut peers_ms: Vec<i64>) -> Vote {
    if peers_ms.is_empty() {
        return Vote::NoPeers;
    }
    let nodes = peers_ms.len() + 1;
    peers_ms.retain(|peer_ms| peer_ms.abs_diff(own_ms) > Clock::MAX_OFFSET_MS);
    peers_ms.sort_unstable();
    match peers_ms.get(peers_ms.len() / 2) {
        Some(median_ms) if 2 * peers_ms.len() >= nodes => {
            let near = peers_ms
                .iter()
                .filter(|peer_ms| peer_ms.abs_diff(*median_ms) <= Clock::MAX_OFFSET_MS);
            match 2 * near.count() > nodes {
                true => Vote::Majority(*median_ms),
                false => Vote::Tie(*median_ms),
            }
        }
        _ => Vote::Majority(own_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_nodes_decide_the_time() {
        for (case, peers_ms, want) in [
            ("alone", vec![], Vote::NoPeers),
            ("within the tolerance", vec![30_000], Vote::Majority(0)),
            ("one against one", vec![30_001], Vote::Tie(30_001)),
            ("one wrong peer", vec![5, 90_000], Vote::Majority(0)),
            ("outvoted", vec![-90_000, -90_005], Vote::Majority(-90_000)),
            ("three times", vec![-90_000, 90_000], Vote::Tie(90_000)),
        ] {
            assert_eq!(vote(0, peers_ms), want, "{case}");
        }
    }
}
