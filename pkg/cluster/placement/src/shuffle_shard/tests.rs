use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::member::Member;
use crate::node_report::{Assignment, Assignments, HomeChoice};
use crate::test_members::{generator, generators, id, in_three_zones, tokens};
use crate::tokens::TOKENS;

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("tenant-{number}")).unwrap()
}

fn shard(members: &[Member], number: usize, size: usize) -> Shard {
    let placement = Arc::new(Placement::new(members.to_vec()));
    Shard::new(placement, &tenant(number), size)
}

fn ids(shard: &Shard) -> BTreeSet<String> {
    let ids = shard
        .members()
        .map(|index| id(&shard.placement, Some(index)));
    ids.map(|id| id.unwrap().to_owned()).collect()
}

fn owner(shard: &Shard, token: Token) -> Option<&str> {
    id(shard.placement(), shard.owner(token))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// forall clusters and sizes: who joins takes a place and at most one other loses it;
    /// no token moves between two that stay. Read backwards, so it is when one leaves.
    #[test]
    fn who_comes_or_goes_changes_one_place(
        members in generators(2..=16), size in 1_usize..8, number in 0_usize..99,
        joiner in any::<prop::sample::Index>()
    ) {
        let joiner = joiner.get(&members).id.clone();
        let after = shard(&members, number, size);
        let mut members = members;
        members.retain(|member| member.id != joiner);
        let before = shard(&members, number, size);

        let (was, is) = (ids(&before), ids(&after));
        let came: Vec<&String> = is.difference(&was).collect();
        let went: Vec<&String> = was.difference(&is).collect();
        prop_assert!(came.is_empty() || came == [&*joiner]);
        prop_assert!(went.len() <= came.len());
        prop_assert_eq!(went.is_empty(), came.is_empty() || was.len() < size);
        for token in tokens() {
            let (was, is) = (owner(&before, token), owner(&after, token));
            prop_assert!(
                was == is
                    || is == Some(&*joiner)
                    || went.iter().any(|went| was == Some(went.as_str()))
            );
        }
    }

    /// forall clusters: the home is the same as without zones, also while a generator joins.
    /// The copy goes to the best generator of another zone.
    #[test]
    fn zones_decide_the_copy_but_not_the_home(
        mut members in generators(2..=12), number in 0_usize..999, joined in prop_oneof![Just(TOKENS), 1..TOKENS]
    ) {
        members[0].tokens = joined;
        let shard = shard(&members, number, 2);
        for member in &mut members {
            member.zone = "".into();
        }
        let plain = Placement::new(members);
        let (want, got) = (Shard::new(Arc::new(plain), &tenant(number), 1).homes(), shard.homes());
        prop_assert_eq!(got[0], want[0]);
        prop_assert!(shard.members().any(|it| it == got[0]));
        let zone = |index| &shard.placement.member(index).unwrap().zone;
        let copy = want.iter().find(|it| zone(**it) != zone(want[0]));
        prop_assert!(joined < TOKENS || got[1] == *copy.unwrap_or(&want[1]));
    }

    /// forall clusters and sizes: as many as asked for, zones equally as far as they can.
    #[test]
    fn zones_have_equally_many_as_far_as_they_can(
        members in generators(1..=20), size in 1_usize..24, number in 0_usize..99
    ) {
        let of_zone = |members: &mut dyn Iterator<Item = &Member>| {
            let mut zones = BTreeMap::new();
            for member in members {
                *zones.entry(member.zone.clone()).or_insert(0_usize) += 1;
            }
            zones
        };
        let shard = shard(&members, number, size);
        let chosen = shard.members().filter_map(|index| shard.placement().member(index));
        let chosen = of_zone(&mut chosen.collect::<Vec<_>>().into_iter());
        prop_assert_eq!(chosen.values().sum::<usize>(), size.min(members.len()));
        let most = chosen.values().copied().max().unwrap();
        for (zone, has) in of_zone(&mut members.iter()) {
            let gives = chosen.get(&zone).copied().unwrap_or_default();
            prop_assert!(gives == has || gives + 1 >= most, "{zone}: {gives} of {has}");
        }
    }

    /// forall clusters: without some is the part once all know that they are dead.
    #[test]
    fn part_without_some_is_the_part_to_come(
        members in generators(1..=9), size in 0_usize..5, number in 0_usize..99,
        gone in prop::collection::vec(0_u16..9, 0..9)
    ) {
        let before = shard(&members, number, size);
        let gone: Vec<MemberIndex> = gone.into_iter().map(MemberIndex).collect();
        let mut left = before.placement().members().to_vec();
        for index in &gone {
            if let Some(member) = left.get_mut(usize::from(index.0)) {
                member.is_alive = false;
            }
        }
        let after = shard(&left, number, size);
        let without = before.without(&gone);
        for token in tokens() {
            prop_assert_eq!(owner(&without, token), owner(&after, token));
        }
        let next = before.next_owner(Token(7), &gone);
        prop_assert_eq!(id(before.placement(), next), owner(&after, Token(7)));
    }
}

