//! The part of its status that a tenant may see.

use api::attention::{AttentionItem, AttentionKind};
use api::condition::{DeliveryState, RuleEffect};
use api::tenants::TenantResponse;

use crate::attention::harmful_rules;

/// Reasons whose errors describe only the request. Other errors can name nodes or forwarders.
const FAULTS_OF_REQUESTS: [&str; 6] = [
    "cancelled",
    "expired_token",
    "malformed",
    "rate_limited",
    "too_large",
    "unsupported",
];

/// Removes the operator's destinations and nodes from a status.
pub(crate) fn restrict_to_tenant(status: &mut TenantResponse) {
    status.remote_write = None;
    status.nodes.clear();
    status.attention.retain(|item| {
        matches!(
            item.kind,
            AttentionKind::AtLimit
                | AttentionKind::NearLimit
                | AttentionKind::Discards
                | AttentionKind::QueryMetric
        ) || item.kind.is_about_token()
    });
    for item in &mut status.attention {
        if let Some(reason) = ui::discards::explain_to_customer(&item.subject) {
            item.text = format!("{}. {}", reason.what, reason.advice);
        }
    }
    let mut drops_all = false;
    for rules in status
        .condition
        .iter_mut()
        .flat_map(|it| &mut it.harmful_rules)
    {
        rules.restrict_to_tenant();
        drops_all |= rules.effect == RuleEffect::DropsAllSamples;
        status
            .attention
            .push(harmful_rules::item(&status.tenant, rules));
    }
    // The name and the error of a destination can contain the operator's addresses.
    let problem = match status
        .condition
        .as_ref()
        .map(|condition| condition.delivery)
    {
        Some(DeliveryState::Failing) if !drops_all => Some(
            "A destination does not accept your metrics, so dashboards can lack data. If it is your own server, check it and its credentials. Otherwise contact your operator.",
        ),
        Some(DeliveryState::Delayed) => {
            Some("Your metrics arrive late, so dashboards lack the newest data.")
        }
        _ => None,
    };
    if let Some(text) = problem {
        status.attention.push(AttentionItem {
            kind: AttentionKind::Destination,
            tenant: Some(status.tenant.clone()),
            text: text.to_owned(),
            ..AttentionItem::default()
        });
    }
    for rejected in &mut status.rejected_requests {
        if !FAULTS_OF_REQUESTS.contains(&rejected.reason.as_str()) {
            let explained = ui::discards::explain_to_customer(&rejected.reason);
            rejected.last_error = explained.map_or("", |reason| reason.what).to_owned();
        }
    }
}
