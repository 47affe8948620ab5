//! Round-robin scheduling of a stream's second cursor among the tenants that are behind.
//!
//! Tenants at about the same place share a pass. So all tenants of a failed home need only one.

use std::time::Duration;

use super::Repetition;
use super::feed::{Behind, Feed};
use super::stream::Stream;
use super::timekeeper::MAX_SKEW_MS;
use crate::messages::{Place, Position};

/// The duration of a pass while other tenants wait for one.
const TURN: Duration = Duration::from_secs(2);

/// The largest distance between tenants that share a pass, in milliseconds of the stream's time.
const MAX_DISTANCE_MS: i64 = 60_000;

/// How much later the records of a tenant may count if it joins a pass, in milliseconds. The pass may have begun at the
/// time of a fast clock.
const MAX_SHIFT_MS: i64 = 1_000;

#[derive(Debug)]
pub(super) struct Pass {
    pub(super) repetition: Repetition,
    /// Flooding tenants get passes of their own, because they slow the cursor down.
    is_for_floods: bool,
    /// The time of its first record. A slow seek must not use up its turn.
    reads_since: Option<Duration>,
    /// The position of the main cursor at its start.
    main_at_start: Position,
}

impl Stream {
    /// Returns whether the pass includes a record. It ends where the main cursor continues.
    pub(super) fn continue_pass(&mut self, position: Position, now: Duration) -> bool {
        let Some(pass) = &mut self.pass else {
            return false;
        };
        pass.reads_since.get_or_insert(now);
        if position >= self.main.position {
            self.complete_pass();
        }
        self.pass.is_some()
    }

    pub(super) fn pass_reached_end(&mut self) {
        let read = self.main.position;
        // The records that the main cursor has read last may be gone. But if it has moved, this end may be outdated.
        let is_complete = |pass: &Pass| self.repeat.position >= read || pass.main_at_start == read;
        if self.pass.as_ref().is_some_and(is_complete) {
            self.complete_pass();
        }
    }

    fn complete_pass(&mut self) {
        self.pass = None;
        for feed in self.feeds.values_mut() {
            feed.behind.take_if(|behind| behind.waits_since.is_none());
        }
        self.count_bytes();
    }

    /// Ends, extends or starts a pass. A new one gets this `number`.
    pub(super) fn plan_pass(&mut self, number: u64, now: Duration) {
        let mut has_tenants = false;
        for (tenant, feed) in &mut self.feeds {
            if let Some(behind) = feed
                .behind
                .as_mut()
                .filter(|behind| behind.waits_since.is_none())
            {
                // The tenant has had all its records up to the cursor. If the pass is cut short, the next one must
                // not queue them again.
                behind.from.position = behind.from.position.max(self.repeat.position);
                let time_ms = self.repeat.timekeeper.time_of(tenant);
                behind.from.time_ms = behind.from.time_ms.max(time_ms);
            }
            feed.behind
                .take_if(|behind| behind.from.position >= self.main.position);
            has_tenants |= feed
                .behind
                .as_ref()
                .is_some_and(|behind| behind.waits_since.is_none());
        }
        self.pass.take_if(|_| !has_tenants);
        self.join_pass(now);
        let is_in_turn = |pass: &Pass| pass.reads_since.is_none_or(|since| now < since + TURN);
        if !self.pass.as_ref().is_some_and(is_in_turn) {
            self.start_pass(number, now);
        }
    }

    /// Starts a pass for the tenant that has waited longest, if there is one.
    fn start_pass(&mut self, number: u64, now: Duration) {
        let is_ready = move |feed: &Feed| !feed.is_blocked(now) && !feed.is_paced();
        let Some(first) = self
            .waiting(is_ready)
            .min_by_key(|behind| behind.waits_since)
        else {
            return;
        };
        let (from, is_for_floods) = (first.from, first.is_flooding);
        let is_near = |behind: &&mut Behind| {
            behind.is_flooding == is_for_floods
                && is_within_reach(from.time_ms - behind.from.time_ms)
        };
        let start = self
            .waiting(is_ready)
            .filter(is_near)
            .fold(from, |start, behind| Place {
                position: start.position.min(behind.from.position),
                time_ms: start.time_ms.min(behind.from.time_ms),
            });
        for behind in self
            .feeds
            .values_mut()
            .filter_map(|feed| feed.behind.as_mut())
        {
            behind.waits_since.get_or_insert(now);
        }
        self.repeat.restart(start);
        self.pass = Some(Pass {
            repetition: Repetition {
                number,
                start: start.position,
            },
            is_for_floods,
            reads_since: None,
            main_at_start: self.main.position,
        });
        self.join_pass(now);
    }

    /// Adds the waiting tenants whose records the pass will reach soon.
    fn join_pass(&mut self, now: Duration) {
        let Some(is_for_floods) = self.pass.as_ref().map(|pass| pass.is_for_floods) else {
            return;
        };
        let (cursor, shared_ms) = (self.repeat.place(), self.repeat.timekeeper.shared_ms());
        // Tenants whose windows will move soon would otherwise need a pass for each window.
        for behind in self.waiting(|feed| !feed.is_blocked(now) && !feed.is_stalled(now)) {
            let is_near = behind.from.position >= cursor.position
                && behind.from.time_ms >= shared_ms - MAX_SHIFT_MS
                && is_within_reach(behind.from.time_ms - cursor.time_ms);
            if is_near && behind.is_flooding == is_for_floods {
                behind.waits_since = None;
            }
        }
    }

    /// Returns the tenants that wait for a pass and are ready for it.
    fn waiting(&mut self, is_ready: impl Fn(&Feed) -> bool) -> impl Iterator<Item = &mut Behind> {
        let behind = self
            .feeds
            .values_mut()
            .filter(move |feed| is_ready(feed))
            .filter_map(|feed| feed.behind.as_mut());
        behind.filter(|behind| behind.waits_since.is_some())
    }
}

/// Returns whether a pass can serve a tenant that is this far ahead of it. The pass of a tenant with a fast clock
/// would give its time to the records of the others.
fn is_within_reach(distance_ms: i64) -> bool {
    (-MAX_SKEW_MS..=MAX_DISTANCE_MS).contains(&distance_ms)
}
