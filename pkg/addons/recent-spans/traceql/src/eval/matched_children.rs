//! The events and links that have matched the filters of a query. `by()`, `select()` and functions read those.

use std::ops::Range;

use crate::columns::SpanColumns;
use crate::eval::bitmap::Bitmap;

/// The matching events and links of a batch.
#[derive(Clone, Debug, Default)]
pub(crate) struct MatchedChildren {
    pub(crate) events: MatchedRows,
    pub(crate) links: MatchedRows,
}

/// A set of events or of links. It starts with all of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct MatchedRows {
    /// Rows after its end are in the set, so that most queries need no memory for it.
    is_matched: Vec<bool>,
}

impl MatchedChildren {
    /// Applies the matches of an operand to the spans that it has selected.
    pub(crate) fn narrow_to(&mut self, operand: &Self, selected: &Bitmap, spans: &SpanColumns) {
        for (own, other, children) in [
            (&mut self.events, &operand.events, &spans.events),
            (&mut self.links, &operand.links, &spans.links),
        ] {
            if !other.is_matched.is_empty() {
                for row in selected.rows() {
                    own.narrow(children.rows(row), |child| other.contains(child));
                }
            }
        }
    }
}

impl MatchedRows {
    pub(crate) fn contains(&self, row: usize) -> bool {
        self.is_matched.get(row).copied().unwrap_or(true)
    }

    /// Keeps those rows of a selected span that match a filter. If earlier filters have matched only other rows,
    /// the rows of both count.
    pub(crate) fn narrow(&mut self, rows: Range<usize>, matches: impl Fn(usize) -> bool) {
        // A span always keeps at least one of its rows, so a single row cannot change.
        if rows.len() < 2 {
            return;
        }
        let has_common = rows.clone().any(|row| self.contains(row) && matches(row));
        if self.is_matched.len() < rows.end {
            self.is_matched.resize(rows.end, true);
        }
        for (is_matched, row) in self.is_matched.iter_mut().skip(rows.start).zip(rows) {
            *is_matched = if has_common {
                *is_matched && matches(row)
            } else {
                *is_matched || matches(row)
            };
        }
    }
}
