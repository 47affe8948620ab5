//! Small charts as SVG: lines over time and bars.
//!
//! The drawing stretches to the element that it is in, and lines keep their width. Text is HTML
//! beside it, so that it has the same size on every screen.

use std::fmt::Write as _;

use api::services::RequestHistory;
use maud::{Markup, html};

use crate::format::{duration, more_than, period};

/// The maximum number of points of a sparkline; neighbors are averaged.
const SPARKLINE_POINTS: usize = 60;
/// Units of the vertical axis.
const HEIGHT: f64 = 100.0;

/// Values over time, as a chart with axes.
#[derive(Clone, Copy, Debug)]
pub struct Chart<'a> {
    /// Values at regular intervals, oldest first; none where there is no data.
    pub values: &'a [Option<f64>],
    /// Whether the real value at the same index is higher by an unknown amount. Empty if none is.
    pub exceeded: &'a [bool],
    /// Seconds between two values.
    pub step_seconds: f64,
    /// When the last value was collected, in milliseconds since the Unix epoch.
    pub until_ms: Option<i64>,
    /// What it shows, for screen readers.
    pub title: &'a str,
    /// Writes a value with its unit.
    pub format: fn(f64) -> String,
}

/// Renders a line without axes, for a table. Screen readers hear its range.
pub fn sparkline(values: &[Option<f64>], format: fn(f64) -> String) -> Markup {
    marked_sparkline(values, &[], format)
}

/// Does the same for the 95th percentile of durations.
pub fn p95_sparkline(history: &RequestHistory) -> Markup {
    let exceeded = &history.p95_above_highest_bound;
    marked_sparkline(&history.p95_seconds, exceeded, duration)
}

fn marked_sparkline(
    values: &[Option<f64>],
    exceeded: &[bool],
    format: fn(f64) -> String,
) -> Markup {
    let size = values.len().div_ceil(SPARKLINE_POINTS).max(1);
    let values = averaged(values, size);
    let exceeded: Vec<_> = exceeded.chunks(size).map(|it| it.contains(&true)).collect();
    let top = highest(&values);
    html! {
        svg.spark.zero[top <= 0.0] viewBox=(view_box(values.len())) preserveAspectRatio="none" role="img"
            aria-label=(range(&values, &exceeded, format)) {
            path.line d=(line(&values, top)) {}
        }
    }
}

impl Chart<'_> {
    /// Renders the chart, with labels on both axes. The script shows the value below the pointer.
    pub fn render(&self) -> Markup {
        let top = round_up(highest(self.values));
        let (line, area) = (line(self.values, top), area(self.values, top));
        let hour_ago = self.step_seconds * self.values.len().saturating_sub(1) as f64;
        html! {
            div.plot data-until=[self.until_ms] data-step=(self.step_seconds)
                data-labels=(self.labels()) {
                div.y aria-hidden="true" {
                    span { ((self.format)(top)) }
                    span { ((self.format)(top / 2.0)) }
                    span { "0" }
                }
                svg viewBox=(view_box(self.values.len())) preserveAspectRatio="none" role="img"
                    aria-label={ (self.title) ". " (range(self.values, self.exceeded, self.format)) } {
                    path.grid d={ "M0 0H" (last_x(self.values.len())) "M0 50H" (last_x(self.values.len())) } {}
                    path.area d=(area) {}
                    @if self.exceeded.contains(&true) { path.exceeded d=(self.rays(top)) {} }
                    path.line d=(line) {}
                }
                div.x aria-hidden="true" {
                    span { (period(hour_ago)) " ago" }
                    span { (period(hour_ago / 2.0)) " ago" }
                    span { "now" }
                }
            }
        }
    }

    /// Each value as text, for the script.
    fn labels(&self) -> String {
        let label = |point: Option<Point>| point.map(|point| text(point, self.format));
        let labels = points(self.values, self.exceeded).map(label);
        let labels: Vec<_> = labels.map(Option::unwrap_or_default).collect();
        labels.join("|")
    }

    /// Returns the path of lines from each exceeded value to the top of the chart.
    fn rays(&self, top: f64) -> String {
        let mut path = String::new();
        for (x, point) in points(self.values, self.exceeded).enumerate() {
            if let Some((value, true)) = point {
                let _ = write!(path, "M{x} {}V-3", y(value, top));
            }
        }
        path
    }
}

/// A value, and whether the real one is higher.
type Point = (f64, bool);

fn points<'a>(
    values: &'a [Option<f64>],
    exceeded: &'a [bool],
) -> impl Iterator<Item = Option<Point>> + Clone + 'a {
    let values = values.iter().enumerate();
    values.map(|(at, value)| Some(((*value)?, exceeded.get(at) == Some(&true))))
}

fn text((value, is_exceeded): Point, format: fn(f64) -> String) -> String {
    match is_exceeded {
        true => more_than(&format(value)),
        false => format(value),
    }
}

/// Renders a horizontal bar. `share` is from 0 to 1; more is shown as a full bar. The number is in the
/// text beside it, so screen readers skip the bar.
pub fn bar(share: f64, class: &str) -> Markup {
    let width = (share.clamp(0.0, 1.0) * 100.0).round();
    html! {
        svg.bar.(class) viewBox="0 0 100 10" preserveAspectRatio="none" aria-hidden="true" {
            rect.track width="100" height="10" {}
            rect.part width=(width) height="10" {}
        }
    }
}

/// Returns the mean of each `size` neighbors.
fn averaged(values: &[Option<f64>], size: usize) -> Vec<Option<f64>> {
    let average = |chunk: &[Option<f64>]| {
        let known = chunk.iter().flatten();
        let count = known.clone().count();
        (count > 0).then(|| known.sum::<f64>() / count as f64)
    };
    values.chunks(size).map(average).collect()
}

