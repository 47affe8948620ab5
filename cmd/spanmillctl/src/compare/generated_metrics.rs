//! Compares the span metrics and service graphs of two servers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Comparison;
use super::alignment::Alignment;
use super::discovery::{self, Group, Metric};
use super::increase::{Increase, Increases, Measured, Verdict, total};
use super::prometheus_api::Series;
use super::report::{Report, Row, series_name};
use super::window::{Beginning, Window};
use crate::text_table;

mod histograms;

/// The comparison of one group of metrics.
#[derive(Debug)]
struct GroupComparison<'a> {
    comparison: &'a Comparison,
    window: Window,
    totals: Vec<Row>,
    /// Differences in names, units and buckets.
    sentences: Vec<String>,
    /// Differences in labels, each with the metrics that have it.
    label_differences: Vec<(String, Vec<String>)>,
    /// The title, the number of compared rows, and the rows that differ.
    tables: Vec<(String, usize, Vec<Row>)>,
    /// The number of values whose difference the margins of the window can explain.
    within_margins: usize,
    /// The counts of all metrics on both sides.
    counted: Increase,
}

/// The share of all counts in the margins from which the margins hide too much.
const MAX_SHARE_OF_MARGINS: f64 = 0.1;

/// Compares all metrics that it finds, and reports the differences.
pub(super) async fn compare(comparison: &Comparison, report: &mut Report) -> anyhow::Result<()> {
    let range = (comparison.start, comparison.end);
    let mut has_counts = false;
    for (group, title) in [
        (Group::SpanMetrics, "Span metrics"),
        (Group::ServiceGraphs, "Service graphs"),
    ] {
        let (mut a, mut b) = tokio::try_join!(
            discovery::find(&comparison.a, group, range),
            discovery::find(&comparison.b, group, range)
        )?;
        for metrics in [&mut a, &mut b] {
            metrics.retain(|metric| !comparison.ignored_metrics.contains(&metric.name));
        }
        if a.is_empty() && b.is_empty() {
            report.paragraph(&format!("{title}: none on either side"));
            continue;
        }
        if let Some(series) = series_on_both_sides(comparison, &a).await? {
            report.doubt(format!(
                "{title}: A and B both select {series}, so it is compared with itself. Use selectors \
                 that exclude each other. Prometheus itself has no tenants."
            ));
        }
        let search = ((comparison.start - comparison.lag).floor(), comparison.end);
        let beginnings = tokio::try_join!(
            Beginning::find(&comparison.a, &a, search),
            Beginning::find(&comparison.b, &b, search)
        )?;
        let window = Window::new(range, comparison.lag, beginnings.into());
        if window.length() <= 0.0 {
            report.doubt(format!(
                "{title}: one side has only just begun. Keep sending spans, and compare again."
            ));
            continue;
        }
        let length = humantime::format_duration(Duration::from_secs(window.length() as u64));
        report.paragraph(&format!("{title}: {length} until {}", time(window.end)));
        for (side, beginning) in [("A", beginnings.0), ("B", beginnings.1)] {
            if let Some(beginning) = beginning.filter(|_| window.start > comparison.start) {
                let since = time(beginning.time);
                report.line(&format!(
                    "The range is shorter, because {side} begins at {since}."
                ));
            }
        }
        let mut group = GroupComparison::new(comparison, window);
        for pair in discovery::pair(a, b) {
            group.compare_pair(pair).await?;
        }
        has_counts |= group.counted.whole > 0.0;
        group.write(title, report);
    }
    if !has_counts {
        report.doubt(format!(
            "Neither side counted spans from {} to {}. Check --range, the tenants and the \
             selectors, and that both systems get spans.",
            time(comparison.start),
            time(comparison.end)
        ));
    }
    Ok(())
}

/// Returns a series that both sides get from one server. Two systems may write the same labels for
/// two tenants, but not in the same millisecond.
async fn series_on_both_sides(
    comparison: &Comparison,
    metrics: &[Metric],
) -> anyhow::Result<Option<String>> {
    let Comparison { a, b, end, .. } = comparison;
    let name = metrics.iter().flat_map(Metric::series_names).next();
    let Some(name) = name.filter(|_| a.has_same_url_as(b)) else {
        return Ok(None);
    };
    let [query_a, query_b] = [a, b].map(|side| format!("{}[10m]", side.selector.metric(&name)));
    let (a, b) = tokio::try_join!(a.query(&query_a, *end), b.query(&query_b, *end))?;
    let [a, b] = [a, b].map(|all| {
        let first_sample = |series: Series| {
            let times = series.values.iter().map(|(time, _)| time);
            let time = times
                .chain(series.histograms.iter().map(|(time, _)| time))
                .next();
            (time.map(|time| time.to_bits()), series.metric)
        };
        all.into_iter().map(first_sample).collect::<BTreeSet<_>>()
    });
    Ok(a.intersection(&b)
        .next()
        .map(|(_, labels)| series_name(labels)))
}

impl<'a> GroupComparison<'a> {
    fn new(comparison: &'a Comparison, window: Window) -> Self {
        Self {
            comparison,
            window,
            totals: Vec::new(),
            sentences: Vec::new(),
            label_differences: Vec::new(),
            tables: Vec::new(),
            within_margins: 0,
            counted: Increase::default(),
        }
    }

