//! The lifecycle of this node in the ring: it accepts no spans until it is ready, then more in
//! steps.

use std::time::{Duration, Instant};

use placement::tokens::TOKENS;
use placement::{Member, MemberState, Role};

/// The number of tokens that an active generator gets in each step: a quarter of all. So it creates
/// its first series and connections under a part of the load, and the other generators do not have
/// to transfer all waiting edges at once.
const STEP: u16 = TOKENS / 4;
/// The duration of a step.
const STEP_TIME: Duration = Duration::from_secs(1);
/// How long fewer than half of the generators have to be active before a quarantine ends early. After a start or a
/// pause, a node needs some rounds of gossip to see the others.
const NEEDED_AFTER: Duration = Duration::from_secs(2);

/// The state that this node advertises, and the number of its tokens.
#[derive(Clone, Debug)]
pub struct Lifecycler {
    role: Role,
    /// The state that was set last.
    state: MemberState,
    /// The time from which tokens are added in steps.
    since: Instant,
    quarantine: Option<Quarantine>,
    /// Whether it is read-only instead of active.
    is_read_only: bool,
    /// Whether another node with its id started earlier.
    is_duplicate: bool,
    /// Whether it is joining instead of active, because of a fault.
    is_suspended: bool,
}

/// The time after repeated crashes in which a generator is read-only instead of active.
#[derive(Clone, Debug)]
struct Quarantine {
    until: Instant,
    /// The time since which this generator could be active, and too few others are.
    needed_since: Option<Instant>,
}

impl Lifecycler {
    /// Creates the state of a node that joins.
    pub fn new(role: Role, now: Instant) -> Self {
        Self {
            role,
            state: MemberState::Joining,
            since: now,
            quarantine: None,
            is_read_only: false,
            is_duplicate: false,
            is_suspended: false,
        }
    }

    /// Sets the state. Setting the same state again changes nothing.
    pub fn set_state(&mut self, state: MemberState, now: Instant) {
        if self.state != state {
            self.state = state;
            self.since = now;
        }
    }

    /// Makes the node read-only instead of active, until [`review_quarantine`](Self::review_quarantine)
    /// finds that the time is over or that fewer than half of the generators are active.
    pub fn quarantine(&mut self, until: Instant) {
        self.quarantine = Some(Quarantine {
            until,
            needed_since: None,
        });
    }

    /// Ends the quarantine if that is due. It does not begin again when another generator becomes
    /// active, because two generators in quarantine would keep giving way to each other. `members` include this node.
    pub fn review_quarantine(&mut self, members: &[Member], now: Instant) {
        let Some(quarantine) = &mut self.quarantine else {
            return;
        };
        // After repeated power failures all generators are in quarantine, and the first to start must not get all tenants.
        let generators = members
            .iter()
            .filter(|it| it.role.generates() && it.is_alive);
        let count = |state| generators.clone().filter(|it| it.state == state).count();
        let is_needed = self.state == MemberState::Active
            && !self.is_suspended
            && count(MemberState::Active) < count(MemberState::ReadOnly);
        quarantine.needed_since = is_needed.then(|| quarantine.needed_since.unwrap_or(now));
        if now >= quarantine.until {
            tracing::info!(
                "this generator has run for longer than before its crashes; it gets tenants again"
            );
        } else if quarantine
            .needed_since
            .is_some_and(|since| now >= since + NEEDED_AFTER)
        {
            tracing::warn!(
                "more generators are read-only than active; this one gets tenants despite its crashes"
            );
        } else {
            return;
        }
        self.quarantine = None;
        self.since = now;
    }

    /// Sets whether the node is read-only instead of active.
    pub fn set_read_only(&mut self, is_read_only: bool, now: Instant) {
        if self.is_read_only && !is_read_only {
            self.since = now;
        }
        self.is_read_only = is_read_only;
    }

    /// Sets whether another node with the same id started earlier. While that is the case, this
    /// node is joining, whatever state was set.
    pub fn set_duplicate(&mut self, is_duplicate: bool, now: Instant) {
        if self.is_duplicate && !is_duplicate {
            self.since = now;
        }
        self.is_duplicate = is_duplicate;
    }

    /// Sets whether the node is joining instead of active.
    pub fn set_suspended(&mut self, is_suspended: bool, now: Instant) {
        if self.is_suspended && !is_suspended {
            self.since = now;
        }
        self.is_suspended = is_suspended;
    }

