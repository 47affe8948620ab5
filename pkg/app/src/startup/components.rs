//! Starts the components of all roles in the order of their dependencies, and later their background work.

use std::sync::Arc;

use block_storage::BlockStorage;
use deletion::{OperatorFiles, TenantDeletionService};
use distributor::{Distributor, Limits, UsageTracker};
use document_store::config::Backend;
use generator::Generator;
use node::clock_monitor::ClockMonitor;
use node::memory_limit;
use node::push_services::NodePushService;
use node::readiness::Readiness;
use overrides::OVERRIDES_DIR;
use server::NodeAuthentication;
use tenant_store::UsageSources;
use tokio::time::sleep;

use super::common::Common;
use super::generator_role::{self, STATE_DIR};
use super::{distributor_role, querier_role};
use crate::error::StartError;
use crate::process::Mode;

/// The components of a process that does not serve requests yet.
pub(super) struct Components {
    pub(super) mode: Mode<()>,
    /// `None` without object storage for recent spans.
    pub(super) block_storage: Option<Arc<BlockStorage>>,
    /// `None` if no distributors of a cluster push to this process.
    pub(super) node_pushes: Option<NodePushService>,
    /// `None` if clients send no spans to this process.
    pub(super) distributor: Option<Distributor>,
    pub(super) usage: UsageTracker,
    limits: Limits,
    pub(super) tenant_deletion: TenantDeletionService,
}

impl Components {
    /// Starts the components. Nothing is restored or sent yet.
    pub(super) fn start(common: &Common<'_>) -> Result<Self, StartError> {
        let mode = generator_role::start(common)?;
        let block_storage = querier_role::open_block_storage(common, mode.generator())?;
        watch_clock(common, &mode);
        let member = mode.cluster_generator();
        let node_pushes = member.map(|member| generator_role::node_pushes(common, member));
        watch_memory(common, &mode);
        let (config, overrides) = (&common.config.distributor, &common.overrides);
        let usage = UsageTracker::new(
            &config.usage.cost_attribution,
            overrides.clone(),
            common.clock.clone(),
        );
        let limits = Limits::new(overrides.clone(), common.budget.clone(), config);
        let own = node_pushes.as_ref();
        let start = || distributor_role::start(common, &mode, own, limits.clone(), usage.clone());
        let distributor = common.config.target.distributes().then(start).transpose()?;
        let tenant_deletion =
            new_tenant_deletion(common, &mode, block_storage.clone(), distributor.clone());
        Ok(Self {
            mode,
            block_storage,
            node_pushes,
            distributor,
            usage,
            limits,
            tenant_deletion,
        })
    }

    /// Starts the reports to the cluster and the health checks. Does nothing outside a cluster.
    pub(super) fn start_cluster_upkeep(&self, common: &Common<'_>, readiness: &Readiness) {
        let Some(cluster) = self.mode.cluster() else {
            return;
        };
        let config = common.config;
        let background = &common.background;
        let member = self.mode.cluster_generator();
        cluster.report_load(
            self.limits.clone(),
            common.memory.clone(),
            member.map(|member| member.homes.clone()),
            self.distributor.is_some() && config.distributor.receivers.kafka.is_some(),
            background,
        );
        if common.stored_layers.is_enabled() {
            cluster.exchange_change_notices(common.stored_layers.clone(), background);
        }
        cluster.check_health(
            &config.overrides,
            config.storage.path.clone(),
            &common.overrides,
            readiness,
            background,
        );
        if let Some(member) = member {
            generator_role::apply_operator_commands(member);
        }
    }

    /// Removes the distributor's counters of tenants that were idle for one to two times
    /// `retire_idle_tenants_after`, until shutdown. Those of a tenant with an instance in this process go with it.
    fn forget_idle_tenants(&self, common: &Common<'_>) {
        let idle = common.config.metrics_generator.retire_idle_tenants_after;
        if idle.is_zero() {
            return;
        }
        let metrics = common.metrics.distributor.clone();
        let generator = self.mode.generator().cloned();
        common
            .background
            .spawn_until_shutdown("idle-tenants", async move {
                loop {
                    sleep(idle).await;
                    let instances = generator.iter().flat_map(Generator::tenants);
                    metrics.forget_unused(&instances.collect());
                }
            });
    }

