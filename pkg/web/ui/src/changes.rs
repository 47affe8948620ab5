//! The list of all tenants' recent changes.

use api::changes::{ChangesResponse, MAX_LIMIT, RecentChange};
use api::overrides::ChangedLayer;
use maud::{Markup, html};

use crate::change_settings::history::{date, description, difference};
use crate::frame::{Frame, Page};
use crate::links::Link;

/// The path of the page.
pub const PATH: &str = "/changes";

const TITLE: &str = "Recent changes";

/// Renders the list.
pub fn page(frame: &Frame, list: &ChangesResponse, is_only_named: bool) -> String {
    let link = |named: bool| Link::to(PATH).with_some("named", named.then_some("true"));
    let content = html! {
        p.up { a href=(Page::Tenants.path()) { "Tenants" } }
        h1 { (TITLE) }
        p {
            @if is_only_named { "Named changes and their undos, newest first. " a href=(link(false)) { "Show all changes" } "." }
            @else { "Changes by operators and by tenants, newest first. " a href=(link(true)) { "Show only named changes" } "." }
        }
        @for warning in &list.warnings { p.notice.wait { (warning) } }
        @if list.entries.is_empty() { p.notice { "No changes yet." } }
        @else {
            table.stacked.changes {
                caption.hidden { (TITLE) }
                thead { tr { @for head in ["Time", "By", "For", "Change"] { th scope="col" { (head) } } } }
                tbody { @for change in &list.entries { (row(change)) } }
            }
        }
        @if list.has_more {
            p {
                @if list.entries.len() < MAX_LIMIT {
                    a href=(link(is_only_named).with("limit", &MAX_LIMIT.to_string())) { "Show older changes" }
                } @else { "The history of each tenant has its older changes." }
            }
        }
    };
    frame.page(Page::Tenants, TITLE, None, &content)
}

fn row(change: &RecentChange) -> Markup {
    let entry = &change.entry;
    let history = |tenant: &String| {
        if let Some(plan) = tenant.strip_prefix("plan:") {
            return html! { span.dim { "plan " } bdi { (plan) } };
        }
        let link = Link::to(crate::change_settings::PATH).with("tenant", tenant);
        html! { a href={ (link) "#history" } { bdi { (tenant) } } }
    };
    let is_undo = entry.action == "undo";
    let others = change.total.saturating_sub(change.tenants.len());
    html! { tr {
        th scope="row" { (date(&entry.time)) }
        td data-head="By" {
            @match &entry.credential {
                Some(credential) => bdi { (credential) },
                None => span.dim { "unknown" },
            }
        }
        td data-head="For" {
            @if change.total > 1 { strong { (change.describe_total()) } ": " }
            @for (index, tenant) in change.tenants.iter().enumerate() {
                @if index > 0 { ", " }
                (history(tenant))
            }
            @if others > 0 { ", …" }
        }
        td {
            @if is_undo { "Undo of " }
            @if let Some(name) = &entry.name { strong { (name) } " " }
            @if entry.layer == ChangedLayer::Api { span.tag { "tenant's own settings" } " " }
            @if let Some(undone) = change.describe_undone() { span.tag.bad { (undone) } " " }
            @if !is_undo { (description(entry)) } @else if !entry.comment.is_empty() { q { bdi { (entry.comment) } } }
            @if let Some(first) = change.tenants.first().filter(|_| change.total > 1 && !entry.changes.is_empty()) {
                div.dim { "For example, for " bdi { (first) } ":" }
            }
            (difference(&entry.changes))
        }
    } }
}
