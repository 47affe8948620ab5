//! Counts a tenant's records from Kafka, and moves its positions.

use std::time::Duration;

use bytes::Bytes;
use model::{Push, TenantId};
use processors::span_ledger::Ledger;
use streams::{Answer, Batch, EventClock};

use super::Instance;
use super::locks::Ingest;
use super::role::Role;
use crate::tenants::PUSH_COST_FACTOR;
use crate::time::CpuStopwatch;

/// How long records wait for a cut or a takeover. They block a thread for I/O, and the reader repeats them anyway.
const MAX_WAIT: Duration = Duration::from_millis(50);

impl Instance {
    /// Counts the records of a push that are not in the series yet.
    pub(crate) fn count_records(
        &self,
        tenant: &TenantId,
        push: &streams::Push,
        max_backlog_ms: i64,
    ) -> Answer {
        // Held to the end, so that no state has the new position without the counts.
        let ingest = self.locks.try_ingest_for(MAX_WAIT);
        let role = self.role.load();
        let (Some(ingest), Role::Home(home)) = (ingest, &**role) else {
            return Answer::refused("its state is being saved or moved");
        };
        let start = CpuStopwatch::start();
        let (clock, now_ms) = (self.stream_clock(), self.clock.corrected_millis());
        clock.start(EventClock::default(), now_ms);
        let until_ms = clock.get().map_or(i64::MAX, |clock| clock.until_ms(now_ms));
        let advance = |batches| {
            let positions = &mut home.records.lock().positions;
            positions.advance(push, batches, until_ms, max_backlog_ms)
        };
        // A push without batches needs an answer, too. Batches then advance one by one, so that the loop can end
        // early.
        let mut answer = advance(&[]);
        for batch in push
            .batches
            .iter()
            .take_while(|batch| batch.time_ms <= until_ms)
        {
            let Answer {
                before, counted, ..
            } = advance(std::slice::from_ref(batch));
            if before > answer.counted.position {
                // These records have counted in another log, so they are in the tenant's usage, too.
                answer.before = before;
            }
            answer.counted = counted;
            if let Some((request, spans)) = batch.between(before..counted.position) {
                self.count_batch(&ingest, tenant, batch, request, spans);
            }
            // The home has a gap before these records. Or a cut waits, and the collections of other tenants behind it.
            if before < push.from || self.locks.is_pausing() {
                break;
            }
        }
        if answer.safe.position < answer.counted.position {
            // The reader waits for a saved state, even if the tenant has no series.
            self.collector.wake();
        }
        self.role()
            .add_busy_time(start.elapsed() * PUSH_COST_FACTOR);
        answer
    }

    fn count_batch(
        &self,
        ingest: &Ingest,
        tenant: &TenantId,
        batch: &Batch,
        request: Bytes,
        spans: u64,
    ) {
        let apply = |request| {
            let push = Push {
                tenant: tenant.clone(),
                request,
                skip_metrics: false,
            };
            self.apply(ingest, &push, Some(batch)).ok()
        };
        if apply(request.clone()).is_some() {
            return;
        }
        // One malformed resource must not cost the spans of the other records.
        let rest = otlp::undecodable_spans::remove(&request).ok().flatten();
        let counted = rest
            .and_then(|rest| apply(rest.into()))
            .map_or(0, |outcome| outcome.spans);
        let ledger = Ledger::unreadable(spans.saturating_sub(counted));
        self.metrics.pushed(0, &ledger);
    }
}
