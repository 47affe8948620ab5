//! The state machine of a node as a voter: heartbeats between generators, and the roster that they spread.
//!
//! Gossip only says which nodes exist. A generator counts as reachable while calls work in both directions.

mod agreement;
mod gossip;
mod heartbeat;
mod links;
mod next_roster;
mod seats;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::agreement::{Acceptor, Proposal};
pub use self::gossip::{Gossip, Identity, Phase, Sighting};
pub use self::heartbeat::{Failure, Heartbeat};
use self::heartbeat::{Link, Status, StatusVersion};
use crate::limits::{HEARTBEAT_INTERVAL, REVIEW_INTERVAL, SETTLING, SILENCE};
use crate::roster::{NodeId, Roster};
use crate::sample_bound::SampleBound;
use crate::view::{Awaited, View};

/// A node as a voter, or as a witness if it is no generator.
///
/// After each call, its owner must publish [`view`](Self::view) before it sends the heartbeats that the call has
/// returned. Some are for this node itself. It writes [`take_changed`](Self::take_changed) to disk in the background,
/// but before it answers a [motion](Heartbeat::has_motion), and before a planned stop.
#[derive(Clone, Debug, Default)]
pub struct Voting {
    own: Identity,
    stored: Stored,
    has_changed: bool,
    gossip: Gossip,
    /// The time from which the links must be reviewed. News sets it to zero.
    review_at: Duration,
    links: BTreeMap<NodeId, Link>,
    /// The status that this node sends to the others.
    status: Status,
    view: Arc<View>,
    proposal: Option<Proposal>,
    /// Since when another roster is needed, or since the last proposal of one.
    needs_change_since: Option<Duration>,
    /// The further time for each phase of a proposal. It grows while proposals fail (a back-off).
    extra_patience: Duration,
    /// When each generator was last within reach, until that is longer ago than `RETURN_TIME`.
    last_reached: BTreeMap<NodeId, Duration>,
    /// The highest round of a ballot that this node has seen.
    highest_round: u64,
    epoch_since: Duration,
    horizon_ms: i64,
    /// Since when it has had a quorum, or has had none.
    quorum_changed: Duration,
    outbox: Vec<(NodeId, Heartbeat)>,
    now: Duration,
    now_ms: i64,
}

/// The state that a generator keeps on disk, across crashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    roster: Option<Roster>,
    acceptor: Acceptor,
    /// How far the fastest clock of a generator is ahead of this one, in milliseconds.
    clock_lead_ms: i64,
    /// Whether an earlier process with this id may have cast votes that `acceptor` lacks, as on a lost volume. That
    /// ends with a roster that names the memory of the running process, because no earlier one can have seen it.
    #[serde(default, skip_serializing_if = "Not::not")]
    lacks_votes: bool,
}

impl Stored {
    /// Notes that later votes may have been cast, which could not be stored.
    #[must_use]
    pub fn outdated(self) -> Self {
        Self {
            lacks_votes: true,
            ..self
        }
    }

    /// Returns the present voters with their memories.
    fn voters(&self) -> impl Iterator<Item = (&NodeId, &u64)> {
        self.roster.iter().flat_map(|roster| &roster.current.voters)
    }
}

impl Voting {
    /// Starts with what the previous process has stored.
    pub fn new(own: Identity, stored: Stored, now_ms: i64) -> Self {
        let mut voting = Self {
            // No heartbeat has arrived yet, so only the stored lead can account for a faster clock.
            horizon_ms: now_ms + stored.clock_lead_ms,
            own,
            stored,
            now_ms,
            view: Arc::new(View {
                awaited: Awaited::AllBut(BTreeSet::new()),
                ..View::default()
            }),
            ..Self::default()
        };
        voting.update_view();
        voting
    }

    /// Sets the bound for the marks of crashed processes. Call this before the first heartbeat.
    pub fn set_lost_marks(&mut self, bound: SampleBound) {
        self.status.lost_marks = bound;
    }

    /// Returns the view for tenants. It is the same allocation for as long as nothing changes.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns whether [`take_changed`](Self::take_changed) would return anything.
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// Returns what must be on disk, if that has changed.
    pub fn take_changed(&mut self) -> Option<&Stored> {
        std::mem::take(&mut self.has_changed).then_some(&self.stored)
    }

