//! A tenant's own rules for which spans have failed, and their form in TraceQL. See docs/reference/failures.md.

use api::failures::{Conditions, all, any, one_of_numbers};
use patterns::{Budget, FilterPattern, QueryPattern};
use query_syntax::Value;
use query_syntax::ast::Expr;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::{Group, RULE_EXAMPLE};
use crate::marks::{example, tenants_may_set};
use crate::span_metrics::{MatchType, PolicyAttribute, PolicyMatch, PolicyValue};

/// The most bytes and regular expressions that the rules take in a search. The page `/why` repeats them in its
/// queries, which can have 100 regular expressions, and in its links, of which proxies accept 8 KiB.
const MAX_SEARCH_BYTES: usize = 1_000;
const MAX_SEARCH_PATTERNS: usize = 8;

/// The end of the numbers, from 0, that a search finds by a regular expression. TraceQL matches only text.
const SEARCHED_NUMBERS: i64 = 1_000;

/// The values of `kind` and of `status` in TraceQL. Filters write them in upper case, after a prefix.
const KINDS: [&str; 6] = [
    "unspecified",
    "internal",
    "server",
    "client",
    "producer",
    "consumer",
];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// Rules that decide whether a span has failed, in place of its status and its status codes. They apply to the
/// processor `requests`, to problems and to the pages, but not to the series of span metrics and service graphs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FailuresConfig {
    /// Spans that are failures. A span must match one item. Default: none.
    #[schemars(transform = tenants_may_set(Group::Failures, "Spans that count as failures"))]
    #[schemars(transform = example(RULE_EXAMPLE))]
    pub include: Vec<PolicyMatch>,
    /// Spans that are no failures, even if they match `include`. A span must match one item. Default: none.
    #[schemars(transform = tenants_may_set(Group::Failures, "Spans that never count as failures"))]
    #[schemars(transform = example(RULE_EXAMPLE))]
    pub exclude: Vec<PolicyMatch>,
}

impl FailuresConfig {
    /// The path of the block.
    pub const PATH: &str = "metrics_generator.failures";

    /// The keys of its lists.
    pub const LISTS: [&str; 2] = ["include", "exclude"];

    /// Returns whether the tenant has no rules.
    pub fn is_empty(&self) -> bool {
        self.include.is_empty() && self.exclude.is_empty()
    }

    /// Returns the conditions for the tenant's failed spans. They lack the rules that TraceQL cannot express, and those
    /// beyond the limits of a query. It can compile regular expressions, as a push does.
    pub fn conditions(&self) -> Conditions {
        let (mut bytes, mut patterns) = (0, 0);
        let mut fitting = |rules: &[PolicyMatch]| {
            let written = rules.iter().filter_map(|rule| {
                let is_regex = rule.match_type == MatchType::Regex;
                let own_patterns = usize::from(is_regex) * rule.attributes.len();
                if patterns + own_patterns > MAX_SEARCH_PATTERNS {
                    return None;
                }
                let text = condition(rule).filter(|it| bytes + it.len() <= MAX_SEARCH_BYTES)?;
                (bytes, patterns) = (bytes + text.len(), patterns + own_patterns);
                Some(text)
            });
            written.collect()
        };
        // These take precedence, so they get their room first.
        let excluded: Vec<_> = fitting(&self.exclude);
        let included: Vec<_> = fitting(&self.include);
        Conditions {
            left_out: self.exclude.len() + self.include.len() - excluded.len() - included.len(),
            excluded,
            included,
            ..Conditions::default()
        }
    }
}

/// Returns a rule as TraceQL in parentheses; `None` if it matches nothing there.
fn condition(rule: &PolicyMatch) -> Option<String> {
    let tests = rule.attributes.iter().map(|it| test(it, rule.match_type));
    let text = all(tests.collect::<Option<Vec<_>>>()?)?;
    // A value can be invalid in a query, such as a number for `name`.
    query_syntax::parse(&format!("{{ {text} }}")).ok()?;
    Some(match text.starts_with('(') {
        true => text,
        false => format!("({text})"),
    })
}

