//! Makes the [`Report`] from which generators derive their watermarks.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::{Now, Reader};
use crate::messages::{DelayedTenant, Report, StreamId, StreamTime};

impl Reader {
    /// Notes that this many streams, which are not open, have never had a record up to `time_ms`. They share one entry
    /// of a report, so that thousands of them cost nothing.
    pub fn set_empty_streams(&mut self, count: u32, time_ms: i64) {
        self.empty = (count > 0).then(|| StreamTime {
            stream: StreamId {
                topic_high: xxh3_64(self.id.as_bytes()),
                topic_low: 0,
                partition: -1,
            },
            time_ms,
            delayed: Vec::new(),
            empty_streams: count,
            first_tenant: None,
        });
    }

    pub(super) fn report(&self, now: Now) -> Report {
        // Generators disregard the earliest streams if these lag, so a later one can stand for them, but not vice versa.
        let mut streams: Vec<_> = self.streams.iter().collect();
        streams.sort_by_key(|(_, stream)| Reverse(stream.reported_ms()));
        let mut reported = BTreeMap::new();
        let streams = streams.into_iter().map(|(id, stream)| {
            let delayed = stream.feeds.iter().filter_map(|(tenant, feed)| {
                // If the home may be gone, the clock of its successor must also wait for the records that are not
                // saved.
                let time_ms = feed
                    .in_doubt_from(now.elapsed)
                    .or(feed.first_uncounted())?
                    .time_ms;
                let oldest_ms = reported.entry(tenant).or_insert(i64::MAX);
                (time_ms < *oldest_ms).then(|| {
                    *oldest_ms = time_ms;
                    DelayedTenant {
                        tenant: tenant.to_string(),
                        time_ms,
                    }
                })
            });
            StreamTime {
                stream: *id,
                time_ms: stream.reported_ms(),
                delayed: delayed.collect(),
                empty_streams: 0,
                first_tenant: stream.first_tenant(),
            }
        });
        Report {
            reader: self.id.clone(),
            // First, because an entry includes the delayed tenants of those before it.
            streams: self.empty.iter().cloned().chain(streams).collect(),
            all_streams: self.all_streams,
            outages: self.outages.clone(),
        }
    }
}
