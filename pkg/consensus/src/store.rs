//! openraft's log store: all entries in memory, and a write-behind queue with group commit.
//!
//! Changes reach the disk in their order, so a crash leaves an earlier state of the store. Only votes and snapshots
//! wait for their flush. A slow disk therefore delays commits, but no heartbeats.

mod disk;
mod machine;

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::{io, mem};

use openraft::async_runtime::{
    Instant as _, OneshotSender as _, WatchReceiver as _, WatchSender as _,
};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::WatchSenderOf;
use openraft::{LogState, RaftLogReader};
use parking_lot::Mutex;
use prost::Message as _;

pub(crate) use self::disk::Disk;
pub(crate) use self::machine::Machine;
use crate::config::{APPEND_BYTES, CALL_TIMEOUT, FLUSHES_PER_ELECTION, reserved_bytes};
use crate::host::Host;
use crate::raft_types::{Entry, Instant, LogId, Types, Vote};
use crate::wire::{self, Identity, Seats};

/// The durable copy of a store. Its methods block.
pub(crate) trait Storage: Send + Sync {
    /// Writes and flushes the changes in one transaction.
    fn write(&self, changes: &[Change]) -> io::Result<()>;
    /// Allocates space for later writes.
    fn reserve(&self, bytes: u64) -> io::Result<()>;
}

/// Hides the lifetime of the trait object, with which the compiler cannot always prove that a future is `Send`.
#[derive(Clone)]
pub(crate) struct SharedStorage(pub(crate) Arc<dyn Storage>);

pub(crate) type Opened = (SharedStorage, Contents);

pub(crate) struct Store<H: Host> {
    state: Mutex<State>,
    /// Wakes the writer.
    changed: Mutex<WatchSenderOf<Types<H>, ()>>,
    election_ends: Mutex<Instant<H>>,
    least_limit: usize,
}

/// Everything that a replica stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) identity: Identity,
    /// The last known voters, which Raft does not read. Without them, a non-voter could not tell that all are lost.
    pub(crate) seats: Option<Seats>,
    vote: Option<wire::Vote>,
    purged: Option<wire::LogId>,
    snapshot: Option<wire::Snapshot>,
    entries: BTreeMap<u64, wire::Entry>,
    /// The encoded size of the entries.
    bytes: usize,
}

#[derive(Default)]
struct State {
    contents: Contents,
    /// The changes that wait for the writer. The limit of the log bounds them, because compaction needs a flush.
    queue: Vec<Change>,
    waiters: Vec<Waiter>,
    table_bytes: usize,
    is_closed: bool,
}

type Waiter = Box<dyn FnOnce(io::Result<()>) + Send>;

#[derive(Clone, Debug)]
pub(crate) enum Change {
    /// Removes everything else.
    StartOver(Identity),
    Seats(Seats),
    Vote(wire::Vote),
    Append(wire::Entry),
    TruncateFrom(u64),
    Purge(wire::LogId),
    Snapshot(wire::Snapshot),
}

