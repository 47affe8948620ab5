//! The logs and metrics about a tenant's changes of role, and about what they have lost.

use homes::Event;
use telemetry::error_chain;

use super::SeriesHost;

impl SeriesHost<'_> {
    pub(super) fn report_rejected(&self, source: &str, series: u64) {
        let state = &self.homes.state;
        state.metrics.series_rejected.inc_by(series);
        if series > 0
            && let Some(suppressed) = state.rejection_log.admit()
        {
            tracing::warn!(
                tenant = %self.tenant, helper = source, series, suppressed,
                "a helper has other metrics than this generator, or unrelated histogram buckets; their \
                 counts are lost until both have the same settings for the tenant"
            );
        }
    }

    pub(super) fn report_dropped_samples(&self) {
        let state = &self.homes.state;
        state.metrics.dropped_collections.inc();
        if let Some(suppressed) = state.dropped_log.admit() {
            tracing::warn!(
                tenant = %self.tenant, suppressed,
                "a home was replaced during a collection, and its successor did not get the samples; series that \
                 began or ended in that interval may lack their first or last counts"
            );
        }
    }

    pub(super) fn report_unreadable(
        &self,
        source: &str,
        spans: u64,
        error: &registry::RestoreError,
    ) {
        self.homes.state.metrics.spans_lost.inc_by(spans);
        let (tenant, error) = (self.tenant, error_chain(error));
        tracing::error!(%tenant, helper = source, spans, %error, "cannot read the counts of a helper");
    }

    pub(super) fn report_event(&self, event: Event<'_>) {
        let (state, tenant) = (&self.homes.state, self.tenant);
        match event {
            Event::Transition { name, term, peer } => {
                tracing::debug!(%tenant, transition = name, term, peer, "the role for a tenant has changed");
            }
            Event::StartedInDoubt => {
                if let Some(suppressed) = state.doubt_log.admit() {
                    tracing::warn!(
                        %tenant, suppressed,
                        "generators that have failed may have written later samples than those of the newest copy, \
                         so the counters of a tenant restart from 0"
                    );
                }
            }
            Event::WrittenWithoutCopy => {
                state.metrics.unconfirmed_collections.inc();
                if let Some(suppressed) = state.unconfirmed_log.admit() {
                    tracing::warn!(
                        %tenant, suppressed,
                        "no generator took the copy of a tenant's state in time; a crash of this generator would \
                         restart its counters from 0"
                    );
                }
            }
            Event::PossiblyLost(spans) => {
                state.metrics.spans_lost.inc_by(spans);
                if let Some(suppressed) = state.loss_log.admit() {
                    tracing::error!(
                        %tenant, spans, suppressed,
                        "spans may be lost: after a failure it is unknown whether another generator has their \
                         counts, so they are not sent again"
                    );
                }
            }
        }
    }
}
