use placement::{MemberState, Role};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(2);

fn incarnation(node: &str, incarnation: u64, port: u16) -> IncarnationId {
    IncarnationId {
        node: node.into(),
        incarnation,
        gossip_address: ([127, 0, 0, 1], port).into(),
    }
}

fn advertised(id: &IncarnationId) -> (IncarnationId, AdvertisedState) {
    let member = Member {
        id: id.node.clone(),
        incarnation: id.incarnation,
        role: Role::Generator,
        state: MemberState::Active,
        zone: "".into(),
        address: ([127, 0, 0, 1], 9095).into(),
        token_seed: 1,
        tokens: 512,
        version: "".into(),
        is_alive: false,
    };
    let state = AdvertisedState {
        member,
        load: 0.0,
        cluster_seed: "seed".to_owned(),
        protocols: Some(ProtocolVersions::OURS),
        cluster_id: None,
        settings_digest: None,
        change_notice: "".into(),
        announcement: "".into(),
        report: "".into(),
        has_left: false,
        is_removed: false,
    };
    (id.clone(), state)
}

/// Nodes after 3 s of gossip. The heartbeats of those in `dead` never increased.
struct Cluster {
    nodes: Vec<(IncarnationId, AdvertisedState)>,
    detector: FailureDetector,
    now: Instant,
    own: IncarnationId,
}

impl Cluster {
    fn new(own: &IncarnationId, alive: &[&IncarnationId], dead: &[&IncarnationId]) -> Self {
        let (mut detector, mut now) = (FailureDetector::new(TIMEOUT), Instant::now());
        for round in 0..30 {
            now += Duration::from_millis(100);
            let alive = alive.iter().map(|id| ((*id).clone(), round));
            detector.update(alive.chain(dead.iter().map(|id| ((*id).clone(), 9))), now);
        }
        let all = [own].into_iter().chain(alive.iter().chain(dead).copied());
        Self {
            nodes: all.map(advertised).collect(),
            detector,
            now,
            own: own.clone(),
        }
    }

    fn take(&self, forgotten: &[(&str, u64)]) -> Membership {
        let forgotten = forgotten.iter().map(|(id, to)| ((*id).to_owned(), *to));
        Membership::determine(
            self.nodes.clone(),
            &self.own,
            &self.detector,
            &forgotten.collect(),
            self.now,
        )
    }

    /// Id, incarnation, and whether it is alive.
    fn members(&self, forgotten: &[(&str, u64)]) -> Vec<(String, u64, bool)> {
        let members = self.take(forgotten).members.into_iter();
        members
            .map(|status| status.member)
            .map(|member| (member.id.to_string(), member.incarnation, member.is_alive))
            .collect()
    }
}

fn row(id: &str, incarnation: u64, is_alive: bool) -> (String, u64, bool) {
    (id.to_owned(), incarnation, is_alive)
}

#[test]
fn restart_at_the_same_address_counts_at_once() {
    let (own, before, after) = (
        incarnation("a", 1, 1),
        incarnation("b", 1, 2),
        incarnation("b", 2, 2),
    );
    let cluster = Cluster::new(&own, &[&before, &after], &[]);
    let want = [row("a", 1, true), row("b", 2, true)];
    assert_eq!(cluster.members(&[]), want);
    assert_eq!(cluster.take(&[]).duplicate, None);
}

#[test]
fn restart_at_another_address_counts_once_the_earlier_incarnation_is_dead() {
    let (own, before, after) = (
        incarnation("a", 1, 1),
        incarnation("b", 1, 2),
        incarnation("b", 2, 3),
    );
    let both = Cluster::new(&own, &[&before, &after], &[]);
    assert_eq!(both.members(&[]), [row("a", 1, true), row("b", 1, true)]);
    let one = Cluster::new(&own, &[&after], &[&before]);
    assert_eq!(one.members(&[]), [row("a", 1, true), row("b", 2, true)]);
    let none = Cluster::new(&own, &[], &[&before, &after]);
    assert_eq!(none.members(&[]), [row("a", 1, true), row("b", 2, false)]);
}

