//! Finds a trace by its id: first on the disks of the generators, then in the other blocks in object storage.
//!
//! Only the node that got the request reads object storage, so that the objects are listed once.

use std::time::Duration;

use model::TenantId;
use otlp::{Request, Span};

use super::{SpanQueries, TraceAnswer, incomplete};
use crate::error::QueryError;
use crate::questions::{Question as _, Times, TraceQuestion};

impl SpanQueries {
    /// Returns the spans of a trace, from the blocks and parts of the log that overlap a time range.
    ///
    /// Cancel-safe: the work stops when the future is dropped.
    ///
    /// # Errors
    ///
    /// [`QueryError`], whose text is for the client.
    pub async fn trace(
        &self,
        tenants: &[TenantId],
        id: [u8; 16],
        times: Times,
    ) -> Result<TraceAnswer, QueryError> {
        let mut answer = self
            .ask(
                tenants,
                TraceQuestion {
                    id,
                    times,
                    is_disk_only: true,
                },
            )
            .await?;
        if let Some(storage) = &self.0.block_storage {
            let first_start_ns = first_start_ns(&answer.part);
            for tenant in tenants {
                let period = self.period_of_trace(tenant, times, first_start_ns);
                let blocks = storage
                    .blocks_with_trace(tenant, &id, period, &answer.searched)
                    .await;
                let read = self
                    .read_listed::<TraceQuestion>(&answer.plan, blocks, times.period(), tenant)
                    .await?;
                TraceQuestion::merge(&mut answer.part, read.part)?;
                answer.problems.extend(read.problems);
            }
            answer.problems.dedup();
        }
        // A trace that was not found can have been in any gap.
        let start_ns = first_start_ns(&answer.part).unwrap_or(0);
        let answer = answer.for_trace_from(start_ns);
        Ok(TraceAnswer {
            trace: span_store::assemble_trace(&answer.part)?,
            has_unread_spans: !answer.unread().is_empty(),
            incomplete: incomplete(answer.problems),
        })
    }

    /// Returns the times for which object storage is listed. Most requests are for a recent trace, which needs only
    /// recent blocks: those of generators that are gone.
    fn period_of_trace(
        &self,
        tenant: &TenantId,
        times: Times,
        first_start_ns: Option<u64>,
    ) -> (u64, u64) {
        let oldest_on_disk =
            Duration::from_nanos(self.now_ns()).saturating_sub(self.retention_on_disk(tenant));
        let oldest_on_disk_ns = oldest_on_disk.as_nanos() as u64;
        match times.period() {
            // `None` is less than any time, so a trace that is on no disk is searched in the whole range.
            (0, end_ns) if first_start_ns >= Some(oldest_on_disk_ns) => (oldest_on_disk_ns, end_ns),
            period => period,
        }
    }
}

/// Returns when an encoded trace starts; `None` if it has no spans. Ends early if the job stops.
fn first_start_ns(trace: &[u8]) -> Option<u64> {
    let resources = Request::new(trace).resource_spans().map_while(Result::ok);
    let scopes = resources.flat_map(|resource| resource.scope_spans().map_while(Result::ok));
    let spans = scopes.flat_map(|scope| scope.spans().map_while(Result::ok));
    spans
        .take_while(|_| scheduler::checkpoint().is_ok())
        .filter_map(|span| Some(Span::parse(span).ok()?.start_time_unix_nano))
        .min()
}
