//! The tenant's setting `failures`: conditions as in filters, which say whether a span has failed.

use std::sync::Arc;

use otlp::Span;
use patterns::FilterPattern;
use tenant_config::{FailuresConfig, PolicyMatch};

use super::explain::clauses;
use super::{Condition, FilterMemo};
use crate::attributes::{Values, WantedKeys};
use crate::rule::Rule;

/// The compiled rules, in the order of their precedence.
#[derive(Debug, Default)]
pub(crate) struct FailureRules(Box<[FailureRule]>);

#[derive(Debug)]
pub(crate) struct FailureRule {
    /// Whether the spans that match it have failed.
    pub(crate) is_failure: bool,
    conditions: Vec<Condition>,
    /// Its position in its list, and its settings.
    source: (usize, PolicyMatch),
}

impl FailureRules {
    /// Compiles the rules, and registers the attributes that they read. Regular expressions are compiled later.
    pub(crate) fn new(config: &FailuresConfig, wanted: &mut WantedKeys) -> Self {
        let mut rules = Vec::new();
        for (is_failure, list) in [(false, &config.exclude), (true, &config.include)] {
            for (place, rule) in list.iter().enumerate() {
                let attributes = rule.attributes.iter();
                let conditions = attributes.map(|it| Condition::new(it, rule.match_type, wanted));
                rules.push(FailureRule {
                    is_failure,
                    conditions: conditions.collect(),
                    source: (place, rule.clone()),
                });
            }
        }
        Self(rules.into())
    }

    /// Returns the regular expression of each condition, or `None` for a strict one.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = Option<&Arc<FilterPattern>>> {
        let conditions = self.0.iter().flat_map(|rule| &rule.conditions);
        conditions.map(Condition::pattern)
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rule that decides about a span, if one matches.
    #[inline(never)]
    pub(crate) fn find(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        memo: &mut FilterMemo,
    ) -> Option<&FailureRule> {
        let mut rules = self.0.iter();
        rules.find(|rule| (rule.conditions.iter()).all(|it| it.holds(span, values, memo)))
    }
}

impl FailureRule {
    /// Describes why it matches a span.
    pub(crate) fn explain(&self, span: &Span<'_>, values: Values<'_, '_>) -> Rule {
        let (place, settings) = &self.source;
        let (list, result) = match self.is_failure {
            true => ("include", "failed"),
            false => ("exclude", "not failed"),
        };
        let clauses = clauses(settings, &self.conditions, None, span, values);
        Rule::new(
            format!("failures.{list}[{place}]"),
            format!("{clauses}: {result}"),
        )
    }
}
