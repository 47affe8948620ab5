//! The file `generators`: after a stop of a whole cluster of 0.1.0, a generator waits for the others.
//!
//! A claim waits for the generator that the votes name as the home of its tenant. That cannot replace this wait:
//! the second 0.1.0 saves no votes, and those of the third name no home. A claim would find no trace of an absent
//! generator's tenants, and start them at 0.

use std::fs;
use std::time::{Duration, Instant};

use homes::limits::MAX_CLOCK_LEAD_MS;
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
    /// The ids of the generators that have not returned yet.
    generators: Vec<String>,
    /// The time of the stop, in milliseconds since the Unix epoch.
    stopped_ms: u64,
    /// The time for which it has waited with a quorum. Without one, it may be waiting for the old cluster to stop.
    waited: Duration,
    /// The time of the previous check, if it had a quorum then.
    last_quorum: Option<Instant>,
}

impl Homes {
    /// Reads the list of the other generators at the last stop. Returns whether the file has to stay: the next process
    /// needs it if this one ends before the wait does.
    pub(crate) fn restore_awaited_generators(&self, state_dir: &StateDir) -> bool {
        let Ok(text) = fs::read_to_string(state_dir.path().join(GENERATORS_FILE)) else {
            return false;
        };
        if text.starts_with(NO_WAIT) {
            remove_list(state_dir);
            return false;
        }
        let mut lines = text.lines();
        *self.state.awaited.lock() = Some(Awaited {
            stopped_ms: lines.next().and_then(|line| line.parse().ok()).unwrap_or(0),
            generators: lines.map(str::to_owned).collect(),
            waited: Duration::ZERO,
            last_quorum: None,
        });
        true
    }

    /// Returns whether it must not become a home yet.
    pub(super) fn awaits_generators(&self, placement: &Placement, now: Instant) -> bool {
        let view = self.state.voter.view();
        let members = placement.members().iter();
        let others = members.filter(|member| view.peers.contains_key(&*member.id));
        let mut awaited = self.state.awaited.lock();
        let ended = awaited.take_if(|awaited| awaited.is_over(others, view.own.has_quorum, now));
        if ended.is_some()
            && let Some(state_dir) = &self.tenants.state_dir
        {
            remove_list(state_dir);
        }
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
        // the time of its start, but by another clock. One that is not in the list may have waited at the version gate.
        let before_ms = self.stopped_ms.saturating_add_signed(-MAX_CLOCK_LEAD_MS);
        if alive
            .iter()
            .filter(|other| self.generators.iter().any(|id| *other.id == **id))
            .any(|other| other.incarnation < before_ms && other.state != MemberState::Leaving)
        {
            return true;
        }
        // One that is about to stop counts, too: it waits for this one to take its tenants.
        self.generators
            .retain(|id| alive.iter().all(|other| *other.id != **id));
        if has_quorum && let Some(last) = self.last_quorum {
            self.waited += now.saturating_duration_since(last);
        }
        self.last_quorum = has_quorum.then_some(now);
        let is_late = self.waited >= MAX_WAIT_FOR_GENERATORS;
        if is_late && !self.generators.is_empty() {
            tracing::warn!(
                generators = self.generators.join(", "),
                "generators have not returned after a restart; counters that they saved begin at 0"
            );
        }
        is_late || self.generators.is_empty()
    }
}

fn remove_list(state_dir: &StateDir) {
    // A file that stays only makes the next start wait.
    let _ = fs::remove_file(state_dir.path().join(GENERATORS_FILE));
}

#[cfg(test)]
mod tests {
    use placement::{MemberState, Role};

    use super::*;

    /// Returns an active generator.
    fn member(number: usize) -> Member {
        Member {
            id: format!("node-{number}").into(),
            incarnation: 1,
            role: Role::Generator,
            state: MemberState::Active,
            zone: "".into(),
            address: ([127, 0, 0, 1], 9095).into(),
            token_seed: number as u64,
            tokens: placement::tokens::TOKENS,
            version: "".into(),
            is_alive: true,
        }
    }

    #[test]
    fn earlier_process_ends_the_wait_only_if_it_was_a_member_at_the_stop() {
        for (number, want) in [(1, true), (3, false)] {
            let mut awaited = Awaited {
                generators: vec!["node-1".to_owned(), "node-2".to_owned()],
                stopped_ms: 1 << 40,
                waited: Duration::ZERO,
                last_quorum: None,
            };
            let is_over = awaited.is_over([member(number)].iter(), true, Instant::now());
            assert_eq!(is_over, want, "node-{number}");
        }
    }

    #[test]
    fn only_time_with_a_quorum_counts_as_waiting() {
        let mut awaited = Awaited {
            generators: vec!["absent".to_owned()],
            stopped_ms: 0,
            waited: Duration::ZERO,
            last_quorum: None,
        };
        let start = Instant::now();
        let end = (0..1_000).find(|second| {
            let now = start + Duration::from_secs(*second);
            awaited.is_over(std::iter::empty(), !(3..500).contains(second), now)
        });
        assert_eq!(end, Some(558));
    }
}