    /// Returns the state, and the number of tokens for which the node accepts spans.
    pub fn at(&self, now: Instant) -> (MemberState, u16) {
        if self.is_duplicate {
            return (MemberState::Joining, 0);
        }
        let state = match self.state {
            MemberState::Active if self.is_suspended => MemberState::Joining,
            MemberState::Active if self.is_read_only || self.quarantine.is_some() => {
                MemberState::ReadOnly
            }
            state => state,
        };
        let tokens = match state {
            _ if !self.role.generates() => 0,
            MemberState::Joining => 0,
            MemberState::Active => {
                let steps =
                    now.saturating_duration_since(self.since).as_nanos() / STEP_TIME.as_nanos();
                let steps = u16::try_from(steps).unwrap_or(u16::MAX).saturating_add(1);
                STEP.saturating_mul(steps).min(TOKENS)
            }
            MemberState::Leaving | MemberState::ReadOnly | MemberState::Unknown => TOKENS,
        };
        (state, tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_generator_gets_its_tokens_in_steps() {
        let start = Instant::now();
        let mut node = Lifecycler::new(Role::Generator, start);
        let at =
            |node: &Lifecycler, seconds: f64| node.at(start + Duration::from_secs_f64(seconds));
        assert_eq!(at(&node, 60.0), (MemberState::Joining, 0));
        node.set_state(MemberState::Active, start + Duration::from_secs(60));
        for (seconds, tokens) in [
            (60.0, 128),
            (60.999, 128),
            (61.0, 256),
            (62.0, 384),
            (63.0, 512),
            (1e6, 512),
        ] {
            assert_eq!(
                at(&node, seconds),
                (MemberState::Active, tokens),
                "{seconds}"
            );
        }
        node.set_state(MemberState::Active, start + Duration::from_secs(70));
        assert_eq!(at(&node, 70.0), (MemberState::Active, 512), "it was active");
        node.set_state(MemberState::Leaving, start + Duration::from_secs(80));
        assert_eq!(at(&node, 80.0), (MemberState::Leaving, 512));
        node.set_state(MemberState::Active, start + Duration::from_secs(90));
        assert_eq!(at(&node, 90.0), (MemberState::Active, 128), "it comes back");
    }

    #[test]
    fn read_only_node_becomes_active_again_in_steps() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut node = Lifecycler::new(Role::Generator, start);
        node.set_read_only(true, start);
        assert_eq!(node.at(start), (MemberState::Joining, 0));
        node.set_state(MemberState::Active, start);
        assert_eq!(node.at(at(10)), (MemberState::ReadOnly, 512));
        node.set_read_only(false, at(10));
        assert_eq!(node.at(at(10)), (MemberState::Active, 128));
        node.set_read_only(false, at(20));
        assert_eq!(node.at(at(20)), (MemberState::Active, 512), "it was active");
        node.set_read_only(true, at(20));
        node.set_state(MemberState::Leaving, at(20));
        assert_eq!(node.at(at(20)), (MemberState::Leaving, 512));
    }

    #[test]
    fn quarantine_lasts_until_its_end_or_until_no_other_generator_is_active() {
        for (case, alone, suspended, want) in [
            ("others are active", 0..0, 0..0, 60),
            ("the only generator", 0..99, 0..0, 2),
            ("the others die", 20..99, 0..0, 22),
            ("the others seem dead after a pause", 20..22, 0..0, 60),
            ("it finds its cluster late", 0..11, 0..10, 60),
        ] {
            let start = Instant::now();
            let mut node = Lifecycler::new(Role::Generator, start);
            node.quarantine(start + Duration::from_secs(60));
            node.set_state(MemberState::Active, start);
            let first_active = (0..99).find_map(|second| {
                let now = start + Duration::from_secs(second);
                let mut other = crate::test_members::generator(1);
                other.is_alive = !alone.contains(&second);
                node.set_suspended(suspended.contains(&second), now);
                let mut own = crate::test_members::generator(0);
                own.state = node.at(now).0;
                node.review_quarantine(&[own, other], now);
                let (state, tokens) = node.at(now);
                (state == MemberState::Active).then_some((second, tokens))
            });
            assert_eq!(first_active, Some((want, STEP)), "{case}");
        }
    }

    #[test]
    fn quarantine_ends_early_if_fewer_than_half_of_the_generators_are_active() {
        use MemberState::{Active, Joining, Leaving, ReadOnly};
        for (others, want) in [
            (&[Active][..], ReadOnly),
            (&[Active, ReadOnly], Active),
            (&[Active, Active, ReadOnly], ReadOnly),
            (&[Active, Active, ReadOnly, ReadOnly], Active),
            (&[Active, Joining, Leaving], ReadOnly),
            (&[Joining, Leaving], Active),
        ] {
            let start = Instant::now();
            let mut node = Lifecycler::new(Role::Generator, start);
            node.quarantine(start + Duration::from_secs(60));
            node.set_state(Active, start);
            let member = |(number, state): (u64, &MemberState)| Member {
                state: *state,
                ..crate::test_members::generator(number)
            };
            let states = others.iter().chain(&[ReadOnly]);
            let members: Vec<_> = (0..).zip(states).map(member).collect();
            node.review_quarantine(&members, start);
            node.review_quarantine(&members, start + NEEDED_AFTER);
            assert_eq!(node.at(start + NEEDED_AFTER).0, want, "{others:?}");
        }
    }

    #[test]
    fn distributor_has_no_tokens() {
        let start = Instant::now();
        let mut node = Lifecycler::new(Role::Distributor, start);
        node.set_state(MemberState::Active, start);
        assert_eq!(node.at(start), (MemberState::Active, 0));
    }

    #[test]
    fn later_one_of_two_nodes_with_the_same_id_is_joining() {
        let start = Instant::now();
        let mut node = Lifecycler::new(Role::Generator, start);
        node.set_duplicate(true, start);
        node.set_state(MemberState::Active, start);
        let later = start + Duration::from_secs(10);
        assert_eq!(node.at(later), (MemberState::Joining, 0));
        node.set_duplicate(false, later);
        assert_eq!(node.at(later), (MemberState::Active, 128));
    }
}
