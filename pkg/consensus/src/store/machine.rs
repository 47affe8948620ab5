//! Connects the [`Table`] to openraft. The table is in memory; a start rebuilds it from the snapshot and the log.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use openraft::RaftSnapshotBuilder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use prost::Message as _;

use super::{Change, Store};
use crate::host::Host;
use crate::raft_types::{LogId, Payload, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::table::{Proposal, Table};

pub(crate) struct Machine<H: Host> {
    store: Arc<Store<H>>,
    table: Table,
    applied: SnapshotMeta,
}

pub(crate) struct SnapshotWriter<H: Host> {
    store: Arc<Store<H>>,
    snapshot: Snapshot,
}

impl<H: Host> Machine<H> {
    /// Returns an empty state machine. openraft installs the stored snapshot at its start.
    pub(crate) fn new(store: Arc<Store<H>>) -> Self {
        Self {
            store,
            table: Table::default(),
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
                    answers = self.table.apply(&Proposal::decode(proposal.0)?)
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
        let snapshot = Snapshot {
            meta: self.applied.clone(),
            snapshot: self.table.encode_to_vec().into(),
        };
        SnapshotWriter {
            store: self.store.clone(),
            snapshot,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> io::Result<()> {
        let table = Table::decode(snapshot.clone())?;
        let snapshot = Snapshot {
            meta: meta.clone(),
            snapshot,
        };
        self.store.flush(Change::Snapshot(snapshot.into())).await?;
        (self.table, self.applied) = (table, meta.clone());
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
        self.store
            .flush(Change::Snapshot(self.snapshot.clone().into()))
            .await?;
        Ok(self.snapshot.clone())
    }
}
