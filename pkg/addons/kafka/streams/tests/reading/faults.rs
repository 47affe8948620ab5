//! Two readers share a partition while readers and homes crash, calls get lost, repeated and delayed, and the log
//! has gaps, loses records and is truncated.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_streams::{Call, Position, Request, Response};

use crate::world::{STREAM, TENANTS, World};

const SEEDS: u64 = 1_000;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    CommitsUnsavedRecords,
    IgnoresGaps,
    ForgetsCommittedPositions,
    IgnoresEpochs,
}

fn answer(world: &mut World, request: &Request, bug: Option<Bug>) -> Response {
    let mut request = request.clone();
    for push in request
        .pushes
        .iter_mut()
        .filter(|_| bug == Some(Bug::IgnoresGaps))
    {
        push.from = Position::default();
    }
    let mut response = world.answer(&request);
    for answer in response
        .answers
        .iter_mut()
        .filter(|_| bug == Some(Bug::CommitsUnsavedRecords))
    {
        answer.safe = answer.counted;
    }
    response
}

fn run(seed: u64, bug: Option<Bug>) -> &'static str {
    let (mut random, mut world) = (StdRng::seed_from_u64(seed), World::new());
    let mut readers =
        [(); 2].map(|()| (world.start_reader(), Vec::<(Call, Option<Response>)>::new()));
    let mut late = Vec::new();
    for _ in 0..1_000 {
        world.now_ms += random.random_range(0..100);
        let ((process, calls), tenant) = (
            &mut readers[random.random_range(0..2)],
            random.random_range(0..TENANTS),
        );
        match random.random_range(0..200) {
            0..25 => world.append(tenant),
            25..28 => world.end = world.end.next(),
            28..30 if !world.log.is_empty() => {
                _ = world.log.remove(random.random_range(0..world.log.len()))
            }
            30 => {
                world.end.offset = (world.end.offset - random.random_range(0..8)).max(0);
                world.end.epoch += i32::from(bug != Some(Bug::IgnoresEpochs));
                world
                    .log
                    .retain(|entry| entry.position.offset < world.end.offset);
            }
            31 => {
                *process = world.start_reader();
                late.extend(calls.drain(..).map(|(call, _)| call.request));
            }
            32..36 => world.homes[tenant].crash(),
            36..38 => world.homes[tenant].is_down = random.random_bool(0.3),
            38..40 => {
                world.homes[tenant].until_ms = random.random_bool(0.3).then_some(world.now_ms)
            }
            40..48 => world.homes[tenant].save(),
            48..56 => {
                world.commit = process.reader.status(STREAM).unwrap().commit;
                world.bookmark = process.reader.bookmark(STREAM);
                let mut uncommitted = world
                    .log
                    .iter()
                    .filter(|entry| entry.position >= world.commit);
                if bug == Some(Bug::ForgetsCommittedPositions)
                    && !uncommitted.any(|entry| world.homes[tenant].counts.contains_key(&entry.id))
                {
                    world.homes[tenant].forget_positions();
                }
            }
            56..60 if !late.is_empty() => {
                _ = answer(&mut world, &late[random.random_range(0..late.len())], bug)
            }
            60..100 => calls.extend(
                process
                    .read(&world, random.random_range(0..8))
                    .into_iter()
                    .map(|call| (call, None)),
            ),
            _ if calls.is_empty() => {}
            fate => match calls.swap_remove(random.random_range(0..calls.len())) {
                (call, _) if fate < 106 => {
                    late.push(call.request.clone());
                    process.finish(&world, call, Err("timeout".to_owned()));
                }
                (call, Some(response)) => process.finish(&world, call, Ok(response)),
                (call, None) => {
                    let response = answer(&mut world, &call.request, bug);
                    calls.push((call, Some(response)));
                }
            },
        }
    }
    let [(mut process, calls), _] = readers;
    for (call, _) in calls {
        process.finish(&world, call, Err("timeout".to_owned()));
    }
    world.append(0);
    world.outcome(&mut process)
}

#[test]
fn each_record_counts_once_whatever_happens() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, None), "exact", "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, symptom) in [
        (Bug::CommitsUnsavedRecords, "lost"),
        (Bug::IgnoresGaps, "lost"),
        (Bug::ForgetsCommittedPositions, "twice"),
        (Bug::IgnoresEpochs, "lost"),
    ] {
        assert!(
            (0..SEEDS).any(|seed| run(seed, Some(bug)) == symptom),
            "{bug:?}"
        );
    }
}
