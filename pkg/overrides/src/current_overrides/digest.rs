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
        let mut digest = 0;
        move || {
            let snapshot = overrides.0.snapshot.load_full();
            if Arc::ptr_eq(&snapshot, &last) {
                return digest;
            }
            hashes.retain(|tenant, _| {
                snapshot
                    .tenants
                    .get(tenant)
                    .is_some_and(|config| Arc::ptr_eq(config, last.for_tenant(tenant)))
            });
            let default_hash = hash(&snapshot.default);
            digest = default_hash;
            for (tenant, config) in &snapshot.tenants {
                let tenant_hash = *hashes.entry(tenant.clone()).or_insert_with(|| hash(config));
                // Whether a tenant with the defaults has an entry depends on earlier reloads.
                if tenant_hash != default_hash {
                    // XOR, because the order of the map differs between nodes.
                    digest ^= xxh3_64_with_seed(tenant.as_str().as_bytes(), tenant_hash);
                }
            }
            last = snapshot;
            digest
        }
    }
}

fn hash(config: &TenantConfig) -> u64 {
    let mut config = config.clone();
    // External labels often name the node or its zone.
    config
        .registry
        .external_labels
        .values_mut()
        .for_each(String::clear);
    xxh3_64(&serde_json::to_vec(&config).unwrap_or_default())
}
