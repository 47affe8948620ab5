//! Model checking of promises 1 to 3 in docs/internals/home-protocol.md, on the real state machine of a tenant.
//!
//! A scenario has a first state and a few events. The search tries every order of these events, of all messages,
//! and of the moments at which generators learn of restarts and rosters. docs/internals/simulation.md has the bounds.
#![cfg(test)]

mod cluster;
mod host;
mod inviter;
mod node;
mod search;
mod steps;
mod voter_sets;

use self::cluster::Action::{
    self, Believe, Collect, Crash, Drain, DrainWithCut, Kill, Learn, NewEpoch, Push, Restart, Tick,
};
use self::cluster::{Cluster, Violation};
use self::node::Opinion;
use self::search::Event::{self, FailedCall, OneOf};
use self::search::Scenario;
use self::steps::Steps;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const ALL_VOTE: u8 = 0b111;
/// A time in seconds after which a poll no longer waits for any generator.
const LONG: u16 = 30;

/// A fault that is planted in the messages, the views or the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Bug {
    NoMarkInPromise,
    CrashKeepsMemory,
    OldTermAccepted,
    NoSeal,
    OwnClockOnly,
    HorizonWithoutLead,
    ReplacedHomeDiscards,
    TimeoutMeansUnsent,
    VotesNotSaved,
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

fn once(action: Action) -> Event {
    OneOf(vec![action])
}

fn anywhere(action: impl Fn(usize) -> Action) -> Event {
    OneOf([A, B, C].map(action).into())
}

fn any_tick(seconds: u16) -> Event {
    anywhere(|node| Tick(node, seconds))
}

fn any_epoch(voters: u8) -> Event {
    anywhere(|without| NewEpoch { without, voters })
}

/// Any generator gets any order, and reaches any of the others.
fn any_view() -> Event {
    let mut actions = Vec::new();
    for node in [A, B, C] {
        for unreached in (0..8).filter(|bits| bits >> node & 1 == 0) {
            let orders = [
                [0, 1, 2],
                [0, 2, 1],
                [1, 0, 2],
                [1, 2, 0],
                [2, 0, 1],
                [2, 1, 0],
            ];
            actions.extend(orders.map(|order| Believe(node, Opinion { unreached, order })));
        }
    }
    OneOf(actions)
}

fn misses(node: usize, other: usize) -> Action {
    Believe(
        node,
        Opinion {
            unreached: 1 << other,
            ..Opinion::HEALTHY
        },
    )
}

fn isolated(node: usize) -> Action {
    Believe(
        node,
        Opinion {
            unreached: 0b111 ^ (1 << node),
            ..Opinion::HEALTHY
        },
    )
}

fn prefers(node: usize, order: [u8; 3]) -> Action {
    Believe(
        node,
        Opinion {
            unreached: 0,
            order,
        },
    )
}

/// Starts with A as the home. It has written one push and has another, and B has the copy.
fn running(name: &'static str, then: &[Action], events: &[Event]) -> Scenario {
    Scenario {
        name,
        start: [&[Push(A), Drain, Collect(A), Drain, Push(A)], then].concat(),
        events: events.into(),
        ..Scenario::default()
    }
}

fn continuing(scenario: Scenario) -> Scenario {
    Scenario {
        continues: true,
        ..scenario
    }
}

fn lossless(scenario: Scenario) -> Scenario {
    Scenario {
        loses_nothing: true,
        ..continuing(scenario)
    }
}

fn scenarios() -> Vec<Scenario> {
    let moved = |node| prefers(node, [2, 0, 1]);
    let epoch_without = |without| NewEpoch {
        without,
        voters: ALL_VOTE,
    };
    // C gets the next copy, and B keeps the previous one.
    let stale_copy = [misses(A, B), DrainWithCut(0b011), Collect(A), Drain];
    let only_c_votes = [
        NewEpoch {
            without: B,
            voters: 1 << C,
        },
        Learn(A),
        Learn(B),
        Learn(C),
        Drain,
        Tick(A, 1),
        Drain,
        Tick(A, 1),
        Drain,
    ];
    vec![
        Scenario {
            name: "two candidates",
            start: vec![misses(A, B), misses(B, A), Push(A), Push(B)],
            events: vec![anywhere(Collect), any_tick(1), FailedCall],
            continues: true,
            ..Scenario::default()
        },
        lossless(running(
            "planned move",
            &[moved(C), moved(B)],
            &[once(moved(A)), once(Collect(A)), anywhere(Push), FailedCall],
        )),
        lossless(running(
            "replaced home",
            &[misses(C, A)],
            &[
                once(misses(B, A)),
                once(Collect(A)),
                anywhere(Push),
                any_tick(1),
                FailedCall,
            ],
        )),
        lossless(running(
            "any views",
            &[],
            &[any_view(), any_view(), once(Collect(A))],
        )),
        lossless(running(
            "increments",
            &[Push(C)],
            &[
                FailedCall,
                FailedCall,
                once(Tick(C, 1)),
                once(Push(C)),
                anywhere(Restart),
            ],
        )),
        continuing(running(
            "one death",
            &[],
            &[anywhere(Kill), anywhere(Collect), anywhere(Push)],
        )),
        continuing(running(
            "one crash",
            &[],
            &[anywhere(Crash), any_epoch(ALL_VOTE), once(Collect(A))],
        )),
        continuing(running(
            "crash in a move",
            &[moved(C), moved(B), moved(A)],
            &[anywhere(Crash)],
        )),
        continuing(running(
            "slow copy",
            &[Crash(A), epoch_without(A), Learn(A), Learn(C)],
            &[once(Push(A)), once(Tick(A, 1)), once(Collect(A))],
        )),
        running(
            "stale copy",
            &stale_copy,
            &[
                once(Crash(A)),
                OneOf(vec![Crash(C), Restart(C)]),
                any_epoch(ALL_VOTE),
            ],
        ),
        running(
            "old epoch",
            &[misses(A, C), misses(C, A), Crash(B)],
            &[
                once(epoch_without(A)),
                once(misses(B, A)),
                once(Push(B)),
                once(Collect(B)),
                once(Collect(A)),
            ],
        ),
        running(
            "one voter is left",
            &[isolated(C), Push(C)],
            &[
                any_epoch(1 << C),
                once(Collect(A)),
                once(Collect(C)),
                any_tick(LONG),
            ],
        ),
        // A is the home and B has the copy, but only C votes.
        lossless(running(
            "home without a seat is replaced",
            &only_c_votes,
            &[
                once(misses(B, A)),
                once(misses(C, A)),
                once(Collect(A)),
                anywhere(Push),
                FailedCall,
            ],
        )),
        continuing(running(
            "home or holder without a seat dies",
            &only_c_votes,
            &[
                OneOf(vec![Kill(A), Kill(B)]),
                anywhere(Collect),
                anywhere(Push),
            ],
        )),
        Scenario {
            lasting_cut: 0b011,
            ..continuing(running(
                "lasting cut",
                &[],
                &[anywhere(Push), any_view(), once(Collect(A))],
            ))
        },
        Scenario {
            lasting_cut: 0b011,
            ..running(
                "lasting cut and crash",
                &[],
                &[
                    anywhere(Push),
                    OneOf(vec![Crash(A), Restart(A)]),
                    once(Collect(A)),
                ],
            )
        },
    ]
}

