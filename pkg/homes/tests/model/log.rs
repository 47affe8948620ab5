//! The scenarios of the log and of the switch, and single histories for the rules that only decide how long a tenant
//! waits.

use consensus::Operation;
use spanmill_homes::Kind;

use crate::cluster::Action::{
    self, Believe, Collect, Crash, Delete, Deliver, Drain, DrainWithCut, Expire, Kill, Learn,
    LoseLog, NewEpoch, Push, Restart, Set, Switch, Tick,
};
use crate::cluster::{Cluster, Violation};
use crate::host::Sample;
use crate::node::Condition::{Awaits, Backlog, KafkaRecords};
use crate::node::Opinion;
use crate::search::Event::{FailedCall, OneOf};
use crate::search::Scenario;
use crate::steps::{Body, Steps};
use crate::{
    A, B, Bug, C, LONG, any_tick, anywhere, check_all, continuing, isolated, lossless, misses,
    once, prefers, running, walk,
};

/// One history, in which A is the home at first, and B has the copy.
struct History {
    steps: Steps,
    cluster: Cluster,
}

impl History {
    fn new(is_on_log: bool) -> Self {
        let mut steps = Steps::default();
        let cluster = Cluster::new(&mut steps, None, is_on_log);
        let mut history = Self { steps, cluster };
        history.run(&[Push(A), Drain, Collect(A)]);
        history
    }

    /// Applies actions, and then delivers all messages. Returns the commands and copies among these.
    fn run(&mut self, actions: &[Action]) -> Vec<&'static str> {
        let (Self { steps, cluster }, mut names) = (self, Vec::new());
        actions.iter().for_each(|it| cluster.apply(steps, *it));
        while let Some(&id) = cluster.network.first() {
            match &steps.messages[id].body {
                Body::Request(request) if matches!(request.kind, Kind::Copy(_)) => {
                    names.push("copy")
                }
                Body::Proposal(_, proposal) => names.push(match proposal.commands[0].operation {
                    Some(Operation::Claim(_)) => "claim",
                    Some(Operation::Commit(_)) => "commit",
                    Some(Operation::Delete(_)) => "delete",
                    _ => "read",
                }),
                _ => {}
            }
            cluster.apply(steps, Deliver(id));
        }
        assert_eq!(cluster.violation, None);
        names
    }

    fn last_sample(&self) -> Sample {
        *self.steps.samples[self.cluster.samples].last().unwrap()
    }
}

fn on_log(mut scenario: Scenario) -> Scenario {
    scenario.start.retain(|it| !matches!(it, NewEpoch { .. }));
    scenario.is_on_log = true;
    scenario
}

