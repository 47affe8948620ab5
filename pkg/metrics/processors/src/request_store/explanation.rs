//! Explains why each span of a push is a request or none, for `spanmillctl trace-span`.

use hashbrown::HashMap;
use model::LabelSetBuf;
use registry::{InvalidLabels, LaneKey};
use xxhash_rust::xxh3::xxh3_128;

use super::decisions::{Decisions, Outcome};
use super::{Purpose, RequestRules, RequestStore, Role, SpanFacts};
use crate::rule::Rule;

/// The outcomes of the spans of a push, as if no other span of their traces came. An explanation then pushes these
/// spans one by one, to see which series each of them changes.
#[derive(Debug, Default)]
pub struct ExplainedRequests {
    /// By the hash of the encoded span.
    by_span: HashMap<u128, ExplainedSpan>,
}

#[derive(Debug)]
struct ExplainedSpan {
    decisions: Decisions,
    finding: &'static str,
}

impl ExplainedRequests {
    /// Decides about spans. `message` returns the encoded span at an index, and `describe` writes its labels.
    pub(crate) fn of<'a>(
        spans: &[(SpanFacts, LaneKey)],
        rules: RequestRules,
        message: impl Fn(usize) -> Option<&'a [u8]>,
        describe: impl FnMut(usize, &mut LabelSetBuf) -> Result<(), InvalidLabels>,
    ) -> Self {
        let rules = RequestRules {
            max_spans: usize::MAX,
            purpose: Purpose::Explanation,
            ..rules
        };
        let (store, mut explained) = (RequestStore::default(), Self::default());
        for all in [store.offer(spans, rules, 0, describe), store.flush(rules)] {
            for span in all.outcomes.iter().flatten() {
                let index = span.source as usize;
                let (Some(message), Some((facts, _))) = (message(index), spans.get(index)) else {
                    continue;
                };
                let mut decisions = Decisions {
                    left_out: u64::from(!matches!(
                        span.outcome,
                        Outcome::Request | Outcome::Excluded
                    )),
                    excluded: u64::from(span.outcome == Outcome::Excluded),
                    ..Decisions::default()
                };
                if let Some(update) = span.update {
                    decisions.updates.extend(all.updates.get(update));
                    decisions.sources.extend(all.sources.get(update).cloned());
                }
                let finding = finding(facts.role, span.outcome);
                explained
                    .by_span
                    .insert(xxh3_128(message), ExplainedSpan { decisions, finding });
            }
        }
        explained
    }

    /// Returns the rule that has decided whether an encoded span is a request.
    pub fn rule(&self, message: &[u8]) -> Rule {
        let found = self.by_span.get(&xxh3_128(message));
        let outgoing = "no work enters its service by this span: no request";
        Rule::new(
            "place in the trace",
            found.map_or(outgoing, |it| it.finding),
        )
    }

    /// Returns what an encoded span adds to the series and to the ledger.
    pub(crate) fn decisions(&self, message: &[u8]) -> Decisions {
        match self.by_span.get(&xxh3_128(message)) {
            Some(span) => span.decisions.clone(),
            None => Decisions {
                left_out: 1,
                ..Decisions::default()
            },
        }
    }
}

fn finding(role: Role, outcome: Outcome) -> &'static str {
    match (outcome, role) {
        (Outcome::Request, Role::Server) => {
            "a request; it names any server spans of its service around and inside it, which can fail it"
        }
        (Outcome::Request, Role::Process) => "it processes a message: a request",
        (Outcome::Request, Role::Receive) => {
            "it receives a message that no span processes: a request"
        }
        (Outcome::Request, _) => "an internal span that begins the work of its service: a request",
        (Outcome::Excluded, _) => {
            "a request, but a filter excludes its outermost span or the one that names it"
        }
        (Outcome::AddsFailure, _) => {
            "the spans inside it count, and it fails one of them: no request"
        }
        (Outcome::SameRequest, _) => {
            "another server span of its service counts for the same request: no request"
        }
        (Outcome::Wrapper, _) => "spans inside or beside it count for its work: no request",
        (Outcome::Poll, _) => "a poll with neither a link nor a remote parent: no request",
        (Outcome::Step, _) => "an internal span inside other work of its service: no request",
    }
}
