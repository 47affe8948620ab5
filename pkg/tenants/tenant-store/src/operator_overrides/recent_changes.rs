//! Lists the recent changes of all tenants. An index in memory selects the records, so a list reads at most one for
//! each entry.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::changes::{ChangesResponse, RecentChange};
use document_store::StoreError;
use futures_util::stream::{self, StreamExt as _};
use overrides::UserOverridesError;

use super::OperatorOverrides;
use crate::record::Record;
use crate::record_store::change_times::{Candidate, Label};

/// The start of the list of a tenant's symptoms, which a rollout appends to the comment of its change.
pub const SYMPTOMS_MARK: &str = "[before: ";

/// Number of records that are read concurrently.
const CONCURRENT_READS: usize = 16;

impl OperatorOverrides {
    /// Returns the newest `limit` changes. The caller must be a job. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn recent_changes(
        &self,
        limit: usize,
        is_only_named: bool,
    ) -> Result<ChangesResponse, UserOverridesError> {
        let times = &self.follower().layer.change_times;
        let mut candidates = times.newest(limit + 1, is_only_named);
        // Each candidate gives an entry, so none that is older than the first one left out can be on the list.
        let left_out = candidates.drain(limit.min(candidates.len())..).next();
        let since_ms = left_out.as_ref().map_or(i64::MIN, Candidate::time_ms);
        let first_tenant = |it: &Candidate| it.tenants.first().map(|(_, id)| id.clone());
        let tenants = BTreeSet::from_iter(candidates.iter().filter_map(first_tenant));
        let mut records = stream::iter(tenants)
            .map(|tenant| async move { (self.records.load(&tenant).await, tenant) })
            .buffered(CONCURRENT_READS);
        let (mut found, mut warnings) = (Vec::new(), Vec::new());
        while let Some((loaded, tenant)) = records.next().await {
            let record = match loaded {
                Err(StoreError::Record(why)) => {
                    warnings.push(format!(
                        "The changes of {tenant} are left out, because its record {why}."
                    ));
                    continue;
                }
                loaded => loaded?.record,
            };
            for candidate in &candidates {
                if first_tenant(candidate).as_ref() == Some(&tenant) {
                    scheduler::checkpoint()?;
                    found.extend(changes_of(candidate, &record, since_ms, limit + 1));
                }
            }
            // This bounds the memory, because values can be long.
            found.sort_by_key(|(time_ms, it)| Reverse((*time_ms, it.entry.version)));
            found.truncate(limit + 1);
        }
        Ok(ChangesResponse {
            has_more: left_out.is_some() || found.len() > limit,
            entries: found.into_iter().take(limit).map(|it| it.1).collect(),
            warnings,
        })
    }
}

/// Returns the changes of a candidate with their times, from the record of its first tenant.
fn changes_of(
    candidate: &Candidate,
    record: &Record,
    since_ms: i64,
    limit: usize,
) -> Vec<(i64, RecentChange)> {
    let change = |entry, undone| RecentChange {
        entry,
        tenants: Vec::from_iter(candidate.tenants.iter().map(|(_, id)| id.to_string())),
        total: candidate.total,
        plans: candidate.plans,
        undone,
    };
    let Some(label) = candidate.label else {
        let unnamed = record.last_unnamed(since_ms, limit).into_iter();
        return unnamed
            .map(|(time_ms, entry, is_undone)| (time_ms, change(entry, is_undone.into())))
            .collect();
    };
    let mut named = record.last_labelled(|it| Label::new(it) == label);
    if let Some((_, entry)) = &mut named
        && let Some((reason, _)) = entry
            .comment
            .strip_suffix(']')
            .and_then(|it| it.rsplit_once(SYMPTOMS_MARK))
    {
        entry.comment = reason.trim_end().to_owned();
    }
    Vec::from_iter(named.map(|(time_ms, entry)| (time_ms, change(entry, candidate.undone))))
}
