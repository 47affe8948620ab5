//! The operator's attention list, and the notices about limits, rules and delivery on a tenant's pages.

use api::attention::{AttentionGroup, AttentionItem, AttentionKind, AttentionResponse};
use api::condition::DeliveryState;
use api::kafka::KafkaResponse;
use api::tenants::TenantsResponse;
use maud::{Markup, html};

use crate::elements::{name, partial_notice};
use crate::format::{counted, exact, period};
use crate::frame::{Frame, Page};
use crate::links::Link;
use crate::tenants::tenant_link;

const REFRESH_SECONDS: u32 = 15;

/// Maximum number of notices about tokens. More would push the content of each page out of view.
const MAX_TOKEN_NOTICES: usize = 3;

/// Renders the list. `only` is the kind that was asked for; `largest` has the tenants to link to.
pub fn page(
    frame: &Frame,
    response: &AttentionResponse,
    only: Option<AttentionKind>,
    largest: Option<&TenantsResponse>,
    kafka: &KafkaResponse,
) -> String {
    let content = html! {
        (partial_notice(frame, &response.missing))
        @if only.is_some() { p.up { a href=(Page::Attention.path()) { "All kinds" } } }
        div.title {
            h1 { "Needs attention" }
            @if frame.has_tenants {
                form.filter role="search" action="/tenant" {
                    input type="search" name="tenant" aria-label="Open a tenant" placeholder="Open a tenant"
                        required autocomplete="off" autocapitalize="none" spellcheck="false";
                }
            }
        }
        div #attention data-live {
            @if response.groups.is_empty() {
                p.notice.fine[response.missing.is_empty()] {
                    "Nothing" @if only.is_some() { " of this kind" } " needs attention"
                    @if !response.missing.is_empty() { " on the nodes that answered" } "."
                }
            }
            @for group in &response.groups { (section(frame, group, only.is_some())) }
            @if only.is_none_or(|kind| kind == AttentionKind::Kafka) { (crate::kafka::section(kafka)) }
            @if let Some(largest) = largest.filter(|_| frame.has_tenants && only.is_none()) { (maps(largest)) }
        }
    };
    frame.page(
        Page::Attention,
        "Needs attention",
        Some(REFRESH_SECONDS),
        &content,
    )
}

/// Renders the notices above a page. The element is always there, so that a refresh can fill it.
pub(crate) fn notices(frame: &Frame, current: Option<Page>) -> Markup {
    let kinds = frame
        .attention
        .iter()
        .filter(|kind| !matches!(kind, AttentionKind::AtLimit | AttentionKind::HarmfulRule));
    let kinds: Vec<_> = kinds.map(|kind| heading(*kind).to_lowercase()).collect();
    html! {
        div #limits data-live {
            @for rules in &frame.harmful_rules {
                p.notice.bad { strong { (rules.effect.title()) ". " } bdi { (rules.text()) } }
            }
            @for item in frame.token_problems.iter().take(MAX_TOKEN_NOTICES) {
                @let has_expired = item.kind == AttentionKind::ExpiredToken;
                p.notice.bad[has_expired].wait[!has_expired] {
                    strong { @if has_expired { "A token has expired. " } @else { "A token expires soon. " } }
                    bdi { (item.text) }
                }
            }
            @if frame.token_problems.len() > MAX_TOKEN_NOTICES {
                p.notice.wait { (counted(frame.token_problems.len() as u64, "token")) " in all need a replacement." }
            }
            @for item in &frame.reached_limits {
                p.notice.wait {
                    strong { "A limit is reached. " } (item.text) " "
                    @if matches!(current, Some(Page::Usage | Page::Tenants)) {
                        @if frame.sees_all_tenants { "Raise " code { (item.subject) } "." }
                        @else { "Your operator can raise the limit." }
                    } @else {
                        a href=(frame.link(Page::Usage.path())) { "Usage and limits" }
                    }
                }
            }
            // The tenant's own page has a longer notice.
            @if frame.delivery > DeliveryState::UpToDate && !frame.sees_all_tenants && current != Some(Page::Usage) {
                p.notice.bad {
                    strong { "Delivery of metrics is " (frame.delivery.text()) ". " } "Your dashboards can lack data. "
                    a href=(frame.link(Page::Usage.path())) { "Details" }
                }
            }
            @if !kinds.is_empty() {
                p.notice.wait { a href=(Page::Attention.path()) { "Needs attention" } ": " (kinds.join(", ")) "." }
            }
        }
    }
}

