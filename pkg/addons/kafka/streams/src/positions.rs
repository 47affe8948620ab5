//! The home's side: how far a tenant's records in each stream are counted, and how far they are saved.
//!
//! Offsets mean nothing in another log, such as a mirror. So each position has a [`Mark`], which depends only on the
//! timestamps and the order of the records. A stream that continues another log skips the records up to that mark.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::messages::{Answer, Batch, Origin, Place, Position, Push, StreamId, TopicTime};
use crate::reader::MAX_SKEW_MS;
use crate::watermarks::Watermarks;

/// How long a position outlives the records that a reader could repeat, in milliseconds. Clocks differ, and records
/// wait in queues.
const MARGIN_MS: i64 = 10 * 60_000;

/// The step in which the times up to which streams are complete advance, in milliseconds.
const PROGRESS_STEP_MS: u64 = 5_000;

/// The time that repeated records of a fast clock may cover without an older one between them, in milliseconds.
const MAX_FAST_RUN_MS: i64 = 10_000;

/// The most generations of a stream that are kept beside the current one.
const MAX_OTHER_GENERATIONS: usize = 8;

/// The positions of one tenant. Its owner saves them together with the series, as one cut.
#[derive(Debug, Default)]
pub struct Positions {
    streams: BTreeMap<StreamId, Entry>,
    /// The time of the last [`note_progress`](Self::note_progress) that had an effect.
    noted_ms: i64,
    /// Whether they were imported, and [`expire`](Self::expire) has not run since.
    is_imported: bool,
}

#[derive(Debug, Default)]
struct Entry {
    saved: SavedStream,
    safe: Place,
    /// The positions of other generations, the latest last. Readers that open a partition at the same time each make
    /// one up, and push in turns. A mark that began again in the middle of the log would not be comparable.
    others: Vec<(SavedStream, Place)>,
}

#[derive(Message)]
struct Saved {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<SavedStream>,
}

#[derive(Clone, Copy, Message)]
struct SavedStream {
    #[prost(message, required, tag = "1")]
    stream: StreamId,
    #[prost(message, required, tag = "2")]
    counted: Place,
    #[prost(int64, tag = "3")]
    expires_ms: i64,
    /// That of the last push.
    #[prost(message, optional, tag = "4")]
    origin: Option<Origin>,
    /// The mark at `counted`; `None` if 0.1.0 has saved it.
    #[prost(message, optional, tag = "5")]
    mark: Option<Mark>,
    /// The mark in the log that this stream continues, until the stream has reached it.
    #[prost(message, optional, tag = "6")]
    inherited: Option<Mark>,
    /// The number of records that were skipped for that mark.
    #[prost(uint64, tag = "7")]
    skipped: u64,
    /// Whether another stream continues this one.
    #[prost(bool, tag = "8")]
    is_replaced: bool,
    /// The time before which all its records are counted; 0 if that is not known.
    #[prost(int64, tag = "9")]
    complete_ms: i64,
    /// How far the timestamp of the last batch was behind its time, as with a slow clock.
    #[prost(int64, tag = "10")]
    lateness_ms: i64,
    /// The lowest timestamp of the present run of records that are ahead of the inherited mark's time; 0 without one.
    #[prost(int64, tag = "11")]
    run_ms: i64,
}

/// A position in the records of a tenant and partition that is the same in each copy of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
struct Mark {
    /// The highest rounded timestamp so far.
    #[prost(int64, tag = "1")]
    timestamp_ms: i64,
    /// The number of records from the first one with that timestamp on.
    #[prost(uint64, tag = "2")]
    records: u64,
    /// The time of the last record. It is lower than the highest timestamp if one clock was fast.
    #[prost(int64, tag = "3")]
    last_ms: i64,
    /// The periods of [`MAX_SKEW_MS`] that had a timestamp. Bit 0 is the period before that of the highest one.
    #[prost(fixed64, tag = "4")]
    periods: u64,
}

impl Positions {
    /// Reads exported positions. They are not safe until they are saved again: a quorum may never have had them.
    pub fn import(exported: &[u8]) -> Self {
        // The state around them has a checksum. Without positions, the floors of the readers apply.
        let streams = Saved::decode(exported).unwrap_or_default().streams;
        let entry = |saved: SavedStream| {
            let entry = Entry {
                saved,
                ..Entry::default()
            };
            (saved.stream, entry)
        };
        Self {
            streams: streams.into_iter().map(entry).collect(),
            noted_ms: 0,
            is_imported: true,
        }
    }

