//! Starts the distributor with its forwarders, and connects it to the generators.

use std::sync::Arc;

use distributor::{
    ClusterPusher, ClusterPusherDependencies, Distributor, Limits, LocalGenerator, SharedRequests,
    UsageTracker,
};
use forwarders::Forwarders;
use generator::Generator;
use model::{Push, PushError, PushOutcome, PushSpans};
use node::cluster::Cluster;
use node::push_services::NodePushService;

use super::common::Common;
use crate::error::StartError;
use crate::process::Mode;

/// The target of a distributor's spans.
#[derive(Clone, Debug)]
enum PushTarget {
    /// The generator in this process.
    Local(Generator),
    /// The generators of the cluster, which may include this process.
    Cluster(ClusterPusher),
}

impl PushSpans for PushTarget {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        match self {
            Self::Local(generator) => generator.push(push).await,
            Self::Cluster(cluster) => cluster.push(push).await,
        }
    }
}

/// Starts the distributor. `own` takes its pushes for the generator in this process of a cluster.
pub(super) fn start(
    common: &Common<'_>,
    mode: &Mode<()>,
    own: Option<&NodePushService>,
    limits: Limits,
    usage: UsageTracker,
) -> Result<Distributor, StartError> {
    let config = &common.config.distributor;
    let pusher = match mode {
        Mode::Single(role) => PushTarget::Local(role.generator.clone()),
        Mode::ClusterGenerator(member, ()) => {
            PushTarget::Cluster(cluster_pusher(common, &member.cluster, own))
        }
        Mode::WithoutGenerator(cluster) => {
            PushTarget::Cluster(cluster_pusher(common, cluster, None))
        }
    };
    let forwarders = Forwarders::start(
        &config.forwarders,
        common.overrides.clone(),
        &common.metrics.forwarders,
        &common.forwarding.tasks,
        &common.forwarding.shutdown,
    )
    .map_err(StartError::Forwarders)?;
    let metrics = common.metrics.distributor.clone();
    Ok(Distributor::new(pusher, metrics, limits)
        .with_forwarders(forwarders)
        .with_usage(usage)
        .with_shared_requests(shared_requests(common, mode)))
}

/// Returns the state for requests whose resources name their tenants; `None` if only headers do.
fn shared_requests(common: &Common<'_>, mode: &Mode<()>) -> Option<SharedRequests> {
    let history = mode.cluster().map(|it| it.push_history.clone());
    let deduplicates = common.config.metrics_generator.deduplicate_pushes;
    let history = deduplicates.then(|| history.unwrap_or_default());
    let (overrides, accounts) = (common.overrides.clone(), common.stored_layers.accounts());
    let (cluster, generator) = (mode.cluster().cloned(), mode.generator().cloned());
    let config = &common.config.distributor.tenant;
    SharedRequests::new(config, history, move |mut tenants| {
        tenants.retain(|tenant| {
            !overrides.has_tenant(tenant)
                && !accounts.has(tenant)
                && !generator.as_ref().is_some_and(|it| it.has_tenant(tenant))
        });
        let cluster = cluster.clone();
        Box::pin(async move {
            if let Some(cluster) = cluster {
                let existing = cluster.tenants_with_series(&tenants).await;
                tenants.retain(|tenant| !existing.contains(tenant));
            }
            tenants.into_iter().collect()
        })
    })
}

/// Creates the client through which a distributor pushes to the generators of a cluster.
fn cluster_pusher(
    common: &Common<'_>,
    cluster: &Cluster,
    own: Option<&NodePushService>,
) -> ClusterPusher {
    let identity = cluster.ring.identity();
    let own = own.cloned().map(|own| {
        LocalGenerator::new(move |metadata, request| {
            let own = own.clone();
            async move { own.push_local(metadata, request).await }
        })
    });
    let replication = cluster.push_history.clone().replicate(
        Arc::clone(&identity.id),
        cluster.ring.view(),
        cluster.node_client.clone(),
    );
    let (history, shutdown) = (
        cluster.push_history.clone(),
        common.forwarding.shutdown.clone(),
    );
    // This group stops after the last requests, whose clients have to retry at other distributors.
    common.forwarding.tasks.spawn("push-history", async move {
        let stopped = async {
            shutdown.requested().await;
            history.flush().await;
        };
        tokio::select! {
            () = replication => {}
            () = stopped => {}
        }
    });
    ClusterPusher::new(ClusterPusherDependencies {
        gossip: Some(cluster.ring.clone()),
        ring: cluster.ring.view(),
        seed: cluster.seed,
        overrides: common.overrides.clone(),
        budget: common.budget.clone(),
        clients: cluster.clients.clone(),
        history: cluster.push_history.clone(),
        local_generator: own,
        node_id: Arc::clone(&identity.id),
        incarnation: identity.incarnation,
        started_at: cluster.began.into(),
        deduplicate_pushes: common.config.metrics_generator.deduplicate_pushes,
        clock: common.clock.clone(),
        metrics: common.metrics.distributor.clone(),
    })
}
