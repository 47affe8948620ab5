//! A node's handle on the log, and the supervisor of its replica.
//!
//! Every node has a replica, which stays empty and idle until the leader adds it. A node whose replica has failed can
//! still propose.

mod failover;
mod proposals;
mod voters;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join;
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::{AsyncRuntime as _, LogIdOptionExt as _, Raft, RaftMetrics};
use parking_lot::Mutex;
use prost::Message as _;
use rand::RngExt as _;

use crate::config::{Config, LEASE, REOPEN_PAUSE, TICK, raft_config};
use crate::error::AnswerError;
use crate::host::{Announcement, Host, LogIdentity, Role, Standing};
use crate::network::{self, Network};
use crate::raft_types::Types;
use crate::store::{Contents, Disk, Machine, Store};
use crate::wire::{Call, Identity, Peer, Request, Response};

/// One node's access to the replicated log. It works while [`Node::run`] is polled.
pub struct Node<H: Host> {
    config: Config,
    host: Arc<H>,
    state: Mutex<State<H>>,
}

/// The log as a replica sees it, for pages and metrics. Only voters and learners are up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The name of the leader.
    pub leader: Option<String>,
    /// Raft's term, which increases with each election.
    pub term: u64,
    /// The voters and learners.
    pub seats: Vec<Seat>,
    /// The size of the entries, in bytes.
    pub log_bytes: usize,
    /// The reason for which the replica does not run.
    pub failure: Option<String>,
}

/// A voter or learner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The id of its node in the ring.
    pub name: String,
    /// Whether it votes.
    pub is_voter: bool,
    /// The number of entries that it has not flushed. Only the leader knows it.
    pub lag: Option<u64>,
}

struct State<H: Host> {
    log: Option<LogIdentity>,
    replica: Option<Arc<Replica<H>>>,
    /// The log that this process was told to start, until it has a replica of it.
    founding: Option<LogIdentity>,
    /// Whether the file has been read, so that `log` is not missing by mistake.
    is_loaded: bool,
    is_stopping: bool,
    failure: Option<String>,
    /// The leader that has committed the last proposal.
    leader: Option<String>,
    /// The size of each generator's proposal that this leader is committing, in bytes.
    committing: BTreeMap<String, usize>,
}

struct Replica<H: Host> {
    identity: Identity,
    raft: Raft<Types<H>, Machine<H>>,
    store: Arc<Store<H>>,
    link: Mutex<failover::LeaderLink>,
}

impl<H: Host> Node<H> {
    /// Returns a node that has not opened its log yet.
    pub fn new(config: Config, host: Arc<H>) -> Self {
        let state = State {
            log: None,
            replica: None,
            founding: None,
            is_loaded: false,
            is_stopping: false,
            failure: None,
            leader: None,
            committing: BTreeMap::new(),
        };
        Self {
            config,
            host,
            state: Mutex::new(state),
        }
    }

    /// Runs the replica until [`Node::stop`], and opens it again after each failure. It is not cancel-safe.
    pub async fn run(&self) {
        while !self.state.lock().is_stopping {
            if let Err(error) = Box::pin(self.run_replica()).await {
                if self
                    .state
                    .lock()
                    .failure
                    .replace(error.to_string())
                    .is_none()
                {
                    tracing::error!(%error, "this node cannot vote until its log works again; check its disk");
                }
                Types::<H>::sleep(REOPEN_PAUSE).await;
            }
        }
    }

    /// Lets [`Node::run`] close the log and return. To hand over first, gossip [`Standing::Leaving`], and wait until
    /// the node is no longer the leader.
    pub fn stop(&self) {
        self.state.lock().is_stopping = true;
    }

    /// Starts the first log of a cluster, with this generator as its voter. The caller decides that the cluster is new.
    /// Returns false if any known node has a log, or if this one has not read its file yet.
    pub fn found(&self, now_ms: i64) -> bool {
        let is_loaded = self.state.lock().is_loaded;
        is_loaded && self.last_generation().is_none() && self.replace_log(now_ms)
    }

    /// Gives up all known logs and starts an empty one, after most voters have lost their volumes. All counters start
    /// at 0, and the caller must make new samples follow the fastest clock. Returns false on a witness.
    pub fn replace_log(&self, now_ms: i64) -> bool {
        if self.config.role == Role::Witness {
            return false;
        }
        let generation = self.last_generation().map_or(0, |it| it.saturating_add(1));
        let log = Some(LogIdentity {
            generation,
            founded_ms: now_ms,
            nonce: random::<H>(),
        });
        let mut state = self.state.lock();
        (state.log, state.founding) = (log, log);
        true
    }

