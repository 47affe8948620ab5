//! Parses YAML text into a document tree.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::options::NonFiniteFloatPolicy;
use serde_saphyr::{Location, Spanned};

use crate::confusable_characters;
use crate::document_tree::{Content, Entry, Node};
use crate::problem::{Problem, Problems};
use crate::source_text::{Place, Source};
use crate::text_file::read_text;
use crate::text_lint::TEMPLATE;

/// Maximum number of nodes in a document after aliases are expanded. Limits the memory that a file
/// full of aliases can take.
const MAX_NODES: usize = 1_000_000;

/// Reads and parses a file.
///
/// # Errors
///
/// One problem if the file cannot be read or is not YAML.
pub fn read_file(path: &Path) -> Result<Node, Problems> {
    read_str(path.display().to_string(), read_text(path)?)
}

/// Parses a text. `name` is what messages call it.
///
/// Anchors, aliases and merge keys (`<<`) are resolved. Only `true` and `false` are booleans, as in
/// YAML 1.2; a boolean setting also accepts the words of YAML 1.1 (`yes`, `off`). A document
/// without content is null.
///
/// # Errors
///
/// A duplicate key, or a syntax error with each line that may be its cause.
pub fn read_str(name: impl Into<String>, text: impl Into<String>) -> Result<Node, Problems> {
    let text = with_line_feeds(text.into());
    let source = Source::new(name, text);
    match hidden_by_comment(&source) {
        Some(problem) => Err(problem.into()),
        None => read_limited(source, MAX_NODES),
    }
}

/// Finds a setting that editors show on its own line, but that is part of a comment for YAML.
fn hidden_by_comment(source: &Arc<Source>) -> Option<Problem> {
    const BREAKS: [(&str, &str); 3] = [
        ("\u{85}", "U+0085 (next line)"),
        ("\u{2028}", "U+2028 (line separator)"),
        ("\u{2029}", "U+2029 (paragraph separator)"),
    ];
    if source.text().is_ascii() {
        return None;
    }
    source.text().lines().zip(1..).find_map(|(text, line)| {
        let (_, comment) = text
            .split_once('#')
            .filter(|(before, _)| !before.contains(['"', '\'']))?;
        let hides = |mark| {
            comment
                .split_once(mark)
                .is_some_and(|(_, rest)| rest.contains(": "))
        };
        let (_, name) = BREAKS.into_iter().find(|(mark, _)| hides(*mark))?;
        let message = format!("{name} does not end a comment; replace it with a line break");
        Some(Problem::new("", message).at(Place {
            line,
            ..Place::start_of(source)
        }))
    })
}

/// Replaces carriage returns that end a line on their own, as on old Macs, by line feeds. Byte
/// offsets stay the same.
fn with_line_feeds(text: String) -> String {
    if !text.contains('\r') {
        return text;
    }
    let lines = text.split("\r\n").map(|line| line.replace('\r', "\n"));
    lines.collect::<Vec<_>>().join("\r\n")
}

/// Writes settings as YAML for display. Secrets mask themselves.
///
/// # Errors
///
/// If a value cannot be written as YAML, such as a mapping as a key.
pub fn to_yaml<T: Serialize>(settings: &T) -> Result<String, Problems> {
    serde_saphyr::to_string(settings).map_err(|error| Problem::new("", error.to_string()).into())
}

/// Maximum nesting depth, three times what settings need. Code that walks a document is recursive,
/// so an unlimited depth could overflow the stack.
const MAX_DEPTH: usize = 32;

fn read_limited(source: Arc<Source>, limit: usize) -> Result<Node, Problems> {
    let options = serde_saphyr::options! {
        strict_booleans: true,
        with_snippet: false,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        budget: serde_saphyr::budget! {
            max_events: 2 * limit,
            max_nodes: limit,
            max_depth: MAX_DEPTH,
            max_merge_keys: limit,
            max_aliases: limit,
            // One defaults block may have a thousand aliases, one per tenant. The node limit above
            // prevents abuse.
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: 2 * limit,
        },
    };
    let text = without_empty_documents(source.text());
    if text.lines().all(is_without_content) {
        return Ok(Node {
            content: Content::Null,
            ..Node::empty(Place::start_of(&source))
        });
    }
    let tree: Spanned<Tree> = serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| explain_syntax_error(&source, syntax_problem(&source, &error)))?;
    Ok(tree_to_node(&source, tree))
}

