//! The latest reports of all Kafka readers, from which the schedule computes each tenant's watermark.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use streams::{Report, Reports};

#[derive(Debug, Default)]
pub(crate) struct StreamReports {
    is_used: AtomicBool,
    reports: Mutex<Reports>,
}

impl StreamReports {
    /// Returns whether the process has had a report, or a tenant with event time.
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    pub(crate) fn note_use(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, report: Report, max_backlog_ms: i64, now_ms: i64) {
        self.reports.lock().add(report, max_backlog_ms, now_ms);
        self.note_use();
    }

    /// Returns a copy, because reports arrive on threads for I/O, which must not wait for a collection.
    pub(crate) fn latest(&self) -> Option<Reports> {
        self.is_used().then(|| self.reports.lock().clone())
    }
}
