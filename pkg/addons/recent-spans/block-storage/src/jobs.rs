//! Runs the background work on a tenant's objects as jobs of the scheduler.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use model::TenantId;
use scheduler::JobClass;
use telemetry::error_chain;

use crate::{BlockStorage, StorageError};

/// The number of jobs of one class at a time.
pub(crate) const CONCURRENT_JOBS: usize = 4;

impl BlockStorage {
    /// Runs a job for each of some tenants. Returns the outputs; `None` for a job that failed. Records errors as those
    /// of `operation`, and logs them with the message `failure`.
    pub(crate) async fn for_each_tenant<T, F>(
        self: &Arc<Self>,
        tenants: Vec<TenantId>,
        class: JobClass,
        operation: &str,
        failure: &str,
        work: impl Fn(Arc<Self>, TenantId) -> F,
    ) -> Vec<(TenantId, Option<T>)>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StorageError>> + Send + 'static,
    {
        let run = |tenant: TenantId| {
            let work = work(Arc::clone(self), tenant.clone());
            async move {
                let output = async { self.scheduler.run(tenant.as_str(), class, work).await? };
                let output = output.await.inspect_err(|error| {
                    self.record_failure(operation, error);
                    self.report(&tenant, error, failure);
                });
                (tenant, output.ok())
            }
        };
        let outputs = stream::iter(tenants)
            .map(run)
            .buffer_unordered(CONCURRENT_JOBS);
        outputs.collect().await
    }

    /// Counts and logs a failure, unless this thread's job has stopped: then all its requests fail.
    pub(crate) fn report(&self, tenant: &TenantId, error: &(dyn Error + 'static), message: &str) {
        if scheduler::checkpoint().is_ok() {
            self.metrics.failures.inc();
            tracing::warn!(%tenant, error = %error_chain(error), "{message}");
        }
    }
}

/// Returns the limits of a class of background jobs.
pub(crate) fn background_job(name: &'static str) -> JobClass {
    JobClass {
        name,
        time_limit: Duration::from_secs(600),
        time_limit_name: "the time limit of background work in object storage",
        max_running: CONCURRENT_JOBS,
        max_running_per_tenant: CONCURRENT_JOBS,
        // The jobs mostly wait. They can start threads of Tokio's blocking pool, which would inherit a lower priority.
        niceness: 0,
        is_background: true,
    }
}
