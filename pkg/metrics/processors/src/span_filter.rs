//! The tenant's `filter_policies`: which spans a processor counts.
//!
//! A span must pass every policy. It passes one if all conditions of `include` hold and not all
//! conditions of `exclude` do. A span that matches an `include_any` needs to match no `include`.
//! Regular expressions are not anchored, as in Tempo.

use std::sync::Arc;

use otlp::truncate_attributes::truncate_text;
use otlp::{AnyValue, Span};
use patterns::FilterPattern;
use tenant_config::{FilterPolicy, MatchType, PolicyAttribute, PolicyMatch, PolicyValue};

use crate::attributes::{KeyIndex, Values, WantedKeys};
use crate::filter_watch::{FilterResult, Side};
use crate::labels::otlp_enum_names;

mod explain;
pub(crate) mod failure_rules;

/// The compiled filter policies of one processor.
#[derive(Clone, Debug, Default)]
pub struct SpanFilter {
    policies: Vec<Policy>,
    /// Whether there is an `include_any` and no `include`.
    needs_include_any: bool,
}

/// The state of one filter during one push.
#[derive(Debug, Default)]
pub(crate) struct FilterMemo {
    /// The filter's results for the spans so far.
    pub(crate) result: FilterResult,
    /// For each regular expression, the address of the last value and whether it matched. Without it, a long
    /// attribute of a resource would be searched again for each span.
    matches: Vec<(usize, bool)>,
    /// A buffer for values of other types as text.
    text: String,
}

#[derive(Clone, Debug)]
struct Policy {
    include: Option<Vec<Condition>>,
    include_any: Option<Vec<Condition>>,
    exclude: Option<Vec<Condition>>,
}

#[derive(Clone, Debug)]
struct Condition {
    subject: Subject,
    test: Test,
    /// The index in [`FilterMemo`]. It is unique among the conditions on attributes of all processors.
    index: usize,
}

#[derive(Clone, Copy, Debug)]
enum Subject {
    Kind,
    Name,
    Status,
    OfSpan(KeyIndex),
    OfResource(KeyIndex),
}

#[derive(Clone, Debug)]
enum Test {
    Strict(PolicyValue),
    Regex(Arc<FilterPattern>),
}

impl SpanFilter {
    /// Creates a filter, and registers the attributes that it reads. Regular expressions are compiled later.
    pub(crate) fn new(policies: &[FilterPolicy], wanted: &mut WantedKeys) -> Self {
        let mut conditions = |side: &Option<PolicyMatch>| {
            side.as_ref().map(|side| {
                side.attributes
                    .iter()
                    .map(|attribute| Condition::new(attribute, side.match_type, wanted))
                    .collect()
            })
        };
        let needs_include_any = policies.iter().all(|policy| policy.include.is_none())
            && policies.iter().any(|policy| policy.include_any.is_some());
        let policies = policies
            .iter()
            .map(|policy| Policy {
                include: conditions(&policy.include),
                include_any: conditions(&policy.include_any),
                exclude: conditions(&policy.exclude),
            })
            .collect();
        Self {
            policies,
            needs_include_any,
        }
    }

    /// Returns the regular expression of each condition, or `None` for a strict one.
    pub fn patterns(&self) -> impl Iterator<Item = Option<&Arc<FilterPattern>>> {
        let sides = self.policies.iter().flat_map(
            |Policy {
                 include,
                 include_any,
                 exclude,
             }| [include, include_any, exclude],
        );
        sides.flatten().flatten().map(Condition::pattern)
    }

    /// Returns whether a span passes all policies, and notes in `memo` which of them discards it.
    #[inline]
    pub(crate) fn admits(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        memo: &mut FilterMemo,
    ) -> bool {
        self.policies.is_empty() || self.passes_policies(span, values, memo)
    }

    /// It is a separate function, so that tenants without filters need no call.
    #[inline(never)]
    fn passes_policies(
        &self,
        span: &Span<'_>,
        values: Values<'_, '_>,
        memo: &mut FilterMemo,
    ) -> bool {
        let mut all = |conditions: &Vec<Condition>| {
            conditions
                .iter()
                .all(|condition| condition.holds(span, values, memo))
        };
        let policies = || self.policies.iter();
        let unmet = policies().position(|policy| !policy.include.as_ref().is_none_or(&mut all));
        let is_included = (!self.needs_include_any && unmet.is_none())
            || policies().any(|policy| policy.include_any.as_ref().is_some_and(&mut all));
        if is_included {
            let excludes = |policy: &Policy| policy.exclude.as_ref().is_some_and(&mut all);
            let Some(place) = policies().position(excludes) else {
                memo.result.passes_any = true;
                return true;
            };
            memo.result.discarding.add(place, Side::Exclude);
        } else if let Some(place) = unmet {
            memo.result.discarding.add(place, Side::Include);
        } else {
            for (place, policy) in policies().enumerate() {
                if policy.include_any.is_some() {
                    memo.result.discarding.add(place, Side::IncludeAny);
                }
            }
        }
        false
    }
}

