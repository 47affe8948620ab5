//! Explains which rule decides whether a span has failed.

use api::requests::Response;
use otlp::Span;

use super::{Reading, STATUS_ERROR, STATUS_UNSET, StatusKeys, can_be_excused};
use crate::attributes::{KeySet, Values};
use crate::rule::{Rule, shown};
use crate::span_filter::FilterMemo;

impl StatusKeys {
    /// Returns the rule that decides whether a span has failed: the tenant's, a row of the table, or the status.
    pub(crate) fn explain(&self, span: &Span<'_>, values: Values<'_, '_>) -> Rule {
        if let Some(rule) = self.rules.find(span, values, &mut FilterMemo::default()) {
            return rule.explain(span, values);
        }
        let (mut error, mut refusal) = (None, None);
        self.for_each_reading(span, values, KeySet::ALL, |reading| {
            if reading.response.is_error() {
                error = error.or(Some(reading));
            } else if reading.response == Response::Refusal {
                refusal = refusal.or(Some(reading));
            }
        });
        let of_row = |it: Reading<'_>, finding: &str| {
            let (value, name) = (shown(it.value), it.row.name);
            let finding = format!("is {value}, which in {name} {finding}");
            Rule::new(format!("span.{}", it.key), finding)
        };
        match (span.status_code, error, refusal) {
            (STATUS_ERROR | STATUS_UNSET, _, Some(it)) if can_be_excused(span) => {
                of_row(it, "blames the caller: not failed")
            }
            (STATUS_ERROR, _, Some(it)) => Rule::new(
                "status",
                format!(
                    "is error, and span.{} excuses only a server or a call: failed",
                    it.key
                ),
            ),
            (STATUS_ERROR, _, None) => Rule::new("status", "is error: failed"),
            (STATUS_UNSET, Some(it), _) => {
                of_row(it, "is an error, and the status is unset: failed")
            }
            (STATUS_UNSET, None, _) => Rule::new(
                "status",
                "is unset, and no attribute shows an error: not failed",
            ),
            _ => Rule::new("status", "is ok: not failed"),
        }
    }

    /// Returns that rule for pages that read span metrics, if its result is not what the label `status_code` shows.
    pub(crate) fn explain_for_pages(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
    ) -> Option<Rule> {
        let status = self.read_all(span, values);
        (status.is_failed_request() != status.is_error()).then(|| {
            let Rule { rule, finding } = self.explain(span, values);
            Rule::new(rule, format!("{finding} on pages and in problems"))
        })
    }
}
