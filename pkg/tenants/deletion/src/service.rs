//! Deletes a tenant: ends its series at the destinations, removes its data from every component, then
//! rejects its requests.
//!
//! A deletion that a process does not finish is resumed by the next one.

pub(crate) mod cluster_deletion;
mod deletion_files;
mod operator_files;
mod shared_stores;
mod tenant_guard;
mod tenant_timestamps;

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::tenants::{DeletionResponse, NotRemoved};
use block_storage::BlockStorage;
use distributor::Distributor;
use generator::{TenantDeletion, TenantDeletionError};
use model::{Clock, TenantId};
use node::GeneratorRole;
use node::ShutdownGroup;
use node::cluster::Cluster;
use server::Tenancy;
use server::authentication::AuthenticationMetrics;
use telemetry::{Expected as _, error_chain};
use tenant_store::StoredLayers;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::deletion_files::{DeletionCommand, DeletionFileError, DeletionFiles};
pub use self::operator_files::OperatorFiles;
pub use self::tenant_guard::TenantGuard;
use self::tenant_timestamps::TenantTimestamps;

/// How long pushes and scrapes in flight may continue.
const IN_FLIGHT_LIMIT: Duration = Duration::from_secs(15);
/// Time limit for a deletion on one node, mostly spent on waiting until destinations have the last
/// samples. With the remaining steps, all nodes are done within a minute.
const DELETION_LIMIT: Duration = Duration::from_secs(45);
/// Interval for checking whether a step is finished.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Name of the tenant's own settings in the result.
const OWN_SETTINGS: &str = "its own settings";
/// Directory for unfinished deletions, in the data directory.
const DELETIONS_DIR: &str = "deletions";
/// Directory for finished deletions, in the data directory.
const DELETED_DIR: &str = "deleted";
/// Directory for deleted tenants that were allowed again, in the data directory.
const ALLOWED_DIR: &str = "allowed";
/// Number of attempts to remove a tenant's counters while its pushes are being rejected.
const FORGET_ATTEMPTS: u32 = 50;

/// Deletes tenants. Clones share everything.
#[derive(Clone, Debug)]
pub struct TenantDeletionService(Arc<Inner>);

/// The components that have data of tenants.
#[derive(Clone, Debug)]
pub struct DeletionDependencies {
    /// The files that may name a tenant.
    pub operator_files: OperatorFiles,
    /// The settings that APIs have stored.
    pub stored_layers: StoredLayers,
    /// `None` without object storage for spans.
    pub block_storage: Option<Arc<BlockStorage>>,
    /// `None` if this process generates no metrics. Then it has no data on disk either.
    pub local_generator: Option<GeneratorRole>,
    /// `None` if clients send no spans to this process.
    pub distributor: Option<Distributor>,
    /// Finds the tenant of a request.
    pub tenancy: Tenancy,
    /// Counts rejected requests of deleted tenants.
    pub rejection_metrics: AuthenticationMetrics,
    /// `None` outside a cluster.
    pub cluster: Option<Cluster>,
    /// Whether the nodes of the cluster authenticate each other.
    pub has_node_authentication: bool,
}

/// Directories with data of tenants.
#[derive(Clone, Debug)]
pub struct DataDirectories {
    /// The data directory.
    pub storage: PathBuf,
    /// Directory for tenants' own settings if they are stored locally. It may contain old ones even
    /// if tenants may no longer set any.
    pub overrides: PathBuf,
    /// Whether tenants' own settings are stored in that directory, separately on each node.
    pub has_own_overrides: bool,
    /// Other directories that contain one directory per tenant.
    pub of_tenants: [PathBuf; 3],
}

#[derive(Debug)]
struct Inner {
    dependencies: DeletionDependencies,
    pending: DeletionFiles,
    deleted: TenantTimestamps,
    guard: Arc<TenantGuard>,
    directories: DataDirectories,
    background: ShutdownGroup,
    clock: Clock,
    /// Start time of this process, in milliseconds since the Unix epoch.
    began_ms: u64,
    /// Tenants that had data on disk at the start.
    at_start: HashSet<TenantId>,
    /// Whether this process has applied the commands that the live nodes knew at its start.
    has_caught_up: watch::Sender<bool>,
}

