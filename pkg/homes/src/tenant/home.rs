//! The generator as the home. Each collection is a *round*: one generator gets a copy of the state, then the log
//! commits its version, and only then destinations get the samples.
//!
//! The copy comes first, so that a single crash leaves no confirmed version without its state.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::Operation;

use super::{Role, Step, Tenant, Tenure, Vote, send};
use crate::NodeId;
use crate::host::{Collection, Event, Need};
use crate::limits::{COPY_LIFETIME, COPY_TIMEOUT, PATIENCE, RETRY_PAUSE};
use crate::messages::{Answer, Kind, Outcome, State, Ticket, Version};
use crate::old_voting::tenant::OldHome;
use crate::view::{Peer, View};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Home {
    pub(crate) tenure: Tenure,
    /// The last confirmed version.
    pub(crate) published: Version,
    /// The [`Mark::epoch`](crate::Mark::epoch) of its states.
    pub(crate) epoch: u64,
    /// `None` if its term is from a log.
    pub(crate) old: Option<Box<OldHome>>,
    pub(crate) round: Option<Round>,
    /// The collection that is due, and since when.
    due: Option<(Collection, Duration)>,
    /// Whether a copy or a commit is due, even without a collection.
    pub(crate) needs_copy: bool,
    pub(crate) needs_commit: bool,
    /// From this time, a collection copies and commits even without a change, so that neither copy nor record expires.
    pub(super) copy_at: Duration,
    /// The id and incarnation of the generator that was the best place for the last copy, and of the one that has it.
    best_holder: Option<(NodeId, u64)>,
    pub(crate) holder: Option<(NodeId, u64)>,
    /// The generators that may have a copy.
    holders: BTreeSet<NodeId>,
    /// No round starts before this time, so that an agreed claim finds the home ready.
    pub(crate) moves_until: Duration,
    pub(crate) has_ended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    pub(crate) number: u64,
    /// When its commit is proposed. Never, while that is in progress.
    commit_at: Duration,
    pub(crate) copy: Copying,
    pub(crate) has_samples: bool,
    /// The number of copies that have failed.
    pub(crate) failures: usize,
    pub(crate) started: Duration,
    /// Whether its patience begins anew with the first answer. The time of a step is from before its work, and a
    /// large state takes long to restore, collect and encode.
    pub(crate) starts_at_answer: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Copying {
    /// The round repeats the last version, or ends the series.
    Unneeded,
    DueAt(Duration),
    SentTo(NodeId),
    Confirmed,
    Failed,
}

impl Home {
    pub(crate) fn new(
        term: u64,
        view: &View,
        continued: Option<State>,
        holders: BTreeSet<NodeId>,
        now: Duration,
    ) -> Self {
        Self {
            tenure: Tenure::begin(term, continued),
            epoch: view.epoch(),
            old: OldHome::unless_on_log(view),
            copy_at: now + COPY_LIFETIME / 3,
            holders,
            ..Self::default()
        }
    }

    /// Collects at once. The previous home may have missed a collection, and waits to hear what was continued.
    pub(crate) fn catch_up(&mut self, now: Duration) {
        (self.due, self.needs_copy) = (Some((Collection::Regular, now)), true);
    }

    pub(crate) fn has_work(&self) -> bool {
        let is_due = self.due.is_some() || self.needs_copy || self.needs_commit;
        self.round.is_some() || is_due && !self.has_ended
    }

    pub(crate) fn is_unpublished(&self) -> bool {
        self.published == Version::default() && self.round.is_none()
    }

    pub(crate) fn ancestry(&self) -> Vec<Version> {
        self.state().ancestry
    }

    /// Returns the newest state.
    pub(crate) fn state(&self) -> State {
        let mut state = self.tenure.states.last().cloned().unwrap_or_default();
        state.mark.epoch = self.epoch;
        state
    }

    pub(crate) fn check_invariants(&self, vote: &Vote) {
        debug_assert_eq!(self.tenure.term(), vote.promised);
        debug_assert!(self.old.is_none() || self.published <= vote.mark.version);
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
            _ => None,
        };
        let tenures = self.tenures.iter().chain(current);
        let states = tenures.flat_map(|it| &it.states).chain(self.copy());
        states.map(|state| state.body.len()).max().unwrap_or(0)
    }

    /// Returns whether this is a home that waits for the confirmation of a state.
    pub fn has_round(&self) -> bool {
        matches!(&self.role, Role::Home(home) if home.round.is_some())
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
                return self.end_version(i64::MIN);
            };
            home.tenure.add(snapshot, home.epoch);
            if home.has_ended {
                self.report_lost(home.tenure.unwritten_spans());
            } else {
                self.keep(home.tenure);
            }
        }
    }

    /// Returns whether this is a working home that does not let a generator take the tenant now.
    pub(crate) fn keeps_tenant_from(&self, generator: &str, lacks_processors: bool) -> bool {
        if !self.tenant.is_home() {
            return false;
        }
        let is_better = if lacks_processors == self.host.lacks_processors() {
            // The first generator may decline, and a home that takes no spans must not wait for it.
            self.other_first().is_some_and(|first| first == generator)
                || !self.order.contains(&self.view.id)
        } else {
            !lacks_processors
        };
        let is_ready = is_better && !self.is_writing();
        self.view.own.has_quorum && !(is_ready && self.host.admits_move())
    }

    /// Returns whether samples of this home are on their way. Destinations would reject them after a successor's.
    pub(super) fn is_writing(&self) -> bool {
        self.tenant.has_round() || !self.host.is_delivered()
    }

    /// Steps down if its term is from a log that the cluster has given up.
    pub(super) fn leave_other_log(&mut self) {
        if matches!(&self.tenant.role, Role::Home(it) if it.old.is_none() && it.epoch != self.view.epoch())
        {
            self.step_down(None);
        }
    }

    pub(crate) fn advance_home(&mut self) {
        if self.tenant.is_old_home() {
            return self.advance_old_home();
        }
        self.leave_other_log();
        self.start_round();
        if self.advance_copy() {
            self.commit();
        }
    }

    pub(crate) fn start_round(&mut self) {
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
        home.needs_copy |= home.old.is_none() && home.due.is_some() && now >= home.copy_at;
        // A new home has no version of its own to repeat, so its first commit needs a state. Later, a lost or misplaced
        // copy is replaced before the next collection, because a crash may come first.
        home.needs_copy |= if home.is_unpublished() {
            home.needs_commit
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
        let needs_version = std::mem::take(&mut home.needs_copy) || home.has_ended;
        let has_state = needs_version || has_samples;
        if !std::mem::take(&mut home.needs_commit) && !has_state {
            return;
        }
        let may_repeat = home.old.is_none()
            && !needs_version
            && !home.is_unpublished()
            && home
                .holder
                .as_ref()
                .map_or(best.is_none(), |it| !is_gone(it));
        let mut copy = Copying::Unneeded;
        if let Some(snapshot) = has_state.then(|| self.host.snapshot())
            && !(may_repeat && home.tenure.repeat(&snapshot))
        {
            home.tenure.add(snapshot, home.epoch);
            (home.best_holder, home.holder) = (best, None);
            if !home.has_ended {
                (copy, home.copy_at) = (Copying::DueAt(now), now + COPY_LIFETIME / 3);
            }
        }
        home.round = Some(Round {
            number: self.host.next_number(),
            commit_at: Duration::ZERO,
            copy,
            has_samples,
            failures: 0,
            started: now,
            starts_at_answer: !self.host.transfer_time().is_zero(),
        });
    }

    /// Sends the copy of the round if that is due. Returns whether the round is ready for its commit.
    pub(crate) fn advance_copy(&mut self) -> bool {
        let (view, now) = (self.view, self.now);
        let Role::Home(home) = &mut self.tenant.role else {
            return false;
        };
        let state = home.state();
        let Some(round) = &mut home.round else {
            return false;
        };
        // The time without a quorum must not use up the round's patience.
        if !view.own.has_quorum {
            (round.started, round.failures) = (now, 0);
            return false;
        }
        if let Copying::DueAt(at) = round.copy
            && at <= now
        {
            // The commit alone is enough to write. It keeps the next home from continuing an older copy.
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
                        Kind::Copy(state),
                        Ticket::Copy(round.number),
                    );
                    Copying::SentTo(to.clone())
                }
                _ => Copying::Failed,
            };
        }
        !matches!(round.copy, Copying::DueAt(_) | Copying::SentTo(_))
    }

    pub(crate) fn round_answered(&mut self, by: &str, number: u64, is_copy: bool, answer: &Answer) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let Some(round) = home.round.as_mut().filter(|round| round.number == number) else {
            return;
        };
        if answer.outcome == Outcome::Rejected {
            self.step_down(Some(by));
            return self.note_home(answer.home.clone().or_else(|| Some(by.to_owned())));
        }
        if let Some(old) = &mut home.old {
            old.count_vote(by, answer, round.starts_at_answer, self.now);
        }
        if std::mem::take(&mut round.starts_at_answer) {
            round.started = self.now;
        }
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
            // A failure at once is usually a generator that has not heard of the new log yet. The next one may be
            // in this zone.
            round.failures += usize::from(self.now >= round.started + COPY_TIMEOUT);
        }
        self.advance_home();
    }

    fn commit(&mut self) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let mark = home.state().mark;
        if let Some(round) = home.round.as_mut().filter(|it| it.commit_at <= self.now) {
            round.commit_at = Duration::MAX;
            let commit = Operation::Commit(consensus::Collection {
                number: mark.version.number,
                last_sample_ms: mark.last_sample_ms,
                holder: home.holder.clone().map(|(id, _)| id),
                reserved_ms: mark.reserved_ms,
            });
            self.host.propose(mark.version.term, commit, round.number);
        }
    }

    pub(super) fn commit_decided(&mut self, number: u64, answer: Option<consensus::Answer>) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let Some(round) = home.round.as_mut().filter(|it| it.number == number) else {
            return;
        };
        match answer {
            None => round.commit_at = self.now + RETRY_PAUSE,
            Some(answer) if answer.outcome() == consensus::Outcome::Accepted => self.publish(),
            Some(answer) => {
                let record = answer.record.unwrap_or_default();
                self.step_down(record.home.as_deref());
                self.learn(record.home.as_deref(), record.term);
            }
        }
    }

    /// Ends a round that is confirmed, and releases its samples.
    pub(crate) fn publish(&mut self) {
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let Some(round) = home.round.take() else {
            return;
        };
        let State { mark, ancestry, .. } = home.state();
        home.published = mark.version;
        home.tenure.confirm(round.has_samples || home.has_ended);
        if round.has_samples {
            self.host.write(home.holder.is_some());
            if round.copy == Copying::Failed && round.failures > 0 {
                self.host.report(Event::WrittenWithoutCopy);
            }
        }
        // Older copies are freed only now. Until this commit, a successor could have continued them.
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
