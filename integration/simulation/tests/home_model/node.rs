//! One generator: the real state machine, with a view that the model sets.

use std::sync::Arc;
use std::time::Duration;

use homes::{
    Answer, Collection, Epoch, Kind, Mark, Outcome, Peer, Request, Roster, Saved, Step, Tenant,
    Ticket, View, Voters,
};

use crate::Bug;
use crate::host::{Counter, Spans, spans_in};

const IDS: [&str; 3] = ["a", "b", "c"];
/// The lead of each clock in milliseconds. The first home has the fastest.
const CLOCK_LEADS_MS: [i64; 3] = [20_000, 0, 10_000];
/// Wall clocks only advance with each epoch, by this number of milliseconds.
const EPOCH_MS: i64 = 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pub(crate) incarnation: u8,
    pub(crate) memory: u8,
    pub(crate) is_dead: bool,
}

/// The knowledge that heartbeats would give a generator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    pub(crate) processes: [Process; 3],
    /// The memories of the voters in each epoch; 0 for a generator that does not vote.
    pub(crate) epochs: Vec<[u8; 3]>,
}

/// The part of a view that may be wrong in any way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Opinion {
    /// A bit for each generator that is out of reach.
    pub(crate) unreached: u8,
    pub(crate) order: [u8; 3],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) own: usize,
    pub(crate) tenant: Tenant,
    pub(crate) host: Counter,
    pub(crate) facts: Facts,
    pub(crate) opinion: Opinion,
    pub(crate) is_sealed: bool,
    /// Each generator has its own time, so one can be paused while the timeouts of another pass.
    pub(crate) now: Duration,
}

pub(crate) fn index(id: &str) -> usize {
    IDS.iter().position(|other| *other == id).unwrap()
}

impl Opinion {
    pub(crate) const HEALTHY: Self = Self {
        unreached: 0,
        order: [0, 1, 2],
    };
}

impl Node {
    pub(crate) fn new(own: usize, facts: Facts, bug: Option<Bug>) -> Self {
        Self {
            own,
            facts,
            host: Counter::new(bug, EPOCH_MS + CLOCK_LEADS_MS[own]),
            opinion: Opinion::HEALTHY,
            ..Self::default()
        }
    }

    pub(crate) fn tick(&mut self, seconds: u16) {
        self.now += Duration::from_secs(seconds.into());
        self.step(|step| step.tick());
    }

    pub(crate) fn collect(&mut self) {
        self.step(|step| step.collect(Some(Collection::Regular)));
    }

    pub(crate) fn change_view(&mut self, facts: Facts, opinion: Opinion) {
        self.is_sealed &= facts.epochs == self.facts.epochs;
        (self.facts, self.opinion) = (facts, opinion);
        self.tenant.wake();
        self.tick(0);
    }

    pub(crate) fn end_epoch(&mut self, has_voted: bool) {
        self.is_sealed |= has_voted && self.host.bug != Some(Bug::NoSeal);
        self.host.clock_ms += EPOCH_MS;
    }

    pub(crate) fn take_saved(&mut self) -> Saved {
        self.step(|step| step.take_saved())
    }

    pub(crate) fn restart(&mut self, process: Process, is_planned: bool) {
        let saved = self.take_saved();
        let mut previous = std::mem::take(&mut self.tenant);
        let mut effects = std::mem::take(&mut self.host.effects);
        if is_planned {
            if self.host.bug != Some(Bug::VotesNotSaved) {
                std::mem::swap(self.tenant.vote_mut(), previous.vote_mut());
            }
            self.tenant.restore(saved);
        } else {
            let states = saved.tenures.iter().flat_map(|tenure| &tenure.states);
            let counts = saved.counts.iter().map(|counts| &counts.increments.body);
            let bodies = states.map(|state| &state.body).chain(counts);
            effects.crashed = bodies.fold(0, |all: Spans, body| all | spans_in(body));
        }
        self.host = Counter::new(self.host.bug, self.host.clock_ms);
        (self.host.effects, self.now) = (effects, Duration::ZERO);
        self.facts.processes[self.own] = process;
    }

    pub(crate) fn answer(&mut self, sender: usize, request: &Request) -> Answer {
        let mut answer = self.step(|step| step.answer(IDS[sender], request.clone()));
        match (self.host.bug, &request.kind) {
            (Some(Bug::NoMarkInPromise), _) => answer.mark = Mark::default(),
            (Some(Bug::OldTermAccepted), Kind::Copy(_) | Kind::Mark(_)) => {
                answer.outcome = Outcome::Accepted
            }
            _ => {}
        }
        answer
    }

    pub(crate) fn answered(&mut self, by: usize, ticket: Ticket, mut answer: Answer) {
        if self.host.bug == Some(Bug::TimeoutMeansUnsent) && answer == Answer::default() {
            answer.outcome = Outcome::Unsent;
        }
        self.step(|step| step.answered(IDS[by], ticket, answer));
    }

    fn step<T>(&mut self, action: impl FnOnce(&mut Step<'_>) -> T) -> T {
        action(&mut Step {
            view: &self.view(),
            order: &self
                .opinion
                .order
                .map(|node| IDS[usize::from(node)].to_owned()),
            tenant: &mut self.tenant,
            host: &mut self.host,
            now: self.now,
        })
    }

    fn view(&self) -> View {
        let Facts { processes, epochs } = &self.facts;
        let reached = (0..3)
            .filter(|node| self.opinion.unreached >> node & 1 == 0 && !processes[*node].is_dead);
        let memories = epochs.last().unwrap();
        let votes = reached
            .clone()
            .filter(|node| processes[*node].memory == memories[*node]);
        let has_quorum = 2 * votes.count() > memories.iter().filter(|memory| **memory != 0).count();
        let peer = |node: usize| Peer {
            incarnation: processes[node].incarnation.into(),
            memory: processes[node].memory.into(),
            has_quorum: has_quorum || node != self.own,
            ..Peer::default()
        };
        let epoch = |(memories, number): (&[u8; 3], u64)| {
            let voters = IDS.iter().zip(memories).filter(|(_, memory)| **memory != 0);
            let voters = voters.map(|(id, memory)| ((*id).to_owned(), u64::from(*memory)));
            Epoch {
                number,
                voters: voters.collect(),
                casting_vote: None,
            }
        };
        let mut earlier: Vec<_> = epochs.iter().zip(1..).map(epoch).collect();
        let current = earlier.pop().unwrap();
        let lead_ms = if self.host.bug == Some(Bug::HorizonWithoutLead) {
            0
        } else {
            CLOCK_LEADS_MS[0]
        };
        View {
            id: IDS[self.own].to_owned(),
            own: peer(self.own),
            // Waiting only delays a decision, so the search takes each one as early as it can come.
            awaited: Default::default(),
            misses_a_generator: false,
            peers: reached
                .filter(|node| *node != self.own)
                .map(|node| (IDS[node].to_owned(), peer(node)))
                .collect(),
            roster: Some(Arc::new(Roster {
                origin: 1,
                current,
                earlier,
                witnesses: Voters::new(),
            })),
            is_sealed: self.is_sealed,
            is_settled: true,
            horizon_ms: epochs.len() as i64 * EPOCH_MS + lead_ms - 1,
        }
    }
}
