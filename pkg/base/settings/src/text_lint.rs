//! Finds likely mistakes in a configuration that is otherwise valid: variables and templates that
//! were not replaced, and invisible or look-alike characters.

use crate::confusable_characters::ConfusableCharacter;
use crate::document_tree::{Content, Node};
use crate::problem::Problem;
use crate::scan::split_name;
use crate::source_text::{Place, has_secret_key};

/// Keys whose values are patterns or replacements. They may contain any character and dollar signs.
const PATTERNS: [&str; 6] = [
    "failures",
    "filter_policies",
    "regex",
    "replacement",
    "span",
    "spanevent",
];

/// Keys whose values are shown to people. They may contain typographic characters.
const NAMES: [&str; 1] = ["external_labels"];

/// Reports likely mistakes in the keys and text values of a document. `path` is its dotted path.
/// With `is_expanded`, environment variables were replaced already, so a remaining `${NAME}` is
/// intended.
pub fn lint_text(document: &Node, path: &str, is_expanded: bool) -> Vec<Problem> {
    let mut search = Linter {
        is_expanded,
        problems: Vec::new(),
    };
    search.node(document, path, document.place(), Kind::Setting);
    search.problems
}

struct Linter {
    is_expanded: bool,
    problems: Vec<Problem>,
}

/// The use of a text, which decides the characters that are suspicious.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Setting,
    Name,
    Pattern,
}

/// A key or text value of a document.
struct Text<'a> {
    text: &'a str,
    path: &'a str,
    place: &'a Place,
    /// Whether the text is unquoted.
    is_plain: bool,
    kind: Kind,
}

impl Linter {
    fn node(&mut self, node: &Node, path: &str, place: &Place, kind: Kind) {
        match node.content() {
            Content::Text(text) => self.text(&Text {
                text,
                path,
                place,
                is_plain: node.plain.is_some(),
                kind,
            }),
            Content::Sequence(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.node(item, &format!("{path}[{index}]"), item.place(), kind);
                }
            }
            Content::Mapping(entries) => {
                for entry in entries {
                    let dot = if path.is_empty() { "" } else { "." };
                    let path = format!("{path}{dot}{}", entry.key());
                    self.text(&Text {
                        text: entry.key(),
                        path: &path,
                        place: entry.key_place(),
                        is_plain: true,
                        kind,
                    });
                    let kind = match entry.key() {
                        key if PATTERNS.contains(&key) => Kind::Pattern,
                        key if NAMES.contains(&key) => Kind::Name,
                        _ => kind,
                    };
                    self.node(entry.value(), &path, entry.place(), kind);
                }
            }
            Content::Null | Content::Bool(_) | Content::Integer(_) | Content::Float(_) => {}
        }
    }

    fn text(&mut self, text: &Text<'_>) {
        let confusable = confusable_character(text).map(|found| found.message());
        if let Some(message) = confusable.or_else(|| placeholder(text, self.is_expanded)) {
            let problem = Problem::new(text.path, message);
            self.problems.push(problem.at(text.place.clone()));
        }
    }
}

/// Finds the first confusable character. At the start or end of a text, only invisible ones and
/// quotes of an unquoted text count. Elsewhere, visible ones count too if the text is unquoted.
fn confusable_character(text: &Text<'_>) -> Option<ConfusableCharacter> {
    let ends = [text.text.chars().next(), text.text.chars().next_back()];
    let mut ends = ends.into_iter().flatten();
    let is_secret = has_secret_key(text.path);
    let quotes = |found: &ConfusableCharacter| found.is_quote() && text.is_plain && !is_secret;
    let hidden = |found: &ConfusableCharacter| found.is_hidden() || quotes(found);
    let at_an_end = ends.find_map(|end| ConfusableCharacter::of(end).filter(hidden));
    if at_an_end.is_some() || text.kind != Kind::Setting || is_secret {
        return at_an_end;
    }
    let mut characters = text.text.chars();
    characters.find_map(|character| {
        ConfusableCharacter::of(character).filter(|found| found.is_hidden() || text.is_plain)
    })
}

