//! Reads the index. Its entries are hints: where one differs from the known document, the tenant's object decides.
//! Only the first poll applies entries themselves, for tenants that it knows nothing about.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use document_store::{StoreError, blocking};
use futures_util::future::try_join_all;
use model::TenantId;
use tokio::time::Instant;

use super::index::{Entry, Head, decode};
use super::polling::PollState;
use super::{Follower, Known, LOG_TARGET, StoredLayer};

/// The time after which a write that has not changed its object counts as failed. Requests time out much earlier.
const MAX_WRITE_TIME: Duration = Duration::from_secs(120);

/// Number of parts that are downloaded concurrently.
const CONCURRENT_PARTS: usize = 16;

impl<L: StoredLayer> Follower<L> {
    /// Applies the changes that the index shows, and returns its head. Sets `must_list` if these may not be all.
    pub(super) async fn read_index(
        self: &Arc<Self>,
        state: &mut PollState,
    ) -> Result<Option<Head>, StoreError> {
        let mut unreadable: Option<Head> = None;
        loop {
            let head = self.index.head(&mut state.head).await?;
            let position = head.as_ref().map(|it| (it.id, it.writes));
            if let Some((id, writes)) = std::mem::replace(&mut state.position, position)
                && position.is_none_or(|now| now.0 != id || now.1 < writes)
            {
                // The store went back, or an operator has removed the index.
                (state.must_list, state.listed) = (true, None);
            }
            let Some(head) = head else {
                return Ok(None);
            };
            state.must_list |= head.snapshot.is_none();
            let fetched = self.read_log(state, &head).await;
            if unreadable.is_some_and(|it| it.has_parts_of(&head)) {
                tracing::warn!(target: LOG_TARGET, "a part of the index of {} is missing or damaged; rebuilding the index", L::NAME);
                (state.must_list, state.wants_snapshot) = (true, true);
                return Ok(Some(head));
            }
            if self.read_parts(state, &head, fetched).await? {
                return Ok(Some(head));
            }
            // Another node may just have replaced the snapshot.
            unreadable = Some(head);
        }
    }

    /// Fetches the tenants whose writes are new or may still be running, and returns them.
    async fn read_log(self: &Arc<Self>, state: &mut PollState, head: &Head) -> HashSet<TenantId> {
        let (now, before) = (Instant::now(), std::mem::take(&mut state.intents));
        let mut open = Vec::new();
        for intent in &head.log {
            let since = before.get(&intent.id).copied().unwrap_or(Some(now));
            let running = since.zip(TenantId::parse_key(&intent.tenant));
            state
                .intents
                .insert(intent.id, running.as_ref().map(|it| it.0));
            open.extend(running.map(|(since, tenant)| (intent, since, tenant)));
        }
        let tenants = HashSet::from_iter(open.iter().map(|(_, _, tenant)| tenant.clone()));
        let untagged = tenants.iter().map(|it: &TenantId| (it.clone(), None));
        let (fetched, _) = self.fetch_all(untagged.collect()).await;
        for (intent, since, tenant) in open {
            // A conditional write cannot succeed once the object has another version.
            let has_ended = |it: &String| *it != intent.replaces || now - since > MAX_WRITE_TIME;
            if fetched.get(&tenant).is_some_and(has_ended) {
                state.intents.insert(intent.id, None);
            }
        }
        tenants
    }

    /// Compares the new parts with the known documents, except for the tenants in `done`. Returns false if a part
    /// is missing or damaged.
    async fn read_parts(
        self: &Arc<Self>,
        state: &mut PollState,
        head: &Head,
        mut done: HashSet<TenantId>,
    ) -> Result<bool, StoreError> {
        // Newest first, so that only the last entry of a tenant counts.
        let new = head.parts().rev().filter(|it| !state.parts.contains(*it));
        let new = Vec::from_iter(new.cloned());
        let has_all = head.snapshot.iter().flatten().any(|it| new.contains(it));
        let mut differing = Vec::new();
        for names in new.chunks(CONCURRENT_PARTS) {
            // All downloads end before any part is read. A paused one would time out on a busy node.
            let parts = try_join_all(names.iter().map(|name| self.index.part(name))).await?;
            for part in parts {
                let Some(part) = part else { return Ok(false) };
                let Some(mut entries) = blocking(move || Ok(decode(&part.bytes))).await? else {
                    return Ok(false);
                };
                entries.retain(|it| it.tenant().is_some_and(|tenant| done.insert(tenant)));
                differing.extend(self.compare_entries(entries, !self.has_polled()).await?);
            }
        }
        if has_all {
            let known = self.known.lock();
            let absent = known.documents.keys().filter(|it| !done.contains(*it));
            differing.extend(absent.map(|tenant| Entry::Removed(tenant.directory())));
        }
        let tenants = differing.iter().filter_map(Entry::tenant);
        let _ = self.fetch_all(tenants.map(|it| (it, None)).collect()).await;
        // Where the index was right, this process has nothing to add to it.
        self.compare_entries(differing, false).await?;
        state.parts = head.parts().cloned().collect();
        Ok(true)
    }

    /// Updates `unindexed`, and returns the entries that differ from the known documents.
    async fn compare_entries(
        self: &Arc<Self>,
        entries: Vec<Entry>,
        applies_unknown: bool,
    ) -> Result<Vec<Entry>, StoreError> {
        let follower = Arc::clone(self);
        blocking(move || {
            let known = &mut *follower.known.lock();
            let (mut unknown, mut differing) = (Vec::new(), Vec::new());
            for entry in entries {
                let Some(tenant) = entry.tenant() else {
                    continue;
                };
                let is_unknown = applies_unknown && !known.documents.contains_key(&tenant);
                match entry {
                    Entry::Valid(document) if is_unknown => {
                        unknown.extend(Self::update_from(document))
                    }
                    entry if known.compare(&tenant, &entry) => {}
                    entry => differing.push(entry),
                }
            }
            let applied = Vec::from_iter(unknown.iter().map(|it| it.tenant.clone()));
            follower.apply_locked(known, unknown);
            for tenant in &applied {
                known.unindexed.remove(tenant);
            }
            Ok(differing)
        })
        .await
    }
}

impl Known {
    /// Returns whether an entry agrees with the known document. Takes its tag, and updates `unindexed`.
    fn compare(&mut self, tenant: &TenantId, entry: &Entry) -> bool {
        let seen = self.documents.get_mut(tenant);
        let is_invalid = seen.as_ref().is_some_and(|it| it.is_invalid);
        let own = self.feed.get(tenant);
        let mut lacks_tag = false;
        let agrees = match (entry, seen) {
            (Entry::Invalid(_), _) => is_invalid,
            (Entry::Removed(_), _) => !is_invalid && own.is_none(),
            (Entry::Valid(other), Some(seen))
                if !is_invalid && own.is_some_and(|own| own.text == other.text) =>
            {
                lacks_tag = other.tag.is_none() && seen.tag.is_some();
                if other.tag.is_some() && other.tag != seen.tag {
                    seen.tag.clone_from(&other.tag);
                    self.feed
                        .set(tenant, other.text.clone(), other.tag.clone(), other.seen_ms);
                }
                true
            }
            (Entry::Valid(_), _) => false,
        };
        if agrees && !lacks_tag {
            self.unindexed.remove(tenant);
        } else {
            self.unindexed.insert(tenant.clone());
        }
        agrees
    }
}
