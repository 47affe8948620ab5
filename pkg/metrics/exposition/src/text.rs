//! The text formats: Prometheus 0.0.4 and OpenMetrics 1.0.

use std::fmt::Write as _;

use bytes::Bytes;
use model::{Exemplar, HistogramSample, LabelSet, LabelSetBuf, Point, SampleSink, Series};
use registry::{Family, MetricKind};

use crate::escaping::{Escaping, is_legacy_label, is_legacy_metric};
use crate::{Exposition, Format, ScrapeLabels};

/// Writes metrics as text.
#[derive(Debug)]
pub(crate) struct Text {
    format: Format,
    scrape_labels: ScrapeLabels,
    /// The labels of the current label set, without braces.
    labels: String,
    merged: LabelSetBuf,
    started_ms: i64,
    /// Whether to write `_created` lines.
    has_created_lines: bool,
    /// The suffix of the series after which the `_created` line of a label set follows.
    created: Option<&'static str>,
    /// Whether the current label set has a series already, such as those of a classic histogram.
    has_series: bool,
    /// The metric's name without `_total`, followed by its escaped form. `None` if it needs no
    /// escaping.
    escaped: Option<(String, String)>,
    pub(crate) text: String,
}

impl Text {
    /// Creates a writer for one of the two text formats.
    pub(crate) fn new(format: Format, scrape_labels: ScrapeLabels) -> Self {
        Self {
            format,
            scrape_labels,
            labels: String::new(),
            merged: LabelSetBuf::new(),
            started_ms: 0,
            has_created_lines: false,
            created: None,
            has_series: false,
            escaped: None,
            text: String::new(),
        }
    }

    /// Adds a `_created` line for each counter and histogram in OpenMetrics.
    pub(crate) fn with_created_lines(self) -> Self {
        Self {
            has_created_lines: true,
            ..self
        }
    }

    fn write(&mut self, arguments: std::fmt::Arguments<'_>) {
        // Writing to a String cannot fail.
        let _ = self.text.write_fmt(arguments);
    }

    fn sample(&mut self, name: &str, le: Option<&str>, value: f64) {
        let le = le.map_or(["", "", ""], |le| ["le=\"", le, "\""]);
        self.head(name, le);
        self.text.push(' ');
        push_number(&mut self.text, value);
    }

    /// Writes the name and the labels of a series. `another` is an additional label.
    fn head(&mut self, name: &str, another: [&str; 3]) {
        let escaped = self.escaped.as_ref().and_then(|(base, escaped)| {
            let suffix = name.strip_prefix(base.as_str())?;
            Some([escaped.as_str(), suffix])
        });
        let [base, suffix] = escaped.unwrap_or([name, ""]);
        let mut separator = "{";
        if escaped.is_some() && self.scrape_labels.escaping == Escaping::AllowUtf8 {
            // A quoted name is written between the braces, before the labels.
            self.text.push_str("{\"");
            push_escaped(&mut self.text, base);
            self.text.push_str(suffix);
            self.text.push('"');
            separator = ",";
        } else {
            self.text.push_str(base);
            self.text.push_str(suffix);
        }
        for part in [[self.labels.as_str(), "", ""], another] {
            if part == ["", "", ""] {
                continue;
            }
            self.text.push_str(separator);
            separator = ",";
            part.iter().for_each(|text| self.text.push_str(text));
        }
        if separator == "," {
            self.text.push('}');
        }
    }

    fn exemplar(&mut self, exemplar: Exemplar) {
        let trace_id = u128::from_be_bytes(exemplar.trace_id);
        let label = std::mem::take(&mut self.scrape_labels.trace_id_label);
        self.write(format_args!(" # {{{label}=\"{trace_id:032x}\"}} "));
        self.scrape_labels.trace_id_label = label;
        push_number(&mut self.text, exemplar.value);
        self.text.push(' ');
        push_seconds(&mut self.text, exemplar.timestamp_ms);
    }
}

