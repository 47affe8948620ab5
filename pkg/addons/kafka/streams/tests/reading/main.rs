//! Tests of readers together with the positions of homes.
#![cfg(test)]

mod faults;
mod many_tenants;
mod room;
mod watermarks;
mod world;

use fixtures::Format;
use prost::Message as _;
use spanmill_streams::{
    Batch, FirstTenant, Origin, Outage, Position, Positions, Push, RecordEnd, Request, StreamId,
    TopicTime,
};

use self::world::{STEP_MS, STREAM, World};

#[test]
fn blocked_tenant_holds_the_commit_but_no_other_tenant() {
    let mut world = World::new();
    let mut process = world.start_reader();
    let send = |world: &mut World| {
        (0..2).for_each(|tenant| world.append(tenant));
        assert!(world.delay_ms(1) <= 1_500);
        world.save();
    };
    world.homes[0].is_down = true;
    world.run(&mut process, 60_000, send);
    let (tenant, reason) = process.reader.status(STREAM).unwrap().behind.unwrap();
    assert_eq!(
        (tenant.as_str(), &*reason, world.commit.offset),
        ("0", "down", 0)
    );
    world.homes[0].is_down = false;
    world.run(&mut process, 20_000, send);
    assert_eq!(process.reader.status(STREAM).unwrap().behind, None);
    assert_eq!(
        (world.outcome(&mut process), process.usage),
        ("exact", 1_600)
    );
}

/// Blocks the first of two tenants for a minute.
fn world_with_held_commit() -> World {
    let mut world = World::new();
    let mut process = world.start_reader();
    world.homes[0].is_down = true;
    world.run(&mut process, 60_000, |world| {
        (0..2).for_each(|tenant| world.append(tenant));
        world.save();
    });
    world
}

#[test]
fn new_reader_serves_other_tenants_before_it_repeats_for_a_blocked_one() {
    let mut world = world_with_held_commit();
    assert_eq!(world.commit.offset, 0);
    for _ in 0..2 {
        let mut process = world.start_reader();
        let report = process.read(&world, 0).remove(0).request.report.unwrap();
        assert!(
            report.streams[0].time_ms >= world.now_ms - 5_000,
            "{report:?}"
        );
        world.append(2);
        world.run(&mut process, 1_000, |_| ());
        assert_eq!(world.delay_ms(2), 0);
    }
    let mut process = world.start_reader();
    assert_eq!(world.outcome(&mut process), "exact");
}

#[test]
fn bookmark_is_ignored_if_it_is_cut_off_or_belongs_to_another_commit() {
    let world = world_with_held_commit();
    let (mut reader, text) = (world.start_reader().reader, &world.bookmark);
    Format::new(env!("CARGO_MANIFEST_DIR"), "bookmark")
        .check(1, text.as_bytes())
        .unwrap();
    for length in 0..text.len() {
        assert_eq!(
            reader.open(STREAM, world.commit, &text[..length]),
            world.commit
        );
    }
    assert_eq!(
        reader.open(STREAM, world.commit.next(), text),
        world.commit.next()
    );
}

#[test]
fn bookmark_of_many_tenants_fits_a_commit_and_skips_none_of_the_rest() {
    let mut reader = World::new().start_reader().reader;
    let tenants: Vec<_> = (0..500)
        .map(|offset| format!("{offset:0150}:1:0:{offset}"))
        .collect();
    reader.open(
        STREAM,
        Position::default(),
        &format!("1:0:900,{};", tenants.join(",")),
    );
    let text = reader.bookmark(STREAM);
    assert_eq!(text, format!("1:0:23,{};", tenants[..23].join(",")));
    assert!(text.len() < 4_000);
}

#[test]
fn flood_delays_others_for_seconds_even_if_their_home_crashes() {
    let mut world = World::new();
    let mut process = world.start_reader();
    (0..10_000).for_each(|_| world.append(0));
    let send = |world: &mut World| world.append(1);
    world.run(&mut process, 8_000, send);
    assert_eq!(world.delay_ms(1), 0);
    world.homes[1].crash();
    world.run(&mut process, 6_000, send);
    assert_eq!((world.delay_ms(0), world.delay_ms(1)), (14_000, 0));
    assert_eq!(
        (world.outcome(&mut process), process.usage),
        ("exact", 10_140)
    );
}

