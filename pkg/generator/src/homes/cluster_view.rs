//! A generator's view of the cluster: whether it has a quorum, and whether the view is current.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ring::{Member, MemberState, Placement};

use super::Homes;

/// The time after which a generator that has started, continued or regained its quorum has heard of all live
/// nodes. Before that, a node that seems dead may be alive.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// The time between two ticks that means that this process was frozen. Others declare it dead after 1.6 s.
const STALL: Duration = Duration::from_millis(1_500);

/// How long a generator waits for the others after a restart of the whole cluster.
const MAX_WAIT_FOR_GENERATORS: Duration = Duration::from_secs(60);

/// The ring as a generator sees it now.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The members and their tokens.
    pub placement: Arc<Placement>,
    /// The ids of members that still count as alive, but have been silent for half of the time that it takes to
    /// be declared dead.
    pub silent: Vec<Arc<str>>,
}

/// The conclusions from an [`Observation`].
#[derive(Debug, Default)]
pub(super) struct ClusterView {
    pub(super) placement: Arc<Placement>,
    /// Increases whenever the placement changes.
    pub(super) generation: u64,
    /// Since when this generator has had a quorum; `None` if it has none.
    quorum_since: Option<Instant>,
    /// Since when this generator has had no quorum; `None` if it has one.
    no_quorum_since: Option<Instant>,
    /// Whether it has a quorum without the silent members.
    has_fresh_quorum: bool,
    /// The last time at which its quorum depended on silent members. Other nodes may have declared it dead then.
    nearly_cut_off_at: Option<Instant>,
    /// Whether no other generator is known, and whether all known ones are alive.
    is_alone: bool,
    is_complete: bool,
    /// Whether it waits for generators that may have saved states.
    is_waiting: bool,
    /// The members that have just started and were never alive, with the time at which they appeared.
    newcomers: Vec<(Arc<str>, Instant)>,
    observed_at: Option<Instant>,
    /// The end of the last freeze of this process.
    stalled_at: Option<Instant>,
}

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
    /// Updates the view of the cluster.
    pub(super) fn observe(&self, Observation { placement, silent }: Observation, now: Instant) {
        let (before, own) = (self.state.view.load(), &self.state.identity.id);
        let members = placement.members();
        // A new node seems dead until its first heartbeats arrive. Many at once must not take the quorum away.
        let newcomers = before.newcomers(members, self.state.identity.incarnation, now);
        let voters: Vec<_> = members
            .iter()
            .filter(|it| newcomers.iter().all(|(id, _)| *id != it.id))
            .collect();
        let has_quorum = is_quorum(&voters, |member| member.is_alive);
        self.state.metrics.set_quorum(has_quorum);
        let others = || {
            members
                .iter()
                .filter(|it| it.role.generates() && it.can_be_home && it.id != *own)
        };
        let mut awaited = self.state.awaited.lock();
        awaited.take_if(|awaited| awaited.is_over(others(), now));
        let has_stalled = before
            .observed_at
            .is_some_and(|at| now.duration_since(at) >= STALL);
        let has_fresh_quorum = is_quorum(&voters, |it| it.is_alive && !silent.contains(&it.id));
        let is_nearly_cut_off = has_quorum && !has_fresh_quorum;
        let view = ClusterView {
            generation: before.generation + u64::from(!Arc::ptr_eq(&before.placement, &placement)),
            quorum_since: has_quorum.then(|| before.quorum_since.unwrap_or(now)),
            no_quorum_since: (!has_quorum).then(|| before.no_quorum_since.unwrap_or(now)),
            has_fresh_quorum,
            nearly_cut_off_at: is_nearly_cut_off
                .then_some(now)
                .or(before.nearly_cut_off_at),
            is_alone: others().next().is_none(),
            is_complete: others().all(|other| other.is_alive),
            is_waiting: awaited.is_some(),
            newcomers,
            observed_at: Some(now),
            stalled_at: has_stalled.then_some(now).or(before.stalled_at),
            placement: Arc::clone(&placement),
        };
        match (before.has_lost_quorum(), view.has_lost_quorum()) {
            (true, false) => tracing::info!("this generator reaches half of the nodes again"),
            (false, true) => tracing::warn!(
                "this generator reaches fewer than half of the nodes, so it writes no samples; if the others are \
                 gone for good, run `spanmillctl ring forget` for them"
            ),
            _ => {}
        }
        self.state.view.store(Arc::new(view));
    }
}

impl ClusterView {
    /// Returns whether it has had no quorum for [`SETTLING_TIME`]. Shorter periods are normal after a start.
    fn has_lost_quorum(&self) -> bool {
        let times = self.no_quorum_since.zip(self.observed_at);
        times.is_some_and(|(since, now)| now.duration_since(since) >= SETTLING_TIME)
    }

    /// Returns the newcomers among the members of the next view. `started_ms` is the incarnation of this node.
    fn newcomers(
        &self,
        members: &[Member],
        started_ms: u64,
        now: Instant,
    ) -> Vec<(Arc<str>, Instant)> {
        let candidates = members
            .iter()
            .filter(|it| !it.is_alive && it.incarnation > started_ms);
        let newcomers = candidates.filter_map(|member| {
            let known = self
                .newcomers
                .iter()
                .find(|(id, _)| *id == member.id)
                .cloned();
            known.or_else(|| {
                self.member(&member.id)
                    .is_none()
                    .then(|| (Arc::clone(&member.id), now))
            })
        });
        newcomers
            .filter(|(_, since)| now.duration_since(*since) < SETTLING_TIME)
            .collect()
    }

