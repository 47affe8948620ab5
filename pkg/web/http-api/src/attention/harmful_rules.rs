//! Finds the filters and relabelling rules that cost a tenant its metrics.
//!
//! No node can decide that alone: a filter may discard all spans on one generator and pass some on another. So
//! nodes send their findings, and the node that answers a request makes the items.

use std::collections::BTreeSet;

use api::attention::{AttentionItem, AttentionKind};
use api::condition::{HarmfulRules, RuleEffect};
use api::processors::ProcessorKind;
use api::tenants::TenantResponse;
use remote_write::DestinationStatus;
use serde::{Deserialize, Serialize};

/// The findings of one or more nodes about a tenant's rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RuleFindings {
    harmful: Vec<HarmfulRules>,
    /// The processors whose filters pass spans.
    passing: BTreeSet<String>,
}

impl RuleFindings {
    /// Adds processors, each with the rules that discard all spans, or with none if spans pass.
    pub(crate) fn add_filters(&mut self, filters: &[(ProcessorKind, Vec<String>)]) {
        for (kind, rules) in filters {
            let subject = kind.name().to_owned();
            if rules.is_empty() {
                self.passing.insert(subject);
            } else {
                self.harmful.push(HarmfulRules {
                    effect: RuleEffect::DiscardsAllSpans,
                    subject,
                    rules: rules.clone(),
                    metric: None,
                });
            }
        }
    }

    /// Adds all destinations of the tenant.
    pub(crate) fn add_destinations(&mut self, destinations: &[DestinationStatus]) {
        const LIST: &str = "write_relabel_configs";
        let path = |rule: &usize| format!("{LIST}[{rule}]");
        // Rules also route tenants or metrics between destinations, so one that gets nothing is no fault.
        let gets_nothing = |it: &DestinationStatus| !it.rule_effects.dropping_all.is_empty();
        let is_all_dropped = destinations.iter().all(gets_nothing);
        for destination in destinations {
            let effects = &destination.rule_effects;
            if is_all_dropped {
                self.harmful.push(HarmfulRules {
                    effect: RuleEffect::DropsAllSamples,
                    subject: destination.name.clone(),
                    rules: effects.dropping_all.iter().map(path).collect(),
                    metric: None,
                });
            } else if let Some(equal) = &effects.equal_series {
                self.harmful.push(HarmfulRules {
                    effect: RuleEffect::MakesSeriesEqual,
                    subject: destination.name.clone(),
                    rules: vec![equal.rule.as_ref().map_or_else(|| LIST.to_owned(), path)],
                    metric: Some(equal.metric.clone()),
                });
            }
        }
    }

    /// Adds the findings of another node.
    pub(crate) fn merge(&mut self, other: Self) {
        self.passing.extend(other.passing);
        self.harmful.extend(other.harmful);
        self.harmful.retain(|it| {
            it.effect != RuleEffect::DiscardsAllSpans || !self.passing.contains(&it.subject)
        });
        self.harmful.sort();
        self.harmful.dedup_by(|next, kept| {
            let is_same = next.effect == kept.effect && next.subject == kept.subject;
            if is_same {
                kept.rules.append(&mut next.rules);
                kept.rules.sort();
                kept.rules.dedup();
            }
            is_same
        });
    }

    /// Returns the items for the attention list.
    pub(super) fn items(&self, tenant: &str) -> impl Iterator<Item = AttentionItem> {
        self.harmful.iter().map(move |rules| item(tenant, rules))
    }

    /// Adds the findings of all nodes to the tenant's condition and items.
    pub(crate) fn add_to(self, status: &mut TenantResponse) {
        status.attention.extend(self.items(&status.tenant));
        status.condition.get_or_insert_default().harmful_rules = self.harmful;
    }
}

/// Returns the item about some rules of a tenant.
pub(crate) fn item(tenant: &str, rules: &HarmfulRules) -> AttentionItem {
    AttentionItem {
        kind: AttentionKind::HarmfulRule,
        tenant: Some(tenant.to_owned()),
        subject: rules.subject.clone(),
        text: format!("{}. {}", rules.effect.title(), rules.text()),
        ..AttentionItem::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forall_nodes_filters_are_harmful_only_if_no_node_passes_spans() {
        let results: [Option<&[&str]>; 4] = [None, Some(&[]), Some(&["b"]), Some(&["a", "b"])];
        for case in 0..64 {
            let nodes = [case % 4, case / 4 % 4, case / 16].map(|it| results[it]);
            let mut all = RuleFindings::default();
            for rules in nodes.into_iter().flatten() {
                let mut node = RuleFindings::default();
                let rules = rules.iter().map(ToString::to_string).collect();
                node.add_filters(&[(ProcessorKind::SpanMetrics, rules)]);
                all.merge(node);
            }
            let mut want: BTreeSet<&str> = nodes.into_iter().flatten().flatten().copied().collect();
            want.retain(|_| !nodes.contains(&results[1]));
            assert!(
                all.harmful.iter().flat_map(|it| &it.rules).eq(want),
                "{nodes:?}"
            );
        }
    }
}