fn scenarios() -> Vec<Scenario> {
    // These are about votes, or have too many states on the log. Smaller ones follow.
    let skipped = [
        "epoch",
        "voter",
        "seat",
        "slow copy",
        "replaced home",
        "increments",
    ];
    let mut shared = crate::scenarios();
    shared.retain(|scenario| !skipped.iter().any(|it| scenario.name.contains(it)));
    // C has the present copy, and B the one before.
    let stale_copy = [
        misses(A, B),
        DrainWithCut(0b011),
        Collect(A),
        DrainWithCut(0b011),
    ];
    let crashed = [Crash(C), Learn(A), Learn(B)];
    let own = [
        lossless(running(
            "replaced home",
            &[misses(C, A)],
            &[
                once(misses(B, A)),
                once(Collect(A)),
                once(Push(A)),
                FailedCall,
            ],
        )),
        lossless(running(
            "home that returns",
            &[misses(C, A), misses(B, A)],
            &[once(Collect(A)), any_tick(1)],
        )),
        lossless(running(
            "increments",
            &[Push(C)],
            &[FailedCall, once(Tick(C, 1)), anywhere(Restart)],
        )),
        continuing(running(
            "crash of most",
            &crashed,
            &[
                OneOf(vec![Crash(A), Crash(B)]),
                once(Collect(A)),
                once(Push(A)),
            ],
        )),
        running(
            "crash of all",
            &[&crashed[..], &[Collect(A)]].concat(),
            &[once(Crash(A)), once(Crash(B)), once(Push(A))],
        ),
        continuing(running(
            "late commits",
            &[Collect(A)],
            &[
                FailedCall,
                once(Tick(A, 1)),
                once(Collect(A)),
                once(Kill(A)),
            ],
        )),
        continuing(running(
            "unchanged tenant",
            &[Collect(A), Drain],
            &[once(Collect(A)), anywhere(Kill), FailedCall],
        )),
        running(
            "deletion",
            &stale_copy,
            &[anywhere(Delete), OneOf(vec![Crash(A), Push(A)]), FailedCall],
        ),
        running(
            "expiry",
            &[],
            &[once(Expire), once(Collect(A)), once(Restart(A)), FailedCall],
        ),
        running(
            "lost log",
            &[],
            &[once(LoseLog), once(Collect(A)), once(Tick(A, 1))],
        ),
        running(
            "lost log and home",
            &[Kill(A)],
            &[once(LoseLog), once(Push(B))],
        ),
    ];
    let switched = [Switch(C), Learn(A), Learn(B), Learn(C)];
    let replaced = [isolated(A), misses(C, A), misses(B, A), Push(B), Drain];
    let switch = [
        lossless(running(
            "switch",
            &[],
            &[anywhere(Switch), once(Collect(A)), any_tick(1), FailedCall],
        )),
        continuing(running(
            "crash in the switch",
            &[Collect(A)],
            &[
                once(Switch(C)),
                OneOf(vec![Kill(A), Crash(A), Restart(A), Kill(B)]),
            ],
        )),
        lossless(running(
            "move in the switch",
            &[C, B, A].map(|node| prefers(node, [1, 0, 2])),
            &[once(Switch(B))],
        )),
        running(
            "replaced before the switch",
            &[&replaced[..], &switched].concat(),
            &[
                once(Believe(A, Opinion::HEALTHY)),
                once(Kill(B)),
                once(Collect(A)),
            ],
        ),
        running(
            "end after the switch",
            &[&[misses(A, B)][..], &switched, &[DrainWithCut(0b011)]].concat(),
            &[
                OneOf(vec![Delete(A), Expire, LoseLog]),
                OneOf(vec![Crash(A), Push(A)]),
            ],
        ),
    ];
    shared
        .into_iter()
        .chain(own)
        .map(on_log)
        .chain(switch)
        .collect()
}

#[test]
fn the_rules_hold_in_all_states_of_each_scenario() {
    check_all(scenarios());
}

#[test]
fn the_rules_hold_on_random_paths_with_many_faults() {
    walk(|mut scenario, seed| {
        scenario.is_on_log = seed % 3 != 0;
        scenario.events.push(anywhere(Switch));
        let end = OneOf(vec![Delete(A), Delete(B), Expire, LoseLog]);
        scenario.events.extend(vec![end; seed / 3 % 3]);
        scenario
    });
}

#[test]
fn planted_bugs_are_found() {
    use Violation::{CounterFell, Revived, TimestampsOverlap};
    for (bug, name, want) in [
        (Bug::TimeoutConfirms, "unchanged tenant", TimestampsOverlap),
        (Bug::NoVersionInRecord, "stale copy", CounterFell),
        (Bug::NoTimeInRecord, "unchanged tenant", TimestampsOverlap),
        (Bug::NoFirstTerm, "deletion", Revived),
        (Bug::NoFirstTerm, "expiry", Revived),
        (
            Bug::HorizonWithoutLead,
            "lost log and home",
            TimestampsOverlap,
        ),
        (Bug::ImportNeverEnds, "end after the switch", Revived),
        (
            Bug::OldTermAccepted,
            "replaced before the switch",
            CounterFell,
        ),
    ] {
        let mut scenario = scenarios().into_iter().find(|it| it.name == name).unwrap();
        scenario.bug = Some(bug);
        assert_eq!(
            scenario.check().map_err(|found| found.violation),
            Err(want),
            "{bug:?}"
        );
    }
}

