//! Rules about `filter_policies` and `failures`: conditions that no span can meet, or that all spans meet.

use std::collections::HashMap;

use patterns::FilterPattern;
use regex::bytes::{Regex, RegexBuilder};
use settings::closest_name;
use tenant_config::FailuresConfig;
use tenant_config::span_metrics::{MatchType, PolicyAttribute, PolicyValue};

use super::attribute_names::{UNSCOPED, meant_attribute};
use super::{Linter, Setting};
use crate::key_paths::SHARING_BLOCKS;

/// The values of `kind`, in the order of their numbers in OTLP.
pub(super) const KINDS: [&str; 6] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];

/// The values of `status`, in the order of their numbers in OTLP.
const STATUSES: [&str; 3] = ["STATUS_CODE_UNSET", "STATUS_CODE_OK", "STATUS_CODE_ERROR"];

/// Attributes that OpenTelemetry's SDKs put on the resource.
const OF_RESOURCES: [&str; 4] = [
    "service.name",
    "service.namespace",
    "service.version",
    "service.instance.id",
];

/// Prefixes of attributes that describe a single request.
const OF_SPANS: [&str; 6] = [
    "http.route",
    "http.method",
    "http.status_code",
    "http.request.",
    "http.response.",
    "url.path",
];

/// The length in bytes up to which a regular expression is tried on the values of a field.
const MAX_TRIED_PATTERN: usize = 100;

/// The value that strict conditions expect, by key.
type Expected = HashMap<String, PolicyValue>;

impl Linter<'_> {
    pub(super) fn filters(&mut self) {
        for processor in SHARING_BLOCKS {
            let Some(policies) = self.get(processor).and_then(|it| it.get("filter_policies"))
            else {
                continue;
            };
            let blocks = SHARING_BLOCKS.iter().filter(|it| it.starts_with(processor));
            let dimensions = blocks
                .filter_map(|block| self.effective::<Vec<String>>(&format!("{block}.dimensions")));
            let dimensions = Vec::from_iter(dimensions.flatten());
            // A span must meet the `include` of all policies.
            let mut included = Expected::new();
            for policy in policies.items() {
                if let Some(side) = policy.get("include") {
                    self.conditions(&side, &mut included, &dimensions);
                }
                for side in ["include_any", "exclude"]
                    .iter()
                    .filter_map(|key| policy.get(key))
                {
                    self.conditions(&side, &mut Expected::new(), &dimensions);
                }
            }
        }
    }

    pub(super) fn failure_rules(&mut self) {
        for list in FailuresConfig::LISTS {
            for rule in self
                .root()
                .list(&format!("{}.{list}", FailuresConfig::PATH))
            {
                self.conditions(&rule, &mut Expected::new(), &[]);
            }
        }
    }

    fn conditions(&mut self, side: &Setting<'_>, expected: &mut Expected, dimensions: &[String]) {
        let decides_alone = side.path.ends_with("exclude") && side.list("attributes").len() == 1;
        let match_type = side.get("match_type").and_then(|it| it.decode());
        let is_strict = match_type == Some(MatchType::Strict);
        for condition in side.list("attributes") {
            let (Some(PolicyAttribute { key, value }), Some(key_setting), Some(value_setting)) = (
                condition.decode(),
                condition.get("key"),
                condition.get("value"),
            ) else {
                continue;
            };
            if let Some(message) = wrong_key(&key, &value, dimensions) {
                self.warn(&key_setting, message);
            } else if let Some(message) = wrong_value(&key, &value, is_strict) {
                self.warn(&value_setting, message);
            } else if !is_strict
                && let Some(message) = too_wide(&key, &value.to_string(), decides_alone)
            {
                self.warn(&value_setting, message);
            } else if is_strict && *expected.entry(key.clone()).or_insert(value.clone()) != value {
                let message = format!(
                    "never matches together with the earlier condition on {key}, because a span \
                     must meet both; for one of several values, write match_type: regex and ^(a|b)$"
                );
                self.warn(&value_setting, message);
            }
        }
    }
}

/// Returns why a key probably names another attribute or field than it should.
fn wrong_key(key: &str, value: &PolicyValue, dimensions: &[String]) -> Option<String> {
    let is_status = || meant_value(&STATUSES, &value.to_string()).is_some();
    let field = |field| Some(format!("names an attribute; for the field, write {field}"));
    match key.split_once('.')? {
        ("span", name @ ("kind" | "name")) => field(name),
        ("span", "span_kind") => field("kind"),
        ("span", "span_name" | "span.name") => field("name"),
        ("span", "metrics.skip") | ("resource", "name") => Some(format!(
            "starts with the scope, which is not part of the name; for the attribute {key}, write span.{key}"
        )),
        ("resource", "service") => {
            Some("is the name of the label; write resource.service.name".to_owned())
        }
        ("span", "status" | "status.code" | "status_code") if is_status() => field("status"),
        ("span", name) if OF_RESOURCES.contains(&name) => Some(format!(
            "reads the span, but {name} is an attribute of the resource; write resource.{name}"
        )),
        ("resource", name) if OF_SPANS.iter().any(|it| name.starts_with(it)) => Some(format!(
            "reads the resource, but {name} is an attribute of spans; write span.{name}"
        )),
        (scope, name) if let Some(name) = name.strip_prefix("attributes.") => Some(format!(
            "\"attributes.\" is read as part of the name; write {scope}.{name}"
        )),
        (_, name) if has_scope(name) => Some(format!("has two scopes; write {name}")),
        (_, name) if name.contains(['*', ',', '|']) || name.trim() != name => Some(format!(
            "{name:?} is read as the exact name of one attribute; write a policy for each attribute, without spaces"
        )),
        (scope, name) => meant_attribute(name, dimensions).map(|meant| {
            let scope = if OF_RESOURCES.contains(&meant) {
                "resource"
            } else {
                scope
            };
            format!("is not how the attribute is spelled; write {scope}.{meant}")
        }),
    }
}

