//! Rules about all policies of a filter together: the kinds of spans that can pass them.

use api::processors::ProcessorKind;
use tenant_config::span_metrics::{FilterPolicy, MatchType, PolicyAttribute, PolicyMatch};

use super::filters::{KINDS, simple_regex};
use super::{Linter, SERVICE_GRAPHS, strongest_value};
use crate::key_paths::{PROCESSOR, SHARING_BLOCKS};

/// A set with one bit for each of [`KINDS`].
type Kinds = u8;

const ALL: Kinds = 0b11_1111;
const SERVER_AND_CLIENT: Kinds = 0b00_1100;
const PRODUCER_AND_CONSUMER: Kinds = 0b11_0000;

impl Linter<'_> {
    pub(super) fn span_kinds(&mut self) {
        for processor in SHARING_BLOCKS {
            let list = self.get(processor).and_then(|it| it.get("filter_policies"));
            // A warning about a single condition names the cause better.
            let Some(list) = list.filter(|list| !self.has_warned(list)) else {
                continue;
            };
            let passing = passing(&list.decode::<Vec<_>>().unwrap_or_default());
            let has_pairs = match passing & SERVER_AND_CLIENT {
                0 => passing & PRODUCER_AND_CONSUMER == PRODUCER_AND_CONSUMER,
                sides => sides == SERVER_AND_CLIENT,
            };
            if passing == 0 {
                let message = "discards the spans of every kind; a span must match each include, \
                               and no exclude";
                self.warn(&list, message);
            } else if !has_pairs && self.filters_the_graph(processor) {
                let message = "discards all client or all server spans, but an edge between two \
                               services needs both; filter by kind only below span_metrics";
                self.warn(&list, message);
            }
        }
    }

    /// Returns whether the filters of a block apply to the service graph.
    fn filters_the_graph(&self, block: &str) -> bool {
        let own = format!("{SERVICE_GRAPHS}.filter_policies");
        // Any tenant of a shared layer may switch the graph on.
        let may_be_on =
            || self.layer.is_shared || self.processors().has_kind(ProcessorKind::ServiceGraphs);
        block == SERVICE_GRAPHS
            || block == PROCESSOR && strongest_value(self.layers(), &own).is_none() && may_be_on()
    }
}

/// Returns the kinds of which some spans may pass.
fn passing(policies: &[FilterPolicy]) -> Kinds {
    let includes = policies.iter().filter_map(|it| it.include.as_ref());
    let by_all = includes.map(|it| matching(it, ALL)).reduce(|a, b| a & b);
    let alternatives = policies.iter().filter_map(|it| it.include_any.as_ref());
    let ways_in = alternatives.map(|it| matching(it, ALL)).chain(by_all);
    let included = ways_in.reduce(|a, b| a | b).unwrap_or(ALL);
    let excludes = policies.iter().filter_map(|it| it.exclude.as_ref());
    excludes.fold(included, |kinds, it| kinds & !matching(it, 0))
}

/// Returns the kinds that meet all conditions. One whose result is not known counts as met by `assumed`.
fn matching(side: &PolicyMatch, assumed: Kinds) -> Kinds {
    let conditions = side.attributes.iter();
    conditions.fold(ALL, |kinds, it| {
        kinds & meeting(it, side.match_type).unwrap_or(assumed)
    })
}

fn meeting(condition: &PolicyAttribute, match_type: MatchType) -> Option<Kinds> {
    let text = (condition.key == "kind").then(|| condition.value.to_string())?;
    let met = match match_type {
        MatchType::Strict => KINDS.map(|kind| kind == text),
        MatchType::Regex => {
            let regex = simple_regex(&text)?;
            KINDS.map(|kind| regex.is_match(kind.as_bytes()))
        }
    };
    Some(
        met.into_iter()
            .rfold(0, |kinds, is_met| kinds << 1 | Kinds::from(is_met)),
    )
}
