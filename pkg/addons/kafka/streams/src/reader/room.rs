//! Admission control across streams. Homes wait for the oldest records, so newer ones must not fill the queues.

use super::{Cursor, Now, Reader};
use crate::messages::StreamId;

/// The room for each stream below which few records fit into it, in bytes.
const SMALL_SHARE_BYTES: usize = 512 << 10;

/// The records that the cursors of one kind should read now.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// The value of [`Reader::bytes`] at which they stop.
    pub up_to_bytes: usize,
    /// The time from which a cursor must wait, in milliseconds since the Unix epoch.
    pub before_ms: i64,
    /// Whether cursors without a backlog may read all the same.
    pub admits_live: bool,
}

impl Reader {
    /// Returns the size of all queues.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the room in all queues together. Its second half is for records that are older than all queued ones.
    pub fn room(&self, cursor: Cursor, now: Now) -> Room {
        let used: usize = self
            .streams
            .values()
            .map(|stream| stream.cursor(cursor).bytes)
            .sum();
        let oldest_ms = (used >= self.max_bytes / 2).then(|| {
            let feeds = self
                .streams
                .values()
                .flat_map(|stream| stream.feeds.values());
            // One record of a blocked tenant must not hold back the streams that other homes wait for.
            let feeds =
                feeds.filter(|feed| feed.cursor() == cursor && !feed.is_blocked(now.elapsed));
            feeds
                .filter_map(|feed| Some(feed.queue.start()?.time_ms))
                .min()
        });
        Room {
            // Even older records may be on their way.
            up_to_bytes: self.bytes + self.max_bytes.saturating_sub(self.bytes).div_ceil(4),
            before_ms: oldest_ms.flatten().unwrap_or(i64::MAX),
            admits_live: self.bytes < self.max_bytes / 4 * 3,
        }
    }

    /// Notes the timestamp of a cursor's next record, so that homes need not wait for it. Returns the cursor's time.
    pub fn look_ahead(
        &mut self,
        stream: StreamId,
        cursor: Cursor,
        timestamp_ms: i64,
        now: Now,
    ) -> i64 {
        // The timestamp may come from a fast clock. Only reading on shows that, and these queues have no room for it.
        let is_crowded = self.bytes >= self.max_bytes / 2
            && self.max_bytes < self.streams.len() * SMALL_SHARE_BYTES;
        self.streams.get_mut(&stream).map_or(0, |stream| {
            let timekeeper = &mut stream.cursor_mut(cursor).timekeeper;
            if is_crowded && timestamp_ms <= now.unix_ms {
                timekeeper.set_certain_time(timestamp_ms);
            }
            timekeeper.time_ms()
        })
    }
}