    /// Returns the log that this node follows. It changes to one of higher rank as soon as that has a leader.
    pub fn log(&self) -> Option<LogIdentity> {
        let members = self.host.members();
        let leaders = members
            .iter()
            .filter(|it| it.announcement.is_leader && it.standing <= Standing::Leaving);
        self.follow(leaders.filter_map(|it| it.announcement.log))
    }

    /// Returns what the node must gossip.
    pub fn announcement(&self) -> Announcement {
        let log = self.state.lock().log;
        let Some(replica) = self.replica().filter(|it| Some(it.identity.log) == log) else {
            return Announcement {
                log,
                ..Announcement::default()
            };
        };
        let id = replica.identity.replica;
        let is_voter = replica.raft.voter_ids().any(|it| it == id);
        Announcement {
            log,
            replica: Some(id),
            is_voter,
            is_leader: replica.is_leader(),
        }
    }

    /// Returns leader, voters and lag.
    pub fn status(&self) -> Status {
        let Some(replica) = self.replica() else {
            return Status {
                failure: self.state.lock().failure.clone(),
                ..Status::default()
            };
        };
        let metrics = replica.metrics();
        let length = metrics.last_log_index.map_or(0, |it| it + 1);
        let seats = metrics.membership_config.nodes().map(|(id, peer)| {
            let matched = metrics.replication.as_ref().and_then(|it| it.get(id));
            Seat {
                name: peer.name.clone(),
                is_voter: metrics.membership_config.voter_ids().any(|it| it == *id),
                lag: matched.map(|it| length.saturating_sub(it.next_index())),
            }
        });
        Status {
            leader: replica.leader().map(|(_, name)| name),
            term: metrics.current_term,
            seats: seats.collect(),
            log_bytes: replica.store.bytes(),
            failure: None,
        }
    }

    /// Answers a [`Host::call`] of another node, which the caller has authenticated. It is cancel-safe.
    pub async fn answer(&self, request: Bytes) -> Result<Bytes, AnswerError> {
        let request = Request::decode(request).map_err(|_| AnswerError::Malformed)?;
        let replica = self.replica().ok_or(AnswerError::Unavailable)?;
        let response = match request.call.as_ref().ok_or(AnswerError::Malformed)? {
            _ if request.log != replica.identity.log => return Err(AnswerError::WrongRecipient),
            Call::Ping(()) => Some(Response::default()),
            Call::Propose(proposal) => self.commit_or_relay(&replica, proposal.clone()).await,
            Call::Relayed(proposal) => self.commit(&replica, proposal.clone()).await,
            _ if request.recipient != replica.identity.replica => {
                return Err(AnswerError::WrongRecipient);
            }
            _ if !replica.accepts_call(request.vote.leader) => None,
            Call::PreVote(()) if replica.store.awaits_election() => None,
            // Heartbeats still pass, because compaction needs their commit index.
            Call::Append(append)
                if replica.store.bytes() > 2 * self.config.log_bytes
                    && append.entries.iter().any(|it| it.proposal.is_some()) =>
            {
                None
            }
            _ => network::receive(&replica.raft, request).await,
        };
        Ok(response
            .ok_or(AnswerError::Unavailable)?
            .encode_to_vec()
            .into())
    }

    fn replica(&self) -> Option<Arc<Replica<H>>> {
        self.state.lock().replica.clone()
    }

    fn follow(&self, logs: impl IntoIterator<Item = LogIdentity>) -> Option<LogIdentity> {
        let mut state = self.state.lock();
        state.log = logs
            .into_iter()
            .chain(state.log)
            .max_by_key(|log| log.rank());
        state.log
    }

    fn last_generation(&self) -> Option<u32> {
        let members = self.host.members();
        let logs = members.iter().filter_map(|it| it.announcement.log);
        logs.chain(self.log()).map(|log| log.generation).max()
    }

    /// Runs one instance of openraft, until it fails, the node stops, or another log wins.
    async fn run_replica(&self) -> io::Result<()> {
        let Some((disk, contents)) = self.open().await? else {
            return Ok(());
        };
        let (identity, store) = (contents.identity, Store::new(contents));
        let serving = async {
            let result = self.serve(identity, &store).await;
            store.close();
            result
        };
        let (written, served) = join(store.write_behind(&*self.host, disk), serving).await;
        written.and(served)
    }

