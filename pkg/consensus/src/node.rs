//! A node's tasks: the supervisor of its replica, the review of gossip, and its proposals.
//!
//! Every node has a replica, which stays empty and idle until the leader adds it. A node whose replica has failed can
//! still propose.

mod failover;
mod proposals;
mod voters;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use futures_util::future::{join, join3};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use openraft::errors::Fatal;
use openraft::type_config::TypeConfigExt as _;
use openraft::{AsyncRuntime as _, LogIdOptionExt as _, Raft, RaftMetrics};
use parking_lot::Mutex;
use prost::Message as _;
use rand::RngExt as _;

use crate::config::{REOPEN_PAUSE, TICK, raft_config};
use crate::detector::Detector;
use crate::discovery::Report;
use crate::error::AnswerError;
use crate::gossip::{LogIdentity, Role};
use crate::host::Host;
use crate::log::Shared;
use crate::network::{self, Network};
use crate::raft_types::{NO_REPLICA, Types};
use crate::status::Status;
use crate::store::{Contents, Machine, Store};
use crate::wire::{Call, Identity, Request, Response, Seats};

pub(crate) struct Node<H: Host> {
    pub(crate) shared: Arc<Shared>,
    host: Arc<H>,
    replica: Mutex<Option<Arc<Replica<H>>>>,
    /// The leader that has committed the last proposal.
    last_leader: Mutex<Option<String>>,
    is_leader_short_of_cpu: AtomicBool,
    /// The size of each generator's proposal that this leader is committing, in bytes.
    committing: Mutex<BTreeMap<String, usize>>,
}

struct Replica<H: Host> {
    id: u64,
    raft: Raft<Types<H>, Machine<H>>,
    store: Arc<Store<H>>,
    network: Arc<Network<H>>,
}

impl<H: Host> Node<H> {
    pub(crate) fn new(shared: Arc<Shared>, host: Arc<H>) -> Self {
        Self {
            shared,
            host,
            replica: Mutex::default(),
            last_leader: Mutex::default(),
            is_leader_short_of_cpu: AtomicBool::new(false),
            committing: Mutex::default(),
        }
    }

    /// Runs the node until it is stopped. It is not cancel-safe.
    pub(crate) async fn run(&self) {
        let duties = Box::pin(join(self.keep_reviewing(), self.keep_proposing()));
        Types::<H>::cancellable_by(self.keep_replica(), duties).await;
        self.shared.queue.lock().close();
        self.shared.answered.notify_one();
    }

    /// Answers a call of another node. It is cancel-safe.
    pub(crate) async fn answer(&self, request: Bytes) -> Result<Bytes, AnswerError> {
        let request = Request::decode(request).map_err(|_| AnswerError::Malformed)?;
        let replica = self.replica().ok_or(AnswerError::Unavailable)?;
        let response = match request.call.as_ref().ok_or(AnswerError::Malformed)? {
            _ if request.log != replica.network.log => return Err(AnswerError::WrongRecipient),
            Call::Ping(()) => Some(Response {
                is_accepted: replica.is_leader(),
                ..Response::default()
            }),
            Call::Propose(proposal) => self.commit_or_relay(&replica, proposal.clone()).await,
            Call::Relayed(proposal) => self.commit(&replica, proposal.clone()).await,
            _ if request.recipient != replica.id => return Err(AnswerError::WrongRecipient),
            Call::PreVote(()) if replica.gives_up_leader().await != Ok(true) => None,
            // A follower that catches up waits for its compaction. Only committed entries can be compacted, so the
            // others must pass, and so must heartbeats with the commit index.
            Call::Append(append)
                if replica.store.bytes() > 2 * replica.store.limit()
                    && append
                        .entries
                        .first()
                        .is_some_and(|it| Some(it.id) <= append.committed) =>
            {
                None
            }
            _ => {
                replica
                    .network
                    .detector
                    .lock()
                    .called_by(request.vote.into());
                network::receive(&replica.raft, request).await
            }
        };
        Ok(response
            .ok_or(AnswerError::Unavailable)?
            .encode_to_vec()
            .into())
    }

    pub(crate) fn status(&self) -> Arc<Status> {
        self.shared.discovery.lock().status.clone()
    }

    pub(crate) fn log(&self) -> Option<LogIdentity> {
        self.shared.discovery.lock().status.log
    }

    fn replica(&self) -> Option<Arc<Replica<H>>> {
        self.replica.lock().clone()
    }

