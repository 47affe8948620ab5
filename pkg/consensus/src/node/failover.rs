//! Connects the [failure detector](crate::detector) to openraft, whose own election timer is off.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;
use openraft::type_config::TypeConfigExt as _;

use super::Replica;
use crate::config::{HEARTBEAT_INTERVAL, LEASE};
use crate::host::Host;
use crate::raft_types::{NO_REPLICA, Types, Vote};
use crate::wire::{Call, Request};

impl<H: Host> Replica<H> {
    /// Pings the leader as long as that calls, so a removed replica becomes quiet. It never returns.
    pub(super) async fn ping_leader(&self) {
        loop {
            let pause = Types::<H>::sleep(HEARTBEAT_INTERVAL);
            let is_called = self.network.detector.lock().is_called();
            if is_called && let Some((_, name)) = self.leader().filter(|it| it.0 != self.id) {
                let ping = Request {
                    log: self.network.log,
                    call: Some(Call::Ping(())),
                    ..Request::default()
                };
                let pinging = Types::<H>::timeout(LEASE / 2, self.network.send(&name, ping));
                if let Some(Ok(Ok(response))) =
                    Types::<H>::cancellable_by(pinging, self.next_election()).await
                    && response.is_accepted
                {
                    self.network.detector.lock().ping_answered();
                }
            }
            pause.await;
        }
    }

    /// Asks for pre-votes at each tick at which this voter suspects its leader.
    pub(super) async fn campaign_if_due(&self, elapsed: Duration) -> Result<(), Fatal<Types<H>>> {
        self.network.detector.lock().tick(elapsed);
        if self.is_known() && self.gives_up_leader().await? {
            self.raft.trigger().elect(true).await?;
        }
        Ok(())
    }

    /// Returns whether it takes part in pre-votes. In that case, it ends the lease of its leader.
    pub(super) async fn gives_up_leader(&self) -> Result<bool, Fatal<Types<H>>> {
        if !self.suspects() || self.is_leader() || self.store.awaits_election() {
            return Ok(false);
        }
        // A hand-over without a successor only ends the lease. That is safe, because reads go through the log.
        let request = TransferLeaderRequest::new(self.vote(), NO_REPLICA, None);
        Ok(self.raft.handle_transfer_leader(request).await?.is_ok())
    }

    pub(super) fn suspects(&self) -> bool {
        let (vote, mut detector) = (self.vote(), self.network.detector.lock());
        detector.voted(vote);
        detector.suspects()
    }

    /// Returns whether it is a voter or learner. A removed voter can be needed until its removal is committed.
    fn is_known(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics
            .borrow_watched()
            .membership_config
            .get_node(&self.id)
            .is_some()
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }
}
