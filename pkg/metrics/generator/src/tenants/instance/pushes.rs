//! Counts the spans of a push, once.

use std::time::Duration;

use api::processors::ProcessorKind;
use model::{Push, PushError, PushOutcome};
use overrides::Processor;
use processors::span_ledger::Ledger;
use processors::span_reading::{ProcessedPush, StoredSpans};

use super::Instance;
use super::locks::Ingest;
use crate::push::aggregator::Aggregator;
use crate::push::deduplication::EarlierPush;
use crate::time::WallTime;

/// `Retry-After` for a push while a copy of it is being applied: far longer than a push takes.
const RETRY_AFTER_COPY: Duration = Duration::from_secs(1);

impl Instance {
    /// Returns whether a push may have to wait for the disk, or for a new registry.
    pub(crate) fn push_may_block(&self) -> bool {
        stores_spans(&self.aggregator()) || self.locks.is_pausing()
    }

    /// Applies a push, unless it was applied before. The response is the same in both cases.
    ///
    /// # Errors
    ///
    /// [`PushError::Malformed`], and [`PushError::Unavailable`] while a copy is being applied. Then
    /// nothing was applied.
    pub(crate) fn push(&self, push: &Push) -> Result<PushOutcome, PushError> {
        let ingest = &*self.locks.ingest();
        let deduplicator = ingest.deduplicator.as_ref();
        let Some(deduplicator) = deduplicator.filter(|_| self.has_effect(push)) else {
            return self.apply(ingest, push, None);
        };
        let now = self.clock.unix_nanos();
        match deduplicator.begin(&push.request, now) {
            Ok(pending) => {
                // An error drops `pending`, so that a retry is not taken for a duplicate.
                let outcome = self.apply(ingest, push, None)?;
                pending.applied(&outcome, now);
                Ok(outcome)
            }
            Err(EarlierPush::Applied(outcome)) => {
                self.count_duplicate(push, &outcome);
                Ok(outcome)
            }
            Err(EarlierPush::BeingApplied) => Err(PushError::Unavailable {
                reason: "a copy of the request is being applied".to_owned(),
                retry_after: RETRY_AFTER_COPY,
            }),
        }
    }

    /// Returns the outcome of an earlier copy of a push, without applying the push.
    pub(crate) fn find_earlier(&self, push: &Push) -> Option<EarlierPush> {
        let request = self.has_effect(push).then_some(&push.request)?;
        let earlier = self.locks.find_earlier(request, self.clock.unix_nanos())?;
        if let EarlierPush::Applied(outcome) = &earlier {
            self.count_duplicate(push, outcome);
        }
        Some(earlier)
    }

    /// Returns whether a push is counted or stored. Otherwise it cannot be applied twice.
    fn has_effect(&self, push: &Push) -> bool {
        !push.skip_metrics || stores_spans(&self.aggregator())
    }

    fn count_duplicate(&self, push: &Push, outcome: &PushOutcome) {
        let ledger = Ledger::duplicate(outcome.spans);
        self.metrics.pushed(push.request.len(), &ledger);
    }

    /// Counts the spans of a client's push, or of a `batch` from Kafka.
    pub(super) fn apply(
        &self,
        _: &Ingest,
        push: &Push,
        batch: Option<&streams::Batch>,
    ) -> Result<PushOutcome, PushError> {
        let (aggregator, now) = (self.aggregator(), self.clock.unix_nanos());
        // A record has the same fate whenever it is read.
        let sent = batch.map_or(now, |batch| {
            batch.timestamp_ms.unsigned_abs().saturating_mul(1_000_000)
        });
        let (config, slack) = (&aggregator.config, aggregator.time_slack(sent));
        let stored = StoredSpans::new(config, now);
        let read = ProcessedPush::read(&push.request, &aggregator.processors, slack, stored);
        let mut read = read.map_err(|error| PushError::Malformed {
            problem: error.to_string(),
        })?;
        let now_ms = (now / 1_000_000) as i64;
        self.collector.note_push(WallTime::from_ms(now_ms));
        match push.skip_metrics {
            true => read.ledger = Ledger::skipped(read.ledger.received),
            false => {
                let (time_ms, arrival_ms) = self.stream_clock().count(batch, now_ms);
                aggregator.apply_ahead(&mut read, time_ms, arrival_ms);
                let filters = &self.status.filters;
                filters.record(config, &read.filter_results(), now_ms);
                if self.has_tallies(&aggregator) {
                    self.tally(&aggregator, &mut read, arrival_ms);
                }
            }
        }
        // A new service always brings new keys, so other pushes need no second pass over their resources.
        if read.has_new_keys {
            self.activity
                .namespaces
                .learn(&push.request, config.separate_namespaces);
        }
        let mixed = &self.activity.mixed_names;
        mixed.sample(
            &push.request,
            processors::labels::environment_of,
            config,
            now_ms,
        );
        if let Some(stored) = read.stored_spans() {
            read.ledger[ProcessorKind::LocalBlocks] = stored.store(|summary| {
                self.span_store.as_ref().is_some_and(|store| {
                    let settings = &config.processor.local_blocks;
                    let (excluded, segment_bytes) = (
                        &settings.excluded_attributes,
                        settings.max_block_bytes.as_u64(),
                    );
                    store.append(
                        &push.tenant,
                        summary,
                        &push.request,
                        excluded,
                        segment_bytes,
                    )
                })
            });
        }
        if let Some(shadow) = &*self.shadow.load()
            && !push.skip_metrics
        {
            for shadow in shadow.aggregators() {
                if let Ok(mut read) =
                    ProcessedPush::read(&push.request, &shadow.processors, slack, None)
                {
                    shadow.apply(&mut read, now_ms);
                }
            }
        }
        let (ledger, bytes) = (&read.ledger, push.request.len());
        self.inspections.apply(push, ledger.received, slack, now);
        self.attributes.observe(&push.request, now_ms);
        // A failure of this generator loses no records, because their reader repeats them.
        if batch.is_none() {
            self.role().add_uncopied_spans(ledger.received);
        }
        match config.processors.iter().next() {
            Some(_) => self.metrics.pushed(bytes, ledger),
            None => self.metrics.pushed(bytes, &ledger.without_processors()),
        }
        self.metrics
            .edges(aggregator.edges.items(), aggregator.edges.waiting_spans());
        self.metrics
            .waiting_requests(aggregator.requests.waiting_spans());
        let makes_series = config.processors.iter().any(Processor::makes_series);
        if makes_series {
            self.status.pushed(ledger, now_ms);
        }
        let outcome = ledger.outcome(makes_series);
        let counted = (makes_series && !push.skip_metrics).then_some(&outcome);
        self.usage.count(ledger, counted, bytes);
        Ok(outcome)
    }
}

/// Returns whether spans are stored for queries.
fn stores_spans(aggregator: &Aggregator) -> bool {
    aggregator.processors.is_on(ProcessorKind::LocalBlocks)
}
