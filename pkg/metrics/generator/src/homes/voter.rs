//! Connects [`Voting`] to the ring, the disk and the log.

mod files;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use homes::{
    Failure, Gossip, Heartbeat, Identity, NodeId, Phase, SampleBounds, Sighting, View, Voting,
};
use model::{Clock, ClockState};
use parking_lot::Mutex;
use placement::{Member, MemberState, Role};

use self::files::{Files, RosterFile, Votes};
use crate::throttle::Throttle;

/// The pause after a failed write of the roster, in milliseconds.
const RETRY_MS: u64 = 1_000;
const NO_FAILURE: i64 = i64::MIN;

/// A generator as a voter, or a distributor as a witness. Clones share it.
///
/// Only [`flush`](Self::flush) and the answer to a motion wait for the disk.
#[derive(Clone, Debug)]
pub struct Voter(Arc<Shared>);

/// The ring as a node sees it now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// All members.
    pub members: Vec<Member>,
    /// See [`Gossip::forgotten`].
    pub forgotten: BTreeMap<NodeId, u64>,
}

#[derive(Debug)]
struct Shared {
    voting: Mutex<Voting>,
    view: ArcSwap<View>,
    /// See [`Voting::quorum_changed`], in milliseconds. It is never older than `view`.
    quorum_changed_ms: AtomicU64,
    /// The members of the ring, and generators that still answer although gossip has dropped them.
    members: Mutex<BTreeMap<Arc<str>, Member>>,
    observed: Mutex<Observed>,
    phase: Mutex<Phase>,
    is_retiring: AtomicBool,
    proven_epoch: AtomicU64,
    health: Mutex<Health>,
    throttle: Throttle,
    /// `None` if the node is no generator.
    files: Option<Files>,
    /// Held while the roster is written, so that no older one replaces it.
    roster_file: Mutex<RosterFile>,
    /// The time at which its last write failed, in milliseconds since the Unix epoch; [`NO_FAILURE`] after a success.
    roster_failed_ms: AtomicI64,
    saved_votes: Mutex<Votes>,
    /// The bounds for sample times, and whether they are kept on disk.
    bounds: Mutex<(SampleBounds, bool)>,
    clock: Clock,
    started: Instant,
}

/// The input of the last tick, and what it was made of.
#[derive(Debug, Default)]
struct Observed {
    gossip: Gossip,
    observation: Observation,
    view: Arc<View>,
}

/// The quorum and the failed heartbeats, as last logged.
#[derive(Debug, Default)]
struct Health {
    has_quorum: Option<bool>,
    unanswered: BTreeMap<NodeId, String>,
    cut_off: Vec<NodeId>,
}

impl Voter {
    /// Starts with what a generator has stored in its data directory.
    pub fn open(mut own: Identity, directory: &Path, clock: Clock, now: Instant) -> Self {
        let files = own.is_generator.then(|| Files::new(directory, &own.id));
        let stored = files.as_ref().and_then(Files::read_roster);
        // With these votes and an earlier roster, it would vote in an epoch that has ended.
        let saved = stored
            .as_ref()
            .and(files.as_ref())
            .and_then(Files::read_votes);
        let stored = stored.or_else(|| files.as_ref()?.read_outdated_roster());
        let (memory, votes) = saved.unwrap_or((own.memory, Votes::new()));
        own.memory = memory;
        let mut voting = Voting::new(own, stored.unwrap_or_default(), clock.corrected_millis());
        let bounds = files.as_ref().and_then(Files::read_bounds);
        let (is_on_disk, mut bounds) = (bounds.is_some(), bounds.unwrap_or_default());
        voting.set_lost_marks(bounds.restart(memory));
        // The previous process may have kept no bounds on disk, but its marks belong to this memory, too.
        bounds.raise(
            votes
                .values()
                .map(homes::Vote::last_sample_ms)
                .fold(0, i64::max),
        );
        // The file must name this memory even if the process crashes before its first mark.
        if is_on_disk && let Some(files) = &files {
            files.write_bounds(&bounds);
        }
        Self(Arc::new(Shared {
            view: ArcSwap::new(Arc::clone(voting.view())),
            quorum_changed_ms: AtomicU64::new(0),
            voting: Mutex::new(voting),
            members: Mutex::default(),
            observed: Mutex::default(),
            phase: Mutex::default(),
            is_retiring: AtomicBool::new(false),
            roster_file: Mutex::default(),
            roster_failed_ms: AtomicI64::new(NO_FAILURE),
            proven_epoch: AtomicU64::new(0),
            health: Mutex::default(),
            throttle: Throttle::default(),
            saved_votes: Mutex::new(votes),
            bounds: Mutex::new((bounds, is_on_disk)),
            files,
            clock,
            started: now,
        }))
    }

