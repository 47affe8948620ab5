//! The part of a schema that says which labels and metrics its overflow series keep, and how to tell
//! failures from other counts.

use model::LabelSet;

use super::{Column, MetricKind, Schema};
use crate::fingerprint::{hash_labels, hash_pairs};
use crate::limits::{Charge, Counts, ServiceKeys, Total};

/// What the overflow series of a table keep.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct OverflowRule {
    /// The labels with the names of the services that share the limits, at most two.
    pub(crate) services: Vec<String>,
    /// Whether these names have their namespace in all tables.
    has_namespaces: bool,
    /// The labels with few values that are kept together with the names of services.
    pub(crate) kinds: Vec<String>,
    /// The one of `kinds` that names the environment.
    pub(crate) environment: Option<String>,
    /// The label that all overflow series keep.
    status: Option<StatusLabel>,
    /// The name of the counter of failures.
    failure_counter: Option<String>,
    /// Whether another table has the counter for the observations of the histograms.
    is_counted_elsewhere: bool,
}

/// A label that tells failures from other counts.
#[derive(Clone, Debug, PartialEq)]
struct StatusLabel {
    name: String,
    failure: String,
    /// The other values. The first one also stands for unknown ones that are no failures.
    others: Vec<String>,
}

impl Schema {
    /// Shares the limits on series between services. `label` is the label with the name of the
    /// service. Overflow series keep it while there is room.
    #[must_use]
    pub fn shared_by_service(mut self, label: &str) -> Self {
        self.overflow.services = vec![label.to_owned()];
        self
    }

    /// Does the same for series about the calls between services, with the labels of client and server.
    #[must_use]
    pub fn shared_by_client_and_server(mut self, labels: [&str; 2]) -> Self {
        self.overflow.services = labels.map(str::to_owned).into();
        self
    }

    /// Sets whether the names of services begin with their namespace, as the label `job` does. Then the whole name
    /// selects the share. All tables of a registry need the same value.
    #[must_use]
    pub fn separating_namespaces(mut self, has_namespaces: bool) -> Self {
        self.overflow.has_namespaces = has_namespaces && !self.overflow.services.is_empty();
        self
    }

    /// Keeps one more label in the overflow series that name services. It may only have a few values.
    #[must_use]
    pub fn keeping_kind(mut self, label: &str) -> Self {
        self.overflow.kinds.push(label.to_owned());
        self
    }

    /// Keeps the label of environments like a kind. It may have many values, because the totals of quiet environments
    /// cannot evict the label sets of busy ones.
    #[must_use]
    pub fn keeping_environment(mut self, label: &str) -> Self {
        self.overflow.environment = Some(label.to_owned());
        self.keeping_kind(label)
    }

    /// Keeps a label in all overflow series. Those with the value `failure` have priority. A value
    /// that is not among `others` either becomes the first of them, so that the number is bounded. Failures
    /// that other settings have labelled get the value `failure`.
    #[must_use]
    pub fn keeping_status(mut self, label: &str, failure: &str, others: &[&str]) -> Self {
        self.overflow.status = Some(StatusLabel {
            name: label.to_owned(),
            failure: failure.to_owned(),
            others: others.iter().map(|value| (*value).to_owned()).collect(),
        });
        self
    }

    /// Gives priority to the overflow series for updates that add to this counter.
    #[must_use]
    pub fn counting_failures_in(mut self, counter: &str) -> Self {
        self.overflow.failure_counter = Some(counter.to_owned());
        self
    }

    /// Lets overflow series do without histograms although the table has no counter of observations,
    /// because another table has one.
    #[must_use]
    pub fn counted_elsewhere(mut self) -> Self {
        self.overflow.is_counted_elsewhere = true;
        self
    }

    /// Returns the services that a label set belongs to. There are none if services do not share
    /// the limits. All spans without a service count as one.
    pub(crate) fn services(&self, labels: LabelSet<'_>) -> ServiceKeys {
        let key = |name: &String| {
            let name = labels.get(name).unwrap_or("");
            if self.overflow.has_namespaces {
                return hash_labels(name.as_bytes());
            }
            // The label `job` has the namespace before the name. A name can have slashes, too, so only its last part
            // is the same in all tables.
            let mut parts = name.rsplit('/');
            hash_labels(parts.find(|it| !it.is_empty()).unwrap_or("").as_bytes())
        };
        let mut keys = self.overflow.services.iter().map(key);
        [keys.next(), keys.next()]
    }

    /// Returns the key of a label set's environment, if the table separates them. All spans without one count as one.
    pub(crate) fn environment(&self, labels: LabelSet<'_>) -> Option<u64> {
        let name = self.overflow.environment.as_ref()?;
        Some(hash_labels(labels.get(name).unwrap_or("").as_bytes()))
    }

    /// Returns what an ordinary label set takes of the limits.
    pub(crate) fn charge(&self, labels: LabelSet<'_>) -> Charge {
        Charge {
            series: self.series,
            services: self.services(labels),
            total: self.total(labels),
        }
    }