    /// Returns the positions for a state. The result is empty if there are none.
    pub fn export(&self) -> Bytes {
        let streams = self.streams.values().map(|entry| entry.saved).collect();
        Saved { streams }.encode_to_vec().into()
    }

    /// Notes that the state with these exported positions is saved.
    pub fn confirm(&mut self, exported: &[u8]) {
        for (stream, Entry { saved, .. }) in Self::import(exported).streams {
            if let Some(entry) = self.streams.get_mut(&stream)
                && entry.saved.generation() == saved.generation()
            {
                entry.safe = entry.safe.max(saved.counted);
            }
        }
    }

    /// Moves past the next `batches` of a push, as far as their time is at most `until_ms`. The caller must skip no
    /// batch, and must count the records from [`Answer::before`] to [`Answer::counted`] before the next export.
    pub fn advance(
        &mut self,
        push: &Push,
        batches: &[Batch],
        until_ms: i64,
        max_backlog_ms: i64,
    ) -> Answer {
        let Entry { saved, safe, .. } = self.entry(push);
        // No reader repeats records before the floor. A new tenant, or one without its state, would wait for them
        // forever.
        saved.counted = saved.counted.max(push.floor);
        let mut before = saved.counted.position;
        let mut newest_ms = push.time_ms;
        // Otherwise a previous home has counted records in between, and the reader must repeat those first.
        if push.from <= before {
            for batch in batches.iter().take_while(|batch| batch.time_ms <= until_ms) {
                before = saved.pass(batch, &push.tenant).unwrap_or(before);
                newest_ms = newest_ms.max(batch.time_ms).max(batch.timestamp_ms);
            }
        }
        let expires_ms = newest_ms
            .saturating_add(max_backlog_ms)
            .saturating_add(MARGIN_MS);
        saved.expires_ms = saved.expires_ms.max(expires_ms);
        Answer {
            before,
            counted: saved.counted,
            safe: *safe,
            until_ms,
            ..Answer::default()
        }
    }

    /// Notes that the tenant has counted all records before `time_ms`, in the streams that the watermarks include.
    pub fn note_progress(&mut self, watermarks: &Watermarks<'_>, time_ms: i64) {
        if time_ms.abs_diff(self.noted_ms) < PROGRESS_STEP_MS {
            return;
        }
        self.noted_ms = time_ms;
        for (stream, Entry { saved, .. }) in &mut self.streams {
            if watermarks.awaits(*stream) {
                saved.complete_ms = saved.complete_ms.max(time_ms);
            }
        }
    }

    /// Lowers the times in a list of topics to those up to which this tenant has counted.
    pub fn add_progress(&self, progress: &mut Vec<TopicTime>) {
        let all = self.streams.values().map(|entry| &entry.saved);
        for saved in all.filter(|saved| saved.time_ms() > 0) {
            let time_ms = if saved.is_replaced {
                i64::MAX
            } else {
                saved.time_ms()
            };
            let log = saved.stream.topic_high;
            let topic = saved.origin.map_or(log, |origin| origin.topic);
            let is_same = |known: &&mut TopicTime| (known.topic, known.log) == (topic, log);
            match progress.iter_mut().find(is_same) {
                Some(known) => known.time_ms = known.time_ms.min(time_ms),
                None => progress.push(TopicTime {
                    topic,
                    time_ms,
                    log,
                }),
            }
        }
    }

    /// Forgets positions whose records are so old that readers skip them. A commit is not enough: it can go back.
    ///
    /// Imported positions stay for ten more minutes. After a long stop, only they can tell a reader without commits
    /// that its topic is not new.
    pub fn expire(&mut self, now_ms: i64) {
        if std::mem::take(&mut self.is_imported) {
            for Entry { saved, .. } in self.streams.values_mut() {
                saved.expires_ms = saved.expires_ms.max(now_ms.saturating_add(MARGIN_MS));
            }
        }
        self.streams
            .retain(|_, entry| entry.saved.expires_ms > now_ms);
    }

    /// Returns the time at which the last position expires; `None` if there are none.
    pub fn expires_ms(&self) -> Option<i64> {
        let entries = self.streams.values();
        entries.map(|entry| entry.saved.expires_ms).max()
    }

    /// Returns whether the tenant has had records in a stream.
    pub fn contains(&self, stream: StreamId) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Returns whether the tenant has no records from streams.
    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Returns whether a reader may be waiting for the next saved state.
    pub fn has_unsaved(&self) -> bool {
        self.streams
            .values()
            .any(|entry| entry.safe.position < entry.saved.counted.position)
    }

