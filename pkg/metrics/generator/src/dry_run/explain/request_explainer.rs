//! Explains all spans of a request: pushes them one by one to a sandbox, and records for each what
//! the processors do.

use std::mem::take;
use std::time::Duration;

use api::processors::{PerProcessor, ProcessorKind};
use otlp::fields::resource;
use otlp::validate::{self, SpanRejection};
use otlp::{AnyValue, Span};
use processors::attributes::Values;
use processors::labels::otlp_enum_names;
use processors::rule::{hex, shown};
use processors::service_graphs::SpanIdSharing;
use processors::span_ledger::{DiscardReason, Discarded, Ledger, ProcessorLedger};
use processors::time_slack::{TimeSlack, has_no_time};
use registry::LABEL_OVERFLOW;
use settings::duration;
use strum::VariantArray as _;
use telemetry::Expected as _;

use super::changed_series::{Totals, changed, relabel};
use super::sandbox::Sandbox;
use super::spelling_hints::AttributeKeys;
use super::{
    ChangedSeries, ExplainError, ExplainRequest, ExplainedProcessor, ExplainedSpan, Explanation,
    Rejection, Rule, Verdict,
};
use crate::dry_run::single_span_requests::{SingleSpan, single_spans};

mod edges;

/// The prefix of the metrics of edges.
const EDGE_METRIC_PREFIX: &str = "traces_service_graph_";
/// The label of overflow series, which count what exceeds a limit.
const OVERFLOW_LABEL: &str = "metric_overflow";

/// Explains each span of a request, as if the tenant had sent no span before.
///
/// # Errors
///
/// [`ExplainError`] if the whole request would be rejected.
pub fn explain(request: &ExplainRequest<'_>) -> Result<Explanation, ExplainError> {
    let spans = single_spans(request.request)?;
    let checked = validate::check(request.request)?;
    let mut explainer = Explainer {
        is_any_valid: checked.spans > checked.rejected.total(),
        request,
        sandbox: Sandbox::new(request),
        singles: &spans,
        explained: Vec::with_capacity(spans.len()),
        totals: Totals::new(),
        services_sharing_ids: Vec::new(),
        last_unix_nanos: 0,
    };
    explainer.sandbox.find_requests(request.request);
    if request.knows_shared_ids {
        explainer.learn_id_sharing()?;
    }
    for span in &spans {
        explainer.next(span)?;
    }
    explainer.expire();
    explainer.suggest_settings()?;
    let mut explained = explainer.explained;
    for span in &mut explained {
        for processor in &mut span.processors {
            processor.rules.extend(limits(&processor.series));
        }
        let processors = span.processors.iter_mut();
        let series = processors.map(|processor| &mut processor.series);
        for series in series.chain([&mut span.series]) {
            series.sort();
            series.dedup();
            relabel(series, &request.tenant, &request.config);
        }
    }
    Ok(Explanation { spans: explained })
}

/// The state while the spans of a request are explained in order.
struct Explainer<'q, 's> {
    request: &'q ExplainRequest<'q>,
    /// The tenant that receives all spans.
    sandbox: Sandbox,
    singles: &'s [SingleSpan<'s>],
    explained: Vec<ExplainedSpan>,
    /// The totals of the sandbox's series after the last span.
    totals: Totals,
    /// Services that use one span id for both sides of a call.
    services_sharing_ids: Vec<SpanIdSharing>,
    /// Whether the distributor accepts any span of the request.
    is_any_valid: bool,
    /// The latest arrival time of a span, in nanoseconds since the Unix epoch.
    last_unix_nanos: u64,
}

