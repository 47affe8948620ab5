//! Scatter-gather of the times up to which tenants have counted, for partitions without a usable commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Call, Reader};
use crate::messages::Response;
use crate::start::Progress;

/// The time from the first response after which the other generators are not awaited.
const PATIENCE: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Inquiry {
    /// The last round of calls before it.
    round: u64,
    /// The generators that need not be asked again, each with whether it has named all its tenants.
    answered: BTreeMap<Arc<str>, bool>,
    first_response: Option<Duration>,
    progress: Progress,
    is_over: bool,
}

impl Reader {
    /// Asks all generators how far their tenants have counted. Returns the result once; until then, call it again.
    pub fn ask_progress(&mut self) -> Option<Progress> {
        self.inquiry.get_or_insert_with(|| Inquiry {
            round: self.round,
            ..Inquiry::default()
        });
        Some(self.inquiry.take_if(|it| it.is_over)?.progress)
    }
}

impl Inquiry {
    pub(super) fn note_response(&mut self, call: &Call, response: &Response, now: Duration) {
        if !call.request.asks_progress || call.round <= self.round {
            return;
        }
        self.first_response.get_or_insert(now);
        self.progress.times.extend(&response.progress);
        if response.is_starting != Some(true) {
            self.answered
                .insert(Arc::clone(&call.to), response.is_starting.is_some());
        }
    }

    /// Returns whether the next reports must ask again.
    pub(super) fn goes_on(&mut self, generators: &[Arc<str>], now: Duration) -> bool {
        let have_all = generators.iter().all(|id| self.answered.contains_key(id));
        self.progress.is_partial = !have_all || self.answered.values().any(|has_list| !has_list);
        self.is_over |= self
            .first_response
            .is_some_and(|first| have_all || now >= first + PATIENCE);
        !self.is_over
    }
}