    /// Returns the entry for the log of a push.
    fn entry(&mut self, push: &Push) -> &mut Entry {
        let known = self.streams.get(&push.stream).map(|entry| &entry.saved);
        let is_usual = known.is_some_and(|saved| !saved.is_replaced && saved.origin == push.origin);
        if !is_usual {
            self.change_origin(push);
        }
        self.streams.entry(push.stream).or_default()
    }

    /// Lets the stream of a push continue all other logs of its partition.
    fn change_origin(&mut self, push: &Push) {
        let (stream, mut origin) = (push.stream, push.origin.unwrap_or_default());
        let is_kept =
            |saved: &SavedStream| origin.generation == 0 || origin.generation == saved.generation();
        let (mut inherited, mut complete_ms) = (None, 0);
        for Entry { saved, .. } in self.streams.values_mut() {
            let is_same = saved.stream == stream;
            if is_same || saved.stream.partition == stream.partition && saved.precedes(origin) {
                complete_ms = complete_ms.max(saved.time_ms());
                if !is_same || !is_kept(saved) {
                    inherited = inherited.max(saved.inherited).max(Some(saved.mark()));
                    saved.is_replaced = true;
                }
            }
        }
        let unread = SavedStream {
            stream,
            mark: Some(Mark::default()),
            ..SavedStream::default()
        };
        let mut entry = match self.streams.remove(&stream) {
            Some(entry) if is_kept(&entry.saved) => entry,
            Some(entry) => entry.into_generation(origin.generation, unread),
            None => Entry {
                saved: unread,
                ..Entry::default()
            },
        };
        let saved = &mut entry.saved;
        let since_ms = saved.origin.map(|origin| origin.since_ms);
        if (1..origin.since_ms).contains(&complete_ms) && since_ms != Some(origin.since_ms) {
            tracing::warn!(
                tenant = push.tenant,
                partition = stream.partition,
                from_ms = complete_ms,
                to_ms = origin.since_ms,
                "reading from Kafka has continued after the time up to which the tenant has counted; records in \
                 between may be missing"
            );
        }
        if origin.generation == 0 {
            origin.generation = saved.generation();
        }
        saved.origin = push.origin.map(|_| origin).or(saved.origin);
        saved.inherited = saved
            .inherited
            .max(inherited.filter(|mark| *mark > saved.mark()));
        saved.is_replaced = false;
        self.streams.insert(stream, entry);
    }
}

impl Entry {
    /// Returns the entry of another generation: as it was left, or else `unread`.
    fn into_generation(self, generation: i64, unread: SavedStream) -> Self {
        let mut others = self.others;
        let known = (others.iter()).position(|(saved, _)| saved.generation() == generation);
        let (saved, safe) = known.map_or((unread, Place::default()), |index| others.remove(index));
        others.push((self.saved, self.safe));
        others.drain(..others.len().saturating_sub(MAX_OTHER_GENERATIONS));
        Self {
            saved,
            safe,
            others,
        }
    }
}

impl Mark {
    /// Notes the timestamp of the next records.
    fn note(&mut self, timestamp_ms: i64) {
        let distance = self.distance(timestamp_ms);
        if timestamp_ms > self.timestamp_ms {
            self.periods = self.periods.unbounded_shl(distance);
            (self.timestamp_ms, self.records) = (timestamp_ms, 0);
        }
        // The period of the lower timestamp, whether that is this one or the previous highest.
        self.periods |= Self::bit(distance);
    }

    /// Returns whether a record had about this timestamp. It forgets those more than 320 s below the highest one.
    fn contains_period(&self, timestamp_ms: i64) -> bool {
        let distance = self.distance(timestamp_ms);
        timestamp_ms <= self.timestamp_ms
            && (distance == 0 || self.periods & Self::bit(distance) != 0)
    }

    /// Returns the number of periods between a timestamp and the highest one.
    fn distance(&self, timestamp_ms: i64) -> u32 {
        let periods = (timestamp_ms / MAX_SKEW_MS).abs_diff(self.timestamp_ms / MAX_SKEW_MS);
        periods.try_into().unwrap_or(u32::MAX)
    }

    fn bit(distance: u32) -> u64 {
        distance
            .checked_sub(1)
            .map_or(0, |it| 1_u64.unbounded_shl(it))
    }
}

impl SavedStream {
    fn generation(&self) -> i64 {
        self.origin.map_or(0, |origin| origin.generation)
    }

    /// Returns whether its topic has the same name as that of an origin, or is the source of its commit.
    fn precedes(&self, origin: Origin) -> bool {
        let mut topics = [origin.topic, origin.former].into_iter();
        topics.any(|topic| {
            let has_name = self.origin.is_some_and(|own| own.topic == topic);
            topic != 0 && (has_name || self.stream.topic_high == topic)
        })
    }