#[test]
fn failover_move_and_switch_take_two_commands() {
    for (is_on_log, actions) in [
        (true, &[Kill(A), Learn(C), Learn(B)][..]),
        (true, &[C, B, A].map(|node| prefers(node, [1, 0, 2]))),
        (false, &[Switch(C), Learn(C), Learn(B), Learn(A)]),
    ] {
        assert_eq!(
            History::new(is_on_log).run(actions),
            ["claim", "copy", "commit"],
            "{actions:?}"
        );
    }
}

#[test]
fn unchanged_tenant_commits_only_its_time_while_its_copy_is_safe() {
    let mut history = History::new(true);
    for (name, actions) in [
        ("new spans", &[Push(A), Collect(A)][..]),
        ("restarted holder", &[Restart(B), Learn(A)]),
        ("old copy", &[Tick(A, 300), Collect(A)]),
    ] {
        let before = history.last_sample();
        assert_eq!(history.run(&[Collect(A)]), ["commit"], "{name}");
        assert_eq!(history.last_sample().ms, before.ms + 1);
        assert_eq!(history.run(actions), ["copy", "commit"], "{name}");
    }
}

#[test]
fn candidate_waits_for_a_home_with_a_backlog() {
    let takeover = &["claim", "copy", "commit"][..];
    for (name, end, want) in [
        ("end of the reservation", &[Tick(B, 60)][..], takeover),
        (
            "forgotten home",
            &[Set(B, Awaits(false)), Tick(B, 0)],
            takeover,
        ),
        (
            "return to another generator",
            &[Believe(C, Opinion::HEALTHY), Tick(B, 60)],
            &[],
        ),
    ] {
        let mut history = History::new(true);
        // The copy is from before the backlog, so only the log knows of it.
        history.run(&[Set(A, Backlog(true)), Collect(A)]);
        assert_eq!(
            history.run(&[Set(B, Awaits(true)), misses(C, A), misses(B, A)]),
            ["claim"]
        );
        assert!(history.run(&[Tick(B, LONG)]).is_empty());
        assert_eq!(history.run(end), want, "{name}");
    }
}

#[test]
fn candidate_waits_for_an_absent_holder_before_it_starts_at_0() {
    for (end, has_reset) in [
        (Believe(A, Opinion::HEALTHY), false),
        (Set(A, Awaits(false)), true),
    ] {
        let mut history = History::new(true);
        let before = history.last_sample();
        history.run(&[
            Crash(A),
            Set(A, Awaits(true)),
            misses(A, B),
            Push(A),
            Drain,
            Tick(A, 2 * LONG),
        ]);
        assert_eq!(history.last_sample(), before);
        history.run(&[end, Tick(A, 0)]);
        assert_eq!(
            (history.cluster.missing(), history.cluster.has_reset),
            (0, has_reset)
        );
    }
}

#[test]
fn backlog_from_kafka_follows_the_last_sample_or_a_lost_log() {
    for (fault, want_ms) in [(Drain, 21_003), (LoseLog, 22_001)] {
        let mut history = History::new(true);
        assert_eq!(history.last_sample().ms, 21_001);
        history.run(&[
            Crash(A),
            Crash(B),
            Crash(C),
            fault,
            Learn(A),
            Learn(B),
            Learn(C),
        ]);
        history.run(&[Set(A, KafkaRecords), Push(A)]);
        if fault == LoseLog {
            history.run(&[Collect(A)]);
        }
        assert_eq!(history.last_sample().ms, want_ms);
    }
}

#[test]
fn deletion_spares_a_working_home_and_a_later_life() {
    // The clock of A is ahead, so to the others its samples are from after their deletion.
    let moved = [C, B, A].map(|node| prefers(node, [1, 0, 2]));
    let at_b = [
        &moved[..],
        &[Drain, Expire, Collect(B), Drain, Push(B), Drain],
    ]
    .concat();
    for (name, start, actions, want) in [
        ("own term", &[][..], &[Delete(A)][..], true),
        ("later life", &[], &[misses(C, A), Delete(C)], false),
        ("working home", &at_b, &[Delete(C)], false),
        ("absent home", &at_b, &[misses(C, B), Delete(C)], true),
    ] {
        let mut history = History::new(true);
        history.run(start);
        assert_eq!(history.run(actions).contains(&"delete"), want, "{name}");
    }
}