impl Condition {
    fn new(attribute: &PolicyAttribute, match_type: MatchType, wanted: &mut WantedKeys) -> Self {
        let subject = match attribute.key.as_str() {
            "kind" => Subject::Kind,
            "name" => Subject::Name,
            "status" => Subject::Status,
            key => match key.split_once('.') {
                Some(("resource", key)) => Subject::OfResource(wanted.want(key)),
                Some(("span", key)) => Subject::OfSpan(wanted.want(key)),
                _ => Subject::OfSpan(wanted.want(key)),
            },
        };
        let test = match (match_type, &attribute.value) {
            (MatchType::Strict, value) => Test::Strict(value.clone()),
            (MatchType::Regex, value) => Test::Regex(FilterPattern::shared(&value.to_string())),
        };
        Self {
            subject,
            test,
            index: wanted.reads(),
        }
    }

    fn pattern(&self) -> Option<&Arc<FilterPattern>> {
        match &self.test {
            Test::Regex(pattern) => Some(pattern),
            Test::Strict(_) => None,
        }
    }

    fn holds(&self, span: &Span<'_>, values: Values<'_, '_>, memo: &mut FilterMemo) -> bool {
        match self.subject {
            Subject::Kind => self.test.text(otlp_enum_names::kind(span.kind).as_bytes()),
            Subject::Name => self.test.text(span.name),
            Subject::Status => self
                .test
                .text(otlp_enum_names::status_code(span.status_code).as_bytes()),
            Subject::OfSpan(key) => values
                .in_span(key)
                .is_some_and(|value| self.test.value(value, &mut memo.text)),
            Subject::OfResource(key) => values
                .in_resource(key)
                .is_some_and(|value| self.holds_for_resource(value, memo)),
        }
    }

    fn holds_for_resource(&self, value: AnyValue<'_>, memo: &mut FilterMemo) -> bool {
        let (
            Test::Regex(_),
            AnyValue::String(bytes)
            | AnyValue::Bytes(bytes)
            | AnyValue::Array(bytes)
            | AnyValue::KeyValueList(bytes),
        ) = (&self.test, value)
        else {
            return self.test.value(value, &mut memo.text);
        };
        let address = bytes.as_ptr().addr();
        if memo.matches.len() <= self.index {
            memo.matches.resize(self.index + 1, (0, false));
        }
        memo.matches.get_mut(self.index).is_some_and(|last| {
            // Empty values of different types can have the same address.
            if last.0 != address || bytes.is_empty() {
                *last = (address, self.test.value(value, &mut memo.text));
            }
            last.1
        })
    }
}

/// Regular expressions see only this many bytes of a text, so that long values cost no more time.
const MATCHED_BYTES: usize = 16 << 10;

impl Test {
    fn text(&self, text: &[u8]) -> bool {
        match self {
            Self::Strict(PolicyValue::Text(want)) => want.as_bytes() == text,
            Self::Strict(_) => false,
            Self::Regex(regex) => regex.is_match(truncate_text(text, MATCHED_BYTES)),
        }
    }

    fn value(&self, value: AnyValue<'_>, text: &mut String) -> bool {
        match (self, value) {
            (_, AnyValue::String(text)) => self.text(text),
            (Self::Strict(PolicyValue::Integer(want)), AnyValue::Int(value)) => *want == value,
            (Self::Strict(PolicyValue::Double(want)), AnyValue::Double(value)) => *want == value,
            (Self::Strict(PolicyValue::Integer(want)), AnyValue::Double(value)) => {
                *want as f64 == value
            }
            (Self::Strict(PolicyValue::Double(want)), AnyValue::Int(value)) => {
                *want == value as f64
            }
            (Self::Strict(PolicyValue::Boolean(want)), AnyValue::Bool(value)) => *want == value,
            (Self::Strict(_), _) => false,
            (Self::Regex(regex), value) => {
                text.clear();
                value.write_text(text, MATCHED_BYTES).is_ok() && regex.is_match(text.as_bytes())
            }
        }
    }
}
