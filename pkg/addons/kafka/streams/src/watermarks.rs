//! Watermarks, as in stream processing: the times up to which homes have all records, by the reports of readers.
//!
//! Tenants wait for the slowest stream, unless it is below the *floor*. The floor follows the slowest stream at a
//! distance of [`MAX_LAG_MS`], and also rises with real time, except while no stream advances. So tenants wait through
//! an outage and for all streams that catch up, but not for one that loses a minute. After an [`Outage`],
//! they also wait for the producers.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::messages::{DelayedTenant, FirstTenant, Report, StreamId, StreamTime};
use crate::outage::Outage;

/// The time that a stream may lose before tenants stop waiting for it, in milliseconds. They catch up in the rest of
/// the minute.
const MAX_LAG_MS: i64 = 55_000;

/// The time without progress of any stream from which there is an outage, in milliseconds.
const OUTAGE_MS: i64 = 5_000;

/// The age up to which a report shows that its streams exist, in milliseconds.
const FRESH_MS: i64 = 2_000;

/// The part of `max_backlog` that is left to count records which have waited for a second tenant, as a divisor.
const RESERVE_DIVISOR: i64 = 10;

/// The last report on each stream. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug)]
pub struct Reports {
    streams: BTreeMap<StreamId, Reported>,
    all_streams: usize,
    max_backlog_ms: Option<i64>,
    floor_ms: i64,
    /// The time of the last report in which a stream has advanced.
    advanced_ms: i64,
    /// The first known time of the slowest stream.
    first_ms: i64,
    /// The outages that tenants have waited for, and those that they had passed, by their start.
    outages: BTreeMap<i64, Outage>,
    passed_outages: BTreeMap<i64, Outage>,
}

/// The watermarks of all tenants at one moment.
#[derive(Debug)]
pub struct Watermarks<'a> {
    reports: &'a Reports,
    time_ms: i64,
    heard_ms: i64,
    outages: Vec<&'a Outage>,
    delayed: HashMap<&'a str, i64>,
    /// The first tenant that delays the others most, and the one that delays this tenant most.
    first_tenants: [Option<&'a FirstTenant>; 2],
    /// The time up to which records cannot wait for a second tenant, because readers will soon skip them.
    urgent_ms: i64,
    /// The streams for which no tenant waits.
    pub lagging: Vec<StreamId>,
    /// The time at which reading has begun, as far as this generator knows.
    pub first_ms: i64,
}

/// The progress of all readers for one tenant.
#[derive(Clone, Copy, Debug)]
pub struct Watermark<'a> {
    /// The time before which the home has counted all records; at most 0 if it is not known yet.
    pub time_ms: i64,
    /// The arrival of the oldest report on which this time depends.
    pub heard_ms: i64,
    /// The age from which readers skip records; `None` before the first report.
    pub max_backlog_ms: Option<i64>,
    /// The outages in which samples can be wrong.
    pub outages: &'a [&'a Outage],
    /// The tenant's id.
    pub tenant: &'a str,
}

#[derive(Clone, Debug, Default)]
struct Reported {
    /// All streams of its last report, and its index in them. Those before it can have its delayed tenants.
    report: Arc<Vec<StreamTime>>,
    index: usize,
    time_ms: i64,
    /// The highest time so far. The last one is lower while a new reader repeats the records after the commit, or
    /// reads those of a slow clock.
    highest_ms: i64,
    /// The highest of those lower times; 0 if there is none.
    lower_ms: i64,
    /// The time that is compared with the floor. It rises with both, so a stream that goes back is not taken for stuck,
    /// unless it repeats the same records again.
    progress_ms: i64,
    heard_ms: i64,
}

impl Default for Reports {
    fn default() -> Self {
        Self {
            streams: BTreeMap::new(),
            all_streams: 0,
            max_backlog_ms: None,
            floor_ms: -MAX_LAG_MS,
            advanced_ms: i64::MAX,
            first_ms: 0,
            outages: BTreeMap::new(),
            passed_outages: BTreeMap::new(),
        }
    }
}

