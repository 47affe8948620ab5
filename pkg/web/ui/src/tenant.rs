//! One tenant: plan, state, use against limits and the month's usage, then settings and details.

mod cardinality;
mod drop_label;
mod month;

use api::attention::AttentionKind;
use api::condition::{DeliveryState, LimitState, LimitUse};
use api::settings::SettingsStatus;
use api::tenants::{
    CardinalityResponse, DiscardedSpans, EffectiveSetting, RemoteWriteSummary, TenantResponse,
};
use api::usage::TenantUsageResponse;
use maud::{Markup, html};

use crate::change_settings::{self, Form};
use crate::discards;
use crate::elements::{date_and_time, fact, name, partial_notice};
use crate::format::{billed, bytes, counted, exact, period, rate};
use crate::frame::{Frame, Page};
use crate::tenants::{delivery, level, tenant_link};

const REFRESH_SECONDS: u32 = 10;

/// The setting that limits billed samples, and through them series.
pub const BILLED_SAMPLES: &str = "metrics_generator.max_billed_samples_per_minute";

/// The optional parts of the page.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extras<'a> {
    /// Where series come from. Without it, the page links to `?cardinality=true`. Its labels link to `?drop=LABEL`,
    /// whose answer is in `CardinalityResponse.drop`.
    pub cardinality: Option<&'a CardinalityResponse>,
    /// The form for operators.
    pub form: Option<&'a Form>,
    /// The days of a month; `None` if usage is not stored.
    pub usage: Option<&'a Result<TenantUsageResponse, String>>,
    /// The months whose usage is kept, the current one first.
    pub months: &'a [String],
    /// The warning that the tenant is unknown or deleted.
    pub warning: Option<&'a str>,
    /// Whether to link to the form for the tenant's own tokens.
    pub has_own_tokens: bool,
    /// Whether to link to the form for the tenant's own settings.
    pub has_own_settings: bool,
}

/// Renders the page about one tenant.
pub fn page(
    frame: &Frame,
    response: &TenantResponse,
    settings: &[EffectiveSetting],
    status: &SettingsStatus,
    extras: Extras<'_>,
) -> String {
    let Extras {
        cardinality,
        form,
        usage,
        months,
        warning,
        has_own_tokens,
        has_own_settings,
    } = extras;
    let limits: Vec<&LimitUse> = response
        .condition
        .iter()
        .flat_map(|it| &it.limits)
        .collect();
    // The table of limits has their values and sources, so the list of settings leaves them out.
    let (of_limits, others): (Vec<&EffectiveSetting>, Vec<&EffectiveSetting>) = settings
        .iter()
        .filter(|setting| setting.path != "plan")
        .partition(|setting| limits.iter().any(|limit| limit.setting == setting.path));
    let current = if frame.sees_all_tenants {
        Page::Tenants
    } else {
        Page::Usage
    };
    let content = html! {
        @if frame.sees_all_tenants {
            p.up { a href=(frame.link(Page::Tenants.path())) { "Tenants" } }
        }
        h1 { (name(&response.tenant)) }
        div #facts data-live {
            @if let Some(warning) = warning { p.notice.wait { (warning) } }
            dl.facts {
                (fact("Plan", response.plan.as_deref().unwrap_or("none")))
                (fact("State", crate::account::state(response.state)))
                (fact("Spans", rate(response.spans.per_second)))
                @if let Some(bill) = &response.bill { (fact("Billed samples", billed(bill))) }
                (fact("Delivery of metrics", delivery(response)))
                @if has_own_tokens { (fact("Tokens", html! { a href=(frame.link(crate::account::own::PATH)) { "Manage your tokens" } })) }
                @if has_own_settings { (fact("Settings", html! { a href=(frame.link(change_settings::own::PATH)) { "Change your settings" } })) }
                @if form.is_some() {
                    (fact("Account", html! { a href=(crate::account::link(&response.tenant)) { "Tokens, suspension and deletion" } }))
                }
            }
        }
        (partial_notice(frame, &response.missing))
        (crate::attention::notices(frame, Some(current)))
        div #tenant-notices data-live { (notices(response, &limits)) }
        div.columns {
            section #limit-use data-live { (use_of_limits(frame, &limits, &of_limits)) }
            @if let Some(usage) = usage { section #month data-live { (month::section(&response.tenant, usage, months)) } }
        }
        @if let Some(form) = form { (change_settings::section(frame, form)) }
        section #cardinality {
            h2 { "Where series come from" }
            @match cardinality {
                Some(cardinality) => (cardinality::section(frame, &response.tenant, cardinality, settings)),
                None => p {
                    a href=(tenant_link(&response.tenant).with("cardinality", "true")) data-swap="cardinality" {
                        "Show the labels with the most values"
                    }
                    span.dim { ", and the changes that would save most. This can take some seconds." }
                },
            }
        }
        section { (crate::settings::section(frame, &others, status)) }
        details #discards data-live {
            summary { "Rejected requests and discarded spans" }
            (rejected_requests(frame, response)) (discarded(frame, &response.discards))
        }
        @if !frame.is_customer() {
            details #internals data-live {
                summary { "Technical details" }
                (facts(response))
                @if frame.sees_all_tenants { section #remote-write { (remote_write(response.remote_write.as_ref())) } }
                @if !response.nodes.is_empty() { section #nodes { (nodes(response)) } }
            }
        }
    };
    // No automatic refresh: it would read every label set again.
    let refresh = cardinality.is_none().then_some(REFRESH_SECONDS);
    frame.page_without_notices(Some(current), &response.tenant, refresh, &content)
}

