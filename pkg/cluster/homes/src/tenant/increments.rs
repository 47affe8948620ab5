//! Helpers send their counts to the home, exactly once, with stop-and-wait.
//!
//! Counts always belong to one process. After a call without an answer, only its receiver can say whether it has
//! taken them: as a replaced home it would pass them on. So they wait for that generator, while later counts go to
//! the next home.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Step, Tenant};
use crate::host::Need;
use crate::limits::{DOUBT_TIME, INCREMENTS_INTERVAL, MAX_RELAYED, RETRY_PAUSE};
use crate::messages::{Answer, Increments, Kind, Outcome, Ticket};
use crate::roster::NodeId;

/// Increments that no other generator has confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts {
    /// The increments.
    pub increments: Increments,
    /// The generator that may have taken them, and the epoch at that time.
    pub sent_to: Option<(NodeId, u64)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Outgoing {
    /// Increments for any home, oldest first.
    queue: VecDeque<Increments>,
    /// Increments that wait for the decision of one generator.
    offers: BTreeMap<NodeId, Offer>,
    /// A generator that reaches a home which this one does not.
    pub(super) relay: Option<NodeId>,
    send_at: Duration,
    take_at: Duration,
    /// Since when counts have waited for a home.
    waiting_since: Option<Duration>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Offer {
    increments: Increments,
    epoch: u64,
    since: Duration,
    /// Never, while a call is in progress.
    retry_at: Duration,
    /// Whether no earlier call can have arrived.
    is_first_call: bool,
}

/// The decision on increments. A repeated call gets the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Receipt {
    id: (u64, u64),
    is_taken: bool,
}

impl Outgoing {
    pub(super) fn restore(counts: Vec<Counts>) -> Self {
        let mut outgoing = Self::default();
        for Counts {
            increments,
            sent_to,
        } in counts
        {
            match sent_to {
                Some((to, epoch)) => {
                    _ = outgoing.offers.insert(
                        to,
                        Offer {
                            increments,
                            epoch,
                            ..Offer::default()
                        },
                    )
                }
                None => outgoing.queue.push_back(increments),
            }
        }
        outgoing
    }

    pub(super) fn into_counts(self) -> Vec<Counts> {
        let offers = self.offers.into_iter().map(|(to, offer)| Counts {
            sent_to: (!offer.increments.is_for_any_home()).then_some((to, offer.epoch)),
            increments: offer.increments,
        });
        let queued = self.queue.into_iter().map(|increments| Counts {
            increments,
            sent_to: None,
        });
        offers.chain(queued).collect()
    }

