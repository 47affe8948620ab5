use super::*;
use crate::config::MemberlistConfig;

fn address(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn peers(seeds: &[u16], bootstrap: bool, now: Instant) -> Peers {
    let config = MemberlistConfig {
        bootstrap,
        ..MemberlistConfig::default()
    };
    let mut peers = Peers::new(&config.settings().unwrap(), address(1), address(1), 0, now);
    peers.set_seeds(&ResolvedSeeds {
        addresses: seeds.iter().copied().map(address).collect(),
        failures: Vec::new(),
    });
    peers
}

/// Returns an active generator that agrees with `peers` on the cluster id. Number 1 is the node itself.
fn generator(number: u16, peers: &Peers) -> MemberStatus {
    MemberStatus {
        member: crate::test_members::generator(number.into()),
        gossip_address: address(number),
        heartbeat_age: Duration::ZERO,
        load: 0.0,
        has_our_cluster_seed: true,
        protocols: None,
        cluster_id: Some(peers.cluster_id().id),
        settings_digest: None,
        change_notice: "".into(),
        announcement: "".into(),
        report: "".into(),
        is_self: number == 1,
    }
}

#[test]
fn new_cluster_waits_for_enough_generators_but_a_running_one_is_joined() {
    use MemberState::{Active, Joining};
    let waits = Some(Isolation::TooFewGenerators(3));
    for (case, others, want) in [
        ("alone", &[][..], waits),
        ("two of three", &[(Joining, true)], waits),
        ("three", &[(Joining, true), (Joining, true)], None),
        ("one is dead", &[(Joining, true), (Active, false)], waits),
        ("a running cluster", &[(Active, true)], None),
    ] {
        let config = MemberlistConfig {
            min_generators: 3,
            ..MemberlistConfig::default()
        };
        let (settings, now) = (config.settings().unwrap(), Instant::now());
        let mut peers = Peers::new(&settings, address(1), address(1), 0, now);
        let mut members = vec![generator(1, &peers)];
        for (number, (state, is_alive)) in (2..).zip(others) {
            let mut other = generator(number, &peers);
            (other.member.state, other.member.is_alive) = (*state, *is_alive);
            members.push(other);
        }
        peers.update(&members, now);
        assert_eq!(peers.isolation(now), want, "{case}");
        let later = now + 2 * PROBATION;
        peers.update(&members[..1], later);
        assert_eq!(peers.isolation(later), want, "{case}, alone again");
    }
}

#[test]
fn two_nodes_with_a_new_key_are_isolated_before_the_others_contact_them() {
    let few = Some(Isolation::FewResponses);
    let wrong_key = Some(Isolation::Rejected(FrameError::UnknownKey));
    for (case, installation, responding, rejected, has_quorum, seconds, want) in [
        ("most seeds are silent", "a", 2..3, 0..0, false, 0, few),
        ("most seeds respond", "a", 2..5, 0..0, false, 0, None),
        ("the others stay silent", "a", 2..3, 0..0, false, 60, None),
        (
            "they have the old key",
            "a",
            2..3,
            3..6,
            false,
            60,
            wrong_key,
        ),
        (
            "most generators have the new key",
            "a",
            2..3,
            3..6,
            true,
            0,
            None,
        ),
        ("no installation", "", 2..3, 0..0, false, 0, None),
    ] {
        let config = MemberlistConfig {
            installation: installation.to_owned(),
            ..MemberlistConfig::default()
        };
        let (settings, start) = (config.settings().unwrap(), Instant::now());
        let mut peers = Peers::new(&settings, address(1), address(1), 0, start);
        peers.set_seeds(&ResolvedSeeds {
            addresses: (1..6).map(address).collect(),
            failures: Vec::new(),
        });
        let now = start + Duration::from_secs(seconds);
        for port in responding {
            peers.receive(address(port), None, 0, now);
            peers.peak_other_members += 1;
        }
        for port in rejected {
            peers.reject(address(port), FrameError::UnknownKey, now);
        }
        peers.set_quorum(has_quorum);
        assert_eq!(peers.isolation(now), want, "{case}");
    }
}

#[test]
fn node_is_isolated_until_its_cluster_accepts_it() {
    let wrong_key = Some(Isolation::Rejected(FrameError::UnknownKey));
    for (case, seeds, bootstrap, others, rejected, want) in [
        ("its own seed", &[1][..], false, 0, &[][..], None),
        (
            "silent seed",
            &[1, 2],
            false,
            0,
            &[],
            Some(Isolation::NoResponse),
        ),
        ("bootstrap", &[1, 2], true, 0, &[], None),
        ("bootstrap with a wrong key", &[1], true, 0, &[9], wrong_key),
        (
            "another node has a wrong key",
            &[2, 3],
            false,
            1,
            &[3],
            None,
        ),
        (
            "two with a wrong key",
            &[2, 3, 4],
            false,
            1,
            &[3, 4],
            wrong_key,
        ),
        ("strangers", &[2], false, 1, &[8, 9], None),
    ] {
        let now = Instant::now();
        let mut peers = peers(seeds, bootstrap, now);
        peers.peak_other_members = others;
        for port in rejected {
            peers.reject(address(*port), FrameError::UnknownKey, now);
        }
        assert_eq!(peers.isolation(now), want, "{case}");
    }
}

#[test]
fn generator_that_is_alone_chooses_an_id_after_ten_minutes_unless_it_is_isolated() {
    for (seeds, want) in [(&[1][..], true), (&[1, 2], false)] {
        let start = Instant::now();
        let mut peers = peers(seeds, false, start);
        let members = [generator(1, &peers)];
        for (seconds, is_final) in [(0, false), (599, false), (600, want)] {
            peers.update(&members, start + Duration::from_secs(seconds));
            assert_eq!(peers.cluster_id().is_final, is_final, "{seeds:?} {seconds}");
        }
    }
}

#[test]
fn working_node_is_not_isolated_by_a_new_one_with_a_wrong_key() {
    let mut peers = peers(&[1], false, Instant::now());
    let later = Instant::now() + PROBATION;
    peers.update(&[], later);
    peers.reject(address(2), FrameError::UnknownKey, later);
    assert_eq!(peers.isolation(later), None);
}
