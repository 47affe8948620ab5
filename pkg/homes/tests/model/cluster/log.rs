//! The log as one copy of the real table. Raft makes its replicas act like that, and has a simulation of its own.

use consensus::{Command, Operation, Proposal, Table};
use spanmill_homes::Ticket;

use super::{Action, Cluster};
use crate::node::{EPOCH_MS, Origin, TENANT};
use crate::steps::{Body, Id, Message, Steps};

impl Cluster {
    /// Applies a proposal, unless it is for a lost log.
    pub(super) fn commit(&mut self, steps: &mut Steps, id: Id) {
        let message = steps.messages[id].clone();
        let Body::Proposal(log, proposal) = &message.body else {
            unreachable!()
        };
        if steps.facts[self.facts].log != Some(*log) {
            return self.apply(steps, Action::Lose(id));
        }
        self.remove(id);
        let mut table = steps.records[self.records].clone();
        let body = Body::Decision(table.apply(proposal).remove(0));
        if table != steps.records[self.records]
            && table.get(TENANT).is_some_and(|it| it.home.is_none())
        {
            self.note_end(steps);
        }
        self.records = steps.records.intern(table);
        if let Some(log) = &mut steps.log {
            log.push(format!("  log: {proposal:?} {body:?}"));
        }
        if message.ticket != Ticket::None {
            self.send(steps.messages.intern(Message { body, ..message }));
        }
    }

    pub(super) fn start_log(&mut self, steps: &mut Steps, origin: Origin, without: usize) {
        if origin == Origin::Loss {
            self.note_end(steps);
            self.change_facts(steps, |facts| facts.epochs.clear());
        }
        self.end_epoch(steps, without, EPOCH_MS);
        let log = Some((origin, self.clock_ms));
        self.change_facts(steps, |facts| facts.log = log);
        self.records = steps.records.intern(Table::default());
    }

    pub(super) fn expire(&mut self, steps: &mut Steps) {
        self.note_end(steps);
        // It is enough that the slowest clock passes the fastest one.
        self.end_epoch(steps, 3, 30 * EPOCH_MS);
        let mut table = steps.records[self.records].clone();
        for hour in 0..26 {
            table.apply(&Proposal {
                id: hour,
                commands: vec![Command::new("", 0, Operation::Age(()))],
                ..Proposal::default()
            });
        }
        assert_eq!(table.get(TENANT), None);
        self.records = steps.records.intern(table);
    }

    /// Notes that no later term may continue what is written so far.
    fn note_end(&mut self, steps: &Steps) {
        let term = steps.records[self.records]
            .get(TENANT)
            .map_or(0, |it| it.term);
        let above_old_terms = (EPOCH_MS as u64) << 19;
        self.ended = (term.max(self.ended.0).max(above_old_terms), self.written);
    }
}