/// The reason why a tenant was not deleted.
#[derive(Debug, thiserror::Error)]
pub enum DeletionError {
    /// The generator cannot release the tenant now.
    #[error(transparent)]
    Leave(TenantDeletionError),
    /// The deletion cannot be recorded on disk.
    #[error(transparent)]
    File(#[from] DeletionFileError),
    /// The process is stopping.
    #[error("spanmill is stopping; the deletion continues after the next start")]
    Stopping,
    /// Allowing the tenant would make its old tokens valid again.
    #[error("the store still has this tenant's account and tokens; delete the tenant again first")]
    AccountLeft,
}

impl TenantDeletionService {
    /// Prepares deletions and rejects requests of tenants that were deleted earlier. Blocks
    /// briefly. Must be called before any data is restored.
    pub fn new(
        dependencies: DeletionDependencies,
        places: DataDirectories,
        clock: Clock,
        background: ShutdownGroup,
    ) -> Self {
        let has_own_overrides = dependencies.stored_layers.is_enabled() && places.has_own_overrides;
        // Without data on disk, there can be no data from before a deletion.
        let has_disk = dependencies.local_generator.is_some() || has_own_overrides;
        let at_start = match has_disk && dependencies.authenticated_cluster().is_some() {
            true => places.tenants(),
            false => HashSet::new(),
        };
        let records_in = |name| TenantTimestamps::open(has_disk.then(|| places.storage.join(name)));
        let (deleted, allowed) = (records_in(DELETED_DIR), records_in(ALLOWED_DIR));
        let generator = dependencies
            .local_generator
            .as_ref()
            .map(|role| &role.generator);
        if let Some(generator) = generator {
            for (tenant, at_ms) in deleted.all().into_iter().chain(allowed.all()) {
                generator.start_series_after(&tenant, i64::try_from(at_ms).unwrap_or(i64::MAX));
            }
        }
        let metrics = dependencies.rejection_metrics.clone();
        let accounts = dependencies.stored_layers.accounts();
        let guard = TenantGuard::new(
            allowed,
            accounts,
            dependencies.tenancy,
            generator.cloned(),
            metrics,
        );
        for (tenant, at_ms) in deleted.all() {
            let generator_deletion = guard.block_generator(&tenant);
            guard.reject_requests(&tenant, at_ms, generator_deletion.ok().flatten());
        }
        let service = Self(Arc::new(Inner {
            pending: DeletionFiles::new(places.storage.join(DELETIONS_DIR)),
            deleted,
            guard: Arc::new(guard),
            at_start,
            has_caught_up: watch::Sender::new(false),
            dependencies,
            directories: places,
            background,
            began_ms: now_ms(&clock),
            clock,
        }));
        service.follow_store_at_start();
        service
    }

    /// Returns the tenants whose requests are rejected.
    pub fn tenant_guard(&self) -> Arc<TenantGuard> {
        Arc::clone(&self.0.guard)
    }

    /// Deletes a tenant's data on this node: stops accepting spans, ends its series, waits until
    /// destinations have the last samples, and removes all data. Then its requests are rejected.
    /// Without multi-tenancy, new spans start from scratch instead.
    ///
    /// Continues if canceled. If the process ends first, the next one finishes the deletion. For a deletion
    /// that this node has missed, `missed_ms` is the time of the tenant's last command.
    ///
    /// # Errors
    ///
    /// [`DeletionError`].
    async fn delete_here(
        &self,
        tenant: &TenantId,
        command: DeletionCommand,
        missed_ms: Option<u64>,
    ) -> Result<DeletionResponse, DeletionError> {
        if command.is_first
            && let Some(usage) = &self.0.dependencies.stored_layers.usage
        {
            usage.note_last_plan(tenant);
        }
        let generator_deletion = self
            .0
            .guard
            .block_generator(tenant)
            .map_err(DeletionError::Leave)?;
        let (Some(local_generator), Some(mut generator_deletion)) =
            (&self.0.dependencies.local_generator, generator_deletion)
        else {
            return self.delete_without_series(tenant, command).await;
        };
        if let Some(missed_ms) = missed_ms {
            generator_deletion.keep_states_after(missed_ms);
        }
        let work = self
            .clone()
            .run_deletion(local_generator.clone(), generator_deletion, command);
        let result = self.0.background.run_as_task("tenant-deletion", work);
        result.await.unwrap_or(Err(DeletionError::Stopping))
    }

