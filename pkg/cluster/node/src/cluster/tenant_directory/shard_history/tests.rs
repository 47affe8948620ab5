//! Compares the nodes that a query asks with a list of who has acknowledged which spans, under late gossip.

use placement::tokens::TOKENS;
use placement::{HomeChoice, MemberState, NodeReport, Role, TenantReport};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::announcement::Announcement;
use super::*;

const ROUND: Duration = Duration::from_millis(200);
const SPREAD_ROUNDS: usize = 5;
const DEAD_AFTER_ROUNDS: u32 = 8;
const GENERATORS: usize = 6;
/// The generator that announces nothing.
const EARLIER_VERSION: usize = 0;
const SETTINGS: ShardSettings<'static> = ShardSettings {
    size: None,
    home: "",
};

/// The first push of a tenant.
struct Push {
    tenant: TenantId,
    generator: usize,
    acknowledged_at: Instant,
    /// The round in which the querier gets the announcement, if the generator still runs.
    announced_in: usize,
}

fn generator(number: usize) -> MemberStatus {
    let address = ([127, 0, 0, 1], 9095).into();
    MemberStatus {
        member: Member {
            id: format!("g{number}").into(),
            incarnation: 1,
            role: Role::Generator,
            state: MemberState::Active,
            zone: "".into(),
            address,
            token_seed: number as u64,
            tokens: TOKENS,
            version: "1.0.0".into(),
            is_alive: true,
        },
        gossip_address: address,
        heartbeat_age: Duration::ZERO,
        load: 0.0,
        has_our_cluster_seed: true,
        protocols: None,
        cluster_id: None,
        settings_digest: None,
        change_notice: "".into(),
        announcement: if number == EARLIER_VERSION { "" } else { ",," }.into(),
        report: "".into(),
        is_self: false,
    }
}

fn list(members: &[MemberStatus]) -> Vec<Member> {
    members.iter().map(|status| status.member.clone()).collect()
}

fn history() -> ShardHistory {
    ShardHistory::new(ROUND * SPREAD_ROUNDS as u32)
}

/// Runs 50 rounds with pushes and faults, and 40 without.
fn simulate(seed: u64) {
    let (mut random, mut now) = (StdRng::seed_from_u64(seed), Instant::now());
    let mut members: Vec<_> = (0..GENERATORS).map(generator).collect();
    let mut heard = members.clone();
    let mut placement = Arc::new(Placement::new(list(&members)));
    // The history of each node, and the round that it knows. The last node is the querier.
    let mut nodes = vec![(history(), 0); GENERATORS + 1];
    let (mut rounds, mut pushes) = (Vec::new(), Vec::<Push>::new());
    let mut is_frozen = [false; GENERATORS];
    for round in 0..90 {
        now += ROUND;
        let is_busy = (SPREAD_ROUNDS..50).contains(&round);
        let chosen = random.random_range(0..GENERATORS);
        match random.random_range(0..20) {
            _ if !is_busy || is_frozen[chosen] => {}
            0 => {
                is_frozen[chosen] = true;
                pushes.retain(|push| push.generator != chosen || push.acknowledged_at < now);
            }
            1..4 => members[chosen].member.state = MemberState::ReadOnly,
            4..10 => members[chosen].member.state = MemberState::Active,
            _ => {}
        }
        for (status, is_frozen) in members.iter_mut().zip(is_frozen) {
            status.heartbeat_age += ROUND * u32::from(is_frozen);
            status.member.is_alive = status.heartbeat_age <= ROUND * DEAD_AFTER_ROUNDS;
        }
        if placement.members() != list(&members) {
            placement = Arc::new(placement.with(list(&members)));
        }
        rounds.push((Arc::clone(&placement), members.clone()));
        for (history, known) in &mut nodes {
            let delay = random.random_range(0..3 * SPREAD_ROUNDS).min(SPREAD_ROUNDS);
            let next = round.saturating_sub(delay).max(*known);
            for (placement, members) in &rounds[*known..=next] {
                history.observe(placement, members, now);
            }
            *known = next;
        }

        let tenant = TenantId::parse(&format!("tenant-{seed}-{round}")).unwrap();
        // Any generator can get spans, as when a distributor cannot reach the owner.
        let owner = Shard::of(Arc::clone(&placement), &tenant, SETTINGS).only_member();
        let generator = owner
            .filter(|_| random.random_bool(0.7))
            .map_or(chosen, |it| it.0.into());
        if is_busy && !is_frozen[generator] {
            let id = &members[generator].member.id;
            pushes.push(Push {
                acknowledged_at: nodes[generator].0.asked_from(id, &tenant, SETTINGS, now),
                announced_in: round + random.random_range(1..=SPREAD_ROUNDS),
                tenant,
                generator,
            });
        }

        let (querier, known) = &nodes[GENERATORS];
        for (number, status) in heard.iter_mut().enumerate() {
            status.member = rounds[*known].1[number].member.clone();
            status.heartbeat_age = rounds[*known].1[number].heartbeat_age;
            if number != EARLIER_VERSION && !is_frozen[number] {
                let arrived = pushes
                    .iter()
                    .filter(|it| it.generator == number && it.announced_in <= round);
                let tenants: Vec<_> = arrived.map(|push| &push.tenant).collect();
                let mut announcement = Announcement::default();
                announcement.set(DataKind::Spans, tenants.into_iter());
                status.announcement = announcement.encode(false);
            }
        }
        let is_due = |push: &&Push| round <= push.announced_in || round % 10 == 9;
        for push in pushes
            .iter()
            .filter(|push| push.acknowledged_at <= now)
            .filter(is_due)
        {
            let asked = querier.holders(&heard, &push.tenant, SETTINGS, DataKind::Spans, now);
            for (number, status) in members.iter().enumerate() {
                let (id, tenant) = (&status.member.id, &push.tenant);
                if [push.generator, EARLIER_VERSION].contains(&number) {
                    assert!(asked.contains(id), "round {round}: {tenant} misses {id}");
                } else if round == 89 && asked.contains(id) {
                    // Without data, only an owner is asked: the present one, or one shortly before it froze.
                    let silent_rounds = status.heartbeat_age.div_duration_f64(ROUND) as usize;
                    let last = &rounds[round.saturating_sub(silent_rounds + 5 * SPREAD_ROUNDS)..];
                    let was_owner = last
                        .iter()
                        .any(|(placement, _)| shard_ids(placement, tenant, SETTINGS).contains(id));
                    assert!(was_owner, "{tenant} depends on {id}");
                }
            }
        }
    }
}

