//! Metrics of the ring, all named `ring_*`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use placement::{DEAD, MemberState, Role, Zone};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use strum::{IntoEnumIterator as _, VariantArray as _};
use telemetry::{MetricsRegistry, gauge_value};

use crate::gossip::MemberStatus;
use crate::gossip::frame::FrameError;

/// Metrics of the ring.
///
/// Cloning is cheap and shares the underlying counters.
#[derive(Clone, Debug, Default)]
pub struct RingMetrics {
    members: Family<Labels<2>, Gauge>,
    pub(crate) changes: Counter,
    own_state: Family<Labels<1>, Gauge>,
    own_tokens: Gauge,
    desired_generators: Gauge,
    duplicate: Gauge,
    other_settings: Gauge,
    protocol: Gauge,
    gossip_datagrams: Family<Labels<1>, Counter>,
    gossip_bytes: Family<Labels<1>, Counter>,
    gossip_refused: Family<Labels<1>, Counter>,
    gossip_sent_bytes: Family<Labels<1>, Counter>,
    /// The zones of the members, by the address of their gossip.
    zones: Arc<ArcSwap<HashMap<SocketAddr, Zone>>>,
}

/// Names and values of labels.
type Labels<const N: usize> = [(&'static str, &'static str); N];

impl RingMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("ring");
        let metrics = Self {
            members: registry.add("members", "Members that this node knows, by role and state"),
            changes: registry.add(
                "changes",
                "Changes of the member list that can move traffic",
            ),
            own_state: registry.add(
                "own_state",
                "1 for the current state of this node, 0 for the others",
            ),
            own_tokens: registry.add("own_tokens", "Tokens for which this node accepts spans"),
            desired_generators: registry.add(
                "desired_generators",
                "Number of generators that would have a load of 70 % each with the current traffic, or more if large tenants need them",
            ),
            duplicate: registry.add(
                "duplicate_instance_id",
                "1 if another node has the same instance_id",
            ),
            other_settings: registry.add(
                "members_with_other_settings",
                "Members with the role of this node whose tenant settings still differ from its own after a reload",
            ),
            protocol: registry.add(
                "protocol",
                "Latest protocol version that all living members support; 0 if there is none",
            ),
            gossip_datagrams: registry.add(
                "gossip_datagrams",
                "Gossip datagrams that were sent, or received and accepted",
            ),
            gossip_bytes: registry.add(
                "gossip_bytes",
                "Bytes of gossip datagrams that were sent, or received and accepted",
            ),
            gossip_refused: registry.add(
                "gossip_refused",
                "Datagrams that were received and rejected, by reason; of unknown_format only one in 16 is counted",
            ),
            gossip_sent_bytes: registry.add(
                "gossip_sent_bytes",
                "Bytes of gossip datagrams that were sent, by the zone of their receiver: same, other or unknown",
            ),
            zones: Arc::default(),
        };
        for reason in FrameError::iter() {
            metrics.rejected(reason, 0);
        }
        metrics
    }

    pub(crate) fn sent(&self, to: SocketAddr, bytes: usize) {
        self.gossip("sent", bytes);
        let zone = self.zones.load().get(&to).copied();
        let labels = [("zone", zone.unwrap_or(Zone::Unknown).into())];
        self.gossip_sent_bytes
            .get_or_create(&labels)
            .inc_by(bytes as u64);
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.gossip("received", bytes);
    }

    fn gossip(&self, direction: &'static str, bytes: usize) {
        let labels = [("direction", direction)];
        self.gossip_datagrams.get_or_create(&labels).inc();
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.gossip_bytes.get_or_create(&labels).inc_by(bytes);
    }

    pub(crate) fn rejected(&self, reason: FrameError, datagrams: u64) {
        let labels = [("reason", reason.into())];
        self.gossip_refused.get_or_create(&labels).inc_by(datagrams);
    }

    pub(crate) fn own(&self, state: MemberState, tokens: u16, has_duplicate: bool) {
        for other in MemberState::VARIANTS {
            let labels = [("state", other.into())];
            let value = i64::from(*other == state);
            self.own_state.get_or_create(&labels).set(value);
        }
        self.own_tokens.set(i64::from(tokens));
        self.duplicate.set(i64::from(has_duplicate));
    }

    pub(crate) fn other_settings(&self, members: usize) {
        self.other_settings.set(members as i64);
    }

    pub(crate) fn protocol(&self, common: Option<u16>) {
        self.protocol.set(common.map_or(0, i64::from));
    }

    pub(crate) fn members(&self, members: &[MemberStatus], desired_generators: u64) {
        let count = |state: &'static str, role: Role| {
            let of_role = members.iter().filter(|it| it.member.role == role);
            of_role.filter(|it| it.member.state_name() == state).count()
        };
        let states = MemberState::VARIANTS.iter().map(|state| (*state).into());
        for state in states.chain([DEAD]) {
            for role in Role::VARIANTS {
                let labels = [("state", state), ("role", role.into())];
                let count = gauge_value(count(state, *role));
                self.members.get_or_create(&labels).set(count);
            }
        }
        self.desired_generators.set(gauge_value(desired_generators));
        if let Some(own) = members.iter().find(|it| it.is_self) {
            let zones = members
                .iter()
                .map(|it| (it.gossip_address, &*it.member.zone));
            self.note_zones(&own.member.zone, zones);
        }
    }

    fn note_zones<'a>(&self, own: &str, members: impl Iterator<Item = (SocketAddr, &'a str)>) {
        let zones = members.map(|(address, zone)| (address, Zone::between(own, zone)));
        self.zones.store(Arc::new(zones.collect()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names are an interface: dashboards and alerts ask for them.
    #[test]
    fn exported_names_and_labels_are_stable() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = RingMetrics::register(&mut registry);
        let address = |port| SocketAddr::from(([127, 0, 0, 1], port));
        metrics.note_zones("a", [(address(1), "a"), (address(2), "b")].into_iter());
        for port in 1..=3 {
            metrics.sent(address(port), 100 * usize::from(port));
        }
        metrics.received(50);
        metrics.rejected(FrameError::OtherCluster, 2);
        metrics.changes.inc();
        metrics.own(MemberState::ReadOnly, 512, true);
        metrics.members(&[], 3);
        metrics.protocol(Some(1));
        let text = telemetry::encode_metrics(&registry);
        for line in [
            "spanmill_ring_members{state=\"dead\",role=\"generator\"} 0",
            "spanmill_ring_changes_total 1",
            "spanmill_ring_own_state{state=\"read_only\"} 1",
            "spanmill_ring_own_state{state=\"active\"} 0",
            "spanmill_ring_own_tokens 512",
            "spanmill_ring_desired_generators 3",
            "spanmill_ring_duplicate_instance_id 1",
            "spanmill_ring_protocol 1",
            "spanmill_ring_members_with_other_settings 0",
            "spanmill_ring_gossip_datagrams_total{direction=\"sent\"} 3",
            "spanmill_ring_gossip_sent_bytes_total{zone=\"same\"} 100",
            "spanmill_ring_gossip_sent_bytes_total{zone=\"other\"} 200",
            "spanmill_ring_gossip_sent_bytes_total{zone=\"unknown\"} 300",
            "spanmill_ring_gossip_bytes_total{direction=\"received\"} 50",
            "spanmill_ring_gossip_refused_total{reason=\"other_cluster\"} 2",
            "spanmill_ring_gossip_refused_total{reason=\"forged\"} 0",
        ] {
            assert!(text.contains(line), "missing {line}\n{text}");
        }
    }
}
