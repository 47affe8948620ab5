//! The state machine of one tenant on one generator: primary-backup replication, fenced by a term in the log.
//!
//! ```text
//!          probe           claim            take over
//! Helper ────────▶ Probing ──────▶ Claiming ──────────▶ Home
//!    ▲                │ give up       │ give up          │ step down
//!    └────────────────┴───────────────┴──────────────────┘
//! ```
//!
//! In every role the generator also answers other homes and candidates (`vote`), passes on counts (`increments`), and
//! keeps the counts of its ended terms (`tenure`).

mod ending;
pub(crate) mod home;
mod increments;
mod invitation;
pub(crate) mod poll;
pub(crate) mod takeover;
mod tenure;
mod unwritten;
mod vote;

use std::time::Duration;

use self::ending::Ending;
use self::home::Home;
pub use self::increments::Counts;
use self::increments::Outgoing;
use self::poll::Poll;
use self::takeover::{Claiming, Probing};
pub use self::tenure::Tenure;
pub use self::unwritten::Exposure;
use self::vote::StoredCopy;
pub use self::vote::Vote;
use crate::NodeId;
use crate::earlier_versions::lacks_epoch;
use crate::host::{Event, Host};
use crate::limits::{MAX_TENURES, RECEIPT_LIFETIME};
use crate::messages::{Answer, Kind, Outcome, Request, State, Ticket};
use crate::old_voting::tenant as old;
use crate::view::View;

/// The protocol state of one tenant on this generator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tenant {
    pub(crate) role: Role,
    pub(crate) vote: Vote,
    copy: Option<StoredCopy>,
    /// The home that has not been told yet that its copy is deleted.
    deleted_copy_of: Option<NodeId>,
    /// The ended terms of this generator, oldest first, until it knows what their successors have.
    tenures: Vec<Tenure>,
    pub(crate) outgoing: Outgoing,
    /// The other generator that was the home when this one last heard of it.
    home: Option<NodeId>,
    /// Whether another generator needs this one as the home.
    is_invited: bool,
    /// The generator that has sent the last invitation, for as long as `is_invited`.
    pub(crate) inviter: Option<NodeId>,
    /// The earliest times of the next probe and the next invitation.
    probe_at: Duration,
    invite_at: Duration,
    ending: Option<Ending>,
}

/// The counts of a tenant that a generator keeps across a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Saved {
    /// Its ended terms, oldest first.
    pub tenures: Vec<Tenure>,
    /// Its increments that no other generator has confirmed.
    pub counts: Vec<Counts>,
}

/// A tenant with everything that one step of its state machine needs.
pub struct Step<'a> {
    /// The state machine.
    pub tenant: &'a mut Tenant,
    /// The tenant's series.
    pub host: &'a mut dyn Host,
    /// The cluster. It must not be older than that of the previous step.
    pub view: &'a View,
    /// The active generators, in the order in which they should be the home.
    pub order: &'a [NodeId],
    /// The present time.
    pub now: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    #[default]
    Helper,
    Probing(Box<Probing>),
    Claiming(Box<Claiming>),
    Home(Box<Home>),
    OldProbing(Box<old::Probing>),
    OldClaiming(Box<old::Claiming>),
}

impl Tenant {
    /// Returns whether this generator has the tenant's series. It may have been replaced without knowing it.
    pub fn is_home(&self) -> bool {
        matches!(self.role, Role::Home(_))
    }

    /// Returns whether it has series that no later home is known to have.
    pub fn has_own_state(&self) -> bool {
        self.is_home() || !self.tenures.is_empty()
    }

    /// Returns whether it has counts outside its series: a copy, an ended term, or increments.
    pub fn has_counts(&self) -> bool {
        self.copy.is_some() || !self.tenures.is_empty() || !self.outgoing.is_empty()
    }

    /// Returns whether it does more for the tenant than to remember its promises.
    pub fn is_involved(&self) -> bool {
        self.role != Role::Helper
            || self.has_counts()
            || self.is_invited
            || self.ending.is_some()
            || self.deleted_copy_of.is_some()
    }

