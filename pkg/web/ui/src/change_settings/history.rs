//! The history of a tenant's settings, with buttons that go back to a version.

use api::overrides::{ChangedLayer, HistoryEntry, SettingChange};
use maud::{Markup, html};
use serde_json::Value;

use super::PATH;
use crate::frame::Frame;

/// Maximum number of settings that a difference shows.
const MAX_SETTINGS: usize = 50;

/// Maximum length of a shown value, in characters.
const MAX_VALUE_CHARS: usize = 1_000;

/// Renders the newest `limit` entries. The buttons belong to the surrounding form.
pub(super) fn section(frame: &Frame, entries: &[HistoryEntry], limit: usize) -> Markup {
    let is_current = |entry: &HistoryEntry| {
        entries
            .iter()
            .all(|other| other.layer != entry.layer || other.version <= entry.version)
    };
    html! {
        h2 #history { "History" }
        @if entries.is_empty() { p.dim { "No changes yet." } }
        @else {
            table.stacked {
                thead { tr { @for head in ["Version", "Time", "By", "Change", "Action"] { th scope="col" { (head) } } } }
                tbody { @for entry in entries.iter().take(limit) { (row(frame, entry, is_current(entry))) } }
            }
        }
        @if entries.len() > limit {
            p { a href={ (frame.link(PATH)) "#history" } { "Show all " (entries.len()) " changes" } }
        }
    }
}

fn row(frame: &Frame, entry: &HistoryEntry, is_current: bool) -> Markup {
    let version = entry.version;
    html! { tr {
        th scope="row" { (version) }
        td data-head="Time" { (date(&entry.time)) }
        td data-head="By" {
            @match (&entry.credential, entry.action.as_str()) {
                (Some(credential), _) => bdi { (credential) },
                (None, "expiry") => span.dim { "spanmill" },
                (None, _) => span.dim { "unknown" },
            }
        }
        td {
            @if entry.layer == ChangedLayer::Api { span.tag { "tenant's own settings" } " " }
            @if let Some(name) = &entry.name { span.tag { (name) } " " }
            (description(entry))
            (difference(&entry.changes))
        }
        td.actions {
            @if is_current { span.dim { "in force" } }
            @else if !frame.is_read_only {
                button name="preview" value=(version) aria-label={ "Preview version " (version) } { "Preview" } " "
                button name="apply" value=(version) aria-label={ "Go back to version " (version) } { "Go back" }
            }
        }
    } }
}

/// Renders the action of an entry, its comment and its expiry.
pub(crate) fn description(entry: &HistoryEntry) -> Markup {
    html! {
        @match (entry.action.as_str(), entry.of_version) {
            ("rollback", Some(earlier)) => { "Went back to version " (earlier) ". " }
            ("expiry", Some(earlier)) => { "The change of version " (earlier) " expired. " }
            ("undo", _) => { "Undid the change with this name. " }
            ("found", _) => { "Found in the store. " }
            ("create", _) => { "Created the tenant. " }
            ("suspend", _) => { "Suspended the tenant. " }
            ("resume", _) => { "Resumed the tenant. " }
            ("issue_token", _) => { "Issued a token. " }
            ("rotate_token", _) => { "Rotated a token. " }
            ("revoke_token", _) => { "Revoked a token. " }
            _ => {}
        }
        @if !entry.comment.is_empty() { q { bdi { (entry.comment) } } " " }
        @if let Some(time) = &entry.expires_at { span.dim { "until " (date(time)) } }
    }
}

/// Renders changed settings, one on each line.
pub(crate) fn difference(changes: &[SettingChange]) -> Markup {
    html! {
        @for change in changes.iter().take(MAX_SETTINGS) {
            div.changed { code { (change.path) } ": " (value(change.before.as_ref())) " → " strong { (value(change.after.as_ref())) } }
        }
        @if changes.len() > MAX_SETTINGS { div.dim { "and " (changes.len() - MAX_SETTINGS) " more" } }
    }
}

/// Renders the value of a setting.
pub(super) fn value(value: Option<&Value>) -> Markup {
    let Some(text) = value.map(Value::to_string) else {
        return html! { span.dim { "not set" } };
    };
    let shown: String = text.chars().take(MAX_VALUE_CHARS).collect();
    html! { code { bdi { (shown) } @if shown.len() < text.len() { "…" } } }
}

/// Renders a time in RFC 3339 with its date.
pub(crate) fn date(time: &str) -> Markup {
    html! { span.date { (time.replace('T', " ").replace('Z', " UTC")) } }
}