fn heading(kind: AttentionKind) -> &'static str {
    match kind {
        AttentionKind::Node => "Nodes with problems",
        AttentionKind::Kafka => "Kafka",
        AttentionKind::RejectedSetting => "Rejected settings",
        AttentionKind::SettingWarning => "Settings with warnings",
        AttentionKind::HarmfulRule => "Rules that cost metrics",
        AttentionKind::Destination => "Failing destinations",
        AttentionKind::ExpiredToken => "Expired tokens in use",
        AttentionKind::AtLimit => "At a limit",
        AttentionKind::Discards => "Discarded spans",
        AttentionKind::QueryMetric => "Failing query metrics",
        AttentionKind::ExpiringToken => "Tokens that expire soon",
        AttentionKind::NearLimit => "Near a limit",
        AttentionKind::Other => "Other",
    }
}

fn section(frame: &Frame, group: &AttentionGroup, is_only: bool) -> Markup {
    let kind = serde_json::to_value(group.kind).unwrap_or_default();
    let kind = kind.as_str().unwrap_or_default();
    let more = Link::to(Page::Attention.path())
        .with("kind", kind)
        .with("limit", "1000");
    html! {
        section.attention.urgent[group.kind < AttentionKind::AtLimit] #(kind) {
            h2 {
                (heading(group.kind))
                @if frame.has_tenants && group.tenants > 0 { " " span.tag { (counted(group.tenants, "tenant")) } }
            }
            ul { @for item in &group.items { (row(item)) } }
            @if group.has_more {
                p.dim {
                    "These are the first " (exact(group.items.len() as u64)) ". "
                    @if !is_only { a href=(more) { "Show more" } }
                }
            }
            @if group.kind == AttentionKind::Node && frame.has_cluster {
                p { a href=(Page::Cluster.path()) { "All nodes" } }
            }
        }
    }
}

fn row(item: &AttentionItem) -> Markup {
    html! {
        li {
            @if let Some(tenant) = &item.tenant {
                div.affected {
                    a href=(tenant_link(tenant)) { (name(tenant)) }
                    @if item.other_tenants > 0 { " " span.dim { "and " (counted(item.other_tenants, "other")) } }
                }
            }
            div.condition { bdi { (item.text) } }
            div.subject.dim {
                @if let Some(tenant) = item.tenant.as_ref().filter(|_| item.kind.is_about_token()) {
                    a href=(crate::account::link(tenant)) { "Tokens" }
                } @else if !item.subject.is_empty() {
                    @if matches!(item.kind, AttentionKind::RejectedSetting | AttentionKind::SettingWarning) { "seen on " }
                    code { (item.subject) }
                }
                @if item.weight >= 1.0 {
                    @if item.kind == AttentionKind::Destination { ", " (period(item.weight)) " behind" }
                    @if item.kind == AttentionKind::Discards { ", " (counted(item.weight as u64, "span")) " in all" }
                }
            }
        }
    }
}

fn maps(largest: &TenantsResponse) -> Markup {
    html! {
        h2 { "Service maps" @if largest.next.is_some() { " of the largest tenants" } }
        @if largest.tenants.is_empty() {
            p { "No tenant has sent spans yet. " a href=(Page::Send.path()) { "Send traces" } "." }
        }
        ul.choices { @for status in &largest.tenants {
            li { a href=(Link::to(Page::Map.path()).with("tenant", &status.tenant)) { (name(&status.tenant)) } }
        } }
        @if largest.next.is_some() {
            p { a href=(Page::Tenants.path()) { "All " (counted(largest.total, "tenant")) } }
        }
    }
}
