//! Batches commands into proposals, and routes those to the leader, as hedged requests.
//!
//! A timeout cannot tell a slow leader from a dead or unreachable one. So a proposer keeps waiting for the leader, and
//! meanwhile asks one voter after the other to relay the proposal.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::{Select2, WatchReceiver as _};
use openraft::type_config::TypeConfigExt as _;
use prost::Message as _;

use super::{Node, Replica, random_id};
use crate::config::{APPEND_BYTES, CALL_TIMEOUT, PACE, SLOW_PACE, TICK};
use crate::error::ProposeError;
use crate::gossip::LogIdentity;
use crate::host::Host;
use crate::network;
use crate::raft_types::{EncodedProposal, Types};
use crate::table::{Answer, Command, Operation, Proposal};
use crate::wire::{Call, Request, Response};

/// A generator's place among the proposals that the leader is committing.
struct Admission<'a, H: Host> {
    node: &'a Node<H>,
    proposer: String,
}

impl<H: Host> Node<H> {
    /// Proposes the submitted commands, with one batch in flight. It never returns.
    pub(super) async fn keep_proposing(&self) {
        let shared = &self.shared;
        loop {
            let batch = {
                let mut queue = shared.queue.lock();
                let batch = queue.next_batch();
                if !queue.answers.is_empty() {
                    shared.answered.notify_one();
                }
                batch
            };
            let Some(batch) = batch else {
                shared.submitted.notified().await;
                continue;
            };
            let nodes = shared.discovery.lock().members.len() as u32;
            let pause = Types::<H>::sleep(self.pace((PACE * nodes).min(TICK)));
            let result = match self.log().filter(|it| it.number() == batch.log) {
                Some(log) => self.propose(log, batch.commands).await,
                None => Err(ProposeError::OtherLog),
            };
            shared.queue.lock().finish(result);
            shared.answered.notify_one();
            if batch.is_last {
                pause.await;
            }
        }
    }

    /// Returns the present length of a pause. A proposal of any size costs the leader two calls to each follower, so
    /// generators with enough CPU would otherwise take all of the leader's.
    fn pace(&self, usual: Duration) -> Duration {
        let is_short = self.shared.is_short_of_cpu.load(Ordering::Relaxed)
            || self.is_leader_short_of_cpu.load(Ordering::Relaxed);
        if is_short { SLOW_PACE } else { usual }
    }

    /// Commits commands to a log, and returns an answer for each once most voters have flushed them.
    async fn propose(
        &self,
        log: LogIdentity,
        commands: Vec<Command>,
    ) -> Result<Vec<Answer>, ProposeError> {
        let proposal = Proposal {
            id: random_id::<H>(),
            proposer: self.shared.config.name.clone(),
            commands,
        };
        let encoded = Bytes::from(proposal.encode_to_vec());
        let deadline = Types::<H>::now() + CALL_TIMEOUT;
        let (mut attempts, mut known, mut idle) =
            (FuturesUnordered::new(), Vec::new(), VecDeque::new());
        while Types::<H>::now() < deadline {
            if self.log() != Some(log) {
                return Err(ProposeError::OtherLog);
            }
            let untried = self.next_route(&known);
            known.extend(untried.clone());
            attempts.extend(
                untried
                    .or_else(|| idle.pop_front())
                    .map(|to| self.attempt(log, to, encoded.clone())),
            );
            let mut pause = pin!(Types::<H>::sleep(self.pace(TICK)));
            loop {
                match Types::<H>::select2(attempts.next(), &mut pause).await {
                    Select2::First(Some((_, Some(response))))
                        if response.answers.len() == proposal.commands.len() =>
                    {
                        *self.last_leader.lock() = Some(response.leader);
                        self.is_leader_short_of_cpu
                            .store(response.is_short_of_cpu, Ordering::Relaxed);
                        return Ok(response.answers);
                    }
                    Select2::First(Some((failed, _))) => idle.push_back(failed),
                    Select2::First(None) => break pause.await,
                    Select2::Second(()) => break,
                }
            }
        }
        Err(ProposeError::Unavailable)
    }