    /// Returns all increments, each with the generator that may have taken them.
    pub(super) fn all(&self) -> impl Iterator<Item = (&Increments, Option<&NodeId>)> {
        let offers = self
            .offers
            .iter()
            .map(|(to, it)| (&it.increments, Some(to)));
        offers.chain(self.queue.iter().map(|it| (it, None)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.offers.is_empty()
    }

    pub(super) fn add(&mut self, body: Bytes, spans: u64) {
        self.queue.push_back(Increments {
            spans,
            body,
            ..Increments::default()
        });
    }
}

impl Tenant {
    /// Returns whether counts have waited for a home for this long.
    pub fn has_waited(&self, time: Duration, now: Duration) -> bool {
        self.outgoing
            .waiting_since
            .is_some_and(|since| now >= since + time)
    }
}

impl Step<'_> {
    /// Moves the new counts of a helper to the increments that wait for a home.
    pub fn take_counts(&mut self) {
        self.tenant.outgoing.take_at = self.now + INCREMENTS_INTERVAL;
        if let Some((body, spans)) = self.host.take_counts() {
            self.tenant.outgoing.add(body, spans);
        }
    }

    pub(super) fn has_waiting_counts(&self) -> bool {
        self.host.has_counts() || !self.tenant.outgoing.queue.is_empty()
    }

    /// Returns whether it has counts that a reachable generator may take.
    pub(super) fn is_sending(&self) -> bool {
        self.tenant
            .outgoing
            .offers
            .keys()
            .any(|id| self.view.peers.contains_key(id))
            || self.has_waiting_counts() && self.receiver().is_some()
    }

    /// Returns the generator that should get increments, and whether it is a relay.
    fn receiver(&self) -> Option<(NodeId, bool)> {
        let relay = self.tenant.outgoing.relay.as_ref();
        let relay = relay.filter(|id| self.view.is_usable(id));
        match (self.usable_home(), relay) {
            (None, Some(relay)) => Some((relay.clone(), true)),
            (home, _) => Some((home.or(self.other_first())?.clone(), false)),
        }
    }

    pub(super) fn send_increments(&mut self) {
        self.repeat_offers();
        if self.tenant.is_home() && !self.host.is_closed() {
            for increments in std::mem::take(&mut self.tenant.outgoing.queue) {
                self.host.add_counts(&self.view.id, &increments);
            }
        }
        let is_waiting = !self.tenant.is_home() && self.has_waiting_counts();
        let outgoing = &mut self.tenant.outgoing;
        // An offer does not end the wait before its answer, because it may be rejected again.
        let is_offered = outgoing.offers.values().any(|offer| offer.is_first_call);
        let since = outgoing.waiting_since.filter(|_| is_waiting || is_offered);
        outgoing.waiting_since = since.or(is_waiting.then_some(self.now));
        if is_waiting
            && self.now >= outgoing.send_at
            && let Some((to, is_relay)) = self.receiver()
        {
            self.offer(to, is_relay);
        }
    }

    /// Sends the oldest increments, or new ones if they are due.
    fn offer(&mut self, to: NodeId, is_relay: bool) {
        let outgoing = &self.tenant.outgoing;
        // A home recognizes increments for any home by their order.
        if outgoing
            .offers
            .iter()
            .any(|(id, offer)| *id == to || offer.increments.is_for_any_home())
        {
            return;
        }
        // While increments wait, new counts add up in the helper's series. So the queue does not grow in an outage.
        if outgoing.queue.is_empty()
            && (self.now >= outgoing.take_at || self.host.has_urgent_counts())
        {
            self.take_counts();
        }
        let Some(mut increments) = self.tenant.outgoing.queue.pop_front() else {
            return;
        };
        // Increments for any home keep their id when they are repeated, because homes recognize them by it.
        if increments.id == (0, 0) {
            increments.id = (self.view.own.incarnation, self.host.next_number());
            increments.for_memory = self.view.peers.get(&to).map_or(0, |peer| peer.memory);
        }
        let kind = if is_relay {
            Kind::Relay
        } else {
            Kind::Increments
        };
        self.send(
            &to,
            kind(increments.clone()),
            Ticket::Increments(increments.id),
        );
        let offer = Offer {
            increments,
            epoch: self.view.epoch(),
            since: self.now,
            retry_at: Duration::MAX,
            is_first_call: true,
        };
        self.tenant.outgoing.offers.insert(to, offer);
    }

    /// Repeats calls that got no answer. Gives up those that their receiver cannot remember.
    fn repeat_offers(&mut self) {
        for (to, mut offer) in std::mem::take(&mut self.tenant.outgoing.offers) {
            let (increments, peer) = (&offer.increments, self.view.peers.get(&to));
            if offer.retry_at <= self.now {
                if peer.is_some_and(|peer| peer.memory != increments.for_memory)
                    || self.view.has_dropped(offer.epoch)
                    || self.now >= offer.since + DOUBT_TIME
                {
                    self.report_lost(increments.spans);
                    continue;
                }
                if peer.is_some() {
                    self.send(
                        &to,
                        Kind::Increments(increments.clone()),
                        Ticket::Increments(increments.id),
                    );
                    offer.retry_at = Duration::MAX;
                }
            }
            self.tenant.outgoing.offers.insert(to, offer);
        }
    }

    pub(super) fn increments_answered(&mut self, by: &str, id: (u64, u64), answer: Answer) {
        let outgoing = &mut self.tenant.outgoing;
        let Some(offer) = outgoing
            .offers
            .get_mut(by)
            .filter(|offer| offer.increments.id == id)
        else {
            return;
        };
        let increments = offer.increments.clone();
        match answer.outcome {
            Outcome::Accepted => {
                outgoing.offers.remove(by);
                outgoing.waiting_since = None;
                // A relay names the home in its answer, and the home names none.
                if answer.home.is_none() {
                    outgoing.relay = None;
                    self.note_home(Some(by.to_owned()));
                }
                return;
            }
            _ if increments.is_for_any_home() => outgoing.queue.push_front(increments),
            // These counts were certainly not taken. They need a new id, because the old one would be rejected
            // again.
            Outcome::Rejected => outgoing.add(increments.body, increments.spans),
            Outcome::Unsent if offer.is_first_call => {
                outgoing.add(increments.body, increments.spans)
            }
            Outcome::Unavailable | Outcome::Unsent | Outcome::Occupied => {
                (offer.retry_at, offer.is_first_call) = (self.now + RETRY_PAUSE, false);
                return;
            }
        }
        outgoing.offers.remove(by);
        // The home stays the home, but has no memory for the counts now.
        if answer.published.is_some() && self.host.is_full(by) {
            outgoing.send_at = self.now + INCREMENTS_INTERVAL;
            return self.note_home(Some(by.to_owned()));
        }
        outgoing.send_at = self.now + RETRY_PAUSE;
        let is_out_of_reach =
            |home: &NodeId| *home != self.view.id && !self.view.peers.contains_key(home);
        outgoing.relay = answer
            .home
            .as_ref()
            .is_some_and(is_out_of_reach)
            .then(|| by.to_owned());
        self.redirected_by(by, answer.home);
    }

    pub(super) fn answer_increments(
        &mut self,
        sender: &str,
        increments: Increments,
        is_relay: bool,
        is_unfit: bool,
    ) -> Answer {
        let (id, is_for_any_home) = (increments.id, increments.is_for_any_home());
        let receipt = self
            .tenant
            .vote
            .receipts
            .get(sender)
            .filter(|_| !is_for_any_home);
        let is_taken = match receipt {
            // The previous process may have taken them.
            _ if !is_for_any_home && increments.for_memory != self.view.own.memory => {
                return Answer::default();
            }
            // This call was delayed. Its sender has moved on, and the decision on it is no longer known.
            Some(receipt) if receipt.id > id => return Answer::default(),
            Some(receipt) if receipt.id == id => receipt.is_taken,
            _ if self.host.is_closed() || is_unfit => false,
            _ => self.take_increments(sender, increments, is_relay && !is_for_any_home),
        };
        // A rejection is remembered, too. The sender offers these counts anew, so a delayed call must not add them.
        if !is_for_any_home {
            self.tenant
                .vote
                .receipts
                .insert(sender.to_owned(), Receipt { id, is_taken });
        }
        self.reply(if is_taken {
            Outcome::Accepted
        } else {
            Outcome::Rejected
        })
    }

    /// Adds increments to the series or passes them on. Returns whether it did.
    fn take_increments(&mut self, sender: &str, increments: Increments, is_relay: bool) -> bool {
        if (self.tenant.is_home() || is_relay)
            && !self.host.reserve(Need::Increments(&increments.body))
        {
            return false;
        }
        if self.tenant.is_home() {
            self.host.add_counts(sender, &increments);
        } else if is_relay
            && self.usable_home().is_some()
            && self.tenant.outgoing.queue.len() < MAX_RELAYED
        {
            self.tenant.outgoing.add(increments.body, increments.spans);
        } else {
            self.tenant.is_invited = true;
            self.advance();
            return false;
        }
        true
    }
}