#[test]
fn the_rules_hold_in_all_states_of_each_scenario() {
    let depth = setting("SPANMILL_MODEL_DEPTH", 0);
    let mut violations = Vec::new();
    let chosen = std::env::var("SPANMILL_MODEL_SCENARIO").unwrap_or_default();
    for mut scenario in scenarios()
        .into_iter()
        .filter(|scenario| scenario.name.contains(&chosen))
    {
        let further = [anywhere(Collect), anywhere(Push), any_tick(1)];
        scenario
            .events
            .extend(further.into_iter().cycle().take(depth));
        let name = scenario.name;
        match scenario.check() {
            Ok(states) => println!("{name}: {states} states"),
            Err(found) => {
                println!("{name}: {:?}\n{}", found.violation, found.log);
                violations.push((name, found.violation));
            }
        }
    }
    assert_eq!(violations, []);
}

#[test]
fn the_rules_hold_on_random_paths_with_many_faults() {
    for seed in 0..setting("SPANMILL_MODEL_WALKS", 1000) {
        let counts = [
            (anywhere(Push), 6),
            (anywhere(Collect), 8),
            (any_tick(1), 14),
            (any_tick(LONG), 4),
            (any_view(), 12),
            (FailedCall, 6),
            (anywhere(Restart), 2),
            (anywhere(Crash), seed % 4),
            (any_epoch(ALL_VOTE), 4),
            (any_epoch(1 + (seed % 7) as u8), 1),
        ];
        let events = counts.map(|(event, count)| vec![event; count]).concat();
        let mut scenario = running("walk", &[], &events);
        scenario.lasting_cut = [0, 0, 0b011, 0b101, 0b110][seed % 5];
        if let Err(found) = scenario.walk(seed as u64) {
            panic!("seed {seed}: {:?}\n{}", found.violation, found.log);
        }
    }
}

#[test]
fn helpers_with_waiting_counts_do_not_outbid_a_slow_claim() {
    let steps = &mut Steps::default();
    let mut cluster = Cluster::new(steps, None);
    let crash = [
        isolated(C),
        Push(C),
        Tick(C, LONG),
        Crash(A),
        NewEpoch {
            without: A,
            voters: ALL_VOTE,
        },
        Learn(A),
        Learn(B),
        Learn(C),
        Push(A),
        Believe(C, Opinion::HEALTHY),
        Push(C),
    ];
    for action in running("slow claim", &crash, &[]).start {
        cluster.apply(steps, action);
    }
    (0..10).for_each(|_| cluster.run_with_slow_states(steps));
    assert_eq!(
        (cluster.missing(), cluster.has_reset, cluster.violation),
        (0, false, None)
    );
}

#[test]
fn planted_bugs_are_found() {
    use Violation::{CountedTwice, CounterFell, SilentLoss, TimestampsOverlap};
    for (bug, name, want) in [
        (Bug::NoMarkInPromise, "stale copy", CounterFell),
        (Bug::CrashKeepsMemory, "stale copy", TimestampsOverlap),
        (Bug::OldTermAccepted, "replaced home", TimestampsOverlap),
        (Bug::NoSeal, "one voter is left", TimestampsOverlap),
        (Bug::OwnClockOnly, "planned move", TimestampsOverlap),
        (Bug::HorizonWithoutLead, "old epoch", TimestampsOverlap),
        (Bug::ReplacedHomeDiscards, "replaced home", SilentLoss),
        (Bug::TimeoutMeansUnsent, "increments", CountedTwice),
        (Bug::VotesNotSaved, "increments", CountedTwice),
    ] {
        let scenario = scenarios()
            .into_iter()
            .find(|scenario| scenario.name == name);
        let found = Scenario {
            bug: Some(bug),
            ..scenario.unwrap()
        }
        .check();
        assert_eq!(found.map_err(|found| found.violation), Err(want), "{bug:?}");
    }
}
