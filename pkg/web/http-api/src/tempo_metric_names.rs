//! Publishes spanmill's own metrics under the names that Tempo uses, for existing dashboards and
//! alerts.

use node::readiness::Stage;
use overrides::{Overrides, TenantConfig};
use placement::{MemberState, Role};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use ring::{MemberStatus, Ring};
use telemetry::{MetricDescription, MetricsRegistry, MetricsText};

mod mapping;

pub use self::mapping::{LEFT_OUT, NAMES};

/// Metrics that are calculated for each scrape: name and help text.
const CALCULATED: [(&str, &str); 4] = [
    (
        "tempo_limits_overrides",
        "Limits of tenants with settings of their own; 0 means no limit",
    ),
    (
        "tempo_limits_defaults",
        "Limits of tenants without settings of their own; 0 means no limit",
    ),
    (
        "tempo_ring_members",
        "Members of the ring by role and by Tempo's name of their state; a process outside a cluster \
         is the only member",
    ),
    (
        "tempo_memberlist_client_cluster_members_count",
        "Live nodes that gossip, in a cluster",
    ),
];

/// Ring states as Tempo names them.
const STATES: [&str; 5] = ["ACTIVE", "JOINING", "LEAVING", "PENDING", "Unhealthy"];

/// Gauges by the names and values of their labels.
type Gauges<const N: usize> = Family<[(&'static str, String); N], Gauge>;

/// A member of the ring.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RingMember {
    role: Role,
    /// One of [`STATES`].
    state: &'static str,
    /// Whether the member belongs to a gossip cluster.
    gossips: bool,
}

impl RingMember {
    /// Returns all members of the ring. Without a ring, returns this process as the only member.
    pub(crate) fn all(ring: Option<&Ring>, stage: Stage) -> Vec<Self> {
        let Some(ring) = ring else {
            let state = match stage {
                Stage::Starting => "PENDING",
                Stage::Joining => "JOINING",
                Stage::Running => "ACTIVE",
                Stage::Stopping => "LEAVING",
            };
            return vec![Self {
                role: Role::All,
                state,
                gossips: false,
            }];
        };
        let members = ring.members();
        let member = |status: &MemberStatus| Self {
            role: status.member.role,
            state: match status.member.state {
                _ if !status.member.is_alive => "Unhealthy",
                MemberState::Joining => "JOINING",
                MemberState::Leaving => "LEAVING",
                MemberState::Active | MemberState::ReadOnly | MemberState::Unknown => "ACTIVE",
            },
            gossips: true,
        };
        members.iter().map(member).collect()
    }
}

/// Returns the text of spanmill's own metrics, followed by all metrics with Tempo's names.
pub(crate) fn text(
    registry: &MetricsRegistry,
    overrides: &Overrides,
    members: &[RingMember],
) -> MetricsText {
    MetricsText::new(registry, NAMES, calculated(overrides, members))
}

/// Describes all metrics with Tempo's names, for the documentation.
pub fn describe() -> Vec<MetricDescription> {
    let calculated = NAMES.iter().map(|name| MetricDescription {
        name: name.sample_name(),
        kind: name.kind.name(),
        help: name.meaning(),
    });
    let limits = CALCULATED.iter().map(|(name, help)| MetricDescription {
        name: (*name).to_owned(),
        kind: "gauge",
        help: (*help).to_owned(),
    });
    calculated.chain(limits).collect()
}

/// Calculates the current limits and ring members.
fn calculated(overrides: &Overrides, members: &[RingMember]) -> Registry {
    let mut registry = Registry::default();
    let [of_tenants, of_defaults, of_members, of_nodes] = CALCULATED;
    let by_tenant = Gauges::default();
    registry.register(of_tenants.0, of_tenants.1, by_tenant.clone());
    for tenant in overrides.tenants() {
        for (name, value) in limits(&overrides.for_tenant(&tenant)) {
            let labels = [
                ("limit_name", name.to_owned()),
                ("user", tenant.to_string()),
            ];
            by_tenant.get_or_create(&labels).set(value);
        }
    }
    let defaults = Gauges::default();
    registry.register(of_defaults.0, of_defaults.1, defaults.clone());
    for (name, value) in limits(&overrides.defaults()) {
        let labels = [("limit_name", name.to_owned())];
        defaults.get_or_create(&labels).set(value);
    }
    let by_state = Gauges::default();
    registry.register(of_members.0, of_members.1, by_state.clone());
    for name in ["distributor", "metrics-generator"] {
        let is_in = |role: Role| match name {
            "distributor" => role.distributes(),
            _ => role.generates(),
        };
        for state in STATES {
            let is_it = |member: &&RingMember| is_in(member.role) && member.state == state;
            let count = members.iter().filter(is_it).count();
            let labels = [("name", name.to_owned()), ("state", state.to_owned())];
            by_state.get_or_create(&labels).set(count as i64);
        }
    }
    if members.iter().any(|member| member.gossips) {
        let live = members.iter().filter(|member| member.state != "Unhealthy");
        let nodes = Gauge::<i64>::default();
        nodes.set(live.count() as i64);
        registry.register(of_nodes.0, of_nodes.1, nodes);
    }
    registry
}

/// Returns a tenant's limits that Tempo also has, by their names there.
fn limits(config: &TenantConfig) -> [(&'static str, i64); 3] {
    let ingestion = &config.ingestion;
    [
        (
            "metrics_generator_max_active_series",
            config.max_active_series,
        ),
        ("ingestion_rate_limit_bytes", ingestion.rate_limit_bytes),
        ("ingestion_burst_size_bytes", ingestion.burst_size_bytes),
    ]
    .map(|(name, limit)| (name, i64::try_from(limit).unwrap_or(i64::MAX)))
}

#[cfg(test)]
mod tests;
