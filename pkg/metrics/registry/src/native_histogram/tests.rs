use std::collections::BTreeMap;
use std::time::Duration;

use super::*;

/// Returns the buckets of a sample.
#[derive(Debug, PartialEq)]
struct Buckets {
    schema: i8,
    spans: Vec<(i32, u32)>,
    counts: Vec<f64>,
    is_restart: bool,
}

struct Histograms {
    native: NativeColumn,
    histograms: NativeHistograms,
}

impl Histograms {
    /// One histogram with schema 0, whose bucket `i` ends at 2^i. Its slot has counted since the
    /// time 0.
    fn new(max_buckets: u32, min_reset_ms: u64) -> Self {
        let min_reset = Duration::from_millis(min_reset_ms);
        Self {
            native: NativeColumn {
                cells: 0..NATIVE_CELLS,
                place: 0,
                buckets: NativeBuckets::new(2.0, max_buckets, min_reset),
            },
            histograms: NativeHistograms::new(1),
        }
    }

    fn add_coarse(&mut self, schema: i8, buckets: &[(i32, f64)]) {
        let addition = Addition {
            settings: self.native.buckets,
            schema,
            buckets: buckets.iter().copied(),
        };
        self.histograms.add(0, 0, &addition);
    }

    fn add(&mut self, keys: impl IntoIterator<Item = i32>) {
        let buckets: Vec<_> = keys.into_iter().map(|key| (key, 1.0)).collect();
        self.add_coarse(0, &buckets);
    }

    fn restarts(&mut self, now_ms: i64) -> bool {
        let is_due = self
            .histograms
            .get(0, 0)
            .is_restart_due(&self.native, 0, now_ms);
        if is_due {
            self.histograms.clear_one(0, 0);
            self.histograms.note_restart(0, 0, now_ms + 1);
        }
        is_due
    }

    fn buckets(&mut self) -> Buckets {
        let cells = [0.0; NATIVE_CELLS];
        let sample = self.histograms.sample(0, &self.native, cells, 0, 1);
        let spans = sample.spans.iter();
        Buckets {
            schema: sample.schema,
            spans: spans.map(|span| (span.offset, span.length)).collect(),
            counts: sample.counts.to_vec(),
            is_restart: sample.is_restart,
        }
    }

    fn by_key(&mut self) -> BTreeMap<i32, f64> {
        let sample = self
            .histograms
            .sample(0, &self.native, [0.0; NATIVE_CELLS], 0, 1);
        let mut counts = sample.counts.iter().copied();
        let mut next = 0;
        let mut by_key = BTreeMap::new();
        for span in sample.spans {
            next += span.offset;
            for _ in 0..span.length {
                by_key.insert(next, counts.next().unwrap());
                next += 1;
            }
        }
        assert_eq!(counts.next(), None);
        by_key.retain(|_, count| *count != 0.0);
        by_key
    }
}

#[test]
fn gaps_of_up_to_two_buckets_do_not_end_a_span() {
    let mut histograms = Histograms::new(0, 0);
    histograms.add([-7, -5, -2, 2, 3, 3]);
    let want = Buckets {
        schema: 0,
        // There are no buckets at -6, and at -4 and -3. Then a gap of three buckets follows.
        spans: vec![(-7, 6), (3, 2)],
        counts: vec![1.0, 0.0, 1.0, 0.0, 0.0, 1.0, 1.0, 2.0],
        is_restart: false,
    };
    assert_eq!(histograms.buckets(), want);
}

#[test]
fn first_span_begins_where_the_first_bucket_is() {
    for (key, spans) in [(1, vec![(1, 1)]), (2, vec![(2, 1)]), (0, vec![(0, 1)])] {
        let mut histograms = Histograms::new(0, 0);
        histograms.add([key]);
        assert_eq!(histograms.buckets().spans, spans);
    }
}

#[test]
fn buckets_double_in_width_until_they_are_few_enough() {
    let mut histograms = Histograms::new(3, 0);
    histograms.add([-3, 0, 1]);
    assert_eq!(histograms.buckets().schema, 0);
    // The keys -3, 0, 1, 2 become -1, 0, 1, 1.
    histograms.add([2]);
    assert_eq!(histograms.buckets().schema, -1);
    let want = BTreeMap::from([(-1, 1.0), (0, 1.0), (1, 2.0)]);
    assert_eq!(histograms.by_key(), want);
    // Counts in finer buckets are added to the coarser ones.
    histograms.add([-2, 2, -1]);
    let want = BTreeMap::from([(-1, 2.0), (0, 2.0), (1, 3.0)]);
    assert_eq!(histograms.by_key(), want);
}

#[test]
fn coarsest_schema_may_have_more_buckets_than_wanted() {
    let mut histograms = Histograms::new(1, 0);
    histograms.add([-1_000, 0, 1_000]);
    assert_eq!(histograms.buckets().schema, -4);
    let want = BTreeMap::from([(-62, 1.0), (0, 1.0), (63, 1.0)]);
    assert_eq!(histograms.by_key(), want);
}

#[test]
fn only_a_widened_histogram_that_is_old_enough_restarts() {
    let mut histograms = Histograms::new(2, 1_000);
    histograms.add([1, 2]);
    assert!(!histograms.restarts(1_000));
    histograms.add([5]);
    assert_eq!(histograms.by_key(), BTreeMap::from([(1, 2.0), (3, 1.0)]));
    assert!(!histograms.restarts(999));
    assert!(histograms.restarts(1_000));
    histograms.add([4]);
    let want = Buckets {
        schema: 0,
        spans: vec![(4, 1)],
        counts: vec![1.0],
        is_restart: true,
    };
    assert_eq!(histograms.buckets(), want);
    histograms.add([1, 2]);
    assert!(!histograms.restarts(2_000));
    assert!(histograms.restarts(2_001));
}

#[test]
fn widening_does_not_lower_a_fractional_count() {
    for buckets in 3..60 {
        let mut histograms = Histograms::new(0, 0);
        let weights = (1..=buckets).map(|key| (key, f64::from(key) / 0.3));
        histograms.add_coarse(0, &weights.collect::<Vec<_>>());
        let count = |histograms: &mut Histograms| histograms.buckets().counts.iter().sum::<f64>();
        let before = count(&mut histograms);
        histograms.add_coarse(-2, &[]);
        assert!(count(&mut histograms) >= before, "{buckets} buckets");
    }
}

#[test]
fn adding_coarser_buckets_makes_the_histogram_coarser() {
    let mut histograms = Histograms::new(0, 0);
    histograms.add([1, 3, 4]);
    histograms.add_coarse(-1, &[(2, 5.0)]);
    assert_eq!(histograms.buckets().schema, -1);
    assert_eq!(histograms.by_key(), BTreeMap::from([(1, 1.0), (2, 7.0)]));
}

#[test]
fn cleared_histogram_begins_as_a_new_one() {
    let mut histograms = Histograms::new(1, 0);
    histograms.add([1, 5]);
    histograms.histograms.note_collected(0, 0);
    assert!(histograms.histograms.get(0, 0).is_collected);
    histograms.histograms.clear(0);
    assert!(!histograms.histograms.get(0, 0).is_collected);
    histograms.add([3]);
    assert_eq!(histograms.buckets().schema, 0);
    assert_eq!(histograms.by_key(), BTreeMap::from([(3, 1.0)]));
}