impl<H: Host> Store<H> {
    pub(crate) fn new(contents: Contents, least_limit: usize) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                contents,
                ..State::default()
            }),
            changed: Mutex::new(Types::<H>::watch_channel(()).0),
            election_ends: Mutex::new(Types::<H>::now()),
            least_limit,
        })
    }

    /// Writes changes until the store is closed or the disk fails. It is not cancel-safe.
    pub(crate) async fn write_behind(
        &self,
        host: &H,
        disk: Option<SharedStorage>,
    ) -> io::Result<()> {
        let (mut changed, mut result, mut reserved) = (self.changed.lock().subscribe(), Ok(()), 0);
        loop {
            let (changes, waiters, is_closed) = {
                let mut state = self.state.lock();
                state.is_closed |= result.is_err();
                (
                    mem::take(&mut state.queue),
                    mem::take(&mut state.waiters),
                    state.is_closed,
                )
            };
            if let Some(disk) = disk
                .clone()
                .filter(|_| result.is_ok() && !changes.is_empty())
            {
                let wanted = reserved_bytes(self.state.lock().table_bytes);
                let grows = mem::replace(&mut reserved, wanted) < wanted;
                let write = move || {
                    // The present space may be enough, so a failure only means another attempt at the next snapshot.
                    if (grows || changes.iter().any(|it| matches!(it, Change::Snapshot(_))))
                        && let Err(error) = disk.0.reserve(wanted)
                        && grows
                    {
                        tracing::warn!(%error, bytes = wanted, "cannot reserve space for the replicated log, so a full disk can stop this voter; enlarge the volume");
                    }
                    disk.0.write(&changes)
                };
                result = host.run_blocking(write).await.flatten();
            }
            for waiter in waiters {
                waiter(
                    result
                        .as_ref()
                        .copied()
                        .map_err(|error| io::Error::other(error.to_string())),
                );
            }
            if is_closed || result.is_ok() && changed.changed().await.is_err() {
                // redb writes when it is dropped.
                return result.and(host.run_blocking(move || drop(disk)).await);
            }
        }
    }

    /// Empties the store for another log. All first voters get the same first entry, so any majority of them can start.
    pub(crate) async fn start_over(
        &self,
        identity: &Identity,
        seats: Option<Seats>,
    ) -> io::Result<()> {
        let mut changes = vec![Change::StartOver(identity.clone())];
        changes.extend(seats.clone().map(Change::Seats));
        if let Some(Seats { entry, membership }) = seats
            && entry.index == 0
            && membership.is_voter(identity.replica)
        {
            // openraft needs a vote that is not older than the last entry.
            changes.push(Change::Vote(wire::Vote {
                term: 1,
                ..wire::Vote::default()
            }));
            changes.push(Change::Append(wire::Entry {
                id: entry,
                proposal: None,
                membership: Some(membership),
            }));
        }
        self.flush(changes).await
    }

    pub(crate) fn note_seats(&self, seats: Option<&Seats>) -> io::Result<()> {
        if self.state.lock().contents.seats.as_ref() == seats {
            return Ok(());
        }
        self.submit(seats.cloned().map(Change::Seats), None)
    }

    pub(crate) fn contents(&self) -> Contents {
        self.state.lock().contents.clone()
    }

    pub(crate) fn owner(&self) -> (Identity, Option<Seats>) {
        let contents = &self.state.lock().contents;
        (contents.identity.clone(), contents.seats.clone())
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.state.lock().contents.vote.map(Into::into)
    }

    /// Returns the size of the entries from which a leader delays proposals, in bytes. It grows with the table, so
    /// that snapshots take a constant share of the writes.
    pub(crate) fn limit(&self) -> usize {
        self.state.lock().table_bytes.max(self.least_limit)
    }

    pub(crate) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.lock().send_if_modified(|()| true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns the size of the entries in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().contents.bytes
    }

    pub(crate) fn snapshot_index(&self) -> Option<u64> {
        Some(self.state.lock().contents.snapshot.as_ref()?.applied?.index)
    }

    /// Returns the index of the newest entry that does not fit into the last `bytes` bytes of the log.
    pub(crate) fn index_before(&self, bytes: usize) -> Option<u64> {
        let (state, mut sum) = (self.state.lock(), 0);
        let found = state.contents.entries.values().rfind(|entry| {
            sum += entry.encoded_len();
            sum > bytes
        });
        found.map(|entry| entry.id.index)
    }

    /// Returns whether the last election may still wait for disks that are as slow as this one.
    ///
    /// An election takes several flushes in a row, which pings do not measure. So this replica neither asks for
    /// nor grants a pre-vote meanwhile. Otherwise each election would abort the one before.
    pub(crate) fn awaits_election(&self) -> bool {
        Types::<H>::now() < *self.election_ends.lock()
    }

    fn submit(
        &self,
        changes: impl IntoIterator<Item = Change>,
        waiter: Option<Waiter>,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Err(io::Error::other("the log is closed"));
        }
        for change in changes {
            if state.contents.apply(change.clone()) {
                state.queue.push(change);
            }
        }
        state.waiters.extend(waiter);
        drop(state);
        self.changed.lock().send_if_modified(|()| true);
        Ok(())
    }

    async fn flush(&self, changes: Vec<Change>) -> io::Result<()> {
        let (sender, flushed) = Types::<H>::oneshot();
        self.submit(
            changes,
            Some(Box::new(move |result| drop(sender.send(result)))),
        )?;
        flushed
            .await
            .map_err(|_| io::Error::other("the log is closed"))?
    }
}

