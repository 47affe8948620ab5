//! A workload: a pool of request templates, generated before the first request is sent.

use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use telemetry::Expected as _;

use crate::ground_truth::{Rules, TraceEdges};
use crate::reference_profile::ReferenceProfile;
use crate::request_queue::{Part, Scatter};
use crate::request_template::{Churn, Template, mix};
use crate::topology::Topology;
use crate::trace::Trace;

/// The source of traces.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a run has only one")]
pub(crate) enum Source {
    /// A model of services that call each other.
    Topology(Topology),
    /// The reference profile.
    Reference(ReferenceProfile),
}

/// A source of traces with the pool of requests generated from it.
#[derive(Debug)]
pub(crate) struct Workload {
    source: Source,
    random: StdRng,
    scatter: Scatter,
    /// Separate from `random`, so that the same seed generates the same traces with any [`Scatter`].
    scatter_random: StdRng,
    /// The rules by which spans make edges; `None` if edges are not needed.
    rules: Option<Rules>,
    batches: Vec<Arc<Batch>>,
    churn_percent: f64,
}

/// A group of traces and the requests that contain them.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The requests: one, unless traces are split.
    pub(crate) parts: Vec<Part>,
    /// The edges of the traces; empty if they are not needed.
    pub(crate) graph: TraceEdges,
    /// The number of spans in all requests.
    pub(crate) spans: u64,
}

/// The sizes of requests and of the pool.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// The minimum number of spans in a request. Whole traces are added until it is reached.
    pub(crate) spans_per_request: u64,
    /// The minimum number of spans in the pool. The pool of the reference profile has all of its label
    /// sets instead.
    pub(crate) pool: u64,
}

impl Sizes {
    /// Returns the sizes for a rate in spans per second; `None` means as fast as possible.
    ///
    /// At a low rate, requests are small and there are several per second, as from SDKs.
    pub(crate) fn for_rate(rate: Option<f64>) -> Self {
        const REQUESTS_PER_SECOND: f64 = 5.0;
        let spans_per_request =
            rate.map_or(512.0, |rate| (rate / REQUESTS_PER_SECOND).clamp(1.0, 512.0));
        Self {
            spans_per_request: spans_per_request as u64,
            pool: 20_000,
        }
    }
}

impl Workload {
    /// Generates the pool of templates. With `rules`, also computes the edges of each batch.
    pub(crate) fn new(
        source: Source,
        sizes: Sizes,
        seed: u64,
        churn_percent: f64,
        scatter: Scatter,
        rules: Option<Rules>,
    ) -> Self {
        let mut workload = Self {
            source,
            random: StdRng::seed_from_u64(seed),
            scatter,
            scatter_random: StdRng::seed_from_u64(mix(seed)),
            rules,
            batches: Vec::new(),
            churn_percent,
        };
        match &workload.source {
            Source::Topology(_) => {
                let mut spans = 0;
                while spans < sizes.pool {
                    let traces = workload.traces(sizes.spans_per_request);
                    spans += workload.add(&traces);
                }
            }
            Source::Reference(profile) => {
                const MIN_BATCHES: usize = 16;
                let all = profile.traces_to_see_all();
                let mut generated = 0;
                while generated < all || workload.batches.len() < MIN_BATCHES {
                    let traces = workload.traces(sizes.spans_per_request);
                    generated += traces.len();
                    workload.add(&traces);
                }
            }
        }
        workload
    }

    /// Returns a batch by its number. Numbers beyond the pool start again at its beginning.
    pub(crate) fn batch(&self, number: u64) -> Option<Arc<Batch>> {
        let index = number % self.batches.len().max(1) as u64;
        self.batches.get(index as usize).cloned()
    }

    /// Generates a batch of exactly `spans` spans, for the end of a run.
    pub(crate) fn batch_of(&mut self, spans: u64) -> Arc<Batch> {
        let mut traces = self.traces(spans);
        let sum = |traces: &[Trace]| traces.iter().map(|trace| trace.len() as u64).sum::<u64>();
        let excess = sum(&traces).saturating_sub(spans);
        if let Some(last) = traces.last_mut() {
            // Parents come before children, so none is cut off.
            last.truncate(last.len().saturating_sub(excess as usize));
        }
        Arc::new(self.encode(&traces))
    }

    /// Returns the progress of replacing label sets.
    pub(crate) fn churn(&self, elapsed: Duration) -> Churn {
        match &self.source {
            Source::Topology(_) => Churn::default(),
            Source::Reference(profile) => profile.churn(self.churn_percent, elapsed),
        }
    }

