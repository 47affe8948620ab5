//! The state behind a tenant's verdict: the history of each source, and the problems of the last hour.

mod encoding;

use std::collections::{BTreeMap, BTreeSet};

use api::problems::{Problem, State, Verdict};

use crate::counts::{Counts, Source};
use crate::history::{History, Interval, Timeline};
use crate::rule::{self, Input};

/// The number of sources from which new endpoints of a service share one history.
const MAX_NAMED_SOURCES: usize = 5_000;
/// The number of sources from which new ones are ignored.
const MAX_SOURCES: usize = 15_000;
/// The most current problems, and the most ended ones.
const MAX_PROBLEMS: usize = 100;

const MINUTE_MS: i64 = 60_000;
/// The time for which an ended problem stays listed, in milliseconds.
const LISTED_MS: i64 = 60 * MINUTE_MS;
/// The age from which a problem is learned as usual, in milliseconds. Otherwise a service that was
/// removed on purpose would be silent forever.
const ACCEPTED_AFTER_MS: i64 = 6 * 60 * MINUTE_MS;
/// The longest time without observations after which recent counts are still current, in milliseconds.
const MAX_PAUSE_MS: i64 = 10 * MINUTE_MS;
/// The time from the end of the wait for a counterpart until the call is counted, in seconds.
const EXPIRY_SECONDS: f32 = 2.0;

/// Finds the problems of one tenant. For each period, call [`begin`](Self::begin), then
/// [`add`](Self::add) with all counts, then [`judge`](Self::judge).
#[derive(Clone, Debug, PartialEq)]
pub struct Detector {
    timeline: Timeline,
    histories: BTreeMap<Source, History>,
    /// The end of the last period, in milliseconds since the Unix epoch.
    until_ms: i64,
    /// The number of requests that one span stands for.
    weight: f32,
    verdict: Verdict,
}

/// A time in which spans were counted, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub struct Period {
    /// The start.
    pub since_ms: i64,
    /// The end.
    pub until_ms: i64,
}

impl Default for Detector {
    fn default() -> Self {
        Self {
            timeline: Timeline::default(),
            histories: BTreeMap::new(),
            until_ms: 0,
            weight: 1.0,
            verdict: Verdict {
                state: State::Learning,
                ..Verdict::default()
            },
        }
    }
}

impl Detector {
    /// Starts a period. The time since the previous one was not observed.
    pub fn begin(&mut self, Period { since_ms, until_ms }: Period) {
        if since_ms.saturating_sub(self.until_ms) > MAX_PAUSE_MS {
            self.replace_problems(Vec::new());
            self.timeline.0.clear();
            for history in self.histories.values_mut() {
                (history.recent, history.tainted) = (Vec::new(), 0);
            }
        }
        self.until_ms = until_ms;
        // The clock can jump in both directions.
        let seconds = until_ms.saturating_sub(since_ms).clamp(0, MAX_PAUSE_MS) as f32 / 1e3;
        if self.timeline.extend(Interval { since_ms, seconds }) {
            for history in self.histories.values_mut() {
                history.recent.insert(0, Counts::default());
            }
        }
    }

    /// Adds counts to the current period.
    pub fn add(&mut self, mut source: Source, counts: Counts) {
        let is_beyond = |limit, source: &Source| {
            self.histories.len() >= limit && !self.histories.contains_key(source)
        };
        if is_beyond(MAX_NAMED_SOURCES, &source)
            && let Source::Endpoint { name, .. } = &mut source
        {
            *name = Box::default();
        }
        if is_beyond(MAX_SOURCES, &source) {
            return;
        }
        let recent = &mut self.histories.entry(source).or_default().recent;
        match recent.first_mut() {
            Some(newest) => newest.add(counts),
            None => recent.push(counts),
        }
    }

    /// Sets the number of requests that one span stands for because of sampling. It is 1 at first.
    pub fn set_weight(&mut self, weight: f32) {
        self.weight = weight.max(1.0);
    }

    /// Ends the period and renews the verdict. A span waits up to `wait_seconds` for the other side of its call.
    pub fn judge(&mut self, wait_seconds: f32) {
        let windows = self.timeline.windows(wait_seconds + EXPIRY_SECONDS);
        let (state, mut findings) = rule::judge(&Input {
            histories: &self.histories,
            timeline: &self.timeline,
            windows: &windows,
            known: &self.verdict.problems,
            weight: self.weight,
        });
        findings.truncate(MAX_PROBLEMS);
        self.taint(&findings);
        self.verdict.state = state;
        self.replace_problems(findings.into_iter().map(|found| found.problem).collect());
        while let Some(oldest) = self.timeline.pop_expired(&windows) {
            self.histories.retain(|_, history| {
                if history.recent.len() > self.timeline.0.len() {
                    history.learn_oldest(oldest.seconds);
                }
                !history.has_faded()
            });
        }
    }

    /// Returns the result of the last [`judge`](Self::judge).
    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// Returns the approximate memory in use, in bytes.
    pub fn size(&self) -> usize {
        let histories = self.histories.iter().map(|(source, history)| {
            // The nodes of a B-tree are about two thirds full.
            size_of::<(Source, History)>() * 3 / 2
                + source.service().len()
                + source.detail().len()
                + history.recent.capacity() * size_of::<Counts>()
        });
        histories.sum()
    }

    /// Keeps the recent counts around problems from becoming usual.
    fn taint(&mut self, findings: &[rule::Finding]) {
        let (mut is_everywhere, mut services) = (false, BTreeSet::new());
        for found in findings {
            if self.until_ms.saturating_sub(found.problem.since_ms) < ACCEPTED_AFTER_MS {
                is_everywhere |= found.problem.service.is_empty();
                services.extend(found.reach.iter().map(String::as_str));
            }
        }
        for (source, history) in &mut self.histories {
            let is_caller = source.connection().is_some() && services.contains(source.detail());
            if is_everywhere || is_caller || services.contains(source.service()) {
                history.tainted = history.recent.len();
            }
        }
    }

    fn replace_problems(&mut self, current: Vec<Problem>) {
        let Verdict {
            problems, ended, ..
        } = &mut self.verdict;
        for mut former in std::mem::replace(problems, current) {
            if problems
                .iter()
                .all(|problem| problem.service != former.service)
            {
                former.until_ms = Some(self.until_ms);
                ended.insert(0, former);
            }
        }
        ended.retain(|problem| problem.until_ms > Some(self.until_ms.saturating_sub(LISTED_MS)));
        ended.truncate(MAX_PROBLEMS);
    }
}

#[cfg(test)]
mod tests;
