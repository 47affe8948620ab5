//! The rules that turn rejected settings and warnings about settings into items.

use std::collections::BTreeMap;

use api::attention::{AttentionItem, AttentionKind};
use model::TenantId;
use overrides::{RejectedSetting, SettingWarning};

use super::summary::Summary;

/// Maximum number of tenants that one item names.
const NAMED_TENANTS: usize = 5;

/// The rank of a value below a plan. It may be meant, so it comes after the other warnings.
const BELOW_PLAN_WEIGHT: f64 = -1.0;

/// Returns the item of a rejected setting.
pub(crate) fn rejected(node: &str, setting: &RejectedSetting) -> AttentionItem {
    let kind = AttentionKind::RejectedSetting;
    item(kind, node, setting.tenant.as_ref(), &setting.to_string())
}

/// Adds an item for each warning, but only one for all tenants that one value holds below one plan.
pub(crate) fn add_warnings(summary: &mut Summary, node: &str, warnings: &[SettingWarning]) {
    let kind = AttentionKind::SettingWarning;
    let single = |it: &SettingWarning| item(kind, node, it.tenant.as_ref(), &it.to_string());
    let (mut items, mut groups) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for warning in warnings {
        match &warning.below_plan {
            // The message names the plan.
            Some(value) => groups
                .entry((value, &warning.message))
                .or_default()
                .push(warning),
            None => items.push(single(warning)),
        }
    }
    for ((value, message), group) in groups {
        let found = if let [only] = group.as_slice() {
            single(only)
        } else {
            let tenants = group.iter().filter_map(|it| it.tenant.as_ref());
            summary.add_tenants(kind, tenants.clone().map(ToString::to_string));
            let named = Vec::from_iter(tenants.take(NAMED_TENANTS).map(TenantId::as_str));
            let more = if group.len() > named.len() {
                " and others"
            } else {
                ""
            };
            let (count, named) = (group.len(), named.join(", "));
            let text = format!("For each of {count} tenants ({named}{more}), {value} {message}");
            item(kind, node, None, &text)
        };
        items.push(AttentionItem {
            weight: BELOW_PLAN_WEIGHT,
            ..found
        });
    }
    summary.extend(items);
}

fn item(kind: AttentionKind, node: &str, tenant: Option<&TenantId>, text: &str) -> AttentionItem {
    AttentionItem {
        kind,
        tenant: tenant.map(ToString::to_string),
        subject: node.to_owned(),
        text: format!("{text:.1000}"),
        ..AttentionItem::default()
    }
}

#[cfg(test)]
mod tests {
    use overrides::LayerName;

    use super::*;

    #[test]
    fn one_value_below_one_plan_is_one_item_after_the_other_warnings() {
        let warning = |id: &str, value: Option<u64>, message: &str| SettingWarning {
            tenant: Some(TenantId::parse(id).unwrap()),
            plan: None,
            layer: LayerName::Operator,
            path: "limit".to_owned(),
            place: None,
            message: message.to_owned(),
            below_plan: value.map(|value| format!("limit: {value}")),
        };
        let many = (0..1_000).map(|it| warning(&format!("t{it}"), Some(400), "is below pro"));
        let mut all = Vec::from_iter(many);
        all.extend([
            warning("u", Some(300), "is below pro"),
            warning("v", Some(400), "is below top"),
            warning("w", Some(400), "is below top"),
            warning("z", None, "is a mistake"),
        ]);
        let mut summary = Summary::default();
        for node in ["a", "b"] {
            add_warnings(&mut summary, node, &all);
        }
        summary.select(None, 10);
        let group = summary.into_groups().remove(0);
        assert_eq!(group.tenants, 1_004);
        let items = group.items;
        assert_eq!(
            Vec::from_iter(items.iter().map(|it| (it.tenant.as_deref(), &*it.text))),
            [
                (Some("z"), "limit: is a mistake"),
                (
                    None,
                    "For each of 1000 tenants (t0, t1, t2, t3, t4 and others), limit: 400 is below pro"
                ),
                (
                    None,
                    "For each of 2 tenants (v, w), limit: 400 is below top"
                ),
                (Some("u"), "limit: is below pro"),
            ]
        );
    }
}