    /// Returns the age of all spans when they are sent.
    pub(crate) fn delay(&self) -> Duration {
        match &self.source {
            Source::Topology(topology) => topology.delay(),
            Source::Reference(_) => Duration::ZERO,
        }
    }

    fn add(&mut self, traces: &[Trace]) -> u64 {
        let batch = self.encode(traces);
        let spans = batch.spans;
        self.batches.push(Arc::new(batch));
        spans
    }

    fn encode(&mut self, traces: &[Trace]) -> Batch {
        let mut delays: Vec<_> = (0..self.scatter.requests())
            .map(|request| self.scatter.delay(request))
            .collect();
        // The number of the request that each span is in.
        let mut request_of = Vec::new();
        for span in traces.iter().flatten() {
            request_of.push(match span.overrun {
                Some(overrun) => {
                    let known = delays.iter().position(|delay| *delay == overrun);
                    known.unwrap_or_else(|| {
                        delays.push(overrun);
                        delays.len() - 1
                    })
                }
                None if self.scatter.is_whole() => 0,
                None => self.scatter.choose(&mut self.scatter_random),
            });
        }
        let resources = match &self.source {
            Source::Topology(topology) => topology.resources(),
            Source::Reference(profile) => profile.resources(),
        };
        let parts = delays.iter().enumerate().filter_map(|(request, delay)| {
            let is_in = |span: u32| request_of.get(span as usize) == Some(&request);
            let template = Template::encode(traces, resources, is_in);
            (template.spans() > 0).then(|| Part {
                template: Arc::new(template),
                delay: *delay,
            })
        });
        let parts = parts.collect();
        let mut graph = TraceEdges::default();
        if let Some(rules) = self.rules {
            let delay = |request: &usize| delays.get(*request).copied().expected();
            let mut delays = request_of.iter().filter_map(delay);
            for trace in traces {
                let of_trace: Vec<_> = delays.by_ref().take(trace.len()).collect();
                graph.add(trace, resources, &of_trace, rules);
            }
        }
        Batch {
            parts,
            graph,
            spans: request_of.len() as u64,
        }
    }

    fn traces(&mut self, spans: u64) -> Vec<Trace> {
        let mut traces = Vec::new();
        let mut sum = 0;
        while sum < spans {
            let trace = match &mut self.source {
                Source::Topology(topology) => topology.trace(&mut self.random),
                Source::Reference(profile) => profile.trace(&mut self.random),
            };
            sum += trace.len().max(1) as u64;
            traces.push(trace);
        }
        traces
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference_profile::SPANS_PER_REQUEST;
    use crate::request_template::tests::decoded;
    use crate::topology::WEB_SHOP;

    #[test]
    fn last_request_has_exactly_the_spans_that_are_left() {
        let topology = Topology::parse(WEB_SHOP).unwrap();
        let sizes = Sizes {
            spans_per_request: 50,
            pool: 100,
        };
        let source = Source::Topology(topology);
        let mut workload = Workload::new(source, sizes, 1, 0.0, Scatter::default(), None);
        assert!(workload.batch(0).unwrap().spans >= 50);
        for spans in [1, 7, 50, 333] {
            let batch = workload.batch_of(spans);
            assert_eq!((batch.spans, batch.parts.len()), (spans, 1));
            let request = decoded(&batch.parts[0].template, 1, Churn::default());
            let ids: Vec<_> = request.spans().map(|(_, span)| &span.span_id).collect();
            assert_eq!(ids.len() as u64, spans);
            for (_, span) in request.spans() {
                assert!(span.parent_span_id.is_empty() || ids.contains(&&span.parent_span_id));
            }
        }
    }

    #[test]
    fn requests_of_the_reference_profile_can_be_smaller() {
        for (spans_per_request, want) in [(SPANS_PER_REQUEST, 315), (20, 21)] {
            let source = Source::Reference(ReferenceProfile::new(5_000));
            let sizes = Sizes {
                spans_per_request,
                pool: 0,
            };
            let workload = Workload::new(source, sizes, 1, 0.0, Scatter::default(), None);
            assert_eq!(workload.batch(0).unwrap().spans, want);
        }
    }

    #[test]
    fn low_rates_have_small_requests() {
        assert_eq!(Sizes::for_rate(Some(1.0)).spans_per_request, 1);
        assert_eq!(Sizes::for_rate(Some(500.0)).spans_per_request, 100);
        assert_eq!(Sizes::for_rate(Some(1e6)).spans_per_request, 512);
        assert_eq!(Sizes::for_rate(None).spans_per_request, 512);
    }
}
