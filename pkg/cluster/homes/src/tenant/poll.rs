//! A poll: one request to the reachable generators that it concerns, repeated until they accept it. It is valid in one epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::send;
use crate::host::Host;
use crate::limits::RETRY_PAUSE;
use crate::messages::{Answer, Kind, Outcome, Ticket};
use crate::roster::{NodeId, Voters};
use crate::view::View;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Poll {
    pub(super) number: u64,
    pub(super) epoch: u64,
    /// The generators to ask; `None` for all.
    pub(super) audience: Option<BTreeSet<NodeId>>,
    /// The generators that have accepted, including this one.
    pub(super) accepted: Voters,
    /// When each generator is asked again. Never, while its call is in progress.
    retry_at: BTreeMap<NodeId, Duration>,
    pub(super) started: Duration,
}

impl Poll {
    /// Begins a poll of the generators that have voted since an epoch.
    pub(super) fn new(host: &mut dyn Host, view: &View, since: u64, now: Duration) -> Self {
        Self {
            audience: view.voters_since(since),
            number: host.next_number(),
            epoch: view.epoch(),
            accepted: Voters::from([(view.id.clone(), view.own.memory)]),
            retry_at: BTreeMap::new(),
            started: now,
        }
    }

    /// Asks further generators, whose answers count for no quorum unless they vote.
    pub(super) fn include(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        if let Some(audience) = &mut self.audience {
            audience.extend(ids);
        }
    }

    /// Returns the reachable generators of the audience that have not accepted.
    pub(super) fn missing<'a>(&self, view: &'a View) -> Vec<&'a NodeId> {
        let reached = |id| Some(view.peers.get_key_value(id)?.0);
        let mut ids: Vec<_> = match &self.audience {
            Some(audience) => audience.iter().filter_map(reached).collect(),
            None => view.peers.keys().collect(),
        };
        ids.retain(|id| !self.accepted.contains_key(*id));
        ids
    }

    /// Sends the request to those of some generators for which it is due.
    pub(super) fn ask(
        &mut self,
        ids: &[&NodeId],
        kind: &Kind,
        host: &mut dyn Host,
        view: &View,
        now: Duration,
    ) {
        for id in ids {
            if self.retry_at.get(*id).is_none_or(|at| *at <= now) {
                self.retry_at.insert((*id).clone(), Duration::MAX);
                send(host, view, id, kind.clone(), Ticket::Poll(self.number));
            }
        }
    }

    pub(super) fn record(&mut self, by: &str, answer: &Answer, now: Duration) {
        if answer.outcome == Outcome::Accepted {
            self.retry_at.remove(by);
            // The memory comes from the answer and not from the view, because the generator may have crashed in
            // between.
            self.accepted.insert(by.to_owned(), answer.memory);
        } else {
            self.retry_at.insert(by.to_owned(), now + RETRY_PAUSE);
        }
    }

    /// Returns whether a quorum has accepted. This generator casts its own vote now, so it must still vote.
    pub(super) fn has_quorum(&self, view: &View) -> bool {
        view.votes_in(self.epoch) && view.is_quorum(&self.accepted)
    }

    /// Returns whether a quorum has accepted, and the rest of the audience has too, or is late.
    pub(super) fn is_over(&self, view: &View, patience: Duration, now: Duration) -> bool {
        let is_late = now >= self.started + patience;
        self.has_quorum(view) && (is_late || self.missing(view).is_empty())
    }
}
