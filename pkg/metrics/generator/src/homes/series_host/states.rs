//! The states of a home. While a tenant does not change, each round repeats the body of the last one.
//!
//! The state machine still gets a new state with a new mark, so its rules know no exception. Only the times in the
//! body are old. A successor takes the time of the last sample from the marks.

use std::time::Duration;

use bytes::Bytes;
use homes::limits::{BACKLOG_TIME, RETURN_TIME};
use homes::{Host as _, Snapshot};
use proto::cluster::TenantState;

use super::SeriesHost;
use crate::homes::wire;
use crate::state::pieces;
use crate::tenants::instance::{CopyFingerprint, Instance};
use crate::time::CorrectedTime;

/// How long the home remembers a helper's last increments for any home, in milliseconds.
const APPLIED_MEMORY_MS: i64 = 60 * 60_000;

/// Twice the difference between clocks that gossip accepts, in milliseconds.
const CLOCK_MARGIN_MS: i64 = 60_000;

/// The last state of a home, if it was cut after a collection.
#[derive(Debug)]
pub(super) struct CollectedState {
    /// The tenant before that collection.
    fingerprint: CopyFingerprint,
    /// It takes no memory of its own, because the state machine keeps its last state.
    body: Bytes,
}

impl SeriesHost<'_> {
    /// Returns the state for the round that has just begun.
    pub(super) fn state_of_round(&mut self, home: &Instance) -> Snapshot {
        // Taken first, so that the state has the counts of all these spans.
        let spans = home.role().take_uncopied_spans();
        let unchanged = (self.series.collected.take())
            .filter(|it| spans == 0 && Some(it.fingerprint) == home.copy_fingerprint());
        let state = match &unchanged {
            Some(unchanged) => wire::body(&unchanged.body),
            None => home.role().state(),
        };
        if let Some(held) = &mut self.series.held {
            held.round.note_state(&state, state.positions.clone());
        }
        if let Some(unchanged) = unchanged {
            let body = self.series.collected.insert(unchanged).body.clone();
            return self.snapshot_with(home, body, spans);
        }
        let snapshot = self.snapshot_of(home, state, spans);
        let fingerprint = self.series.held.as_ref().and_then(|it| it.fingerprint);
        // By its own clock, a holder could take a body from just after a deletion for one from before it.
        let deleted = self.homes.tenants.states_deleted_until(self.tenant);
        // A holder may know only the later time at which the tenant was allowed again, before this became its home.
        let home_since = CorrectedTime::from_ms(home.role().home_since_ms());
        let is_clear = deleted
            .is_none_or(|at| self.corrected_time().ms_since(at.max(home_since)) > CLOCK_MARGIN_MS);
        self.series.collected = fingerprint.filter(|_| is_clear).map(|fingerprint| {
            let body = snapshot.body.clone();
            Box::new(CollectedState { fingerprint, body })
        });
        snapshot
    }

    /// Encodes a state.
    pub(super) fn snapshot_of(
        &mut self,
        home: &Instance,
        state: TenantState,
        spans: u64,
    ) -> Snapshot {
        let now = self.corrected_time();
        self.series.applied.retain(|applied| {
            now.ms_since(CorrectedTime::from_ms(applied.applied_ms)) <= APPLIED_MEMORY_MS
        });
        let state = TenantState {
            applied: self.series.applied.clone(),
            ..state
        };
        let body = pieces::into_body(state);
        self.series.memory.note_state(&body);
        self.snapshot_with(home, body, spans)
    }

    fn snapshot_with(&mut self, home: &Instance, body: Bytes, spans: u64) -> Snapshot {
        self.spill.note_cut(self.now);
        self.series.state_bytes = body.len();
        Snapshot {
            body,
            spans,
            last_sample_ms: home.collector.last_sample().ms(),
            reserved_ms: self.reservation(home).as_millis() as u64,
        }
    }

    /// Returns how long voters should wait for this home after its next mark.
    fn reservation(&self, home: &Instance) -> Duration {
        let is_recent = |since| self.now < since + BACKLOG_TIME;
        if self.series.spooled_since.is_some_and(is_recent) || self.is_delivered() {
            return Duration::ZERO;
        }
        // A pause can begin just before the next collection.
        home.config().collection_interval + RETURN_TIME
    }
}
