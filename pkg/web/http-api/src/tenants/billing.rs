//! Estimates a tenant's billed samples with its present and with other settings, and finds the changes that would
//! save most. See docs/operators/low-cost.md.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use api::billing::{Bill, Money, Saving};
use model::BUCKETS_PER_BILLED_SAMPLE;
use overrides::{HistogramMode, Preset, Processor, TenantConfig};
use registry::{MetricSamples, NativeBuckets, Survey};
use serde::{Deserialize, Serialize};

const MINUTES_PER_MONTH: f64 = 30.0 * 24.0 * 60.0;

/// The longest interval that is suggested. Queries need several samples within Prometheus' five minutes of lookback.
const LONG_INTERVAL: Duration = Duration::from_secs(60);

const INTERVAL_ADVICE: &str = "Set sample_interval: 1m (an operator's setting)";
const PRESET_ADVICE: &str = "Set preset: low-cost (an operator's setting) and remove any keys that override it, if the destination stores native histograms";

/// The least share of the bill that a change must save to be named.
const LEAST_SAVING: f64 = 0.05;

/// The size of each of a tenant's metrics in a collection, by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Samples(BTreeMap<String, Size>);

/// A [`MetricSamples`] that can be an estimate.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Size {
    label_sets: f64,
    plain: f64,
    buckets: f64,
    octaves: Option<f64>,
}

/// Returns a rate of billed samples with its price.
pub(super) fn bill(per_minute: u64, config: &TenantConfig) -> Bill {
    let price = config.price_per_million_samples;
    Bill {
        per_minute,
        per_month: (price > 0.0).then(|| Money {
            amount: per_minute as f64 * MINUTES_PER_MONTH * price / 1e6,
            currency: config.price_currency.clone(),
        }),
    }
}

/// Returns the label with the most values among those that `dimensions` add. Other labels can hardly be spared.
pub(super) fn largest_dimension(survey: &Survey, config: &TenantConfig) -> Option<String> {
    let (processor, spans) = (&config.processor, &config.processor.span_metrics);
    let lists = [
        &spans.dimensions,
        &spans.calls_dimensions,
        &spans.histogram_dimensions,
        &processor.requests.dimensions,
        &processor.service_graphs.dimensions,
    ];
    let labels = lists.into_iter().flatten().filter_map(|key| {
        let label = key.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let found = survey
            .families
            .values()
            .filter_map(|it| it.labels.get(&label));
        Some((found.map(|it| it.distinct_values()).max()?, label))
    });
    let (values, label) = labels.max()?;
    (values > 1).then_some(label)
}

impl From<BTreeMap<String, MetricSamples>> for Samples {
    fn from(metrics: BTreeMap<String, MetricSamples>) -> Self {
        let size = |it: MetricSamples| Size {
            label_sets: it.label_sets as f64,
            plain: it.plain as f64,
            buckets: it.buckets as f64,
            octaves: it.octaves.map(|octaves| octaves as f64),
        };
        Self(
            metrics
                .into_iter()
                .map(|(name, it)| (name, size(it)))
                .collect(),
        )
    }
}

impl Samples {
    /// Adds those of another node.
    pub(super) fn merge(&mut self, other: Self) {
        for (name, size) in other.0 {
            let sum = self.0.entry(name).or_default();
            sum.label_sets += size.label_sets;
            sum.plain += size.plain;
            sum.buckets += size.buckets;
            if let Some(octaves) = size.octaves {
                *sum.octaves.get_or_insert(0.0) += octaves;
            }
        }
    }

    pub(super) fn bill(&self, config: &TenantConfig) -> Bill {
        bill(config.billed_per_minute(self.sum(Size::billed)), config)
    }

    /// Estimates the samples with the settings `next`, by which each metric has so many `label_sets`. `tried` has the
    /// result of a trial of these settings, if there was one.
    pub(super) fn after_change(
        &self,
        tried: &Self,
        label_sets: BTreeMap<String, u64>,
        [now, next]: [&TenantConfig; 2],
    ) -> Self {
        let sizes = label_sets.into_iter().filter_map(|(name, label_sets)| {
            let [live, tried] = [self, tried].map(|it| it.0.get(&name)?.of_one_label_set());
            let size = match live {
                // A trial is too short to fill the buckets, or to see the first failure of each call.
                Some(live) if live.octaves.is_some() => Size {
                    plain: tried.map_or_else(|| live.classic_series_with(next), |it| it.plain),
                    buckets: live.buckets_with(now, next),
                    ..live
                },
                Some(live) => live,
                None => tried?,
            };
            Some((name, size.times(label_sets as f64)))
        });
        Self(sizes.collect())
    }

