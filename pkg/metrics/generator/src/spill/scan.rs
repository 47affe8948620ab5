//! A scan of all tenants: it measures their unwritten counts, and finds the files that are due.

use std::time::Duration;

use homes::View;
use model::{TenantId, next_collection_ms};

use super::writer::{PASS_INTERVAL, SCAN_INTERVAL};
use super::{Locked, ROUND_TIME, Writer, live_spans};
use crate::tenants::Tenants;

/// A scan in progress.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    writer: &'a Writer,
    tenants: &'a Tenants,
    view: &'a View,
    now: Duration,
    /// The time up to which all due counts are in samples or at a home.
    pub(super) collected_until: Duration,
    /// The number of spans that are only in memory.
    pub(super) unsaved_spans: u64,
    /// The tenants whose file is due, each with the time of its last progress.
    pub(super) due: Vec<(Duration, TenantId)>,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        writer: &'a Writer,
        tenants: &'a Tenants,
        view: &'a View,
        now: Duration,
    ) -> Self {
        Self {
            writer,
            tenants,
            view,
            now,
            collected_until: now,
            unsaved_spans: 0,
            due: Vec::new(),
        }
    }

    /// Adds a tenant whose lock is not available. It counts as no further than at the previous scan.
    pub(crate) fn add_busy(&mut self, tenant: &TenantId) {
        self.collected_until = self.collected_until.min(self.writer.collected_until());
        self.unsaved_spans += live_spans(self.tenants, tenant);
    }

    /// Adds a tenant.
    pub(crate) fn add(&mut self, tenant: Locked<'_>) {
        let (id, spill, now) = (tenant.id, &mut *tenant.spill, self.now);
        let spans = tenant.machine.unwritten_spans(self.view) + live_spans(self.tenants, id);
        let since = *spill.written_until.get_or_insert(now);
        if let Some(instance) = self.tenants.get(id).filter(|it| it.fallback().is_on()) {
            // These spans wait for the next collection.
            self.unsaved_spans += instance.role().uncopied_spans();
            let collected = now.saturating_sub(instance.config().collection_interval);
            self.collected_until = self.collected_until.min(collected);
        }
        if spans == 0 {
            (spill.written_until, spill.is_overdue) = (Some(now), false);
            if spill.has_file() {
                self.writer.hurry(id);
            }
            return;
        }
        self.unsaved_spans += spans.saturating_sub(spill.file.as_ref().map_or(0, |it| it.spans));
        self.collected_until = self.collected_until.min(match tenant.machine.is_home() {
            true => self.collection_after(id, since),
            false => since,
        });
        if spill.is_overdue {
            // These counts have left another file, and the writer lacked the tenant's lock or memory.
            self.writer.hurry(id);
        } else if is_file_due(self.tenants, &tenant, self.view, spans, now) {
            self.due
                .push((since.max(tenant.spill.saved_at), id.clone()));
        }
    }

    /// Returns the time of the first regular collection after `since`.
    fn collection_after(&self, tenant: &TenantId, since: Duration) -> Duration {
        let interval = self.tenants.config_of(tenant).collection_interval;
        let since_ms =
            self.tenants.corrected_time().ms() - self.now.saturating_sub(since).as_millis() as i64;
        // Rounding must not put a cut before the collection that has made it.
        let next_ms = next_collection_ms(
            tenant,
            interval,
            since_ms + PASS_INTERVAL.as_millis() as i64,
        );
        since + Duration::from_millis(next_ms.abs_diff(since_ms))
    }
}

/// Returns whether the file of a tenant with this number of unwritten spans must be written or removed.
pub(super) fn is_file_due(
    tenants: &Tenants,
    tenant: &Locked<'_>,
    view: &View,
    spans: u64,
    now: Duration,
) -> bool {
    let spill = &*tenant.spill;
    let interval = tenants.config_of(tenant.id).collection_interval;
    let patience = match &spill.file {
        Some(file) if spans == 0 || file.needs_change() => return true,
        _ if spans == 0 => return false,
        _ if spill.is_overdue => return true,
        Some(file) if file.spans == spans && file.is_current(tenant.machine) => return false,
        // A healthy round collects, encodes, sends and patches its state.
        None if view.own.has_quorum => interval + ROUND_TIME + 4 * tenant.transfer_time,
        _ => interval.saturating_sub(SCAN_INTERVAL),
    };
    now >= spill.written_until.unwrap_or(now).max(spill.saved_at) + patience
}
