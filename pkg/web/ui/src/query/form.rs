//! The editor: a form whose URL can be shared.

use maud::{Markup, html};

use super::{Outcome, Request};
use crate::elements::time_of_day_text;
use crate::frame::{Frame, Page};

/// Time ranges to choose from, with their names.
const RANGES: [(&str, &str); 5] = [
    ("5m", "Last 5 minutes"),
    ("15m", "Last 15 minutes"),
    ("30m", "Last 30 minutes"),
    ("1h", "Last hour"),
    ("3h", "Last 3 hours"),
];

/// The lines that the editor shows at least and at most.
const LINES: (usize, usize) = (2, 10);

/// Renders the form. The script puts the cursor at a mistake.
pub(super) fn render(frame: &Frame, request: &Request, outcome: &Outcome) -> Markup {
    let position = match outcome {
        Outcome::Problem(problem) => problem.position,
        _ => None,
    };
    let lines = request.query.lines().count().clamp(LINES.0, LINES.1);
    let is_listed = RANGES.iter().any(|(since, _)| *since == request.since);
    html! {
        form.query-form #query-form action=(Page::Query.path()) role="search" {
            (frame.tenant_input())
            label.hidden for="q" { "TraceQL query" }
            // HTML drops the first line break of a text area.
            textarea #q name="q" rows=(lines) spellcheck="false" autocapitalize="none" autocomplete="off"
                aria-invalid=[position.map(|_| "true")]
                aria-describedby=[matches!(outcome, Outcome::Problem(_)).then_some("problem")]
                data-line=[position.map(|(line, _)| line)]
                data-column=[position.map(|(_, column)| column)] { "\n" (request.query) }
            div.query-options {
                label {
                    "Time "
                    select name="since" {
                        @if let Some((start, end)) = request.period {
                            option value="" selected { (period(start, end)) }
                        } @else if !is_listed {
                            option value=(request.since) selected { "Last " (request.since) }
                        }
                        @for (since, name) in RANGES {
                            option value=(since) selected[request.period.is_none() && since == request.since] {
                                (name)
                            }
                        }
                    }
                }
                @if let Some((start, end)) = request.period {
                    input type="hidden" name="start" value=(start);
                    input type="hidden" name="end" value=(end);
                }
                label {
                    "Step "
                    input.step name="step" value=(request.step) placeholder="auto" autocomplete="off"
                        autocapitalize="none" spellcheck="false" size="5";
                }
                @if request.shows_traces { input type="hidden" name="show" value="traces"; }
                button.primary type="submit" { "Run" }
                span.dim.needs-script.keys { "Enter runs it, Shift+Enter starts a line" }
            }
        }
    }
}

/// Returns a fixed time range as text, because options cannot contain elements.
fn period(start: u64, end: u64) -> String {
    let clock = |second: u64| {
        time_of_day_text(i64::try_from(second.saturating_mul(1_000)).unwrap_or(i64::MAX))
    };
    format!("{} – {} UTC", clock(start), clock(end))
}
