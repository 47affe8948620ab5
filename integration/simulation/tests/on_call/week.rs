//! A week of 50 healthy services, with nights, scheduled jobs, a backup and deploys.

use std::f64::consts::TAU;

use crate::when;
use crate::world::Kind::{Consumer, Database, External, Job, Server};
use crate::world::{Alerts, DAY, HOUR, MINUTE, World};

const DATABASES: usize = 0;
const LEAVES: usize = 6;
const WORKERS: usize = 30;
const APIS: usize = 34;
const FRONTS: usize = 46;
const MODEL: usize = 49;
const CHAT: usize = 50;
const OFFICE: usize = 51;
const JOBS: usize = 52;

/// The period of each job and the length of a run, in seconds.
const SCHEDULES: [(u32, u32); 4] = [
    (5 * MINUTE, 20),
    (HOUR, 4 * MINUTE),
    (6 * HOUR, 10 * MINUTE),
    (DAY, 40 * MINUTE),
];

fn company(seed: u64) -> World {
    let mut w = World::new(seed);
    for n in 0..6 {
        w.add(&format!("db-{n}"), Database, [12.0, 2.0, 5.0][n % 3], &[])
            .sigma = 0.7;
    }
    for n in 0..24 {
        let ms = [5.0, 15.0, 40.0, 90.0][n % 4];
        let leaf = w.add(&format!("leaf-{n}"), Server, ms, &[DATABASES + n % 6]);
        (leaf.share, leaf.sigma) = (0.5, 0.6);
        leaf.errors = *[0.03, 0.08].get(n).unwrap_or(&0.001);
    }
    w.ops[LEAVES + 2].not_found = 0.15;
    w.ops[LEAVES + 3].sigma = 1.8;
    for n in 0..4 {
        w.add(&format!("worker-{n}"), Consumer, 120.0, &[]).share = 0.4;
    }
    for n in 0..12 {
        let mut calls = vec![LEAVES + 2 * n, LEAVES + 2 * n + 1];
        calls.extend((n < 4).then_some(WORKERS + n));
        w.add(
            &format!("api-{n}"),
            Server,
            [10.0, 25.0, 60.0][n % 3],
            &calls,
        )
        .share = 0.3;
    }
    for n in 0..3 {
        let calls = [0, 1, 2, 3].map(|api| APIS + 4 * n + api);
        w.add(&format!("front-{n}"), Server, 15.0, &calls);
    }
    let model = w.add("model", External, 4_000.0, &[]);
    (model.sigma, model.errors) = (1.0, 0.02);
    w.add("chat", Server, 5.0, &[MODEL]);
    w.add("office", Server, 60.0, &[]);
    for n in 0..SCHEDULES.len() {
        w.add(&format!("job-{n}"), Job, 150.0, &[DATABASES + 5]);
    }
    w
}

fn routine(w: &mut World, t: u32) {
    let (is_workday, time) = (t / DAY < 5, t % DAY);
    let phase = (f64::from(t) / f64::from(DAY) - 0.125) * TAU;
    let load = (0.55 - 0.45 * phase.cos()) * when(is_workday, 1.0, 0.6);
    for (op, peak) in [
        (FRONTS, 12.0),
        (FRONTS + 1, 6.0),
        (FRONTS + 2, 3.0),
        (CHAT, 0.5),
    ] {
        w.ops[op].rate = peak * load;
    }
    w.ops[OFFICE].rate = when(
        is_workday && (8 * HOUR..18 * HOUR).contains(&time),
        1.0,
        0.0,
    );
    for (n, (every, seconds)) in SCHEDULES.into_iter().enumerate() {
        w.ops[JOBS + n].rate = when((t + DAY - 2 * HOUR) % every < seconds, 2.0, 0.0);
    }
    let is_backup = (HOUR..HOUR + 20 * MINUTE).contains(&time);
    w.ops[DATABASES].ms = when(is_backup, 48.0, 12.0);
    // Each service is deployed once. Most then take three times as long for a minute; some refuse calls for 8 s.
    for op in LEAVES..MODEL {
        let n = op as u32;
        match (t.checked_sub(n % 5 * DAY + 9 * HOUR + n * 577), n % 7) {
            (Some(second @ (0 | 8)), 0) => w.ops[op].is_down = second == 0,
            (Some(0), 1..) => w.ops[op].ms *= 3.0,
            (Some(MINUTE), 1..) => w.ops[op].ms /= 3.0,
            _ => {}
        }
    }
}

mod full_suite {
    use super::*;

    #[test]
    fn healthy_week_wakes_nobody() {
        // One seed takes as long as all other tests together.
        for seed in crate::seeds().step_by(2) {
            let mut alerts = Alerts::default();
            company(seed).play(7 * DAY, routine, |verdict, now| {
                alerts.evaluate(verdict, now)
            });
            assert!(alerts.fired.is_empty(), "seed {seed}: {:?}", alerts.fired);
        }
    }
}