#[test]
fn forall_delays_of_gossip_queries_ask_the_generators_with_acknowledged_spans_and_only_owners_besides()
 {
    (0..40).for_each(simulate);
}

#[test]
fn generator_that_died_before_the_start_is_asked_about_the_tenants_that_it_would_own() {
    let mut members = [generator(1), generator(2)];
    members[1].member.is_alive = false;
    let placement = Arc::new(Placement::new(list(&members)));
    let (mut history, now, tenant) = (history(), Instant::now(), TenantId::parse("acme").unwrap());
    for (home, is_asked) in [("g1", false), ("g2", true)] {
        history.observe(&placement, &members, now);
        let asked = history.holders(
            &members,
            &tenant,
            ShardSettings { size: None, home },
            DataKind::Spans,
            now,
        );
        assert_eq!(asked.contains("g2"), is_asked, "{home}");
    }
}

#[test]
fn both_homes_are_asked_for_a_while_after_the_balancer_has_moved_a_tenant() {
    let members = [generator(1), generator(2), generator(3)];
    let with_home = |home: &str| {
        let report = NodeReport {
            tenants: vec![TenantReport {
                id: "acme".to_owned(),
                home: Some(HomeChoice {
                    chosen_ms: 1,
                    generator: home.to_owned(),
                }),
                ..TenantReport::default()
            }],
            ..NodeReport::default()
        };
        let assignments = NodeReport::assignments([&report]);
        Arc::new(Placement::new(list(&members)).with_assignments(assignments))
    };
    let (mut history, start, tenant) =
        (history(), Instant::now(), TenantId::parse("acme").unwrap());
    for (seconds, home, want, waits) in [
        (0, "g1", "g1", false),
        (9, "g2", "g1 g2", true),
        (13, "g2", "g2", false),
    ] {
        let now = start + Duration::from_secs(seconds);
        history.observe(&with_home(home), &members, now);
        let asked = history.holders(&members, &tenant, SETTINGS, DataKind::Spans, now);
        let want: HashSet<Arc<str>> = want.split(' ').map(Arc::from).collect();
        assert_eq!(asked, want, "{seconds}");
        let asked_from = history.asked_from(home, &tenant, SETTINGS, now);
        assert_eq!(asked_from > now, waits, "{seconds}");
    }
}
