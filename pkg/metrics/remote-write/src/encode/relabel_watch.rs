//! Watches what a destination's rules do to each collection of a tenant: whether they drop all series, or make
//! series equal. See docs/internals/adr/0072-watch-the-result-of-rules.md.
//!
//! Equal series are found in a bottom-k sample of the hashes of their new labels, which has both series of a pair
//! or neither. The sample of the next collection begins where this one ends, so all series get their turn.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use model::{HistogramSample, LabelSet, Point, Series};
use parking_lot::Mutex;
use relabel::{EditedLabels, Relabeller};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most series of one collection that are compared. They take about 400 KB.
const MAX_COMPARED_SERIES: usize = 10_000;

/// The effects of a destination's rules on a tenant's latest collections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleEffects {
    /// The indexes of the rules that together drop all series; empty if any series is kept.
    pub dropping_all: BTreeSet<usize>,
    /// An example of series that the rules make equal.
    pub equal_series: Option<EqualSeries>,
}

/// Series that have the same labels after relabelling, and values for the same time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EqualSeries {
    /// The name of one of them, before relabelling.
    pub metric: String,
    /// The index of the rule that makes them equal. It can be unknown until the next collection.
    pub rule: Option<usize>,
}

/// The rules of a destination for one tenant. All shards and runs of its queue share them.
#[derive(Debug)]
pub(crate) struct WatchedRules {
    rules: Arc<Relabeller>,
    /// 0 if the rules change no label.
    max_compared: usize,
    state: Mutex<State>,
}

/// The form in which a protocol sends a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentAs {
    /// A series of remote write.
    Series,
    /// A metric of OTLP. It needs a name, and `le` is none of its labels.
    Metric,
    /// A further part of a histogram in OTLP, whose labels are not sent.
    Part,
}

#[derive(Debug, Default)]
struct State {
    /// The spool position after the last record that was watched.
    end: u64,
    /// Whether the current record is read for the first time.
    is_new: bool,
    /// The time of the current collection, in milliseconds since the Unix epoch.
    time_ms: i64,
    current: Collection,
    previous: Collection,
    /// The hash at which the sample begins.
    start: u64,
    /// The hashes of old labels, by the distance of the new labels' hash from `start` and the time of the value.
    sample: BTreeMap<(u64, i64), u64>,
}

#[derive(Debug, Default)]
struct Collection {
    keeps_any: bool,
    dropping: BTreeSet<usize>,
    collision: Option<Collision>,
}

#[derive(Clone, Debug)]
struct Collision {
    /// The hash of the new labels.
    hash: u64,
    /// The hashes of the old labels of both series. Another pair can be equal because of another rule.
    pair: [u64; 2],
    /// The old labels of one of the series.
    labels: EditedLabels,
    rule: Option<usize>,
}

impl WatchedRules {
    pub(crate) fn new(rules: &Arc<Relabeller>) -> Self {
        Self {
            rules: Arc::clone(rules),
            max_compared: match rules.changes_labels() {
                true => MAX_COMPARED_SERIES,
                false => 0,
            },
            state: Mutex::default(),
        }
    }

    /// Returns whether there are no rules.
    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether it watches this version of the rules.
    pub(crate) fn watches(&self, rules: &Arc<Relabeller>) -> bool {
        Arc::ptr_eq(&self.rules, rules)
    }

    /// Announces the record whose series follow, with its spool positions and the time of its latest sample.
    pub(crate) fn begin_record(&self, positions: Range<u64>, newest_ms: i64) {
        let state = &mut *self.state.lock();
        // A retry reads only the rows of some shards again, which would look like a smaller collection.
        state.is_new = positions.start >= state.end;
        state.end = state.end.max(positions.end);
        // The last values of series that end are 1 ms older than the rest of their collection.
        if state.is_new && newest_ms.abs_diff(state.time_ms) > 1 {
            state.time_ms = newest_ms;
            state.previous = std::mem::take(&mut state.current);
            let last = std::mem::take(&mut state.sample).pop_last();
            state.start = match (&state.previous.collision, last) {
                // A known pair stays in the sample, so that its report lasts.
                (Some(collision), _) => collision.hash,
                (None, Some(((distance, _), _))) => state.start.wrapping_add(distance),
                (None, None) => state.start,
            };
        }
    }

