//! Starts the generator, alone or in a cluster, and restores its state.

use std::sync::Arc;
use std::thread::available_parallelism;

use deletion::TenantDeletionService;
use generator::{Dependencies, Generator};
use node::operator_commands::OperatorCommands;
use node::push_services::{NodePushDependencies, NodePushService};
use node::{GeneratorRole, ShutdownGroup};
use overrides::Overrides;
use remote_write::RemoteWrite;
use server::NodeAuthentication;
use span_store::SpanStore;
use telemetry::{Expected as _, error_chain};

use super::common::Common;
use crate::error::StartError;
use crate::process::{ClusterGenerator, Mode};

/// Directory for saved series, in the data directory.
pub(super) const STATE_DIR: &str = "state";

/// Starts the generator if the process has this role, and returns the resulting mode.
pub(super) fn start(common: &Common<'_>) -> Result<Mode<()>, StartError> {
    let Some(cluster) = common.cluster.clone() else {
        return Ok(Mode::Single(start_generator(common)?));
    };
    if !common.config.target.generates() {
        return Ok(Mode::WithoutGenerator(Box::new(cluster)));
    }
    let role = start_generator(common)?;
    // Every generator in a cluster has homes.
    let Some(homes) = role.generator.homes().expected() else {
        return Ok(Mode::Single(role));
    };
    let operator_commands = OperatorCommands::new(&common.config.storage.path);
    let member = ClusterGenerator {
        role,
        cluster,
        homes,
        operator_commands,
    };
    Ok(Mode::ClusterGenerator(Box::new(member), ()))
}

/// Creates the generator and its remote write. Nothing is restored or sent yet.
fn start_generator(common: &Common<'_>) -> Result<GeneratorRole, StartError> {
    let config = &common.config.metrics_generator;
    let storage = &common.config.storage.path;
    let max_lanes = match config.max_lanes {
        0 => available_parallelism().map_or(1, usize::from),
        lanes => lanes,
    };
    let remote_write = RemoteWrite::start(
        config.remote_write(common.tenancy.multitenancy_enabled, storage),
        common.metrics.remote_write.clone(),
        common.clock.clone(),
        &common.background.tasks,
    )
    .map_err(StartError::RemoteWrite)?;
    if let Some(usage) = common.stored_layers.usage.clone() {
        remote_write.send_after(move || {
            let usage = usage.clone();
            Box::pin(async move { usage.flush().await })
        });
    }
    let span_store = SpanStore::open(
        config.traces_storage.span_store(storage),
        common.metrics.span_store.clone(),
    )
    .map_err(StartError::SpanStore)?
    .with_scheduler(common.scheduler.clone());
    let history_bytes = if common.config.ui.enabled {
        common.config.ui.history_memory.as_usize()
    } else {
        0
    };
    let dependencies = Dependencies {
        overrides: common.overrides.clone(),
        remote_write: Some(remote_write.clone()),
        metrics: common.metrics.generator.clone(),
        clock: common.clock.clone(),
        max_lanes,
        deduplicate_pushes: config.deduplicate_pushes,
        instance_label: match &common.cluster {
            Some(cluster) => Arc::clone(&cluster.ring.identity().id),
            None => common.config.instance_id().into(),
        },
        state_dir: Some(storage.join(STATE_DIR)),
        retire_after: config.retire_idle_tenants_after,
        scheduler: common.scheduler.clone(),
        activity: common.memory.history(history_bytes),
        span_store: Some(Arc::new(span_store)),
        usage: common.stored_layers.usage.clone(),
    };
    let generator = match &common.cluster {
        Some(cluster) => Generator::in_cluster(
            dependencies,
            cluster.voter.clone(),
            cluster.seed,
            common.metrics.homes.clone(),
        ),
        None => Generator::new(dependencies),
    };
    Ok(GeneratorRole {
        generator,
        remote_write,
    })
}

/// Creates the handler for pushes from the cluster's distributors.
pub(super) fn node_pushes(common: &Common<'_>, member: &ClusterGenerator) -> NodePushService {
    let cluster = &member.cluster;
    let back = cluster.clone();
    let dependencies = NodePushDependencies {
        generator: member.role.generator.clone(),
        ring: cluster.ring.view(),
        directory: Some(cluster.directory.clone()),
        id: Arc::clone(&cluster.ring.identity().id),
        incarnation: cluster.ring.identity().incarnation,
        seed: cluster.seed,
        authentication: NodeAuthentication::new(&common.config.node_authentication),
        has_rejoined: Arc::new(move |since| back.has_contact_since(since)),
        budget: common.budget.clone(),
        metrics: common.metrics.node_pushes.clone(),
    };
    let background = &common.background;
    NodePushService::start(dependencies, &background.tasks, &background.shutdown)
}

/// Applies the commands that an operator gave to an earlier process.
pub(super) fn apply_operator_commands(member: &ClusterGenerator) {
    let commands = &member.operator_commands;
    let is_read_only = commands.read_only.is_set().unwrap_or_else(|error| {
        let error = error_chain(&error);
        tracing::warn!(%error, "cannot read whether this node is read-only; it accepts spans");
        false
    });
    member.cluster.ring.set_read_only(is_read_only);
    if commands.downscale.is_set().is_ok_and(|is_set| is_set) {
        tracing::warn!(
            "prepare-downscale is set: the next shutdown of this generator is permanent and \
             removes it from the cluster; run `spanmillctl prepare-downscale --cancel` to keep it"
        );
    }
}

/// Restores the state of the last run: undelivered samples, unfinished deletions and series.
/// Nothing can fail after this, so the saved series are then removed from the disk.
///
/// If canceled, everything stays on disk for the next start.
pub(super) async fn restore(
    role: &GeneratorRole,
    tenant_deletion: &TenantDeletionService,
    overrides: &Overrides,
    background: &ShutdownGroup,
) {
    let (remote_write, overrides) = (role.remote_write.clone(), overrides.clone());
    let resume = move || {
        remote_write
            .resume(|tenant| generator::destinations(tenant, &overrides.for_tenant(tenant)));
    };
    // There is no result only after a panic, which is logged.
    let _ = background.run_on_thread("restore", resume).await;
    // Deletions come first, so that the series of deleted tenants are not restored.
    tenant_deletion.resume_deletions();
    let generator = role.generator.clone();
    if let Ok(read) = background
        .run_on_thread("restore", move || generator.restore())
        .await
    {
        read.remove();
    }
}
