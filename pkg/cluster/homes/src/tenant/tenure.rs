//! The counts of a term. A replaced home keeps them until it knows which of its states the successor has continued.
//! Then it sends the rest as increments.

use super::Step;
use crate::host::{Event, Snapshot};
use crate::limits::{MAX_ANCESTORS, MAX_TENURES};
use crate::messages::{Mark, State, Version};

/// The states of one term that a successor may continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tenure {
    /// The last one that a quorum has confirmed, or the first of the term. At most two later ones follow: that of
    /// an unfinished round, and the final one.
    pub states: Vec<State>,
    /// The number of the last state that a destination or another term may have.
    pub shared: u64,
    /// The number of the term's spans in samples.
    pub written_spans: u64,
}

impl Tenure {
    pub(super) fn begin(term: u64, continued: Option<State>) -> Self {
        let parent = continued.as_ref().map(|state| state.mark.version);
        let mut first = continued.unwrap_or_default();
        first.ancestry.extend(parent);
        first
            .ancestry
            .drain(..first.ancestry.len().saturating_sub(MAX_ANCESTORS));
        (first.mark.version, first.spans) = (Version { term, number: 0 }, 0);
        Self {
            states: vec![first],
            ..Self::default()
        }
    }

    pub(super) fn term(&self) -> u64 {
        self.states
            .first()
            .map_or(0, |state| state.mark.version.term)
    }

    pub(super) fn add(
        &mut self,
        Snapshot {
            body,
            spans,
            last_sample_ms,
            reserved_ms,
        }: Snapshot,
        epoch: u64,
    ) {
        let last = self.states.last().cloned().unwrap_or_default();
        let version = Version {
            number: last.mark.version.number + 1,
            ..last.mark.version
        };
        self.states.push(State {
            mark: Mark {
                version,
                epoch,
                last_sample_ms,
                reserved_ms,
            },
            spans: last.spans + spans,
            ancestry: last.ancestry,
            body,
        });
    }

    /// Drops all states but the last, whose mark a quorum has.
    pub(super) fn confirm(&mut self, is_written: bool) {
        self.states.drain(..self.states.len().saturating_sub(1));
        if let Some(state) = self.states.last() {
            self.shared = state.mark.version.number;
            if is_written {
                self.written_spans = state.spans;
            }
        }
    }

    /// Returns the number of spans that are in no sample of this term.
    pub fn unwritten_spans(&self) -> u64 {
        self.states
            .last()
            .map_or(0, |last| last.spans.saturating_sub(self.written_spans))
    }

    pub(super) fn state(&self, number: u64) -> Option<&State> {
        self.states
            .iter()
            .find(|state| state.mark.version.number == number)
    }

    /// Returns the state whose counts a later state has, if the ancestry of that one goes back far enough.
    fn continued_in(&self, ancestry: &[Version]) -> Option<&State> {
        let ancestor = ancestry
            .iter()
            .rfind(|version| version.term <= self.term())?;
        // An ancestry can only skip a term that has written nothing.
        self.state(if ancestor.term == self.term() {
            ancestor.number
        } else {
            0
        })
    }
}

impl Step<'_> {
    /// Keeps an ended term.
    pub(super) fn keep(&mut self, tenure: Tenure) {
        self.tenant.tenures.push(tenure);
        if self.tenant.tenures.len() > MAX_TENURES {
            let oldest = self.tenant.tenures.remove(0);
            self.report_lost(oldest.unwritten_spans());
        }
    }

    /// Notes that another term may continue a state.
    pub(super) fn note_shared(&mut self, state: Option<&State>) {
        let Some(Version { term, number }) = state.map(|state| state.mark.version) else {
            return;
        };
        for tenure in self
            .tenant
            .tenures
            .iter_mut()
            .filter(|tenure| tenure.term() == term)
        {
            tenure.shared = tenure.shared.max(number);
        }
    }

    /// Frees all states before a version that a quorum has confirmed, because no home will continue them. Counts
    /// that only they have become increments.
    pub(super) fn settle_before(&mut self, published: Version, ancestry: Option<&[Version]>) {
        self.forget_copy_before(published);
        let ended = self
            .tenant
            .tenures
            .extract_if(.., |tenure| tenure.term() < published.term);
        for tenure in ended.collect::<Vec<_>>() {
            let continued = ancestry.and_then(|ancestry| tenure.continued_in(ancestry));
            // Without a known ancestor, only the counts after the last shared state are certain to be nowhere else.
            let base = continued.or(tenure.state(tenure.shared));
            let Some((base, last)) = base.zip(tenure.states.last()) else {
                self.report_lost(tenure.unwritten_spans());
                continue;
            };
            let spans = last.spans.saturating_sub(base.spans);
            if ancestry.is_none() {
                // These could count twice.
                self.report_lost(spans);
                continue;
            }
            if continued.is_none() {
                // A home in between may have written them.
                self.report_lost(base.spans.saturating_sub(tenure.written_spans));
            }
            if base.mark != last.mark
                && let Some(body) = self.host.counts_between(&base.body, &last.body, spans)
            {
                self.tenant.outgoing.add(body, spans);
            }
        }
    }

    pub(super) fn report_lost(&mut self, spans: u64) {
        if spans > 0 {
            self.host.report(Event::PossiblyLost(spans));
        }
    }
}
