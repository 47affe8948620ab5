//! The text and the outcome of a comparison.

use super::prometheus_api::Labels;
use super::selector::quoted;
use crate::text_table::{Table, printable, significant};

/// A report that is being written.
#[derive(Debug, Default)]
pub(super) struct Report {
    text: String,
    /// The maximum number of rows in a table of differences.
    limit: usize,
    differences: usize,
    /// Reasons why a report without differences does not show that the sides are equal.
    doubts: Vec<String>,
    /// The previous table of differences. The count of a histogram often repeats that of calls.
    last_table: String,
}

/// The outcome of a comparison, and its exit code. The codes are those of `diff`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Equal = 0,
    Different = 1,
    Undecided = 2,
}

/// The values of both sides. `None` stands for a missing series.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) a: Option<f64>,
    pub(super) b: Option<f64>,
    /// Whether the value of each side is only a lower bound.
    pub(super) are_exceeded: [bool; 2],
}

impl Report {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    pub(super) fn line(&mut self, text: &str) {
        self.text.push_str(&printable(text));
        self.text.push('\n');
    }

    /// Adds an empty line and a line.
    pub(super) fn paragraph(&mut self, text: &str) {
        self.text.push('\n');
        self.line(text);
    }

    pub(super) fn doubt(&mut self, reason: String) {
        self.doubts.push(reason);
    }

    /// Adds a table of totals, which are no differences.
    pub(super) fn totals(&mut self, rows: &[Row]) {
        if !rows.is_empty() {
            self.text.push('\n');
            self.text.push_str(&rows_text(rows, "TOTAL"));
        }
    }

    /// Adds a list of differences that are sentences.
    pub(super) fn list(&mut self, title: &str, differences: &[String]) {
        if !differences.is_empty() {
            self.paragraph(title);
        }
        for difference in differences {
            self.line(&format!("- {difference}"));
        }
        self.differences += differences.len();
    }

    /// Adds a table of the rows that differ, largest difference first.
    pub(super) fn table(&mut self, title: &str, compared: usize, mut rows: Vec<Row>) {
        if rows.is_empty() {
            return;
        }
        self.differences += rows.len();
        let mut title = format!("{title}: {} of {compared} differ", rows.len());
        let only_a = rows.iter().filter(|row| row.b.is_none()).count();
        let only_b = rows.iter().filter(|row| row.a.is_none()).count();
        for (side, count) in [("A", only_a), ("B", only_b)] {
            if count > 0 {
                title.push_str(&format!(", {count} only in {side}"));
            }
        }
        rows.sort_by(|x, y| y.distance().total_cmp(&x.distance()));
        let hidden = rows.len().saturating_sub(self.limit);
        rows.truncate(self.limit);
        let mut text = rows_text(&rows, "SERIES");
        if hidden > 0 {
            text.push_str(&format!("and {hidden} more; raise --limit to see them\n"));
        }
        if text == self.last_table {
            return self.paragraph(&format!("{title}, as in the table above"));
        }
        self.paragraph(&title);
        self.text.push_str(&text);
        self.last_table = text;
    }

    /// Adds the doubts and the result, and returns the whole text.
    pub(super) fn finish(mut self) -> (Outcome, String) {
        let doubts = std::mem::take(&mut self.doubts);
        for doubt in &doubts {
            self.paragraph(doubt);
        }
        let (outcome, result) = match self.differences {
            0 if doubts.is_empty() => (Outcome::Equal, "A and B agree".to_owned()),
            0 => (
                Outcome::Undecided,
                "cannot tell whether A and B agree".to_owned(),
            ),
            1 => (Outcome::Different, "1 difference".to_owned()),
            count => (Outcome::Different, format!("{count} differences")),
        };
        self.paragraph(&format!("Result: {result}"));
        (outcome, self.text)
    }
}

impl Row {
    /// Returns the absolute difference. NaN, which has none, sorts as the largest.
    fn distance(&self) -> f64 {
        (self.b.unwrap_or(0.0) - self.a.unwrap_or(0.0)).abs()
    }

    fn change(&self) -> String {
        match (self.a, self.b) {
            (Some(_), None) => "only in A".to_owned(),
            (None, Some(_)) => "only in B".to_owned(),
            _ if self.are_exceeded.contains(&true) => String::new(),
            (Some(a), Some(b)) if a == b => "0%".to_owned(),
            (Some(a), Some(b)) if ((b - a) / a).is_finite() => {
                format!("{:+.1}%", (b - a) / a.abs() * 100.0)
            }
            _ => String::new(),
        }
    }
}

/// Formats a label set as in PromQL, so that it can be pasted into a query.
pub(super) fn series_name(labels: &Labels) -> String {
    let pairs = labels
        .iter()
        .map(|(name, value)| format!("{name}={}", quoted(value)));
    format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
}

/// Formats a number with six significant digits, or all digits before the point.
pub(super) fn number(value: f64) -> String {
    if !value.is_normal() {
        return (value + 0.0).to_string();
    }
    significant(value, 6)
}

fn rows_text(rows: &[Row], head: &str) -> String {
    let cell = |value: Option<f64>, is_exceeded: bool| match value {
        None => "-".to_owned(),
        Some(bound) if is_exceeded => format!(">{}", number(bound)),
        Some(value) => number(value),
    };
    Table::of(rows)
        .right("A", |row| cell(row.a, row.are_exceeded[0]))
        .right("B", |row| cell(row.b, row.are_exceeded[1]))
        .right("CHANGE", Row::change)
        .left(head, |row| &row.name)
        .text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantile_above_the_highest_bound_has_no_change() {
        let row = Row {
            name: "p99".to_owned(),
            a: Some(12.8),
            b: Some(60.0),
            are_exceeded: [true, false],
        };
        let want = "    A   B  CHANGE  SERIES\n>12.8  60          p99\n";
        assert_eq!(rows_text(&[row], "SERIES"), want);
    }

    #[test]
    fn largest_differences_come_first() {
        let row = |name: &str, a, b| Row {
            name: name.to_owned(),
            a,
            b,
            ..Row::default()
        };
        let mut report = Report::new(2);
        let rows = vec![
            row("small", Some(1.0), Some(2.0)),
            row("missing\u{1b}", Some(0.1 + 20.2), None),
            row("large", Some(1_234_567.0), Some(1_000_000.0)),
        ];
        report.table("calls", 9, rows);
        let want = "
calls: 3 of 9 differ, 1 only in A
      A        B     CHANGE  SERIES
1234567  1000000     -19.0%  large
   20.3        -  only in A  missing\\u{1b}
and 1 more; raise --limit to see them

Result: 3 differences
";
        assert_eq!(report.finish(), (Outcome::Different, want.to_owned()));
    }
}