fn test(PolicyAttribute { key, value }: &PolicyAttribute, match_type: MatchType) -> Option<String> {
    let text = value.to_string();
    if text.len() > MAX_SEARCH_BYTES {
        return None;
    }
    let pattern = (match_type == MatchType::Regex).then(|| FilterPattern::shared(&text));
    let is_match = |it: &str| match &pattern {
        Some(pattern) => pattern.is_match(it.as_bytes()),
        None => it == text,
    };
    let one_of = |prefix: &str, values: &[&str]| {
        let values = values.iter();
        let values = values.filter(|it| is_match(&format!("{prefix}{}", it.to_uppercase())));
        any(values.map(|it| format!("{key} = {it}")))
    };
    let field = match key.split_once('.') {
        None if key == "kind" => return one_of("SPAN_KIND_", &KINDS),
        None if key == "status" => return one_of("STATUS_CODE_", &STATUSES),
        None => key.clone(),
        Some((scope, name)) => field(scope, name),
    };
    if match_type == MatchType::Strict {
        return Some(format!("{field} = {}", literal(value)));
    }
    // A pattern of a filter matches anywhere, and one of a query the whole text.
    let whole = format!(".*(?-s:{text}).*");
    QueryPattern::parse(&whole, &mut Budget::default()).ok()?;
    let mut tests = vec![format!("{field} =~ {}", quoted(&whole))];
    if key != "name" {
        let numbers = (0..SEARCHED_NUMBERS).filter(|it| is_match(&it.to_string()));
        tests.extend(one_of_numbers(&field, &numbers.collect::<Vec<_>>()));
        let flags = ["true", "false"].into_iter().filter(|it| is_match(it));
        tests.extend(flags.map(|it| format!("{field} = {it}")));
    }
    any(tests)
}

fn field(scope: &str, name: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '_');
    match name.chars().all(is_plain) {
        true => format!("{scope}.{name}"),
        false => format!("{scope}.{}", quoted(name)),
    }
}

fn literal(value: &PolicyValue) -> Expr {
    Expr::Literal(match value {
        PolicyValue::Text(text) => Value::String(text.as_str().into()),
        PolicyValue::Integer(number) => Value::Int(*number),
        PolicyValue::Double(number) => Value::Float(*number),
        PolicyValue::Boolean(flag) => Value::Bool(*flag),
    })
}

fn quoted(text: &str) -> Expr {
    Expr::Literal(Value::String(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(match_type: MatchType, key: &str, value: PolicyValue) -> PolicyMatch {
        PolicyMatch {
            match_type,
            attributes: vec![PolicyAttribute {
                key: key.to_owned(),
                value,
            }],
        }
    }

    #[test]
    fn searches_stay_valid_and_short_whatever_the_rules_are() {
        use MatchType::{Regex, Strict};
        let text = |text: &str| PolicyValue::Text(text.to_owned());
        #[rustfmt::skip]
        let cases = [
            ("quotes", rule(Strict, "span.a \"b\" }", text("\" } || {\\\n")), 1, 1),
            ("a number as a name", rule(Strict, "name", PolicyValue::Integer(5)), 1, 0),
            ("no kind", rule(Strict, "kind", text("server")), 1, 0),
            ("a flag that RE2 lacks", rule(Regex, "name", text("(?x)a # b")), 1, 0),
            ("a long value", rule(Strict, "name", text(&"a".repeat(2_000))), 1, 0),
            ("many patterns", rule(Regex, "name", text("a")), 32, MAX_SEARCH_PATTERNS),
            ("many rules", rule(Strict, "name", text(&"a".repeat(89))), 64, 10),
        ];
        for (name, rule, count, want) in cases {
            let config = FailuresConfig {
                include: vec![rule.clone(); count],
                exclude: vec![rule; count - 1],
            };
            let conditions = config.conditions();
            let kept = conditions.included.len() + conditions.excluded.len();
            let left_out = 2 * count - 1 - want;
            assert_eq!((kept, conditions.left_out), (want, left_out), "{name}");
            let query = format!("{{ {} }}", conditions.failure());
            assert!(query_syntax::parse(&query).is_ok(), "{name}: {query}");
        }
    }
}