    /// Does what is due, and returns the heartbeats to send. Call this every 100 ms.
    pub fn tick(&self, observation: &Observation, now: Instant) -> Vec<(Member, Heartbeat)> {
        let (view, observed) = (self.view(), &mut *self.0.observed.lock());
        if observed.observation != *observation || !Arc::ptr_eq(&observed.view, &view) {
            observed.gossip = self.observe(observation, &view);
            (observed.observation, observed.view) = (observation.clone(), view);
        }
        let gossip = &mut observed.gossip;
        gossip.has_wrong_clock = matches!(self.0.clock.state(), ClockState::Wrong { .. });
        gossip.phase = *self.0.phase.lock();
        gossip.is_retiring = self.0.is_retiring.load(Ordering::Relaxed);
        gossip.proven_epoch = self.0.proven_epoch.load(Ordering::Relaxed);
        let due = self.step(now, |voting| {
            let due = voting.tick(gossip);
            self.0.health.lock().update(voting);
            due
        });
        self.address(due, now)
    }

    /// Answers a heartbeat. The caller passes those for this node itself here, too.
    pub fn answer(&self, heartbeat: Heartbeat, now: Instant) -> Heartbeat {
        let has_motion = heartbeat.has_motion();
        let mut answer = self.step(now, |voting| voting.answer(heartbeat));
        // After a crash, the next process must have this vote on the roster, or know that it lacks one.
        if has_motion && self.write_roster() == RosterFile::Misleading {
            answer.withhold_vote();
        }
        answer
    }

    /// Returns whether [`flush`](Self::flush) has anything to write. A failed write is due again after a second.
    pub fn needs_flush(&self) -> bool {
        let failed_ms = self.0.roster_failed_ms.load(Ordering::Relaxed);
        self.0.voting.lock().has_changed()
            || failed_ms != NO_FAILURE && failed_ms.abs_diff(self.0.clock.unix_millis()) >= RETRY_MS
    }

    /// Writes the roster and the votes on the next one to disk, if they have changed. Call this every 100 ms.
    pub fn flush(&self) {
        self.write_roster();
    }

    fn write_roster(&self) -> RosterFile {
        let mut file = self.0.roster_file.lock();
        let Some(files) = &self.0.files else {
            return *file;
        };
        let mut voting = self.0.voting.lock();
        if voting.take_changed().is_some() || *file != RosterFile::Current {
            let stored = voting.stored().clone();
            drop(voting);
            *file = files.write_roster(&stored);
            let failed_ms = match *file {
                RosterFile::Current => NO_FAILURE,
                RosterFile::SetAside | RosterFile::Misleading => self.0.clock.unix_millis(),
            };
            self.0.roster_failed_ms.store(failed_ms, Ordering::Relaxed);
        }
        *file
    }

    /// Handles the result of a heartbeat, and returns further ones to send.
    pub fn answered(
        &self,
        by: &str,
        sent: Instant,
        result: Result<Heartbeat, Failure>,
        now: Instant,
    ) -> Vec<(Member, Heartbeat)> {
        let due = self.step(now, |voting| voting.answered(by, self.time(sent), result));
        self.address(due, now)
    }

    /// Returns whether it reaches enough generators to write samples; `None` if it cannot tell yet.
    pub fn has_quorum(&self) -> Option<bool> {
        self.0.health.lock().has_quorum
    }

    /// Returns the generators that do not answer, each with the reason.
    pub fn unanswered(&self) -> BTreeMap<NodeId, String> {
        self.0.health.lock().unanswered.clone()
    }

    /// Returns the generators that are alive in gossip, but out of reach in at least one direction.
    pub fn cut_off(&self) -> Vec<NodeId> {
        self.0.health.lock().cut_off.clone()
    }

    /// Returns the ids of all voters if this generator is one of them, and otherwise none.
    pub fn voters(&self) -> Vec<NodeId> {
        let view = self.view();
        let voters = view.roster.as_ref().map(|roster| &roster.current.voters);
        let voters = voters.filter(|voters| voters.contains_key(&view.id));
        voters.map_or_else(Vec::new, |voters| voters.keys().cloned().collect())
    }

    /// Returns the limit on other work, which keeps heartbeats in time.
    pub fn throttle(&self) -> &Throttle {
        &self.0.throttle
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.0.view.load_full()
    }

    /// Returns whether it has a quorum, and for how long that has been so.
    pub(super) fn quorum(&self, now: Instant) -> (bool, Duration) {
        let has_quorum = self.0.view.load().own.has_quorum;
        let changed = Duration::from_millis(self.0.quorum_changed_ms.load(Ordering::SeqCst));
        (has_quorum, self.time(now).saturating_sub(changed))
    }