impl Reports {
    /// Notes a report that has just arrived.
    pub fn add(&mut self, report: Report, max_backlog_ms: i64, now_ms: i64) {
        self.max_backlog_ms = Some(max_backlog_ms);
        // First, because the streams that return with this report raise the floor.
        self.add_outages(&report.outages, now_ms.saturating_sub(max_backlog_ms));
        let mut has_advanced = false;
        let streams = Arc::new(report.streams);
        for (index, stream) in streams.iter().enumerate() {
            let known = self.streams.entry(stream.stream).or_default();
            has_advanced |= known.advance(stream.time_ms.min(now_ms), now_ms);
            (known.report, known.index) = (Arc::clone(&streams), index);
            (known.time_ms, known.heard_ms) = (stream.time_ms, now_ms);
        }
        // A broker that has just started can deny that any topic exists.
        if let Some(count @ 1..) = report.all_streams {
            self.all_streams = count as usize;
            self.forget_deleted_streams(now_ms);
        }
        if has_advanced {
            self.raise_floor(now_ms);
        }
    }

    /// Returns the current watermarks. This reads all delayed tenants.
    pub fn watermarks(&self, now_ms: i64) -> Watermarks<'_> {
        let mut delayed = HashMap::new();
        for tenant in self.delayed() {
            let oldest_ms = delayed.entry(tenant.tenant.as_str()).or_insert(i64::MAX);
            *oldest_ms = tenant.time_ms.min(*oldest_ms);
        }
        let slowest_without = |tenant: Option<&String>| {
            let all = self.awaited().filter_map(Reported::first_tenant);
            let others = all.filter(|first| Some(&first.tenant) != tenant);
            others.min_by_key(|first| first.others_ms)
        };
        let slowest = slowest_without(None);
        let first_tenants = [slowest, slowest_without(slowest.map(|it| &it.tenant))];
        let heard_ms = self.awaited().map(|stream| stream.heard_ms).min();
        let lagging = self
            .streams
            .iter()
            .filter(|(_, stream)| stream.progress_ms < self.floor_ms);
        let patience_ms = self.max_backlog_ms.map(|it| it - it / RESERVE_DIVISOR);
        Watermarks {
            reports: self,
            time_ms: self
                .slowest_ms(|stream| stream.time_ms)
                .min(self.held_at_ms(now_ms).unwrap_or(i64::MAX)),
            heard_ms: heard_ms.unwrap_or(self.advanced_ms),
            outages: self.outages.values().collect(),
            delayed,
            first_tenants,
            urgent_ms: now_ms.saturating_sub(patience_ms.unwrap_or(i64::MAX)),
            lagging: lagging.map(|(id, _)| *id).collect(),
            first_ms: self.first_ms,
        }
    }

    fn add_outages(&mut self, reported: &[Outage], oldest_ms: i64) {
        for outage in reported {
            // Tenants have gone on without a stream below the floor. Stopping them now would repair nothing.
            let is_awaited = outage.from_ms == 0
                || outage.from_ms >= self.floor_ms
                || self.outages.contains_key(&outage.from_ms);
            let list = match is_awaited {
                true => &mut self.outages,
                false => &mut self.passed_outages,
            };
            list.entry(outage.from_ms)
                .and_modify(|known| known.merge(outage))
                .or_insert_with(|| outage.clone());
        }
        for list in [&mut self.outages, &mut self.passed_outages] {
            list.retain(|_, outage| outage.until_ms > oldest_ms);
        }
    }

    /// Returns the time at which all tenants stand while they wait for producers.
    fn held_at_ms(&self, now_ms: i64) -> Option<i64> {
        let first = self.outages.values().find(|it| now_ms < it.until_ms)?;
        Some(first.from_ms)
    }

    /// Removes the streams without a reader, if the others are all that exist.
    fn forget_deleted_streams(&mut self, now_ms: i64) {
        let is_fresh = |stream: &Reported| now_ms - stream.heard_ms <= FRESH_MS;
        let fresh = self.streams.values().filter(|stream| is_fresh(stream));
        if fresh.map(Reported::streams).sum::<usize>() >= self.all_streams {
            self.streams.retain(|_, stream| is_fresh(stream));
        }
    }

    fn raise_floor(&mut self, now_ms: i64) {
        // An outage counts only briefly. Otherwise the first stream that returns would put all others below the
        // floor.
        // While tenants stand, full queues can stop a healthy stream, so that time does not count.
        if self.held_at_ms(now_ms).is_none() {
            self.floor_ms += now_ms.saturating_sub(self.advanced_ms).clamp(0, OUTAGE_MS);
        }
        self.advanced_ms = now_ms;
        let slowest_ms = self.slowest_ms(|stream| stream.progress_ms);
        self.floor_ms = self
            .floor_ms
            .max(slowest_ms - MAX_LAG_MS)
            .min(now_ms - MAX_LAG_MS);
        if self.first_ms <= 0 {
            self.first_ms = self
                .delayed()
                .map(|tenant| tenant.time_ms)
                .fold(slowest_ms, i64::min);
        }
    }

    fn awaited(&self) -> impl Iterator<Item = &Reported> {
        self.streams
            .values()
            .filter(|stream| stream.progress_ms >= self.floor_ms)
    }

    /// Returns the delayed tenants of the awaited streams. A stream that its reader has closed keeps an earlier report.
    fn delayed(&self) -> impl Iterator<Item = &DelayedTenant> {
        let mut last_of_reports = HashMap::new();
        for stream in self.awaited() {
            let last = last_of_reports
                .entry(Arc::as_ptr(&stream.report))
                .or_insert(stream);
            if stream.index > last.index {
                *last = stream;
            }
        }
        last_of_reports
            .into_values()
            .flat_map(|last| last.report.iter().take(last.index + 1))
            .flat_map(|stream| &stream.delayed)
    }

    fn slowest_ms(&self, time_ms: impl Fn(&Reported) -> i64) -> i64 {
        // A stream that no reader has reported yet has the time 0.
        let known = self.streams.values().map(Reported::streams);
        if self.floor_ms <= 0 && known.sum::<usize>() < self.all_streams {
            return 0;
        }
        self.awaited().map(time_ms).min().unwrap_or(self.floor_ms)
    }
}

