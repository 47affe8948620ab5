//! Priority between environments at the limit. The main ones get most spans. The totals of all others, such as
//! previews, cannot evict their label sets. See docs/internals/series-limit.md#environments.

use std::collections::HashMap;

use super::{Counts, Total};

/// The share of a tenant's spans from which an environment is a main one. The busiest one always is.
const MAIN_SHARE: f64 = 0.1;

/// The most environments whose nameless spans are counted. A count lacks at most a 33rd of all these spans.
const MAX_NAMELESS: usize = 32;

/// The main environments, as last measured. Without any, no environment is minor.
#[derive(Debug, Default)]
pub(crate) struct MainEnvironments {
    keys: Vec<u64>,
    /// The room that their label sets and those of tables without environments take, beyond what their totals
    /// have booked.
    protected: Counts,
}

/// The sums from which the main environments follow. The environment `None` is that of tables without any.
#[derive(Debug, Default)]
pub(crate) struct EnvironmentUse {
    /// The spans per millisecond of each environment.
    rates: HashMap<u64, f64>,
    label_sets: HashMap<Option<u64>, Counts>,
    /// Whether each total has a slot. The booked room of one without is part of that of its label sets.
    totals: HashMap<Total, bool>,
}

/// A Misra-Gries summary of the recent spans that overflow slots have counted without their environment. Without it,
/// a busy environment that begins at a full limit would stay minor, because no series shows its rate.
#[derive(Debug, Default)]
pub(crate) struct NamelessSpans(Vec<(u64, f64)>);

impl MainEnvironments {
    pub(crate) fn is_minor(&self, environment: Option<u64>) -> bool {
        !self.keys.is_empty() && environment.is_some_and(|key| !self.keys.contains(&key))
    }

    /// Returns the room that the totals of an environment cannot take.
    pub(super) fn protected_from(&self, environment: Option<u64>) -> Counts {
        match self.is_minor(environment) {
            true => self.protected,
            false => Counts::default(),
        }
    }
}

impl EnvironmentUse {
    /// Adds a slot. `series` is `None` for an overflow slot.
    pub(crate) fn add(
        &mut self,
        environment: Option<u64>,
        rate: f64,
        series: Option<u64>,
        total: Option<Total>,
    ) {
        if let Some(key) = environment {
            *self.rates.entry(key).or_default() += rate;
        }
        if let Some(series) = series {
            self.label_sets.entry(environment).or_default().add(series);
        }
        if let Some(total) = total {
            *self.totals.entry(total).or_default() |= series.is_none();
        }
    }

    pub(crate) fn main_environments(self) -> MainEnvironments {
        let all: f64 = self.rates.values().sum();
        let busiest = self
            .rates
            .iter()
            .max_by(|a, b| a.1.total_cmp(b.1).then(a.0.cmp(b.0)));
        let is_main = |it: &(&u64, &f64)| *it.1 > all * MAIN_SHARE || Some(*it) == busiest;
        let mut main = MainEnvironments {
            keys: self.rates.iter().filter(is_main).map(|it| *it.0).collect(),
            protected: Counts::default(),
        };
        for (environment, counts) in self.label_sets {
            if !main.is_minor(environment) {
                main.protected = main.protected.plus(counts);
            }
        }
        for (total, has_slot) in self.totals {
            if !has_slot && !main.is_minor(total.environment) {
                main.protected.subtract(total.series);
            }
        }
        main
    }
}

impl NamelessSpans {
    pub(crate) fn add(&mut self, environment: u64, spans: f64) {
        if let Some((_, count)) = self.0.iter_mut().find(|(key, _)| *key == environment) {
            *count += spans;
            return;
        }
        self.0.push((environment, spans));
        if self.0.len() > MAX_NAMELESS {
            let least = self.counts().map(|it| it.1).fold(spans, f64::min);
            self.0.retain_mut(|(_, count)| {
                *count -= least;
                *count > 0.0
            });
        }
    }

    /// Multiplies all counts by a factor, and forgets those that are left with hardly a span.
    pub(crate) fn decay(&mut self, factor: f64) {
        self.0.retain_mut(|(_, count)| {
            *count *= factor;
            count.is_finite() && *count > 0.1
        });
    }

    /// Returns the keys of the environments with their spans.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (u64, f64)> {
        self.0.iter().copied()
    }
}
