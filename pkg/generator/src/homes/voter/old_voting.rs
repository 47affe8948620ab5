//! The I/O of the old voting: its bounds for sample times, and the switch to the log.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use consensus::Founding;
use homes::{Gossip, PlannedLog, SampleBounds, Voting};
use parking_lot::Mutex;
use placement::Agreement;
use prost::Message as _;

use super::Voter;
use super::files::{Files, Votes};
use super::log::log_view;

/// How long a generator remembers a request for the switch, because the node that gossips it may crash.
const REQUEST_LIFETIME: Duration = Duration::from_secs(60);

/// What a [`Voter`] keeps only for the old voting.
#[derive(Debug, Default)]
pub(super) struct OldVoting {
    proven_epoch: AtomicU64,
    /// The bounds for sample times, and whether they are kept on disk.
    bounds: Mutex<(SampleBounds, bool)>,
    switch_requested: Mutex<Option<Instant>>,
    /// Whether this process has used the old voting, and has seen no leader of a log since.
    was_used_last: AtomicBool,
}

impl OldVoting {
    pub(super) fn restore(voting: &mut Voting, files: Option<&Files>, votes: &Votes) -> Self {
        if files.is_some_and(Files::has_states_without_a_roster) {
            voting.start_on_old_voting();
        }
        let memory = voting.view().own.memory;
        let bounds = files.and_then(Files::read_bounds);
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
        if is_on_disk && let Some(files) = files {
            files.write_bounds(&bounds);
        }
        Self {
            bounds: Mutex::new((bounds, is_on_disk)),
            ..Self::default()
        }
    }
}

impl Voter {
    /// Makes a new cluster start on the old voting. Call this before the first tick.
    pub fn start_on_old_voting(&self) {
        self.0.voting.lock().start_on_old_voting();
    }

    /// Returns the protocol that this generator follows.
    pub fn agreement(&self) -> Agreement {
        let view = self.view();
        match (view.log, &view.roster) {
            _ if !self.is_generator() => Agreement::Unknown,
            (Some(_), _) if self.0.old.was_used_last.load(Ordering::Relaxed) => {
                Agreement::Switching
            }
            (Some(_), _) => Agreement::Log,
            (None, Some(_)) => Agreement::OldVoting,
            (None, None) => Agreement::Unknown,
        }
    }

    pub(in crate::homes) fn note_proven_epoch(&self, epoch: u64) {
        self.0.old.proven_epoch.store(epoch, Ordering::Relaxed);
    }

    /// Includes a sample time in the bounds. Only a cluster with Kafka pays for keeping them on disk.
    pub(in crate::homes) fn raise_sample_bound(&self, sample_ms: i64, uses_kafka: bool) {
        let Some(files) = &self.0.files else { return };
        let (bounds, is_on_disk) = &mut *self.0.old.bounds.lock();
        let is_outdated = bounds.raise(sample_ms);
        if uses_kafka && (is_outdated || !*is_on_disk) {
            files.write_bounds(bounds);
            *is_on_disk = true;
        } else if is_outdated && std::mem::take(is_on_disk) {
            // After a crash, an outdated file would permit samples that are out of order.
            files.remove_bounds();
        }
    }

    /// Completes the input of a tick. It plans a log while the switch is requested, and starts the one that is chosen.
    pub(super) fn tick_old_voting(
        &self,
        voting: &Voting,
        gossip: &mut Gossip,
        is_switch_requested: bool,
        now: Instant,
    ) {
        let (old, view) = (&self.0.old, voting.view());
        gossip.proven_epoch = old.proven_epoch.load(Ordering::Relaxed);
        let Some(log) = self.log().filter(|_| self.is_generator()) else {
            return;
        };
        let is_used = view.log.is_none() && view.roster.is_some();
        if is_used || gossip.log.leader.is_some() {
            old.was_used_last.store(is_used, Ordering::Relaxed);
        }
        let mut requested = old.switch_requested.lock();
        requested.take_if(|at| now >= *at + REQUEST_LIFETIME);
        if is_switch_requested {
            requested.get_or_insert(now);
        }
        let founding = requested
            .filter(|_| is_used)
            .and_then(|_| log.plan(voting.new_log_ms()));
        gossip.switch_to = founding.map(|founding| PlannedLog {
            log: log_view(founding.log),
            generation: founding.log.generation,
            founding: founding.encode_to_vec(),
        });
        // If these bytes are damaged, gossip brings the log from another generator.
        if let Some(chosen) = voting.chosen_log()
            && let Ok(founding) = Founding::decode(&chosen.founding[..])
        {
            log.adopt(&founding);
        }
    }
}