    /// Returns the changes that would save most, the largest first. Removing the dropped labels of `survey` is one.
    pub(super) fn savings(&self, config: &TenantConfig, survey: Option<&Survey>) -> Vec<Saving> {
        let all = self.sum(Size::billed);
        let mut slower = config.clone();
        slower.min_sample_interval = LONG_INTERVAL;
        let interval_share = config
            .sample_interval()
            .div_duration_f64(slower.sample_interval());
        let coarse = self.sum(|it| it.octaves.map_or(it.plain, billed_buckets));
        let histograms = match config.generate_native_histograms {
            HistogramMode::Native => "Set native_histogram_bucket_factor: 2",
            HistogramMode::Classic | HistogramMode::Both => {
                "Set generate_native_histograms: native and native_histogram_bucket_factor: 2, if the destination stores native histograms"
            }
        };
        let sizes = self
            .0
            .get(&config.processor.span_metrics.full_name("size_total"));
        let sizes = sizes.map_or(0.0, |it| it.plain);
        let lists_sizes = config.processors.contains(Processor::SpanMetricsSize);
        let no_sizes = match lists_sizes {
            true => {
                "Leave out the sizes of spans: list only span-metrics-count and span-metrics-latency"
            }
            false => {
                "Leave out the sizes of spans: replace span-metrics by span-metrics-count and span-metrics-latency"
            }
        };
        let mut changes = vec![
            (INTERVAL_ADVICE.to_owned(), all * (1.0 - interval_share)),
            (histograms.to_owned(), all - coarse),
            (no_sizes.to_owned(), sizes),
        ];
        if config.preset == Preset::Standard {
            let left = coarse - if lists_sizes { 0.0 } else { sizes };
            let saved = all - left * interval_share.min(1.0);
            // With only one of its parts left, that part says it better.
            if changes.iter().all(|(_, part)| saved > *part) {
                changes.push((PRESET_ADVICE.to_owned(), saved));
            }
        }
        changes.extend(survey.map(|survey| {
            let change = format!("Remove the label {}", survey.dropped.join(" and "));
            (change, self.saved_without_labels(survey))
        }));
        let changes = changes
            .into_iter()
            .filter(|(_, saved)| *saved >= all * LEAST_SAVING);
        let mut savings = Vec::from_iter(changes.map(|(change, saved)| Saving {
            change,
            saves: bill(config.billed_per_minute(saved), config),
        }));
        savings.retain(|it| it.saves.per_minute > 0);
        savings.sort_by_key(|it| Reverse(it.saves.per_minute));
        savings
    }

    fn saved_without_labels(&self, survey: &Survey) -> f64 {
        let families = survey.families.iter().map(|(metrics, family)| {
            let fewer = family.label_sets - family.label_sets_without(&survey.dropped);
            let sizes = metrics
                .iter()
                .filter_map(|it| self.0.get(&it.name)?.of_one_label_set());
            sizes.map(Size::billed).sum::<f64>() * fewer as f64
        });
        families.sum()
    }

    fn sum(&self, billed: impl Fn(Size) -> f64) -> f64 {
        self.0.values().copied().map(billed).sum()
    }
}

impl Size {
    fn billed(self) -> f64 {
        self.plain + billed_buckets(self.buckets)
    }

    fn times(self, factor: f64) -> Self {
        Self {
            label_sets: self.label_sets * factor,
            plain: self.plain * factor,
            buckets: self.buckets * factor,
            octaves: self.octaves.map(|octaves| octaves * factor),
        }
    }

    fn of_one_label_set(self) -> Option<Self> {
        (self.label_sets > 0.0).then(|| self.times(1.0 / self.label_sets))
    }

    /// Estimates the classic series of one histogram that a trial has not seen.
    fn classic_series_with(self, next: &TenantConfig) -> f64 {
        match next.generate_native_histograms {
            HistogramMode::Native => 0.0,
            _ if self.plain > 0.0 => self.plain,
            // With the bucket +Inf, the sum and the count.
            _ => next.processor.span_metrics.histogram_buckets.len() as f64 + 3.0,
        }
    }

