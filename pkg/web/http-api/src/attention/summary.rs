//! Groups items by kind, merges those of several nodes, and keeps the most important ones.

use std::collections::{BTreeMap, BTreeSet};

use api::attention::{AttentionGroup, AttentionItem, AttentionKind};
use serde::{Deserialize, Serialize};

use super::harmful_rules::RuleFindings;

/// The items of one or more nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    groups: BTreeMap<AttentionKind, Group>,
    /// The findings by tenant. They become items once those of all nodes are merged.
    #[serde(default)]
    rules: BTreeMap<String, RuleFindings>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Group {
    /// All affected tenants. Counts could not be added up, because several nodes report a tenant.
    tenants: BTreeSet<String>,
    items: Vec<AttentionItem>,
    has_more: bool,
}

impl Summary {
    pub(crate) fn extend(&mut self, items: impl IntoIterator<Item = AttentionItem>) {
        for item in items {
            let group = self.groups.entry(item.kind).or_default();
            group.tenants.extend(item.tenant.clone());
            group.items.push(item);
        }
    }

    /// Counts tenants that share an item as affected.
    pub(crate) fn add_tenants(&mut self, kind: AttentionKind, ids: impl Iterator<Item = String>) {
        self.groups.entry(kind).or_default().tenants.extend(ids);
    }

    pub(crate) fn add_findings(&mut self, tenant: String, rules: RuleFindings) {
        if rules != RuleFindings::default() {
            self.rules.entry(tenant).or_default().merge(rules);
        }
    }

    /// Turns the findings into items.
    pub(crate) fn list_harmful_rules(&mut self) {
        for (tenant, rules) in std::mem::take(&mut self.rules) {
            self.extend(rules.items(&tenant));
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (tenant, rules) in other.rules {
            self.add_findings(tenant, rules);
        }
        for (kind, other) in other.groups {
            let group = self.groups.entry(kind).or_default();
            group.tenants.extend(other.tenants);
            group.items.extend(other.items);
            group.has_more |= other.has_more;
        }
    }

    /// Keeps the `limit` most important items of one kind, or of each.
    pub(crate) fn select(&mut self, only: Option<AttentionKind>, limit: usize) {
        self.groups
            .retain(|kind, _| only.is_none_or(|only| only == *kind));
        for group in self.groups.values_mut() {
            merge_items(&mut group.items);
            group.has_more |= group.items.len() > limit;
            group.items.truncate(limit);
        }
    }

    pub(crate) fn into_groups(self) -> Vec<AttentionGroup> {
        let groups = self.groups.into_iter().map(|(kind, group)| AttentionGroup {
            kind,
            tenants: group.tenants.len() as u64,
            items: group.items,
            has_more: group.has_more,
        });
        groups.collect()
    }
}

/// Merges the items about one condition, and sorts the most important first.
pub(crate) fn merge_items(items: &mut Vec<AttentionItem>) {
    let heaviest_first = |a: &AttentionItem, b: &AttentionItem| b.weight.total_cmp(&a.weight);
    // `dedup_by` keeps the first item of a condition, so the heaviest one provides the text.
    items.sort_by(|a, b| condition(a).cmp(&condition(b)).then(heaviest_first(a, b)));
    items.dedup_by(|item, kept| {
        if condition(item) != condition(kept) {
            return false;
        }
        kept.other_tenants += item.other_tenants + u64::from(item.tenant != kept.tenant);
        if kept.kind == AttentionKind::Discards {
            kept.weight += item.weight;
        }
        true
    });
    items.sort_by(|a, b| a.kind.cmp(&b.kind).then(heaviest_first(a, b)));
}

/// Returns the key that is equal for items about one condition.
fn condition(item: &AttentionItem) -> (AttentionKind, &str, &str) {
    let tenant = item.tenant.as_deref().unwrap_or_default();
    match item.kind {
        // A destination of thousands of tenants must not hide the one of a single tenant.
        AttentionKind::Destination => (item.kind, &item.subject, &item.text),
        AttentionKind::Node
        | AttentionKind::Kafka
        | AttentionKind::RejectedSetting
        | AttentionKind::SettingWarning
        | AttentionKind::HarmfulRule
        | AttentionKind::Other => (item.kind, tenant, &item.text),
        AttentionKind::AtLimit
        | AttentionKind::NearLimit
        | AttentionKind::Discards
        | AttentionKind::QueryMetric
        | AttentionKind::ExpiredToken
        | AttentionKind::ExpiringToken => (item.kind, tenant, &item.subject),
    }
}
