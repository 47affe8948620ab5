//! Several series in one chart. The table below is its legend.
//!
//! The drawing of the lines stretches to the element that it is in. Points that link to traces are a
//! second drawing above it, because stretching would distort them.

use std::fmt::Write as _;

use maud::{Markup, html};

use super::Request;
use crate::chart::round_up;
use crate::elements::time_of_day;
use crate::format::{count, counted, duration, exact, rate};
use crate::frame::Frame;
use crate::palette;

/// The number of series in the chart. The table has more.
const MAX_LINES: usize = 16;
/// The number of series in the table.
const MAX_ROWS: usize = 200;
/// The number of points of a line. More would not be visible.
const MAX_POINTS: usize = 1_000;
/// The number of exemplars in the chart.
const MAX_EXEMPLARS: usize = 100;
/// The size of the drawing of the lines.
const SIZE: (f64, f64) = (1_000.0, 200.0);

/// The unit of values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unit {
    /// None.
    #[default]
    Number,
    /// Events per second.
    PerSecond,
    /// Seconds.
    Seconds,
}

/// Values over time.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    /// The series, in any order.
    pub series: Vec<Series>,
    /// The first and the last time, in milliseconds since 1970.
    pub period_ms: (i64, i64),
    /// The time between two values, in milliseconds.
    pub step_ms: i64,
    /// The unit.
    pub unit: Unit,
}

/// A series.
#[derive(Clone, Debug, Default)]
pub struct Series {
    /// The labels, in the order of the query.
    pub labels: Vec<(String, String)>,
    /// Times in milliseconds since 1970 and values, in ascending order of time.
    pub samples: Vec<(i64, f64)>,
    /// Spans that the values come from.
    pub exemplars: Vec<Exemplar>,
    /// A query that finds the spans of this series.
    pub query: Option<String>,
}

/// A span that a value comes from.
#[derive(Clone, Debug, Default)]
pub struct Exemplar {
    /// The trace id.
    pub trace_id: String,
    /// The time, in milliseconds since 1970.
    pub time_ms: i64,
    /// The height of the point.
    pub value: f64,
}

/// A series with what the table shows of it.
#[derive(Debug)]
struct Row<'a> {
    series: &'a Series,
    last: Option<f64>,
    average: f64,
    lowest: f64,
    highest: f64,
}

/// The axes of a chart.
#[derive(Clone, Copy, Debug)]
struct Axes {
    period_ms: (i64, i64),
    bottom: f64,
    top: f64,
}

impl Unit {
    fn format(self, value: f64) -> String {
        let sign = if value < 0.0 { "−" } else { "" };
        match self {
            _ if !value.is_finite() => "–".to_owned(),
            Self::Number => format!("{sign}{}", count(value.abs())),
            Self::PerSecond => format!("{sign}{}", rate(value.abs())),
            Self::Seconds => format!("{sign}{}", duration(value.abs())),
        }
    }
}

impl<'a> Row<'a> {
    fn of(series: &'a Series) -> Self {
        let values = series.samples.iter().map(|(_, value)| *value);
        let values = values.filter(|value| value.is_finite());
        let count = values.clone().count().max(1);
        Self {
            series,
            last: values.clone().next_back(),
            average: values.clone().sum::<f64>() / count as f64,
            lowest: values.clone().fold(0.0, f64::min),
            highest: values.fold(0.0, f64::max),
        }
    }

    /// Returns the name of the series in the chart.
    fn name(&self) -> String {
        match self.series.labels.as_slice() {
            [] => "all".to_owned(),
            labels => {
                let values: Vec<_> = labels.iter().map(|(_, value)| value.as_str()).collect();
                values.join(" · ")
            }
        }
    }
}