/// Returns the syntax error, or a better explanation of it: a Markdown fence, a template, or
/// confusable characters near the same line.
fn explain_syntax_error(source: &Arc<Source>, problem: Problem) -> Problems {
    let is_fence: fn(&str) -> bool = |line| line.starts_with("```");
    let is_template =
        |line: &str| (line.contains("{{") || line.contains("{%")) && !line.starts_with('#');
    for (is_cause, message) in [
        (is_fence, "is a code fence of Markdown; remove it"),
        (is_template, TEMPLATE),
    ] {
        let mut lines = source.text().lines().zip(1..);
        if let Some((text, line)) = lines.find(|(text, _)| is_cause(text.trim_start())) {
            let place = Place {
                line,
                length: u32::try_from(text.chars().count()).unwrap_or(u32::MAX),
                ..Place::start_of(source)
            };
            return Problem::new("", message).at(place).into();
        }
    }
    let mut problems = Problems::new();
    problems.extend(confusable_characters::lint_lines(source));
    let line = problem.place.as_ref().map_or(0, Place::line);
    // The parser reports an error at the next token, which may be one line later.
    let is_explained = problems.iter().any(|found| {
        let found = found.place.as_ref().map_or(0, Place::line);
        (found..=found + 1).contains(&line)
    });
    if !is_explained {
        problems.push(problem);
    }
    problems
}

/// Removes empty documents from the end. Tools that join files write `---` after each of them.
fn without_empty_documents(text: &str) -> &str {
    let (mut position, mut end) = (text.len(), text.len());
    for line in text.split_inclusive('\n').rev() {
        position -= line.len();
        if line.strip_prefix("---").is_some_and(is_without_content) {
            end = position;
        } else if !is_without_content(line) {
            break;
        }
    }
    text.get(..end).unwrap_or(text)
}

fn is_without_content(line: &str) -> bool {
    let line = line.trim();
    line.is_empty() || line.starts_with('#')
}

fn syntax_problem(source: &Arc<Source>, error: &serde_saphyr::Error) -> Problem {
    let mut message = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    let Some(location) = error.location() else {
        return Problem::new("", format!("{}: {message}", source.name()));
    };
    let position = format!(" at line {}, column {}", location.line(), location.column());
    if let Some(stripped) = message.strip_suffix(&position) {
        message.truncate(stripped.len());
    }
    if let serde_saphyr::Error::DuplicateMappingKey { key: Some(key), .. } = error {
        message = format!("the key {key:?} is set twice in this mapping; keep one");
    }
    Problem::new("", message).at(place(source, location))
}

