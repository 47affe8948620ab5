//! Joins the cluster that the configuration describes.

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use distributor::GeneratorClients;
use generator::Voter;
use model::{Clock, TenantId};
use node::ShutdownGroup;
use node::cluster::{Cluster, NodeConnections, TenantDirectory, record_start, start_log};
use node_client::{NodeClient, Purpose};
use overrides::Overrides;
use placement::Role;
use ring::{Identity, Node, Ring};
use settings::Problems;
use telemetry::Expected as _;

use super::generator_role::STATE_DIR;
use crate::check::warnings::MISSING_SEED_WARNING;
use crate::component_metrics::ComponentMetrics;
use crate::config::{AppConfig, Target, host_name};
use crate::error::StartError;
use crate::version;

/// The file in which a generator names the log or the old voters of its cluster (docs/internals/formats.md).
const ROSTER_FILE: &str = "roster.json";

/// The warning for a configuration that works in Go programs, where `0.0.0.0` includes IPv6.
const ONLY_IPV4_WARNING: &str =
    "other nodes cannot reach this one: it advertises an IPv6 address, but listens only on IPv4";

/// Joins the cluster without accepting spans yet. `internal` is the address of the internal
/// gRPC listener.
///
/// # Errors
///
/// [`StartError`] if the node file or the gossip port cannot be used.
pub(crate) async fn join(
    config: &AppConfig,
    internal: Option<SocketAddr>,
    overrides: &Overrides,
    clock: Clock,
    metrics: &ComponentMetrics,
    background: &ShutdownGroup,
) -> Result<Cluster, StartError> {
    let mut settings = config.memberlist.settings().map_err(|found| {
        let mut problems = Problems::new();
        problems.add_further(found);
        StartError::Config(problems)
    })?;
    let ring_config = &config.metrics_generator.ring;
    let now_ms = u64::try_from(clock.unix_millis()).unwrap_or_default();
    let named = config.metrics_generator.named_instance();
    let host = host_name();
    let node = match config.target.generates() {
        true => Node::open(&config.storage.path, named, &host, rand::random(), now_ms)?,
        false => Node::without_file(named.unwrap_or(&host), now_ms),
    };
    settings.cluster_id = settings.cluster_id.or(node.cluster_id);
    // A node that is moved to another cluster leaves the members of its old one alone.
    if settings.cluster_id == node.cluster_id {
        settings.remembered_peers.clone_from(&node.peers);
    }
    // Stored voters take precedence: they decide how many generators are enough.
    if !config.target.generates() || config.storage.path.join(ROSTER_FILE).exists() {
        settings.min_generators = 1;
    }
    let internal = internal
        .expected()
        .unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
    // An invalid address was already rejected with the rest of the configuration.
    let ip = ring_config.address().unwrap_or_default();
    let port = match ring_config.instance_port {
        0 => internal.port(),
        port => port,
    };
    let label = &config.memberlist.cluster_label;
    let identity = Identity {
        id: node.instance_id.as_str().into(),
        incarnation: node.incarnation,
        role: role(config.target),
        zone: ring_config.instance_availability_zone.as_str().into(),
        address: (ip.unwrap_or(internal.ip()), port).into(),
        token_seed: node.token_seed,
        version: version::VERSION.into(),
        cluster_seed: ring_config.cluster_seed_fingerprint(label),
    };
    let own = homes::Identity {
        id: node.instance_id.clone(),
        incarnation: node.incarnation,
        memory: node.incarnation,
        zone: ring_config.instance_availability_zone.clone(),
        is_generator: config.target.generates(),
    };
    let is_open = !settings.bind.ip().is_loopback();
    let gossip = settings.bind;
    let of_ring = metrics.ring.clone();
    // Read before gossip starts, so that the others get the announcement when they first hear of this node.
    let saved = saved_tenants(config);
    let ring = Ring::start(
        settings,
        identity,
        clock.clone(),
        of_ring,
        &background.tasks,
    )
    .await?;
    let directory = TenantDirectory::start(
        ring.clone(),
        overrides.clone(),
        config.memberlist.gossip_interval,
        config.storage.recent_spans.is_set(),
        background,
    );
    // The components report a disk that cannot be read.
    if let Ok((with_spans, with_series)) = saved {
        directory.announce_saved(with_spans, &with_series);
    }
    for (setting, listening, advertised) in [
        ("memberlist.bind_addr", gossip, ring.gossip_address()),
        (
            "server.grpc_listen_address",
            internal,
            ring.identity().address,
        ),
    ] {
        if listening.is_ipv4() && advertised.ip().to_canonical().is_ipv6() {
            tracing::warn!(%advertised, %listening, "{ONLY_IPV4_WARNING}; set {setting} to '::'");
        }
    }
    if config.target.generates()
        && let Some(duration) = record_start(&config.storage.path, now_ms)
    {
        ring.quarantine(duration);
    }
    if ring_config.cluster_seed.is_empty() && is_open {
        tracing::warn!("{MISSING_SEED_WARNING}");
    }
    let ShutdownGroup { tasks, shutdown } = background;
    let client_config = &config.metrics_generator_client;
    let node_client = NodeClient::start(
        &client_config.grpc_client_config,
        &config.node_authentication,
        tasks,
        shutdown,
    )
    .map_err(StartError::GeneratorClient)?
    .in_zone(ring.identity().zone.clone(), metrics.traffic.clone());
    let clients = GeneratorClients::start(
        node_client.clone(),
        client_config,
        ring.view(),
        metrics.generator_clients.clone(),
        tasks,
        shutdown,
    );
    let log = start_log(&ring, &node_client, &config.storage.path).map_err(StartError::Log)?;
    Ok(Cluster {
        node_client,
        clients,
        push_history: distributor::PushHistory::default(),
        connections: NodeConnections::new(Purpose::Queries),
        directory,
        voter: Voter::open(own, &config.storage.path, clock, log, Instant::now()),
        log_metrics: metrics.log.clone(),
        node,
        ring,
        seed: ring_config.cluster_seed(label),
        began: Instant::now(),
        gossip_interval: config.memberlist.gossip_interval,
    })
}

/// Returns the tenants with spans on this node's disk, and those with a state or a spool.
fn saved_tenants(config: &AppConfig) -> io::Result<(Vec<TenantId>, HashSet<TenantId>)> {
    if !config.target.generates() {
        return Ok(Default::default());
    }
    let (generator, storage) = (&config.metrics_generator, &config.storage.path);
    let spool = generator
        .remote_write(config.multitenancy_enabled, storage)
        .spool;
    let mut with_series = HashSet::from_iter(tenants_in(&storage.join(STATE_DIR))?);
    with_series.extend(tenants_in(&spool.directory)?);
    let with_spans = tenants_in(&generator.traces_storage.span_store(storage).directory)?;
    Ok((with_spans, with_series))
}

fn tenants_in(directory: &Path) -> io::Result<Vec<TenantId>> {
    let mut tenants = Vec::new();
    if directory.try_exists()? {
        for entry in fs::read_dir(directory)? {
            tenants.extend(
                entry?
                    .file_name()
                    .to_str()
                    .and_then(TenantId::from_directory),
            );
        }
    }
    Ok(tenants)
}

fn role(target: Target) -> Role {
    match target {
        Target::All => Role::All,
        Target::Distributor => Role::Distributor,
        Target::Generator => Role::Generator,
        Target::Querier => Role::Querier,
    }
}

#[cfg(test)]
mod tests;