    fn usage_sources(&self, common: &Common<'_>) -> UsageSources {
        let ring = common.cluster.as_ref().map(|it| &it.ring);
        let view = ring.map(|it| it.view()).unwrap_or_default();
        let shared = || (common.overrides.clone(), common.stored_layers.accounts());
        let (listed, known, overrides) = (shared(), shared(), common.overrides.clone());
        let accounts = common.stored_layers.accounts();
        // The guard refers to the generator, and so to the store.
        let guard = Arc::downgrade(&self.tenant_deletion.tenant_guard());
        UsageSources {
            node: ring.map_or_else(
                || common.config.instance_id(),
                |it| it.identity().id.to_string(),
            ),
            incarnation: ring.map_or(0, |it| it.identity().incarnation),
            generators: Box::new(move || {
                let placement = view.placement();
                let generators = placement.members().iter().filter(|it| it.role.generates());
                generators
                    .map(|it| (it.id.to_string(), it.incarnation))
                    .collect()
            }),
            customers: Box::new(move || [listed.0.tenants(), listed.1.tenants()].concat()),
            is_customer: Box::new(move |it| known.0.has_tenant(it) || known.1.has(it)),
            is_deleted: Box::new(move |it| {
                guard
                    .upgrade()
                    .is_some_and(|guard| guard.deletion_time(it).is_some())
            }),
            is_suspended: Box::new(move |it| accounts.is_suspended(it)),
            plan: Box::new(move |it| overrides.plan_of(it)),
        }
    }

    /// Restores the state of the last run, then starts collections and the copying of recent spans. Nothing
    /// may be awaited after the restoring, because a signal would cancel the start and lose the series.
    pub(super) async fn resume(&self, common: &Common<'_>) {
        if let Some(usage) = &common.stored_layers.usage {
            usage.connect(self.usage_sources(common));
        }
        let background = &common.background;
        if let Some(role) = self.mode.generator_role() {
            generator_role::restore(role, &self.tenant_deletion, &common.overrides, background)
                .await;
            let intake_metrics = common.metrics.distributor.clone();
            role.generator.start_collections(
                &background.tasks,
                background.shutdown.clone(),
                move |tenant| intake_metrics.forget(tenant),
            );
        }
        self.forget_idle_tenants(common);
        if let Some(block_storage) = &self.block_storage {
            block_storage.start(
                common.ring(),
                &background.tasks,
                background.shutdown.clone(),
            );
        }
    }
}

fn watch_clock(common: &Common<'_>, mode: &Mode<()>) {
    let monitor = ClockMonitor {
        clock: common.clock.clone(),
        ring: common.ring(),
        remote_write: mode.generator_role().map(|role| role.remote_write.clone()),
        overrides: common.overrides.clone(),
        metrics: common.metrics.clock.clone(),
    };
    monitor.start(&common.background);
}

fn watch_memory(common: &Common<'_>, mode: &Mode<()>) {
    memory_limit::watch(
        common.memory.clone(),
        common.budget.clone(),
        common.scheduler.clone(),
        mode.generator().cloned(),
        common.metrics.memory.clone(),
        &common.background,
    );
}

fn new_tenant_deletion(
    common: &Common<'_>,
    mode: &Mode<()>,
    block_storage: Option<Arc<BlockStorage>>,
    distributor: Option<Distributor>,
) -> TenantDeletionService {
    let config = common.config;
    let dependencies = deletion::DeletionDependencies {
        operator_files: OperatorFiles {
            overrides: config.overrides.per_tenant_override_config.clone(),
            authentication: config.authentication.clone(),
        },
        stored_layers: common.stored_layers.clone(),
        block_storage,
        local_generator: mode.generator_role().cloned(),
        distributor,
        tenancy: common.tenancy,
        rejection_metrics: common.metrics.authentication.clone(),
        cluster: common.cluster.clone(),
        has_node_authentication: NodeAuthentication::new(&config.node_authentication).is_on(),
    };
    let storage = &config.storage.path;
    let store = &config.overrides.user_configurable_overrides.client;
    let generator = &config.metrics_generator;
    let remote_write = generator.remote_write(common.tenancy.multitenancy_enabled, storage);
    let directories = deletion::DataDirectories {
        storage: storage.clone(),
        overrides: storage.join(OVERRIDES_DIR),
        has_own_overrides: store.backend == Backend::Local
            && store.local.path.as_os_str().is_empty(),
        of_tenants: [
            storage.join(STATE_DIR),
            remote_write.spool.directory,
            generator.traces_storage.span_store(storage).directory,
        ],
    };
    TenantDeletionService::new(
        dependencies,
        directories,
        common.clock.clone(),
        common.background.clone(),
    )
}