    /// Converts a moment to the time of the state machines.
    pub(super) fn time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.0.started)
    }

    pub(super) fn member(&self, id: &str) -> Option<Member> {
        self.0.members.lock().get(id).cloned()
    }

    /// Enters a phase, unless it is in a later one.
    pub(super) fn enter(&self, next: Phase) {
        let mut phase = self.0.phase.lock();
        *phase = next.max(*phase);
    }

    /// Announces that this generator stops for good.
    pub(super) fn retire(&self) {
        self.0.is_retiring.store(true, Ordering::Relaxed);
    }

    pub(super) fn note_proven_epoch(&self, epoch: u64) {
        self.0.proven_epoch.store(epoch, Ordering::Relaxed);
    }

    /// Includes a sample time in the bounds. Only a cluster with Kafka pays for keeping them on disk.
    pub(super) fn raise_sample_bound(&self, sample_ms: i64, uses_kafka: bool) {
        let Some(files) = &self.0.files else { return };
        let (bounds, is_on_disk) = &mut *self.0.bounds.lock();
        let is_outdated = bounds.raise(sample_ms);
        if uses_kafka && (is_outdated || !*is_on_disk) {
            files.write_bounds(bounds);
            *is_on_disk = true;
        } else if is_outdated && std::mem::take(is_on_disk) {
            // After a crash, an outdated file would permit samples that are out of order.
            files.remove_bounds();
        }
    }

    /// Notes that a call to a generator has failed.
    pub(super) fn suspect(&self, id: &str, now: Instant) {
        self.step(now, |voting| voting.suspect(id));
    }

    pub(super) fn is_needed(&self) -> bool {
        self.0.voting.lock().is_needed()
    }

    /// Deletes the file with the votes of the previous process. The first new vote makes it outdated.
    pub(crate) fn remove_saved_votes(&self) {
        self.0.files.iter().for_each(Files::remove_votes);
    }

    /// Returns the votes of the previous process.
    pub(super) fn take_saved_votes(&self) -> Votes {
        std::mem::take(&mut self.0.saved_votes.lock())
    }

    /// Saves the votes at a planned stop, so that the next process has the same memory.
    pub(super) fn save_votes(&self, votes: Votes) {
        if let Some(files) = &self.0.files
            && self.write_roster() == RosterFile::Current
        {
            files.write_votes(self.view().own.memory, votes);
        }
    }

    pub(super) fn remove_files(&self) {
        self.flush();
        self.0.files.iter().for_each(Files::remove_roster);
        self.0.files.iter().for_each(Files::remove_bounds);
    }

    fn step<T>(&self, now: Instant, run: impl FnOnce(&mut Voting) -> T) -> T {
        let mut voting = self.0.voting.lock();
        voting.set_time(self.time(now), self.0.clock.corrected_millis());
        let result = run(&mut voting);
        let changed_ms = voting.quorum_changed().as_millis() as u64;
        self.0.quorum_changed_ms.store(changed_ms, Ordering::SeqCst);
        // Before any heartbeat with the result, because tenants must stop voting in a sealed epoch.
        self.0.view.store(Arc::clone(voting.view()));
        result
    }

    /// Notes the addresses of the members, and returns what the ring says about the other nodes.
    fn observe(&self, observation: &Observation, view: &View) -> Gossip {
        let mut known = self.0.members.lock();
        known.retain(|id, _| view.peers.contains_key(&**id));
        let mut nodes = Vec::new();
        for member in &observation.members {
            known.insert(Arc::clone(&member.id), member.clone());
            if *member.id == view.id {
                if member.state != MemberState::Joining {
                    self.enter(Phase::Running);
                }
            } else if member.role == Role::Distributor || member.role.generates() {
                nodes.push(Sighting {
                    node: Identity {
                        id: member.id.to_string(),
                        incarnation: member.incarnation,
                        memory: member.incarnation,
                        zone: member.zone.to_string(),
                        is_generator: member.role.generates(),
                    },
                    is_alive: member.is_alive,
                    is_leaving: member.state == MemberState::Leaving,
                });
            }
        }
        Gossip {
            nodes,
            forgotten: observation.forgotten.clone(),
            ..Gossip::default()
        }
    }

    /// Finds the address for each heartbeat. Those without one fail.
    fn address(&self, due: Vec<(NodeId, Heartbeat)>, now: Instant) -> Vec<(Member, Heartbeat)> {
        let mut addressed = Vec::new();
        for (id, heartbeat) in due {
            if let Some(member) = self.member(&id) {
                addressed.push((member, heartbeat));
            } else {
                let reason = "it is a voter, but not in the ring".to_owned();
                addressed.extend(self.answered(
                    &id,
                    now,
                    Err(Failure {
                        reason,
                        is_refused: true,
                    }),
                    now,
                ));
            }
        }
        addressed
    }
}

impl Health {
    fn update(&mut self, voting: &Voting) {
        let (view, unanswered) = (voting.view(), voting.unanswered());
        for (id, reason) in unanswered
            .iter()
            .filter(|(id, _)| !self.unanswered.contains_key(*id))
        {
            tracing::warn!("this generator gets no answer from {id}: {reason}");
        }
        for generator in self
            .unanswered
            .keys()
            .filter(|id| !unanswered.contains_key(*id))
        {
            tracing::info!(
                generator,
                "a generator answers again, or has left the cluster"
            );
        }
        (self.unanswered, self.cut_off) = (unanswered, voting.cut_off());
        if view.own.has_quorum {
            if self.has_quorum.replace(true) == Some(false) {
                tracing::info!("this generator reaches a majority of the voters again");
            }
        } else if voting.lacks_quorum() && self.has_quorum.replace(false) != Some(false) {
            tracing::warn!(
                "this generator reaches no majority of the voters, so it writes no samples, and after 30 s at most \
                 fallback series; if the others are gone for good, run `spanmillctl ring forget` for them"
            );
        }
    }
}
