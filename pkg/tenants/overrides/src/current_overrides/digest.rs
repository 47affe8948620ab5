//! A digest of the active settings of all tenants, which the nodes of a cluster compare.

use std::collections::HashMap;
use std::sync::Arc;

use model::TenantId;
use tenant_config::TenantConfig;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::Overrides;
use crate::snapshot::Snapshot;

impl Overrides {
    /// Returns a function that returns the current digest. It hashes only settings that have
    /// changed since its last call. Secrets and the values of external labels are left out.
    pub fn digester(&self) -> impl FnMut() -> u64 + Send + 'static {
        let overrides = self.clone();
        let mut last = Arc::new(Snapshot::default());
        let mut hashes = HashMap::<TenantId, u64>::new();
        let (mut digest, mut default_hash) = (0, 0);
        move || {
            let snapshot = overrides.0.snapshot.load_full();
            if Arc::ptr_eq(&snapshot, &last) {
                return digest;
            }
            for tenant in snapshot.tenants.changed(&last.tenants) {
                let new = snapshot.tenants.get(tenant).map(|config| hash(config));
                let old = match new {
                    Some(new) => hashes.insert(tenant.clone(), new),
                    None => hashes.remove(tenant),
                };
                // XOR, because the order of changes differs between nodes. It also takes the old part out.
                for tenant_hash in old.into_iter().chain(new) {
                    digest ^= part(tenant, tenant_hash, default_hash);
                }
            }
            if !Arc::ptr_eq(&snapshot.default, &last.default) {
                default_hash = hash(&snapshot.default);
                digest = default_hash;
                for (tenant, tenant_hash) in &hashes {
                    digest ^= part(tenant, *tenant_hash, default_hash);
                }
            }
            last = snapshot;
            digest
        }
    }
}

/// Returns a tenant's part of the digest.
fn part(tenant: &TenantId, tenant_hash: u64, default_hash: u64) -> u64 {
    // Whether a tenant with the defaults has an entry depends on earlier reloads.
    if tenant_hash == default_hash {
        return 0;
    }
    xxh3_64_with_seed(tenant.as_str().as_bytes(), tenant_hash)
}

fn hash(config: &TenantConfig) -> u64 {
    xxh3_64(config.digest_input().unwrap_or_default().as_bytes())
}
