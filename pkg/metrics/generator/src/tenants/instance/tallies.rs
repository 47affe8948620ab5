//! Passes the classes of spans to the activity, for the verdict and the pages.

use api::processors::DiscardReason;
use processors::request_store::{Decisions, SampledSpan};
use processors::span_reading::ProcessedPush;

use super::Instance;
use crate::push::aggregator::Aggregator;

impl Instance {
    /// Returns whether the activity needs the classes. A helper has no verdict.
    pub(super) fn has_tallies(&self, aggregator: &Aggregator) -> bool {
        self.activity.tallies.is_on() && !aggregator.registry.holds_increments()
    }

    /// Tallies the spans of a push that has been applied.
    pub(super) fn tally(
        &self,
        aggregator: &Aggregator,
        read: &mut ProcessedPush<'_, '_>,
        arrival_ms: i64,
    ) {
        let (tallies, config) = (&self.activity.tallies, &aggregator.config);
        tallies.add(
            read.classified_spans(),
            |index, labels| read.write_span_labels(index, labels),
            &config.processor.span_metrics,
        );
        self.tally_sample(read.sample_requests(&self.request_sample, config, arrival_ms));
        if let Some(requests) = &aggregator.processors.requests {
            self.tally_requests(aggregator, read.decided_requests());
            tallies.add(
                read.classified_errors(),
                |index, labels| read.write_error_labels(index, labels),
                requests.settings(),
            );
        }
        let late = DiscardReason::OutsideMetricsIngestionSlack;
        tallies.note_late_spans(read.ledger.discarded.of(late));
    }

    /// Tallies requests that have been counted.
    pub(super) fn tally_requests(&self, aggregator: &Aggregator, decisions: &Decisions) {
        if let Some(requests) = &aggregator.processors.requests
            && self.has_tallies(aggregator)
        {
            self.activity.tallies.add(
                decisions.classified(),
                |index, labels| decisions.write_labels(index, labels).is_ok(),
                requests.settings(),
            );
        }
    }

    /// Tallies the sampled spans whose wait is over. They wake no tenant, because only a verdict or a page needs them.
    pub(super) fn expire_sample(&self) {
        let now_ms = self.corrected_tenant_time().ms();
        self.tally_sample(
            self.request_sample
                .expire(&self.aggregator().config, now_ms),
        );
    }

    fn tally_sample(&self, spans: Vec<SampledSpan>) {
        if !spans.is_empty() {
            let spans = spans
                .into_iter()
                .map(|it| (it.key, it.is_failed, it.is_request));
            self.activity
                .tallies
                .add_sampled(spans, self.request_sample.size());
        }
    }
}