    /// Returns the time before which its records are counted, by the clock of their producer: Kafka looks it up among
    /// the timestamps.
    fn time_ms(&self) -> i64 {
        let time_ms = match self.complete_ms {
            0 => self.counted.time_ms,
            complete_ms => complete_ms,
        };
        time_ms - self.lateness_ms
    }

    fn mark(&self) -> Mark {
        self.mark.unwrap_or(Mark {
            timestamp_ms: self.counted.time_ms,
            records: u64::MAX,
            last_ms: self.counted.time_ms,
            periods: 0,
        })
    }

    /// Moves past a batch. Returns the position before which its records have counted in another log, if any have.
    fn pass(&mut self, batch: &Batch, tenant: &str) -> Option<Position> {
        let first = batch
            .records
            .partition_point(|record| record.position < self.counted.position);
        self.counted = self.counted.max(batch.end());
        let new = batch.records.get(first..).filter(|new| !new.is_empty())?;
        if batch.timestamp_ms > 0 {
            // A reader without a commit takes its time from the slow clock, but `complete_ms` keeps the earlier one.
            let time_ms = batch.time_ms.max(self.complete_ms);
            self.lateness_ms = (time_ms - batch.timestamp_ms).max(0);
        }
        let mark = self.mark.get_or_insert_default();
        let previous_ms = mark.last_ms;
        mark.note(batch.timestamp_ms);
        let passed = mark.records;
        mark.records += new.len() as u64;
        // This follows a clock that is always fast, but not a single record from the future.
        let followed_ms = batch.timestamp_ms.min(mark.last_ms + 2 * MAX_SKEW_MS);
        mark.last_ms = batch.time_ms.max(followed_ms);
        let (mark, inherited) = (*mark, self.inherited?);
        // One record from the future must not hide the new records of a topic that was created again. The timestamp
        // alone does not show that a record is new, because the counted ones of a fast clock have high ones, too.
        // Nor does its time: a reader that repeats them can take the fast clock for the right one.
        let is_repeated = self.repeats_fast_clock(batch.timestamp_ms, inherited);
        let is_later = |time_ms: i64| {
            !is_repeated && time_ms.min(batch.timestamp_ms) > inherited.last_ms + MAX_SKEW_MS
        };
        let known = match mark.timestamp_ms.cmp(&inherited.timestamp_ms) {
            Ordering::Less if is_later(batch.time_ms) => {
                self.report_skipped(tenant);
                0
            }
            Ordering::Less => u64::MAX,
            // The time of such a topic has reached that of the record from the future.
            Ordering::Equal if passed == 0 && is_later(previous_ms.min(batch.time_ms)) => {
                self.inherited = None;
                return None;
            }
            Ordering::Equal => inherited.records.saturating_sub(passed),
            Ordering::Greater => 0,
        };
        let known = known.min(new.len() as u64);
        self.skipped += known;
        if (mark.timestamp_ms, mark.records) >= (inherited.timestamp_ms, inherited.records) {
            if mark.timestamp_ms != inherited.timestamp_ms {
                self.report_skipped(tenant);
            }
            tracing::debug!(
                tenant,
                partition = self.stream.partition,
                skipped = self.skipped,
                "counting continues in another Kafka log after the last counted record"
            );
            (self.inherited, self.skipped) = (None, 0);
        }
        let last = new.get((known as usize).checked_sub(1)?)?;
        Some(last.position.next())
    }

    /// Notes a timestamp, and returns whether it is probably that of a counted record with a fast clock. Those come
    /// between older records, whereas new records follow each other without end.
    fn repeats_fast_clock(&mut self, timestamp_ms: i64, inherited: Mark) -> bool {
        if timestamp_ms <= inherited.last_ms {
            self.run_ms = 0;
        } else if !(1..timestamp_ms).contains(&self.run_ms) {
            self.run_ms = timestamp_ms;
        }
        self.skipped > 0
            && timestamp_ms <= self.run_ms.saturating_add(MAX_FAST_RUN_MS)
            && inherited.contains_period(timestamp_ms)
    }

    fn report_skipped(&mut self, tenant: &str) {
        let (partition, skipped) = (self.stream.partition, std::mem::take(&mut self.skipped));
        if skipped > 0 {
            tracing::warn!(
                tenant,
                partition,
                skipped,
                "another Kafka log lacks the last counted record, so older records were skipped by their \
                 timestamps; they are missing unless the previous log had them"
            );
        }
    }
}