    async fn keep_reviewing(&self) {
        loop {
            Types::<H>::sleep(TICK).await;
            self.shared.queue.lock().ticks += 1;
            let (before, report) = (self.status(), self.replica().map(|it| it.report()));
            self.shared.discovery.lock().review(TICK, report);
            let status = self.status();
            if status.log != before.log {
                self.shared.changed.notify_one();
            }
            let voters = || status.voters().map(|it| it.name.as_str());
            if status.leader.as_ref() == Some(&self.shared.config.name)
                && (status.term != before.term
                    || voters().ne(before.voters().map(|it| it.name.as_str())))
            {
                let voters = voters().collect::<Vec<_>>().join(", ");
                tracing::info!(
                    term = status.term,
                    voters,
                    "this node leads the replicated log"
                );
            }
        }
    }

    /// Opens the replica again after each failure and each change of the log.
    async fn keep_replica(&self) {
        let (mut memory, mut last_failure) = (None, None);
        while !self.shared.is_stopping() {
            if let Err(error) = Box::pin(self.run_replica(&mut memory)).await {
                self.shared.discovery.lock().failed(error.to_string());
                // A full disk can fail again after each opening.
                if last_failure
                    .replace(Types::<H>::now())
                    .is_none_or(|at| at.elapsed() > 30 * REOPEN_PAUSE)
                {
                    tracing::error!(%error, "this node cannot vote until its replicated log works again; check its disk");
                }
                self.pause(REOPEN_PAUSE).await;
            }
        }
    }

    async fn pause(&self, duration: Duration) {
        Types::<H>::timeout(duration, self.shared.changed.notified())
            .await
            .ok();
    }

    /// Runs one instance of openraft, until it fails, the node stops, or another log wins. A witness has `memory`
    /// instead of a file.
    async fn run_replica(&self, memory: &mut Option<Contents>) -> io::Result<()> {
        let host = self.host.clone();
        let (disk, contents) = match self.shared.config.role {
            Role::Generator => {
                let (disk, contents) = self.host.run_blocking(move || host.open()).await??;
                (Some(disk), contents)
            }
            Role::Witness => (None, memory.take().unwrap_or_default()),
        };
        let store = Store::new(contents, self.shared.config.log_bytes);
        let serving = async {
            let result = Box::pin(self.serve(&store)).await;
            store.close();
            result
        };
        let (written, served) = join(store.write_behind(&*self.host, disk), serving).await;
        written.and(served)?;
        *memory = (self.shared.config.role == Role::Witness).then(|| store.contents());
        Ok(())
    }

    /// Waits until a log is known, and empties the store if it has another one. Returns the log and the Raft id, or
    /// `None` if the node stops.
    async fn enter_log(&self, store: &Store<H>) -> io::Result<Option<(LogIdentity, u64)>> {
        let ((mut stored, mut seats), name) = (store.owner(), self.shared.config.name.clone());
        // The store is new, or may be the clone of a volume whose node still votes.
        if stored.name != name {
            (stored, seats) = (
                Identity {
                    log: None,
                    replica: random_id::<H>(),
                    name,
                },
                None,
            );
            store.start_over(&stored, None).await?;
        }
        self.shared.discovery.lock().opened(&stored, seats);
        let (log, seats) = loop {
            let known = {
                let discovery = self.shared.discovery.lock();
                discovery.status.log.map(|it| (it, discovery.seats.clone()))
            };
            match known {
                _ if self.shared.is_stopping() => return Ok(None),
                Some(known) => break known,
                None => self.shared.changed.notified().await,
            }
        };
        if stored.log == Some(log) {
            return Ok(Some((log, stored.replica)));
        }
        // A plan names the present id. But an id must never return to a log whose votes it has forgotten, so it only
        // moves to logs of a higher rank.
        let is_higher = stored.log.is_none_or(|it| it.rank() < log.rank());
        let identity = Identity {
            name: stored.name,
            log: Some(log),
            replica: if is_higher {
                stored.replica
            } else {
                random_id::<H>()
            },
        };
        tracing::info!(
            log = log.number(),
            replaced = stored.log.map(LogIdentity::number),
            "joining a replicated log"
        );
        store.start_over(&identity, seats).await?;
        self.shared.discovery.lock().opened(&identity, None);
        Ok(Some((log, identity.replica)))
    }