fn highest(values: &[Option<f64>]) -> f64 {
    values.iter().flatten().copied().fold(0.0, f64::max)
}

fn view_box(points: usize) -> String {
    // The margin keeps lines of 2 pixels from being clipped at the edges.
    format!("0 -3 {} {}", last_x(points), HEIGHT + 6.0)
}

fn last_x(points: usize) -> usize {
    points.saturating_sub(1).max(1)
}

fn y(value: f64, top: f64) -> i64 {
    let share = if top > 0.0 { value / top } else { 0.0 };
    (HEIGHT - share.clamp(0.0, 1.0) * HEIGHT).round() as i64
}

/// Runs of values without a gap: where each begins, and its heights.
fn runs(values: &[Option<f64>], top: f64) -> Vec<(usize, Vec<i64>)> {
    let mut runs: Vec<(usize, Vec<i64>)> = Vec::new();
    let mut is_gap = true;
    for (x, value) in values.iter().enumerate() {
        match (value, runs.last_mut()) {
            (Some(value), Some((_, heights))) if !is_gap => heights.push(y(*value, top)),
            (Some(value), _) => runs.push((x, vec![y(*value, top)])),
            (None, _) => {}
        }
        is_gap = value.is_none();
    }
    runs
}

/// A path with a break in each gap. A value between two gaps is a dot.
fn line(values: &[Option<f64>], top: f64) -> String {
    let mut path = String::new();
    for (x, heights) in runs(values, top) {
        let mut before = None;
        for height in &heights {
            // Writing to a string does not fail.
            let _ = match before {
                None => write!(path, "M{x} {height}"),
                Some(before) => write!(path, "l1 {}", height - before),
            };
            before = Some(*height);
        }
        if heights.len() == 1 {
            path.push_str("h0");
        }
    }
    path
}

/// Returns the path of the area below the line.
fn area(values: &[Option<f64>], top: f64) -> String {
    let mut path = String::new();
    for (x, heights) in runs(values, top) {
        let _ = write!(path, "M{x} {HEIGHT}");
        for (at, height) in heights.iter().enumerate() {
            let _ = write!(path, "L{} {height}", x + at);
        }
        let _ = write!(path, "V{HEIGHT}Z");
    }
    path
}

/// The range of values in words.
fn range(values: &[Option<f64>], exceeded: &[bool], format: fn(f64) -> String) -> String {
    let known = points(values, exceeded).flatten();
    let order = |a: &Point, b: &Point| a.0.total_cmp(&b.0).then(a.1.cmp(&b.1));
    let ends = [
        known.clone().min_by(order),
        known.clone().max_by(order),
        known.last(),
    ];
    match ends.map(|point| point.map(|point| text(point, format))) {
        [Some(lowest), Some(highest), Some(last)] => {
            format!("From {lowest} to {highest}, last {last}")
        }
        _ => "No data".to_owned(),
    }
}

/// Rounds up to 1, 2, 4, 6, 8 or 10 times a power of ten, so that the middle of the axis is a round
/// number, too.
pub(crate) fn round_up(value: f64) -> f64 {
    if value <= 0.0 || !value.is_finite() {
        return 1.0;
    }
    let power = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 4.0, 6.0, 8.0];
    let step = steps.into_iter().find(|step| step * power >= value);
    step.unwrap_or(10.0) * power
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format;

    #[test]
    fn gaps_break_the_line_and_lone_values_are_dots() {
        let values = [Some(0.0), Some(10.0), None, Some(5.0), None];
        assert_eq!(line(&values, 10.0), "M0 100l1 -100M3 50h0");
        assert_eq!(area(&values, 10.0), "M0 100L0 100L1 0V100ZM3 100L3 50V100Z");
        assert_eq!(line(&[None], 1.0), "");
    }

    #[test]
    fn sparkline_of_an_hour_is_short_and_says_its_range() {
        let values: Vec<_> = (0..240).map(|value| Some(f64::from(value))).collect();
        let svg = sparkline(&values, format::rate).into_string();
        assert_eq!(svg.matches("l1 ").count(), SPARKLINE_POINTS - 1);
        assert!(svg.contains("From 1.5/s to 238/s, last 238/s"), "{svg}");
        let empty = sparkline(&[], format::rate).into_string();
        assert!(
            empty.contains("No data") && !empty.contains("NaN"),
            "{empty}"
        );
    }

    #[test]
    fn values_above_the_highest_bound_are_marked() {
        let history = RequestHistory {
            p95_seconds: vec![Some(1.0), None, Some(16.0), Some(16.0)],
            p95_above_highest_bound: vec![false, false, true, false],
            ..RequestHistory::default()
        };
        let chart = Chart {
            values: &history.p95_seconds,
            exceeded: &history.p95_above_highest_bound,
            step_seconds: 60.0,
            until_ms: None,
            title: "p95",
            format: duration,
        };
        assert_eq!(chart.labels(), "1 s||> 16 s|16 s");
        assert_eq!(chart.rays(20.0), "M2 20V-3");
        for svg in [chart.render(), p95_sparkline(&history)].map(Markup::into_string) {
            assert!(svg.contains("From 1 s to &gt; 16 s, last 16 s"), "{svg}");
        }
    }

    #[test]
    fn axis_ends_at_a_round_number_above_all_values() {
        let tops = [0.0, 0.011, 0.9, 1.0, 2.1, 61.0, 999.0].map(round_up);
        let texts = tops.map(|top| format!("{top:.3}"));
        let want = [
            "1.000", "0.020", "1.000", "1.000", "4.000", "80.000", "1000.000",
        ];
        assert_eq!(texts, want);
    }
}
