//! A poll: one request to the reachable generators that it concerns, repeated until they accept it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::host::Host;
use crate::limits::RETRY_PAUSE;
use crate::messages::{Answer, Outcome, Request, Ticket};
use crate::view::View;
use crate::{NodeId, Voters};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Poll {
    pub(crate) number: u64,
    /// The log in which it is valid.
    pub(crate) epoch: u64,
    /// The generators to ask; `None` for all.
    pub(crate) audience: Option<BTreeSet<NodeId>>,
    /// The generators that have accepted, including this one.
    pub(crate) accepted: Voters,
    /// When each generator is asked again. Never, while its call is in progress.
    retry_at: BTreeMap<NodeId, Duration>,
    pub(crate) started: Duration,
}

impl Poll {
    /// Begins a poll without an audience.
    pub(crate) fn new(host: &mut dyn Host, view: &View, now: Duration) -> Self {
        Self {
            audience: Some(BTreeSet::new()),
            number: host.next_number(),
            epoch: view.epoch(),
            accepted: Voters::from([(view.id.clone(), view.own.memory)]),
            retry_at: BTreeMap::new(),
            started: now,
        }
    }

    /// Adds generators to the audience.
    pub(crate) fn include(&mut self, ids: impl IntoIterator<Item = NodeId>) {
        if let Some(audience) = &mut self.audience {
            audience.extend(ids);
        }
    }

    /// Returns the reachable generators of the audience that have not accepted.
    pub(crate) fn missing<'a>(&self, view: &'a View) -> Vec<&'a NodeId> {
        let reached = |id| Some(view.peers.get_key_value(id)?.0);
        let mut ids: Vec<_> = match &self.audience {
            Some(audience) => audience.iter().filter_map(reached).collect(),
            None => view.peers.keys().collect(),
        };
        ids.retain(|id| !self.accepted.contains_key(*id));
        ids
    }

    /// Sends the request to those of some generators for which it is due.
    pub(crate) fn ask(
        &mut self,
        ids: &[&NodeId],
        request: &Request,
        host: &mut dyn Host,
        now: Duration,
    ) {
        for id in ids {
            if self.retry_at.get(*id).is_none_or(|at| *at <= now) {
                self.retry_at.insert((*id).clone(), Duration::MAX);
                host.send(id, request.clone(), Ticket::Poll(self.number));
            }
        }
    }

    pub(crate) fn record(&mut self, by: &str, answer: &Answer, now: Duration) {
        if answer.outcome == Outcome::Accepted {
            self.retry_at.remove(by);
            // The memory comes from the answer and not from the view, because the generator may have crashed in
            // between.
            self.accepted.insert(by.to_owned(), answer.memory);
        } else {
            self.retry_at.insert(by.to_owned(), now + RETRY_PAUSE);
        }
    }

    /// Returns whether the audience has accepted, or is late.
    pub(crate) fn is_complete(&self, view: &View, patience: Duration, now: Duration) -> bool {
        now >= self.started + patience || self.missing(view).is_empty()
    }
}