impl Explainer<'_, '_> {
    /// Explains the next span.
    fn next(&mut self, single: &SingleSpan<'_>) -> Result<(), ExplainError> {
        let index = self.explained.len();
        let span = single.span();
        let end = span.map_or(0, |span| span.end_time_unix_nano);
        let now = self.request.now_unix_nanos.unwrap_or(end);
        self.last_unix_nanos = self.last_unix_nanos.max(now);
        let mut explained = describe(index, span, single, now);
        let (rejection, rest) = rejection(single)?;
        explained.rules.push(validation(rejection));
        if let Some(reason) = rejection {
            explained.refused = Some(Rejection {
                by: "distributor",
                reason: reason.into(),
            });
            // The distributor removes the span and forwards the rest: the resource can still
            // update series. Without any valid span it forwards nothing.
            if self.is_any_valid {
                explained.series = self.push(&rest, now)?.1;
            }
            self.explained.push(explained);
            return Ok(());
        }
        self.sandbox.number(index);
        let (ledger, series) = self.push(single, now)?;
        explained.rules.push(self.slack(end, now));
        if let Some(reason) = first_reason(&ledger.discarded) {
            explained.refused = Some(Rejection {
                by: "generator",
                reason: reason.into(),
            });
            explained.series = series;
            self.explained.push(explained);
            return Ok(());
        }
        let (of_edges, others): (Vec<_>, Vec<_>) = series
            .into_iter()
            .partition(|series| series.metric.starts_with(EDGE_METRIC_PREFIX));
        let mut of_processors = PerProcessor::<Vec<ChangedSeries>>::default();
        // The series of a metric are next to each other.
        for series in others.chunk_by(|a, b| a.metric == b.metric) {
            let kind = series
                .first()
                .and_then(|it| self.sandbox.processor_of(&it.metric));
            if let Some(kind) = kind.expected() {
                of_processors[kind].extend_from_slice(series);
            }
        }
        let mut rules = self.rules(single, span)?;
        let explain = |kind: ProcessorKind| {
            let (rules, series) = (take(&mut rules[kind]), take(&mut of_processors[kind]));
            processor(kind.name(), rules, &ledger[kind], series)
        };
        explained.processors = ProcessorKind::with_series().map(explain).collect();
        self.explained.push(explained);
        if self.sandbox.processors().service_graphs.is_some() {
            self.record_edges(index, &ledger, &of_edges);
        }
        Ok(())
    }

    /// Pushes a span to the sandbox. Returns its ledger and the series that it changes.
    fn push(
        &mut self,
        single: &SingleSpan<'_>,
        now: u64,
    ) -> Result<(Ledger, Vec<ChangedSeries>), ExplainError> {
        let ledger = self.sandbox.push(single, now)?;
        let after = self.sandbox.totals();
        let mut series = changed(&self.totals, &after);
        // A gauge that is set again keeps its value, so the comparison does not show it. A new
        // sandbox that receives only this span does.
        let alone = Sandbox::new(self.request);
        alone.push(single, now)?;
        let gauges = alone.totals().into_keys();
        series.extend(gauges.filter(|series| series.kind == "gauge" && after.contains_key(series)));
        self.totals = after;
        Ok((ledger, series))
    }

    fn slack(&self, end: u64, now: u64) -> Rule {
        let slack = self.request.config.ingestion_time_range_slack;
        let is_in_time = TimeSlack::around(now, slack).admits(end);
        // Examples that people write often have small times. They are explained as usual.
        if end == 0 || has_no_time(end) && !is_in_time {
            let finding = match is_in_time {
                // Without an arrival time, a span arrives when it ends.
                true => "it has no end time: accepted here, but a running spanmill rejects it",
                false => "it has no end time: rejected",
            };
            return Rule::new("ingestion_time_range_slack", finding);
        }
        let (away, side) = match now.checked_sub(end) {
            Some(away) => (away, "before"),
            None => (end - now, "after"),
        };
        let away = duration::format(Duration::from_nanos(away));
        let slack = duration::format(slack);
        let verdict = if is_in_time { "accepted" } else { "rejected" };
        Rule::new(
            "ingestion_time_range_slack",
            format!("it ends {away} {side} it arrives; the limit is {slack}: {verdict}"),
        )
    }

    /// Returns the results of each processor's rules.
    fn rules<'a>(
        &self,
        single: &SingleSpan<'a>,
        span: Option<Span<'a>>,
    ) -> Result<PerProcessor<Vec<Rule>>, ExplainError> {
        let wanted = &self.sandbox.processors().wanted;
        let mut of_resource = vec![None; wanted.len()];
        for resource in single.resource.resources() {
            let mut fields = otlp::protobuf_reader::Fields::new(resource?);
            while let Some((number, value)) = fields.read()? {
                if number == resource::ATTRIBUTES {
                    wanted.collect(value.bytes(number)?, &mut of_resource)?;
                }
            }
        }
        wanted.collect_whole_resource(single.resource, &mut of_resource);
        wanted.collect_scope(single.scope, &mut of_resource);
        let mut of_span = vec![None; wanted.len()];
        let read = Span::parse_with(single.message, |attribute| {
            wanted.collect(attribute, &mut of_span).map(|_| ())
        });
        let (Ok(_), Some(span)) = (read, span) else {
            return Ok(PerProcessor::default());
        };
        let values = Values {
            resource: &of_resource,
            span: &of_span,
        };
        let config = &self.request.config;
        let (processors, keys) = (self.sandbox.processors(), AttributeKeys::of(single, span));
        let mut all = PerProcessor::default();
        for kind in ProcessorKind::with_series() {
            let rules = processors.explain(kind, config, &span, values);
            all[kind] = rules.map_or_else(off, |mut rules| {
                keys.hint(kind, config, &mut rules);
                rules
            });
        }
        all[ProcessorKind::Requests].splice(..0, self.sandbox.request_rule(single));
        Ok(all)
    }
}