    /// Returns what must be on disk.
    pub fn stored(&self) -> &Stored {
        &self.stored
    }

    /// Sets the time for the next call, also in milliseconds since the Unix epoch.
    pub fn set_time(&mut self, now: Duration, now_ms: i64) {
        self.excuse_stall(now.saturating_sub(self.now));
        // Callers read the time before they get their lock, so it can seem to go back.
        (self.now, self.now_ms) = (self.now.max(now), now_ms);
    }

    /// Does what is due, and returns the heartbeats to send. Call this every 100 ms.
    pub fn tick(&mut self, gossip: &Gossip) -> Vec<(NodeId, Heartbeat)> {
        if self.gossip != *gossip {
            (self.gossip, self.review_at) = (gossip.clone(), Duration::ZERO);
        }
        if !self.own.is_generator {
            return Vec::new();
        }
        if self.is_idle() {
            self.renew_resting_links();
        } else {
            self.review_at = self.now + REVIEW_INTERVAL;
            self.update_links();
            self.update_view();
            self.propose_if_needed();
        }
        self.take_heartbeats()
    }

    /// Answers the heartbeat of another node.
    pub fn answer(&mut self, heartbeat: Heartbeat) -> Heartbeat {
        let (status, concerns_roster) = (&heartbeat.status, heartbeat.concerns_roster());
        if let Some(link) = self.links.get_mut(&status.id) {
            // Only answers say which process has the id. Two of them may call.
            if link.status.incarnation == status.incarnation {
                link.called = self.now;
                link.read(&heartbeat, &self.status, self.now_ms);
            } else {
                link.wake(self.now);
            }
        }
        self.adopt_if_better(heartbeat.roster, status.has_quorum);
        // Each epoch has its own run of Paxos, so a motion counts only between nodes with the same roster.
        let motion = heartbeat
            .motion
            .filter(|_| status.roster == self.roster_id());
        let acceptor = motion.map(|motion| self.vote_on(motion));
        if concerns_roster || !heartbeat.is_brief {
            self.note_news(&status.id, concerns_roster);
        }
        Heartbeat {
            acceptor,
            ..self.heartbeat(&status.id, status.roster, heartbeat.seen)
        }
    }

    /// Handles the result of a heartbeat that was `sent` at a time. Returns further ones to send.
    pub fn answered(
        &mut self,
        by: &str,
        sent: Duration,
        result: Result<Heartbeat, Failure>,
    ) -> Vec<(NodeId, Heartbeat)> {
        let result = result.and_then(|answer| {
            if answer.status.id == by {
                return Ok(answer);
            }
            let reason = format!("{} has its address", answer.status.id);
            Err(Failure {
                reason,
                is_refused: true,
            })
        });
        let concerns_roster = result.as_ref().is_ok_and(Heartbeat::concerns_roster);
        let mut has_news = concerns_roster || result.as_ref().is_ok_and(|it| !it.is_brief);
        if let Some(link) = self.links.get_mut(by) {
            link.record(result.as_ref(), sent, &self.status, self.now_ms);
            has_news |= (self.now < link.heard_until) != self.status.hears.contains_key(by);
        }
        if let Ok(answer) = result {
            let status = &answer.status;
            self.adopt_if_better(answer.roster, status.has_quorum);
            if let Some(acceptor) = answer
                .acceptor
                .filter(|_| status.roster == self.roster_id())
            {
                self.count_vote(status, acceptor);
            }
        }
        if has_news {
            self.note_news(by, concerns_roster);
        }
        std::mem::take(&mut self.outbox)
    }

    /// Returns the generators that have not answered for a while, each with the reason.
    pub fn unanswered(&self) -> BTreeMap<NodeId, String> {
        let silent = self.links.iter().filter(|(id, link)| {
            // A planned stop is no fault, unless the quorum depends on that generator.
            let has_stopped = || {
                self.status_of(id)
                    .is_some_and(|it| it.phase >= Phase::Leaving)
            };
            self.now >= link.heard_until + SILENCE
                && (self.is_voter(id) && !self.status.has_quorum || !has_stopped())
        });
        silent
            .filter_map(|(id, link)| Some((id.clone(), link.failure.clone()?)))
            .collect()
    }

