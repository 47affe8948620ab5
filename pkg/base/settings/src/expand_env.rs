//! Expands environment variables in configuration files, like Tempo's `-config.expand-env`.

use crate::problem::{Problem, Problems};
use crate::scan::split_name;
use crate::source_text::{Place, Source};

/// A text after expansion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expanded {
    /// The expanded text.
    pub text: String,
    /// Warnings about variables that are not set and became empty text, each with its location.
    pub warnings: Vec<String>,
}

/// Replaces references to environment variables. `lookup` returns a variable's value, and `name` is
/// what messages call the text.
///
/// As in Tempo, `${NAME}` is the variable's value, or empty text. `${NAME:-default}` is the default
/// if the variable is unset or empty; `:=`, `=`, `-` and `:` mean the same as `:-`. A default may
/// contain references. `${env:NAME}`, the syntax of the OpenTelemetry Collector, is the same as
/// `${NAME}`. `$$` is one dollar sign. Anything else stays as it is, such as `$1` and `${1}`.
///
/// # Errors
///
/// References that only a shell expands, such as `${NAME##*-}`, and unset variables that
/// `${NAME:?message}` requires.
pub fn expand(
    name: &str,
    text: &str,
    lookup: impl FnMut(&str) -> Option<String>,
) -> Result<Expanded, Problems> {
    let mut expansion = Expansion {
        text,
        lookup,
        errors: Vec::new(),
        unset: Vec::new(),
    };
    let mut out = String::with_capacity(text.len());
    expansion.expand(text, false, &mut out);
    let source = Source::new(name, text);
    let at = |(offset, message)| Problem::new("", message).at(Place::at_offset(&source, offset));
    let mut problems = Problems::new();
    problems.extend(expansion.errors.into_iter().map(at));
    let unset = expansion.unset.into_iter().map(at);
    problems.or(Expanded {
        text: out,
        warnings: unset.map(|problem| problem.summary()).collect(),
    })
}

struct Expansion<'t, L> {
    text: &'t str,
    lookup: L,
    /// Errors, each with its byte offset.
    errors: Vec<(usize, String)>,
    /// Unset variables, each with its byte offset.
    unset: Vec<(usize, String)>,
}