fn rejected_requests(frame: &Frame, response: &TenantResponse) -> Markup {
    html! {
        @for rejected in &response.rejected_requests {
            div.notice.wait {
                strong { (counted(rejected.requests, "request")) " rejected since the start. " }
                @if frame.is_customer() {
                    @if let Some(reason) = discards::explain_to_customer(&rejected.reason) { (reason.what) ". " (reason.advice) }
                    // The other errors name the operator's settings, or repeat the reason.
                    @if matches!(rejected.reason.as_str(), "expired_token" | "malformed" | "unsupported") { " Last error: " (rejected.last_error) }
                } @else {
                    "Last error: " (rejected.last_error) ". "
                    @if let Some(setting) = &rejected.setting { "Raise " code { (setting) } "." }
                    @else if let Some(reason) = discards::explain(&rejected.reason) { (reason.advice) }
                }
            }
        }
    }
}

/// Renders the tenant's problems. The frame has those of reached limits.
fn notices(response: &TenantResponse, limits: &[&LimitUse]) -> Markup {
    let condition = response.condition.as_ref();
    let delivery = condition.map_or(DeliveryState::Failing, |it| it.delivery);
    let is_near = |setting: &str| {
        limits
            .iter()
            .any(|it| it.setting == setting && it.state == LimitState::Near)
    };
    html! {
        @if response.missing.is_empty() && response.spans.total == 0 && response.series.active == 0 {
            p.notice { "No span of this tenant has been accepted lately." }
        }
        @for item in &response.attention {
            @if item.kind == AttentionKind::Destination {
                p.notice.bad { strong { "Delivery of metrics is " (delivery.text()) ". " } bdi { (item.text) } }
            } @else if matches!(item.kind, AttentionKind::Discards | AttentionKind::QueryMetric) {
                p.notice.wait { strong { "Some spans are not counted. " } (item.text) }
            } @else if is_near(&item.subject) {
                p.notice { strong { "Near a limit. " } (item.text) }
            }
        }
    }
}

fn use_of_limits(frame: &Frame, limits: &[&LimitUse], settings: &[&EffectiveSetting]) -> Markup {
    let has_billed_limit = limits.iter().any(|it| it.setting == BILLED_SAMPLES);
    let follows_bill = |limit: &LimitUse, setting: &EffectiveSetting| {
        let differs = limit
            .limit
            .is_some_and(|it| it.to_string() != setting.value);
        has_billed_limit && limit.setting == LimitUse::SERIES && differs
    };
    html! {
        h2 { "Use and limits" }
        div.scroll { table.stacked {
            thead { tr { th scope="col" { "Limit" } th.number scope="col" { "Use" } th scope="col" { "From" } } }
            tbody { @for limit in limits { tr {
                th scope="row" title=[frame.sees_all_tenants.then_some(&limit.setting)] { (limit.title) }
                td.number data-head="Use" { (level(limit)) }
                td.dim data-head="From" {
                    @if let Some(setting) = settings.iter().find(|it| it.path == limit.setting) {
                        @if follows_bill(limit, setting) { "Billed samples" } @else { (crate::settings::source(frame, setting)) }
                    }
                }
            } } }
        } }
    }
}

fn facts(response: &TenantResponse) -> Markup {
    html! {
        dl.facts {
            (fact("Series without limits", html! { "about " (exact(response.series.demand)) }))
            (fact("Label sets", exact(response.label_sets.active)))
            (fact("In overflow series since the start", html! {
                (counted(response.overflowed_spans, "span")) " (sum over processors)"
            }))
            (fact("Last collection", html! {
                @match response.last_collection_ms { Some(ms) => (date_and_time(ms)), None => "none yet" }
            }))
        }
    }
}