fn homes(shard: &Shard) -> Vec<&str> {
    let homes = shard.homes().into_iter();
    homes
        .filter_map(|index| id(shard.placement(), Some(index)))
        .collect()
}

fn with_settings(placement: &Placement, size: Option<u64>, home: &str) -> Shard {
    Shard::of(
        Arc::new(placement.clone()),
        &tenant(1),
        ShardSettings { size, home },
    )
}

#[test]
fn tenant_without_settings_sends_everything_to_its_home() {
    let shard = with_settings(&Placement::new(in_three_zones(0..9)), None, "");
    assert_eq!(shard.only_member(), shard.homes().first().copied());
    assert!(tokens().all(|token| shard.owner(token) == shard.only_member()));
    let zone = |place: usize| &shard.placement.member(shard.homes()[place]).unwrap().zone;
    assert_ne!(zone(0), zone(1));
}

#[test]
fn settings_take_precedence_over_the_assignment() {
    let assignment = Assignment {
        takes_any_span: false,
        size: 3,
        home: Some(HomeChoice {
            generator: "generator-4".to_owned(),
            chosen_ms: 1,
        }),
    };
    let assignments = Assignments::from([(tenant(1).to_string(), assignment)]);
    let placement = Placement::new(in_three_zones(0..9)).with_assignments(assignments);
    let by_rank = shard(&in_three_zones(0..9), 1, 1);
    for (size, home, want) in [
        (None, "", (3, "generator-4")),
        (Some(0), "", (9, "generator-4")),
        (Some(1), "generator-7", (1, "generator-7")),
        (None, "gone", (3, homes(&by_rank)[0])),
    ] {
        let shard = with_settings(&placement, size, home);
        assert_eq!((shard.members().count(), homes(&shard)[0]), want);
        assert!(ids(&shard).contains(want.1));
    }
}

#[test]
fn joiner_gets_whole_tenants_in_proportion_to_its_tokens() {
    let tenants_at = |tokens| -> BTreeSet<usize> {
        let mut members: Vec<Member> = (0..4).map(generator).collect();
        members[3].tokens = tokens;
        let placement = Arc::new(Placement::new(members));
        let only = |number| Shard::new(placement.clone(), &tenant(number), 1).only_member();
        (0..1_600)
            .filter(|number| only(*number).unwrap() == MemberIndex(3))
            .collect()
    };
    let (quarter, all) = (tenants_at(TOKENS / 4), tenants_at(TOKENS));
    assert!(quarter.is_subset(&all));
    assert!((70..130).contains(&quarter.len()), "{}", quarter.len());
    assert!((340..460).contains(&all.len()), "{}", all.len());
}

#[test]
fn size_of_zero_or_of_the_ring_is_the_ring() {
    let members = in_three_zones(0..7);
    for size in [0, 7, 8, usize::MAX] {
        let shard = shard(&members, 1, size);
        assert_eq!(shard.chosen, Chosen::All, "{size}");
        for token in tokens() {
            assert_eq!(shard.owner(token), shard.placement().owner(token));
        }
    }
}