    /// Sets `edited` to the new labels of a series. Returns `false` if it is dropped. `value_ms` is the time of its
    /// last sample; `None` if that is a staleness marker.
    pub(crate) fn apply(
        &self,
        (labels, series): (LabelSet<'_>, Series<'_>),
        sent_as: SentAs,
        value_ms: Option<i64>,
        edited: &mut EditedLabels,
    ) -> bool {
        edited.set_series(labels, series);
        let dropped_by = self
            .rules
            .apply_until_dropped(edited, sent_as != SentAs::Series);
        let state = &mut *self.state.lock();
        if let Some(value_ms) = value_ms.filter(|_| state.is_new) {
            state.current.dropping.extend(dropped_by);
            state.current.keeps_any |= dropped_by.is_none();
            if dropped_by.is_none() && sent_as != SentAs::Part && self.max_compared > 0 {
                let has_bound = sent_as == SentAs::Metric && series.le.is_some();
                let sent = edited
                    .iter()
                    .filter(|(name, _)| !has_bound || *name != "le");
                let hash = hash_of(
                    sent.flat_map(|(name, value)| [name, value])
                        .map(str::as_bytes),
                );
                self.compare(state, (labels, series), hash, value_ms);
            }
        }
        dropped_by.is_none()
    }

    /// Adds a series to the sample, and notes whether another one has the same `hash` of its new labels.
    fn compare(
        &self,
        state: &mut State,
        (labels, series): (LabelSet<'_>, Series<'_>),
        hash: u64,
        value_ms: i64,
    ) {
        let old_labels = || {
            let mut old = EditedLabels::default();
            old.set_series(labels, series);
            old
        };
        let le = series.le.unwrap_or_default();
        let old = hash_of([labels.as_bytes(), series.name.as_bytes(), le.as_bytes()]);
        // The sample has no labels, so the rule is found when the other series of a pair comes again.
        let known = [&mut state.previous.collision, &mut state.current.collision];
        for known in known.into_iter().flatten() {
            if known.pair.contains(&old) && known.rule.is_none() {
                known.rule = self
                    .rules
                    .equalizing_rule(known.labels.clone(), old_labels());
            }
        }
        let key = (hash.wrapping_sub(state.start), value_ms);
        if let Some(other) = state.sample.insert(key, old).filter(|other| *other != old) {
            let pair = [old.min(other), old.max(other)];
            match &state.previous.collision {
                Some(known) if known.pair == pair => state.current.collision = Some(known.clone()),
                _ if state.current.collision.is_some() => {}
                _ => {
                    state.current.collision = Some(Collision {
                        hash,
                        pair,
                        labels: old_labels(),
                        rule: None,
                    });
                }
            }
        }
        if state.sample.len() > self.max_compared {
            state.sample.pop_last();
        }
    }

    /// Returns the effects on the last two collections, because the current one may be incomplete.
    pub(crate) fn effects(&self) -> RuleEffects {
        let State {
            current, previous, ..
        } = &*self.state.lock();
        let collision = previous.collision.as_ref().or(current.collision.as_ref());
        RuleEffects {
            dropping_all: match previous.keeps_any || current.keeps_any {
                true => BTreeSet::new(),
                false => previous.dropping.clone(),
            },
            equal_series: collision.map(|collision| EqualSeries {
                metric: collision.labels.get("__name__").to_owned(),
                rule: collision.rule,
            }),
        }
    }
}

/// Returns the time of the last point, unless it is a staleness marker.
#[inline]
pub(crate) fn value_ms(points: &[Point]) -> Option<i64> {
    let last = points.last()?;
    (!last.is_stale()).then_some(last.timestamp_ms)
}

/// Returns the same as [`value_ms`] for a native histogram.
pub(crate) fn histogram_ms(samples: &[HistogramSample<'_>]) -> Option<i64> {
    let last = samples.last()?;
    (last.sum.to_bits() != Point::STALE).then_some(last.timestamp_ms)
}

fn hash_of<'a>(texts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    texts
        .into_iter()
        .fold(0, |hash, text| xxh3_64_with_seed(text, hash))
}

#[cfg(test)]
mod tests;
