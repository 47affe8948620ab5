//! A queue of applied pushes in blocks that never move. A queue in one piece would be reallocated
//! when it grows, and leave as much unused memory behind.

use std::collections::{BTreeMap, VecDeque};

use model::PushOutcome;
use telemetry::Expected as _;

use super::{Applied, PushKey};

/// The number of pushes in a block of 16 KiB.
pub(super) const BLOCK: usize = 1 << 10;

/// The applied pushes, oldest first. Each has a number by which it can be found.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The blocks. All except the last one are full.
    blocks: VecDeque<Vec<Applied>>,
    /// The number of removed pushes at the start of the first block.
    removed: usize,
    /// The number of the oldest push. Numbers wrap around.
    pub(super) first: u32,
    /// The times of the pushes.
    seconds: VecDeque<Second>,
    /// The rejected spans and the message of responses that had any, which is rare.
    pub(super) rejected: BTreeMap<u32, (u64, String)>,
}

/// The pushes that were applied within one second.
#[derive(Debug)]
struct Second {
    /// The time in seconds since the Unix epoch.
    at: u32,
    /// The number of pushes, at least one.
    pushes: u32,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        let last = self.blocks.back().map_or(0, Vec::len);
        self.blocks.len().saturating_sub(1) * BLOCK + last - self.removed
    }

    pub(super) fn get(&self, number: u32) -> Option<Applied> {
        let at = self.removed + self.place(number);
        self.blocks.get(at / BLOCK)?.get(at % BLOCK).copied()
    }

    /// Returns the time of a push. This walks over the seconds of the window.
    pub(super) fn at(&self, number: u32) -> Option<u32> {
        let mut place = self.place(number);
        for second in &self.seconds {
            match place.checked_sub(second.pushes as usize) {
                None => return Some(second.at),
                Some(rest) => place = rest,
            }
        }
        None
    }

    /// Returns the newest pushes with their times, oldest first.
    pub(super) fn newest(&self, most: usize) -> impl Iterator<Item = (Applied, u32)> {
        let pushes = self.blocks.iter().flatten().skip(self.removed).copied();
        let seconds = self.seconds.iter();
        let times =
            seconds.flat_map(|second| std::iter::repeat_n(second.at, second.pushes as usize));
        let older = self.len().saturating_sub(most);
        pushes.skip(older).zip(times.skip(older))
    }

    /// Returns the response to a push.
    pub(super) fn outcome(&self, number: u32) -> Option<PushOutcome> {
        let (rejected_spans, message) = self.rejected.get(&number).cloned().unwrap_or_default();
        Some(PushOutcome {
            spans: u64::from(self.get(number)?.spans),
            rejected_spans,
            message,
        })
    }

    /// Adds a push and returns its number.
    pub(super) fn push(&mut self, key: PushKey, at: u32, outcome: &PushOutcome) -> u32 {
        let number = self.first.wrapping_add(self.len() as u32);
        let applied = Applied {
            key,
            spans: u32::try_from(outcome.spans).unwrap_or(u32::MAX),
        };
        match self.blocks.back_mut() {
            Some(last) if last.len() < BLOCK => last.push(applied),
            _ => self.blocks.push_back(vec![applied]),
        }
        match self.seconds.back_mut() {
            // If the clock was set back, the push is only recognized for longer.
            Some(last) if last.at >= at => last.pushes += 1,
            _ => self.seconds.push_back(Second { at, pushes: 1 }),
        }
        if outcome.rejected_spans > 0 {
            let rejected = (outcome.rejected_spans, outcome.message.clone());
            self.rejected.insert(number, rejected);
        }
        number
    }

    /// Removes the oldest push.
    pub(super) fn pop(&mut self) {
        let oldest = self.blocks.front().zip(self.seconds.front_mut());
        let Some((block, second)) = oldest.expected() else {
            return;
        };
        self.rejected.remove(&self.first);
        self.removed += 1;
        self.first = self.first.wrapping_add(1);
        if self.removed == block.len() {
            self.blocks.pop_front();
            self.removed = 0;
        }
        second.pushes -= 1;
        if second.pushes == 0 {
            self.seconds.pop_front();
        }
    }

    /// Returns the position of a push relative to the oldest one.
    fn place(&self, number: u32) -> usize {
        number.wrapping_sub(self.first) as usize
    }
}