    /// Returns whether it can be deleted: no other generator relies on its promises any more.
    pub fn is_obsolete(&self, view: &View, now_ms: i64) -> bool {
        let has_expired = match view.needs_old_vote(&self.vote) {
            true => view.has_dropped(self.vote.epoch),
            false => is_older(self.vote.epoch, RECEIPT_LIFETIME, now_ms),
        };
        !self.is_involved() && (self.vote == Vote::default() || has_expired)
    }

    /// Returns the copy that this generator holds for the home.
    pub fn copy(&self) -> Option<&State> {
        self.copy.as_ref().map(|copy| &copy.state)
    }

    /// Returns the size of the copy and of the states of ended terms.
    pub fn copy_bytes(&self) -> usize {
        let ended = self.tenures.iter().flat_map(|tenure| &tenure.states);
        let states = ended.chain(self.copy());
        states.map(|state| state.body.len()).sum()
    }

    /// Returns its votes.
    pub fn vote(&self) -> &Vote {
        &self.vote
    }

    /// Returns its votes to restore them. Then the generator keeps its memory.
    pub fn vote_mut(&mut self) -> &mut Vote {
        &mut self.vote
    }

    /// Ends the pauses of probes and invitations, because the view or the order has changed.
    pub fn wake(&mut self) {
        (self.probe_at, self.invite_at) = Default::default();
    }

    /// Notes that spans wait elsewhere for a home, like an invitation. Returns the other generator that was it last.
    pub fn need_home(&mut self) -> Option<&NodeId> {
        self.is_invited |= !self.is_home();
        self.home.as_ref()
    }

    /// Deletes everything but its votes and its role as the home.
    pub fn delete_counts(&mut self) {
        let Self {
            role, vote, copy, ..
        } = std::mem::take(self);
        self.deleted_copy_of = copy.map(|it| it.source.0);
        // The generator keeps its memory, so others still rely on these promises.
        self.vote = vote;
        if let Role::Home(_) = role {
            self.role = role;
        }
    }

    /// Continues with what the previous process has saved.
    pub fn restore(&mut self, Saved { tenures, counts }: Saved) {
        // The file with the votes may be missing. The next claim must still have a higher term than these.
        let terms = tenures.iter().map(Tenure::term);
        self.vote.promised = terms.fold(self.vote.promised, u64::max);
        self.tenures = tenures;
        self.outgoing = Outgoing::restore(counts);
    }

    fn check_invariants(&self) {
        let (promised, mark) = (self.vote.promised, self.vote.mark);
        debug_assert!(mark.version.term <= promised);
        debug_assert!(
            self.copy
                .iter()
                .all(|copy| copy.state.mark.version.term <= promised)
        );
        debug_assert!(self.tenures.len() <= MAX_TENURES);
        debug_assert!(self.tenures.is_sorted_by(|a, b| a.term() < b.term()));
        debug_assert!(self.tenures.iter().all(|tenure| tenure.term() <= promised));
        match &self.role {
            Role::Helper | Role::Probing(_) | Role::OldProbing(_) => {}
            Role::Claiming(claiming) => {
                debug_assert!(claiming.record.iter().all(|it| it.term == promised))
            }
            Role::OldClaiming(claiming) => claiming.check_invariants(&self.vote),
            Role::Home(home) => {
                debug_assert!(self.home.is_none());
                home.check_invariants(&self.vote);
            }
        }
    }
}

impl<'a> Step<'a> {
    /// Does what is due.
    pub fn tick(&mut self) {
        self.expire_copy();
        self.report_deleted_copy();
        self.advance_ending();
        self.advance();
        self.send_increments();
        self.invite();
        self.tenant.check_invariants();
    }

