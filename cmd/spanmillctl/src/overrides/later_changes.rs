//! Finds in the histories of tenants what others have done to a named change.

use std::time::Duration;

use api::overrides::HistoryEntry;

use super::change::history;
use crate::api_client::{ApiClient, for_each};

/// The number of attempts to read a history. Among thousands of reads, one can fail without a cause worth a stop.
const ATTEMPTS: usize = 3;

/// The pause before the failed reads are repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The newest entries that have taken a change back.
pub(super) struct LaterChanges {
    pub(super) undo: Option<HistoryEntry>,
    /// Another change of one of its settings.
    pub(super) replacement: Option<HistoryEntry>,
}

impl LaterChanges {
    /// Searches a history, newest first, for entries after the named change that created `version`.
    pub(super) fn since(history: &[HistoryEntry], name: &str, version: u64) -> Self {
        let own = history.iter().find(|it| it.version == version);
        let replaces = |entry: &&HistoryEntry| {
            let own = own.filter(|it| it.layer == entry.layer && entry.action != "expiry");
            let mut paths = own.into_iter().flat_map(|it| &it.changes);
            paths.any(|own| entry.changes.iter().any(|it| it.path == own.path))
        };
        let is_undo = |entry: &&HistoryEntry| entry.action == "undo" && has_name(entry, name);
        let later = || history.iter().filter(|it| it.version > version);
        Self {
            undo: later().find(is_undo).cloned(),
            replacement: later().find(replaces).cloned(),
        }
    }
}

/// Reads the histories of tenants, and keeps only what `keep` takes from each.
pub(super) async fn read<T>(
    client: &ApiClient,
    tenants: impl IntoIterator<Item = String>,
    keep: impl Fn(&str, Vec<HistoryEntry>) -> T,
) -> Vec<(String, anyhow::Result<T>)> {
    let read = async |tenant: &String| anyhow::Ok(keep(tenant, history(client, tenant).await?));
    let mut results = for_each(tenants, &read).await;
    for _ in 1..ATTEMPTS {
        let failed = Vec::from_iter(results.extract_if(.., |(_, result)| result.is_err()));
        if !failed.is_empty() {
            tokio::time::sleep(RETRY_PAUSE).await;
            results.extend(for_each(failed.into_iter().map(|(id, _)| id), &read).await);
        }
    }
    results
}

/// Returns whether an entry is the named change or its undo.
pub(super) fn has_name(entry: &HistoryEntry, name: &str) -> bool {
    entry.name.as_deref() == Some(name)
}

/// Says when, by whom and why an entry was made.
pub(super) fn author_of(entry: &HistoryEntry) -> String {
    let author = entry.credential.as_ref().map(|it| format!(" by {it}"));
    let reason = (!entry.comment.is_empty()).then(|| format!(" ({})", entry.comment));
    let (author, reason) = (author.unwrap_or_default(), reason.unwrap_or_default());
    format!("at {}{author}{reason}", entry.time)
}
