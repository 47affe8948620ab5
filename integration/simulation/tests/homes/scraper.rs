//! A model of a scraper, and of the node that passes its requests on to a tenant's home.

use std::sync::mpsc::TryRecvError;

use generator::simulation_access::{Instance, PendingState};
use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series};
use registry::{Registry, Scrape};

use super::Bug;
use super::cluster::Cluster;

const INTERVAL_MS: u64 = 700;

/// Scrapes the large tenant, and checks that the sum of its counters never falls.
#[derive(Debug, Default)]
pub(super) struct Scraper {
    pending: Option<Pending>,
    last: f64,
    pub(super) answers: u64,
    pub(super) violations: Vec<String>,
}

/// A scrape that waits on a home for its copy.
#[derive(Debug)]
struct Pending {
    home: Instance,
    series: PendingState,
}

/// The sum of all samples.
struct Sum(f64);

impl Cluster {
    /// Reads the answer to the last scrape, and starts the next one if it is due.
    pub(super) fn scrape(&mut self) {
        if let Some(pending) = self.scraper.pending.take() {
            match pending.series.try_read(&pending.home) {
                Ok(registry) => {
                    let registry = registry.unwrap();
                    self.scraper.read(&registry, &pending.home, self.now_ms);
                }
                Err(TryRecvError::Empty) => self.scraper.pending = Some(pending),
                Err(TryRecvError::Disconnected) => {}
            }
        }
        if self.options.has_scraper && self.now_ms.is_multiple_of(INTERVAL_MS) {
            // The previous scrape times out.
            self.scraper.pending = self.start_scrape();
        }
    }

    fn start_scrape(&mut self) -> Option<Pending> {
        let tenant = self.tenants[1].clone();
        // The order of the node that the scraper reaches may differ, so every second scrape asks any generator.
        let order = Some(self.order(0, &tenant)).filter(|order| !order.is_empty())?;
        let number = match self.now_ms.is_multiple_of(2 * INTERVAL_MS) {
            true => order[0],
            false => self.pick(&order),
        };
        let homes = self.nodes[number].accepting()?;
        let instance = homes.tenants().get(&tenant)?;
        let reads_the_registry = match self.options.bug {
            Some(Bug::AnswersScrapesItself) => !instance.is_home(),
            Some(Bug::AnswersScrapesBeforeTheCopy) => instance.is_home(),
            _ => false,
        };
        if reads_the_registry {
            self.scraper
                .read(&instance.registry(), &instance, self.now_ms);
            return None;
        }
        Some(Pending {
            series: homes.scrape(&tenant, self.now()),
            home: instance,
        })
    }
}

impl Scraper {
    fn read(&mut self, registry: &Registry, instance: &Instance, at_ms: u64) {
        let scrape = Scrape {
            now_ms: instance.clock().unix_millis(),
            ..Scrape::default()
        };
        let mut sum = Sum(0.0);
        for family in registry.families(scrape.now_ms) {
            registry.scrape(&family, scrape, &mut sum, |_| true);
        }
        let (last, sum) = (self.last, sum.0);
        if sum < last {
            let violation = format!("at {at_ms} ms {sum} spans are scraped, after {last}");
            self.violations.push(violation);
        }
        self.last = sum;
        self.answers += 1;
    }
}

impl SampleSink for Sum {
    fn label_set(&mut self, _: LabelSet<'_>) {}

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        self.0 += points.iter().map(|point| point.value).sum::<f64>();
    }

    fn histogram(&mut self, name: &str, _: &[HistogramSample<'_>], _: &[Exemplar]) {
        unreachable!("{name} is not configured");
    }
}