    /// Returns whether this process has stood still after a time, for so long that others may take it for dead.
    pub(super) fn was_frozen_since(&self, time: Instant, now: Instant) -> bool {
        let last_tick = self.observed_at.unwrap_or(time).max(time);
        now.saturating_duration_since(last_tick) >= STALL
            || self.stalled_at.is_some_and(|at| at > time)
    }

    /// Returns whether this generator reaches enough nodes to be a home.
    pub(super) fn has_quorum(&self) -> bool {
        self.quorum_since.is_some()
    }

    /// Returns whether it may become the home of a tenant. A generator that is being cut off may see the home die
    /// a moment before the others, so these must not be silent.
    pub(super) fn may_claim(&self, now: Instant) -> bool {
        self.has_fresh_quorum && self.is_reliable(now) && !self.is_waiting
    }

    /// Returns whether a home may send samples that no other generator has confirmed. It must be sure that it is
    /// not the one that is cut off, and was not when the copy failed.
    pub(super) fn may_write_unconfirmed(&self, now: Instant) -> bool {
        let is_long_ago = |at| now.saturating_duration_since(at) >= SETTLING_TIME;
        self.has_fresh_quorum
            && self.nearly_cut_off_at.is_none_or(is_long_ago)
            && self.is_reliable(now)
    }

    /// Returns whether it has a quorum, and the generators that seem dead are really out of reach.
    fn is_reliable(&self, now: Instant) -> bool {
        let age = |time: Option<Instant>| time.map(|time| now.saturating_duration_since(time));
        let is_current = age(self.observed_at).is_some_and(|age| age < STALL)
            && age(self.stalled_at).is_none_or(|age| age >= SETTLING_TIME);
        age(self.quorum_since).is_some_and(|age| self.is_complete || age >= SETTLING_TIME)
            && (is_current || self.is_alone)
    }

    pub(super) fn member(&self, id: &str) -> Option<&Member> {
        self.placement.member(self.placement.index_of(id)?)
    }

    pub(super) fn is_alive(&self, id: &str) -> bool {
        self.member(id).is_some_and(|member| member.is_alive)
    }

    /// Returns whether a member accepts spans.
    pub(super) fn is_active(&self, id: &str) -> bool {
        self.member(id)
            .is_some_and(|it| it.is_alive && it.state == MemberState::Active)
    }

    /// Returns all generators that can have the state of a tenant, dead or alive, including this one.
    pub(super) fn generators(&self) -> impl Iterator<Item = &Member> {
        let members = self.placement.members().iter();
        members.filter(|member| member.role.generates() && member.can_be_home)
    }
}

impl Awaited {
    fn is_over<'a>(&mut self, others: impl Iterator<Item = &'a Member>, now: Instant) -> bool {
        let alive: Vec<_> = others
            .filter(|other| other.is_alive && other.state != MemberState::Leaving)
            .collect();
        // The incarnation is the time of the start. Such a generator has taken the states of those that stopped.
        if alive
            .iter()
            .any(|other| other.incarnation < self.stopped_ms)
        {
            return true;
        }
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

/// Returns whether a generator that sees these members may write samples.
pub fn has_quorum(members: &[Member]) -> bool {
    is_quorum(&members.iter().collect::<Vec<_>>(), |it| it.is_alive)
}

/// Returns whether the reached members are enough to have the only home of a tenant.
fn is_quorum(members: &[&Member], is_reached: impl Fn(&Member) -> bool) -> bool {
    let reached = members.iter().filter(|member| is_reached(member)).count();
    let mut generators = members.iter().filter(|member| member.role.generates());
    // Of two halves, the one with the first member counts. Of two nodes, each has to survive the other's crash.
    let is_deciding_half = members.len() == 2 || members.first().is_some_and(|it| is_reached(it));
    !members.is_empty()
        && (2 * reached > members.len()
            || 2 * reached == members.len() && is_deciding_half
            || generators.all(|it| is_reached(it)))
}

#[cfg(test)]
mod tests {
    use ring::Role;

    use super::*;
    use crate::homes::simulation::member;

    #[test]
    fn quorum_needs_half_of_the_nodes_or_all_generators() {
        // Generators and distributors; capital letters are reached.
        for (nodes, want) in [
            ("G", true),
            ("gG", true),
            ("Ggg", false),
            ("gGG", true),
            ("GGgg", true),
            ("ggGG", false),
            ("DDggG", true),
            ("ddgGG", false),
            ("dddGG", true),
            ("", false),
        ] {
            let members = nodes.chars().enumerate().map(|(number, letter)| Member {
                role: if letter.eq_ignore_ascii_case(&'g') {
                    Role::Generator
                } else {
                    Role::Distributor
                },
                is_alive: letter.is_uppercase(),
                ..member(number)
            });
            let members: Vec<_> = members.collect();
            assert_eq!(has_quorum(&members), want, "{nodes}");
        }
    }

    #[test]
    fn node_that_started_later_is_a_newcomer_until_it_is_alive_or_two_seconds_have_passed() {
        let node = |number, incarnation, is_alive| Member {
            incarnation,
            is_alive,
            ..member(number)
        };
        let members = [
            node(0, 5, true),
            node(1, 4, false),
            node(2, 6, false),
            node(3, 6, true),
        ];
        let start = Instant::now();
        let newcomers = ClusterView::default().newcomers(&members, 5, start);
        assert_eq!(newcomers, [("node-2".into(), start)]);
        let view = ClusterView {
            newcomers,
            placement: Arc::new(Placement::new(members.to_vec())),
            ..ClusterView::default()
        };
        assert_eq!(view.newcomers(&members, 5, start + STALL), view.newcomers);
        assert_eq!(view.newcomers(&members, 5, start + SETTLING_TIME), []);
    }
}