    /// Returns whether the overflow series are totals of services. Those of calls and gauges are not.
    pub(crate) fn has_totals(&self) -> bool {
        self.overflow.services.len() == 1
            && self.series > self.optional_series()
            && self
                .metrics()
                .all(|metric| metric.kind != MetricKind::Gauge)
    }

    /// Returns the total for the labels of an ordinary slot or an overflow slot.
    pub(crate) fn total(&self, labels: LabelSet<'_>) -> Option<Total> {
        let (rule, metric) = (
            &self.overflow,
            self.metrics().next().filter(|_| self.has_totals())?,
        );
        let names = rule.services.iter().chain(&rule.kinds);
        let kept = names.map(|name| (name.as_str(), labels.get(name).unwrap_or("")));
        let kept = kept.chain(rule.status(labels, false));
        let series = self.series - self.optional_series();
        // A table and its successor can differ in size, and a key must stand for one size.
        let key = hash_pairs(kept.chain([("__name__", metric.name.as_str())])) ^ series;
        Some(Total {
            key,
            series,
            environment: self.environment(labels),
        })
    }

    /// Returns the number of series of a label set that overflow series can do without. A histogram
    /// is essential if nothing else counts its observations.
    pub(crate) fn optional_series(&self) -> u64 {
        let mut metrics = self.metrics();
        let is_counted = self.overflow.is_counted_elsewhere
            || metrics.any(|metric| metric.kind == MetricKind::Counter && metric.unit.is_empty());
        let histograms = self.histograms().filter(|_| is_counted);
        histograms.map(|column| column.series).sum()
    }

    /// Returns the most that the overflow series without names take, without optional histograms.
    pub(crate) fn shared_overflow(&self) -> Counts {
        let status = self.overflow.status.as_ref();
        let entities = 1 + status.map_or(0, |status| status.others.len() as u64);
        Counts {
            series: entities * (self.series - self.optional_series()),
            entities,
        }
    }
}

impl OverflowRule {
    /// Returns the name and value of the status label for the overflow series of a label set. `has_failures` decides
    /// if other settings have written the label.
    pub(crate) fn status<'a>(
        &'a self,
        labels: LabelSet<'_>,
        has_failures: bool,
    ) -> Option<(&'a str, &'a str)> {
        let status = self.status.as_ref()?;
        let value = labels.get(&status.name).unwrap_or("");
        let known = status.values().find(|known| *known == value);
        // A missing label proves no success: other settings may have given it another name.
        let known = known.filter(|_| !(has_failures && value.is_empty()));
        let known = known.or(has_failures.then_some(&status.failure));
        Some((&status.name, known.or(status.others.first())?))
    }

    /// Returns whether a label set names all its services. An overflow slot that lacks one has the spans of all
    /// environments.
    pub(crate) fn has_services(&self, labels: LabelSet<'_>) -> bool {
        self.services.iter().all(|it| labels.get(it).is_some())
    }

    pub(crate) fn keeps_status(&self) -> bool {
        self.status.is_some()
    }

    /// Returns whether a label is the status, with one of its known values.
    pub(crate) fn is_status(&self, name: &str, value: &str) -> bool {
        let status = self.status.as_ref().filter(|status| status.name == name);
        status.is_some_and(|status| status.values().any(|known| known == value))
    }

    pub(crate) fn has_failure_status(&self, labels: LabelSet<'_>) -> bool {
        let status = self.status.as_ref();
        status.is_some_and(|status| labels.get(&status.name) == Some(&status.failure))
    }

    /// Returns whether an update to a table with `schema` counts a failure.
    pub(crate) fn is_failed_update(
        &self,
        schema: &Schema,
        labels: LabelSet<'_>,
        values: &[f64],
    ) -> bool {
        let mut values = schema.columns().iter().zip(values);
        values.any(|(column, value)| self.counts_failures(column) && *value > 0.0)
            || self.has_failure_status(labels)
    }

    /// Returns whether a row in the layout of `schema` has counted a failure.
    pub(crate) fn has_failures(&self, schema: &Schema, row: &[f64]) -> bool {
        let mut columns = schema.columns().iter();
        let column = columns.find(|column| self.counts_failures(column));
        column.is_some_and(|column| row.get(column.cells.start) > Some(&0.0))
    }

    /// Returns whether a column counts failures, but the status of a label set rules them out.
    pub(crate) fn stays_empty(&self, column: &Column, labels: LabelSet<'_>) -> bool {
        let is_success = |status: &StatusLabel| {
            let value = labels.get(&status.name);
            status
                .others
                .iter()
                .any(|other| value == Some(other.as_str()))
        };
        self.counts_failures(column) && self.status.as_ref().is_some_and(is_success)
    }

    fn counts_failures(&self, column: &Column) -> bool {
        self.failure_counter.as_ref() == Some(&column.metric.name)
    }
}

impl StatusLabel {
    fn values(&self) -> impl Iterator<Item = &String> {
        self.others.iter().chain([&self.failure])
    }
}