/// Returns the message for a placeholder that was not replaced.
fn placeholder(text: &Text<'_>, is_expanded: bool) -> Option<String> {
    if text.kind == Kind::Pattern {
        return None;
    }
    let after_template = text.text.split_once("{{").map(|(_, after)| after);
    if after_template.is_some_and(|after| after.contains("}}")) {
        return Some(TEMPLATE.to_owned());
    }
    if is_expanded {
        return None;
    }
    let dollars = text.text.match_indices('$');
    let mut unreplaced = dollars.filter_map(|(index, _)| {
        let after = text.text.get(index + 1..)?;
        if let Some(name) = after.strip_prefix('{') {
            let (name, _) = split_name(name)?;
            return Some(format!("${{{name}}} was not replaced; start"));
        }
        // Passwords may contain a dollar sign, so `$NAME` is not reported for secrets.
        let (name, _) = split_name(after.strip_prefix('(').unwrap_or(after))
            .filter(|(name, _)| is_upper_case(name) && !has_secret_key(text.path))?;
        Some(format!(
            "{name} was not replaced; write ${{{name}}}, and start"
        ))
    });
    let unreplaced = unreplaced.next()?;
    Some(format!(
        "the variable {unreplaced} with --config.expand-env"
    ))
}

/// The message for a template that was not rendered.
pub(crate) const TEMPLATE: &str = "is a template that was not rendered; render it first, for \
                                   example with \"helm template\"";

/// Returns whether a name has no lower-case letters, as is usual for environment variables.
fn is_upper_case(name: &str) -> bool {
    name.len() > 1 && !name.contains(|c: char| c.is_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_str;

    fn found(text: &str, is_expanded: bool) -> String {
        let root = read_str("x.yaml", text).unwrap();
        let problems = lint_text(&root, "", is_expanded).into_iter();
        let lines: Vec<_> = problems.map(|problem| problem.summary()).collect();
        lines.join("\n")
    }

    #[test]
    fn finds_unexpanded_variables() {
        for (text, written) in [
            ("url: http://${HOST}:9090", "${HOST} was"),
            ("url: 'http://${HOST:-a}:9090'", "${HOST} was"),
            ("external_labels: {a: '${ZONE}'}", "${ZONE} was"),
            ("list: [a, {password: '${TOKEN}'}]", "${TOKEN} was"),
            (
                "url: http://$HOST:9090",
                "HOST was not replaced; write ${HOST}",
            ),
            (
                "url: http://$(HOST):9090",
                "HOST was not replaced; write ${HOST}",
            ),
        ] {
            let message = found(text, false);
            assert!(
                message.contains(&format!("variable {written}")),
                "{text}: {message}"
            );
            assert!(message.contains("--config.expand-env"), "{message}");
            assert_eq!(found(text, true), "", "{text}");
        }
        for meant in [
            "password: 'pa$WORD'",
            "write_relabel_configs: [{regex: '(a)$', replacement: '${1}$2-${name}'}]",
            "cost: 5$",
            "filter_policies: [{value: 'a${b}'}]",
        ] {
            assert_eq!(found(meant, false), "", "{meant}");
        }
    }

    #[test]
    fn finds_quoted_templates() {
        let message = found("a: {url: '{{ .Values.url }}'}", true);
        assert!(
            message.starts_with("x.yaml:1:10: a.url: is a template that was not rendered"),
            "{message}"
        );
        assert_eq!(
            found("a: {b: {c: 1}}\ntrace_url: 'http://h/{trace_id}'", true),
            ""
        );
    }

    #[test]
    fn names_confusable_characters() {
        for (text, want) in [
            (
                "\u{a0}port: 1",
                "x.yaml:1:1: \u{a0}port: has a no-break space (U+00A0); type a normal space",
            ),
            (
                "url: \"http://h\u{200b}\"",
                "x.yaml:1:6: url: has a zero-width space (U+200B); delete it",
            ),
            (
                "level: \u{201c}info\u{201d}",
                "x.yaml:1:8: level: has a typographic quote (U+201C); type \"",
            ),
            (
                "external_labels: {zone: \u{201c}a\u{201d}}",
                "x.yaml:1:25: external_labels.zone: has a typographic quote (U+201C); type \"",
            ),
            (
                "level: \u{ff49}nfo",
                "x.yaml:1:8: level: has a full-width character (U+FF49); type i",
            ),
            (
                "dimensions: [\"http.method\u{a0}\"]",
                "x.yaml:1:14: dimensions[0]: has a no-break space (U+00A0); type a normal space",
            ),
        ] {
            assert_eq!(found(text, false), want);
        }
        for meant in [
            "a: \"\u{201c}quoted\u{201d}\"",
            "external_labels: {city: Z\u{fc}rich\u{a0}West, name: a\u{2013}b}",
            "a: \u{6771}\u{4eac}",
        ] {
            assert_eq!(found(meant, false), "", "{meant}");
        }
    }
}
