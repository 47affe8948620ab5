//! The progress of a tenant's scrapers. The marks are part of its state.
//!
//! A scraper gets a new series as 0 first. A 0 after a value would make it count that value twice. Scrapers with the
//! same program and name may be one behind a load balancer, so they form a group that shares a mark.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use proto::cluster::ScrapeMark;
use registry::Scraped;

/// The most groups of a tenant. Clients choose the values that identify them.
const MAX_GROUPS: usize = 100;

/// How long last values wait for a group after its last scrape, in milliseconds. Prometheus shows a series for five
/// minutes, so scrapes are at most two minutes apart.
pub(crate) const SCRAPER_PATIENCE_MS: u64 = 150_000;

/// The progress of a group before its first scrape on this generator.
const NOTHING: Scraped = Scraped {
    round: 0,
    counted_before_ms: 0,
    started_until_ms: 0,
};

/// The groups of scrapers, by the hash of their program and name.
#[derive(Debug, Default)]
pub(crate) struct ScrapeMarks {
    groups: Mutex<BTreeMap<u64, Group>>,
    rounds: AtomicI64,
}

/// Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
struct Group {
    /// The mark: the time until which series have started that one of its scrapers may have seen with a value.
    shown_ms: i64,
    /// The time of its last scrape. Before the first, that of its request or of the import of its mark.
    visited_ms: i64,
    /// The progress after its last scrape.
    scraped: Scraped,
}

impl ScrapeMarks {
    pub(crate) fn get(&self, group: u64) -> Option<i64> {
        Some(self.groups.lock().get(&group)?.shown_ms)
    }

    /// Moves the mark of a group forward.
    pub(crate) fn advance(&self, group: u64, shown_ms: i64, now_ms: i64) {
        let groups = &mut *self.groups.lock();
        if groups.len() >= MAX_GROUPS && !groups.contains_key(&group) {
            let oldest = groups
                .iter()
                .min_by_key(|(_, it)| (it.visited_ms, it.shown_ms));
            if let Some(oldest) = oldest.map(|(group, _)| *group) {
                groups.remove(&oldest);
            }
        }
        let group = groups.entry(group).or_insert(Group::new(shown_ms, now_ms));
        group.shown_ms = shown_ms.max(group.shown_ms);
    }

    /// Notes what a scrape of a group gets.
    pub(crate) fn note_scraped(&self, id: u64, scraped: Scraped, now_ms: i64) {
        for (other, group) in &mut *self.groups.lock() {
            if *other == id {
                (group.scraped, group.visited_ms) = (scraped, now_ms);
            } else if group.scraped == NOTHING {
                // An imported mark can be from long ago. Its group must not delay one that is here.
                group.visited_ms = 0;
            }
        }
    }

    /// Returns what all groups with a recent visit have got; `None` if there are none.
    pub(crate) fn scraped(&self, now_ms: i64) -> Option<Scraped> {
        let groups = self.groups.lock();
        let recent = groups
            .values()
            .filter(|it| it.visited_ms.abs_diff(now_ms) <= SCRAPER_PATIENCE_MS);
        recent.map(|it| it.scraped).reduce(|one, other| Scraped {
            round: one.round.min(other.round),
            counted_before_ms: one.counted_before_ms.min(other.counted_before_ms),
            started_until_ms: one.started_until_ms.min(other.started_until_ms),
        })
    }

    /// Returns the number of a new round.
    pub(crate) fn next_round(&self) -> i64 {
        self.rounds.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns a number that changes with the marks.
    pub(super) fn checksum(&self) -> u64 {
        let groups = self.groups.lock();
        let mixed = groups
            .iter()
            .map(|(id, it)| id.wrapping_add_signed(it.shown_ms));
        mixed.fold(0, u64::wrapping_add)
    }

    pub(super) fn export(&self) -> Vec<ScrapeMark> {
        let mark = |(&group, it): (_, &Group)| ScrapeMark {
            group,
            shown_ms: it.shown_ms,
        };
        self.groups.lock().iter().map(mark).collect()
    }

    /// Replaces the marks by those of a state. Its groups are expected to return.
    pub(super) fn import(&self, marks: &[ScrapeMark], now_ms: i64) {
        let groups = marks
            .iter()
            .map(|mark| (mark.group, Group::new(mark.shown_ms, now_ms)));
        *self.groups.lock() = groups.collect();
    }
}

impl Group {
    fn new(shown_ms: i64, visited_ms: i64) -> Self {
        Self {
            shown_ms,
            visited_ms,
            scraped: NOTHING,
        }
    }
}
