//! Starts the parts that all roles need: authentication, settings of tenants, the cluster and memory budgets.

use distributor::ClusterPusher;
use model::Clock;
use node::ShutdownGroup;
use node::cluster::Cluster;
use node::memory_limit::ProcessMemory;
use overrides::{Overrides, OverridesSources};
use ring::Ring;
use scheduler::Scheduler;
use server::{Authentication, MemoryBudget, Tenancy};
use tenant_store::{StoredLayers, StoredLayersDependencies};

use super::cluster;
use crate::component_metrics::ComponentMetrics;
use crate::config::AppConfig;
use crate::error::StartError;
use crate::listeners::ports::{ListenerKind, OpenListener};
use crate::process::ShutdownGroups;

/// The dependencies of all roles.
pub(super) struct Common<'a> {
    pub(super) config: &'a AppConfig,
    pub(super) metrics: &'a ComponentMetrics,
    pub(super) tenancy: Tenancy,
    pub(super) overrides: Overrides,
    pub(super) stored_layers: StoredLayers,
    /// `None` if everyone has access.
    pub(super) authentication: Option<Authentication>,
    pub(super) memory: ProcessMemory,
    pub(super) clock: Clock,
    /// `None` outside a cluster.
    pub(super) cluster: Option<Cluster>,
    pub(super) forwarding: ShutdownGroup,
    pub(super) background: ShutdownGroup,
    /// Memory that requests in flight share.
    pub(super) budget: MemoryBudget,
    pub(super) scheduler: Scheduler,
}

impl<'a> Common<'a> {
    /// Loads credentials and overrides, then joins the cluster if there is one.
    pub(super) async fn start(
        config: &'a AppConfig,
        sources: OverridesSources,
        metrics: &'a ComponentMetrics,
        listeners: &[OpenListener],
        groups: &ShutdownGroups,
    ) -> Result<Self, StartError> {
        let background = &groups.background;
        let ShutdownGroup { tasks, shutdown } = background;
        let clock = Clock::system();
        let authentication = Authentication::start(
            &config.authentication,
            &config.node_authentication,
            clock.clone(),
            metrics.authentication.clone(),
            tasks,
            shutdown,
        )
        .map_err(StartError::Config)?;
        let overrides = Overrides::start(
            sources.saving_in(config.storage.path.clone()),
            metrics.overrides.clone(),
            tasks,
            shutdown,
        )
        .map_err(StartError::Config)?;
        let dependencies = StoredLayersDependencies {
            storage: &config.storage.path,
            overrides: &overrides,
            metrics: &metrics.tenant_store,
            clock: &clock,
            tasks,
            shutdown,
        };
        let stored_layers = StoredLayers::start(&config.overrides, dependencies)
            .await
            .map_err(StartError::UserOverrides)?;

        if let Some(authentication) = &authentication {
            http_api::issued_tokens::accept_tokens(
                &stored_layers.accounts(),
                authentication.clone(),
            );
            if let Some(operator) = &stored_layers.operator {
                let authentication = authentication.clone();
                let own = move |scope| http_api::issued_tokens::last_uses(&authentication, scope);
                operator.save_last_uses(own, shutdown);
            }
        }
        let cluster = if config.is_clustered() {
            let internal = listeners
                .iter()
                .find(|open| open.kind == ListenerKind::Internal);
            let internal = internal.map(|open| open.address);
            Some(
                cluster::join(
                    config,
                    internal,
                    &overrides,
                    clock.clone(),
                    metrics,
                    background,
                )
                .await?,
            )
        } else {
            None
        };
        let memory = ProcessMemory::new(config.memory_limit);
        let max_cpu_wait = cluster.is_some().then_some(ClusterPusher::MAX_CPU_WAIT);
        Ok(Self {
            config,
            metrics,
            tenancy: Tenancy {
                multitenancy_enabled: config.multitenancy_enabled,
            },
            overrides,
            stored_layers,
            authentication,
            clock,
            cluster,
            forwarding: groups.forwarding.clone(),
            background: background.clone(),
            scheduler: memory.scheduler(metrics.jobs.clone()),
            budget: memory.budget(tasks.clone(), max_cpu_wait),
            memory,
        })
    }

    /// Returns the ring; `None` outside a cluster.
    pub(super) fn ring(&self) -> Option<Ring> {
        self.cluster.as_ref().map(|cluster| cluster.ring.clone())
    }
}
