//! A copy-on-write hash map in shards, so that a snapshot with one changed tenant shares nearly all of its memory
//! with the previous one.

use std::collections::HashMap;
use std::sync::Arc;

use model::TenantId;
use xxhash_rust::xxh3::xxh3_64;

/// Number of shards. A change copies their pointers, and the entries of one shard.
const SHARDS: usize = 256;

type Shard<T> = HashMap<TenantId, Arc<T>>;

/// Shared values by tenant, in no order. Clones are cheap.
#[derive(Debug)]
pub(crate) struct TenantMap<T: ?Sized>(Arc<[Option<Arc<Shard<T>>>; SHARDS]>);

impl<T: ?Sized> TenantMap<T> {
    pub(crate) fn get(&self, tenant: &TenantId) -> Option<&Arc<T>> {
        self.0.get(shard_of(tenant))?.as_ref()?.get(tenant)
    }

    pub(crate) fn contains_key(&self, tenant: &TenantId) -> bool {
        self.get(tenant).is_some()
    }

    pub(crate) fn insert(&mut self, tenant: TenantId, value: Arc<T>) -> Option<Arc<T>> {
        self.shard_mut(&tenant)?.insert(tenant, value)
    }

    pub(crate) fn remove(&mut self, tenant: &TenantId) -> Option<Arc<T>> {
        self.get(tenant)?;
        self.shard_mut(tenant)?.remove(tenant)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&TenantId, &Arc<T>)> {
        self.0.iter().flatten().flat_map(|shard| shard.iter())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &TenantId> {
        self.iter().map(|(tenant, _)| tenant)
    }

    /// Returns the map without other tenants.
    pub(crate) fn only(&self, tenant: &TenantId) -> Self {
        Self::from_iter(self.get(tenant).map(|it| (tenant.clone(), Arc::clone(it))))
    }

    /// Returns the tenants that do not have the same `Arc` in both maps, sorted. Skips shared shards.
    pub(crate) fn changed<'a>(&'a self, other: &'a Self) -> Vec<&'a TenantId> {
        let mut changed = Vec::new();
        for (left, right) in self.0.iter().zip(other.0.iter()) {
            if !is_same(left.as_ref(), right.as_ref()) {
                let tenants = left.iter().chain(right).flat_map(|shard| shard.keys());
                changed.extend(tenants.filter(|it| !is_same(self.get(it), other.get(it))));
            }
        }
        changed.sort_unstable();
        changed.dedup();
        changed
    }

    fn shard_mut(&mut self, tenant: &TenantId) -> Option<&mut Shard<T>> {
        let shard = Arc::make_mut(&mut self.0).get_mut(shard_of(tenant))?;
        Some(Arc::make_mut(shard.get_or_insert_default()))
    }
}

// Deriving these would require them of `T`.
impl<T: ?Sized> Clone for TenantMap<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: ?Sized> Default for TenantMap<T> {
    fn default() -> Self {
        Self(Arc::new([const { None }; SHARDS]))
    }
}

impl<T: ?Sized> FromIterator<(TenantId, Arc<T>)> for TenantMap<T> {
    fn from_iter<I: IntoIterator<Item = (TenantId, Arc<T>)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (tenant, value) in entries {
            map.insert(tenant, value);
        }
        map
    }
}

fn shard_of(tenant: &TenantId) -> usize {
    xxh3_64(tenant.as_str().as_bytes()) as usize % SHARDS
}

fn is_same<T: ?Sized>(left: Option<&Arc<T>>, right: Option<&Arc<T>>) -> bool {
    match (left, right) {
        (Some(left), Some(right)) => Arc::ptr_eq(left, right),
        _ => left.is_none() && right.is_none(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn forall_edits_clones_keep_their_values_and_share_the_other_shards() {
        let mut random = StdRng::seed_from_u64(1);
        let (mut map, mut model) = (TenantMap::default(), BTreeMap::new());
        for round in 0..200 {
            let (old_map, old_model) = (map.clone(), model.clone());
            let mut edited = BTreeSet::new();
            for _ in 0..random.random_range(0..8) {
                let tenant = TenantId::parse(&random.random_range(0..400).to_string()).unwrap();
                edited.insert(tenant.clone());
                if random.random_bool(0.7) {
                    map.insert(tenant.clone(), Arc::new(round));
                    model.insert(tenant, Arc::new(round));
                } else {
                    assert_eq!(map.remove(&tenant), model.remove(&tenant));
                }
            }
            assert!(
                BTreeMap::from_iter(old_map.iter())
                    .into_iter()
                    .eq(&old_model)
            );
            let want = edited
                .iter()
                .filter(|it| model.get(it) != old_model.get(it));
            assert_eq!(map.changed(&old_map), Vec::from_iter(want));
            let shards = map.0.iter().zip(old_map.0.iter());
            let copied = shards.filter(|(new, old)| !is_same(new.as_ref(), old.as_ref()));
            assert!(copied.count() <= edited.len());
        }
    }
}
