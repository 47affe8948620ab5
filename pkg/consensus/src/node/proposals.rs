//! Routes proposals to the leader, as hedged requests.
//!
//! A timeout cannot tell a slow leader from a dead or unreachable one. So a proposer keeps waiting for the leader, and
//! meanwhile asks one voter after the other to relay the proposal.

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::{Select2, WatchReceiver as _};
use openraft::type_config::TypeConfigExt as _;
use prost::Message as _;

use super::{Node, Replica, random};
use crate::config::{CALL_TIMEOUT, MAX_PROPOSAL_BYTES, TICK};
use crate::error::ProposeError;
use crate::host::{Host, LogIdentity};
use crate::network;
use crate::raft_types::{EncodedProposal, Types};
use crate::table::{Answer, Command, Proposal};
use crate::wire::{Call, Request, Response};

/// A generator's place among the proposals that the leader is committing.
struct Admission<'a, H: Host> {
    node: &'a Node<H>,
    proposer: String,
}

impl<H: Host> Node<H> {
    /// Commits commands to a log, and returns an answer for each once most voters have flushed them.
    ///
    /// The leader takes one proposal of a node at a time, so batch all tenants that are due. It is cancel-safe, but the
    /// commands may still take effect.
    pub async fn propose(
        &self,
        log: LogIdentity,
        commands: Vec<Command>,
    ) -> Result<Vec<Answer>, ProposeError> {
        let proposal = Proposal {
            id: random::<H>(),
            proposer: self.config.name.clone(),
            commands,
        };
        let encoded = Bytes::from(proposal.encode_to_vec());
        if encoded.len() > MAX_PROPOSAL_BYTES {
            return Err(ProposeError::TooLarge);
        }
        let deadline = Types::<H>::now() + CALL_TIMEOUT;
        let (mut attempts, mut known, mut idle) =
            (FuturesUnordered::new(), Vec::new(), VecDeque::new());
        while Types::<H>::now() < deadline {
            if self.log() != Some(log) {
                return Err(ProposeError::OtherLog);
            }
            let untried = self.routes(log).find(|name| !known.contains(name));
            known.extend(untried.clone());
            attempts.extend(
                untried
                    .or_else(|| idle.pop_front())
                    .map(|to| self.attempt(log, to, encoded.clone())),
            );
            let mut pause = pin!(Types::<H>::sleep(TICK));
            loop {
                match Types::<H>::select2(attempts.next(), &mut pause).await {
                    Select2::First(Some((_, Some(response))))
                        if response.answers.len() == proposal.commands.len() =>
                    {
                        self.state.lock().leader = Some(response.leader);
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
        if leader == self.config.name {
            return self.commit(replica, proposal).await;
        }
        let relaying = self.send(replica.identity.log, &leader, Call::Relayed(proposal));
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
            leader: self.config.name.clone(),
            ..Response::default()
        })
    }

    /// Returns the nodes that may reach the leader, the most likely first.
    fn routes(&self, log: LogIdentity) -> impl Iterator<Item = String> {
        let members = self.host.members();
        let voters = members
            .iter()
            .filter(|it| it.announcement.is_voter && it.announcement.log == Some(log));
        let mut voters: Vec<_> = voters.collect();
        voters.sort_by_key(|it| (it.standing, !it.announcement.is_leader));
        let names: Vec<_> = voters.iter().map(|it| it.name.clone()).collect();
        self.state.lock().leader.clone().into_iter().chain(names)
    }

    async fn attempt(
        &self,
        log: LogIdentity,
        to: String,
        proposal: Bytes,
    ) -> (String, Option<Response>) {
        let response = match self.replica().filter(|it| it.identity.log == log) {
            _ if to != self.config.name => self.send(log, &to, Call::Propose(proposal)).await,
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
        let proposal = Some(proposal).filter(|it| it.len() <= MAX_PROPOSAL_BYTES)?;
        let proposer = Proposal::decode(proposal.clone()).ok()?.proposer;
        let stored = replica.store.bytes();
        let committing = &mut self.state.lock().committing;
        if committing.contains_key(&proposer)
            || stored + committing.values().sum::<usize>() > self.config.log_bytes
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
    /// Returns when the replica changes its vote or stops.
    pub(super) async fn next_election(&self) {
        let mut metrics = self.raft.server_metrics();
        let vote = metrics.borrow_watched().vote;
        while metrics.changed().await.is_ok() && metrics.borrow_watched().vote == vote {}
    }
}

impl<H: Host> Drop for Admission<'_, H> {
    fn drop(&mut self) {
        self.node.state.lock().committing.remove(&self.proposer);
    }
}
