//! The tenants that exist without sending spans: those with an account, settings or a credential. Every node has
//! them in memory, so the list needs no request to the store.

use std::collections::BTreeMap;
use std::time::Duration;

use api::accounts::TenantState;
use api::attention::AttentionItem;
use api::billing::Bill;
use api::tenants::{MissingNode, TenantResponse};
use model::TenantId;
use server::Authentication;
use tenant_store::StoredLayers;

use super::{ListQuery, Scope, Tenants, billing};
use crate::attention::merge_items;
use crate::attention::tenant_rules::condition;
use crate::issued_tokens;

/// Timeout for other nodes to say whether a tenant sends spans. A node that hangs must not hold up a change.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Tenants {
    /// Returns whether the requests of a tenant are accepted.
    pub(crate) fn state(&self, tenant: &TenantId) -> TenantState {
        self.guard
            .as_ref()
            .map(|guard| guard.state(tenant))
            .unwrap_or_default()
    }

    pub(crate) fn authentication(&self) -> Option<&Authentication> {
        self.process.as_ref()?.authentication.as_ref()
    }

    /// Returns this node's items about the tokens of a tenant, or with `None` of all.
    pub(crate) fn token_items(&self, tenant: Option<&TenantId>) -> Vec<AttentionItem> {
        let authentication = self.authentication();
        authentication
            .map(|it| issued_tokens::items(it, tenant))
            .unwrap_or_default()
    }

    /// Returns when a deleted tenant was last allowed again, in milliseconds since the Unix epoch, or 0.
    pub(crate) fn allowed_ms(&self, tenant: &TenantId) -> u64 {
        self.guard.as_ref().map_or(0, |it| it.allowed_ms(tenant))
    }

    /// Returns the time before which the usage of an id can be that of another customer, in milliseconds since the Unix epoch.
    pub(crate) fn usage_since_ms(&self, tenant: &TenantId) -> u64 {
        let restored = self
            .guard
            .as_ref()
            .and_then(|it| it.accounts().usage_since_ms(tenant));
        restored.unwrap_or_else(|| self.allowed_ms(tenant))
    }

    /// Returns the tenants for which the store went back, except deleted ones.
    pub(crate) fn reverted(&self) -> Vec<TenantId> {
        let all = self.guard.iter().flat_map(|it| it.accounts().reverted());
        all.filter(|it| self.state(it) != TenantState::Deleted)
            .collect()
    }

    fn has_account(&self, tenant: &TenantId) -> bool {
        self.guard
            .as_ref()
            .is_some_and(|it| it.accounts().has(tenant))
    }

    /// Returns the nodes that do not know stored plans. A node that counts as dead may only be cut off.
    pub(crate) fn nodes_without_plans(&self) -> Vec<String> {
        let members = self.cluster.as_ref().map(|it| it.ring.members());
        let members = members.iter().flat_map(|it| it.iter());
        let old = members.filter(|it| StoredLayers::is_notice_of_old_node(&it.change_notice));
        old.map(|it| it.member.id.to_string()).collect()
    }

    pub(crate) fn is_alive(&self, node: &str) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| {
            let members = cluster.ring.members();
            members
                .iter()
                .any(|it| it.member.is_alive && &*it.member.id == node)
        })
    }

    /// Returns whether a tenant is configured or has sent spans lately, and the nodes that did not tell.
    pub(crate) async fn is_known(&self, tenant: &TenantId) -> (bool, Vec<String>) {
        if self.is_configured(tenant) {
            return (true, Vec::new());
        }
        self.is_sending(tenant).await
    }

    /// Returns whether a tenant has sent spans lately, and the nodes that did not tell.
    async fn is_sending(&self, tenant: &TenantId) -> (bool, Vec<String>) {
        let names = vec![tenant.to_string()];
        let (found, missing) =
            Box::pin(self.describe_all(self.cluster.as_ref(), names, LOOK_UP_TIMEOUT)).await;
        (
            !found.is_empty(),
            missing.into_iter().map(|it| it.node).collect(),
        )
    }

    /// Returns the warning for a change of a tenant that is unknown or deleted.
    pub(crate) async fn change_warning(&self, tenant: &TenantId) -> Option<String> {
        if tenant.plan_name().is_some() {
            return None;
        }
        if self.state(tenant) == TenantState::Deleted {
            return Some(format!(
                "The tenant {tenant} was deleted. Its requests are rejected until it is allowed again."
            ));
        }
        // Stored settings do not count, because a change of a mistyped id leaves some.
        let is_known = *tenant == TenantId::single()
            || self.is_declared(tenant)
            || self.is_sending(tenant).await.0;
        (!is_known).then(|| format!("The tenant {tenant} is unknown: it was not created, and has sent no spans lately. Check its id."))
    }

    /// Returns whether a tenant has an account, settings or a credential. Files can still name a deleted one.
    pub(super) fn is_configured(&self, tenant: &TenantId) -> bool {
        self.state(tenant) != TenantState::Deleted
            && (self.overrides.has_tenant(tenant) || self.is_declared(tenant))
    }

    /// Returns whether a tenant has an account, an entry in the runtime file or a credential.
    fn is_declared(&self, tenant: &TenantId) -> bool {
        self.overrides.has_file_entry(tenant)
            || self.has_account(tenant)
            || self
                .authentication()
                .is_some_and(|it| it.has_tenant(tenant))
    }

    /// Adds the silent tenants to the sort keys of those that send, and removes those that a query excludes.
    pub(super) fn select(&self, keys: &mut BTreeMap<TenantId, u64>, query: &ListQuery) {
        if !query.sending && query.scope == Scope::Cluster {
            let mut known = self.overrides.tenants();
            known.extend(
                self.authentication()
                    .into_iter()
                    .flat_map(Authentication::tenants),
            );
            if let Some(guard) = &self.guard {
                known.extend(guard.accounts().tenants());
                known.extend(guard.deleted());
            }
            for tenant in known {
                keys.entry(tenant).or_default();
            }
        }
        let search = query.search.trim().to_ascii_lowercase();
        keys.retain(|tenant, _| {
            let state = self.state(tenant);
            let has_plan = || {
                self.overrides
                    .plan_of(tenant)
                    .is_some_and(|plan| plan.eq_ignore_ascii_case(&search))
            };
            query
                .state
                .map_or(state != TenantState::Deleted, |wanted| wanted == state)
                && (tenant.as_str().to_ascii_lowercase().contains(&search) || has_plan())
        });
    }

    /// Returns the status that nodes have reported, or else that without spans. Plan and state are those on this
    /// node.
    pub(super) fn complete(
        &self,
        tenant: &TenantId,
        reported: Option<TenantResponse>,
        missing: Vec<MissingNode>,
    ) -> TenantResponse {
        let mut status = TenantResponse {
            plan: self.overrides.plan_of(tenant),
            state: self.state(tenant),
            missing,
            ..reported.unwrap_or_else(|| self.status_without_spans(tenant))
        };
        let priced = |it: Bill| billing::bill(it.per_minute, &self.overrides.for_tenant(tenant));
        status.bill = status.bill.map(priced);
        // No node reports a silent tenant, but its tokens expire too.
        let of_tokens = self.token_items(Some(tenant));
        if !of_tokens.is_empty() {
            status.attention.extend(of_tokens);
            merge_items(&mut status.attention);
        }
        let distributors = self
            .cluster
            .as_ref()
            .map_or(1, |cluster| cluster.ring.live_distributors() as u64);
        status.condition = Some(condition(
            &status,
            &self.overrides.for_tenant(tenant),
            distributors,
        ));
        status
    }
}
