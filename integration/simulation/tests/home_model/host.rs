//! A host with one counter, whose value shows which pushes it has counted.

use bytes::Bytes;
use homes::{Collection, Event, Host, Increments, Request, Snapshot, Ticket};

use crate::Bug;
use crate::node::index;

/// A number of spans. Push `n` has 4ⁿ spans, so the number also says which pushes it counts, and how often.
pub(crate) type Spans = u32;

/// The bits of pushes that count twice. A replaced home may have such a value, but must never write it.
pub(crate) const TWICE: Spans = 0xAAAA_AAAA;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Sample {
    pub(crate) ms: i64,
    pub(crate) term: u64,
    pub(crate) value: Spans,
}

/// The effects of one step outside its generator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Effects {
    pub(crate) requests: Vec<(usize, Request, Ticket)>,
    pub(crate) samples: Vec<Sample>,
    /// The spans that were reported as possibly lost.
    pub(crate) reported: Spans,
    /// The spans that a crash has taken with it.
    pub(crate) crashed: Spans,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counter {
    pub(crate) bug: Option<Bug>,
    pub(crate) clock_ms: i64,
    pub(crate) effects: Effects,
    number: u64,
    series: Option<Series>,
    /// The spans that are in no snapshot and no increments.
    new: Spans,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Series {
    term: u64,
    value: Spans,
    has_zero_sample: bool,
    last_sample_ms: i64,
    held: Vec<Sample>,
}

pub(crate) fn spans_in(body: &Bytes) -> Spans {
    body.first_chunk().copied().map_or(0, Spans::from_le_bytes)
}

fn encode(spans: Spans, has_zero_sample: bool) -> Bytes {
    spans
        .to_le_bytes()
        .into_iter()
        .chain([has_zero_sample.into()])
        .collect()
}

impl Counter {
    pub(crate) fn new(bug: Option<Bug>, clock_ms: i64) -> Self {
        Self {
            bug,
            clock_ms,
            ..Self::default()
        }
    }

    pub(crate) fn add(&mut self, spans: Spans) {
        self.new += spans;
        if let Some(series) = &mut self.series {
            series.value += spans;
        }
    }
}

impl Host for Counter {
    fn is_closed(&self) -> bool {
        false
    }

    fn lacks_processors(&self) -> bool {
        false
    }

    fn is_delivered(&self) -> bool {
        true
    }

    fn now_ms(&self) -> i64 {
        self.clock_ms
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn send(&mut self, to: &str, request: Request, ticket: Ticket) {
        self.effects.requests.push((index(to), request, ticket));
    }

    fn become_home(&mut self, state: Option<&Bytes>, after_ms: i64) -> Option<bool> {
        self.series = Some(Series {
            value: state.map_or(0, spans_in),
            has_zero_sample: state.is_some_and(|body| body.last() == Some(&1)),
            last_sample_ms: if self.bug == Some(Bug::OwnClockOnly) {
                0
            } else {
                after_ms
            },
            ..Series::default()
        });
        let new = std::mem::take(&mut self.new);
        self.add(new);
        Some(state.is_some())
    }

    fn become_helper(&mut self) -> Option<Snapshot> {
        let snapshot = self.snapshot();
        self.series = None;
        Some(snapshot)
    }

    fn hold(&mut self, collection: Option<Collection>) -> bool {
        let series = self.series.as_mut().unwrap();
        if collection.is_none() || series.value == 0 {
            return false;
        }
        let zero = (!series.has_zero_sample).then_some(0);
        for value in zero.into_iter().chain([series.value]) {
            let ms = self.clock_ms.max(series.last_sample_ms + 1);
            series.held.push(Sample {
                ms,
                term: series.term,
                value,
            });
            series.last_sample_ms = ms;
        }
        series.has_zero_sample = true;
        true
    }

    fn snapshot(&mut self) -> Snapshot {
        let series = self.series.as_ref().unwrap();
        Snapshot {
            body: encode(series.value, series.has_zero_sample),
            spans: std::mem::take(&mut self.new).into(),
            last_sample_ms: series.last_sample_ms,
            reserved_ms: 0,
        }
    }

    fn write(&mut self, _has_copy: bool) {
        self.effects
            .samples
            .append(&mut self.series.as_mut().unwrap().held);
    }

    fn has_counts(&self) -> bool {
        self.series.is_none() && self.new != 0
    }

    fn has_urgent_counts(&self) -> bool {
        false
    }

    fn take_counts(&mut self) -> Option<(Bytes, u64)> {
        let spans = self.has_counts().then(|| std::mem::take(&mut self.new))?;
        Some((encode(spans, false), spans.into()))
    }

    fn add_counts(&mut self, _source: &str, increments: &Increments) {
        self.add(spans_in(&increments.body));
    }

    fn counts_between(&mut self, earlier: &Bytes, later: &Bytes, spans: u64) -> Option<Bytes> {
        let added = spans_in(later) - spans_in(earlier);
        assert_eq!(u64::from(added), spans);
        (added != 0 && self.bug != Some(Bug::ReplacedHomeDiscards)).then(|| encode(added, false))
    }

    fn report(&mut self, event: Event<'_>) {
        match (event, &mut self.series) {
            (Event::PossiblyLost(spans), _) => {
                self.effects.reported |= Spans::try_from(spans).unwrap()
            }
            (Event::Transition { term, .. }, Some(series)) => series.term = term,
            _ => {}
        }
    }
}