    /// Answers the request of another generator.
    pub fn answer(&mut self, sender: &str, request: Request) -> Answer {
        let Request {
            epoch,
            lacks_processors,
            home,
            kind,
        } = request;
        self.leave_other_log();
        let is_same_log = self.view.log.is_some() && epoch == self.view.epoch();
        // The answer then says whether this generator reaches that home, and it can relay counts there.
        if let Some((home, term)) = home.filter(|(id, _)| is_same_log && *id != self.view.id) {
            self.learn(Some(&home), term);
        }
        // The request can leave a receipt, which must last for as long as its sender may repeat it.
        let stamp = self.view.log.as_ref().map_or(epoch, |_| self.stamp());
        self.tenant.vote.epoch = self.tenant.vote.epoch.max(stamp);
        // A home without processors would discard the counts of a generator that has some.
        let is_unfit = self.host.lacks_processors() && !lacks_processors;
        let shares_terms = is_same_log
            || self.view.votes_in(epoch)
            || self.view.votes_without_epoch(sender, epoch);
        let answer = match kind {
            // `Rejected` would make a home step down. Without a decision, the sender repeats its request.
            Kind::Claim(_) | Kind::Copy(_) | Kind::Mark(_) if !shares_terms => Answer::default(),
            Kind::Invite(_) if self.view.is_foreign(epoch) => Answer::default(),
            Kind::Probe => self.answer_probe(sender, lacks_processors),
            Kind::Claim(term) => self.answer_claim(sender, term, lacks_processors),
            Kind::Copy(state) => self.answer_copy(sender, state),
            Kind::Mark(mark) => self.answer_mark(sender, mark),
            Kind::Forget(version) => {
                self.forget_copy_before(version);
                // A home gets this from a holder that has deleted its copy.
                if let Role::Home(home) = &mut self.tenant.role {
                    home.copy_at = Duration::ZERO;
                }
                self.reply(Outcome::Accepted)
            }
            Kind::Increments(counts) => self.answer_increments(sender, counts, false, is_unfit),
            Kind::Relay(counts) => self.answer_increments(sender, counts, true, is_unfit),
            Kind::Invite(term) => self.answer_invitation(sender, term, is_unfit),
        };
        self.tenant.check_invariants();
        answer
    }

    /// Handles the answer to a request of this generator.
    pub fn answered(&mut self, by: &str, ticket: Ticket, answer: Answer) {
        let is_outbid = answer.outcome == Outcome::Rejected
            && matches!(ticket, Ticket::Poll(_) | Ticket::Copy(_));
        let higher_term = (is_outbid && self.view.log.is_some()).then_some(answer.term);
        match (ticket, &self.tenant.role) {
            (Ticket::Poll(poll), Role::Probing(_)) => self.probe_answered(by, poll, answer),
            (Ticket::Poll(poll), Role::Claiming(_)) => self.claim_answered(by, poll, answer),
            (Ticket::Poll(poll), _) => self.old_poll_answered(by, poll, answer),
            (Ticket::Copy(poll), _) => self.round_answered(by, poll, true, &answer),
            (Ticket::Increments(id), _) => self.increments_answered(by, id, answer),
            (Ticket::Invite, _) => self.invitation_answered(by, answer),
            (Ticket::None, _) => {}
        }
        // That term may be from another log. The next claim must exceed it.
        if let Some(term) = higher_term
            .filter(|it| *it > self.tenant.vote.promised && self.tenant.role == Role::Helper)
        {
            self.promise("", term);
        }
        self.tenant.check_invariants();
    }

    /// Handles the log's answer to a [command](Host::propose). Without one, the command may still take effect.
    pub fn decided(&mut self, number: u64, answer: Option<consensus::Answer>) {
        self.leave_other_log();
        match &self.tenant.ending {
            Some(ending) if ending.number == number => self.ending_decided(answer),
            _ if self.tenant.is_old_home() => self.entry_decided(number, answer),
            _ if self.tenant.is_home() => self.commit_decided(number, answer),
            _ => self.claim_decided(number, answer),
        }
        self.tenant.check_invariants();
    }

    /// Returns whether ticks will do nothing until the view, the order or the host changes.
    pub fn is_quiet(&self) -> bool {
        let is_role_quiet = match &self.tenant.role {
            Role::Helper => !self.has_orphaned_copy() && !self.tenant.is_invited,
            Role::Home(home) => !home.has_work() && self.is_first(),
            _ => false,
        };
        is_role_quiet
            && self.tenant.ending.is_none()
            && self.tenant.tenures.is_empty()
            && self.tenant.outgoing.is_empty()
    }

    /// Returns whether a stop should wait, because samples or counts are on their way.
    pub fn is_busy(&self) -> bool {
        match &self.tenant.role {
            _ if self.tenant.ending.is_some() && self.view.own.has_quorum => true,
            Role::Home(home) => home.has_work() && self.view.own.has_quorum,
            _ => self.is_sending() || self.tenant.has_own_state() && self.other_first().is_some(),
        }
    }