    /// Returns the generators that are alive in gossip, but that it has not reached for a while.
    pub fn cut_off(&self) -> Vec<NodeId> {
        let links = self.links.iter();
        let links = links.filter(|(_, link)| link.cut_off_at.is_some_and(|at| self.now >= at));
        links.map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether it has had no quorum for longer than a change of the roster takes.
    pub fn lacks_quorum(&self) -> bool {
        let patience = if self.stored.roster.is_some() {
            SETTLING
        } else {
            2 * SILENCE
        };
        self.own.is_generator
            && !self.gossip.has_wrong_clock
            && !self.status.has_quorum
            && self.now >= self.quorum_changed + patience
    }

    /// Returns since when it has had a quorum, or has had none. The time while it joins does not count.
    pub fn quorum_changed(&self) -> Duration {
        self.quorum_changed
    }

    fn roster_id(&self) -> Option<(u64, u64)> {
        let roster = self.stored.roster.as_ref()?;
        Some((roster.origin, roster.current.number))
    }

    fn is_voter(&self, id: &str) -> bool {
        let mut roster = self.stored.roster.iter();
        roster.any(|roster| roster.current.voters.contains_key(id))
    }

    fn adopt_if_better(&mut self, roster: Option<Roster>, has_quorum: bool) {
        let Some(roster) = roster else { return };
        let rank = |roster: &Roster| (roster.current.voters.len(), Reverse(roster.origin));
        let is_better = match &self.stored.roster {
            Some(own) if own.origin == roster.origin => own.current.number < roster.current.number,
            // Two clusters meet. A roster without a quorum may be from an old disk, and would stop this one.
            Some(own) if self.own.is_generator => {
                has_quorum && (!self.status.has_quorum || rank(own) < rank(&roster))
            }
            Some(_) | None => true,
        };
        if is_better {
            self.adopt(roster);
        }
    }

    fn adopt(&mut self, roster: Roster) {
        let (epoch, before) = (&roster.current, self.stored.roster.as_ref());
        let is_news =
            before.is_none_or(|before| !before.current.voters.keys().eq(epoch.voters.keys()));
        // The proposer has reached each new voter, even if no peer of this node does.
        for (id, link) in &mut self.links {
            if !before.is_some_and(|before| before.current.voters.contains_key(id)) {
                link.absent_since = self.now;
            }
        }
        if is_news && self.own.is_generator {
            let voters = epoch.voters.keys().cloned().collect::<Vec<_>>().join(", ");
            tracing::info!(voters, "the voters of the cluster have changed");
        }
        // Without a roster of this cluster, it cannot know whether it has voted in that epoch before.
        let is_stranger = before.is_none_or(|before| before.origin != roster.origin);
        self.stored.lacks_votes = (self.stored.lacks_votes || is_stranger)
            && epoch.voters.get(&self.own.id) != Some(&self.own.memory);
        (self.stored.roster, self.stored.acceptor, self.has_changed) =
            (Some(roster), Acceptor::default(), true);
        (self.proposal, self.needs_change_since, self.epoch_since) = (None, None, self.now);
        self.extra_patience = Duration::ZERO;
        self.horizon_ms = self.now_ms + self.clock_lead_ms().max(self.stored.clock_lead_ms);
    }

    /// Updates the view at once for news of a voter or the roster. Other news waits for the next tick, because all
    /// generators have some when one starts or stops.
    fn note_news(&mut self, from: &str, concerns_roster: bool) {
        self.review_at = Duration::ZERO;
        if concerns_roster || self.is_voter(from) {
            self.update_view();
        }
    }

    /// Derives the status and the view. News is sent with the next tick.
    fn update_view(&mut self) {
        let peers: BTreeMap<_, _> = self
            .peers()
            .map(|peer| (peer.id.clone(), peer.as_peer()))
            .collect();
        let reaches = |id: &str, memory| match peers.get(id) {
            Some(peer) => peer.memory == memory,
            None => id == self.own.id && self.own.memory == memory,
        };
        let roster = self.stored.roster.as_ref();
        let has_quorum = roster.is_some_and(|roster| roster.current.is_quorum(reaches));
        // It still votes, but gives its tenants away. Gossip cannot tell the others, because they reject it.
        let stands_back = self.gossip.has_wrong_clock && peers.values().any(|peer| peer.has_quorum);
        let has_quorum = has_quorum && !stands_back;
        if has_quorum != self.status.has_quorum
            || !has_quorum && self.gossip.phase == Phase::Joining
        {
            self.quorum_changed = self.now;
        }
        let heard = self.heard().map(|peer| (peer.id.clone(), peer.incarnation));
        let status = Status {
            id: self.own.id.clone(),
            incarnation: self.own.incarnation,
            serial: self.status.serial,
            memory: self.own.memory,
            zone: self.own.zone.clone(),
            phase: self.gossip.phase,
            roster: self.roster_id(),
            is_sealed: self.stored.acceptor.is_sealed(),
            lacks_votes: self.stored.lacks_votes && self.is_voter(&self.own.id),
            has_quorum,
            proven_epoch: self.gossip.proven_epoch,
            is_retiring: self.gossip.is_retiring,
            limits_voters: true,
            hears: Arc::new(heard.collect()),
            reaches: peers.keys().cloned().collect(),
            lost_marks: self.status.lost_marks.clone(),
        };
        if status != self.status {
            let concerns_all = status.as_peer() != self.status.as_peer();
            for (id, link) in &mut self.links {
                link.send_at = self.now;
                if concerns_all || status.hears.get(id) != self.status.hears.get(id) {
                    link.wake(self.now);
                }
            }
            self.status = Status {
                serial: status.serial + 1,
                ..status
            };
        }
        let generators = self.gossip.nodes.iter().filter(|it| it.node.is_generator);
        let mut known = generators.map(|it| &it.node.id).chain(self.links.keys());
        let is_complete = known.all(|id| peers.contains_key(id));
        let shared = self.view.roster.clone();
        let shared = shared
            .filter(|shared| Some((shared.origin, shared.current.number)) == self.status.roster);
        let roster = shared.or_else(|| roster.cloned().map(Arc::new));
        let view = View {
            id: self.own.id.clone(),
            own: self.status.as_peer(),
            awaited: self.update_awaited(),
            peers,
            roster,
            is_sealed: self.status.is_sealed,
            is_settled: is_complete || self.now >= self.quorum_changed + SETTLING,
            misses_a_generator: !is_complete,
            horizon_ms: self.horizon_ms,
        };
        // The owner compares views by their address, and a new one wakes all tenants.
        if view != *self.view {
            self.view = Arc::new(view);
        }
    }

    /// Returns whether an operator has declared a node dead, and it shows no sign of life.
    fn is_forgotten(&self, id: &str) -> bool {
        self.gossip.forgotten.contains_key(id)
            && id != self.own.id
            && !self.status.hears.contains_key(id)
            && self.gossip.nodes.iter().all(|seen| seen.node.id != id)
    }

    /// Returns a heartbeat for a node that has the roster `known`, and has `seen` a status of this one.
    fn heartbeat(&self, to: &str, known: Option<(u64, u64)>, seen: StatusVersion) -> Heartbeat {
        let is_brief = seen == self.status.version();
        let link = self.links.get(to);
        Heartbeat {
            status: if is_brief {
                self.status.without_lists()
            } else {
                self.status.clone()
            },
            is_brief,
            seen: link.map(|link| link.status.version()).unwrap_or_default(),
            clock_ms: self.now_ms,
            roster: self
                .stored
                .roster
                .as_ref()
                .filter(|_| known != self.roster_id())
                .cloned(),
            motion: None,
            acceptor: None,
        }
    }

    fn take_heartbeats(&mut self) -> Vec<(NodeId, Heartbeat)> {
        let mut heartbeats = std::mem::take(&mut self.outbox);
        for (id, link) in self.links.iter().filter(|(_, link)| link.is_due(self.now)) {
            heartbeats.push((
                id.clone(),
                self.heartbeat(id, link.status.roster, link.seen),
            ));
        }
        for link in self.links.values_mut().filter(|link| link.is_due(self.now)) {
            link.send_at = self.now + HEARTBEAT_INTERVAL;
            link.busy_until = link.send_at;
        }
        heartbeats
    }
}
