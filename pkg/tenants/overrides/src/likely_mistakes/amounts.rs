//! Rules about numbers: thousands separators, wrong units, and a 0 that does not mean "no limit".

use std::time::Duration;

use settings::{ByteSize, Content, duration};
use tenant_config::layout::{ValueType, value_type};
use tenant_config::metric_names::HistogramUnit;

use super::{Linter, REMOTE_WRITE, REQUESTS, SERVICE_GRAPHS, SPAN_METRICS, Setting};

const RATE: &str = "ingestion.rate_limit_bytes";
const BURST: &str = "ingestion.burst_size_bytes";

/// The sizes that are millions of bytes or more in practice.
const SIZES: [&str; 4] = [
    RATE,
    BURST,
    "metrics_generator.processor.local_blocks.max_size",
    "metrics_generator.processor.local_blocks.max_block_bytes",
];

/// The size of about one span, in bytes.
const MIN_SIZE: u64 = 1_000;

/// The durations that are seconds or more in practice.
const DURATIONS: [&str; 4] = [
    "metrics_generator.ingestion_time_range_slack",
    "metrics_generator.processor.service_graphs.wait",
    "metrics_generator.processor.local_blocks.complete_block_timeout",
    "metrics_generator.processor.local_blocks.storage_retention",
];

/// The durations of a destination that are checked like those above.
const DESTINATION_DURATIONS: [&str; 2] = ["remote_timeout", "queue_config.sample_age_limit"];

/// The duration below which `ms` is taken for a slip.
const MIN_DURATION: Duration = Duration::from_millis(100);

impl Linter<'_> {
    pub(super) fn amounts(&mut self) {
        self.separators(&self.root(), "");
        self.sizes();
        self.durations();
        for processor in [SPAN_METRICS, SERVICE_GRAPHS, REQUESTS] {
            self.buckets(processor);
        }
    }

    /// Finds whole numbers such as `20.000`. `layout_path` has `[]` for the items of lists.
    fn separators(&mut self, setting: &Setting<'_>, layout_path: &str) {
        for (key, value) in setting.entries() {
            let dot = if layout_path.is_empty() { "" } else { "." };
            self.separators(&value, &format!("{layout_path}{dot}{key}"));
        }
        for item in setting.items().iter().filter(|it| it.node.is_mapping()) {
            self.separators(item, &format!("{layout_path}[]"));
        }
        let &Content::Float(number) = setting.node.content() else {
            return;
        };
        // JSON does not keep the spelling: 20.000 arrives as 20.0.
        let has_three_decimals = setting.node.written_number().is_none_or(|text| {
            let decimals = text.split_once('.').map(|(_, decimals)| decimals);
            decimals.is_some_and(|it| it.len() == 3 && it.bytes().all(|c| c.is_ascii_digit()))
        });
        if has_three_decimals
            && (1.0..1000.0).contains(&number)
            && value_type(layout_path) == Some(ValueType::WholeNumber)
        {
            let (read, meant) = (number.round(), (number * 1000.0).round());
            let message =
                format!("is {read}, because a dot starts the decimals; write {meant} or {read}");
            self.warn(setting, message);
        }
    }

    fn sizes(&mut self) {
        for setting in SIZES.map(|path| self.get(path)).into_iter().flatten() {
            // A number with a dot has a warning already, and a size with a unit is deliberate.
            if let Content::Integer(_) = setting.node.content()
                && let Some(bytes @ 1..MIN_SIZE) = setting.decode().map(ByteSize::as_u64)
            {
                let message = format!(
                    "is only {bytes} bytes; for {bytes} MB, write {}",
                    bytes * 1_000_000
                );
                self.warn(&setting, message);
            }
        }
        for (path, other) in [(RATE, BURST), (BURST, RATE)] {
            if let Some(setting) = self.get(path)
                && setting.decode() == Some(0_u64)
                && self.effective(other) != Some(0_u64)
            {
                let message = "is 0, which rejects the tenant's spans and does not mean \"no \
                               limit\"; write a high number, or set both rate_limit_bytes and \
                               burst_size_bytes to 0 to block the tenant";
                self.warn(&setting, message);
            }
        }
    }

    fn durations(&mut self) {
        let mut found = Vec::from(DURATIONS.map(|path| self.get(path)));
        for destination in self.root().list(REMOTE_WRITE) {
            found.extend(DESTINATION_DURATIONS.map(|key| destination.get(key)));
        }
        for setting in found.into_iter().flatten() {
            if let Some(Ok(length)) = setting.text().map(duration::parse)
                && (Duration::from_millis(1)..MIN_DURATION).contains(&length)
            {
                let count = length.as_millis();
                let message = format!(
                    "is only {count} milliseconds; write {count}s for seconds, or {count}m for minutes"
                );
                self.warn(&setting, message);
            }
        }
    }

    /// Finds bounds in milliseconds. Those of long jobs in seconds end at whole minutes or hours,
    /// such as 600 or 3600, and not at 1000 or 2500.
    fn buckets(&mut self, processor: &str) {
        let Some(setting) = self.get(&format!("{processor}.histogram_buckets")) else {
            return;
        };
        let bounds: Vec<f64> = setting.decode().unwrap_or_default();
        let (Some(&first), Some(&last)) = (bounds.first(), bounds.last()) else {
            return;
        };
        let unit = self.effective(&format!("{processor}.histogram_unit"));
        let is_round = last >= 500.0 && last % 500.0 == 0.0 && last % 1800.0 != 0.0;
        let shows_milliseconds = unit == Some(HistogramUnit::Milliseconds) && last >= 100.0;
        if (is_round || shows_milliseconds) && (first >= 1.0 || last >= 5000.0) {
            let message = format!(
                "is in seconds, so its highest bound is {last}s; if milliseconds are meant, write \
                 bounds from {} to {}",
                first / 1000.0,
                last / 1000.0
            );
            self.warn(&setting, message);
        }
    }
}