    async fn compare_pair(&mut self, pair: (Option<Metric>, Option<Metric>)) -> anyhow::Result<()> {
        let Comparison { a, b, .. } = self.comparison;
        let (server, metric) = match pair {
            (Some(a), Some(b)) => return self.compare_metrics([a, b]).await,
            (Some(metric), None) => (a, metric),
            (None, Some(metric)) => (b, metric),
            (None, None) => return Ok(()),
        };
        let measured = Measured::read(server, &metric, &self.window).await?;
        let counted = total(measured.counts.values());
        self.count(&metric, counted);
        // An idle metric is no difference: some systems keep idle series forever.
        if counted.whole > 0.0 {
            self.sentences
                .push(format!("{} is only in {}", metric.name, server.name));
        }
        Ok(())
    }

    async fn compare_metrics(&mut self, mut metrics: [Metric; 2]) -> anyhow::Result<()> {
        let comparison = self.comparison;
        let [name, name_in_b] = metrics.each_ref().map(|metric| metric.name.clone());
        if name != name_in_b {
            self.sentences
                .push(format!("{name} of A is named {name_in_b} in B"));
        }
        self.choose_histogram_kind(&mut metrics);
        let [metric, metric_of_b] = &metrics;
        let (a, b) = tokio::try_join!(
            Measured::read(&comparison.a, metric, &self.window),
            Measured::read(&comparison.b, metric_of_b, &self.window)
        )?;
        let alignment = match a.counts.is_empty() || b.counts.is_empty() {
            true => Alignment::default(),
            false => Alignment::new(&a.counts, &b.counts, &comparison.ignored_labels),
        };
        for difference in &alignment.differences {
            let mut known = self.label_differences.iter_mut();
            match known.find(|(text, _)| text == difference) {
                Some((_, names)) => names.push(name.clone()),
                None => self
                    .label_differences
                    .push((difference.clone(), vec![name.clone()])),
            }
        }
        if metric.role == "calls" {
            self.add_total(&name, [&a.counts, &b.counts]);
            self.add_total(
                "errors among them",
                [&errors(&a.counts), &errors(&b.counts)],
            );
        }
        let [a, b] = [a, b].map(|side| Measured {
            counts: alignment.apply(&side.counts),
            sums: alignment.apply(&side.sums),
        });
        self.count(metric, total(a.counts.values().chain(b.counts.values())));
        let title = if metric.is_histogram() {
            format!("{name}, count")
        } else {
            name
        };
        if metric.role != "calls" {
            self.add_total(&title, [&a.counts, &b.counts]);
        }
        self.compare_series(title, &a.counts, &b.counts);
        if metric.is_histogram() {
            self.compare_histograms(&metrics, &alignment, a, b).await?;
        }
        Ok(())
    }

    fn count(&mut self, metric: &Metric, increase: Increase) {
        if metric.role != "size" {
            self.counted += increase;
        }
    }

    fn add_total(&mut self, name: &str, sides: [&Increases; 2]) {
        let [a, b] = sides.map(|side| Some(total(side.values()).whole));
        let name = name.to_owned();
        self.totals.push(Row {
            name,
            a,
            b,
            ..Row::default()
        });
    }

    /// Compares the series that are active on at least one side.
    fn compare_series(&mut self, title: String, a: &Increases, b: &Increases) {
        let active = a
            .iter()
            .chain(b)
            .filter(|(_, increase)| increase.whole > 0.0);
        let keys: BTreeSet<_> = active.map(|(labels, _)| labels).collect();
        let mut rows = Vec::new();
        for key in &keys {
            let (a, b) = (a.get(*key).copied(), b.get(*key).copied());
            let tolerance = self.comparison.tolerance;
            match a
                .unwrap_or_default()
                .compare(&b.unwrap_or_default(), tolerance)
            {
                Verdict::Equal => {}
                Verdict::WithinMargins => self.within_margins += 1,
                Verdict::Different => rows.push(Row {
                    name: series_name(key),
                    a: a.map(|increase| increase.whole),
                    b: b.map(|increase| increase.whole),
                    ..Row::default()
                }),
            }
        }
        self.tables.push((title, keys.len(), rows));
    }

    fn write(mut self, title: &str, report: &mut Report) {
        let compared: usize = self.tables.iter().map(|(_, compared, _)| compared).sum();
        report.line(&format!("Values compared: {compared}"));
        if self.within_margins > 0 {
            let count = self.within_margins;
            report.line(&format!(
                "Values that differ only by spans near the start or end of the range: {count}"
            ));
            report.line("These spans are in the totals, which may therefore differ.");
            let share = 1.0 - self.counted.inner / self.counted.whole;
            if share > MAX_SHARE_OF_MARGINS {
                report.doubt(format!(
                    "{title}: {:.0}% of the spans are near the start or end of the range, where \
                     one side may report them later than the other. Compare a longer time, or \
                     lower --lag if both systems send their metrics more often.",
                    share * 100.0
                ));
            }
        }
        report.totals(&self.totals);
        for (difference, names) in self.label_differences {
            self.sentences
                .push(format!("{difference} ({})", names.join(", ")));
        }
        report.list("Names, labels and buckets:", &self.sentences);
        for (title, compared, rows) in self.tables {
            report.table(&title, compared, rows);
        }
    }
}

/// Returns the series that count failed spans.
fn errors(calls: &Increases) -> Increases {
    let mut errors = calls.clone();
    errors.retain(|labels, _| {
        let status = labels.get("status_code");
        status.is_some_and(|status| status.to_ascii_uppercase().ends_with("ERROR"))
    });
    errors
}

fn time(seconds: f64) -> String {
    text_table::time(Some((seconds * 1000.0) as i64))
}
