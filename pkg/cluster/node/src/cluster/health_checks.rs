//! Health checks of a cluster node: readiness of a generator, the digest of the settings, the stored
//! cluster id and peers, and whether a distributor has generators.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use model::ClockState;
use overrides::{Overrides, OverridesConfig};
use placement::{Member, MemberState, Placement};
use telemetry::{LogThrottle, error_chain};
use tokio::time::sleep;

use super::Cluster;
use crate::readiness::Readiness;
use crate::shutdown_group::ShutdownGroup;

/// The interval at which a generator checks its readiness.
const READINESS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a generator may be not ready before that is logged. Every start takes a moment.
const LOG_DELAY: Duration = Duration::from_secs(3);
/// The interval at which the digest is updated and a new cluster id or peer is stored.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between two warnings that these cannot be stored.
const SAVE_LOG_INTERVAL: Duration = Duration::from_secs(10 * 60);

impl Cluster {
    /// Runs the checks until shutdown.
    pub fn check_health(
        &self,
        config: &OverridesConfig,
        storage: PathBuf,
        overrides: &Overrides,
        readiness: &Readiness,
        background: &ShutdownGroup,
    ) {
        let mut reload_period = config.per_tenant_override_period;
        let user_configurable = &config.user_configurable_overrides;
        if config.uses_store() {
            reload_period = reload_period.max(user_configurable.poll_interval);
        }
        self.publish_settings(
            overrides,
            reload_period
                .saturating_mul(2)
                .saturating_add(UPDATE_INTERVAL),
            background,
        );
        let role = self.ring.identity().role;
        if role.generates() {
            self.save_cluster(storage, background);
            // Set before the task runs. Otherwise the start could find no fault yet, and accept spans.
            readiness.set_fault(self.fault());
        }
        let (cluster, readiness) = (self.clone(), readiness.clone());
        let shutdown = background.shutdown.clone();
        background.tasks.spawn("cluster-health", async move {
            tokio::select! {
                () = cluster.update_readiness(&readiness), if role.generates() => {}
                () = cluster.log_lack_of_generators(), if role.distributes() => {}
                () = shutdown.requested() => {}
            }
        });
    }

    /// Returns the reason why this generator must not accept spans, if there is one.
    fn fault(&self) -> Option<String> {
        match (self.ring.own_clock().1, self.ring.isolation()) {
            (ClockState::Wrong { .. }, _) => Some("its clock is wrong".to_owned()),
            (_, Some(isolation)) => Some(isolation.to_string()),
            (ClockState::Unchecked, None) => {
                Some("neither other nodes nor a destination have confirmed its clock".to_owned())
            }
            (ClockState::Trusted, None) => None,
        }
    }

    async fn update_readiness(&self, readiness: &Readiness) {
        let mut log_at = Some(Instant::now() + LOG_DELAY);
        loop {
            let fault = self.fault();
            if fault != readiness.fault() {
                self.ring.set_suspended(fault.is_some());
                readiness.set_fault(fault.clone());
                log_at = Some(Instant::now() + LOG_DELAY);
            }
            if let Some(reason) = &fault
                && log_at.take_if(|at| *at <= Instant::now()).is_some()
            {
                tracing::error!(reason, "this generator is not ready");
            }
            sleep(READINESS_INTERVAL).await;
        }
    }

    /// Waits until this generator can write samples, so that no rollout completes without them. It
    /// votes and counts spans meanwhile. Cancel-safe.
    pub(super) async fn until_quorum(&self, readiness: &Readiness) {
        let reason = "it has not reached a majority of the voters since its start; start the \
                      others, or run `spanmillctl ring forget` for those that are gone for good";
        readiness.set_unanswered(Some(reason.to_owned()));
        while self.voter.has_quorum() != Some(true) {
            sleep(READINESS_INTERVAL).await;
        }
        readiness.set_unanswered(None);
    }

    /// Logs when the last generator is gone, and when there is one again.
    async fn log_lack_of_generators(&self) {
        let view = self.ring.view();
        let has_any = |placement: &Placement| placement.members().iter().any(Member::owns_tokens);
        view.until(has_any).await;
        loop {
            view.until(|placement| !has_any(placement)).await;
            if self.ring.state().0 == MemberState::Leaving {
                return;
            }
            tracing::error!(
                "no generator is active in the ring, so all spans are rejected; see /ready of the generators"
            );
            view.until(has_any).await;
            tracing::info!("a generator is active in the ring again");
        }
    }

    fn publish_settings(&self, overrides: &Overrides, grace: Duration, background: &ShutdownGroup) {
        let (ring, shutdown) = (self.ring.clone(), background.shutdown.clone());
        let mut digest = overrides.digester();
        background.tasks.spawn_thread("settings-digest", move || {
            loop {
                ring.set_settings_digest(digest(), grace);
                if shutdown.wait_blocking(UPDATE_INTERVAL) {
                    return;
                }
            }
        });
    }

    /// Stores the cluster id and the peers when the id is final, and again if they change. Retries while the disk is full.
    fn save_cluster(&self, storage: PathBuf, background: &ShutdownGroup) {
        let (ring, node, shutdown) = (
            self.ring.clone(),
            self.node.clone(),
            background.shutdown.clone(),
        );
        background.tasks.spawn_thread("cluster-id", move || {
            let failures = LogThrottle::new(SAVE_LOG_INTERVAL);
            let (mut stored_id, mut stored_peers) = (node.cluster_id, node.peers.clone());
            while !shutdown.wait_blocking(UPDATE_INTERVAL) {
                let Some(id) = ring.cluster_id() else { continue };
                let peers = ring.remembered_peers();
                if stored_id == Some(id) && stored_peers == peers {
                    continue;
                }
                let Err(error) = node.save_cluster(&storage, id, &peers) else {
                    if stored_id != Some(id) {
                        tracing::info!(%id, "stored the cluster id");
                    }
                    (stored_id, stored_peers) = (Some(id), peers);
                    continue;
                };
                if failures.admit().is_some() {
                    tracing::warn!(error = %error_chain(&error), "cannot store the cluster id and the addresses of other nodes, will retry");
                }
            }
        });
    }
}