#[test]
fn tenant_whose_home_lacks_memory_leaves_the_second_cursor_to_others() {
    let mut world = World::new();
    let mut process = world.start_reader();
    world.homes[0].is_full = true;
    world.append(1);
    world.run(&mut process, 30_000, |world| world.append(0));
    world.homes[1].crash();
    world.run(&mut process, 30_000, |world| world.append(0));
    assert_eq!((world.homes[0].counts.len(), world.delay_ms(1)), (0, 0));
    assert_eq!(world.outcome(&mut process), "exact");
}

#[test]
fn backlog_that_shrinks_is_read_once() {
    let mut world = World::new();
    for _ in 0..2_000 {
        world.now_ms += STEP_MS;
        world.append(0);
    }
    let mut process = world.start_reader();
    while world.delay_ms(0) > 0 {
        world.run(&mut process, STEP_MS, |_| ());
        assert_eq!(process.reader.repetition(STREAM), None);
    }
}

#[test]
fn stream_ignores_a_fast_clock_wherever_its_queue_ends() {
    for place in 0..30 {
        let mut world = World::new();
        let start_ms = world.now_ms;
        for index in 0..200 {
            world.now_ms = start_ms + 100_000 * i64::from(index == place);
            world.append(usize::from(index == place));
        }
        world.now_ms += 200_000;
        let mut process = world.start_reader();
        world.run(&mut process, 1_500, |_| ());
        assert_eq!(
            process.reader.status(STREAM).unwrap().counted_ms,
            start_ms,
            "{place}"
        );
    }
}

#[test]
fn stream_remembers_a_fast_clock_that_fills_its_queue_alone() {
    let mut world = World::new();
    let start_ms = world.now_ms;
    for index in 0..200 {
        let is_fast = index != 1;
        world.now_ms = start_ms + 100_000 * i64::from(is_fast) + STEP_MS * index;
        world.append(usize::from(is_fast));
    }
    world.now_ms += 200_000;
    let mut process = world.start_reader();
    world.run(&mut process, 1_500, |_| ());
    world.now_ms += 1_000;
    let report = process.read(&world, 0).remove(0).request.report.unwrap();
    let read_ms = start_ms + STEP_MS * process.reader.position(STREAM).unwrap().offset;
    let time_ms = report.streams[0].time_ms;
    assert!((start_ms + 1_000..=read_ms).contains(&time_ms), "{time_ms}");
}

#[test]
fn usage_counts_a_record_once_after_a_lost_answer_and_a_new_reader() {
    let mut world = World::new();
    let mut first = world.start_reader();
    world.append(0);
    for call in first.read(&world, 1) {
        world.answer(&call.request);
        first.finish(&world, call, Err("timeout".to_owned()));
    }
    world.run(&mut first, 1_000, |_| ());
    assert_eq!((first.usage, world.commit), (1, Position::default()));
    world.append(0);
    let mut second = world.start_reader();
    assert_eq!((world.outcome(&mut second), second.usage), ("exact", 1));
}