    /// Estimates the native buckets of one histogram with other settings. Finer ones are taken to fill up in time.
    fn buckets_with(self, now: &TenantConfig, next: &TenantConfig) -> f64 {
        let Some(schema) = native_schema(next) else {
            return 0.0;
        };
        let full = (self.octaves.unwrap_or(0.0) * f64::from(schema).exp2()).max(1.0);
        let buckets = match native_schema(now) {
            Some(present) if present == schema => self.buckets,
            Some(present) if present > schema => full.min(self.buckets),
            _ => full,
        };
        match next.native_histogram_max_bucket_number {
            0 => buckets,
            max => buckets.min(f64::from(max)),
        }
    }
}

fn billed_buckets(buckets: f64) -> f64 {
    buckets / BUCKETS_PER_BILLED_SAMPLE as f64
}

/// Returns the resolution of a tenant's native histograms, if it has any.
fn native_schema(config: &TenantConfig) -> Option<i8> {
    let buckets = NativeBuckets::new(config.native_histogram_bucket_factor, 0, Duration::ZERO);
    (config.generate_native_histograms != HistogramMode::Classic).then_some(buckets.schema())
}

#[cfg(test)]
mod tests {
    use HistogramMode::{Both, Classic, Native};

    use super::*;

    fn config(mode: HistogramMode, factor: f64) -> TenantConfig {
        TenantConfig {
            generate_native_histograms: mode,
            native_histogram_bucket_factor: factor,
            ..TenantConfig::default()
        }
    }

    /// Returns ten histograms that each span four powers of two.
    fn histograms(plain: u64, buckets: u64) -> Samples {
        let metric = MetricSamples {
            label_sets: 10,
            plain: 10 * plain,
            buckets: 10 * buckets,
            octaves: Some(40),
        };
        BTreeMap::from([("latency".to_owned(), metric)]).into()
    }

    #[test]
    fn buckets_after_a_change_follow_from_the_live_ones_and_not_from_the_trial() {
        let (classic, native) = ((Classic, 1.1, 17, 0), (Native, 1.1, 0, 20));
        // Twenty label sets at four samples a minute cost 80 for each billed sample of one.
        for (name, now, (mode, factor, plain), want) in [
            ("no change", native, (Native, 1.1, 0), 5),
            ("coarser", native, (Native, 2.0, 0), 1),
            (
                "a little coarser",
                (Native, 1.05, 0, 20),
                (Native, 1.1, 0),
                5,
            ),
            ("finer, up to the maximum", native, (Native, 1.003, 0), 25),
            ("to classic", native, (Classic, 1.1, 17), 17),
            ("to both", classic, (Both, 1.1, 17), 17 + 8),
        ] {
            let (live, next) = (histograms(now.2, now.3), config(mode, factor));
            let label_sets = [("latency".to_owned(), 20)].into();
            let configs = [&config(now.0, now.1), &next];
            let after = live.after_change(&histograms(plain, 1), label_sets, configs);
            assert_eq!(after.bill(&next).per_minute, 80 * want, "{name}");
        }
    }

    #[test]
    fn histogram_that_the_trial_has_not_seen_gets_the_series_of_the_next_settings() {
        let (classic, native) = (config(Classic, 1.1), config(Native, 2.0));
        for (live, configs, want) in [
            (histograms(17, 0), [&classic, &native], 1),
            (histograms(0, 4), [&native, &classic], 17),
        ] {
            let label_sets = [("latency".to_owned(), 1)].into();
            let after = live.after_change(&Samples::default(), label_sets, configs);
            assert_eq!(after.bill(configs[1]).per_minute, 4 * want);
        }
    }

    #[test]
    fn only_changes_that_save_something_are_named() {
        let saved = |samples: Samples, config: &TenantConfig| {
            let savings = samples.savings(config, None);
            Vec::from_iter(savings.into_iter().map(|it| it.saves.per_minute))
        };
        assert_eq!(
            saved(histograms(17, 0), &config(Classic, 1.1)),
            [670, 640, 510]
        );
        let mut frugal = config(Native, 2.0);
        // A minute becomes two collections.
        frugal.collection_interval = Duration::from_secs(45);
        assert_eq!(saved(histograms(0, 4), &frugal), [7]);
        frugal.collection_interval = LONG_INTERVAL;
        assert!(saved(histograms(0, 4), &frugal).is_empty());
    }
}
