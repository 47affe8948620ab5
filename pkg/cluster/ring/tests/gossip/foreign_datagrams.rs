//! Datagrams of other clusters, other programs and attackers, which must change nothing.

use super::*;

/// Returns the first datagram that a node sends to the tap.
fn recorded(plan: &Plan) -> (UdpSocket, Vec<u8>) {
    let (tap, address) = tap();
    let mut plan = plan.clone();
    plan.join = vec![address];
    let node = plan.start();
    let mut buffer = vec![0; 65_535];
    let (length, _) = wait(|| tap.recv_from(&mut buffer).ok(), || "no datagram");
    node.kill();
    buffer.truncate(length);
    (tap, buffer)
}

#[test]
fn clusters_of_other_labels_and_keys_never_mix() {
    let a = generator("a").start_active();
    let b = generator("b").joining(&[&a]).start_active();
    a.waits_for(&["a", "b"]);
    let start = |id, change: fn(&mut Plan)| {
        let mut plan = generator(id).joining(&[&a, &b]);
        change(&mut plan);
        plan.start_active()
    };
    let others = [
        start("c", |plan| plan.label = "there"),
        start("d", |plan| plan.keys = vec![[8; 32]]),
        start("e", |plan| plan.keys.clear()),
    ];
    for reason in ["other_cluster", "unknown_key", "not_sealed"] {
        a.rejected(reason, 3);
        b.rejected(reason, 3);
    }
    for other in &others {
        assert_eq!(other.alive().len(), 1);
        assert_eq!(other.ring().last_heard(), None);
    }
    for node in [&a, &b] {
        assert_eq!(node.ring().members().len(), 2);
        node.waits_for(&["a", "b"]);
    }
}

/// A label separates clusters that know each other's addresses, also without a key.
#[test]
fn clusters_without_a_key_are_kept_apart_by_their_labels() {
    let open = |id, label| {
        let mut plan = generator(id);
        plan.keys.clear();
        plan.label = label;
        plan
    };
    let a = open("a", "here").start_active();
    let b = open("b", "here").joining(&[&a]).start_active();
    let c = open("c", "there").joining(&[&a, &b]).start_active();
    a.waits_for(&["a", "b"]);
    a.rejected("other_cluster", 3);
    c.waits_for(&["c"]);
    assert_eq!(a.ring().members().len(), 2);
}

#[test]
fn node_that_uses_plain_chitchat_never_becomes_a_member() {
    let a = generator("a").start_active();
    let (tap, rogue) = tap();
    drop(tap);
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new("rogue", 1, rogue),
        cluster_id: "here".to_owned(),
        gossip_interval: Duration::from_millis(50),
        listen_addr: rogue,
        seed_nodes: vec![a.address().to_string()],
        failure_detector_config: chitchat::FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_secs(60),
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    let keys = [
        ("1.grpc", "127.0.0.1:1"),
        ("1.protocols", "1-3"),
        ("1.state", "active"),
        ("1.role", "generator"),
    ];
    let keys = keys.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let runtime = new_runtime();
    let spawned = runtime.block_on(spawn_chitchat(config, keys.to_vec(), &UdpTransport));
    let _rogue = spawned.unwrap();
    // The socket filter passes one in 16.
    a.rejected("unknown_format", 1);
    assert_eq!(a.ring().members().len(), 1);
}

#[test]
fn key_is_changed_without_downtime() {
    let (old, new) = ([1; 32], [2; 32]);
    let ids = ["a", "b", "c"];
    let plan = |id, incarnation, keys: &[[u8; 32]]| {
        let mut plan = generator(id);
        plan.incarnation = incarnation;
        plan.keys = keys.to_vec();
        plan
    };
    let a = plan("a", 1, &[old]).start_active();
    let [b, c] = ["b", "c"].map(|id| plan(id, 1, &[old]).joining(&[&a]).start_active());
    let mut nodes = [a, b, c];
    // Before, the only node that `b` and `c` know of must not go.
    for node in &nodes {
        node.waits_for(&ids);
    }
    let steps: [&[[u8; 32]]; 3] = [&[old, new], &[new, old], &[new]];
    for (incarnation, keys) in (2..).zip(steps) {
        for (place, id) in ids.into_iter().enumerate() {
            let other = &nodes[(place + 1) % 3];
            let next = plan(id, incarnation, keys).joining(&[other]).start();
            std::mem::replace(&mut nodes[place], next).leave();
            nodes[place].ring().set_state(MemberState::Active);
            for node in &nodes {
                node.waits_for(&ids);
            }
        }
    }
    let lives = nodes[0].ring().members();
    assert!(lives.iter().all(|status| status.member.incarnation == 4));
}

#[test]
fn recorded_datagram_is_accepted_once() {
    let b = generator("b").start_active();
    let (tap, datagram) = recorded(&generator("a"));
    for _ in 0..2 {
        tap.send_to(&datagram, b.address()).unwrap();
    }
    b.rejected("replayed", 1);
    b.waits_for_metric(
        "spanmill_ring_gossip_datagrams_total{direction=\"received\"}",
        1,
    );
    assert_eq!(b.alive().len(), 1, "one datagram does not make a member");
}

#[test]
fn damaged_and_random_datagrams_change_nothing() {
    let a = generator("a").start_active();
    let b = generator("b").joining(&[&a]).start_active();
    a.waits_for(&["a", "b"]);
    let mut open = generator("c");
    open.keys.clear();
    let c = open.start_active();
    for (node, plan) in [(&a, generator("x")), (&c, open)] {
        let (tap, datagram) = recorded(&plan);
        let mut random = rand::rng();
        for round in 0..10_000_usize {
            let mut bytes = datagram.clone();
            match round % 3 {
                0 => bytes[round % datagram.len()] ^= 1 << (round % 8),
                1 => bytes.truncate(round % datagram.len()),
                _ => random.fill_bytes(&mut bytes),
            }
            tap.send_to(&bytes, node.address()).unwrap();
            if round % 50 == 0 {
                // The buffer of the socket holds a few hundred.
                step();
            }
        }
        node.rejected("forged", 100);
        // One in 16 of thousands: the socket filter drops the others.
        node.rejected("unknown_format", 100);
        let read = node.metric(&of_reason("unknown_format"));
        assert!(!cfg!(target_os = "linux") || read < 1_000, "{read}");
    }
    for node in [&a, &b] {
        node.waits_for(&["a", "b"]);
    }
    c.waits_for(&["c"]);
    assert_eq!((a.ring().members().len(), c.ring().members().len()), (2, 1));
}
