//! Both ends of Raft's calls. Each names its log and its recipient, because openraft checks neither.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::{Instant as _, Select2};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::TypeConfigExt as _;
use openraft::{Raft, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use prost::Message as _;

use crate::config::{CALL_TIMEOUT, SILENCE, TICK};
use crate::detector::Detector;
use crate::gossip::LogIdentity;
use crate::host::Host;
use crate::raft_types::{LogId, Snapshot, Types, Vote};
use crate::store::{Machine, Store};
use crate::wire::{Append, Call, Candidacy, Peer, Request, Response};

pub(crate) struct Network<H: Host> {
    pub(crate) host: Arc<H>,
    pub(crate) store: Arc<Store<H>>,
    pub(crate) log: LogIdentity,
    pub(crate) detector: Mutex<Detector>,
}

pub(crate) struct Connection<H: Host> {
    network: Arc<Network<H>>,
    recipient: u64,
    name: String,
}

type CallResult<H, T> = Result<T, RPCError<Types<H>>>;

impl<H: Host> Network<H> {
    /// Calls another replica, and measures the round trip.
    pub(crate) async fn send(&self, to: &str, request: Request) -> io::Result<Response> {
        let sent = Types::<H>::now();
        let response = send(&*self.host, to, request).await?;
        self.detector.lock().measured(sent.elapsed());
        Ok(response)
    }
}

impl<H: Host> RaftNetworkFactory<Types<H>> for Arc<Network<H>> {
    type Network = Connection<H>;

    async fn new_client(&mut self, recipient: u64, peer: &Peer) -> Connection<H> {
        Connection {
            network: self.clone(),
            recipient,
            name: peer.name.clone(),
        }
    }
}

impl<H: Host> Connection<H> {
    async fn send(
        &self,
        vote: Vote,
        position: Option<LogId>,
        call: Call,
    ) -> Result<Response, Unreachable<Types<H>>> {
        let request = Request {
            log: self.network.log,
            recipient: self.recipient,
            vote: vote.into(),
            position: position.map(Into::into),
            call: Some(call),
        };
        let response = self.network.send(&self.name, request).await;
        response.map_err(|error| Unreachable::new(&error))
    }

    /// Returns when a slow append keeps a nearly full log from shrinking. openraft purges no entries that are in flight, so one
    /// silent follower would fill the leader's log.
    async fn until_outdated(&self, position: Option<LogId>) {
        Types::<H>::sleep(SILENCE).await;
        let store = &self.network.store;
        while store.snapshot_index() <= position.map(|it| it.index)
            || store.bytes() < store.limit() / 4 * 3
        {
            Types::<H>::sleep(TICK).await;
        }
    }

    async fn poll(
        &self,
        request: VoteRequest<Types<H>>,
        call: Call,
    ) -> CallResult<H, VoteResponse<Types<H>>> {
        let response = self.send(request.vote, request.last_log_id, call).await?;
        let vote: Vote = response.vote.ok_or_else(incomplete::<H>)?.into();
        Ok(VoteResponse::new(
            vote,
            response.position.map(Into::into),
            response.is_accepted,
        ))
    }
}

// The timeouts in `RPCOption` are ignored: that of an append is the heartbeat interval, which a slow disk exceeds.
impl<H: Host> RaftNetworkV2<Types<H>> for Connection<H> {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types<H>>,
        _: RPCOption,
    ) -> CallResult<H, AppendResult<Types<H>>> {
        let call = Call::Append(Append {
            entries: request.entries.into_iter().map(Into::into).collect(),
            committed: request.leader_commit.map(Into::into),
        });
        let sending = self.send(request.vote, request.prev_log_id, call);
        let response =
            Types::<H>::cancellable_by(sending, self.until_outdated(request.prev_log_id)).await;
        let response = response
            .ok_or_else(|| Unreachable::from_string("the follower is too far behind"))??;
        let position = response.position.map(Into::into);
        Ok(match (response.is_accepted, response.vote) {
            (true, _) => Ok(position),
            (false, Some(vote)) => Err(AppendError::HigherVote(vote.into())),
            (false, None) => Err(AppendError::Conflict {
                log_id: position.ok_or_else(incomplete::<H>)?,
                hint: None,
            }),
        })
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types<H>>,
        _: RPCOption,
    ) -> CallResult<H, VoteResponse<Types<H>>> {
        self.poll(request, Call::PreVote(())).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types<H>>,
        _: RPCOption,
    ) -> CallResult<H, VoteResponse<Types<H>>> {
        let invited_by = request.leadership_transfer_from.map(Into::into);
        self.poll(request, Call::Vote(Candidacy { invited_by }))
            .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types<H>>, StreamingError<Types<H>>> {
        let sending = self.send(vote, None, Call::Snapshot(snapshot.into()));
        match Types::<H>::select2(cancel, sending).await {
            Select2::First(closed) => Err(closed.into()),
            Select2::Second(response) => Ok(SnapshotResponse {
                vote: response?.vote.ok_or_else(incomplete::<H>)?.into(),
            }),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<H>>,
        _: RPCOption,
    ) -> CallResult<H, TransferLeaderResponse<Types<H>>> {
        let call = Call::Transfer(*request.to_node_id());
        self.send(*request.from_leader(), request.last_log_id().copied(), call)
            .await?;
        Ok(Ok(()))
    }
}

/// Calls another node.
pub(crate) async fn send<H: Host>(host: &H, to: &str, request: Request) -> io::Result<Response> {
    let request = request.encode_to_vec();
    // A snapshot must also arrive at 1 MB/s, or it would be sent again forever.
    let timeout = CALL_TIMEOUT + Duration::from_micros(request.len() as u64);
    let response = Types::<H>::timeout(timeout, host.call(to, request.into())).await;
    Ok(Response::decode(
        response.map_err(|_| io::ErrorKind::TimedOut)??,
    )?)
}

/// Passes a call to openraft. Returns `None` if that has stopped or does not take it.
pub(crate) async fn receive<H: Host>(
    raft: &Raft<Types<H>, Machine<H>>,
    request: Request,
) -> Option<Response> {
    let (vote, position): (Vote, Option<LogId>) =
        (request.vote.into(), request.position.map(Into::into));
    let ballot = |it: VoteResponse<Types<H>>| (it.vote_granted, Some(it.vote), it.last_log_id);
    let (is_accepted, vote, position) = match request.call? {
        Call::Append(append) => {
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: position,
                entries: append.entries.into_iter().map(Into::into).collect(),
                leader_commit: append.committed.map(Into::into),
            };
            match raft.append_entries(request).await.ok()? {
                Ok(matched) => (true, None, matched),
                Err(AppendError::HigherVote(vote)) => (false, Some(vote), None),
                Err(AppendError::Conflict { log_id, .. }) => (false, None, Some(log_id)),
            }
        }
        Call::PreVote(()) => ballot(raft.pre_vote(VoteRequest::new(vote, position)).await.ok()?),
        Call::Vote(candidacy) => {
            let mut request = VoteRequest::new(vote, position);
            request.leadership_transfer_from = candidacy.invited_by.map(Into::into);
            ballot(raft.vote(request).await.ok()?)
        }
        Call::Snapshot(snapshot) => {
            let response = raft.install_full_snapshot(vote, snapshot.into()).await;
            (true, Some(response.ok()?.vote), None)
        }
        Call::Transfer(to) => {
            let request = TransferLeaderRequest::new(vote, to, position);
            raft.handle_transfer_leader(request).await.ok()?.ok()?;
            (true, None, None)
        }
        Call::Propose(_) | Call::Relayed(_) | Call::Ping(()) => return None,
    };
    Some(Response {
        is_accepted,
        vote: vote.map(Into::into),
        position: position.map(Into::into),
        ..Response::default()
    })
}

fn incomplete<H: Host>() -> Unreachable<Types<H>> {
    Unreachable::from_string("the response is incomplete")
}
