//! The writing end of remote write: a collection appends a tenant's samples to the spool.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use model::{
    Exemplar, HistogramSample, LabelSet, LabelSetBuf, Metadata, Point, SampleSink, Series,
    TenantId, TenantLabels,
};
use tenant_config::FALLBACK_LABEL;

use super::{RemoteWrite, Shared};
use crate::config::{Temporality, TenantDestinations};
use crate::sender::batch_reader::BatchReader;
use crate::sender::tenant_queues::TenantQueues;
use crate::spool::SpoolAppend;

/// Writes one tenant's samples.
///
/// When it is dropped, pending samples are still sent. Then the tenant's metrics are removed.
#[derive(Debug)]
pub struct TenantWriter {
    shared: Arc<Shared>,
    pub(super) tenant: Arc<TenantQueues>,
}

/// The samples of one collection on their way to the spool.
///
/// [`Append::commit`] writes the last record, and then all are sent. Without it, the last samples
/// are lost. Writes files on the calling thread, and does not block on anything else.
#[derive(Debug)]
#[must_use = "the last samples are spooled when this is committed"]
pub struct Append {
    shared: Arc<Shared>,
    tenant: Arc<TenantQueues>,
    /// `None` if the tenant has no destination.
    spool: Option<SpoolAppend>,
    tenant_labels: TenantLabels,
    /// The buffer for a label set that `tenant_labels` changes.
    protected: LabelSetBuf,
}

impl RemoteWrite {
    /// Makes a writer for a tenant's samples. There must be only one for each tenant.
    pub fn writer(&self, tenant: &TenantId, destinations: &TenantDestinations) -> TenantWriter {
        let writer = TenantWriter {
            shared: Arc::clone(&self.0),
            tenant: self.0.open(tenant, true),
        };
        writer.set_destinations(destinations);
        if writer.newest_ms().is_none() && writer.tenant.lacks_cursor() {
            // The disk rejects writes, so an earlier process may have sent samples and left no
            // record of their time.
            let now_ms = self.0.clock.unix_millis();
            writer.tenant.spool.advance_to(0, now_ms);
        }
        writer
    }
}

impl TenantWriter {
    /// Starts to append the samples of one collection. There may be only one at a time.
    ///
    /// The external labels are added to every series without a label of the same name, and those with
    /// the tenant's id to all. The label of exemplars is named `trace_id_label`.
    pub fn append(&self, external_labels: &[(String, String)], trace_id_label: &str) -> Append {
        let tenant = &self.tenant;
        let external: BTreeMap<_, _> = external_labels
            .iter()
            .rev()
            .filter(|(name, value)| !name.is_empty() && !value.is_empty())
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let external: Vec<_> = external.into_iter().collect();
        if tenant.spool.has_unwritten() {
            tenant.remove_delivered();
        }
        let spool = tenant.wants_samples().then(|| {
            SpoolAppend::new(
                &tenant.spool,
                &external,
                trace_id_label,
                tenant.is_delivered(),
            )
        });
        Append {
            shared: Arc::clone(&self.shared),
            tenant: Arc::clone(tenant),
            spool,
            // Like the label of a scraper, that of fallback series is added later, and must not come from a span.
            tenant_labels: TenantLabels::new(tenant.id(), &external)
                .with_target_label(Some(FALLBACK_LABEL.to_owned())),
            protected: LabelSetBuf::new(),
        }
    }

    /// Returns the time of the latest sample that was ever written to the spool, also by earlier
    /// processes, in milliseconds since the Unix epoch. New samples must be later. `None` if there
    /// is none.
    pub fn newest_ms(&self) -> Option<i64> {
        let newest_ms = self.tenant.spool.extent().newest_ms;
        (newest_ms > i64::MIN).then_some(newest_ms)
    }

    /// Returns the baselines of delta temporality for the tenant's next home. No sample may be appended after this
    /// call, until the next [`take_over`](Self::take_over).
    pub fn export_baselines(&self) -> Vec<u8> {
        self.tenant.export_baselines()
    }

