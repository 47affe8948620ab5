//! The failure detector of a node: heartbeats between generators, and whether it reaches a quorum of the voters.
//!
//! Gossip only says which nodes exist. A generator counts as reachable while calls work in both directions.

mod gossip;
mod heartbeat;
mod links;
mod new_log;
mod quorum;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::gossip::{Gossip, Identity, LogStatus, Phase, Sighting};
use self::heartbeat::Link;
pub use self::heartbeat::{Failure, Heartbeat};
pub(crate) use self::heartbeat::{Status, StatusVersion};
use crate::limits::{HEARTBEAT_INTERVAL, REVIEW_INTERVAL, SETTLING, SILENCE};
use crate::old_voting::{Acceptor, OldVoting, Roster};
use crate::view::{Awaited, LogView, NodeId, View};

/// The links of a node to the generators. Only a generator sends heartbeats.
///
/// After each call, its owner must publish [`view`](Self::view) before it sends the heartbeats that the call has
/// returned. Some are for this node itself. It writes [`take_changed`](Self::take_changed) to disk in the background,
/// but before it answers a [motion](Heartbeat::has_motion), and before a planned stop.
#[derive(Debug, Default)]
pub struct Voting {
    pub(crate) own: Identity,
    pub(crate) stored: Stored,
    pub(crate) has_changed: bool,
    pub(crate) gossip: Gossip,
    /// The time from which the links must be reviewed. News sets it to zero.
    review_at: Duration,
    pub(crate) links: BTreeMap<NodeId, Link>,
    /// The status that this node sends to the others.
    pub(crate) status: Status,
    pub(crate) view: Arc<View>,
    /// The log that decides on tenants.
    pub(crate) log: Option<LogView>,
    /// The generators that vote, sorted.
    pub(crate) voters: Vec<NodeId>,
    /// Since when this generator should start a log.
    needs_log_since: Option<Duration>,
    pub(crate) old: OldVoting,
    /// When each generator was last within reach, until that is longer ago than `RETURN_TIME`.
    last_reached: BTreeMap<NodeId, Duration>,
    pub(crate) horizon_ms: i64,
    /// Since when it has had a quorum, or has had none.
    pub(crate) quorum_changed: Duration,
    pub(crate) outbox: Vec<(NodeId, Heartbeat)>,
    pub(crate) now: Duration,
    pub(crate) now_ms: i64,
}

/// The state that a generator keeps on disk, across crashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    pub(crate) roster: Option<Roster>,
    pub(crate) acceptor: Acceptor,
    /// How far the fastest clock of a generator is ahead of this one, in milliseconds.
    clock_lead_ms: i64,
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
        voting.update_voters();
        voting.update_view();
        voting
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
            self.update_voters();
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
        let acceptor = self.answer_about_roster(&heartbeat);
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
            self.answered_about_roster(answer);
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

    /// Updates the view at once for news of a voter or the roster. Other news waits for the next tick, because all
    /// generators have some when one starts or stops.
    fn note_news(&mut self, from: &str, concerns_roster: bool) {
        self.review_at = Duration::ZERO;
        if concerns_roster || self.is_voter(from) {
            self.update_view();
        }
    }

    /// Derives the status and the view. News is sent with the next tick.
    pub(crate) fn update_view(&mut self) {
        let peers: BTreeMap<_, _> = self
            .peers()
            .map(|peer| (peer.id.clone(), peer.as_peer()))
            .collect();
        let has_quorum = self.reaches_quorum();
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
            has_quorum,
            proven_epoch: self.gossip.proven_epoch,
            is_retiring: self.gossip.is_retiring,
            limits_voters: true,
            wants_old_voting: self.status.wants_old_voting,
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
        let view = View {
            id: self.own.id.clone(),
            own: self.status.as_peer(),
            awaited: self.update_awaited(),
            peers,
            log: self.log,
            voters: self.voters.clone(),
            roster: self.roster_for_tenants(),
            is_sealed: self.status.is_sealed || self.log.is_some(),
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
    pub(crate) fn is_forgotten(&self, id: &str) -> bool {
        self.gossip.forgotten.contains_key(id)
            && id != self.own.id
            && !self.status.hears.contains_key(id)
            && self.gossip.nodes.iter().all(|seen| seen.node.id != id)
    }

    /// Returns a heartbeat for a node that has the roster `known`, and has `seen` a status of this one.
    pub(crate) fn heartbeat(
        &self,
        to: &str,
        known: Option<(u64, u64)>,
        seen: StatusVersion,
    ) -> Heartbeat {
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
            roster: self.roster_for(known),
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