    pub(super) async fn commit_or_relay(
        &self,
        replica: &Replica<H>,
        proposal: Bytes,
    ) -> Option<Response> {
        let (_, leader) = replica.leader()?;
        if leader == self.shared.config.name {
            return self.commit(replica, proposal).await;
        }
        let relaying = self.send(replica.network.log, &leader, Call::Relayed(proposal));
        Types::<H>::cancellable_by(relaying, replica.next_election()).await?
    }

    pub(super) async fn commit(&self, replica: &Replica<H>, proposal: Bytes) -> Option<Response> {
        let _admission = self.admit(replica, &proposal)?;
        let writing = Types::<H>::timeout(
            CALL_TIMEOUT,
            replica.raft.client_write(EncodedProposal(proposal)),
        );
        let written = Types::<H>::cancellable_by(writing, replica.next_election())
            .await?
            .ok()?
            .ok()?;
        Some(Response {
            is_accepted: true,
            answers: written.data,
            is_short_of_cpu: self.shared.is_short_of_cpu.load(Ordering::Relaxed),
            leader: self.shared.config.name.clone(),
            ..Response::default()
        })
    }

    /// Returns the untried node that is most likely to reach the leader.
    fn next_route(&self, tried: &[String]) -> Option<String> {
        let (status, last) = (self.status(), self.last_leader.lock().clone());
        // The last leader is newer than gossip, unless this node has been idle. Then its own replica may know better.
        let own = self
            .replica()
            .filter(|it| !it.suspects())
            .and_then(|it| Some(it.leader()?.1));
        let leaders = [&own, &last, &status.leader].into_iter().flatten();
        leaders
            .chain(status.voters().map(|it| &it.name))
            .find(|it| !tried.contains(it))
            .cloned()
    }

    async fn attempt(
        &self,
        log: LogIdentity,
        to: String,
        proposal: Bytes,
    ) -> (String, Option<Response>) {
        let response = match self.replica().filter(|it| it.network.log == log) {
            _ if to != self.shared.config.name => {
                self.send(log, &to, Call::Propose(proposal)).await
            }
            Some(replica) => self.commit_or_relay(&replica, proposal).await,
            None => None,
        };
        (to, response)
    }

    async fn send(&self, log: LogIdentity, to: &str, call: Call) -> Option<Response> {
        let request = Request {
            log,
            call: Some(call),
            ..Request::default()
        };
        let response = network::send(&*self.host, to, request).await;
        response
            .inspect_err(|error| tracing::debug!(%error, to, "a voter has not taken a proposal"))
            .ok()
    }

    /// Rejects a proposal if the log is full, or if its generator has one in flight. Otherwise hedging would multiply
    /// the writes to disks that are already slow.
    fn admit(&self, replica: &Replica<H>, proposal: &Bytes) -> Option<Admission<'_, H>> {
        // An entry that cannot be decoded would stop every replica.
        let proposal = Some(proposal).filter(|it| it.len() <= APPEND_BYTES)?;
        let proposer = Proposal::decode(proposal.clone()).ok()?.proposer;
        let stored = replica.store.bytes();
        let committing = &mut *self.committing.lock();
        if committing.contains_key(&proposer)
            || stored + committing.values().sum::<usize>() > replica.store.limit()
        {
            return None;
        }
        committing.insert(proposer.clone(), proposal.len());
        Some(Admission {
            node: self,
            proposer,
        })
    }
}

impl<H: Host> Replica<H> {
    /// Ages the table after each hour in which this replica has led, so that expiry needs no wall clock. It never returns.
    pub(super) async fn count_hours(&self) {
        let commands = vec![Command::new("", 0, Operation::Age(()))];
        let proposal = EncodedProposal(
            Proposal {
                commands,
                ..Proposal::default()
            }
            .encode_to_vec()
            .into(),
        );
        loop {
            let mut minutes = 0;
            while minutes < 60 {
                Types::<H>::sleep(Duration::from_mins(1)).await;
                minutes += u32::from(self.is_leader());
            }
            // A failure only delays the expiry.
            self.raft.client_write(proposal.clone()).await.ok();
        }
    }

    /// Returns when the replica changes its vote or stops.
    pub(super) async fn next_election(&self) {
        let mut metrics = self.raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        while metrics.changed().await.is_ok() && metrics.borrow_watched().vote == vote {}
    }
}

impl<H: Host> Drop for Admission<'_, H> {
    fn drop(&mut self) {
        self.node.committing.lock().remove(&self.proposer);
    }
}
