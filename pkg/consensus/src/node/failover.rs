//! A follower's failure detector for its leader, where that of openraft is not enough.

use std::mem;

use openraft::async_runtime::Instant as _;
use openraft::errors::Fatal;
use openraft::type_config::TypeConfigExt as _;

use super::Replica;
use crate::config::{LEASE, TICK};
use crate::host::Host;
use crate::network;
use crate::raft_types::Types;
use crate::wire::{Call, Request};

/// The result of the pings to the last leader.
///
/// Raft only needs the leader's own calls, so a leader that takes no calls would stay, and get no proposals. A follower
/// therefore ignores a leader that it cannot call.
#[derive(Default)]
pub(super) struct LeaderLink {
    unreachable: Option<u64>,
    /// Whether a call has come since the last ping. A replica that was removed must not ping forever.
    was_called: bool,
}

impl<H: Host> Replica<H> {
    /// Returns whether to answer a call of this leader or candidate.
    pub(super) fn accepts_call(&self, sender: u64) -> bool {
        let mut link = self.link.lock();
        link.was_called = true;
        link.unreachable != Some(sender)
    }

    /// Pings the last leader. It never returns.
    pub(super) async fn ping_leader(&self, host: &H) {
        let mut leader = None;
        loop {
            Types::<H>::sleep(TICK).await;
            if !mem::take(&mut self.link.lock().was_called) {
                continue;
            }
            leader = self
                .leader()
                .or(leader)
                .filter(|(id, _)| *id != self.identity.replica);
            let mut unreachable = None;
            if let Some((id, name)) = &leader {
                let ping = Request {
                    log: self.identity.log,
                    call: Some(Call::Ping(())),
                    ..Request::default()
                };
                let response = Types::<H>::timeout(LEASE, network::send(host, name, ping)).await;
                unreachable = (!matches!(response, Ok(Ok(_)))).then_some(*id);
            }
            self.link.lock().unreachable = unreachable;
        }
    }

    /// Asks for pre-votes when the leader's lease has just ended. openraft's timer would wait for up to another lease.
    pub(super) async fn campaign_if_due(&self) -> Result<(), Fatal<Types<H>>> {
        let metrics = self.metrics();
        let silence = metrics
            .last_leader_contact
            .map(|at| at.into_inner().elapsed());
        let is_following = metrics.state.is_follower() && metrics.vote.committed;
        if is_following && silence.is_some_and(|it| (LEASE..LEASE + 2 * TICK).contains(&it)) {
            self.raft.trigger().elect(true).await?;
        }
        Ok(())
    }
}