/// The values that serde-saphyr reads, before they are linked to their source text.
enum Tree {
    Scalar(Content),
    Sequence(Vec<Spanned<Tree>>),
    Mapping(Vec<(Spanned<String>, Spanned<Tree>)>),
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Null))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Bool(value)))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Integer(value.into())))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Integer(value.into())))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Float(value)))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Tree, E> {
        Ok(Tree::Scalar(Content::Text(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Tree, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(items)).map(Tree::Sequence)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Tree, A::Error> {
        let mut tree = Vec::new();
        while let Some(entry) = entries.next_entry()? {
            tree.push(entry);
        }
        Ok(Tree::Mapping(tree))
    }
}

fn tree_to_node(source: &Arc<Source>, tree: Spanned<Tree>) -> Node {
    let mut plain = None;
    let content = match tree.value {
        Tree::Scalar(value) => {
            plain = plain_text(source, tree.defined, &value);
            match (value, &plain) {
                (Content::Float(_), Some(text)) if has_leading_zero(text) => {
                    Content::Text(text.clone())
                }
                (Content::Null, Some(text)) if !text.is_empty() => Content::Text(text.clone()),
                (value, _) => value,
            }
        }
        Tree::Sequence(items) => {
            let items = items.into_iter().map(|item| tree_to_node(source, item));
            Content::Sequence(items.collect())
        }
        Tree::Mapping(entries) => {
            let entries = entries.into_iter().map(|(key, value)| Entry {
                key_place: place(source, key.defined),
                key: key.value,
                value: tree_to_node(source, value),
            });
            Content::Mapping(entries.collect())
        }
    };
    Node {
        place: place(source, tree.defined),
        content,
        plain,
    }
}

/// Returns whether the text is digits after a leading zero. Go reads it as octal, YAML 1.2 as
/// decimal, and it may also be an identifier. It is kept as text, so that a number setting rejects
/// it.
fn has_leading_zero(text: &str) -> bool {
    let digits = text.trim_start_matches(['+', '-']);
    digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|c| c.is_ascii_digit())
}

/// Returns the source text of a scalar without quotes or tag.
fn plain_text(source: &Source, location: Location, value: &Content) -> Option<String> {
    let span = location.span();
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let end = start.checked_add(usize::try_from(span.byte_len()?).ok()?)?;
    let text = source.text().get(start..end)?.trim_end();
    let is_plain = match value {
        Content::Text(value) => text == value,
        // The parser locates a missing value at the indicator before it, or gives it no length.
        Content::Null if matches!(text, "" | ":" | "-") => return Some(String::new()),
        // YAML knows only these spellings of null, while serde-saphyr accepts any case.
        Content::Null => {
            text.eq_ignore_ascii_case("null") && !matches!(text, "null" | "Null" | "NULL")
        }
        _ => !text.starts_with(['"', '\'', '!', '&']),
    };
    is_plain.then(|| text.to_owned())
}

fn place(source: &Arc<Source>, location: Location) -> Place {
    let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX).max(1);
    Place {
        source: Arc::clone(source),
        line: narrow(location.line()),
        column: narrow(location.column()),
        length: narrow(location.span().len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_all_line_endings() {
        let text = "# first\nserver:\n  port: 3300\n";
        let read = |text: &str| read_str("x.yaml", text).unwrap().to_json();
        let want = read(text);
        assert_eq!(want["server"]["port"], 3300);
        for end in ["\r\n", "\r"] {
            assert_eq!(read(&text.replace('\n', end)), want, "{end:?}");
        }
        assert_eq!(read(&text.replacen('\n', "\r\n", 1)), want);
    }

    #[test]
    fn tells_a_missing_value_from_a_written_null() {
        for (text, is_blank) in [
            ("a:", true),
            ("a:\nb: null\n", true),
            ("a:   \t\n\n", true),
            ("a: # null\n  # b: ~\nc: 1\n", true),
            ("a:\n  # b: 1", true),
            ("# \u{e4}\u{20ac}\n'a':\n'null': 1\n", true),
            ("a: &x\nb: 1\n", true),
            ("b: &x\na: *x\n", true),
            ("b: &x\n  a:\n<<: *x\n", true),
            ("? a\n", true),
            ("{a: , b: 1}", true),
            ("{a, b: 1}", true),
            ("{a: }", true),
            ("a: null", false),
            ("a: ~ # b\n", false),
            ("# \u{e4}\u{20ac}\na:\n  # b\n  NULL\n", false),
            ("a: &x null\n", false),
            ("b: &x ~\na: *x\n", false),
            ("a: !!null null\n", false),
            (r#"{"a":null}"#, false),
        ] {
            for (start, end) in [("", "\n"), ("", "\r"), ("\u{feff}", "\r\n")] {
                let text = format!("{start}{}", text.replace('\n', end));
                let root = read_str("x.yaml", &text).unwrap();
                let value = root.get("a").unwrap();
                let found = (value.is_null(), value.is_blank());
                assert_eq!(found, (true, is_blank), "{text:?}");
            }
        }
    }

    #[test]
    fn accepts_document_marks_around_a_document() {
        let read = |text: &str| read_str("x.yaml", text).map(|node| node.to_json());
        for text in ["---\na: 1\n---\n", "a: 1\n--- # end\n\n---", "a: 1\n"] {
            assert_eq!(read(text).unwrap()["a"], 1, "{text:?}");
        }
        assert!(read("---\n# nothing\n").unwrap().is_null());
        assert!(read("a: 1\n---\nb: 1\n").is_err());
    }

    #[test]
    fn rejects_invalid_yaml_with_the_cause() {
        for (text, want) in [
            (
                "```yaml\na: 1\n```\n",
                "x.yaml:1:1: is a code fence of Markdown; remove it",
            ),
            (
                "a: 1\nb: {{ .Values.b }}\n",
                "x.yaml:2:1: is a template that was not rendered",
            ),
            (
                "a: 1\n{{- if .Values.b }}\nb: 1\n{{- end }}\n",
                "x.yaml:2:1: is a template that was not rendered",
            ),
            (
                "s:\n  a:\u{a0}1\n  b: 1\n",
                "x.yaml:2:5: has a no-break space (U+00A0); type a normal space",
            ),
            ("a: [1\n", "x.yaml:1:4: unclosed bracket"),
        ] {
            let rejected = read_str("x.yaml", text).unwrap_err().to_string();
            assert!(rejected.starts_with(want), "{text:?}: {rejected}");
        }
    }

    #[test]
    fn limits_nesting_before_the_stack_overflows() {
        let deep = |levels: usize| {
            let text = "[".repeat(levels) + &"]".repeat(levels);
            read_str("deep.yaml", text)
        };
        assert!(deep(MAX_DEPTH).is_ok());
        for levels in [MAX_DEPTH + 1, 100_000] {
            let rejected = deep(levels).unwrap_err().to_string();
            assert!(rejected.starts_with("deep.yaml"), "{rejected}");
        }
    }

    #[test]
    fn limits_the_expansion_of_nested_aliases() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..10 {
            let below = format!("*a{}", level - 1);
            let items = [below.as_str(); 10].join(", ");
            text.push_str(&format!("a{level}: &a{level} [{items}]\n"));
        }
        let problems = read_limited(Source::new("bomb.yaml", text), 1_000).unwrap_err();
        assert_eq!(problems.iter().count(), 1);
    }
}
