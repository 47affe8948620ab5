//! Reports for the page about missing services: the outcome of one service's spans.

use api::missing_service::{AppliedRule, InspectedProcessor, SpanExample};
use api::processors::ProcessorKind;
use diagnostics::{InspectionReport, Overflow, ReasonExample, SpanDiscards};
use processors::Processors;
use processors::span_ledger::{DiscardReason, Ledger};
use strum::VariantArray as _;

use crate::dry_run::explain::{
    ChangedSeries, ExplainRequest, ExplainedSpan, Rule, Verdict, find_example,
};
use crate::dry_run::inspection::Inspection;
use crate::push::aggregator::Aggregator;

/// The maximum number of series that an example lists.
const MAX_SERIES: usize = 20;

/// Returns the report of an inspection so far. Takes a few milliseconds, or the time to read all series
/// if the tenant is at a limit.
pub(crate) fn report(
    tenant: &Aggregator,
    inspection: &Inspection,
    now_ms: i64,
) -> InspectionReport {
    inspection.expire(now_ms);
    let own = &inspection.aggregator;
    // The measurement and the explanations run without the lock, so that pushes do not wait.
    let mut overflow = inspection.recorded.lock().overflow;
    if overflow.is_due(now_ms, inspection.ends_ms()) {
        overflow = Overflow::measure(tenant.series(), inspection.aggregator.series(), now_ms);
        inspection.recorded.lock().overflow = overflow;
    }
    explain_samples(inspection);
    let recorded = inspection.recorded.lock();
    let (ledger, processors) = (&recorded.ledger, &inspection.aggregator.processors);
    let processor = |kind: ProcessorKind| {
        // The share is measured only for these.
        let (share, waiting) = match kind {
            ProcessorKind::SpanMetrics => (overflow.span_metrics, 0),
            ProcessorKind::ServiceGraphs => (overflow.service_graphs, own.edges.waiting_spans()),
            ProcessorKind::Requests => (overflow.requests, own.requests.waiting_spans()),
            _ => (0.0, 0),
        };
        InspectedProcessor {
            processor: kind.name().to_owned(),
            is_on: processors.is_on(kind),
            counted: ledger[kind].counted,
            overflowed: (ledger[kind].counted as f64 * share).round() as u64,
            waiting,
        }
    };
    let examples = recorded.samples.found.iter().filter_map(|sample| {
        Some(ReasonExample {
            reason: sample.reason.map(|reason| <&str>::from(reason).to_owned()),
            example: sample.explained.clone()??,
        })
    });
    InspectionReport {
        progress: inspection.progress(now_ms),
        started_ms: Some(inspection.started_ms),
        watched_seconds: inspection.watched_seconds(now_ms),
        spans: ledger.received,
        tenant_spans: recorded.tenant_spans,
        unnamed_spans: recorded.unnamed_spans,
        processors: ProcessorKind::with_series().map(processor).collect(),
        discards: discards(ledger, processors),
        examples: examples.collect(),
        services: recorded.services.iter().cloned().collect(),
    }
}

/// Explains the samples that have no explanation yet.
fn explain_samples(inspection: &Inspection) {
    let identity = &inspection.aggregator.identity;
    let samples = inspection.recorded.lock().samples.found.clone();
    for sample in samples.iter().filter(|sample| sample.explained.is_none()) {
        let question = ExplainRequest {
            tenant: identity.tenant.clone(),
            config: inspection.config.clone(),
            instance_label: identity.instance_label.clone(),
            request: &sample.request,
            now_unix_nanos: Some(sample.arrived_unix_nanos),
            knows_shared_ids: true,
        };
        let span = find_example(&question, sample.reason);
        // The search of a stopped job is incomplete, so the next report repeats it.
        if scheduler::checkpoint().is_err() {
            return;
        }
        let explained = span.map(|span| span_example(span, sample.reason));
        let found = &mut inspection.recorded.lock().samples.found;
        if let Some(found) = found.iter_mut().find(|it| it.reason == sample.reason) {
            found.explained = Some(explained);
        }
    }
}

/// Returns the number of discarded spans by processor and reason. Optional processors are left out if they are off.
fn discards(ledger: &Ledger, processors: &Processors) -> Vec<SpanDiscards> {
    let shown =
        ProcessorKind::with_series().filter(|it| processors.is_on(*it) || !it.is_optional());
    let places = shown.map(|kind| (kind.name(), &ledger[kind].discarded));
    let places = [("all", &ledger.discarded)].into_iter().chain(places);
    let all = places.flat_map(|(processor, discarded)| {
        let reasons = DiscardReason::VARIANTS.iter();
        reasons.map(move |reason| SpanDiscards {
            processor: processor.to_owned(),
            reason: <&str>::from(*reason).to_owned(),
            spans: discarded.of(*reason),
        })
    });
    all.filter(|discards| discards.spans > 0).collect()
}

/// Converts an explained span to an example that lists only the rules that matter for `reason`.
fn span_example(span: ExplainedSpan, reason: Option<DiscardReason>) -> SpanExample {
    let reason = reason.map(<&str>::from);
    // An explanation looks at one span alone. A span that was counted in an edge then appears to
    // wait for the other side of its call.
    let matters = |verdict| match (verdict, reason) {
        (Verdict::Discarded(why), Some(reason)) => why == reason,
        (Verdict::Counted, None) => true,
        _ => false,
    };
    let processors = span.processors.into_iter();
    let processors: Vec<_> = processors.filter(|of| matters(of.verdict)).collect();
    let rules = processors.iter().flat_map(|of| &of.rules);
    let applied = |rule: &Rule| AppliedRule {
        rule: rule.rule.to_string(),
        finding: rule.finding.to_string(),
    };
    let series = processors.iter().flat_map(|of| &of.series);
    let series = span.series.iter().chain(series).take(MAX_SERIES);
    SpanExample {
        name: span.name,
        kind: span.kind,
        trace_id: span.trace_id,
        span_id: span.span_id,
        arrived_ms: (span.now_unix_nanos / 1_000_000) as i64,
        rules: span.rules.iter().chain(rules).map(applied).collect(),
        series: series.map(selector).collect(),
    }
}

/// Formats a series as a PromQL selector.
fn selector(series: &ChangedSeries) -> String {
    let labels = series.labels.iter();
    let labels: Vec<_> = labels
        .map(|(name, value)| format!("{name}={value:?}"))
        .collect();
    format!("{}{{{}}}", series.metric, labels.join(", "))
}

#[cfg(test)]
mod tests;