#[test]
fn another_node_with_the_same_id_is_found_and_the_later_one_is_inactive() {
    let (early, late) = (incarnation("a", 1, 1), incarnation("a", 2, 2));
    let of = |own, other: &IncarnationId| Cluster::new(own, &[other], &[]).take(&[]).duplicate;
    let duplicate = |gossip_address, is_earlier| Duplicate {
        gossip_address,
        is_earlier,
    };
    let want = duplicate(late.gossip_address, false);
    assert_eq!(of(&early, &late), Some(want));
    let want = duplicate(early.gossip_address, true);
    assert_eq!(of(&late, &early), Some(want));
    let dead = Cluster::new(&late, &[], &[&early]);
    assert_eq!(
        dead.take(&[]).duplicate,
        None,
        "its own earlier incarnation"
    );
}

#[test]
fn node_that_has_left_does_not_count() {
    let (own, gone) = (incarnation("a", 1, 1), incarnation("b", 1, 2));
    let mut cluster = Cluster::new(&own, &[&gone], &[]);
    cluster.nodes[1].1.has_left = true;
    assert_eq!(cluster.members(&[]), [row("a", 1, true)]);
}

#[test]
fn generator_that_has_left_is_listed_as_stopped_until_it_returns() {
    let own = incarnation("a", 1, 1);
    let (earlier, later) = (incarnation("b", 1, 2), incarnation("b", 2, 3));
    for (others, want) in [(&[&earlier][..], 1), (&[&earlier, &later], 0)] {
        let mut cluster = Cluster::new(&own, others, &[]);
        cluster.nodes[1].1.has_left = true;
        assert_eq!(cluster.take(&[]).stopped.len(), want);
    }
}

#[test]
fn stopped_generator_can_be_forgotten_but_not_for_a_later_stop() {
    let (own, stopped) = (incarnation("a", 1, 1), incarnation("b", 2, 2));
    let mut cluster = Cluster::new(&own, &[&stopped], &[]);
    cluster.nodes[1].1.has_left = true;
    assert_eq!(cluster.take(&[("b", 2)]).stopped.len(), 0);
    assert_eq!(cluster.take(&[("b", 1)]).stopped.len(), 1);
}

#[test]
fn removal_does_not_hide_the_stop_of_a_later_generator_with_that_id() {
    let own = incarnation("a", 1, 1);
    let (removed, later) = (incarnation("b", 1, 3), incarnation("b", 2, 2));
    let mut cluster = Cluster::new(&own, &[&removed, &later], &[]);
    cluster.nodes[1].1.is_removed = true;
    cluster.nodes[1].1.has_left = true;
    cluster.nodes[2].1.has_left = true;
    assert!(!cluster.take(&[]).stopped[0].is_removed);
}

#[test]
fn dead_nodes_are_forgotten_on_request_and_living_ones_are_not() {
    let (own, dead, alive) = (
        incarnation("a", 1, 1),
        incarnation("b", 5, 2),
        incarnation("c", 5, 3),
    );
    let cluster = Cluster::new(&own, &[&alive], &[&dead]);
    let (a, c) = (row("a", 1, true), row("c", 5, true));
    let all = [a.clone(), row("b", 5, false), c.clone()];
    assert_eq!(cluster.members(&[("b", 4), ("c", 9)]), all);
    assert_eq!(cluster.members(&[("b", 5), ("c", 9)]), [a, c]);
}

#[test]
fn member_with_another_cluster_seed_is_known() {
    let (own, other) = (incarnation("a", 1, 1), incarnation("b", 1, 2));
    let mut cluster = Cluster::new(&own, &[&other], &[]);
    cluster.nodes[1].1.cluster_seed = "other".to_owned();
    let membership = cluster.take(&[]);
    let seeds: Vec<_> = membership
        .members
        .iter()
        .map(|status| (status.is_self, status.has_our_cluster_seed))
        .collect();
    assert_eq!(seeds, [(true, true), (false, false)]);
}