    /// Steps down, and removes all counts that no other generator has.
    pub fn take_saved(&mut self) -> Saved {
        self.step_down(None);
        self.take_counts();
        Saved {
            tenures: std::mem::take(&mut self.tenant.tenures),
            counts: std::mem::take(&mut self.tenant.outgoing).into_counts(),
        }
    }

    /// Returns the generator that should be the home, unless it is this one.
    pub fn other_first(&self) -> Option<&'a NodeId> {
        self.first().filter(|first| **first != self.view.id)
    }

    fn first(&self) -> Option<&'a NodeId> {
        self.order
            .iter()
            .find(|id| self.view.is_usable(id) && !self.host.is_full(id))
    }

    fn is_first(&self) -> bool {
        self.first() == Some(&self.view.id)
    }

    /// Returns the other generator that was the home last, if it could still be.
    pub(crate) fn usable_home(&self) -> Option<&NodeId> {
        self.tenant
            .home
            .as_ref()
            .filter(|id| self.view.is_usable(id))
    }

    /// Notes which generator is the home, unless this one knows better.
    pub(crate) fn note_home(&mut self, home: Option<NodeId>) {
        self.tenant.home = home.filter(|id| *id != self.view.id && !self.tenant.is_home());
    }

    /// Does the next thing that the role allows.
    fn advance(&mut self) {
        match self.tenant.role {
            Role::Helper => self.probe_if_needed(),
            Role::Probing(_) => self.advance_probe(),
            Role::Claiming(_) => self.advance_claim(),
            Role::Home(_) => self.advance_home(),
            Role::OldProbing(_) => self.advance_old_probe(),
            Role::OldClaiming(_) => self.advance_old_claim(),
        }
    }

    /// Returns the time by which promises expire, in milliseconds since the Unix epoch. The old voting uses the start
    /// of its epoch.
    fn stamp(&self) -> u64 {
        match self.view.log {
            Some(_) => self.host.now_ms().unsigned_abs(),
            None => self.view.epoch(),
        }
    }

    /// Changes the role, and returns the previous one.
    pub(crate) fn transition(
        &mut self,
        name: &'static str,
        role: Role,
        peer: Option<&str>,
    ) -> Role {
        let term = self.tenant.vote.promised;
        self.host.report(Event::Transition { name, term, peer });
        std::mem::replace(&mut self.tenant.role, role)
    }

    fn send(&mut self, to: &str, kind: Kind, ticket: Ticket) {
        send(self.host, self.view, to, kind, ticket);
    }

    pub(crate) fn reply(&self, outcome: Outcome) -> Answer {
        Answer {
            outcome,
            memory: self.view.own.memory,
            term: self.tenant.vote.promised,
            home: self.usable_home().cloned(),
            published: match &self.tenant.role {
                Role::Home(home) => Some(home.published),
                _ => None,
            },
            ..Answer::default()
        }
    }
}

impl Role {
    /// Returns the poll of a candidate.
    fn poll(&mut self) -> Option<&mut Poll> {
        match self {
            Self::Helper | Self::Home(_) => None,
            Self::Probing(it) => Some(&mut it.poll),
            Self::Claiming(it) => Some(&mut it.probe.poll),
            Self::OldProbing(it) => Some(&mut it.poll),
            Self::OldClaiming(it) => Some(&mut it.poll),
        }
    }
}

impl View {
    /// Returns whether a state or a request is from another log, or from voters that this log does not continue.
    fn is_foreign(&self, epoch: u64) -> bool {
        let is_before_switch = self.roster.is_some() && epoch < self.epoch();
        self.log.is_some() && epoch != self.epoch() && !lacks_epoch(epoch) && !is_before_switch
    }
}

pub(crate) fn request(host: &dyn Host, view: &View, kind: Kind) -> Request {
    Request {
        epoch: view.epoch(),
        lacks_processors: host.lacks_processors(),
        home: None,
        kind,
    }
}

fn send(host: &mut dyn Host, view: &View, to: &str, kind: Kind, ticket: Ticket) {
    host.send(to, request(host, view, kind), ticket);
}

fn is_older(stamp_ms: u64, age: Duration, now_ms: i64) -> bool {
    Duration::from_millis(now_ms.unsigned_abs().saturating_sub(stamp_ms)) > age
}
