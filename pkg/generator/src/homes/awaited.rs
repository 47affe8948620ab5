//! The file `generators`: after a stop of a whole cluster of 0.1.0, a generator waits for the others.
//!
//! A claim waits for the generator that the votes name as the home of its tenant. That cannot replace this wait:
//! the second 0.1.0 saves no votes, and those of the third name no home. A claim would find no trace of an absent
//! generator's tenants, and start them at 0.

use std::fs;
use std::time::{Duration, Instant};

use homes::limits::MAX_CLOCK_LEAD_MS;
use lifecycle::durable_files::Replacement;
use placement::{Member, MemberState, Placement};

use super::Homes;
use crate::state::directory::StateDir;

/// How long a generator waits for the others after a restart of the whole cluster.
const MAX_WAIT_FOR_GENERATORS: Duration = Duration::from_secs(60);

/// The name of the file with the time of the stop, and the other generators at that time, one on each line.
const GENERATORS_FILE: &str = "generators";
/// The start of that file if 0.2.0 has written it, and its votes say which generators to wait for.
const NO_WAIT: &str = "+";

/// The other generators at the last planned stop. They may have saved the states of tenants.
#[derive(Debug)]
pub(super) struct Awaited {
    /// The content of the file.
    text: String,
    /// The ids of the generators that have not returned yet.
    generators: Vec<String>,
    /// The time of the stop, in milliseconds since the Unix epoch.
    stopped_ms: u64,
    /// The time of the first quorum. Before it, this generator may wait for the old cluster to stop.
    since: Option<Instant>,
}

impl Homes {
    /// Reads and deletes the list of the other generators at the last stop.
    pub(crate) fn restore_awaited_generators(&self, state_dir: &StateDir) {
        let path = state_dir.path().join(GENERATORS_FILE);
        let Ok(text) = fs::read_to_string(&path) else {
            return;
        };
        // A file that stays only makes the next start wait.
        let _ = fs::remove_file(path);
        if text.starts_with(NO_WAIT) {
            return;
        }
        let mut lines = text.lines();
        *self.state.awaited.lock() = Some(Awaited {
            stopped_ms: lines.next().and_then(|line| line.parse().ok()).unwrap_or(0),
            generators: lines.map(str::to_owned).collect(),
            since: None,
            text,
        });
    }

    /// Writes the list back if the wait is not over, as after a start beside a running cluster of 0.1.0.
    pub(super) fn keep_awaited_generators(&self, state_dir: &StateDir) {
        let Some(awaited) = &*self.state.awaited.lock() else {
            return;
        };
        let path = state_dir.path().join(GENERATORS_FILE);
        let written = fs::create_dir_all(state_dir.path())
            .and_then(|()| Replacement::of(&path).write(awaited.text.as_bytes()));
        if let Err(error) = written {
            tracing::warn!(%error, "cannot save the list of generators; start all generators together, or counters may begin at 0");
        }
    }

    /// Returns whether it must not become a home yet.
    pub(super) fn awaits_generators(&self, placement: &Placement, now: Instant) -> bool {
        let view = self.state.voter.view();
        let members = placement.members().iter();
        let others = members.filter(|member| view.peers.contains_key(&*member.id));
        let mut awaited = self.state.awaited.lock();
        awaited.take_if(|awaited| awaited.is_over(others, view.own.has_quorum, now));
        awaited.is_some()
    }
}

impl Awaited {
    fn is_over<'a>(
        &mut self,
        others: impl Iterator<Item = &'a Member>,
        has_quorum: bool,
        now: Instant,
    ) -> bool {
        let alive: Vec<_> = others.filter(|other| other.is_alive).collect();
        // A generator that has run since before the stop has taken the states of those that stopped. Its incarnation is
        // the time of its start, but by another clock.
        let before_ms = self.stopped_ms.saturating_add_signed(-MAX_CLOCK_LEAD_MS);
        if alive
            .iter()
            .any(|other| other.incarnation < before_ms && other.state != MemberState::Leaving)
        {
            return true;
        }
        // One that is about to stop counts, too: it waits for this one to take its tenants.
        self.generators
            .retain(|id| alive.iter().all(|other| *other.id != **id));
        self.since = self.since.or(has_quorum.then_some(now));
        let is_late = self
            .since
            .is_some_and(|since| now >= since + MAX_WAIT_FOR_GENERATORS);
        if is_late && !self.generators.is_empty() {
            tracing::warn!(
                generators = self.generators.join(", "),
                "generators have not returned after a restart; counters that they saved begin at 0"
            );
        }
        is_late || self.generators.is_empty()
    }
}