    /// Returns whether a destination with delta temporality may lack samples.
    pub fn has_pending_deltas(&self) -> bool {
        self.tenant.has_pending_deltas()
    }

    /// Records that another generator may have sent the tenant's samples before this time, in
    /// milliseconds since the Unix epoch. Delta temporality then does not repeat their increases.
    ///
    /// `baselines` is empty, or from the last generator that has written samples.
    pub fn take_over(&self, first_ms: i64, baselines: &[u8]) {
        let tenant = &self.tenant;
        let valid_from_ms = tenant.import_baselines(baselines).unwrap_or(first_ms);
        tenant.takeovers.add(valid_from_ms, !tenant.is_delivered());
        let endpoints = tenant.wanted().endpoints;
        let has_delta = endpoints
            .iter()
            .any(|it| it.temporality == Temporality::Delta);
        if has_delta && let Err(error) = tenant.takeovers.write(tenant.spool.directory()) {
            tracing::warn!(
                tenant = %tenant.id(),
                error = %telemetry::error_chain(&error),
                "cannot save when the tenant moved; after a restart, pending delta samples may count spans twice"
            );
        }
    }

    /// Returns whether every sample is delivered or dropped, at every destination.
    pub fn is_delivered(&self) -> bool {
        self.tenant.is_delivered()
    }

    /// Encodes the pending samples as they will be sent, for benchmarks. They stay pending. No
    /// request may be in flight.
    ///
    /// # Errors
    ///
    /// A failure to read the spool.
    pub fn pending_requests(&self) -> io::Result<Vec<Bytes>> {
        let mut requests = Vec::new();
        for queue in self.tenant.queues() {
            let (destination, _) = queue.destination();
            let max_samples = destination.config.queue_config.max_samples_per_send;
            let protocol = destination.protocol();
            let mut reader = BatchReader::new(&queue, &destination, protocol, max_samples);
            let read = reader.read(usize::MAX);
            queue.discard_batches();
            read?;
            let batches = reader.take_batches().into_iter();
            requests.extend(batches.map(|batch| batch.request.body));
        }
        Ok(requests)
    }

    /// Changes the destinations from the next request on. Samples that are in the spool are not
    /// lost: see `docs/operators/remote-write.md`.
    pub fn set_destinations(&self, destinations: &TenantDestinations) {
        self.shared.set_destinations(&self.tenant, destinations);
    }
}

impl Drop for TenantWriter {
    fn drop(&mut self) {
        if self.tenant.writers.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.shared.forget_if_unused(&self.tenant);
        }
    }
}

impl Append {
    /// Sets when the earliest span of the samples that follow was received, in milliseconds since
    /// the Unix epoch.
    pub fn pushed_since(&mut self, pushed_ms: i64) {
        if let Some(spool) = &mut self.spool {
            spool.pushed_since(pushed_ms);
        }
    }

    /// Writes the last samples to the spool, from where they are sent at once.
    pub fn commit(self) {
        if let Some(spool) = self.spool {
            self.shared.committed(&self.tenant, spool.finish());
        }
    }
}

impl SampleSink for Append {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        if let Some(spool) = &mut self.spool {
            spool.label_set(self.tenant_labels.protect(labels, &mut self.protected));
            if let Some(appended) = spool.take_outcome() {
                self.shared.appended(&self.tenant, appended);
            }
        }
    }

    fn started(&mut self, timestamp_ms: i64) {
        if let Some(spool) = &mut self.spool {
            spool.started(timestamp_ms);
        }
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        if let Some(spool) = &mut self.spool {
            spool.metric(metadata);
        }
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        if let Some(spool) = &mut self.spool {
            spool.series(series, points, exemplar);
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        if let Some(spool) = &mut self.spool {
            spool.histogram(name, samples, exemplars);
        }
    }
}