/// Returns the rule of a disabled processor.
fn off() -> Vec<Rule> {
    vec![Rule::new("processors", "disabled for this tenant")]
}

/// Returns an explanation with the span's name, service and ids, and no results yet.
fn describe(
    index: usize,
    span: Option<Span<'_>>,
    single: &SingleSpan<'_>,
    now: u64,
) -> ExplainedSpan {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut attributes = single.resource.attributes().map_while(Result::ok);
    let service = attributes.find(|attribute| attribute.key == b"service.name");
    let service = service.map_or_else(String::new, |attribute| match attribute.value {
        AnyValue::String(name) => text(name),
        other => shown(other),
    });
    let span = span.unwrap_or_default();
    ExplainedSpan {
        number: index + 1,
        name: text(span.name),
        service,
        kind: otlp_enum_names::kind(span.kind).into_owned(),
        trace_id: hex(span.trace_id),
        span_id: hex(span.span_id),
        now_unix_nanos: now,
        rules: Vec::new(),
        refused: None,
        series: Vec::new(),
        processors: Vec::new(),
    }
}

/// Returns why the distributor rejects a span, if it does, and the request that it forwards.
fn rejection<'s>(
    single: &SingleSpan<'s>,
) -> Result<(Option<SpanRejection>, SingleSpan<'s>), ExplainError> {
    let checked = validate::check(&single.request)?;
    let mut reasons = SpanRejection::VARIANTS.iter().copied();
    let reason = reasons.find(|reason| checked.rejected.count(*reason) > 0);
    let mut rest = single.clone();
    if let Some(rewritten) = checked.rewritten {
        rest.request = rewritten.into();
    }
    Ok((reason, rest))
}

fn validation(rejection: Option<SpanRejection>) -> Rule {
    let finding = match rejection {
        None => "the encoding and the ids are valid",
        Some(SpanRejection::InvalidTraceId) => {
            "the trace id is not 16 bytes long, or all zero: rejected"
        }
        Some(SpanRejection::InvalidSpanId) => {
            "the span id is not 8 bytes long, or all zero: rejected"
        }
        Some(SpanRejection::MalformedSpan) => "the encoding is not valid protobuf: rejected",
    };
    Rule::new("validation", finding)
}

/// Returns the first reason for which a span was discarded.
fn first_reason(discarded: &Discarded) -> Option<DiscardReason> {
    let mut reasons = DiscardReason::VARIANTS.iter().copied();
    reasons.find(|reason| discarded.of(*reason) > 0)
}

/// Returns the first reason for which more spans were discarded than in `other`.
fn first_additional_reason(discarded: &Discarded, other: &Discarded) -> Option<DiscardReason> {
    let mut reasons = DiscardReason::VARIANTS.iter().copied();
    reasons.find(|reason| discarded.of(*reason) > other.of(*reason))
}

/// Returns a rule for each limit that was reached, which the labels of the series show.
fn limits(series: &[ChangedSeries]) -> Vec<Rule> {
    let mut rules = Vec::new();
    let labels = || series.iter().flat_map(|series| &series.labels);
    if labels().any(|(name, _)| name == OVERFLOW_LABEL) {
        let finding = "reached: the span is counted in an overflow series";
        rules.push(Rule::new("limit of active series", finding));
    }
    if let Some((label, _)) = labels().find(|(_, value)| *value == LABEL_OVERFLOW) {
        let finding = format!("reached for {label}: its value is replaced");
        rules.push(Rule::new("max_cardinality_per_label", finding));
    }
    rules
}

fn processor(
    processor: &'static str,
    rules: Vec<Rule>,
    ledger: &ProcessorLedger,
    series: Vec<ChangedSeries>,
) -> ExplainedProcessor {
    let verdict = match first_reason(&ledger.discarded) {
        Some(DiscardReason::ProcessorOff) => Verdict::Off,
        Some(reason) => Verdict::Discarded(reason.into()),
        None => Verdict::Counted,
    };
    ExplainedProcessor {
        processor,
        rules,
        verdict,
        waits: false,
        with: Vec::new(),
        series,
    }
}
