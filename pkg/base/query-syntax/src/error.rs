//! Errors in the text of a query, with their position.

/// The number of characters around a mistake that an excerpt shows at most.
const EXCERPT_CHARS: usize = 100;

/// The number of characters of the query that a message quotes at most.
const QUOTED_CHARS: usize = 40;

/// A query that is not valid TraceQL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct ParseError {
    /// The line of the mistake, from 1.
    pub line: usize,
    /// The column of the mistake, in characters from 1.
    pub column: usize,
    /// Says what was found and what was expected.
    pub message: String,
    excerpt: String,
}

/// A syntax error at an offset in bytes. It becomes a [`ParseError`] together with the text of the query.
#[derive(Debug)]
pub(crate) struct Mistake {
    offset: usize,
    message: String,
}

impl ParseError {
    /// Describes a mistake in the text of a query.
    pub(crate) fn new(text: &str, Mistake { offset, message }: Mistake) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let mut lines = text.get(line_start..).unwrap_or_default().lines();
        let line_text = lines.next().unwrap_or_default();
        let column = before.get(line_start..).unwrap_or_default().chars().count() + 1;
        Self {
            line: before.matches('\n').count() + 1,
            column,
            message,
            excerpt: excerpt(line_text, column),
        }
    }

    /// Returns the line of the mistake with a caret below it, for a terminal.
    pub fn excerpt(&self) -> &str {
        &self.excerpt
    }
}

impl Mistake {
    pub(crate) fn new(offset: usize, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { offset, message }
    }
}

/// Returns the part of a line around a column, with a caret below the column.
fn excerpt(line: &str, column: usize) -> String {
    let skipped = column.saturating_sub(EXCERPT_CHARS / 2 + 1);
    let part: String = line
        .chars()
        .skip(skipped)
        .take(EXCERPT_CHARS)
        .map(|char| if char.is_control() { ' ' } else { char })
        .collect();
    format!("{part}\n{:>width$}", '^', width = column - skipped)
}

/// Returns a part of a query between backquotes, shortened if it is long.
pub(crate) fn quote(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS) {
        Some((end, _)) => format!("`{}…`", text.get(..end).unwrap_or_default()),
        None => format!("`{text}`"),
    }
}