    /// Resumes deletions that earlier processes did not finish, in the background. A generator
    /// must call this before any data is restored.
    pub fn resume_deletions(&self) {
        let Some(local_generator) = self.0.dependencies.local_generator.as_ref().expected() else {
            return;
        };
        for (tenant, command) in self.0.pending.all() {
            let (deleted, allowed) = (
                self.0.deleted.last(&tenant),
                self.0.guard.allowed.last(&tenant),
            );
            if deleted >= command.at_ms && allowed > command.at_ms {
                // The tenant was allowed again after this deletion, so its current data must stay.
                if let Err(error) = self.0.pending.clear(&tenant) {
                    let error = error_chain(&error);
                    tracing::warn!(%tenant, %error, "cannot remove the file of a finished deletion");
                }
                continue;
            }
            let Ok(Some(mut generator_deletion)) = self.0.guard.block_generator(&tenant) else {
                continue;
            };
            tracing::info!(%tenant, "resuming the deletion of a tenant that an earlier process began");
            generator_deletion.keep_states_after(command.at_ms);
            let work =
                self.clone()
                    .run_deletion(local_generator.clone(), generator_deletion, command);
            self.0.background.tasks.spawn("tenant-deletion", async move {
                if let Err(error) = work.await {
                    let error = error_chain(&error);
                    tracing::warn!(%tenant, %error, "cannot finish the deletion of a tenant that \
                                                     an earlier process began");
                }
            });
        }
    }

    /// Deletes a tenant's data on a node that generates no metrics.
    async fn delete_without_series(
        &self,
        tenant: &TenantId,
        command: DeletionCommand,
    ) -> Result<DeletionResponse, DeletionError> {
        let mut response = DeletionResponse {
            tenant: tenant.to_string(),
            is_refused: self.0.guard.reject_requests(tenant, command.at_ms, None),
            ..DeletionResponse::default()
        };
        if self.0.dependencies.stored_layers.is_enabled() {
            let own = self.remove_overrides(tenant, command).await;
            record_result(&mut response, OWN_SETTINGS, own);
        }
        if let Some(usage) = &self.0.dependencies.stored_layers.usage {
            Box::pin(usage.write_last_plans()).await;
        }
        self.remove_blocks(tenant, command, &mut response).await;
        let is_all = response.left.is_empty();
        self.clean_operator_files(tenant, &mut response).await;
        if is_all {
            self.on_disk(tenant, move |inner, tenant| {
                inner.deleted.record(tenant, command.at_ms)
            })
            .await?;
        }
        self.forget_counters(tenant).await;
        tracing::info!(%tenant, "tenant deleted");
        Ok(response)
    }

    async fn run_deletion(
        self,
        local_generator: GeneratorRole,
        mut generator_deletion: TenantDeletion,
        command: DeletionCommand,
    ) -> Result<DeletionResponse, DeletionError> {
        let begin = Instant::now();
        let deletion = self.clone();
        let tenant = generator_deletion.tenant().clone();
        let mut response = DeletionResponse {
            tenant: tenant.to_string(),
            ..DeletionResponse::default()
        };
        let marked = tenant.clone();
        let ended = spawn_blocking(move || {
            let pending = &deletion.0.pending;
            // An unfinished earlier deletion may have more to do, so both are combined.
            let earlier = pending.read(&marked);
            let command = earlier.map_or(command, |earlier| command.merge(earlier));
            pending.set(&marked, command)?;
            let ended = generator_deletion.end_series(IN_FLIGHT_LIMIT);
            if ended.is_err() && earlier.is_none() {
                // The tenant continues as before.
                pending.clear(&marked)?;
            }
            Ok((
                generator_deletion,
                command,
                ended.map_err(DeletionError::Leave)?,
            ))
        });
        let (generator_deletion, command, ended) =
            ended.await.unwrap_or(Err(DeletionError::Stopping))?;
        // The deletion can no longer be undone. Requests are rejected before the tenant's settings are
        // removed, so that it cannot set new ones.
        response.is_refused = self.0.guard.reject_requests(&tenant, command.at_ms, None);
        if let Some(ended) = ended {
            response.series_ended = ended;
            response.removed.push("series and waiting spans".to_owned());
        }
        tracing::info!(
            %tenant,
            series_ended = response.series_ended,
            "deleting a tenant: waiting until destinations have its last samples"
        );
        let write_usage = async {
            match &self.0.dependencies.stored_layers.usage {
                Some(usage) => Box::pin(usage.write_for(&tenant)).await,
                None => Ok(()),
            }
        };
        let delivery = self.wait_for_delivery(&local_generator, &tenant, begin);
        let (written, waited) = tokio::join!(write_usage, delivery);
        response.waited_seconds = waited?;
        if written.is_err() {
            record_result(&mut response, "usage that the store lacks", written);
        }

        let remote_write = local_generator.remote_write.clone();
        let removed = spawn_blocking(move || {
            let spool = remote_write.delete_tenant(generator_deletion.tenant());
            let state = generator_deletion.remove_state();
            let spans = generator_deletion.remove_spans();
            (generator_deletion, spool, state, spans)
        });
        // There is no result only if the process ends.
        let (generator_deletion, spool, state, spans) =
            removed.await.map_err(|_| DeletionError::Stopping)?;
        response.undelivered_samples = *spool.as_ref().unwrap_or(&0);
        record_result(&mut response, "spool", spool.map(drop));
        record_result(&mut response, "saved state", state);
        record_result(&mut response, "recent spans", spans);
        let own = self.remove_overrides(&tenant, command).await;
        record_result(&mut response, OWN_SETTINGS, own);
        self.remove_blocks(&tenant, command, &mut response).await;
        let is_all = response.left.is_empty();
        self.clean_operator_files(&tenant, &mut response).await;
        let noted = self.on_disk(&tenant, move |inner, tenant| {
            inner.deleted.record(tenant, command.at_ms)?;
            match is_all {
                true => inner.pending.clear(tenant),
                // The next process tries again.
                false => Ok(()),
            }
        });
        noted.await?;
        self.forget_counters(&tenant).await;
        // The guard takes the handle, because dropping it would let the generator create the tenant again.
        self.0
            .guard
            .reject_requests(&tenant, command.at_ms, Some(generator_deletion));
        tracing::info!(
            %tenant,
            series = response.series_ended,
            undelivered = response.undelivered_samples,
            left = response.left.len(),
            "tenant deleted"
        );
        Ok(response)
    }

