//! A directory of the nodes that may have data of a tenant, so that its requests depend on no others.
//!
//! Each node announces its tenants in gossip, which arrives late. So nodes also ask the tenant's recent shards, and
//! a generator outside them acknowledges a tenant's first stored spans only when its announcement has had time to
//! spread. See `docs/internals/node-protocols.md`.

mod announcement;
mod shard_history;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use generator::{Generator, shard_settings};
use model::TenantId;
use overrides::Overrides;
use parking_lot::{Mutex, RwLock};
use ring::{FormerGenerator, MemberStatus, Ring, StoppedGenerator};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::announcement::{Announcement, has_bucket, may_have};
pub(super) use self::announcement::{DataKind, SeriesFilter};
use self::shard_history::ShardHistory;
use crate::{GeneratorRole, ShutdownGroup};

/// The gossip rounds in which a change reaches all nodes.
const SPREAD_ROUNDS: u32 = 5;

/// The longest wait for that. The timeout of a push can end it earlier.
const MAX_SPREAD_TIME: Duration = Duration::from_secs(4);

/// Announces the tenants of this node, and finds the nodes of a tenant. Clones share it.
#[derive(Clone, Debug)]
pub struct TenantDirectory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    ring: Ring,
    overrides: Overrides,
    spread_time: Duration,
    /// Whether this node has object storage for spans.
    has_bucket: bool,
    history: Mutex<ShardHistory>,
    own: RwLock<OwnTenants>,
}

#[derive(Debug, Default)]
struct OwnTenants {
    announcement: Announcement,
    /// The tenants with stored spans, each with the time from which all nodes ask this one.
    asked_from: HashMap<TenantId, Instant>,
    /// The tenants in the announcement's filter of series.
    with_series: HashSet<TenantId>,
}

impl OwnTenants {
    fn set_series(&mut self, tenants: HashSet<TenantId>) {
        self.announcement.set(DataKind::Series, tenants.iter());
        self.with_series = tenants;
    }
}

impl TenantDirectory {
    /// Starts to follow the ring. Announces nothing yet, so that all nodes ask this one.
    pub fn start(
        ring: Ring,
        overrides: Overrides,
        gossip_interval: Duration,
        has_bucket: bool,
        background: &ShutdownGroup,
    ) -> Self {
        let spread_time = (gossip_interval * SPREAD_ROUNDS).min(MAX_SPREAD_TIME);
        let mut changes = ring.view().changes();
        let shared = Arc::new(Shared {
            ring,
            overrides,
            spread_time,
            has_bucket,
            history: Mutex::new(ShardHistory::new(spread_time)),
            own: RwLock::default(),
        });
        let directory = Self(Arc::clone(&shared));
        background.spawn_until_shutdown("shard-history", async move {
            loop {
                shared.observe(&shared.ring.members(), Instant::now());
                // Old placements also expire while the ring does not change.
                let _ = timeout(spread_time, changes.changed()).await;
            }
        });
        directory
    }

    /// Announces the tenants on the disk, so that a slow start affects no others.
    pub fn announce_saved(&self, with_spans: Vec<TenantId>, with_series: &HashSet<TenantId>) {
        let mut own = self.0.own.write();
        own.set_series(with_series.clone());
        self.0.add_and_publish(&mut own, with_spans);
    }

    /// Renews the announcement until shutdown. The generator must have restored its state. `with_requests` returns
    /// the tenants whose status has requests to this node.
    pub fn keep_announcing(
        &self,
        role: Option<GeneratorRole>,
        with_requests: impl Fn() -> Vec<TenantId> + Clone + Send + 'static,
        background: &ShutdownGroup,
    ) {
        let directory = self.clone();
        // The history of shards covers this interval and the time to spread.
        let interval = 2 * self.0.spread_time;
        let announce = move || directory.announce_all(role.as_ref(), &with_requests());
        background.spawn_until_shutdown("tenant-announcements", async move {
            loop {
                // A panic is logged.
                spawn_blocking(announce.clone()).await.ok();
                sleep(interval).await;
            }
        });
    }

    fn announce_all(&self, role: Option<&GeneratorRole>, with_requests: &[TenantId]) {
        let mut with_series = HashSet::new();
        if let Some(role) = role {
            with_series.extend(role.generator.tenants());
            with_series.extend(
                role.remote_write
                    .lags()
                    .into_iter()
                    .map(|(tenant, _)| tenant),
            );
        }
        let mut own = self.0.own.write();
        own.set_series(with_series);
        own.announcement
            .set(DataKind::Requests, with_requests.iter());
        drop(own);
        self.announce_spans(role.map(|role| &role.generator));
    }

    /// Announces exactly the tenants whose spans are stored now.
    pub fn announce_spans(&self, generator: Option<&Generator>) {
        // The store is read under the lock, or this could remove a tenant that a push has just added.
        let mut own = self.0.own.write();
        let store = generator.and_then(Generator::span_store);
        let stored: HashSet<_> = store.iter().flat_map(|store| store.tenants()).collect();
        own.asked_from.retain(|tenant, _| stored.contains(tenant));
        self.0.add_and_publish(&mut own, stored);
    }

