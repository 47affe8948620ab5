//! Changes of a tenant's settings as text: results, previews and the history.

use std::fmt::Write as _;

use api::overrides::{ChangeResponse, ChangedLayer, HistoryEntry, HistoryResponse, SettingChange};
use serde_json::Value;

use crate::text_table::{missing, printable};

/// Formats the result of a change or of a dry run.
pub(super) fn result(response: &ChangeResponse) -> String {
    let ChangeResponse {
        tenant, version, ..
    } = response;
    let layer = layer(response.layer);
    let heading = if response.stored {
        format!("{tenant}: stored version {version}{layer}\n")
    } else if response.preview.is_some() {
        format!("{tenant}: dry run on version {version}{layer}, nothing is stored\n")
    } else {
        format!("{tenant}: nothing to change in version {version}{layer}\n")
    };
    heading + &details(response)
}

/// Formats a result without its tenant and version.
pub(super) fn details(response: &ChangeResponse) -> String {
    let mut text = String::new();
    add_changes(&mut text, &response.changes, response.expires_at.as_deref());
    for change in &response.in_force {
        let lost = lost_items(change);
        if !lost.is_empty() {
            let _ = writeln!(
                text,
                "  in force: {}, which loses {}",
                line(change),
                printable(&lost.join(", "))
            );
        } else if !response.changes.contains(change) {
            let _ = writeln!(text, "  in force: {}", line(change));
        }
    }
    if let Some(plan) = response
        .plan
        .as_ref()
        .filter(|_| !response.changes.is_empty())
    {
        let _ = writeln!(text, "  affects {}", plan.describe_tenants());
    }
    for path in &response.conflicts {
        let _ = writeln!(
            text,
            "conflict: {} keeps the value of a later change",
            printable(path)
        );
    }
    for warning in &response.warnings {
        let _ = writeln!(text, "warning: {}", printable(warning));
    }
    if let Some(preview) = &response.preview {
        text.extend(preview.summary.iter().map(|line| printable(line) + "\n"));
        missing(&mut text, &preview.missing);
    }
    text
}

/// Formats the history.
pub(super) fn history(response: &HistoryResponse) -> String {
    if response.entries.is_empty() {
        return format!("{}: no changes through the API\n", response.tenant);
    }
    response.entries.iter().map(entry).collect()
}

fn entry(entry: &HistoryEntry) -> String {
    let (version, layer) = (entry.version, layer(entry.layer));
    format!(
        "version {version}{layer}, {}{}",
        heading(entry),
        entry_changes(entry)
    )
}

/// Formats the line with the time, the action, the author and the comment of an entry.
pub(crate) fn heading(entry: &HistoryEntry) -> String {
    let HistoryEntry { time, action, .. } = entry;
    let mut line = format!("{time}, {action}");
    if let Some(name) = &entry.name {
        let _ = write!(line, " {name}");
    }
    if let Some(other) = entry.of_version {
        let _ = write!(
            line,
            " {} version {other}",
            if action == "rollback" { "to" } else { "of" }
        );
    }
    if let Some(credential) = &entry.credential {
        let _ = write!(line, " by {credential}");
    }
    if !entry.comment.is_empty() {
        let _ = write!(line, ": {}", entry.comment);
    }
    printable(&line) + "\n"
}

/// Formats the changed settings of an entry, and its expiry.
pub(crate) fn entry_changes(entry: &HistoryEntry) -> String {
    let mut text = String::new();
    add_changes(&mut text, &entry.changes, entry.expires_at.as_deref());
    text
}

fn add_changes(text: &mut String, changes: &[SettingChange], expires_at: Option<&str>) {
    for change in changes {
        let _ = writeln!(text, "  {}", line(change));
    }
    if let Some(time) = expires_at {
        let _ = writeln!(text, "  until {time}");
    }
}

fn line(change: &SettingChange) -> String {
    let [before, after] = [&change.before, &change.after].map(|value| {
        value
            .as_ref()
            .map_or_else(|| "unset".to_owned(), Value::to_string)
    });
    format!("{}: {before} -> {after}", printable(&change.path))
}

/// Returns the names that a list no longer has, such as dimensions or processors.
fn lost_items(change: &SettingChange) -> Vec<&str> {
    fn names(list: Option<&Value>) -> Option<Vec<&str>> {
        let items = list?.as_array()?.iter();
        Some(
            items
                .filter_map(|it| it.get("name").unwrap_or(it).as_str())
                .collect(),
        )
    }
    let lists = names(change.before.as_ref()).zip(names(change.after.as_ref()));
    let (mut before, after) = lists.unwrap_or_default();
    before.retain(|it| !after.contains(it));
    before
}

fn layer(layer: ChangedLayer) -> &'static str {
    match layer {
        ChangedLayer::Operator => "",
        ChangedLayer::Api => " of its own settings",
    }
}