impl<H: Host> RaftLogReader<Types<H>> for Arc<Store<H>> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let state = self.state.lock();
        // `BTreeMap::range` would panic if the end came before the start.
        let tail = state
            .contents
            .entries
            .range((range.start_bound(), std::ops::Bound::Unbounded));
        let entries = tail.take_while(|(index, _)| range.contains(*index));
        Ok(entries.map(|(_, entry)| entry.clone().into()).collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let (state, mut bytes) = (self.state.lock(), 0);
        let most = APPEND_BYTES.min(state.table_bytes.max(self.least_limit));
        let entries = state
            .contents
            .entries
            .range(start..end.max(start))
            .take_while(|(_, entry)| {
                let has_room = bytes < most;
                bytes += entry.encoded_len();
                has_room
            });
        Ok(entries.map(|(_, entry)| entry.clone().into()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }
}

// The commit index is not stored: reads go through the log, so no caller sees a table that is catching up.
impl<H: Host> RaftLogStorage<Types<H>> for Arc<Store<H>> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<H>>> {
        let contents = &self.state.lock().contents;
        let last = contents.entries.values().next_back().map(|entry| entry.id);
        Ok(LogState {
            last_purged_log_id: contents.purged.map(Into::into),
            last_log_id: last.or(contents.purged).map(Into::into),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let started = Types::<H>::now();
        *self.election_ends.lock() = started + CALL_TIMEOUT;
        self.flush(vec![Change::Vote((*vote).into())]).await?;
        let pause = (FLUSHES_PER_ELECTION * started.elapsed()).min(CALL_TIMEOUT);
        *self.election_ends.lock() = Types::<H>::now() + pause;
        Ok(())
    }

    async fn append<I: IntoIterator<Item = Entry> + Send>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types<H>>,
    ) -> io::Result<()> {
        let changes = entries
            .into_iter()
            .map(|entry| Change::Append(entry.into()));
        self.submit(
            changes,
            Some(Box::new(move |result| flushed.io_completed(result))),
        )
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.submit(
            [Change::TruncateFrom(last.map_or(0, |id| id.index + 1))],
            None,
        )
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        self.submit([Change::Purge(id.into())], None)
    }
}

impl Contents {
    /// Applies a change, or returns false if it is outdated.
    pub(crate) fn apply(&mut self, change: Change) -> bool {
        let size = |entries: &BTreeMap<u64, wire::Entry>| {
            entries
                .values()
                .map(wire::Entry::encoded_len)
                .sum::<usize>()
        };
        match change {
            Change::StartOver(identity) => {
                *self = Self {
                    identity,
                    ..Self::default()
                }
            }
            Change::Seats(seats) => self.seats = Some(seats),
            Change::Vote(vote) => self.vote = Some(vote),
            Change::Append(entry) => {
                self.bytes += entry.encoded_len();
                self.bytes -= self
                    .entries
                    .insert(entry.id.index, entry)
                    .map_or(0, |it| it.encoded_len());
            }
            Change::TruncateFrom(index) => self.bytes -= size(&self.entries.split_off(&index)),
            Change::Purge(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                (self.purged, self.bytes) = (Some(id), size(&self.entries));
            }
            Change::Snapshot(snapshot) => {
                let index = |it: &wire::Snapshot| it.applied.map(|id| id.index);
                // The leader's snapshot can overtake one that this replica is building.
                if self.snapshot.as_ref().map(index) >= Some(index(&snapshot)) {
                    return false;
                }
                self.snapshot = Some(snapshot);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests;
