//! Totals over all tenants since the start. They are logged at shutdown, because no scrape sees the
//! last moments of a process.

use std::sync::atomic::{AtomicU64, Ordering};

use api::processors::{PerProcessor, ProcessorKind};
use processors::span_ledger::Ledger;
use strum::VariantArray as _;

/// The spans of all tenants, including deleted and retired ones.
#[derive(Debug, Default)]
pub(super) struct Totals {
    received: AtomicU64,
    counted: PerProcessor<AtomicU64>,
}

impl Totals {
    /// Adds the received spans of a push.
    pub(super) fn received(&self, spans: u64) {
        self.received.fetch_add(spans, Ordering::Relaxed);
    }

    /// Adds the counted spans.
    pub(super) fn settled(&self, ledger: &Ledger) {
        for kind in ProcessorKind::all() {
            if ledger[kind].counted > 0 {
                self.counted[kind].fetch_add(ledger[kind].counted, Ordering::Relaxed);
            }
        }
    }

    /// Logs the totals.
    pub(super) fn log(&self) {
        // The names of a log's fields must be known at compile time.
        const _: () = assert!(
            ProcessorKind::VARIANTS.len() == 5,
            "add the processor to this log"
        );
        let of = |kind: ProcessorKind| self.counted[kind].load(Ordering::Relaxed);
        tracing::info!(
            received = self.received.load(Ordering::Relaxed),
            span_metrics = of(ProcessorKind::SpanMetrics),
            service_graphs = of(ProcessorKind::ServiceGraphs),
            host_info = of(ProcessorKind::HostInfo),
            local_blocks = of(ProcessorKind::LocalBlocks),
            requests = of(ProcessorKind::Requests),
            "spans counted since the start, by processor"
        );
    }
}
