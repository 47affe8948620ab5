//! The accounts in force on this node. Requests never wait for the store.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use model::TenantId;
use parking_lot::{Mutex, RwLock};

use crate::accounts::watermarks::Watermarks;
use crate::accounts::{Account, StoredToken};

type Observer = Box<dyn Fn(&TenantId, &[StoredToken]) + Send + Sync>;

/// The accounts of all tenants.
#[derive(Default)]
pub struct Accounts {
    /// Locked while the observer runs, so that it gets the changes in their order.
    by_tenant: Mutex<BTreeMap<TenantId, Account>>,
    /// Has a lock of its own, so that pushes do not wait for a list of all tenants.
    suspended: RwLock<HashSet<TenantId>>,
    observer: OnceLock<Observer>,
    turnover: AtomicU64,
    pub(crate) watermarks: Mutex<Watermarks>,
}

impl Accounts {
    /// Returns the tenants that have an account, sorted.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.by_tenant.lock().keys().cloned().collect()
    }

    /// Returns the tenants for which the store lacks a change that this node has seen.
    pub fn reverted(&self) -> Vec<TenantId> {
        self.watermarks.lock().behind()
    }

    /// Returns whether a tenant has an account.
    pub fn has(&self, tenant: &TenantId) -> bool {
        self.by_tenant.lock().contains_key(tenant)
    }

    /// Returns the number of accounts that have begun or ended since the start.
    pub fn turnover(&self) -> u64 {
        self.turnover.load(Ordering::Relaxed)
    }

    /// Returns whether a tenant is suspended.
    pub fn is_suspended(&self, tenant: &TenantId) -> bool {
        self.suspended.read().contains(tenant)
    }

    /// Returns the time from which a restored tenant owns the usage of its id, in milliseconds since the Unix epoch.
    pub fn usage_since_ms(&self, tenant: &TenantId) -> Option<u64> {
        self.by_tenant.lock().get(tenant)?.usage_since_ms
    }

    /// Returns whether any tenant is suspended.
    pub fn has_suspended(&self) -> bool {
        !self.suspended.read().is_empty()
    }

    /// Calls a function with the tokens of each tenant, now and after each change. They can include expired ones.
    /// A process has one observer: the first.
    pub fn observe_tokens(
        &self,
        observer: impl Fn(&TenantId, &[StoredToken]) + Send + Sync + 'static,
    ) {
        let by_tenant = self.by_tenant.lock();
        let observer = self.observer.get_or_init(|| Box::new(observer));
        for (tenant, account) in by_tenant.iter() {
            observer(tenant, &account.tokens);
        }
    }

    /// Returns the last valid account of a tenant.
    pub(crate) fn get(&self, tenant: &TenantId) -> Option<Account> {
        self.by_tenant.lock().get(tenant).cloned()
    }

    /// Replaces the account of a tenant.
    pub(crate) fn set(&self, tenant: &TenantId, account: Option<Account>) {
        let mut by_tenant = self.by_tenant.lock();
        if by_tenant.get(tenant) == account.as_ref() {
            return;
        }
        if let Some(observer) = self.observer.get() {
            let tokens = account.as_ref().map(|it| it.tokens.as_slice());
            observer(tenant, tokens.unwrap_or_default());
        }
        if account.as_ref().is_some_and(|it| it.is_suspended) {
            self.suspended.write().insert(tenant.clone());
        } else {
            self.suspended.write().remove(tenant);
        }
        if by_tenant.contains_key(tenant) != account.is_some() {
            self.turnover.fetch_add(1, Ordering::Relaxed);
        }
        match account {
            Some(account) => by_tenant.insert(tenant.clone(), account),
            None => by_tenant.remove(tenant),
        };
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_tenant.lock().is_empty()
    }
}

impl fmt::Debug for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Accounts").finish_non_exhaustive()
    }
}
