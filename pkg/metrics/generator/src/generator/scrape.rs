//! Provides a tenant's series for a scrape. The crate `exposition` formats them, and `node` has the endpoint.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use model::TenantId;
use overrides::TenantConfig;
use registry::{Registry, Scrape, Scraped};
use xxhash_rust::xxh3::xxh3_64;

use crate::generator::Generator;
use crate::tenants::instance::{Instance, saved_labels};
use crate::tenants::round::SafeState;

/// How long a scrape in a cluster waits until the next generator has a copy of the series.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A tenant whose series this generator has. Its instance stays in memory until this is dropped.
#[derive(Debug)]
pub struct ScrapeTarget {
    generator: Generator,
    tenant: TenantId,
    instance: Arc<Instance>,
}

/// The series and labels for the response to one scrape.
#[derive(Debug)]
pub struct ScrapedSeries {
    /// A copy of the series.
    pub registry: Arc<Registry>,
    /// How to read it.
    pub scrape: Scrape,
    /// The labels to add to all series.
    pub external_labels: Vec<(String, String)>,
}

/// A scrape that waits for a safe state.
#[derive(Debug)]
pub(crate) struct PendingScrape {
    scrape: Scrape,
    /// The group of the scraper, if it stores what it scrapes.
    group: Option<u64>,
    pub(crate) answer: mpsc::Receiver<SafeState>,
}

/// A scraper's identity and visits, as one node knows them. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scraper {
    /// Its program and name. Clients for which these are equal may be one, whatever their addresses.
    pub group: Vec<u8>,
    /// The time of its last scrape of the tenant on this node. Without one, the start of the oldest series that
    /// can be new to it.
    pub last_ms: i64,
    /// The time at which it began to scrape, as far as this node can tell.
    pub first_ms: i64,
}

impl Generator {
    /// Notes the request of a scraper that stores a tenant's series, even if this generator cannot answer it.
    pub fn note_scraper(&self, tenant: &TenantId) {
        // Clients choose the ids, so unknown tenants must take no memory.
        if let Some(homes) = &self.homes
            && self.tenants.get(tenant).is_some()
        {
            homes.announce_scraper(tenant);
        }
    }

    /// Returns a tenant for a scrape; `None` if it has no instance, or this generator is not its home.
    pub fn scrape_target(&self, tenant: &TenantId) -> Option<ScrapeTarget> {
        let instance = self.tenants.get(tenant)?;
        instance.is_home().then(|| ScrapeTarget {
            generator: self.clone(),
            tenant: tenant.clone(),
            instance,
        })
    }
}

impl ScrapeTarget {
    /// Returns the settings by which the tenant's spans are counted now.
    pub fn config(&self) -> Arc<TenantConfig> {
        self.instance.config()
    }

    /// Returns the number of active series.
    pub fn active_series(&self) -> u64 {
        self.instance.registry().active().series
    }

    /// Records the label in which a scraper stores the tenant's id, for the queries on the pages.
    pub fn note_target_label(&self, name: &str) {
        self.instance.activity.note_target_label(name);
    }

    /// Returns the series for a scraper, or for another client; `None` if they cannot be saved or confirmed. Blocks.
    ///
    /// These series are on disk, or the next generator has confirmed them. After a crash, counters continue from those,
    /// and a scraper that had seen higher values would take that for a reset.
    pub fn series(
        &self,
        scraper: Option<&Scraper>,
        takes_exemplars: bool,
    ) -> Option<ScrapedSeries> {
        // A second attempt follows if the settings change during the first one.
        for _ in 0..2 {
            let pending = self.request(scraper, takes_exemplars, Instant::now());
            let safe = pending.answer.recv_timeout(CONFIRMATION_TIMEOUT).ok()?;
            if let Some(series) = self.read(&pending, &safe) {
                if let Some(usage) = &self.generator.dependencies().usage {
                    usage.flush_blocking();
                }
                return Some(series);
            }
        }
        None
    }

    /// Asks for a round that makes the series safe.
    pub(crate) fn request(
        &self,
        scraper: Option<&Scraper>,
        takes_exemplars: bool,
        now: Instant,
    ) -> PendingScrape {
        let instance = &self.instance;
        instance.waiting_spans().expire();
        let time = instance.tenant_time();
        let now_ms = time.ms();
        if takes_exemplars {
            instance.note_exemplar_scrape(time);
            // The scrape reads a copy, so it would not mark them in the live registry.
            instance.registry().mark_exemplars_as_scraped(now_ms);
        }
        let group = scraper.map(|scraper| xxh3_64(&scraper.group));
        let last_ms = scraper
            .zip(group)
            .map(|(scraper, group)| self.zeros_after_ms(scraper, group));
        let (sender, answer) = mpsc::sync_channel(1);
        match self.generator.homes() {
            Some(homes) => homes.scrape(&self.tenant, sender, now),
            None => instance.run_round(None, Some(sender), &self.generator.tenants),
        }
        let scrape = Scrape {
            now_ms,
            takes_exemplars,
            last_ms,
        };
        PendingScrape {
            scrape,
            group,
            answer,
        }
    }

    /// Returns the series of a safe state; `None` if the settings have changed since its round began. The scraper
    /// could then see a new metric before its zero.
    pub(crate) fn read(&self, pending: &PendingScrape, safe: &SafeState) -> Option<ScrapedSeries> {
        let (instance, scrape) = (&self.instance, pending.scrape);
        let registry = instance.role().registry_of(&safe.state).ok()?;
        if !Arc::ptr_eq(&safe.config, &instance.config()) {
            return None;
        }
        if let Some((group, started_until_ms)) = pending.group.zip(scrape.last_ms) {
            let scraped = Scraped {
                round: safe.round,
                counted_before_ms: scrape.now_ms,
                started_until_ms,
            };
            let now_ms = instance.clock.unix_millis();
            instance.scrape_marks.note_scraped(group, scraped, now_ms);
        }
        Some(ScrapedSeries {
            registry,
            scrape,
            external_labels: saved_labels(&safe.state).unwrap_or_default(),
        })
    }

    /// Returns the time after which series have started that a scraper gets as 0. The next round makes it a part of
    /// the state that older ones have shown their values.
    fn zeros_after_ms(&self, scraper: &Scraper, group: u64) -> i64 {
        let (instance, marks) = (&self.instance, &self.instance.scrape_marks);
        // A state that 0.1.0 has saved can lack the mark, although the scraper has seen older series.
        let unknown = || scraper.first_ms.max(instance.role().home_since_ms() - 1);
        let after_ms = marks
            .get(group)
            .unwrap_or_else(unknown)
            .max(scraper.last_ms);
        // The mark stands still while no series starts, so that the state of an idle tenant does not change.
        let shown_ms = after_ms.min(instance.registry().newest_start_ms());
        marks.advance(group, shown_ms, instance.clock.unix_millis());
        after_ms
    }
}
