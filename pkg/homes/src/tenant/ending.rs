//! The end of a tenant's version in the log, after a deletion or when it is idle. No earlier state continues then.

use std::time::Duration;

use consensus::Operation;

use super::Step;
use crate::limits::{PATIENCE, RETRY_PAUSE, SILENCE};

/// An end that the log has not confirmed. Until it has, this generator does not claim the tenant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Ending {
    until_ms: i64,
    /// The number of its commands.
    pub(super) number: u64,
    /// When the record is read. Never, while a command is in progress.
    read_at: Duration,
    started: Duration,
}

impl Step<'_> {
    /// Ends the tenant's version if this generator is its home, or if an absent one is and has no sample after
    /// `until_ms`. A later sample is from the tenant's next life. A working home first has to end its series.
    pub fn end_version(&mut self, until_ms: i64) {
        if self.view.log.is_some() {
            let earlier = self.tenant.ending.as_ref();
            self.tenant.ending = Some(Ending {
                until_ms: earlier.map_or(until_ms, |it| it.until_ms.max(until_ms)),
                number: self.host.next_number(),
                read_at: Duration::ZERO,
                started: self.now,
            });
            self.advance_ending();
        }
    }

    pub(super) fn advance_ending(&mut self) {
        self.tenant.ending.take_if(|_| self.view.log.is_none());
        if let Some(ending) = &mut self.tenant.ending
            && ending.read_at <= self.now
            && self.view.own.has_quorum
        {
            ending.read_at = Duration::MAX;
            self.host.propose(0, Operation::Read(()), ending.number);
        }
    }

    /// Handles the answer to the read or to the deletion. Both have the present record.
    pub(super) fn ending_decided(&mut self, answer: Option<consensus::Answer>) {
        let (view, Some(ending)) = (self.view, &mut self.tenant.ending) else {
            return;
        };
        // Otherwise a working home could seem to be absent.
        let Some(answer) = answer.filter(|_| view.own.has_quorum && view.is_settled) else {
            ending.read_at = self.now + RETRY_PAUSE;
            return;
        };
        let has_room = answer.outcome() != consensus::Outcome::Full;
        let record = answer.record.unwrap_or_default();
        let is_earlier = record.last_sample_ms <= ending.until_ms;
        let must_end = match &record.home {
            Some(home) => *home == view.id || !view.is_usable(home) && is_earlier,
            // A tenant without a record can have a state from before the log.
            None => record.term == 0 && is_earlier && has_room,
        };
        if must_end {
            self.host
                .propose(record.term, Operation::Delete(()), ending.number);
        } else if record.home.is_some() && is_earlier && self.now < ending.started + 2 * SILENCE {
            // A home that has just failed still counts as working.
            ending.read_at = self.now + PATIENCE;
        } else {
            self.tenant.ending = None;
        }
    }
}
