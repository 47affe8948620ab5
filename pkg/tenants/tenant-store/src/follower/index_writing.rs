//! Writes the index: intents before each change, and compactions from the documents in memory. Any node compacts.

use std::collections::{BTreeSet, HashSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use document_store::{StoreError, Stored};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::TenantId;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_64;

use super::index::{Entry, Head, Intent};
use super::polling::PollState;
use super::{Follower, LOG_TARGET, StoredLayer};

/// Number of intents from which the log becomes a segment. A start needs one request for each.
pub(super) const MAX_INTENTS: usize = 64;

/// Number of segments from which they are merged into a new snapshot. A start needs one request for each.
pub(super) const MAX_SEGMENTS: usize = 100;

/// Number of changed tenants from which a snapshot is written in place of a segment.
const MAX_SEGMENT_ENTRIES: usize = 10_000;

/// Length of its documents in bytes from which a part gets no further one.
const PART_BYTES: usize = 4 << 20;

/// How long a change waits for the write of its intent.
const INTENT_TIMEOUT: Duration = Duration::from_secs(2);

/// The average number of objects that scheduled listings read in one poll interval. Each takes about 300 bytes.
pub(super) const LISTED_PER_POLL: usize = 150;

/// The time after which another node repeats a scheduled listing that has not ended.
const CLAIM_TIME: Duration = Duration::from_secs(900);

/// Number of parts that are removed concurrently.
const CONCURRENT_REMOVALS: usize = 16;

impl<L: StoredLayer> Follower<L> {
    /// Logs that a tenant's object is about to change. Returns whether a poll should follow the change, to compact the
    /// log or to add the change in another way: a failure of the index must not prevent a revocation.
    pub(super) async fn log_intent(
        &self,
        tenant: &TenantId,
        before: Option<&Stored>,
        text: Option<&str>,
    ) -> bool {
        let intent = Intent {
            id: rand::random(),
            tenant: tenant.to_string(),
            replaces: before.map(|it| it.version.to_string()).unwrap_or_default(),
            hash: xxh3_64(text.unwrap_or_default().as_bytes()),
        };
        let logged = timeout(INTENT_TIMEOUT, self.index.append(intent)).await;
        match logged.unwrap_or(Err(StoreError::TimedOut)) {
            Ok(length) => length >= MAX_INTENTS,
            Err(error) => {
                let error = &error as &dyn Error;
                tracing::debug!(target: LOG_TARGET, %tenant, error, "cannot log a change in the index of {}", L::NAME);
                true
            }
        }
    }

    /// Makes the next poll list the store, if that is due and no other node does it. This finds the changes that no
    /// node knows, such as an object that was edited by hand.
    pub(super) async fn claim_listing(&self, interval: Duration) {
        let state = &mut *self.poll_state.lock().await;
        let now_ms = self.copy.clock.corrected_millis();
        // A time in the future is from a wrong clock, and must not stop listings.
        let age = |time_ms: i64| Duration::from_millis(now_ms.abs_diff(time_ms));
        let is_due = |head: &Head| {
            let polls = u32::try_from(head.listed.objects / LISTED_PER_POLL).unwrap_or(u32::MAX);
            let period = interval.saturating_mul(polls);
            age(head.listed.at_ms) >= period && age(head.claimed_ms) >= period.min(CLAIM_TIME)
        };
        if !Head::of(state.head.as_ref()).is_some_and(|head| is_due(&head)) {
            return;
        }
        let mut is_claimed = false;
        let claim = self.index.update(|head| {
            is_claimed = is_due(head);
            head.claimed_ms = now_ms;
            is_claimed
        });
        match claim.await {
            Ok(Some(head)) if is_claimed => {
                state.must_list = true;
                // A new snapshot also removes the settings of deleted tenants from the index.
                state.wants_snapshot |= !head.log.is_empty() || !head.segments.is_empty();
            }
            Ok(_) => {}
            // A node that cannot write must still find changes.
            Err(_) => state.must_list = true,
        }
    }

    /// Compacts the log if it is long, and adds the changes that the index lacks. The documents must be as new as
    /// `head`. `changed` is the set `unindexed` from before `head` was read.
    pub(super) async fn write_index(
        self: &Arc<Self>,
        state: &mut PollState,
        head: &Head,
        changed: &BTreeSet<TenantId>,
    ) -> Result<(), StoreError> {
        let has_ended = |it: &&Intent| state.intents.get(&it.id) == Some(&None);
        let ended = Vec::from_iter(head.log.iter().filter(has_ended));
        if ended.len() < MAX_INTENTS
            && state.listed.is_none()
            && !state.wants_snapshot
            && !self.has_unlogged(head, changed)
        {
            return Ok(());
        }
        let mut tenants = self.known.lock().unindexed.clone();
        tenants.extend(
            ended
                .iter()
                .filter_map(|it| TenantId::parse_key(&it.tenant)),
        );
        let is_snapshot = state.wants_snapshot
            || head.snapshot.is_none()
            || head.segments.len() >= MAX_SEGMENTS
            || tenants.len() >= MAX_SEGMENT_ENTRIES;
        let mut obsolete = Vec::new();
        if is_snapshot {
            // Parts that exist before the commit belong to an earlier head, or to a compaction that the commit defeats.
            obsolete = self.index.stored_parts().await?;
            obsolete.extend(head.parts().cloned());
            tenants = self.known.lock().documents.keys().cloned().collect();
        }
        let mut parts = Vec::new();
        let written = self.write_parts(tenants, is_snapshot, &mut parts).await;
        let (ended, listed) = (
            HashSet::<u64>::from_iter(ended.iter().map(|it| it.id)),
            state.listed,
        );
        let commit = self.index.update(|now| {
            // Other parts can be newer than the documents here.
            if !now.has_parts_of(head) || now.writes < head.writes {
                return false;
            }
            if is_snapshot {
                (now.snapshot, now.segments) = (Some(parts.clone()), Vec::new());
            } else {
                now.segments.extend(parts.iter().cloned());
            }
            now.log.retain(|it| !ended.contains(&it.id));
            now.listed = listed.unwrap_or(now.listed);
            true
        });
        let committed = match written {
            Ok(()) => commit.await,
            Err(error) => Err(error),
        };
        let result = committed.as_ref().ok().and_then(Option::as_ref);
        let is_committed = result.is_some_and(|now| {
            parts.iter().all(|own| now.parts().any(|it| it == own))
                && listed.is_none_or(|it| it == now.listed)
        });
        if is_committed {
            (state.listed, state.wants_snapshot) = (None, false);
        } else {
            // Each poll would leave more. If a commit that has failed still arrives, readers rebuild the index.
            obsolete.clone_from(&parts);
        }
        // This updates `unindexed`, so that the next poll does not write the same again.
        let now = self.read_index(state).await?;
        let is_defeated = committed.is_ok() && !is_committed;
        if is_defeated
            && now
                .as_ref()
                .is_some_and(|it| self.has_unlogged(it, changed))
        {
            self.poll_wanted.notify_one();
        }
        let is_used = |name: &String| now.iter().flat_map(Head::parts).any(|it| it == name);
        let unused = BTreeSet::from_iter(obsolete.into_iter().filter(|it| !is_used(it)));
        let removals = stream::iter(unused).map(|name| self.index.remove_part(name));
        let removed: Result<(), StoreError> = removals
            .buffer_unordered(CONCURRENT_REMOVALS)
            .try_collect()
            .await;
        committed.and(removed)
    }

    /// Returns whether the known document of one of these tenants is neither in a part nor announced in the log.
    pub(super) fn has_unlogged(&self, head: &Head, tenants: &BTreeSet<TenantId>) -> bool {
        let logged = head.log.iter().map(|it| (it.tenant.as_str(), it.hash));
        let (logged, known) = (HashSet::<_>::from_iter(logged), self.known.lock());
        tenants.intersection(&known.unindexed).any(|tenant| {
            let hash = known.feed.get(tenant).map(|it| xxh3_64(it.text.as_bytes()));
            hash.is_none_or(|hash| !logged.contains(&(tenant.as_str(), hash)))
        })
    }

    /// Writes the known documents of some tenants, and adds the new names to `parts`. A snapshot has at least one.
    async fn write_parts(
        &self,
        tenants: BTreeSet<TenantId>,
        is_snapshot: bool,
        parts: &mut Vec<String>,
    ) -> Result<(), StoreError> {
        let mut tenants = tenants.into_iter().peekable();
        while tenants.peek().is_some() || (is_snapshot && parts.is_empty()) {
            let entries = self.next_entries(&mut tenants);
            parts.push(self.index.write_part(entries).await?);
            self.progress.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn next_entries(&self, tenants: &mut impl Iterator<Item = TenantId>) -> Vec<Entry> {
        let (known, mut entries, mut bytes) = (self.known.lock(), Vec::new(), 0);
        while bytes < PART_BYTES
            && let Some(tenant) = tenants.next()
        {
            let is_invalid = known.documents.get(&tenant).is_some_and(|it| it.is_invalid);
            let document = known.feed.get(&tenant);
            bytes += tenant.as_str().len() + document.map_or(0, |it| it.text.len());
            entries.push(match document {
                _ if is_invalid => Entry::Invalid(tenant.directory()),
                Some(document) => Entry::Valid(document.clone()),
                None => Entry::Removed(tenant.directory()),
            });
        }
        entries
    }
}