impl Watermarks<'_> {
    /// Returns the watermark of a tenant.
    pub fn of<'a>(&'a self, tenant: &'a str) -> Watermark<'a> {
        let own_ms = self.delayed.get(tenant).copied().unwrap_or(i64::MAX);
        let first_tenants = self.first_tenants.iter().flatten();
        let others =
            first_tenants.filter(|first| first.tenant != tenant && own_ms > self.urgent_ms);
        let others_ms = others.map(|first| first.others_ms);
        Watermark {
            time_ms: others_ms.fold(self.time_ms.min(own_ms), i64::min),
            heard_ms: self.heard_ms,
            max_backlog_ms: self.reports.max_backlog_ms,
            outages: &self.outages,
            tenant,
        }
    }

    /// Returns whether producers may have delayed the records of a time, so that silence means nothing.
    pub fn is_in_outage(&self, time_ms: i64) -> bool {
        let mut all = self
            .outages
            .iter()
            .copied()
            .chain(self.reports.passed_outages.values());
        all.any(|outage| outage.covers(time_ms))
    }

    /// Returns whether the watermarks include a stream.
    pub(crate) fn awaits(&self, stream: StreamId) -> bool {
        let reported = self.reports.streams.get(&stream);
        reported.is_some_and(|stream| stream.progress_ms >= self.reports.floor_ms)
    }
}

impl Reported {
    /// Notes a reported time. Returns whether the stream has advanced.
    fn advance(&mut self, time_ms: i64, now_ms: i64) -> bool {
        if time_ms > self.highest_ms {
            self.lower_ms = 0;
        }
        let last_ms = match time_ms < self.highest_ms {
            true => &mut self.lower_ms,
            false => &mut self.highest_ms,
        };
        let step_ms = time_ms.saturating_sub(*last_ms).max(0) * i64::from(*last_ms > 0);
        *last_ms = time_ms.max(*last_ms);
        let before_ms = self.progress_ms;
        self.progress_ms = (before_ms + step_ms).max(time_ms).min(now_ms);
        self.highest_ms = self.highest_ms.min(now_ms);
        self.progress_ms > before_ms
    }

    fn first_tenant(&self) -> Option<&FirstTenant> {
        self.report.get(self.index)?.first_tenant.as_ref()
    }

    /// Returns the number of streams that it stands for.
    fn streams(&self) -> usize {
        let entry = self.report.get(self.index);
        entry.map_or(1, |entry| entry.empty_streams.max(1) as usize)
    }
}
