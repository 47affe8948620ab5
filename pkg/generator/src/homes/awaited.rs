//! After a restart of the whole cluster, a generator waits for the others, which have saved their tenants.
//!
//! This only follows a stop during which a generator ran an earlier version. Otherwise the votes name the generator to wait for.

use std::time::{Duration, Instant};

use placement::{Member, MemberState, Placement};

use super::Homes;

/// How long a generator waits for the others after a restart of the whole cluster.
const MAX_WAIT_FOR_GENERATORS: Duration = Duration::from_secs(60);

/// The other generators at the last planned stop. They may have saved the states of tenants.
#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) generators: Vec<String>,
    /// The time of the stop, in milliseconds since the Unix epoch.
    pub(super) stopped_ms: u64,
    /// The time of the first tick.
    pub(super) since: Option<Instant>,
}

impl Homes {
    /// Returns whether it must not become a home yet.
    pub(super) fn awaits_generators(&self, placement: &Placement, now: Instant) -> bool {
        let view = self.state.voter.view();
        let members = placement.members().iter();
        let others = members.filter(|member| view.peers.contains_key(&*member.id));
        let mut awaited = self.state.awaited.lock();
        awaited.take_if(|awaited| awaited.is_over(others, now));
        awaited.is_some()
    }
}

impl Awaited {
    fn is_over<'a>(&mut self, others: impl Iterator<Item = &'a Member>, now: Instant) -> bool {
        let alive: Vec<_> = others.filter(|other| other.is_alive).collect();
        // The incarnation is the time of the start. Such a generator has taken the states of those that stopped.
        if alive
            .iter()
            .any(|other| other.incarnation < self.stopped_ms && other.state != MemberState::Leaving)
        {
            return true;
        }
        // One that is about to stop counts, too: it waits for this one to take its tenants.
        self.generators
            .retain(|id| alive.iter().all(|other| *other.id != **id));
        let is_late = now.duration_since(*self.since.get_or_insert(now)) >= MAX_WAIT_FOR_GENERATORS;
        if is_late && !self.generators.is_empty() {
            tracing::warn!(
                generators = self.generators.join(", "),
                "generators have not returned after a restart; counters that they saved begin at 0"
            );
        }
        is_late || self.generators.is_empty()
    }
}