#[test]
fn formats_do_not_change() {
    let mut world = World::new();
    world.end = Position {
        epoch: 7,
        offset: 300,
    };
    world.append(0);
    let calls = world.start_reader().read(&world, 2);
    let request = Request {
        report: calls[0].request.report.clone(),
        ..calls[1].request.clone()
    };
    let check = |name, version, bytes: &[u8]| {
        Format::new(env!("CARGO_MANIFEST_DIR"), name).check(version, bytes)
    };
    let mut response = world.answer(&request);
    check("records-request", 1, &request.encode_to_vec()).unwrap();
    check("records-response", 1, &response.encode_to_vec()).unwrap();

    // Version 2 only adds fields.
    let mut request = Request {
        asks_progress: true,
        ..request
    };
    let report = request.report.as_mut().unwrap();
    report.streams[0].empty_streams = 1;
    report.outages.push(Outage {
        from_ms: 1,
        to_ms: 2,
        until_ms: 3,
        late_ms: 4,
        ..Outage::default()
    });
    let mut positions = Positions::default();
    for generation in [1, 2] {
        let push = &mut request.pushes[0];
        push.origin = Some(Origin {
            topic: 5,
            former: 6,
            generation,
            since_ms: 7,
        });
        positions.advance(
            push,
            &push.batches[..2 - generation as usize],
            i64::MAX,
            request.max_backlog_ms,
        );
    }
    positions.add_progress(&mut response.progress);
    response.is_starting = Some(true);
    for checked in [
        check("records-request", 2, &request.encode_to_vec()),
        check("records-response", 2, &response.encode_to_vec()),
        check("positions", 2, &positions.export()),
    ] {
        checked.unwrap();
    }

    // So does version 3.
    let outage = &mut request.report.as_mut().unwrap().outages[0];
    outage.late_tenants.insert("0".to_owned(), 4);
    request.report.as_mut().unwrap().streams[0].first_tenant = Some(FirstTenant {
        tenant: "0".to_owned(),
        others_ms: 8,
    });
    check("records-request", 3, &request.encode_to_vec()).unwrap();
    let times_ms = [(70_000, 10_000), (11_000, 11_000)];
    let push = push_of(9, Origin::default(), &times_ms);
    positions.advance(&push, &push.batches, i64::MAX, 0);
    check("positions", 3, &positions.export()).unwrap();
}

/// Returns a push with one record for each timestamp and time, from the offset 300 on.
fn push_of(topic_high: u64, origin: Origin, times_ms: &[(i64, i64)]) -> Push {
    let position = |offset| Position { epoch: 7, offset };
    let batch = |(offset, &(timestamp_ms, time_ms))| Batch {
        timestamp_ms,
        time_ms,
        records: vec![RecordEnd {
            position: position(offset),
            ..RecordEnd::default()
        }],
        ..Batch::default()
    };
    Push {
        stream: StreamId {
            topic_high,
            ..STREAM
        },
        batches: (300..).zip(times_ms).map(batch).collect(),
        origin: Some(origin),
        ..Push::default()
    }
}

#[test]
fn positions_of_version_1_continue_by_offset_in_their_log_and_by_time_in_another() {
    let format = Format::new(env!("CARGO_MANIFEST_DIR"), "positions");
    let (_, stored) = format.kept().unwrap().remove(0);
    let (topic, time_ms) = (STREAM.topic_high, 1_000_000);
    for (topic_high, first_new) in [(topic, 301), (9, 302)] {
        let (mut positions, mut progress) = (Positions::import(&stored), Vec::new());
        positions.add_progress(&mut progress);
        assert_eq!(
            progress,
            [TopicTime {
                topic,
                time_ms,
                log: topic
            }]
        );
        let origin = Origin {
            former: topic,
            ..Origin::default()
        };
        let times_ms = [time_ms - 500, time_ms, time_ms + 500].map(|it| (it, it));
        let push = push_of(topic_high, origin, &times_ms);
        let answer = positions.advance(&push, &push.batches, i64::MAX, 0);
        assert_eq!(
            (answer.before.offset, answer.counted.position.offset),
            (first_new, 303)
        );
    }
}

#[test]
fn record_from_the_future_hides_no_record_of_a_new_topic() {
    let mut positions = Positions::default();
    let origin = Origin {
        topic: 5,
        ..Origin::default()
    };
    for (topic_high, times_ms) in [(1, (3_000_000, 1_000)), (2, (20_000, 20_000))] {
        let push = push_of(topic_high, origin, &[times_ms]);
        let answer = positions.advance(&push, &push.batches, i64::MAX, 0);
        assert_eq!(answer.before, push.from, "{topic_high}");
    }
}

/// Counts records in one log, and returns how many of the `second` records count in another one.
fn count_after(first: &[(i64, i64)], second: &[(i64, i64)]) -> usize {
    let mut positions = Positions::default();
    let origin = Origin {
        topic: 5,
        ..Origin::default()
    };
    let push = push_of(1, origin, first);
    positions.advance(&push, &push.batches, i64::MAX, 0);
    let mut positions = Positions::import(&positions.export());
    let push = push_of(2, origin, second);
    let is_counted = |batch: &&[Batch]| {
        let answer = positions.advance(&push, batch, i64::MAX, 0);
        answer.before < answer.counted.position
    };
    push.batches.chunks(1).filter(is_counted).count()
}