impl<'t, L: FnMut(&str) -> Option<String>> Expansion<'t, L> {
    /// Expands the rest of the text. With `is_default`, expands a default value up to its closing
    /// brace instead, and returns the text after the brace; `None` if its line has no closing
    /// brace.
    fn expand(&mut self, mut rest: &'t str, is_default: bool, out: &mut String) -> Option<&'t str> {
        let ends = |c| c == '$' || is_default && matches!(c, '}' | '\n');
        while let Some(index) = rest.find(ends) {
            let (before, after) = rest.split_at(index);
            out.push_str(before);
            if let Some(after) = after.strip_prefix('}') {
                return Some(after);
            }
            let after = after.strip_prefix('$')?;
            if let Some(after) = after.strip_prefix('$') {
                out.push('$');
                rest = after;
                continue;
            }
            let reference = after.strip_prefix('{').and_then(split_name);
            let replaced = reference.and_then(|(name, tail)| self.reference(name, tail));
            rest = match replaced {
                Some((value, after)) => {
                    out.push_str(&value);
                    after
                }
                None => {
                    out.push('$');
                    after
                }
            };
        }
        out.push_str(rest);
        (!is_default).then_some("")
    }

    /// Returns the value of a reference and the text after it. `tail` is the text after the
    /// variable's name.
    fn reference(&mut self, name: &'t str, tail: &'t str) -> Option<(String, &'t str)> {
        let value = (self.lookup)(name);
        if let Some(after) = tail.strip_prefix('}') {
            if value.is_none()
                && let Some(offset) = self.offset(tail)
            {
                let message =
                    format!("the variable {name} is not set and was replaced by empty text");
                self.unset.push((offset, message));
            }
            return Some((value.unwrap_or_default(), after));
        }
        let value = value.filter(|value| !value.is_empty());
        if name == "env"
            && value.is_none()
            && let Some((name, tail)) = tail.strip_prefix(':').and_then(split_name)
        {
            return self.reference(name, tail);
        }
        let operator = tail.strip_prefix(':').unwrap_or(tail);
        if let Some(message) = operator.strip_prefix('?') {
            let (message, after) = message.split_once('}')?;
            if value.is_none() {
                self.add_error(tail, format!("the variable {name} is not set: {message}"));
            }
            return Some((value.unwrap_or_default(), after));
        }
        let default = match operator.strip_prefix(['-', '=']) {
            Some(default) => default,
            None if operator.len() < tail.len() && !operator.starts_with('+') => operator,
            None => {
                let (operator, _) = tail.split_once(['}', '\n'])?;
                self.add_error(
                    tail,
                    format!(
                        "${{{name}{operator}}} is not supported; use ${{{name}}} or \
                         ${{{name}:-default}}"
                    ),
                );
                return None;
            }
        };
        let mut expanded = String::new();
        let after = self.expand(default, true, &mut expanded)?;
        Some((value.unwrap_or(expanded), after))
    }

    /// Records an error at the position of `tail`, unless it is in a comment.
    fn add_error(&mut self, tail: &str, message: String) {
        let offset = self.offset(tail);
        self.errors.extend(offset.map(|offset| (offset, message)));
    }

    /// Returns the byte offset of `tail`; `None` if it is in a comment.
    fn offset(&self, tail: &str) -> Option<usize> {
        let offset = self.text.len() - tail.len();
        let before = self.text.get(..offset)?;
        let line = before.rsplit('\n').next()?;
        let is_comment = line.trim_start().starts_with('#') || line.contains(" #");
        (!is_comment).then_some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        match name {
            "HOST" => Some("prometheus".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        }
    }

    #[test]
    fn replaces_references_only() {
        for (name, text, want) in [
            (
                "set",
                "url: http://${HOST}:9090",
                "url: http://prometheus:9090",
            ),
            ("default", "port: ${PORT:9090}", "port: 9090"),
            (
                "default of an empty one",
                "port: ${EMPTY:9090}",
                "port: 9090",
            ),
            ("default unused", "${HOST:other}", "prometheus"),
            ("shell default", "${PORT:-9090}", "9090"),
            ("assigned default", "${ZONE:=eu}", "eu"),
            ("default after an equals sign", "${ZONE=a}", "a"),
            ("default after a dash", "${ZONE-a}", "a"),
            ("default unused after :=", "${HOST:=other}", "prometheus"),
            (
                "default in a default",
                "${A:-${B:=${HOST}:1}}",
                "prometheus:1",
            ),
            ("default with a colon", "${URL:http://x:1}", "http://x:1"),
            ("default with an equals sign", "${Q:-a=b}", "a=b"),
            ("empty default", "a${NOTHING:-}", "a"),
            (
                "as in the Collector",
                "${env:HOST} ${env:X:-a}",
                "prometheus a",
            ),
            ("required and set", "${HOST:?is needed}", "prometheus"),
            ("unset", "a: ${NOTHING}.", "a: ."),
            ("escaped", "$${HOST} costs 5$$", "${HOST} costs 5$"),
            ("not a reference", "^a$ $1 ${1} ${ $", "^a$ $1 ${1} ${ $"),
            ("not closed in its line", "${A:b\n}", "${A:b\n}"),
            ("in a comment", "# ${HOST^^}\n", "# ${HOST^^}\n"),
        ] {
            let expanded = expand("x.yaml", text, lookup).unwrap();
            assert_eq!(expanded.text, want, "{name}");
        }
    }

    #[test]
    fn reports_unset_variables() {
        let text = "# ${OLD}\na: ${HOST}${EMPTY}${PORT:-1}\nb: ${NOTHING}\n";
        assert_eq!(
            expand("x.yaml", text, lookup).unwrap().warnings,
            ["x.yaml:3:13: the variable NOTHING is not set and was replaced by empty text"]
        );
    }

    #[test]
    fn rejects_invalid_references_with_their_line() {
        for (text, want) in [
            (
                "a: 1\nb: ${HOST^^}\n",
                "x.yaml:2:10: ${HOST^^} is not supported",
            ),
            (
                "b: ${HOST##*-}",
                "x.yaml:1:10: ${HOST##*-} is not supported",
            ),
            ("b: ${HOST:+a}", "x.yaml:1:10: ${HOST:+a} is not supported"),
            (
                "b: ${PORT:?ask Ann}",
                "x.yaml:1:10: the variable PORT is not set: ask Ann",
            ),
        ] {
            let rejected = expand("x.yaml", text, lookup).unwrap_err().to_string();
            assert!(rejected.starts_with(want), "{rejected}");
        }
    }
}
