//! Surveys the composition of a registry's series: metrics, labels and values.
//!
//! A survey is computed on request and not stored. It copies a few label sets at a time, so that
//! pushes do not wait for the lock, and adds them to sketches of bounded size. Surveys of several
//! nodes can be merged.

mod encoding;
mod top_values;

use std::collections::BTreeMap;

use model::LabelSet;
use parking_lot::Mutex;
use telemetry::Expected;
use xxhash_rust::xxh3::xxh3_64;

use crate::hyperloglog::Cardinality;
use crate::schema::Schema;
use crate::table::Table;
use crate::tables::Tables;
use crate::walk::Walk;

pub use self::encoding::DecodeSurveyError;
pub use self::top_values::TopValues;

/// The maximum number of labels for which a family has sketches, which take a few kilobytes each. A
/// resource can have any number of attributes.
const MAX_LABELS: usize = 256;

/// The composition of one tenant's series, on one node or several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The number of nodes whose series are included.
    pub nodes: u64,
    /// The labels that [`FamilySurvey::without`] ignores, sorted.
    pub dropped: Vec<String>,
    /// One entry for each set of metrics that share label sets.
    pub families: BTreeMap<Vec<MetricSurvey>, FamilySurvey>,
}

/// A metric of a family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetricSurvey {
    /// The name, without the suffixes of a histogram's series.
    pub name: String,
    /// The number of series for one label set, as limits count them.
    pub series: u64,
}

/// Metrics that share their label sets, such as those of span metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FamilySurvey {
    /// The exact number of label sets that count against the limits, summed over the nodes.
    pub label_sets: u64,
    /// An estimate of the label sets that a limit rejected recently, summed over the nodes.
    pub rejected: u64,
    /// A sketch of the distinct label sets. There are fewer than the sum if nodes have the same
    /// ones.
    pub distinct: Cardinality,
    /// A sketch of the distinct label sets without the dropped labels.
    pub without: Cardinality,
    /// The labels by name.
    pub labels: BTreeMap<String, LabelSurvey>,
    /// How often label sets had labels beyond the first 256 names.
    pub other_labels: u64,
}

/// One label of a family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LabelSurvey {
    /// The exact number of label sets that have the label, summed over the nodes.
    pub label_sets: u64,
    /// A sketch of the distinct values.
    pub values: Cardinality,
    /// The most frequent values, counted in label sets.
    pub top: TopValues,
}

/// An error for surveys that cannot be merged, because they ignore different labels.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the surveys ignore different labels: {one:?} and {other:?}")]
pub struct MergeSurveysError {
    /// The labels that the first survey ignores.
    pub one: Vec<String>,
    /// The labels that the second survey ignores.
    pub other: Vec<String>,
}

impl MetricSurvey {
    /// Returns the metrics of a table.
    pub fn of(schema: &Schema) -> Vec<Self> {
        let columns = schema.columns().iter();
        let metrics = columns.map(|column| Self {
            name: column.metric.name.clone(),
            series: column.series,
        });
        metrics.collect()
    }
}

impl Survey {
    /// Surveys the live tables of this node. Ends early if its job is stopped.
    pub(crate) fn of(tables: &Mutex<Tables>, dropped: &[String]) -> Self {
        let mut survey = Self {
            nodes: 1,
            dropped: dropped.to_vec(),
            families: BTreeMap::new(),
        };
        survey.dropped.sort_unstable();
        survey.dropped.dedup();
        let describe = |(index, table): (usize, &Table)| {
            (
                index,
                MetricSurvey::of(&table.schema),
                table.rejected.estimate(),
            )
        };
        let live: Vec<_> = tables.lock().live().map(describe).collect();
        // The bytes of the label sets of one step, and the length of each.
        let (mut copied, mut lengths, mut kept) = (Vec::new(), Vec::new(), Vec::new());
        for (index, metrics, rejected) in live {
            let family = survey.families.entry(metrics).or_default();
            family.rejected += rejected;
            let mut walk = Walk::new(tables, index);
            while let Some((table, numbers)) = walk.next_slots() {
                copied.clear();
                for labels in table.counted(numbers).map(|slot| slot.labels().as_bytes()) {
                    copied.extend_from_slice(labels);
                    lengths.push(labels.len());
                }
                let running = walk.unlocked(|| {
                    let mut rest = copied.as_slice();
                    for labels in lengths
                        .drain(..)
                        .filter_map(|length| rest.split_off(..length).expected())
                    {
                        family.add(LabelSet::from_canonical(labels), &survey.dropped, &mut kept);
                    }
                    scheduler::checkpoint()
                });
                if running.is_err() {
                    break;
                }
            }
        }
        survey
    }