#[test]
fn mirror_repeats_no_record_if_its_reader_trusts_the_fast_one_of_two_clocks() {
    for (lead_ms, every) in [(8_000, 2), (60_000, 2), (60_000, 17), (300_000, 3)] {
        let records = (0..200).map(|number| {
            let time_ms = 1_000_000 + number * 1_000;
            let is_fast = number % every == 1 || number == 150;
            (time_ms + lead_ms * i64::from(is_fast), time_ms)
        });
        let first = Vec::from_iter(records);
        let mut highest_ms = 0;
        let second = Vec::from_iter(first.iter().map(|&(timestamp_ms, _)| {
            highest_ms = timestamp_ms.max(highest_ms);
            (timestamp_ms, highest_ms)
        }));
        for counted in 1..200 {
            assert_eq!(
                count_after(&first[..counted], &second),
                200 - counted,
                "{counted} with a lead of {lead_ms} ms in every {every}"
            );
        }
    }
}

#[test]
fn fast_clock_hides_at_most_20_seconds_of_new_records() {
    let record = |second: i64, lead_ms| {
        let time_ms = 1_000_000 + second * 1_000;
        (time_ms + lead_ms, time_ms)
    };
    // The last counted record has the fast clock or the right one.
    for (lead_ms, end) in [(60_000, 100), (60_000, 101), (300_000, 100)] {
        let first = Vec::from_iter((0..end).map(|it| record(it, it % 2 * lead_ms)));
        // A new topic has none of them, and a mirror lacks the last ones.
        for (copied, start) in [0, 90].into_iter().flat_map(|it| [(it, end), (it, 120)]) {
            let new = (start..500).map(|it| record(it, 0));
            let second = Vec::from_iter(first[..copied].iter().copied().chain(new));
            let skipped = 500 - start - count_after(&first, &second) as i64;
            let most = if (copied, start) == (0, 120) { 0 } else { 20 };
            assert!(
                (0..=most).contains(&skipped),
                "{skipped} in {:?}",
                (lead_ms, end, copied, start)
            );
        }
    }
}

#[test]
fn positions_that_expire_during_a_stop_still_tell_a_reader_where_to_continue() {
    const MINUTE_MS: i64 = 60_000;
    let times = |positions: &mut Positions, minute: i64| {
        let mut progress = Vec::new();
        positions.expire(minute * MINUTE_MS);
        positions.add_progress(&mut progress);
        Vec::from_iter(progress.iter().map(|it| it.time_ms))
    };
    let mut running = Positions::default();
    let push = push_of(1, Origin::default(), &[(MINUTE_MS, MINUTE_MS)]);
    running.advance(&push, &push.batches, i64::MAX, 50 * MINUTE_MS);
    let mut restored = Positions::import(&running.export());
    assert_eq!(
        [60, 61].map(|minute| times(&mut running, minute)),
        [vec![MINUTE_MS], vec![]]
    );
    assert_eq!(
        [600, 609, 610].map(|minute| times(&mut restored, minute)),
        [vec![MINUTE_MS], vec![MINUTE_MS], vec![]]
    );
}

#[test]
fn stored_positions_and_bookmarks_of_all_versions_are_read_whole() {
    let kept = |name| {
        Format::new(env!("CARGO_MANIFEST_DIR"), name)
            .kept()
            .unwrap()
    };
    for (version, bytes) in &kept("positions") {
        assert_eq!(Positions::import(bytes).export(), bytes, "{version}");
    }
    let bookmarks = kept("bookmark");
    let (_, newest) = bookmarks.last().unwrap();
    for (version, bytes) in &bookmarks {
        let mut reader = World::new().start_reader().reader;
        let start = reader.open(STREAM, Position::default(), str::from_utf8(bytes).unwrap());
        assert_eq!(start.offset, 1_198, "{version}");
        assert_eq!(reader.bookmark(STREAM).as_bytes(), newest, "{version}");
    }
}
