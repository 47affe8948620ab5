//! Bookmarks: the text beside a commit that names the tenants which hold it back.
//!
//! The next reader starts its main cursor where the other tenants are, and leaves the records before that to its
//! second cursor. An outdated or missing bookmark only makes it repeat more. See docs/internals/formats.md.

use std::time::Duration;

use model::TenantId;

use super::Reader;
use super::feed::Feed;
use super::stream::Stream;
use crate::messages::{Origin, Place, Position, StreamId};

/// The size of the list of tenants. By default, brokers accept 4,096 bytes with a commit.
const MAX_LIST_BYTES: usize = 3_500;

/// The distance to the main cursor from which a tenant is listed although its queue has room, in milliseconds.
const FAR_BEHIND_MS: i64 = 60_000;

impl Reader {
    /// Returns the bookmark for the present commit of a stream, without spaces. It is empty if no tenant is held up.
    pub fn bookmark(&self, stream: StreamId) -> String {
        self.streams
            .get(&stream)
            .and_then(Stream::bookmark)
            .unwrap_or_default()
    }

    /// Starts a stream at its commit and its bookmark. Returns the position at which the main cursor must start.
    pub fn open(&mut self, stream: StreamId, commit: Position, bookmark: &str) -> Position {
        // Another program may have moved the commit and kept its text.
        let resumed = Stream::resume(bookmark).filter(|resumed| resumed.status().commit == commit);
        let opened = resumed.unwrap_or_else(|| Stream::new(commit));
        let start = opened.main.position;
        self.streams.insert(stream, opened);
        start
    }

    /// Names the log of an open stream, so that homes notice if it continues another one.
    pub fn set_origin(&mut self, stream: StreamId, origin: Origin) {
        if let Some(stream) = self.streams.get_mut(&stream) {
            stream.origin = Some(origin);
        }
    }
}

impl Stream {
    fn bookmark(&self) -> Option<String> {
        let (mut start, mut held_up) = (self.main.place(), Vec::new());
        let time_ms = start.time_ms;
        let is_far_behind = |place: Place| place.time_ms < time_ms - FAR_BEHIND_MS;
        for (tenant, feed) in self.feeds.iter().filter(|(_, feed)| !feed.is_saved()) {
            if feed.behind.is_some()
                || feed.refusal.is_some()
                || feed.first_uncounted().is_some_and(is_far_behind)
            {
                held_up.push((feed.floor, tenant));
            } else {
                start = start.min(feed.floor);
            }
        }
        // The tenants that are furthest behind come first, because the main cursor must go back for all that do not
        // fit.
        held_up.sort_unstable();
        let mut list = String::new();
        for (floor, tenant) in held_up {
            if floor.position >= start.position || list.len() >= MAX_LIST_BYTES {
                start = start.min(floor);
                break;
            }
            list.extend([",", tenant.as_str(), ":", &format_place(floor)]);
        }
        // Before an open transaction, no record would tell the next reader the time. A floor can have a fast clock.
        start.time_ms = start.time_ms.min(self.main.timekeeper.shared_ms());
        (!list.is_empty() && start.time_ms > 0).then(|| format!("{}{list};", format_place(start)))
    }

    fn resume(bookmark: &str) -> Option<Self> {
        // A list that is cut off would lose the records of the missing tenants.
        let mut entries = bookmark.strip_suffix(';')?.split(',');
        let mut stream = Self::default();
        stream.main.restart(parse_place(entries.next()?)?);
        for entry in entries {
            let (tenant, place) = entry.split_once(':')?;
            let floor = parse_place(place)?;
            let mut feed = Feed::new(floor);
            feed.fall_behind(floor, false, Duration::ZERO);
            stream.feeds.insert(TenantId::parse(tenant).ok()?, feed);
        }
        Some(stream)
    }
}

fn format_place(Place { position, time_ms }: Place) -> String {
    format!("{time_ms}:{}:{}", position.epoch, position.offset)
}

fn parse_place(text: &str) -> Option<Place> {
    let (time_ms, position) = text.split_once(':')?;
    let (epoch, offset) = position.split_once(':')?;
    Some(Place {
        position: Position {
            epoch: epoch.parse().ok()?,
            offset: offset.parse().ok()?,
        },
        time_ms: time_ms.parse().ok().filter(|time_ms| *time_ms >= 0)?,
    })
}
