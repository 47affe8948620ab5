//! Explains which condition of which filter policy rejects a span.

use otlp::Span;
use tenant_config::{FilterPolicy, MatchType, PolicyMatch};

use super::{Condition, FilterMemo, SpanFilter, Subject};
use crate::attributes::Values;
use crate::labels::otlp_enum_names;
use crate::rule::{Rule, shown, shown_text};

impl SpanFilter {
    /// Returns the result of each policy in order, up to the first that rejects the span.
    /// `policies` are the settings that this filter was compiled from.
    pub(crate) fn explain(
        &self,
        policies: &[FilterPolicy],
        span: &Span<'_>,
        values: Values<'_, '_>,
    ) -> Vec<Rule> {
        let mut rules = Vec::new();
        let is_included = self.explain_include_any(policies, span, values, &mut rules);
        if self.needs_include_any && !is_included {
            rules.push(Rule::new(
                "filter_policies",
                "no include_any matches: rejected",
            ));
            return rules;
        }
        for (place, (policy, compiled)) in policies.iter().zip(&self.policies).enumerate() {
            let sides = [
                ("include", true, &policy.include, &compiled.include),
                ("exclude", false, &policy.exclude, &compiled.exclude),
            ];
            for (side, is_wanted, wanted, conditions) in sides {
                let (Some(wanted), Some(conditions)) = (wanted, conditions) else {
                    continue;
                };
                if is_wanted && is_included {
                    continue;
                }
                let failing = conditions.iter().position(|condition| {
                    !condition.holds(span, values, &mut FilterMemo::default())
                });
                let clauses = clauses(wanted, conditions, failing, span, values);
                let passes = failing.is_none() == is_wanted;
                let verdict = if passes { "passes" } else { "rejected" };
                rules.push(Rule::new(
                    format!("filter_policies[{place}].{side}"),
                    format!("{clauses}: {verdict}"),
                ));
                if !passes {
                    return rules;
                }
            }
        }
        rules
    }

    /// Adds the result of each `include_any` up to the first match, and returns whether there is one.
    fn explain_include_any(
        &self,
        policies: &[FilterPolicy],
        span: &Span<'_>,
        values: Values<'_, '_>,
        rules: &mut Vec<Rule>,
    ) -> bool {
        for (place, (policy, compiled)) in policies.iter().zip(&self.policies).enumerate() {
            let (Some(wanted), Some(conditions)) = (&policy.include_any, &compiled.include_any)
            else {
                continue;
            };
            let failing = conditions
                .iter()
                .position(|condition| !condition.holds(span, values, &mut FilterMemo::default()));
            let clauses = clauses(wanted, conditions, failing, span, values);
            let verdict = failing.map_or("included", |_| "no match");
            rules.push(Rule::new(
                format!("filter_policies[{place}].include_any"),
                format!("{clauses}: {verdict}"),
            ));
            if failing.is_none() {
                return true;
            }
        }
        false
    }
}

/// Describes the condition that does not hold, or all conditions if each holds.
pub(super) fn clauses(
    wanted: &PolicyMatch,
    conditions: &[Condition],
    failing: Option<usize>,
    span: &Span<'_>,
    values: Values<'_, '_>,
) -> String {
    let clauses = wanted.attributes.iter().zip(conditions).enumerate();
    let failed: Vec<_> = clauses
        .filter(|(place, _)| failing.is_none_or(|failing| failing == *place))
        .map(|(_, (attribute, condition))| {
            let (key, want) = (&attribute.key, attribute.value.to_string());
            let found = condition.found(span, values);
            match (wanted.match_type, failing) {
                (MatchType::Strict, None) => format!("{key} is {found}"),
                (MatchType::Strict, Some(_)) => format!("{key} is {found}, not {want:?}"),
                (MatchType::Regex, None) => format!("{key} is {found}, which matches {want:?}"),
                (MatchType::Regex, Some(_)) => {
                    format!("{key} is {found}, which does not match {want:?}")
                }
            }
        })
        .collect();
    match failed.is_empty() {
        true => "without attributes every span matches".to_owned(),
        false => failed.join(" and "),
    }
}

impl Condition {
    /// Returns the span's value that the condition tests, as text.
    fn found(&self, span: &Span<'_>, values: Values<'_, '_>) -> String {
        let of = |value: Option<_>| value.map_or_else(|| "nothing".to_owned(), shown);
        match self.subject {
            Subject::Kind => shown_text(otlp_enum_names::kind(span.kind).as_bytes()),
            Subject::Name => shown_text(span.name),
            Subject::Status => {
                shown_text(otlp_enum_names::status_code(span.status_code).as_bytes())
            }
            Subject::OfSpan(key) => of(values.in_span(key)),
            Subject::OfResource(key) => of(values.in_resource(key)),
        }
    }
}
