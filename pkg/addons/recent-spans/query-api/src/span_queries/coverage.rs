//! The gaps in the spans that a query has read. Unlike a node that does not respond, they are permanent, so a retry
//! would not help.

use std::slice;
use std::time::Duration;

use model::TenantId;
use serde::{Deserialize, Serialize};
use span_store::{Gap, GapReason, Snapshot};
use traceql::ResultSet;

use super::{Answer, SpanQueries};
use crate::error::QueryError;
use crate::questions::{MetricsQuestion, Question, Times};

/// The time before a trace's first remaining span in which a gap can have more of its spans, in nanoseconds.
const TRACE_MARGIN_NS: u64 = 60_000_000_000;

/// The losses in the time range of a question. The default leaves out no steps.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Coverage {
    losses: Vec<Loss>,
    /// The start of the oldest stored span, in nanoseconds since 1970.
    oldest_ns: u64,
}

/// A gap, with a text so that other nodes need not know its reason.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Loss {
    problem: String,
    /// In nanoseconds since 1970.
    until_ns: u64,
    is_deletion: bool,
}

impl Coverage {
    /// No spans and no losses.
    pub(super) const EMPTY: Self = Self {
        losses: Vec::new(),
        oldest_ns: u64::MAX,
    };

    pub(super) fn of(snapshot: &Snapshot) -> Self {
        let blocks = snapshot
            .blocks
            .iter()
            .map(|block| block.summary.period_ns());
        let segments = snapshot
            .segments
            .iter()
            .filter_map(|segment| segment.period_ns());
        Self {
            losses: Vec::new(),
            oldest_ns: blocks
                .chain(segments)
                .min()
                .map_or(u64::MAX, |(start_ns, _)| start_ns),
        }
    }

    /// Adds the gaps that overlap a time range.
    pub(super) fn add_gaps(&mut self, gaps: &[Gap], (from_ns, until_ns): (u64, u64)) {
        let gaps = gaps
            .iter()
            .filter(|gap| gap.from_ns <= until_ns && gap.until_ns >= from_ns);
        self.losses.extend(gaps.map(|gap| Loss {
            problem: problem(gap.reason).to_owned(),
            until_ns: gap.until_ns,
            is_deletion: gap.reason == GapReason::Deleted,
        }));
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.losses.extend(other.losses);
        self.oldest_ns = self.oldest_ns.min(other.oldest_ns);
    }

    /// Returns the time until which all spans have been deleted for space.
    fn deleted_until_ns(&self) -> Option<u64> {
        let deletions = self.losses.iter().filter(|loss| loss.is_deletion);
        let until_ns = deletions.map(|loss| loss.until_ns).max()?;
        // A time range does not include its start.
        Some(until_ns.min(self.oldest_ns.saturating_sub(1)))
    }
}

impl SpanQueries {
    /// Returns whether this node finds all of a tenant's spans from an absent generator in object storage. Only a
    /// generator that is removed copies its last spans there.
    pub(super) fn has_copied_all(&self, tenant: &TenantId, is_removed: bool) -> bool {
        let storage = self.0.block_storage.as_ref();
        is_removed && storage.is_some_and(|storage| storage.retention(tenant).is_some())
    }

    /// Adds a loss if a generator is gone with spans that a question could have found.
    pub(super) fn add_former_generators(
        &self,
        coverage: &mut Coverage,
        tenant: &TenantId,
        question: &impl Question,
    ) {
        let Some(cluster) = &self.0.cluster else {
            return;
        };
        let (from_ns, until_ns) =
            self.period_of_losses(tenant, question.bounds(), question.is_disk_only());
        let oldest = Duration::from_nanos(self.now_ns())
            .saturating_sub(self.retention(slice::from_ref(tenant)));
        let mut former = cluster.former(tenant, from_ns.max(oldest.as_nanos() as u64));
        // Its disk had only the latest spans. Earlier ones are in object storage, or had expired.
        let on_disk_ns = self.retention_on_disk(tenant).as_nanos() as u64;
        former.retain(|generator| {
            until_ns >= generator.alive_until_ns.saturating_sub(on_disk_ns)
                && !self.has_copied_all(tenant, generator.is_removed)
        });
        // The last one covers the times of all others, and keeps the message short.
        let last = former.into_iter().max_by_key(|it| it.alive_until_ns);
        coverage.losses.extend(last.map(|generator| Loss {
            problem: format!(
                "spans of this time can be missing, because the disk of {} is gone",
                generator.id
            ),
            until_ns: generator.alive_until_ns,
            is_deletion: false,
        }));
    }
}

impl<Q: Question> Answer<Q> {
    /// Adds the losses to the problems, each reason once.
    pub(super) fn with_losses(mut self) -> Self {
        for loss in &self.coverage.losses {
            if !self.problems.contains(&loss.problem) {
                self.problems.push(loss.problem.clone());
            }
        }
        self
    }

    /// Removes the losses that ended well before the start of a trace.
    pub(super) fn for_trace_from(mut self, start_ns: u64) -> Self {
        self.problems = self.unread();
        let from_ns = start_ns.saturating_sub(TRACE_MARGIN_NS);
        self.coverage.losses.retain(|loss| loss.until_ns >= from_ns);
        self.with_losses()
    }

    /// Returns the problems with spans that still exist, so that a retry can help.
    pub(crate) fn unread(&self) -> Vec<String> {
        let is_unread = |problem: &&String| {
            self.coverage
                .losses
                .iter()
                .all(|loss| loss.problem != **problem)
        };
        self.problems.iter().filter(is_unread).cloned().collect()
    }
}

impl Answer<MetricsQuestion> {
    /// Returns the series without the time that was deleted for space. Grafana would show it as a time without traffic.
    pub(super) fn finish(self, mut question: MetricsQuestion) -> Result<ResultSet, QueryError> {
        let Some(deleted_until_ns) = self.coverage.deleted_until_ns() else {
            return Ok(self.part.finish(&self.plan)?);
        };
        question.times = question.times.not_before(deleted_until_ns);
        if matches!(question.times, Times::Instant { .. }) {
            // The shorter interval has the same spans. Only the divisor of rates changes.
            return Ok(self.part.finish(&question.plan()?)?);
        }
        let mut result = self.part.finish(&self.plan)?;
        let after_ms = question.bounds().0 / 1_000_000;
        for series in &mut result.series {
            series
                .samples
                .retain(|sample| sample.timestamp_ms > after_ms);
            series
                .exemplars
                .retain(|exemplar| exemplar.timestamp_ms >= after_ms);
        }
        result.series.retain(|series| !series.samples.is_empty());
        Ok(result)
    }
}

fn problem(reason: GapReason) -> &'static str {
    match reason {
        GapReason::Deleted => {
            "spans of this time were deleted to free disk space (max_size or min_free_space)"
        }
        GapReason::NotWritten => {
            "spans of this time were not stored, because writing to the disk failed"
        }
        GapReason::Damaged => {
            "spans of this time can be missing, because a log on the disk was damaged"
        }
    }
}