/// Returns whether the name of an attribute is a key of a filter itself. One such as `resource.id` may be meant.
fn has_scope(name: &str) -> bool {
    matches!(name.split_once('.'), Some(("span" | "resource", rest)) if rest.contains('.'))
        && !UNSCOPED.contains(&name)
}

/// Returns why a value probably never matches.
fn wrong_value(key: &str, value: &PolicyValue, is_strict: bool) -> Option<String> {
    let text = value.to_string();
    let is_text = matches!(value, PolicyValue::Text(_));
    if is_strict && looks_like_a_pattern(&text) {
        let message = "looks like a regular expression, but is compared as it is; write \
                       match_type: regex";
        return Some(message.to_owned());
    }
    match key {
        "kind" => wrong_field_value(key, &KINDS, &text, is_strict),
        "status" => wrong_field_value(key, &STATUSES, &text, is_strict),
        "name" if is_strict && !is_text => {
            Some("never matches, because names are text; write it in quotes".to_owned())
        }
        "span.http.status_code" | "span.http.response.status_code" => {
            match text.to_ascii_lowercase().as_bytes() {
                [class @ b'1'..=b'5', b'x', b'x'] => Some(format!(
                    "never matches a status code; write match_type: regex and ^{}",
                    char::from(*class)
                )),
                // Envoy and Zipkin send the older attribute as text.
                [b'1'..=b'5', b'0'..=b'9', b'0'..=b'9']
                    if is_strict && is_text && key.contains("response") =>
                {
                    Some(format!(
                        "is text, but the attribute is a number; write {text} without quotes"
                    ))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

fn wrong_field_value(
    key: &str,
    values: &[&'static str],
    text: &str,
    is_strict: bool,
) -> Option<String> {
    let can_match = match is_strict {
        true => values.contains(&text),
        false => simple_regex(text)
            .is_none_or(|regex| values.iter().any(|it| regex.is_match(it.as_bytes()))),
    };
    (!can_match).then(|| match meant_value(values, text) {
        Some(meant) => format!("matches no {key}; write {meant}"),
        None => format!("matches no {key}; the values are {}", values.join(", ")),
    })
}

/// Returns the value of a field that a text such as `server`, `Error` or `2` stands for.
fn meant_value(values: &[&'static str], text: &str) -> Option<&'static str> {
    if let Ok(number) = text.parse::<usize>() {
        return values.get(number).copied();
    }
    let last_word = |text: &'static str| text.rsplit('_').next().unwrap_or(text);
    let words: Vec<_> = values.iter().copied().map(last_word).collect();
    let written = text.trim_matches(['^', '$']).rsplit(['_', '.']).next()?;
    let word = closest_name(written, &words)?;
    values.iter().copied().find(|it| last_word(it) == word)
}

/// Returns why a regular expression probably matches more than it should. `decides_alone` is whether a
/// match discards the span.
fn too_wide(key: &str, pattern: &str, decides_alone: bool) -> Option<&'static str> {
    // These test on purpose whether a span has an attribute.
    if [".*", ".+", "."].contains(&pattern.trim_matches(['^', '(', ')', '$'])) {
        let is_in_all_spans = ["name", "kind", "status", "resource.service.name"].contains(&key);
        return (decides_alone && is_in_all_spans)
            .then_some("matches every span, so all are discarded; name the values to discard");
    }
    if FilterPattern::matches_every_text(pattern) {
        return Some(
            "matches every value, because it also matches empty text; look for a | with \
                     nothing beside it or a misplaced *, or write .* if this is meant",
        );
    }
    let is_path = ["span.http.route", "span.http.target", "span.url.path"].contains(&key);
    let has_slash = !pattern.contains('(') && pattern.split('|').any(|it| it == "/");
    (is_path && has_slash)
        .then_some("matches every path, because each has a /; for the root, write ^/$")
}

/// Compiles a regular expression to try it on the values of a field. Tenants write these, so only those
/// that are cheap to compile are tried.
pub(super) fn simple_regex(pattern: &str) -> Option<Regex> {
    let is_simple = |c: u8| c.is_ascii_alphanumeric() || b"_|()^$.*+?:, ".contains(&c);
    if pattern.len() > MAX_TRIED_PATTERN || !pattern.bytes().all(is_simple) {
        return None;
    }
    RegexBuilder::new(pattern).unicode(false).build().ok()
}

/// Returns whether a text has syntax of regular expressions. A `*` alone does not count, because
/// routes such as `/files/*` have it.
fn looks_like_a_pattern(text: &str) -> bool {
    let has_choice = text.contains('|') && !text.contains(" |");
    let marks = [".*", ".+", "\\d", "\\.", "(?i)"];
    has_choice || text.starts_with('^') || marks.iter().any(|mark| text.contains(mark))
}
