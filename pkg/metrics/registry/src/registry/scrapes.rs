//! The operations on a registry for scrapes.

use model::SampleSink;

use super::Registry;
use crate::binary_format::RestoreError;
use crate::scrape::{Family, Queued, Scrape};
use crate::snapshot::SnapshotHeader;
use crate::unscraped::Scraped;
use crate::walk::Walk;

impl Registry {
    /// Returns the time at which the newest label set started, in milliseconds since the Unix epoch.
    pub fn newest_start_ms(&self) -> i64 {
        // Tables of entries can disappear, so they stay locked.
        let entries = self.unscraped.entries.lock();
        let slots = entries
            .list
            .iter()
            .flat_map(|it| it.slots.active(0..it.slots.len()));
        let of_entries = slots.fold(0, |newest_ms, slot| slot.head.started_ms.max(newest_ms));
        drop(entries);
        let (count, mut newest_ms) = (self.tables.lock().list.len(), of_entries);
        for index in 0..count {
            let mut walk = Walk::new(&self.tables, index).in_steps_of(4_096);
            while let Some((table, numbers)) = walk.next_slots() {
                let starts = table.slots.range(numbers).map(|slot| slot.head.started_ms);
                newest_ms = starts.fold(newest_ms, i64::max);
            }
        }
        newest_ms
    }

    /// Merges the lanes and returns the metrics for a scrape.
    pub fn families(&self, now_ms: i64) -> Vec<Family> {
        Family::all_of(&self.merged(now_ms).lock())
    }

    /// Does the same with the metrics that have ended, if the scraper has still to get their last values.
    pub fn families_for(&self, scrape: Scrape) -> Vec<Family> {
        let mut families = self.families(scrape.now_ms);
        if scrape.last_ms.is_some() {
            Family::add_queued(&mut families, &self.unscraped.entries.lock());
        }
        families
    }

    /// Writes the series of one metric to `sink`, as the scraper needs them. After every few slots,
    /// `should_continue` decides whether to continue.
    pub fn scrape<S: SampleSink>(
        &self,
        family: &Family,
        scrape: Scrape,
        sink: &mut S,
        should_continue: impl FnMut(&mut S) -> bool,
    ) {
        let queued = self.queued(family, scrape);
        scrape.run(&self.tables, family, &queued, sink, should_continue);
    }

    /// Writes what [`scrape`](Self::scrape) has left out: the series of which the scraper has still to get a last
    /// value or a zero. They have their final labels, because the external ones may have changed. No collection may
    /// run from the first of these calls to the last.
    pub fn scrape_queued<S: SampleSink>(
        &self,
        family: &Family,
        scrape: Scrape,
        sink: &mut S,
        should_continue: impl FnMut(&mut S) -> bool,
    ) {
        let tables = (&self.tables, &self.unscraped.entries);
        self.queued(family, scrape)
            .write((family, scrape), tables, sink, should_continue);
    }

    /// Does the same as [`scrape`](Self::scrape) for a reader that only needs the current values.
    pub fn walk<S: SampleSink>(
        &self,
        family: &Family,
        now_ms: i64,
        takes_exemplars: bool,
        sink: &mut S,
        should_continue: impl FnMut(&mut S) -> bool,
    ) {
        let scrape = Scrape {
            now_ms,
            takes_exemplars,
            last_ms: None,
        };
        self.scrape(family, scrape, sink, should_continue);
    }

    /// Notes that a scraper gets the current exemplars from a snapshot, so that collections release them.
    pub fn mark_exemplars_as_scraped(&self, now_ms: i64) {
        for table in &mut self.merged(now_ms).lock().list {
            table.slots.exemplars.show_all();
        }
    }

    /// Notes what all scrapers have got; `None` if there are none. For scrapers, collections keep the last values of
    /// series that end, and the zeros that the start time of a label set does not tell.
    pub fn note_scraped(&self, scraped: Option<Scraped>) {
        self.unscraped.set_scraped(scraped);
    }

    /// Frees the last values and zeros that all scrapers have had. The series of `round` have the next ones.
    pub fn advance_unscraped(&self, round: i64) {
        if self.unscraped.advance(round) {
            // The state has changed, so it has to be saved again.
            self.lanes.count_batch();
        }
        if self.show_deferred() {
            // Their zeros are in this round.
            self.unscraped.advance(round);
        }
    }

    /// Lets scrapes show the deferred series for which they have room by now. Returns whether there were any.
    pub(super) fn show_deferred(&self) -> bool {
        let has_shown = self.unscraped.show_deferred(&mut self.tables.lock());
        if has_shown {
            self.lanes.count_batch();
        }
        has_shown
    }

    /// Returns the most last values and zeros that wait for any label set.
    pub fn unscraped_depth(&self) -> usize {
        self.unscraped.depth()
    }

    /// Notes a scrape that comes although changes are [pending](Self::has_pending_changes).
    pub fn note_early_scrape(&self) {
        self.unscraped.note_early_scrape();
    }

    /// Takes over the last values and zeros of the registry that this one replaces, before its own first collection.
    pub fn take_unscraped(&self, former: &Self) {
        self.unscraped.take_from(&former.unscraped);
    }

    /// Returns a snapshot of the last values and zeros; empty if there are none.
    pub fn save_unscraped(&self, header: &SnapshotHeader) -> Vec<u8> {
        self.unscraped.save(header)
    }

    /// Continues with the last values and zeros of [`save_unscraped`](Self::save_unscraped).
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then nothing has changed.
    pub fn restore_unscraped(&self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.unscraped.restore(snapshot)?;
        self.unscraped.count_lingering(&mut self.tables.lock());
        Ok(())
    }

    fn queued(&self, family: &Family, scrape: Scrape) -> Queued {
        let tables = self.tables.lock();
        Queued::of(family, scrape, &tables, &self.unscraped.entries.lock())
    }
}