impl Axes {
    /// Returns the axes, with round numbers beyond all values.
    fn of(graph: &Graph, rows: &[Row<'_>]) -> Self {
        let lowest = rows.iter().map(|row| row.lowest).fold(0.0, f64::min);
        let highest = rows.iter().map(|row| row.highest).fold(0.0, f64::max);
        Self {
            period_ms: graph.period_ms,
            bottom: if lowest < 0.0 {
                -round_up(-lowest)
            } else {
                0.0
            },
            top: if highest > 0.0 || lowest >= 0.0 {
                round_up(highest)
            } else {
                0.0
            },
        }
    }

    /// Returns the place of a time, from 0 to 1.
    fn x(&self, time_ms: i64) -> f64 {
        let (from, until) = self.period_ms;
        let length = (until - from).max(1) as f64;
        ((time_ms - from) as f64 / length).clamp(0.0, 1.0)
    }

    /// Returns the place of a value, from 0 at the top to 1 at the bottom.
    fn y(&self, value: f64) -> f64 {
        (1.0 - (value - self.bottom) / (self.top - self.bottom)).clamp(0.0, 1.0)
    }

    /// Returns the path of a line. A value between two gaps is a dot.
    fn line(&self, samples: &[(i64, f64)], step_ms: i64) -> String {
        let mut path = String::new();
        let mut before: Option<i64> = None;
        let size = samples.len().div_ceil(MAX_POINTS).max(1);
        for part in samples.chunks(size) {
            // A short peak stays visible.
            let known = part.iter().filter(|(_, value)| value.is_finite());
            let Some((time, value)) = known.max_by(|one, other| one.1.total_cmp(&other.1)) else {
                continue;
            };
            let is_next = before.is_some_and(|before| {
                time - before <= step_ms.saturating_mul(2 * size as i64 - 1).max(1)
            });
            let (x, y) = (self.x(*time) * SIZE.0, self.y(*value) * SIZE.1);
            // Writing to a string does not fail.
            let _ = match is_next {
                true => write!(path, "L{x:.1} {y:.1}"),
                false => write!(path, "M{x:.1} {y:.1}h0"),
            };
            before = Some(*time);
        }
        path
    }
}

/// Renders the chart and the table of its series.
pub(super) fn render(frame: &Frame, request: &Request, graph: &Graph) -> Markup {
    let mut rows: Vec<_> = graph.series.iter().map(Row::of).collect();
    rows.sort_by(|one, other| other.average.total_cmp(&one.average));
    let has_chart = rows.iter().any(|row| row.series.samples.len() > 1);
    html! {
        @if rows.is_empty() {
            p.nothing { "No span matches in this time. Choose a longer time, or a wider filter." }
        } @else {
            @if has_chart { (chart(frame, request, graph, &rows)) }
            (table(frame, request, graph, &rows))
        }
    }
}

fn chart(frame: &Frame, request: &Request, graph: &Graph, rows: &[Row<'_>]) -> Markup {
    let axes = Axes::of(graph, rows);
    let (from, until) = graph.period_ms;
    let zoom = Request {
        period: None,
        since: String::new(),
        ..request.clone()
    };
    let values = |row: &Row<'_>| {
        let values = row.series.samples.iter();
        let texts: Vec<_> = values
            .map(|(time, value)| format!("{time}={}", graph.unit.format(*value)))
            .collect();
        texts.join("|")
    };
    html! {
        div.graph #graph data-from=(from) data-until=(until) data-step=(graph.step_ms)
            data-zoom=(zoom.link(frame)) {
            div.y aria-hidden="true" {
                @for quarter in (0..5).rev() {
                    span { (graph.unit.format(axes.bottom + (axes.top - axes.bottom) / 4.0 * f64::from(quarter))) }
                }
            }
            div.canvas {
                svg.lines viewBox={ "0 0 " (SIZE.0) " " (SIZE.1) } preserveAspectRatio="none" role="img"
                    aria-label={ "Chart of " (counted(rows.len().min(MAX_LINES) as u64, "line")) ". The table has their values." } {
                    path.grid d="M0 0H1000M0 50H1000M0 100H1000M0 150H1000M0 200H1000" {}
                    @for (place, row) in rows.iter().take(MAX_LINES).enumerate().rev() {
                        path.line.(palette::class(place)).dashed[place >= MAX_LINES / 2] data-series=(place)
                            d=(axes.line(&row.series.samples, graph.step_ms)) {}
                    }
                }
                svg.exemplars { (exemplars(frame, graph, rows, &axes)) }
            }
            div.x {
                @for quarter in 0..5 { span { (time_of_day(from + (until - from) / 4 * quarter)) } }
            }
            // The script shows them below the pointer.
            @for (place, row) in rows.iter().take(MAX_LINES).enumerate() {
                data hidden value=(values(row)) data-series=(place) { (row.name()) }
            }
        }
        p.dim.graph-hint {
            span.needs-script { "Drag over the chart to zoom in. " }
            @if rows.iter().any(|row| !row.series.exemplars.is_empty()) { "Points are traces: select one to open it." }
            @if rows.len() > MAX_LINES { " The chart has the " (MAX_LINES) " largest of " (exact(rows.len() as u64)) " series." }
        }
    }
}

fn exemplars(frame: &Frame, graph: &Graph, rows: &[Row<'_>], axes: &Axes) -> Markup {
    let points = rows.iter().take(MAX_LINES).enumerate();
    let points = points.flat_map(|(place, row)| {
        let own = row.series.exemplars.iter();
        own.map(move |exemplar| (place, exemplar))
    });
    html! {
        @for (place, exemplar) in points.take(MAX_EXEMPLARS) {
            @let (x, y) = (axes.x(exemplar.time_ms) * 100.0, axes.y(exemplar.value) * 100.0);
            @let text = format!("Trace with {}", graph.unit.format(exemplar.value));
            a href=(frame.link("/trace").with("id", &exemplar.trace_id)) aria-label=(text) {
                title { (text) }
                circle.near cx=(format!("{x:.1}%")) cy=(format!("{y:.1}%")) r="9" {}
                circle.(palette::class(place)) cx=(format!("{x:.1}%")) cy=(format!("{y:.1}%")) r="3.5" {}
            }
        }
    }
}

/// Renders the series, largest first, with their colors.
fn table(frame: &Frame, request: &Request, graph: &Graph, rows: &[Row<'_>]) -> Markup {
    let mut keys: Vec<&str> = Vec::new();
    for (key, _) in rows.iter().flat_map(|row| &row.series.labels) {
        if !keys.contains(&key.as_str()) {
            keys.push(key);
        }
    }
    let is_instant = rows.iter().all(|row| row.series.samples.len() <= 1);
    let left_out = rows.len().saturating_sub(MAX_ROWS);
    let value =
        |value: Option<f64>| value.map_or_else(|| "–".to_owned(), |value| graph.unit.format(value));
    html! {
        div.scroll { table.stacked.legend {
            thead { tr {
                @if keys.is_empty() { th scope="col" { "Series" } }
                @for key in &keys { th scope="col" { bdi { (key) } } }
                @if is_instant { th.number scope="col" { "Value" } }
                @else {
                    th.number scope="col" { "Last" } th.number scope="col" { "Average" }
                    th.number scope="col" { "Highest" }
                }
                th scope="col" { span.hidden { "Spans" } }
            } }
            tbody { @for (place, row) in rows.iter().take(MAX_ROWS).enumerate() {
                tr data-series=[(place < MAX_LINES).then_some(place)] {
                    @if keys.is_empty() { th scope="row" { (swatch(place, is_instant)) "all spans" } }
                    @for (column, key) in keys.iter().enumerate() {
                        @let found = row.series.labels.iter().find(|(own, _)| own == key);
                        @let text = found.map_or("–", |(_, value)| value.as_str());
                        @if column == 0 { th scope="row" { (swatch(place, is_instant)) bdi { (text) } } }
                        @else { td data-head=(key) { bdi { (text) } } }
                    }
                    @if is_instant { td.number data-head="Value" { (value(row.last)) } }
                    @else {
                        td.number data-head="Last" { (value(row.last)) }
                        td.number data-head="Average" { (value(Some(row.average))) }
                        td.number data-head="Highest" { (value(Some(row.highest))) }
                    }
                    td { @if let Some(query) = &row.series.query {
                        a href=(request.link_to(frame, query)) { "Spans" }
                    } }
                }
            } }
        } }
        @if left_out > 0 { p.dim { (exact(left_out as u64)) " more series are not listed." } }
    }
}

fn swatch(place: usize, is_instant: bool) -> Markup {
    match place < MAX_LINES && !is_instant {
        true if place >= MAX_LINES / 2 => html! {
            span.swatch.dashed.(palette::class(place)) aria-hidden="true" {}
        },
        true => palette::swatch(palette::class(place)),
        false => Markup::default(),
    }
}

#[cfg(test)]
mod tests;
