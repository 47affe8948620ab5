//! A model of a scraper behind a load balancer with two addresses.

use std::collections::HashMap;
use std::sync::mpsc::TryRecvError;

use generator::simulation_access::{PendingScrape, Tenants};
use generator::{ScrapedSeries, Scraper};
use model::TenantId;

use super::deployment::Deployment;
use super::destination::Destination;
use crate::cluster::TICK_MS;

/// The time after which a scrape fails, in milliseconds.
const TIMEOUT_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(super) struct Prometheus {
    pub(super) stored: Destination,
    /// The last scrape of each tenant from each address, as the present processes know it.
    pub(super) visits: HashMap<(TenantId, bool), i64>,
}

impl Prometheus {
    /// Scrapes a tenant if it has a home. Returns whether it has got the series.
    pub(super) fn scrape(
        &mut self,
        deployment: &mut Deployment,
        tenant: &TenantId,
        address: bool,
    ) -> bool {
        let generators = deployment.generators();
        let Some(target) = generators.iter().find_map(|it| it.scrape_target(tenant)) else {
            return false;
        };
        let key = (tenant.clone(), address);
        let scraper = Scraper {
            group: Vec::new(),
            last_ms: self.visits.get(&key).copied().unwrap_or(0),
            first_ms: 0,
        };
        let pending = PendingScrape::request(&target, &scraper, deployment.now());
        for _ in 0..TIMEOUT_MS / TICK_MS {
            let answer = pending.try_read(&target);
            deployment.wait(TICK_MS);
            match answer {
                Ok(Some(series)) => {
                    self.visits.insert(key, series.scrape.now_ms);
                    self.store(tenant, series, deployment.now_ms());
                    return true;
                }
                Err(TryRecvError::Empty) => {}
                Ok(None) | Err(TryRecvError::Disconnected) => break,
            }
        }
        false
    }

    fn store(&mut self, tenant: &TenantId, series: ScrapedSeries, now_ms: u64) {
        let ScrapedSeries {
            registry,
            mut scrape,
            external_labels,
        } = series;
        // A scraper uses its own clock.
        scrape.now_ms = now_ms as i64;
        for family in registry.families_for(scrape) {
            let mut sink = self.stored.sink(tenant, &external_labels);
            registry.scrape(&family, scrape, &mut sink, |_| true);
            drop(sink);
            registry.scrape_queued(&family, scrape, &mut self.stored.sink(tenant, &[]), |_| {
                true
            });
        }
    }
}

/// Returns whether the home of a tenant expects a scraper, and the length of its longest queue for one.
pub(super) fn state_of(deployment: &Deployment, tenant: &TenantId) -> (bool, usize) {
    let generators = deployment.generators();
    let instances = generators
        .iter()
        .filter_map(|it| Tenants::of(it).get(tenant));
    let Some(home) = instances.into_iter().find(|it| it.is_home()) else {
        return (false, 0);
    };
    (home.expects_scraper(), home.registry().unscraped_depth())
}