impl Exposition for Text {
    fn family(&mut self, family: &Family) {
        let (kind, suffix, last) = match family.kind {
            MetricKind::Counter => ("counter", "_total", Some("_total")),
            MetricKind::Gauge => ("gauge", "", None),
            MetricKind::ClassicHistogram { .. }
            | MetricKind::NativeHistogram { .. }
            | MetricKind::ClassicAndNative { .. } => ("histogram", "", Some("_count")),
        };
        let is_open = self.format == Format::OpenMetrics;
        self.created = last.filter(|_| is_open && self.has_created_lines);
        let base = family.name.strip_suffix(suffix).unwrap_or(&family.name);
        // OpenMetrics names a counter without its `_total` suffix in `HELP` and `TYPE`.
        let rest = family.name.strip_prefix(base).filter(|_| !is_open);
        let rest = rest.unwrap_or_default();
        let escaping = self.scrape_labels.escaping;
        self.escaped = (!is_legacy_metric(base))
            .then(|| (base.to_owned(), escaping.metric(base).into_owned()));
        let help = family.help;
        let name = match &self.escaped {
            Some((_, escaped)) if escaping == Escaping::AllowUtf8 => {
                let mut quoted = "\"".to_owned();
                push_escaped(&mut quoted, escaped);
                quoted + rest + "\""
            }
            Some((_, escaped)) => format!("{escaped}{rest}"),
            None => format!("{base}{rest}"),
        };
        self.write(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    fn labels(&mut self) -> &mut ScrapeLabels {
        &mut self.scrape_labels
    }

    fn end(&mut self) {
        if self.format == Format::OpenMetrics {
            self.text.push_str("# EOF\n");
        }
    }

    fn len(&mut self) -> usize {
        self.text.len()
    }

    fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.text).into()
    }
}

impl SampleSink for Text {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        self.labels.clear();
        self.has_series = false;
        let labels = self.scrape_labels.of_series(labels, &mut self.merged);
        push_labels(&mut self.labels, labels);
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.started_ms = timestamp_ms;
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        let Some(point) = points.last() else {
            return;
        };
        self.has_series = true;
        self.sample(series.name, series.le, point.value);
        if let Some(exemplar) = exemplar.filter(|_| self.format == Format::OpenMetrics) {
            self.exemplar(exemplar);
        }
        self.text.push('\n');
        if let Some(base) = self.created.and_then(|last| series.name.strip_suffix(last)) {
            self.head(&format!("{base}_created"), ["", "", ""]);
            self.text.push(' ');
            push_seconds(&mut self.text, self.started_ms);
            self.text.push('\n');
        }
    }

    /// The text formats support only classic histograms. A native one is written with a single
    /// bucket, `+Inf`.
    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        // If the metric also has a classic histogram, that has written these series already.
        let Some(sample) = samples.last().filter(|_| !self.has_series) else {
            return;
        };
        // A native histogram can restart without its label set, and `_created` has to show that.
        self.started_ms = sample.started_ms;
        // A line of text has room for one exemplar.
        let exemplar = exemplars.last().copied();
        for (suffix, le, value, exemplar) in [
            ("_bucket", Some("+Inf"), sample.count, exemplar),
            ("_sum", None, sample.sum, None),
            ("_count", None, sample.count, None),
        ] {
            let name = &format!("{name}{suffix}");
            let timestamp_ms = sample.timestamp_ms;
            let point = Point {
                timestamp_ms,
                value,
            };
            self.series(Series { name, le }, &[point], exemplar);
        }
    }
}

fn push_labels(text: &mut String, labels: LabelSet<'_>) {
    for (name, value) in labels {
        if !text.is_empty() {
            text.push(',');
        }
        if is_legacy_label(name) {
            text.push_str(name);
        } else {
            text.push('"');
            push_escaped(text, name);
            text.push('"');
        }
        text.push_str("=\"");
        push_escaped(text, value);
        text.push('"');
    }
}

/// Appends a text, escaped for use between quotes.
fn push_escaped(text: &mut String, raw: &str) {
    for character in raw.chars() {
        match character {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            other => text.push(other),
        }
    }
}

fn push_number(text: &mut String, value: f64) {
    // Rust would write `inf`. Writing to a String cannot fail.
    let _ = if value.is_infinite() {
        text.write_str(if value > 0.0 { "+Inf" } else { "-Inf" })
    } else {
        write!(text, "{value}")
    };
}

fn push_seconds(text: &mut String, millis: i64) {
    let _ = write!(text, "{}.{:03}", millis / 1_000, (millis % 1_000).abs());
}