    /// Adds the survey of another node.
    ///
    /// # Errors
    ///
    /// [`MergeSurveysError`] if the surveys ignore different labels. Then nothing is added.
    pub fn merge(&mut self, other: &Self) -> Result<(), MergeSurveysError> {
        if self.dropped != other.dropped {
            return Err(MergeSurveysError {
                one: self.dropped.clone(),
                other: other.dropped.clone(),
            });
        }
        self.nodes = self.nodes.saturating_add(other.nodes);
        for (metrics, family) in &other.families {
            let own = self.families.entry(metrics.clone()).or_default();
            own.merge(family);
        }
        Ok(())
    }

    /// Returns the number of series as limits count them, summed over the nodes.
    pub fn series(&self) -> u64 {
        let families = self.families.iter();
        families
            .map(|(metrics, family)| family.label_sets.saturating_mul(series_of(metrics)))
            .fold(0, u64::saturating_add)
    }
}

/// Returns the number of series for one label set with these metrics.
pub fn series_of(metrics: &[MetricSurvey]) -> u64 {
    let series = metrics.iter().map(|metric| metric.series);
    series.fold(0, u64::saturating_add)
}

impl FamilySurvey {
    /// Adds a label set. `kept` is a buffer for the label set without the dropped labels.
    fn add(&mut self, labels: LabelSet<'_>, dropped: &[String], kept: &mut Vec<u8>) {
        self.label_sets += 1;
        // Fingerprints are keyed per process. Sketches of several nodes need the same hash to be
        // merged.
        self.distinct.insert_hash(xxh3_64(labels.as_bytes()));
        if !dropped.is_empty() {
            kept.clear();
            for (name, value) in labels {
                if dropped.iter().any(|dropped| dropped == name) {
                    continue;
                }
                for text in [name, value] {
                    kept.extend_from_slice(&(text.len() as u64).to_le_bytes());
                    kept.extend_from_slice(text.as_bytes());
                }
            }
            self.without.insert_hash(xxh3_64(kept));
        }
        for (name, value) in labels {
            if !self.labels.contains_key(name) {
                if self.labels.len() >= MAX_LABELS {
                    self.other_labels += 1;
                    continue;
                }
                self.labels.insert(name.to_owned(), LabelSurvey::default());
            }
            if let Some(label) = self.labels.get_mut(name).expected() {
                label.label_sets += 1;
                label.values.insert_hash(xxh3_64(value.as_bytes()));
                label.top.add(value, 1);
            }
        }
    }

    fn merge(&mut self, other: &Self) {
        self.label_sets = self.label_sets.saturating_add(other.label_sets);
        self.rejected = self.rejected.saturating_add(other.rejected);
        self.distinct.merge(&other.distinct);
        self.without.merge(&other.without);
        self.other_labels = self.other_labels.saturating_add(other.other_labels);
        for (name, label) in &other.labels {
            if self.labels.len() >= MAX_LABELS && !self.labels.contains_key(name) {
                self.other_labels = self.other_labels.saturating_add(label.label_sets);
                continue;
            }
            let own = self.labels.entry(name.clone()).or_default();
            own.label_sets = own.label_sets.saturating_add(label.label_sets);
            own.values.merge(&label.values);
            own.top.merge(&label.top);
        }
    }

    /// Returns the estimated number of distinct label sets without the dropped labels, at most the
    /// number of label sets. The result is exact if no label set has such a label.
    pub fn label_sets_without(&self, dropped: &[String]) -> u64 {
        let has_any = dropped.iter().any(|name| self.labels.contains_key(name));
        match has_any {
            true => self.without.estimate().min(self.label_sets),
            false => self.label_sets,
        }
    }
}

impl LabelSurvey {
    /// Returns the number of distinct values. It is exact up to 512 values, and an estimate above.
    pub fn distinct_values(&self) -> u64 {
        match self.top.error() {
            0 => self.top.len() as u64,
            _ => self.values.estimate(),
        }
    }
}