    async fn serve(&self, store: &Arc<Store<H>>) -> io::Result<()> {
        let Some((log, id)) = self.enter_log(store).await? else {
            return Ok(());
        };
        let network = Arc::new(Network {
            host: self.host.clone(),
            store: store.clone(),
            log,
            detector: Mutex::new(Detector::new(store.vote())),
        });
        let raft = Raft::new(
            id,
            raft_config().into(),
            network.clone(),
            store.clone(),
            Machine::new(store.clone()),
        );
        let raft = raft.await.map_err(io::Error::other)?;
        let replica = Arc::new(Replica {
            id,
            raft,
            store: store.clone(),
            network,
        });
        *self.replica.lock() = Some(replica.clone());
        let duties = Box::pin(join3(
            voters::maintain(&self.shared, &replica),
            replica.ping_leader(),
            replica.count_hours(),
        ));
        let result = Types::<H>::cancellable_by(self.supervise(&replica), duties).await;
        *self.replica.lock() = None;
        let stopped = replica.raft.try_shutdown().await.map_err(io::Error::other);
        result.unwrap_or(Ok(())).and(stopped)
    }

    async fn supervise(&self, replica: &Replica<H>) -> io::Result<()> {
        let mut last_tick = Types::<H>::now();
        while !replica.store.is_closed() && !self.shared.is_stopping() {
            {
                let discovery = self.shared.discovery.lock();
                if discovery.status.log != Some(replica.network.log) {
                    break;
                }
                replica.store.note_seats(discovery.seats.as_ref())?;
            }
            replica.compact().await.map_err(io::Error::other)?;
            // The jitter keeps voters from campaigning at the same time.
            let jitter = H::Runtime::thread_rng().random_range(Duration::ZERO..TICK / 4);
            self.pause(TICK - jitter).await;
            let elapsed = mem::replace(&mut last_tick, Types::<H>::now()).elapsed();
            replica
                .campaign_if_due(elapsed)
                .await
                .map_err(io::Error::other)?;
        }
        Ok(())
    }
}

impl<H: Host> Replica<H> {
    /// Replaces old entries by a snapshot. The newest stay, so that a follower which lags a little needs no snapshot.
    async fn compact(&self) -> Result<(), Fatal<Types<H>>> {
        self.raft.metrics().borrow_watched().running_state.clone()?;
        let limit = self.store.limit();
        if self.store.bytes() <= limit / 2 {
            return Ok(());
        }
        let (metrics, index_before) =
            (self.metrics(), |part| self.store.index_before(limit / part));
        if metrics.snapshot.index() < index_before(2) && metrics.snapshot < metrics.last_applied {
            self.raft.trigger().snapshot().await?;
        }
        match index_before(8).min(metrics.snapshot.index()) {
            Some(index) => self.raft.trigger().purge_log(index).await,
            None => Ok(()),
        }
    }

    fn report(&self) -> Report {
        let metrics = self.metrics();
        let length = metrics.last_log_index.map_or(0, |it| it + 1);
        let is_in_contact = |id| {
            if id == self.id {
                self.is_leader()
            } else {
                !self.suspects()
            }
        };
        let leader = self.leader().filter(|it| is_in_contact(it.0));
        let matched = metrics.replication.iter().flatten();
        Report {
            log: self.network.log,
            leader: leader.map(|(_, name)| (metrics.current_term, name)),
            seats: metrics.membership_config.log_id().map(|entry| Seats {
                entry: entry.into(),
                membership: metrics.membership_config.membership().into(),
            }),
            lag: matched
                .map(|(id, it)| (*id, length.saturating_sub(it.next_index())))
                .collect(),
            log_bytes: self.store.bytes(),
        }
    }

    fn metrics(&self) -> RaftMetrics<Types<H>> {
        self.raft.metrics().borrow_watched().clone()
    }

    fn patience(&self) -> Duration {
        self.network.detector.lock().patience()
    }

    /// Returns whether it is a leader that reaches a quorum.
    fn is_leader(&self) -> bool {
        self.raft.as_leader().is_ok_and(|leader| {
            leader
                .last_quorum_acked()
                .is_some_and(|at| at.elapsed() < self.patience())
                || self.raft.voter_ids().eq([self.id])
        })
    }

    /// Returns the Raft id and the name of its leader.
    fn leader(&self) -> Option<(u64, String)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader?;
        Some((id, metrics.membership_config.get_node(&id)?.name.clone()))
    }
}

fn random_id<H: Host>() -> u64 {
    H::Runtime::thread_rng().random_range(NO_REPLICA + 1..=u64::MAX)
}
