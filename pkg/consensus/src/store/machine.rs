//! Connects the [`Table`] to openraft. The table is in memory; a start rebuilds it from the snapshot and the log.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime as _, RaftSnapshotBuilder};
use prost::Message as _;

use super::{Change, Store};
use crate::host::Host;
use crate::raft_types::{LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::table::{Proposal, Table};

pub(crate) struct Machine<H: Host> {
    store: Arc<Store<H>>,
    /// Shared only while another thread encodes it.
    table: Arc<Table>,
    applied: SnapshotMeta,
}

pub(crate) struct SnapshotWriter<H: Host> {
    store: Arc<Store<H>>,
    snapshot: io::Result<Snapshot>,
}

impl<H: Host> Machine<H> {
    /// Returns an empty state machine. openraft installs the stored snapshot at its start.
    pub(crate) fn new(store: Arc<Store<H>>) -> Self {
        Self {
            store,
            table: Arc::default(),
            applied: SnapshotMeta::default(),
        }
    }
}

impl<H: Host> RaftStateMachine<Types<H>> for Machine<H> {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotWriter<H>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((
            self.applied.last_log_id,
            self.applied.last_membership.clone(),
        ))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<H>>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let mut answers = Vec::new();
            match entry.payload {
                Payload::Blank => {}
                Payload::Normal(proposal) => {
                    answers = Arc::make_mut(&mut self.table).apply(&Proposal::decode(proposal.0)?);
                    self.store.state.lock().table_bytes = self.table.bytes();
                }
                Payload::Membership(membership) => {
                    self.applied.last_membership =
                        StoredMembership::new(Some(entry.log_id), membership)
                }
            }
            self.applied.last_log_id = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(answers);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter<H> {
        // Further entries wait meanwhile, but heartbeats do not.
        let (meta, table) = (self.applied.clone(), self.table.clone());
        let encode = move || Snapshot {
            meta,
            snapshot: table.encode_to_vec().into(),
        };
        let snapshot = H::Runtime::spawn_blocking(encode).await;
        SnapshotWriter {
            store: self.store.clone(),
            snapshot,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let encoded = snapshot.clone();
        let table = H::Runtime::spawn_blocking(move || Table::decode(encoded)).await??;
        self.store.state.lock().table_bytes = table.bytes();
        let snapshot = Snapshot {
            meta: meta.clone(),
            snapshot,
        };
        self.store
            .flush(vec![Change::Snapshot(snapshot.into())])
            .await?;
        (self.table, self.applied) = (Arc::new(table), meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self
            .store
            .state
            .lock()
            .contents
            .snapshot
            .clone()
            .map(Into::into))
    }
}

impl<H: Host> RaftSnapshotBuilder<Types<H>> for SnapshotWriter<H> {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = self
            .snapshot
            .as_ref()
            .map_err(|error| io::Error::other(error.to_string()))?;
        self.store
            .flush(vec![Change::Snapshot(snapshot.clone().into())])
            .await?;
        Ok(snapshot.clone())
    }
}
