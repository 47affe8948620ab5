//! The generator as the home. Each collection is a *round*: one generator gets a copy of the state, then a quorum
//! gets its mark, and only then destinations get the samples.
//!
//! The copy comes first, so that a single crash leaves no mark without its state.

use std::collections::BTreeSet;
use std::time::Duration;

use super::poll::Poll;
use super::{Role, Step, Tenant, Tenure, Vote, send};
use crate::host::{Collection, Event, Need};
use crate::limits::{COPY_TIMEOUT, PATIENCE, RETRY_PAUSE};
use crate::messages::{Answer, Kind, Mark, Outcome, State, Ticket, Version};
use crate::roster::NodeId;
use crate::view::{Peer, View};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Home {
    pub(super) tenure: Tenure,
    /// The last version that a quorum has confirmed.
    pub(super) published: Version,
    /// The last epoch in which a quorum has shown that this is still the home.
    pub(super) proven_epoch: u64,
    /// The epoch in the last mark that a quorum has.
    announced_epoch: u64,
    round: Option<Round>,
    /// The collection that is due, and since when.
    due: Option<(Collection, Duration)>,
    /// Whether a copy or a poll is due, even without a collection.
    needs_copy: bool,
    pub(super) needs_poll: bool,
    /// The id and incarnation of the generator that was the best place for the last copy, and of the one that has it.
    best_holder: Option<(NodeId, u64)>,
    holder: Option<(NodeId, u64)>,
    /// The generators that may have a copy.
    holders: BTreeSet<NodeId>,
    /// No round starts before this time, so that an agreed claim finds the home ready.
    pub(super) moves_until: Duration,
    /// The generator whose claim waits until it has the undelivered samples of this home, and when it last repeated it.
    claimant: Option<(NodeId, Duration)>,
    has_ended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Round {
    poll: Poll,
    copy: Copying,
    has_samples: bool,
    /// The number of copies that have failed.
    failures: usize,
    started: Duration,
    /// Whether its patience begins anew with the first answer. The time of a step is from before its work, and a
    /// large state takes long to restore, collect and encode.
    starts_at_answer: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Copying {
    /// The round repeats the last mark, or ends the series.
    Unneeded,
    DueAt(Duration),
    SentTo(NodeId),
    Confirmed,
    Failed,
}

impl Home {
    pub(super) fn new(
        term: u64,
        epoch: u64,
        continued: Option<State>,
        holders: BTreeSet<NodeId>,
    ) -> Self {
        Self {
            tenure: Tenure::begin(term, continued),
            proven_epoch: epoch,
            announced_epoch: epoch,
            holders,
            ..Self::default()
        }
    }

    /// Collects at once. The previous home may have missed a collection, and waits to hear what was continued.
    pub(super) fn catch_up(&mut self, now: Duration) {
        (self.due, self.needs_copy) = (Some((Collection::Regular, now)), true);
    }

    pub(super) fn has_work(&self) -> bool {
        let is_due = self.due.is_some() || self.needs_copy || self.needs_poll;
        self.round.is_some() || is_due && !self.has_ended
    }

    pub(super) fn is_unpublished(&self) -> bool {
        self.published == Version::default() && self.round.is_none()
    }

    pub(super) fn ancestry(&self) -> Vec<Version> {
        self.state().ancestry
    }

    /// Returns the newest state, with the newest proof.
    fn state(&self) -> State {
        let mut state = self.tenure.states.last().cloned().unwrap_or_default();
        state.mark.epoch = self.proven_epoch;
        state
    }

    pub(super) fn check_invariants(&self, vote: &Vote) {
        debug_assert_eq!(self.tenure.term(), vote.promised);
        debug_assert!(self.published <= vote.mark.version);
        debug_assert!(vote.mark.version <= self.state().mark.version);
        debug_assert!(
            (1..=1 + usize::from(self.round.is_some())).contains(&self.tenure.states.len())
        );
    }
}

impl Tenant {
    /// Returns the size of the largest state that this generator has, as a home or as the holder of a copy.
    pub fn largest_state_bytes(&self) -> usize {
        let current = match &self.role {
            Role::Home(home) => Some(&home.tenure),
            Role::Helper | Role::Probing(_) | Role::Claiming(_) => None,
        };
        let tenures = self.tenures.iter().chain(current);
        let states = tenures.flat_map(|it| &it.states).chain(self.copy());
        states.map(|state| state.body.len()).max().unwrap_or(0)
    }

    /// Returns whether this is a home that waits for the confirmation of a state.
    pub fn has_round(&self) -> bool {
        matches!(&self.role, Role::Home(home) if home.round.is_some())
    }

    /// Returns whether the present round holds samples or a new state. Other rounds only repeat the last mark.
    pub fn has_round_with_data(&self) -> bool {
        let has_data = |round: &Round| round.has_samples || round.copy != Copying::Unneeded;
        matches!(&self.role, Role::Home(home) if home.round.as_ref().is_some_and(has_data))
    }

    /// Returns whether a generator still claims the tenant from this home, and so has reserved memory for it. Only that
    /// one may get the undelivered samples. Any other could decline the tenant, and deliver them too late.
    pub fn is_claimed_by(&self, generator: &str, now: Duration) -> bool {
        self.last_claim_of(generator)
            .is_some_and(|at| now < at + PATIENCE)
    }

    fn last_claim_of(&self, generator: &str) -> Option<Duration> {
        let Role::Home(home) = &self.role else {
            return None;
        };
        let (claimant, at) = home.claimant.as_ref()?;
        (claimant == generator).then_some(*at)
    }

    /// Returns whether this generator is taking the tenant over.
    pub fn is_candidate(&self) -> bool {
        matches!(self.role, Role::Probing(_) | Role::Claiming(_))
    }

    /// Returns whether the home still needs the voters of earlier epochs to prove its state.
    pub fn needs_earlier_voters(&self, view: &View) -> bool {
        matches!(&self.role, Role::Home(home) if home.announced_epoch != view.epoch() && !home.has_ended)
    }
}

impl Step<'_> {
    /// Lets the home collect as soon as it can. Without a `collection` it only confirms its state, for scrapes.
    pub fn collect(&mut self, collection: Option<Collection>) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        match (collection, home.due) {
            (None, _) => home.needs_copy = true,
            // A due collection keeps its time, which limits the wait for a move. A due end must stay an end.
            (Some(Collection::Regular), Some(_)) => {}
            (Some(collection), _) => home.due = Some((collection, self.now)),
        }
        self.advance_home();
        self.tenant.check_invariants();
    }

    /// Home to Helper. The final state stays here until a successor says what it has continued.
    pub fn step_down(&mut self, peer: Option<&str>) {
        if self.tenant.is_home()
            && let Role::Home(mut home) = self.transition("step down", Role::Helper, peer)
        {
            let Some(snapshot) = self.host.become_helper() else {
                // The tenant was idle or is deleted, so no home needs its copies.
                let after_all = Version {
                    term: home.tenure.term(),
                    number: u64::MAX,
                };
                for holder in &home.holders {
                    self.send(holder, Kind::Forget(after_all), Ticket::None);
                }
                return;
            };
            home.tenure.add(snapshot, home.proven_epoch);
            if home.has_ended {
                self.report_lost(home.tenure.unwritten_spans());
            } else {
                self.keep(home.tenure);
            }
        }
    }

    /// Returns whether this is a working home that does not let a generator take the tenant now.
    pub(super) fn keeps_tenant_from(&self, generator: &str, lacks_processors: bool) -> bool {
        let Role::Home(home) = &self.tenant.role else {
            return false;
        };
        let is_better = if lacks_processors == self.host.lacks_processors() {
            // The first generator may decline, and a home that takes no spans must not wait for it.
            self.other_first().is_some_and(|first| first == generator)
                || !self.order.contains(&self.view.id)
        } else {
            !lacks_processors
        };
        // The samples of this home must arrive first, because destinations reject older samples after newer ones.
        let is_ready = is_better
            && home.round.is_none()
            && (self.host.is_delivered() || self.hands_samples_to(generator));
        self.view.own.has_quorum && !(is_ready && self.host.admits_move())
    }

    /// Returns whether a claim must wait until its sender has the samples of this home. The sender repeats it.
    pub(super) fn defers_claim(&mut self, sender: &str, lacks_processors: bool) -> bool {
        let is_accepted = self.view.own.has_quorum
            && self.hands_samples_to(sender)
            && (self.tenant.last_claim_of(sender).is_some()
                || !self.keeps_tenant_from(sender, lacks_processors));
        let Role::Home(home) = &mut self.tenant.role else {
            return false;
        };
        let defers = is_accepted && (home.round.is_some() || !self.host.is_delivered());
        if defers {
            home.claimant = Some((sender.to_owned(), self.now));
        }
        defers
    }

    fn hands_samples_to(&self, generator: &str) -> bool {
        self.view.own.is_leaving && self.other_first().is_some_and(|first| first == generator)
    }

    pub(super) fn advance_home(&mut self) {
        // No round could succeed. Its copy would only put all counts of the outage in doubt.
        if let Role::Home(home) = &self.tenant.role
            && self.view.has_doubt_since(home.proven_epoch)
        {
            if self.view.is_settled && !self.view.expects_proof_since(home.proven_epoch) {
                self.step_down(None);
            }
            return;
        }
        self.start_round();
        self.advance_round();
    }

    fn start_round(&mut self) {
        let (view, now) = (self.view, self.now);
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        if home.round.is_some() || home.has_ended {
            return;
        }
        let best = holders(view, self.order).next();
        let best = best.map(|(id, peer)| (id.clone(), peer.incarnation));
        let is_gone = |(id, incarnation): &(NodeId, u64)| {
            let peer = view.peers.get(id);
            peer.is_none_or(|peer| peer.is_leaving || peer.incarnation != *incarnation)
        };
        // With a mark of the present epoch, a successor no longer needs the voters of earlier ones.
        home.needs_poll |= home.announced_epoch != view.epoch();
        // A new home has no mark of its own to repeat, so its first poll needs a state. Later, a lost or misplaced
        // copy is replaced before the next collection, because a crash may come first.
        home.needs_copy |= if home.is_unpublished() {
            home.needs_poll
        } else {
            best.is_some()
                && (best != home.best_holder || home.holder.as_ref().is_some_and(is_gone))
        };
        let is_late = home.due.is_some_and(|(_, since)| now >= since + PATIENCE);
        if !home.has_work() || !view.own.has_quorum || now < home.moves_until && !is_late {
            return;
        }
        if (home.due.is_some() || home.needs_copy) && !self.host.reserve(Need::Round) {
            return;
        }
        let collection = home.due.take().map(|(collection, _)| collection);
        home.has_ended = collection == Some(Collection::End);
        // The samples come before the snapshot. A successor with lower values than theirs would make counters fall.
        let has_samples = self.host.hold(collection);
        let has_state = std::mem::take(&mut home.needs_copy) || has_samples || home.has_ended;
        if !std::mem::take(&mut home.needs_poll) && !has_state {
            return;
        }
        if has_state {
            home.tenure.add(self.host.snapshot(), home.proven_epoch);
            (home.best_holder, home.holder) = (best, None);
        }
        let has_copy = has_state && !home.has_ended;
        home.round = Some(Round {
            poll: Poll::new(self.host, view, home.proven_epoch, now),
            copy: if has_copy {
                Copying::DueAt(now)
            } else {
                Copying::Unneeded
            },
            has_samples,
            failures: 0,
            started: now,
            starts_at_answer: !self.host.transfer_time().is_zero(),
        });
    }

    fn advance_round(&mut self) {
        let (view, now, patience) = (self.view, self.now, self.state_patience());
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let state = home.state();
        let Some(round) = &mut home.round else { return };
        // Votes count only within one epoch. The time without a quorum must not use up the round's patience.
        let is_interrupted = round.poll.epoch != view.epoch() || !view.own.has_quorum;
        if is_interrupted {
            round.poll = Poll::new(self.host, view, home.proven_epoch, now);
            (round.started, round.failures) = (now, 0);
            // The answer to that copy has the number of the old poll, and will be ignored.
            if let Copying::SentTo(_) = round.copy {
                round.copy = Copying::DueAt(now);
            }
        }
        if !view.own.has_quorum {
            return;
        }
        if let Copying::DueAt(at) = round.copy
            && at <= now
        {
            // The mark alone is enough to write. It keeps the next home from continuing an older copy.
            let gives_up = round.failures >= 2 && now >= round.started + 2 * COPY_TIMEOUT;
            round.copy = match holders(view, self.order).cycle().nth(round.failures) {
                Some((to, _)) if !gives_up => {
                    home.holders.insert(to.clone());
                    // The copy may arrive even if its call fails, so it counts as shared from now on.
                    home.tenure.shared = state.mark.version.number;
                    send(
                        self.host,
                        view,
                        to,
                        Kind::Copy(state.clone()),
                        Ticket::Copy(round.poll.number),
                    );
                    Copying::SentTo(to.clone())
                }
                _ => Copying::Failed,
            };
        }
        if let Copying::DueAt(_) | Copying::SentTo(_) = round.copy {
            return;
        }
        let poll = &mut round.poll;
        if poll.has_quorum(view) && view.is_covered_since(home.proven_epoch, &poll.accepted) {
            self.publish(state.mark);
        } else if poll.is_over(view, patience, now) && view.is_settled {
            // The voters that do not answer could have elected another home.
            self.step_down(None);
        } else {
            poll.ask(
                &poll.missing(view),
                &Kind::Mark(state.mark),
                self.host,
                view,
                now,
            );
        }
    }

    pub(super) fn round_answered(&mut self, by: &str, poll: u64, is_copy: bool, answer: &Answer) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let Some(round) = home
            .round
            .as_mut()
            .filter(|round| round.poll.number == poll)
        else {
            return;
        };
        if answer.outcome == Outcome::Rejected {
            self.step_down(Some(by));
            return self.note_home(answer.home.clone().or_else(|| Some(by.to_owned())));
        }
        if std::mem::take(&mut round.starts_at_answer) {
            (round.started, round.poll.started) = (self.now, self.now);
        }
        round.poll.record(by, answer, self.now);
        if is_copy && answer.outcome == Outcome::Accepted {
            round.copy = Copying::Confirmed;
            let incarnation = self.view.peers.get(by).map_or(0, |peer| peer.incarnation);
            home.holder = Some((by.to_owned(), incarnation));
        } else if is_copy && answer.outcome == Outcome::Occupied {
            // That generator lacks memory, so a repetition would only keep the samples here for longer.
            round.failures += 1;
            let is_last = round.failures
                >= holders(self.view, self.order)
                    .take(self.order.len().max(2))
                    .count();
            round.copy = match is_last {
                true => Copying::Failed,
                false => Copying::DueAt(self.now + RETRY_PAUSE / 2),
            };
        } else if is_copy {
            round.copy = Copying::DueAt(self.now + RETRY_PAUSE / 2);
            // A failure at once is usually a generator that has not heard of the new epoch yet. The next one may be
            // in this zone.
            round.failures += usize::from(self.now >= round.started + COPY_TIMEOUT);
        }
        self.advance_home();
    }

    /// Ends the round of a mark that a quorum has.
    fn publish(&mut self, mark: Mark) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let Some(round) = home.round.take() else {
            return;
        };
        // The home's own vote is part of the quorum, so it needs the bound and the mark before any sample leaves.
        self.host.raise_sample_bound(mark.last_sample_ms);
        let now_ms = self.host.now_ms();
        self.tenant.vote.record(mark, &self.view.id, now_ms);
        self.tenant.vote.epoch = self.tenant.vote.epoch.max(round.poll.epoch);
        (home.published, home.announced_epoch, home.proven_epoch) =
            (mark.version, mark.epoch, round.poll.epoch);
        // A new epoch takes two rounds: the first one is the proof, and the second one puts it in the voters'
        // marks.
        home.needs_poll |= home.announced_epoch != home.proven_epoch;
        home.tenure.confirm(round.has_samples || home.has_ended);
        if round.has_samples {
            self.host.write(round.copy == Copying::Confirmed);
            if round.copy == Copying::Failed && round.failures > 0 {
                self.host.report(Event::WrittenWithoutCopy);
            }
        }
        // Older copies are freed only now. Until the quorum had this mark, a successor could have continued them.
        let holder = home.holder.iter().map(|(id, _)| id.clone()).collect();
        for outdated in std::mem::replace(&mut home.holders, holder).difference(&home.holders) {
            send(
                self.host,
                self.view,
                outdated,
                Kind::Forget(mark.version),
                Ticket::None,
            );
        }
        let ancestry = home.ancestry();
        self.settle_before(mark.version, Some(&ancestry));
    }
}

/// Returns the generators that can keep a copy, best first: with a quorum, in another zone, by the order. The first one
/// is usually found without a look at all.
fn holders<'a>(
    view: &'a View,
    order: &'a [NodeId],
) -> impl Iterator<Item = (&'a NodeId, &'a Peer)> + Clone {
    let groups = [(true, true), (true, false), (false, true), (false, false)];
    groups.into_iter().flat_map(move |group| {
        let fits = move |(_, peer): &(&NodeId, &Peer)| {
            !peer.is_leaving && (peer.has_quorum, peer.zone != view.own.zone) == group
        };
        let first = order.iter().filter_map(|id| view.peers.get_key_value(id));
        let others = view.peers.iter().filter(fits);
        first
            .filter(fits)
            .chain(others.filter(|(id, _)| !order.contains(id)))
    })
}