#[test]
fn tokens_are_owned_within_the_part() {
    let shard = shard(&in_three_zones(0..9), 1, 3);
    let chosen: Vec<MemberIndex> = shard.members().collect();
    assert_eq!(chosen.len(), 3);
    let owners: BTreeSet<_> = tokens().map(|token| shard.owner(token).unwrap()).collect();
    assert_eq!(owners, chosen.iter().copied().collect());

    // Three other members replace the three. Without any member there is no owner.
    let next: Vec<MemberIndex> = shard.without(&chosen).members().collect();
    assert_eq!(next.len(), 3);
    assert!(next.iter().all(|index| !chosen.contains(index)));
    let all: Vec<MemberIndex> = (0..9).map(MemberIndex).collect();
    assert_eq!(shard.next_owner(Token(7), &all), None);
    assert_eq!(
        shard.without(&all[..5]).without(&all[5..]).owner(Token(7)),
        None
    );
}

/// Generators that are already there lose tokens to the joiner alone; when it has all of
/// its tokens, one of them loses its place.
#[test]
fn joiner_is_there_besides_the_others_until_it_has_all_its_tokens() {
    let mut displaced = 0;
    for number in 0..20 {
        let before = shard(&in_three_zones(0..9), number, 3);
        let mut last = before.clone();
        for tokens_now in [0, 1, 128, TOKENS - 1] {
            let mut members = in_three_zones(0..10);
            members[9].tokens = tokens_now;
            let now = shard(&members, number, 3);
            for token in tokens() {
                let (was, is) = (owner(&last, token), owner(&now, token));
                assert!(was == is || is == Some("generator-9"));
            }
            assert!(ids(&now).is_superset(&ids(&before)));
            last = now;
        }
        let full = ids(&shard(&in_three_zones(0..10), number, 3));
        assert_eq!(full.len(), 3);
        displaced += usize::from(full.contains("generator-9"));
    }
    // It is the first of the four of its zone for about one tenant in four.
    assert_eq!(displaced, 4);
}

#[test]
fn generators_without_tokens_yet_are_not_chosen() {
    let mut members = in_three_zones(0..3);
    for member in &mut members[..2] {
        member.tokens = 0;
    }
    for number in 0..20 {
        assert_eq!(
            owner(&shard(&members, number, 1), Token(7)),
            Some("generator-2")
        );
    }
}

/// Nodes of every version choose so.
#[test]
fn choice_never_changes() {
    let placement = Arc::new(Placement::new(in_three_zones(0..64)));
    let chosen = [1, 2].map(|number| {
        let shard = Shard::new(placement.clone(), &tenant(number), 4);
        shard.members().map(|index| index.0).collect::<Vec<u16>>()
    });
    assert_eq!(chosen, [[14, 58, 22, 39], [4, 44, 61, 22]]);
}

#[test]
fn only_generator_of_a_zone_has_no_more_homes_than_others() {
    let members = [in_three_zones(0..5), in_three_zones(5..7)].concat();
    let placement = Arc::new(Placement::new(members));
    let mut homes = [0; 7];
    for number in 0..600 {
        let tenant = TenantId::parse(&format!("tenant-{number:05}")).unwrap();
        homes[usize::from(Shard::new(placement.clone(), &tenant, 1).homes()[0].0)] += 1;
    }
    // The average is 86.
    assert_eq!(homes.into_iter().max(), Some(98));
}

#[test]
fn tenants_are_spread_over_all_generators() {
    let members: Vec<Member> = (0..12).map(generator).collect();
    let placement = Arc::new(Placement::new(members));
    let mut tenants = vec![0; 12];
    for number in 0..4_000 {
        for index in Shard::new(placement.clone(), &tenant(number), 3).members() {
            tenants[usize::from(index.0)] += 1;
        }
    }
    for tenants in tenants {
        assert!((900..1_100).contains(&tenants), "{tenants}");
    }
}
