//! An error in a query, with its position marked.

use maud::{Markup, html};

/// The characters around a mistake that are shown.
const AROUND: usize = 60;

/// Why a query has no result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong, and what to do.
    pub message: String,
    /// The line and the column of a mistake in the query, from 1.
    pub position: Option<(usize, usize)>,
}

/// A line of the query around a mistake.
#[derive(Debug, PartialEq, Eq)]
struct Excerpt {
    before: String,
    mistake: String,
    after: String,
}

/// Renders the problem.
pub(super) fn render(query: &str, problem: &Problem) -> Markup {
    let excerpt = problem.position.map(|position| excerpt(query, position));
    html! {
        div.notice.bad #problem role="alert" {
            @if let Some((line, column)) = problem.position {
                strong { "Line " (line) ", column " (column) ": " }
            }
            (problem.message)
            @if let Some(Excerpt { before, mistake, after }) = excerpt {
                pre.mistake { code { (before) mark { (mistake) } (after) } }
            }
        }
    }
}

/// Returns the line of a mistake. The marked part is a word, an operator, or a space at the end.
fn excerpt(query: &str, (line, column): (usize, usize)) -> Excerpt {
    let line: Vec<char> = query
        .lines()
        .nth(line.saturating_sub(1))
        .unwrap_or_default()
        .chars()
        .collect();
    let (before, rest) = line.split_at(column.saturating_sub(1).min(line.len()));
    let is_word = |char: &char| char.is_alphanumeric() || matches!(char, '_' | '.' | ':');
    let word = rest.iter().take_while(|char| is_word(char)).count();
    let (mistake, after) = rest.split_at(word.max(1).min(rest.len()));
    let hidden = before.len().saturating_sub(AROUND);
    let shown = before.iter().skip(hidden);
    let start = if hidden > 0 { "…" } else { "" };
    let end = if after.len() > AROUND { "…" } else { "" };
    Excerpt {
        before: start.chars().chain(shown.copied()).collect(),
        mistake: match mistake.is_empty() {
            true => " ".to_owned(),
            false => mistake.iter().take(AROUND).collect(),
        },
        after: after
            .iter()
            .take(AROUND)
            .copied()
            .chain(end.chars())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistake_is_marked_as_a_whole_word_also_at_the_end() {
        let cases = [
            ("{ nam = \"a\" }", (1, 3), ("{ ", "nam", " = \"a\" }")),
            ("{ a }\n{ ü ! }", (2, 5), ("{ ü ", "!", " }")),
            ("{ a ", (1, 5), ("{ a ", " ", "")),
            ("", (1, 1), ("", " ", "")),
            ("x", (9, 9), ("", " ", "")),
        ];
        for (query, position, (before, mistake, after)) in cases {
            let got = excerpt(query, position);
            let got = (
                got.before.as_str(),
                got.mistake.as_str(),
                got.after.as_str(),
            );
            assert_eq!(got, (before, mistake, after), "{query:?}");
        }
        let long = excerpt(
            &format!("{}!{}", "a".repeat(500), "b".repeat(500)),
            (1, 501),
        );
        assert_eq!(long.before.chars().count(), AROUND + 1);
        assert_eq!(long.after.chars().count(), AROUND + 1);
    }
}
