//! Finds a span that is an example of a discard reason, and explains it.

use api::processors::ProcessorKind;
use processors::span_ledger::{DiscardReason, Ledger};

use super::sandbox::Sandbox;
use super::{ExplainRequest, ExplainedSpan, explain};
use crate::dry_run::single_span_requests::single_spans;

/// The most spans that are tried.
const MAX_TRIED: usize = 500;

/// Explains the first span of a request that is discarded for `reason`, or the first that is counted if
/// there is no reason. If the request has only one span, that span is always explained, because the
/// reason may depend on spans of other requests. The values of `excluded_attributes` are hidden.
pub(crate) fn find_example(
    request: &ExplainRequest<'_>,
    reason: Option<DiscardReason>,
) -> Option<ExplainedSpan> {
    let now = request.now_unix_nanos.unwrap_or_default();
    let is_example = |ledger: &Ledger| match reason {
        Some(reason) => ledger.discarded_for(reason) > 0,
        None => ProcessorKind::with_series()
            .any(|it| it != ProcessorKind::HostInfo && ledger[it].counted > 0),
    };
    let spans = single_spans(request.request).ok()?;
    let found = spans
        .iter()
        .take(MAX_TRIED)
        .take_while(|_| scheduler::checkpoint().is_ok())
        .find(|span| {
            let trial = Sandbox::new(request);
            let ledger = trial.push(span, now);
            ledger.is_ok_and(|ledger| is_example(&ledger)) || is_example(&trial.expire(now))
        });
    let span = found.or_else(|| spans.first().filter(|_| spans.len() == 1))?;
    let explain_span = |span: &[u8]| {
        let request = ExplainRequest {
            request: span,
            ..request.clone()
        };
        explain(&request).ok()?.spans.pop()
    };
    let mut example = explain_span(&span.request)?;
    let excluded = &request.config.processor.local_blocks.excluded_attributes;
    if !excluded.is_empty() {
        let allowed = span_store::remove_attributes(&span.request, excluded).ok()?;
        hide_differences(&mut example, &explain_span(&allowed)?);
    }
    Some(example)
}

/// Hides what an example does not share with the explanation of the same span without excluded attributes. Unlike
/// a search for their values, this also finds what is derived from them, such as the host of a URL.
fn hide_differences(example: &mut ExplainedSpan, allowed: &ExplainedSpan) {
    let allowed_rules = allowed
        .processors
        .iter()
        .flat_map(|processor| &processor.rules);
    let allowed_rules: Vec<_> = allowed_rules.chain(&allowed.rules).collect();
    let rules = example
        .processors
        .iter_mut()
        .flat_map(|processor| &mut processor.rules);
    for rule in rules.chain(&mut example.rules) {
        if !allowed_rules.contains(&&*rule) {
            let outcome = if rule.finding.ends_with(": rejected") {
                ": rejected"
            } else {
                ""
            };
            rule.finding = format!("hidden because of excluded_attributes{outcome}").into();
        }
    }
    let allowed_series = allowed
        .processors
        .iter()
        .flat_map(|processor| &processor.series);
    let allowed_labels: Vec<_> = allowed_series
        .chain(&allowed.series)
        .flat_map(|series| &series.labels)
        .collect();
    let series = example
        .processors
        .iter_mut()
        .flat_map(|processor| &mut processor.series);
    for (name, value) in series
        .chain(&mut example.series)
        .flat_map(|series| &mut series.labels)
    {
        if !allowed_labels.contains(&(name, value)) {
            "(hidden)".clone_into(value);
        }
    }
}
