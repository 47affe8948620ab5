//! The cost of a backlog of many small tenants, with real clocks and watermarks in virtual time.

use std::time::Duration;

use model::TenantId;
use spanmill_streams::{
    Cursor, EventClock, Now, Position, Positions, Reader, Record, Repetition, Reports, Request,
    Response, StreamId,
};

use crate::world::World;

const TENANTS: i64 = 200;
const PARTITIONS: i64 = 8;
const START_MS: i64 = 1_000_000;
const BACKLOG_MS: i64 = 300_000;
const INTERVAL_MS: i64 = 15_000;

/// Each tenant has one record in 5 s, in the partitions by turns.
const RECORDS: i64 = TENANTS * BACKLOG_MS / 5_000;

#[derive(Default)]
struct Generator {
    homes: Vec<(Positions, EventClock)>,
    reports: Reports,
    pushes: i64,
    counted: i64,
}

#[derive(Default)]
struct Partition {
    next: [i64; 2],
    pass: Option<Repetition>,
    reads: i64,
}

impl Generator {
    fn answer(&mut self, request: &Request, now_ms: i64) -> Response {
        if let Some(report) = request.report.clone() {
            self.reports.add(report, request.max_backlog_ms, now_ms);
        }
        let answers = request.pushes.iter().map(|push| {
            let (positions, clock) = &mut self.homes[push.tenant.parse::<usize>().unwrap()];
            let answer = positions.advance(
                push,
                &push.batches,
                clock.until_ms(now_ms),
                request.max_backlog_ms,
            );
            let counted = push
                .batches
                .iter()
                .filter_map(|batch| batch.between(answer.before..answer.counted.position));
            self.counted += counted.map(|(_, spans)| spans as i64).sum::<i64>();
            self.pushes += 1;
            answer
        });
        Response {
            answers: answers.collect(),
            ..Response::default()
        }
    }

    fn advance_clocks(&mut self, now_ms: i64) {
        let watermarks = self.reports.watermarks(now_ms);
        for (tenant, (positions, clock)) in (0_i64..).zip(&mut self.homes) {
            clock.advance(watermarks.of(&tenant.to_string()), 0, now_ms);
            if clock.is_due() {
                positions.confirm(&positions.export());
                clock.collected();
            }
            clock.plan(INTERVAL_MS, 0, now_ms, |time_ms| {
                time_ms + INTERVAL_MS - (time_ms + tenant * 7_919) % INTERVAL_MS
            });
        }
    }
}

impl Partition {
    fn read(&mut self, number: i64, reader: &mut Reader, now: Now) {
        let stream = stream(number);
        if std::mem::replace(&mut self.pass, reader.repetition(stream)) != self.pass {
            self.next[1] = self.pass.map_or(0, |pass| pass.start.offset);
        }
        let cursors = [Some(Cursor::Main), self.pass.map(|_| Cursor::Repeat)];
        for (cursor, next) in cursors.into_iter().flatten().zip(&mut self.next) {
            while reader.has_room(stream, cursor) {
                let index = *next * PARTITIONS + number;
                if index >= RECORDS {
                    reader.reached_end(stream, cursor, *next, now.unix_ms);
                    break;
                }
                let tenant =
                    TenantId::parse(&((index + index / TENANTS) % TENANTS).to_string()).unwrap();
                let record = Record {
                    stream,
                    cursor,
                    position: Position {
                        epoch: 0,
                        offset: *next,
                    },
                    timestamp_ms: START_MS + index * BACKLOG_MS / RECORDS,
                };
                if reader.read(&record, Some(&tenant), now) && reader.wants(&record, &tenant) {
                    reader.add(&record, &tenant, &[0; 100], 1);
                }
                (*next, self.reads) = (*next + 1, self.reads + 1);
            }
        }
    }
}

fn stream(number: i64) -> StreamId {
    StreamId {
        partition: number as i32,
        ..StreamId::default()
    }
}

/// Returns the virtual seconds, the pushes for each record, and the readings of each. Clocks start after `pause_ms`.
fn catch_up(pause_ms: i64) -> [i64; 3] {
    let mut reader = Reader::new("reader", Duration::from_secs(3_000), 400_000);
    let (mut generator, mut partitions, ring) = (Generator::default(), Vec::new(), World::new());
    generator
        .homes
        .resize_with(TENANTS as usize, Default::default);
    for number in 0..PARTITIONS {
        reader.open(stream(number), Position::default(), "");
        partitions.push(Partition::default());
    }
    let mut elapsed_ms = 0;
    while generator.counted < RECORDS && elapsed_ms < BACKLOG_MS {
        // A tick takes this long with 10,000 tenants.
        elapsed_ms += 250;
        let now = Now {
            elapsed: Duration::from_millis(elapsed_ms as u64),
            unix_ms: START_MS + BACKLOG_MS + elapsed_ms,
        };
        for _ in 0..3 {
            for (number, partition) in (0..).zip(&mut partitions) {
                partition.read(number, &mut reader, now);
            }
            for call in reader.calls(&ring, now) {
                let response = generator.answer(&call.request, now.unix_ms);
                reader.finish(call, Ok(response), now, |_, _, _| ());
            }
        }
        if elapsed_ms >= pause_ms {
            generator.advance_clocks(now.unix_ms);
        }
    }
    assert_eq!(generator.counted, RECORDS);
    let reads: i64 = partitions.iter().map(|partition| partition.reads).sum();
    [
        (elapsed_ms - pause_ms) / 1_000,
        generator.pushes / RECORDS,
        reads / RECORDS,
    ]
}

#[test]
fn backlog_of_many_tenants_takes_few_questions_and_passes() {
    // In the pause, all tenants leave the main cursors.
    let costs = [0, 20_000].map(catch_up);
    println!("{costs:?}");
    for [seconds, pushes, readings] in costs {
        assert!(seconds <= 30 && pushes <= 5 && readings <= 2, "{costs:?}");
    }
}

#[test]
fn late_answers_for_many_tenants_at_once_do_not_drop_their_records() {
    for (tenants, is_dropped) in [(10, true), (20_000, false)] {
        let mut reader = Reader::new("reader", Duration::from_secs(3_000), 1_000);
        reader.open(stream(0), Position::default(), "");
        let after = |seconds| Now {
            elapsed: Duration::from_secs(seconds),
            unix_ms: START_MS,
        };
        for offset in 0..tenants {
            let tenant = TenantId::parse(&offset.to_string()).unwrap();
            let record = Record {
                stream: stream(0),
                cursor: Cursor::Main,
                position: Position { epoch: 0, offset },
                timestamp_ms: START_MS,
            };
            reader.read(&record, Some(&tenant), after(0));
            reader.add(&record, &tenant, &[0; 100], 1);
        }
        reader.calls(&World::new(), after(0));
        reader.calls(&World::new(), after(3));
        assert_eq!(reader.bytes() == 0, is_dropped, "{tenants}");
    }
}