    /// Waits until the destinations have all samples, but at most until [`DELETION_LIMIT`] after the
    /// deletion began. Returns the waiting time in seconds.
    async fn wait_for_delivery(
        &self,
        local_generator: &GeneratorRole,
        tenant: &TenantId,
        deletion_began: Instant,
    ) -> Result<f64, DeletionError> {
        let begin = Instant::now();
        let remote_write = &local_generator.remote_write;
        let wait = async {
            while remote_write.unsent_samples(tenant) > 0
                && deletion_began.elapsed() < DELETION_LIMIT
            {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = wait => Ok(begin.elapsed().as_secs_f64()),
            () = self.0.background.shutdown.requested() => Err(DeletionError::Stopping),
        }
    }

    /// Changes the files about a tenant, on a thread that may block.
    async fn on_disk(
        &self,
        tenant: &TenantId,
        change: impl FnOnce(&Inner, &TenantId) -> Result<(), DeletionFileError> + Send + 'static,
    ) -> Result<(), DeletionError> {
        let (inner, tenant) = (Arc::clone(&self.0), tenant.clone());
        let changed = spawn_blocking(move || change(&inner, &tenant)).await;
        Ok(changed.map_err(|_| DeletionError::Stopping)??)
    }

    /// Removes the tenant's counters from the distributor.
    async fn forget_counters(&self, tenant: &TenantId) {
        let Some(distributor) = &self.0.dependencies.distributor else {
            return;
        };
        for _ in 0..FORGET_ATTEMPTS {
            if distributor.forget(tenant) {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}

impl DeletionDependencies {
    /// Returns the cluster if its nodes authenticate each other. Only then do nodes exchange
    /// deletions, because anyone could order one otherwise.
    fn authenticated_cluster(&self) -> Option<&Cluster> {
        let cluster = self.cluster.as_ref();
        cluster.filter(|_| self.has_node_authentication)
    }
}

impl DataDirectories {
    /// Returns the tenants with data on disk.
    fn tenants(&self) -> HashSet<TenantId> {
        let directories = self.of_tenants.iter().chain([&self.overrides]);
        let entries = directories.flat_map(|path| fs::read_dir(path).into_iter().flatten());
        let tenant = |entry: fs::DirEntry| TenantId::from_directory(entry.file_name().to_str()?);
        entries.flatten().filter_map(tenant).collect()
    }
}

fn now_ms(clock: &Clock) -> u64 {
    clock.unix_millis().unsigned_abs()
}

/// Records whether a part of the tenant's data was removed.
fn record_result<E: ToString>(response: &mut DeletionResponse, what: &str, result: Result<(), E>) {
    match result {
        Ok(()) => response.removed.push(what.to_owned()),
        Err(error) => response.left.push(NotRemoved {
            what: what.to_owned(),
            why: format!(
                "{}; delete the tenant again when this is fixed",
                error.to_string()
            ),
        }),
    }
}

#[cfg(test)]
mod tests;
