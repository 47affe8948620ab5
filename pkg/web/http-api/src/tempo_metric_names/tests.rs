use super::*;

#[test]
fn reports_ring_members_with_the_states_of_tempo() {
    let member = |role, state| RingMember {
        role,
        state,
        gossips: true,
    };
    let members = [
        member(Role::Generator, "ACTIVE"),
        member(Role::Generator, "Unhealthy"),
        member(Role::Distributor, "ACTIVE"),
        member(Role::All, "JOINING"),
    ];
    let overrides = Overrides::fixed(TenantConfig::default());
    let registry = telemetry::new_metrics_registry();
    let text = text(&registry, &overrides, &members).next_piece(usize::MAX);
    for line in [
        "tempo_ring_members{name=\"metrics-generator\",state=\"Unhealthy\"} 1",
        "tempo_ring_members{name=\"metrics-generator\",state=\"JOINING\"} 1",
        "tempo_ring_members{name=\"distributor\",state=\"JOINING\"} 1",
        "tempo_ring_members{name=\"distributor\",state=\"Unhealthy\"} 0",
        "tempo_memberlist_client_cluster_members_count 3",
    ] {
        assert!(text.contains(line), "missing {line}\n{text}");
    }
}