    /// Waits until queries on all nodes find the stored spans of a tenant. Call this between applying a push and
    /// acknowledging it. The wait ends before the push expires. Returns whether it had to wait. Cancel-safe.
    pub(crate) async fn until_visible(
        &self,
        generator: &Generator,
        tenant: &TenantId,
        arrived: Instant,
        expires_in: Duration,
    ) -> bool {
        if generator
            .span_store()
            .is_none_or(|store| store.tenant(tenant).is_none())
        {
            return false;
        }
        let known = self.0.own.read().asked_from.get(tenant).copied();
        let asked_from = known.or_else(|| {
            let mut own = self.0.own.write();
            self.0.add_and_publish(&mut own, [tenant.clone()]);
            own.asked_from.get(tenant).copied()
        });
        let now = Instant::now();
        let Some(time) = asked_from.filter(|time| *time > now) else {
            return false;
        };
        // After a timeout, the spans could count again on another generator. A fifth is left for the network.
        let time_left = (expires_in / 5 * 4).saturating_sub(now - arrived);
        sleep(time_left.min(time - now)).await;
        true
    }

    /// Returns whether this node has announced series of a tenant.
    pub(super) fn has_series(&self, tenant: &TenantId) -> bool {
        self.0.own.read().with_series.contains(tenant)
    }

    /// Returns the ids of the members that may have one kind of a tenant's data, including dead ones.
    pub(super) fn holders(
        &self,
        members: &[MemberStatus],
        tenant: &TenantId,
        kind: DataKind,
    ) -> HashSet<Arc<str>> {
        let (now, config) = (Instant::now(), self.0.overrides.for_tenant(tenant));
        let last_heard = self.0.ring.last_heard();
        let dead = members.iter().filter(|status| !status.member.is_alive);
        // This node may have been frozen or cut off, while the others got new tenants.
        if last_heard.is_none_or(|ago| ago > self.0.spread_time)
            || 2 * dead.count() >= members.len()
        {
            return members
                .iter()
                .map(|status| Arc::clone(&status.member.id))
                .collect();
        }
        let history = self.0.observe(members, now);
        let mut holders = history.holders(members, tenant, shard_settings(&config), kind, now);
        if kind == DataKind::Spans {
            let readers = members
                .iter()
                .filter(|status| self.0.needs_bucket_of(&status.announcement));
            holders.extend(readers.map(|status| Arc::clone(&status.member.id)));
        }
        holders
    }

    /// Returns the stopped generators that may have spans of a tenant. Their last announcement is complete.
    pub(super) fn stopped_with_spans(&self, tenant: &TenantId) -> Vec<StoppedGenerator> {
        let mut stopped = Vec::clone(&self.0.ring.stopped_generators());
        stopped.retain(|generator| self.0.misses_spans_of(generator, tenant));
        stopped
    }

    /// Returns the former generators that were alive at `since_ns` or later, and had announced spans of a tenant.
    pub(super) fn former_with_spans(
        &self,
        tenant: &TenantId,
        since_ns: u64,
    ) -> Vec<FormerGenerator> {
        let mut former = self.0.ring.former_generators(since_ns);
        former.retain(|generator| self.0.misses_spans_of(&generator.last, tenant));
        former
    }
}

impl Shared {
    /// Returns whether this node may miss spans of a tenant without a generator.
    fn misses_spans_of(&self, generator: &StoppedGenerator, tenant: &TenantId) -> bool {
        may_have(&generator.announcement, DataKind::Spans, tenant)
            || self.needs_bucket_of(&generator.announcement)
    }

    /// Returns whether a generator must read its blocks in object storage for this node. Its filter covers only its disk.
    fn needs_bucket_of(&self, announcement: &str) -> bool {
        !self.has_bucket && has_bucket(announcement)
    }

    /// Updates the history. Returns a copy, so that shards are computed without the lock.
    fn observe(&self, members: &[MemberStatus], now: Instant) -> ShardHistory {
        let mut history = self.history.lock();
        history.observe(&self.ring.view().placement(), members, now);
        history.clone()
    }

    /// Adds tenants with stored spans, and passes the announcement to gossip.
    fn add_and_publish(&self, own: &mut OwnTenants, tenants: impl IntoIterator<Item = TenantId>) {
        let (now, id) = (Instant::now(), &self.ring.identity().id);
        let history = self.observe(&self.ring.members(), now);
        for tenant in tenants {
            own.asked_from.entry(tenant).or_insert_with_key(|tenant| {
                let config = self.overrides.for_tenant(tenant);
                history.asked_from(id, tenant, shard_settings(&config), now)
            });
        }
        own.announcement.set(DataKind::Spans, own.asked_from.keys());
        self.ring
            .set_announcement(own.announcement.encode(self.has_bucket));
    }
}