fn discarded(frame: &Frame, discards: &[DiscardedSpans]) -> Markup {
    let explain = |reason: &str| discards::explain_to(frame, reason);
    let mut discards: Vec<_> = discards
        .iter()
        .filter(|discard| discard.spans > 0)
        .collect();
    // Discards that need no action can outnumber the others, so they come last.
    let is_fine = |reason| discards::explain(reason).is_some_and(|reason| reason.advice.is_empty());
    discards.sort_by_key(|discard| (is_fine(&discard.reason), std::cmp::Reverse(discard.spans)));
    let stage = |stage: &str| match stage {
        "distributor" => "Not accepted".to_owned(),
        "all" => "Not counted at all".to_owned(),
        "local-blocks" => "Not stored".to_owned(),
        processor => format!("Not in {}", processor.replace('-', " ")),
    };
    html! {
        h2 { "Discarded spans" }
        @if discards.is_empty() { p.dim { "None since the start." } }
        @else {
            div.scroll { table.stacked {
                thead { tr {
                    th scope="col" { "Reason" } th.number scope="col" { "Spans" }
                    th scope="col" { "Effect" } th scope="col" { "What to do" }
                } }
                tbody { @for discard in discards { tr {
                    th scope="row" {
                        @match explain(&discard.reason) {
                            Some(reason) => span title=[frame.sees_all_tenants.then_some(&discard.reason)] { (reason.what) },
                            None => code { (discard.reason) },
                        }
                    }
                    td.number data-head="Spans" { (exact(discard.spans)) }
                    td data-head="Effect" { (stage(&discard.stage)) }
                    td.dim {
                        @match explain(&discard.reason) {
                            Some(reason) if !reason.advice.is_empty() => (reason.advice),
                            Some(_) => "Nothing is wrong.",
                            None => "",
                        }
                    }
                } } }
            } }
        }
    }
}

fn remote_write(remote_write: Option<&RemoteWriteSummary>) -> Markup {
    html! {
        h2 { "Remote write" }
        @if let Some(remote_write) = remote_write.filter(|found| !found.destinations.is_empty()) {
            @for destination in &remote_write.destinations {
                @if let Some(error) = &destination.last_error {
                    p.notice.bad {
                        strong { "Last error of " bdi { (destination.name) } } " at " (date_and_time(error.time_ms))
                        ": " bdi { (error.message) }
                    }
                }
            }
            div.scroll { table.stacked {
                thead { tr {
                    th scope="col" { "Destination" } th.number scope="col" { "Behind" }
                    th.number scope="col" { "Pending samples" } th.number scope="col" { "Sent" }
                    th.number scope="col" { "Failed attempts" } th scope="col" { "Dropped" }
                } }
                tbody { @for destination in &remote_write.destinations { tr {
                    th scope="row" { (name(&destination.name)) }
                    td.number data-head="Behind" {
                        (period(destination.lag_seconds))
                    }
                    td.number data-head="Pending samples" { (exact(destination.pending_samples)) }
                    td.number data-head="Sent" { (exact(destination.sent_samples)) }
                    td.number.bad[destination.failures > 0] data-head="Failed attempts" {
                        (exact(destination.failures))
                    }
                    td data-head="Dropped" {
                        @if destination.dropped_samples.is_empty() { span.dim { "none" } }
                        @for (at, (reason, samples)) in destination.dropped_samples.iter().enumerate() {
                            @if at > 0 { ", " } (exact(*samples)) " " (reason.replace('_', " "))
                        }
                    }
                } } }
            } }
            p.dim {
                (bytes(remote_write.spool_bytes as f64)) " wait on disk."
                @if remote_write.unwritten_samples > 0 {
                    " The disk has not taken " (exact(remote_write.unwritten_samples)) " samples."
                }
            }
        } @else {
            p.dim { "Off. Prometheus can scrape " code { "/metrics/generated" } " instead." }
        }
    }
}

fn nodes(response: &TenantResponse) -> Markup {
    html! {
        h2 { "Generators" }
        div.scroll { table.stacked {
            thead { tr {
                th scope="col" { "Node" } th.number scope="col" { "Series" } th.number scope="col" { "Spans" }
            } }
            tbody { @for node in &response.nodes { tr {
                th scope="row" { (name(&node.node)) }
                td.number data-head="Series" { (exact(node.series)) }
                td.number data-head="Spans" { (rate(node.spans_per_second)) }
            } } }
        } }
    }
}

#[cfg(test)]
mod tests;
