//! Detects attempts of one push that did not know of each other, and reports their spans as possibly duplicated.

use std::sync::Weak;

use super::PushRecord;
use crate::metrics::TenantMetrics;

/// The metrics that count a conflict with an own record. Records of other distributors have none.
pub(super) type Reporter = Weak<TenantMetrics>;

/// The fields of a known record that later ones are compared with. It is small, because there may be many.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) spans: u32,
    route: u32,
    pub(super) origin: u16,
    pub(super) version: u16,
    reporter: Reporter,
}

impl Summary {
    pub(super) fn of(record: &PushRecord, reporter: Reporter) -> Self {
        Self {
            spans: record.spans,
            route: record.route,
            origin: record.origin as u16,
            version: u16::try_from(record.version).unwrap_or(u16::MAX),
            reporter,
        }
    }

    /// Returns whether the attempt of this record knew the other record.
    pub(super) fn continues(&self, other: &Self) -> bool {
        self.origin == other.origin && self.version > other.version
    }

    pub(super) fn is_own(&self) -> bool {
        self.reporter.strong_count() > 0
    }

    /// Reports the spans of this attempt and an independent one, if they went to different generators and one of them ran
    /// here. Returns whether it did.
    pub(super) fn report_conflict(&mut self, other: &Self) -> bool {
        if self.route == other.route || self.route == 0 || other.route == 0 {
            return false;
        }
        // It is taken, because a record can arrive several times.
        let own = std::mem::take(&mut self.reporter);
        let metrics = other.reporter.upgrade().or_else(|| own.upgrade());
        // Either attempt may go on to send more of the same spans.
        let spans = self.spans.max(other.spans);
        metrics
            .inspect(|metrics| metrics.possibly_duplicated(spans.into()))
            .is_some()
    }
}
