//! The entry points for pushes. [`PushSpans`] does all steps. The push service of a cluster calls them one by one,
//! because it has checks of its own in between.

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::{Push, PushError, PushOutcome, PushSpans, TenantId};
use server::memory_budget::Overloaded;

use crate::generator::Generator;
use crate::push::deduplication::EarlierPush;
use crate::tenants::Closed;

/// The state of a tenant before a push.
#[derive(Clone, Copy, Debug)]
pub struct PushConditions {
    /// Whether the push may have to wait: for a new instance, the disk, or a new registry.
    pub may_block: bool,
    /// The age of the last confirmed copy of the tenant's counts, if it is known.
    pub copy_age: Option<Duration>,
}

impl PushSpans for Generator {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        if self.waits_for_memory(&push.tenant) {
            return Err(PushError::Unavailable {
                reason: "no generator has memory for this tenant".to_owned(),
                retry_after: Overloaded::OutOfMemory.retry_after(),
            });
        }
        let (tenants, tenant, bytes) = (
            Arc::clone(&self.tenants),
            push.tenant.clone(),
            push.request.len(),
        );
        self.tenants
            .schedule_push(&tenant, bytes, move || tenants.push(&push)?)
            .await?
    }
}

impl Generator {
    /// Returns the state of a tenant before a push. This starts no instance.
    pub fn push_conditions(&self, tenant: &TenantId) -> PushConditions {
        let instance = self.tenants.get(tenant);
        PushConditions {
            copy_age: instance
                .as_ref()
                .and_then(|instance| instance.role().copy_age()),
            may_block: instance.is_none_or(|instance| instance.push_may_block()),
        }
    }

    /// Returns how long the oldest counts have been due for a sample or a home; `None` outside a cluster.
    pub fn collection_lag(&self) -> Option<Duration> {
        Some(self.homes.as_ref()?.collection_lag(Instant::now()))
    }

    /// Calls `apply` for a push of this length: at once, or in a job if the tenant's filters are costly.
    /// Cancel-safe: it runs completely or not at all.
    ///
    /// # Errors
    ///
    /// [`PushError::Unavailable`] if the job exceeds a limit.
    pub fn schedule_push<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        bytes: usize,
        apply: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, PushError>> {
        self.tenants.schedule_push(tenant, bytes, apply)
    }

    /// Applies a push on this thread. Call it within [`schedule_push`](Self::schedule_push).
    ///
    /// # Errors
    ///
    /// [`Closed`], or inside the error of the tenant's instance. Then this call has applied nothing.
    #[inline]
    pub fn apply_push(&self, push: &Push) -> Result<Result<PushOutcome, PushError>, Closed> {
        self.tenants.push(push)
    }

    /// Returns the outcome of an earlier copy of a push, without applying the push.
    pub fn find_earlier_push(&self, push: &Push) -> Option<EarlierPush> {
        self.tenants.get(&push.tenant)?.find_earlier(push)
    }
}
