//! How selected spans differ from the others: the values of attributes that are more frequent
//! among them.

use maud::{Markup, html};

use super::Request;
use crate::chart::bar;
use crate::format::{counted, percent};
use crate::frame::Frame;

/// The number of values that the table lists.
const MAX_ROWS: usize = 40;

/// The result of `compare()`.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The number of selected spans.
    pub selected: u64,
    /// The number of the other spans.
    pub others: u64,
    /// Values of attributes, the one that explains most first.
    pub differences: Vec<Difference>,
}

/// How frequent a value of an attribute is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Difference {
    /// The attribute, as in a query.
    pub attribute: String,
    /// The value.
    pub value: String,
    /// The share of the selected spans that have it, from 0 to 1.
    pub selected: f64,
    /// The share of the other spans that have it.
    pub others: f64,
    /// A query that finds the selected spans with the value.
    pub query: Option<String>,
}

/// Renders the result of a query.
pub(super) fn render(frame: &Frame, request: &Request, comparison: &Comparison) -> Markup {
    html! {
        p.summary {
            (counted(comparison.selected, "selected span")) " compared with "
            (counted(comparison.others, "other span")) ". Shares are of all these spans, and the value \
            that explains most comes first. Implied and rare values are left out."
        }
        (table(frame, request, comparison))
    }
}

fn table(frame: &Frame, request: &Request, comparison: &Comparison) -> Markup {
    let rows = &comparison.differences;
    html! {
        @if comparison.selected == 0 {
            p.nothing { "No span is selected in this time. Choose a longer time, or another selection." }
        } @else if comparison.others == 0 {
            p.nothing { "There are no other spans to compare them with." }
        } @else if rows.is_empty() {
            p.nothing { "No version, instance or other attribute is clearly more frequent among these spans." }
        } @else {
            div.scroll { table.stacked.comparison {
                thead { tr {
                    th scope="col" { "Attribute" } th scope="col" { "Value" }
                    th scope="col" { "Selected" } th scope="col" { "Others" }
                } }
                tbody { @for row in rows.iter().take(MAX_ROWS) { tr {
                    th scope="row" { bdi { (row.attribute) } }
                    td data-head="Value" {
                        @match &row.query {
                            Some(query) => a href=(request.link_to(frame, query)) { bdi { (row.value) } },
                            None => bdi { (row.value) },
                        }
                    }
                    td data-head="Selected" { (bar(row.selected, "c1")) " " (percent(row.selected)) }
                    td data-head="Others" { (bar(row.others, "c0")) " " (percent(row.others)) }
                } } }
            } }
            @if rows.len() > MAX_ROWS { p.dim { "and " (rows.len() - MAX_ROWS) " more" } }
        }
    }
}