    /// Waits until a log is known, and returns its stored replica or a new one. Returns `None` if the node stops.
    async fn open(&self) -> io::Result<Option<(Option<Disk>, Contents)>> {
        let (reserved, has_disk) = (
            self.config.reserved_bytes,
            self.config.role == Role::Generator,
        );
        let host = self.host.clone();
        let open = move || Disk::open(host.open_file()?, reserved);
        let stored = if has_disk {
            self.host.run_blocking(open).await??
        } else {
            None
        };
        let stored_log = stored.as_ref().map(|(_, contents)| contents.identity.log);
        self.follow(stored_log);
        self.state.lock().is_loaded = true;
        let log = loop {
            match self.log() {
                Some(log) => break log,
                None if self.state.lock().is_stopping => return Ok(None),
                None => Types::<H>::sleep(TICK).await,
            }
        };
        // The founder's id is the nonce, so that it can finish the founding after a crash. It gets that id only once.
        let is_founder = self
            .state
            .lock()
            .founding
            .take_if(|it| *it == log)
            .is_some();
        if stored_log == Some(log) {
            return Ok(stored.map(|(disk, contents)| (Some(disk), contents)));
        }
        let identity = Identity {
            log,
            replica: if is_founder { log.nonce } else { random::<H>() },
        };
        tracing::info!(?log, replaced = ?stored_log, "starting a new replica of the log");
        let host = self.host.clone();
        let create = move || {
            drop(stored);
            Disk::create(host.open_file()?, reserved, identity)
        };
        if !has_disk {
            return Ok(Some((None, Contents::new(identity))));
        }
        let disk = self.host.run_blocking(create).await.flatten();
        if disk.is_err() && is_founder {
            self.state.lock().founding.get_or_insert(log);
        }
        Ok(Some((Some(disk?), Contents::new(identity))))
    }

    async fn serve(&self, identity: Identity, store: &Arc<Store<H>>) -> io::Result<()> {
        let network = Arc::new(Network {
            host: self.host.clone(),
            store: store.clone(),
            log: identity.log,
        });
        let raft = Raft::new(
            identity.replica,
            raft_config().into(),
            network,
            store.clone(),
            Machine::new(store.clone()),
        );
        let raft = raft.await.map_err(io::Error::other)?;
        let replica = Arc::new(Replica {
            identity,
            raft,
            store: store.clone(),
            link: Mutex::default(),
        });
        {
            let mut state = self.state.lock();
            (state.replica, state.failure) = (Some(replica.clone()), None);
        }
        let duties = join(
            voters::maintain(&*self.host, &replica),
            replica.ping_leader(&self.host),
        );
        let result = Types::<H>::cancellable_by(self.supervise(&replica), duties).await;
        self.state.lock().replica = None;
        let stopped = replica.raft.try_shutdown().await.map_err(io::Error::other);
        result.unwrap_or(Ok(())).and(stopped)
    }

    async fn supervise(&self, replica: &Replica<H>) -> io::Result<()> {
        let Replica {
            identity,
            raft,
            store,
            ..
        } = replica;
        if identity.replica == identity.log.nonce
            && !raft.is_initialized().await.map_err(io::Error::other)?
        {
            let members = self.host.members();
            let own = members.iter().find(|it| it.name == self.config.name);
            let peer = Peer {
                name: self.config.name.clone(),
                zone: own.map(|it| it.zone.clone()).unwrap_or_default(),
                is_witness: false,
            };
            raft.initialize(BTreeMap::from([(identity.replica, peer)]))
                .await
                .map_err(io::Error::other)?;
        }
        while self.log() == Some(identity.log)
            && !store.is_closed()
            && !self.state.lock().is_stopping
        {
            replica.campaign_if_due().await.map_err(io::Error::other)?;
            self.compact(replica).await.map_err(io::Error::other)?;
            Types::<H>::sleep(TICK).await;
        }
        Ok(())
    }

    /// Replaces old entries by a snapshot. The newest stay, so that a follower which lags a little needs no snapshot.
    async fn compact(&self, replica: &Replica<H>) -> Result<(), openraft::errors::Fatal<Types<H>>> {
        let metrics = replica.metrics();
        metrics.running_state?;
        if replica.store.bytes() <= self.config.log_bytes / 2 {
            return Ok(());
        }
        let index_before = |part| replica.store.index_before(self.config.log_bytes / part);
        if metrics.snapshot.index() < index_before(2) && metrics.snapshot < metrics.last_applied {
            replica.raft.trigger().snapshot().await?;
        }
        match index_before(8).min(metrics.snapshot.index()) {
            Some(index) => replica.raft.trigger().purge_log(index).await,
            None => Ok(()),
        }
    }
}

impl<H: Host> Replica<H> {
    fn metrics(&self) -> RaftMetrics<Types<H>> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Returns whether it is a leader that reaches a quorum.
    fn is_leader(&self) -> bool {
        self.raft.as_leader().is_ok_and(|leader| {
            leader
                .last_quorum_acked()
                .is_some_and(|at| at.elapsed() < LEASE)
                || self.raft.voter_ids().eq([self.identity.replica])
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

fn random<H: Host>() -> u64 {
    H::Runtime::thread_rng().random()
}
