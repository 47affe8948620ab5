//! A queue of generated requests. To test servers, it can split traces over several requests, delay
//! spans, shuffle requests and send them twice.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::request_template::{Template, TemplateValues, mix};

/// How the spans of a trace are distributed over requests.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Scatter {
    /// The number of requests for the spans of a trace, at least 1.
    pub(crate) split: usize,
    /// Groups of spans that are sent later than the rest of their trace.
    pub(crate) late: Vec<Late>,
}

/// A percentage of spans that is sent late.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Late {
    /// The percentage of all spans.
    pub(crate) percent: f64,
    /// The delay after the rest of the trace.
    pub(crate) by: Duration,
}

/// One of the requests of a batch. The requests of a batch share traces.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    /// The spans of the request.
    pub(crate) template: Arc<Template>,
    /// The delay after the rest of the batch; zero if the request is on time.
    pub(crate) delay: Duration,
}

/// A request in the queue.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    /// The spans of the request.
    pub(crate) template: Arc<Template>,
    /// The ids and times of the spans.
    pub(crate) values: TemplateValues,
    /// The number of the batch.
    pub(crate) batch: u64,
    /// The earliest time to send the request, since the start of the run.
    pub(crate) not_before: Duration,
    /// Whether to send the same bytes again after the response.
    pub(crate) repeat: bool,
}

/// Generated requests that are not sent yet.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    random: StdRng,
    window: usize,
    repeat_percent: f64,
    on_time: VecDeque<Outgoing>,
    /// For each delay, its requests in the order of their times.
    late: BTreeMap<Duration, VecDeque<Outgoing>>,
}

impl Default for Scatter {
    fn default() -> Self {
        Self {
            split: 1,
            late: Vec::new(),
        }
    }
}

impl Scatter {
    /// Returns whether each request contains whole traces.
    pub(crate) fn is_whole(&self) -> bool {
        self.split <= 1 && self.late.is_empty()
    }

    /// Returns the number of requests of a batch: first those on time, then one for each entry of
    /// [`Scatter::late`].
    pub(crate) fn requests(&self) -> usize {
        self.split.max(1) + self.late.len()
    }

    /// Chooses a random request of the batch for a span.
    pub(crate) fn choose(&self, random: &mut StdRng) -> usize {
        let mut percent = random.random::<f64>() * 100.0;
        let split = self.split.max(1);
        for (number, late) in self.late.iter().enumerate() {
            if percent < late.percent {
                return split + number;
            }
            percent -= late.percent;
        }
        random.random_range(0..split)
    }

    /// Returns the index in [`Scatter::late`] of a request; `None` if it is on time.
    fn late(&self, request: usize) -> Option<usize> {
        request.checked_sub(self.split.max(1))
    }

    /// Returns the delay of a request.
    pub(crate) fn delay(&self, request: usize) -> Duration {
        let late = self.late(request).and_then(|number| self.late.get(number));
        late.map_or(Duration::ZERO, |late| late.by)
    }
}

impl RequestQueue {
    /// Creates an empty queue that shuffles requests in groups of `window`.
    pub(crate) fn new(window: usize, repeat_percent: f64, seed: u64) -> Self {
        Self {
            random: StdRng::seed_from_u64(mix(seed)),
            window,
            repeat_percent,
            on_time: VecDeque::new(),
            late: BTreeMap::new(),
        }
    }

    /// Returns whether the queue has no requests, except late ones.
    pub(crate) fn is_empty(&self) -> bool {
        self.on_time.is_empty()
    }

    /// Returns whether there are enough requests to shuffle.
    pub(crate) fn is_full(&self) -> bool {
        self.on_time.len() >= self.window
    }

    /// Adds the requests of a batch. Returns the number of spans that will be sent twice.
    pub(crate) fn add(
        &mut self,
        batch: u64,
        parts: &[Part],
        values: TemplateValues,
        now: Duration,
    ) -> u64 {
        let mut repeated = 0;
        for (part, number) in parts.iter().zip(0_u64..) {
            // Not from `random`, whose state depends on timing: the same seed must always repeat
            // the same requests.
            let percent = mix(values.seed ^ number << 40) % 100_000;
            let repeat = (percent as f64) < self.repeat_percent * 1_000.0;
            if repeat {
                repeated += part.template.spans();
            }
            let mut outgoing = Outgoing {
                template: Arc::clone(&part.template),
                values,
                batch,
                not_before: Duration::ZERO,
                repeat,
            };
            if part.delay.is_zero() {
                self.on_time.push_back(outgoing);
            } else {
                outgoing.not_before = now + part.delay;
                self.late.entry(part.delay).or_default().push_back(outgoing);
            }
        }
        repeated
    }

    /// Shuffles the requests that are on time, if the window is larger than 1.
    pub(crate) fn shuffle(&mut self) {
        if self.window > 1 {
            self.on_time.make_contiguous().shuffle(&mut self.random);
        }
    }

    /// Removes and returns the next late request whose time has come.
    pub(crate) fn due(&mut self, now: Duration) -> Option<Outgoing> {
        let next = self.next_late()?;
        let is_due = next.front().is_some_and(|next| next.not_before <= now);
        is_due.then(|| next.pop_front()).flatten()
    }

    /// Removes and returns the next request. Late ones follow when there are no others.
    pub(crate) fn next(&mut self) -> Option<Outgoing> {
        match self.on_time.pop_front() {
            Some(next) => Some(next),
            None => self.next_late()?.pop_front(),
        }
    }

    /// Returns the queue whose first request is due next.
    fn next_late(&mut self) -> Option<&mut VecDeque<Outgoing>> {
        let queues = self.late.values_mut();
        let waiting = queues.filter(|queue| !queue.is_empty());
        waiting.min_by_key(|queue| queue.front().map(|next| next.not_before))
    }
}

#[cfg(test)]
mod tests;
