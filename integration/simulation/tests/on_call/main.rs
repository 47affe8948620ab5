//! Whom does the shipped alert wake? Routine, incidents and a healthy week, as counts in virtual time.
//! `SPANMILL_VERDICT_SEEDS` sets the number of seeds for each.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod week;
mod world;

use api::problems::State;

use self::world::Kind::{Consumer, Database, External, Job, Loop, Server};
use self::world::{Alert, Alerts, DAY, HOUR, MINUTE, World};

/// The second at which things begin to happen.
const T: u32 = HOUR;

// The endpoints of the shop. A situation can add one more.
const DB: usize = 0;
const CACHE: usize = 1;
const STOCK: usize = 2;
const PRICES: usize = 3;
const MAILER: usize = 4;
const ORDERS: usize = 5;
const GATEWAY: usize = 6;
const ADDED: usize = 7;

/// Changes the shop before a second. It adds endpoints in second 0.
type Change = fn(&mut World, u32);

fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("SPANMILL_VERDICT_SEEDS").map_or(2, |seeds| seeds.parse().unwrap())
}

fn shop(seed: u64) -> World {
    let mut w = World::new(seed);
    w.add("db", Database, 4.0, &[]);
    w.add("cache", Database, 2.0, &[]).is_optional = true;
    w.add("stock", Server, 15.0, &[DB]);
    w.add("prices", Server, 40.0, &[CACHE]);
    w.add("mailer", Consumer, 60.0, &[]).share = 0.5;
    w.add("orders", Server, 30.0, &[PRICES, STOCK, MAILER]);
    w.add("gateway buy", Server, 10.0, &[ORDERS]).rate = 2.0;
    w
}

/// Returns the alerts, and the services that had a notice.
fn play(seed: u64, seconds: u32, change: Change) -> (Vec<Alert>, Vec<String>) {
    let (mut alerts, mut noticed) = (Alerts::default(), Vec::new());
    shop(seed).play(seconds, change, |verdict, now| {
        alerts.evaluate(verdict, now);
        noticed.extend(verdict.notices.iter().map(|it| it.service.clone()));
    });
    (alerts.fired, noticed)
}

/// Returns `value` if the condition holds, and otherwise `usual`.
fn when(condition: bool, value: f64, usual: f64) -> f64 {
    if condition { value } else { usual }
}

fn for_20_minutes(t: u32) -> bool {
    (T..T + 20 * MINUTE).contains(&t)
}

/// Returns whether a second is among the first ones of a period, from `T` on.
fn repeats(t: u32, seconds: u32, every: u32) -> bool {
    t >= T && (t - T) % every < seconds
}

/// Returns the part of some hours that has passed since `T`.
fn progress(t: u32, hours: u32) -> f64 {
    (f64::from(t.saturating_sub(T)) / f64::from(hours * HOUR)).min(1.0)
}

/// Returns whether a second is in one of three restarts of 8 s, from `T` on.
fn is_restarting(t: u32, every: u32) -> bool {
    repeats(t, 8, every) && t < T + 3 * every
}

fn add_lookups(w: &mut World) {
    w.add("coupons", Server, 5.0, &[]);
    w.ops[ORDERS].calls.insert(0, ADDED);
}

/// Adds 13 queries of 1 ms, with the network, to a request of 200 ms.
fn add_queries(w: &mut World) {
    w.add("rows", Database, 0.5, &[]);
    w.ops[GATEWAY].ms = 90.0;
    w.ops[GATEWAY].calls.extend([ADDED; 13]);
}

/// A name, the service that must get a notice, and the change.
#[rustfmt::skip]
const ROUTINE: &[(&str, Option<&str>, Change)] = &[
    ("steady errors", None, |w, _| w.ops[STOCK].errors = 0.08),
    ("heavy tails", None, |w, _| w.ops[STOCK].sigma = 1.8),
    ("bursts", None, |w, t| w.ops[GATEWAY].rate = when(repeats(t, 60, 15 * MINUTE), 20.0, 2.0)),
    ("slower release", None, |w, t| w.ops[PRICES].ms = when(t >= T, 52.0, 40.0)),
    ("restarts", None, |w, t| w.ops[STOCK].is_down = repeats(t, 8, 20 * MINUTE + 5)),
    ("restarts at night", None, |w, t| {
        w.ops[GATEWAY].rate = 0.3;
        w.ops[STOCK].is_down = repeats(t, 20, 20 * MINUTE + 5);
    }),
    ("three quick restarts", None, |w, t| w.ops[STOCK].is_down = is_restarting(t, 160)),
    ("three restarts in ten minutes", None, |w, t| w.ops[STOCK].is_down = is_restarting(t, 250)),
    ("three restarts in twenty minutes", None, |w, t| w.ops[STOCK].is_down = is_restarting(t, 490)),
    ("three restarts with a few errors", None, |w, t| {
        (w.ops[GATEWAY].rate, w.ops[STOCK].is_down) = (1.0, is_restarting(t, 220));
    }),
    ("only job ends", Some(""), |w, t| {
        (w.ops[GATEWAY].kind, w.ops[GATEWAY].calls) = (Job, vec![DB]);
        w.ops[GATEWAY].rate = when(t < T, 2.0, 0.0);
    }),
    ("job as old as its tenant ends", Some("import"), |w, t| match t {
        0 => _ = w.add("import", Job, 200.0, &[DB]),
        _ => w.ops[ADDED].rate = when(t < T, 2.0, 0.0),
    }),
    ("only Collector lags for five minutes", Some(""), |w, t| w.is_late = repeats(t, 5 * MINUTE, 9 * HOUR)),
    ("warm-ups", None, |w, t| w.ops[PRICES].ms = when(repeats(t, 45, 20 * MINUTE + 5), 400.0, 40.0)),
    ("hourly job", None, |w, t| match t {
        0 => _ = w.add("export", Job, 200.0, &[DB]),
        _ => w.ops[ADDED].rate = when(t % HOUR < 4 * MINUTE, 2.0, 0.0),
    }),
    ("preview is removed", Some("preview"), |w, t| match t {
        0 => _ = w.add("preview", Server, 20.0, &[]),
        _ => w.ops[ADDED].rate = when(repeats(t, 45 * MINUTE, 9 * HOUR), 1.0, 0.0),
    }),
    ("entry is renamed", None, |w, t| if t == T { w.ops[GATEWAY].service = "edge".into() }),
    ("consumer is renamed", None, |w, t| if t == T { w.ops[MAILER].service = "post".into() }),
    ("endpoint is renamed", None, |w, t| if t == T { w.ops[GATEWAY].name = "order".into() }),
    ("404 from the start", Some("coupons"), |w, t| match t {
        0 => add_lookups(w),
        _ => w.ops[ADDED].not_found = 0.7,
    }),
    ("404 of a crawler", Some("stock"), |w, t| w.ops[STOCK].not_found = when(for_20_minutes(t), 0.2, 0.01)),
    ("404 at the entry", Some("gateway"), |w, t| w.ops[GATEWAY].not_found = when(t >= T, 0.3, 0.0)),
    ("retries succeed", Some("stock"), |w, t| {
        (w.ops[STOCK].retries, w.ops[STOCK].errors) = (3, when(t >= T, 0.15, 0.0));
    }),
    ("retries succeed beside health checks", Some("stock"), |w, t| match t {
        0 => w.add("stock health", Server, 1.0, &[]).every = 5,
        _ => (w.ops[STOCK].retries, w.ops[STOCK].errors) = (3, when(t >= T, 0.15, 0.0)),
    }),
    ("a third of a few queries fails unnoticed", Some("db"), |w, t| {
        (w.ops[GATEWAY].rate, w.ops[DB].is_optional) = (0.2, true);
        w.ops[DB].errors = when(t >= T, 0.35, 0.0);
    }),
    ("13 queries take twice as long", None, |w, t| match t {
        0 => add_queries(w),
        _ => w.ops[ADDED].ms = when(t >= T, 1.5, 0.5),
    }),
    ("cache takes 15 ms", Some("cache"), |w, t| {
        (w.ops[GATEWAY].rate, w.ops[ORDERS].ms) = (6.0, 200.0);
        w.ops[CACHE].ms = when(t >= T, 15.0, 2.0);
    }),
    ("consumer waits longer for its queue", Some("queue-db"), |w, t| match t {
        0 => {
            w.add("queue-db", Database, 500.0, &[]);
            w.add("mailer poll", Loop, 1.0, &[ADDED]).rate = 2.0;
        }
        _ => w.ops[ADDED].ms = when(t >= T, 2_000.0, 500.0),
    }),
    ("Collector is five minutes late", Some("stock"), |w, t| {
        for op in [STOCK, PRICES, MAILER] {
            w.ops[op].is_mute = repeats(t, 5 * MINUTE, 9 * HOUR);
        }
    }),
    ("successor runs beside an entry for an hour", None, |w, t| match t {
        0 => _ = w.add("edge buy", Server, 10.0, &[ORDERS]),
        _ if t >= 2 * HOUR + 30 * MINUTE => (w.ops[GATEWAY].rate, w.ops[ADDED].rate) = (0.0, 4.0),
        _ => w.ops[ADDED].rate = when(t >= T + 30 * MINUTE, 2.0, 0.0),
    }),
    ("upgrade counts more failures", None, |w, t| {
        (w.upgrade_at, w.ops[GATEWAY].rate) = (T, 5.0);
        w.ops[GATEWAY].errors = when(t >= T, 0.06, 0.0);
    }),
    ("batches of 30 s", None, |w, _| w.batch_seconds = 30),
];

#[test]
fn routine_wakes_nobody() {
    let mut wrong = Vec::new();
    for (name, notice, change) in ROUTINE {
        for seed in seeds() {
            let (alerts, noticed) = play(seed, 3 * HOUR, *change);
            let is_noticed = notice.is_none_or(|notice| noticed.iter().any(|it| it == notice));
            if !alerts.is_empty() || !is_noticed {
                wrong.push(format!(
                    "{name}, seed {seed}: {alerts:?}, notice: {is_noticed}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A name, the origin, the minutes after `T` by which the alert must fire and until which it must last, and the change.
#[rustfmt::skip]
const INCIDENTS: &[(&str, &str, [u32; 2], Change)] = &[
    ("down", "stock", [4, 20], |w, t| w.ops[STOCK].is_down = for_20_minutes(t)),
    ("cache down", "cache", [4, 20], |w, t| w.ops[CACHE].is_down = for_20_minutes(t)),
    ("slow database", "db", [4, 20], |w, t| w.ops[DB].ms = when(for_20_minutes(t), 400.0, 4.0)),
    ("fivefold, by 50 ms, in slow requests", "db", [4, 20], |w, t| {
        (w.ops[ORDERS].ms, w.ops[DB].ms) = (500.0, when(for_20_minutes(t), 58.0, 11.6));
    }),
    ("fivefold, by 50 ms, in a part of the requests", "db", [4, 20], |w, t| {
        (w.ops[GATEWAY].rate, w.ops[STOCK].share) = (5.0, 0.4);
        w.ops[DB].ms = when(for_20_minutes(t), 58.0, 11.6);
    }),
    ("fivefold, by 50 ms, in 13 queries", "rows", [4, 20], |w, t| match t {
        0 => add_queries(w),
        _ => w.ops[ADDED].ms = when(for_20_minutes(t), 4.2, 0.5),
    }),
    ("cache with few queries is down", "cache", [5, 20], |w, t| {
        (w.ops[GATEWAY].rate, w.ops[CACHE].is_down) = (0.2, for_20_minutes(t));
    }),
    ("only Collector keeps lagging", "", [13, 60], |w, t| w.is_late = t >= T),
    ("total stop beside a host with a wrong clock", "", [4, 60], |w, t| {
        (w.mistimed_rate, w.ops[GATEWAY].rate) = (4.0, when(t >= T, 0.0, 2.0));
    }),
    ("total stop of two workers", "", [4, 60], |w, t| match t {
        0 => {
            w.add("import", Job, 200.0, &[DB]);
            (w.ops[GATEWAY].kind, w.ops[GATEWAY].calls) = (Job, vec![DB]);
        }
        _ => [GATEWAY, ADDED].into_iter().for_each(|op| w.ops[op].rate = when(t < T, 2.0, 0.0)),
    }),
    ("one endpoint among health checks", "orders", [7, 20], |w, t| match t {
        0 => w.add("orders health", Server, 1.0, &[]).rate = 20.0,
        _ => (w.ops[GATEWAY].rate, w.ops[ORDERS].errors) = (0.2, when(for_20_minutes(t), 1.0, 0.0)),
    }),
    ("one of two entries dies", "gateway", [4, 60], |w, t| match t {
        0 => w.add("partners buy", Server, 10.0, &[ORDERS]).rate = 2.0,
        _ => w.ops[GATEWAY].is_down = t >= T,
    }),
    ("only health checks get through", "gateway", [4, 60], |w, t| match t {
        0 => for service in ["gateway", "orders", "prices", "stock"] {
            w.add(&format!("{service} health"), Server, 1.0, &[]).rate = 3.0;
        },
        _ => w.ops[GATEWAY].rate = when(t >= T, 0.0, 2.0),
    }),
    ("backend fails its health check", "orders", [4, 60], |w, t| {
        (w.ops[ORDERS].is_health_checked, w.ops[ORDERS].is_down) = (true, t >= T);
    }),
    ("caller fails before its only call", "gateway", [4, 60], |w, t| w.ops[GATEWAY].errors = when(t >= T, 1.0, 0.0)),
    ("total stop with batches of 30 s", "", [4, 60], |w, t| {
        (w.batch_seconds, w.ops[GATEWAY].rate) = (30, when(t >= T, 0.0, 2.0));
    }),
    ("latency creeps", "prices", [150, 200], |w, t| w.ops[PRICES].ms = 40.0 * 10_f64.powf(progress(t, 3))),
    ("latency of a database creeps", "db", [180, 240], |w, t| w.ops[DB].ms = 4.0 * 100_f64.powf(progress(t, 3))),
    ("errors creep", "stock", [120, 240], |w, t| w.ops[STOCK].errors = 0.3 * progress(t, 4)),
    ("3 % of errors", "stock", [15, 60], |w, t| {
        (w.ops[GATEWAY].rate, w.ops[STOCK].errors) = (10.0, when(t >= T, 0.03, 0.0));
    }),
    ("a third fails at night", "stock", [10, 120], |w, t| {
        (w.ops[GATEWAY].rate, w.ops[STOCK].errors) = (0.15, when(t >= T, 0.33, 0.0));
    }),
    ("one request a minute fails", "payouts", [20, 120], |w, t| match t {
        0 => w.add("payouts", Server, 80.0, &[]).rate = 1.0 / 60.0,
        _ => w.ops[ADDED].errors = when(t >= T, 1.0, 0.0),
    }),
    ("hourly job always fails", "export", [70, 600], |w, t| if t == 0 {
        let job = w.add("export", Job, 200.0, &[DB]);
        (job.every, job.errors) = (HOUR, 1.0);
    }),
    ("job in a service fails", "stock", [4, 60], |w, t| match t {
        0 => w.add("stock recount", Job, 200.0, &[DB]).rate = 0.5,
        _ => w.ops[ADDED].errors = when(t >= T, 1.0, 0.0),
    }),
    ("browsers get errors", "gateway", [4, 20], |w, t| match t {
        0 => {
            w.add("browser click", Job, 1.0, &[GATEWAY]).rate = 2.0;
            (w.ops[GATEWAY].rate, w.ops[GATEWAY].is_optional) = (0.0, true);
        }
        _ => w.ops[GATEWAY].errors = when(for_20_minutes(t), 0.3, 0.0),
    }),
    ("crash loop", "stock", [15, 60], |w, t| w.ops[STOCK].is_down = repeats(t, 20, 4 * MINUTE)),
    ("crash every 6 minutes", "stock", [28, 120], |w, t| w.ops[STOCK].is_down = repeats(t, 20, 6 * MINUTE)),
    ("crash every 8 minutes", "stock", [36, 120], |w, t| w.ops[STOCK].is_down = repeats(t, 20, 8 * MINUTE)),
    ("crash every 10 minutes", "stock", [44, 120], |w, t| w.ops[STOCK].is_down = repeats(t, 20, 10 * MINUTE)),
    ("consumer is dead for hours", "mailer", [4, 600], |w, t| w.ops[MAILER].is_down = t >= T),
    ("a quarter fails for hours", "stock", [4, 600], |w, t| w.ops[STOCK].errors = when(t >= T, 0.25, 0.0)),
    ("failures beside usual 404", "orders", [4, 20], |w, t| match t {
        0 => add_lookups(w),
        _ => (w.ops[ADDED].not_found, w.ops[ORDERS].errors) = (0.7, when(for_20_minutes(t), 0.25, 0.0)),
    }),
    ("failures soon after new 404", "orders", [7, 20], |w, t| match t {
        0 => add_lookups(w),
        _ => {
            w.ops[ADDED].not_found = when(t >= T, 0.7, 0.0);
            w.ops[ORDERS].errors = when(t >= T + 3 * MINUTE, 0.2, 0.0);
        }
    }),
    ("retries stop succeeding", "stock", [14, 30], |w, t| {
        w.ops[STOCK].retries = 2;
        w.ops[STOCK].errors = when(t >= T + 10 * MINUTE, 0.8, when(t >= T, 0.12, 0.0));
    }),
    ("quota of an external API", "cards", [4, 20], |w, t| match t {
        0 => {
            w.add("cards", External, 80.0, &[]);
            w.ops[ORDERS].calls.push(ADDED);
        }
        _ => w.ops[ADDED].errors = when(for_20_minutes(t), 1.0, 0.0),
    }),
    ("caller passes on 503 and skips a later call", "prices", [4, 20], |w, t| {
        (w.ops[ORDERS].fails_with_503, w.ops[PRICES].is_down) = (true, for_20_minutes(t));
    }),
    ("caller sheds load", "orders", [4, 20], |w, t| {
        (w.ops[ORDERS].fails_with_503, w.ops[ORDERS].errors) = (true, when(for_20_minutes(t), 1.0, 0.0));
    }),
    ("one of two backends fails its health check", "stock", [4, 20], |w, t| {
        (w.ops[STOCK].is_health_checked, w.ops[STOCK].is_down) = (true, for_20_minutes(t));
    }),
    ("consumer dies beside a young user of its database", "mailer", [4, 60], |w, t| match t {
        0 => {
            w.add("reports", Server, 20.0, &[DB]);
            w.ops[MAILER].calls.push(DB);
        }
        _ => (w.ops[ADDED].rate, w.ops[MAILER].is_down) = (when(t >= T - 5 * MINUTE, 5.0, 0.0), t >= T),
    }),
    ("entry dies beside a young one", "gateway", [4, 60], |w, t| match t {
        0 => _ = w.add("partners buy", Server, 10.0, &[ORDERS]),
        _ => (w.ops[ADDED].rate, w.ops[GATEWAY].is_down) = (when(t >= T - 20 * MINUTE, 2.0, 0.0), t >= T),
    }),
    ("entry dies long before a new one starts", "gateway", [4, 60], |w, t| match t {
        0 => {
            w.add("partners buy", Server, 10.0, &[ORDERS]);
            w.add("blog", Server, 10.0, &[]).rate = 1.0;
        }
        _ => (w.ops[ADDED].rate, w.ops[GATEWAY].is_down) = (when(t >= T + 20 * MINUTE, 2.0, 0.0), t >= T),
    }),
    ("consumer without traced producers is dead for hours", "indexer", [4, 420], |w, t| match t {
        0 => w.add("indexer", Consumer, 20.0, &[]).rate = 2.0,
        _ => w.ops[ADDED].is_down = t >= T,
    }),
    ("entry dies after hours of failures", "gateway", [4, 480], |w, t| match t {
        0 => w.add("partners buy", Server, 10.0, &[ORDERS]).rate = 2.0,
        _ => (w.ops[GATEWAY].errors, w.ops[GATEWAY].is_down) = (when(t >= T, 0.2, 0.0), t >= T + 7 * HOUR),
    }),
    ("rare endpoint gets no request after an outage", "db", [4, 70], |w, t| match t {
        0 => w.add("stock audit", Server, 10.0, &[DB]).every = 9 * MINUTE,
        _ if t >= T + 70 * MINUTE => (w.ops[ADDED].every, w.ops[DB].is_down) = (0, false),
        _ => w.ops[DB].is_down = t >= T,
    }),
    ("second database of a server fails later", "postgresql/a@db-1", [4, 20], |w, t| match t {
        0 => for (number, name) in ["a", "b"].into_iter().enumerate() {
            w.add(&format!("postgresql/{name}@db-1"), Database, 3.0, &[]);
            w.add(name, Server, 20.0, &[ADDED + 2 * number]).rate = 1.0;
        },
        _ => {
            w.ops[ADDED].is_down = for_20_minutes(t);
            w.ops[ADDED + 2].is_down = for_20_minutes(t) && t >= T + 5 * MINUTE;
        }
    }),
    ("server with 40 databases", "postgresql@db-1", [4, 20], |w, t| match t {
        0 => for number in 0..40 {
            w.add(&format!("postgresql/customer-{number}@db-1"), Database, 3.0, &[]);
            w.add("crm", Server, 20.0, &[ADDED + 2 * number]).rate = 0.05;
        },
        _ => (0..40).for_each(|number| w.ops[ADDED + 2 * number].is_down = for_20_minutes(t)),
    }),
];

#[test]
fn incident_gives_one_alert_that_lasts() {
    let mut wrong = Vec::new();
    for (name, origin, minutes, change) in INCIDENTS {
        let [by, until] = minutes.map(|minutes| T + minutes * MINUTE);
        for seed in seeds() {
            let (alerts, _) = play(seed, until + 30 * MINUTE, *change);
            let is_right =
                |it: &Alert| it.service == *origin && it.since <= by && it.until >= until;
            if !matches!(&*alerts, [alert] if is_right(alert)) {
                wrong.push(format!("{name}, seed {seed}: {alerts:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn problem_ends_soon_after_its_cause_on_both_scales() {
    let changes: [Change; 2] = [
        |w, t| w.ops[STOCK].errors = when(for_20_minutes(t), 0.3, 0.0),
        |w, t| w.ops[DB].ms = when(for_20_minutes(t), 400.0, 4.0),
    ];
    for change in changes {
        shop(0).play(T + 40 * MINUTE, change, |verdict, now| {
            let is_over = now > T + 22 * MINUTE;
            assert!(
                !is_over || verdict.problems.is_empty(),
                "{now}: {verdict:?}"
            );
        });
    }
}

#[test]
fn outage_ends_although_retried_errors_remain() {
    let changes: [Change; 2] = [
        |w, t| w.ops[DB].errors = when(t >= T, 0.35, 0.0),
        |w, t| w.ops[DB].errors = when(t >= T, 0.6, 0.0),
    ];
    for (change, seed) in changes.into_iter().zip(0..) {
        let mut alerts = Alerts::default();
        let outage = |w: &mut World, t| {
            (w.ops[DB].retries, w.ops[DB].is_down) = (20, for_20_minutes(t));
            change(w, t);
        };
        shop(seed).play(3 * HOUR, outage, |verdict, now| {
            alerts.evaluate(verdict, now);
        });
        let ends = alerts.fired.iter();
        let ends = ends.map(|it| (&*it.service, it.until < T + 45 * MINUTE));
        assert!(ends.eq([("db", true)]), "{:?}", alerts.fired);
    }
}

#[test]
fn one_outage_does_not_hide_the_next() {
    // The origin, then the start and the length of the first stop, and the time until the second.
    for (origin, since, length, recovery) in [
        ("", 3 * HOUR, 40 * MINUTE, 5 * MINUTE),
        ("gateway", 3 * HOUR, 40 * MINUTE, 5 * MINUTE),
        ("", 30 * HOUR, 350 * MINUTE, HOUR),
        ("", 30 * HOUR, 7 * HOUR, 3 * HOUR),
    ] {
        let (second, mut is_named) = (since + length + recovery, false);
        let change = |w: &mut World, t| {
            if t == 0 && !origin.is_empty() {
                w.add("blog", Server, 10.0, &[]).rate = 1.0;
            }
            let has_stopped = (since..since + length).contains(&t) || t >= second;
            w.ops[GATEWAY].rate = when(has_stopped, 0.0, 1.0);
        };
        shop(0).play(second + 20 * MINUTE, change, |verdict, _| {
            is_named = verdict.problems.iter().any(|it| it.service == origin);
        });
        assert!(is_named, "{origin:?} after {length} s");
    }
}

#[test]
fn nightly_pause_is_a_habit_after_two_nights() {
    let change: Change = |w, t| w.ops[GATEWAY].rate = when(t % DAY < 19 * HOUR, 0.5, 0.0);
    let (alerts, _) = play(0, 5 * DAY, change);
    assert!(alerts.iter().all(|it| it.since < 2 * DAY), "{alerts:?}");
}

#[test]
fn accepted_problem_does_not_hide_a_younger_one() {
    let change: Change = |w, t| {
        w.ops[STOCK].ms = when(t >= T, 300.0, 15.0);
        w.ops[DB].ms = when(t >= T + 5 * HOUR, 400.0, 4.0);
    };
    let (alerts, _) = play(0, T + 12 * HOUR, change);
    let ends = alerts
        .iter()
        .map(|it| (&*it.service, (it.until - T) / HOUR));
    assert!(ends.eq([("stock", 11), ("db", 11)]), "{alerts:?}");
}

#[test]
fn upgrade_keeps_accepted_failures() {
    let change: Change = |w, _| (w.upgrade_at, w.ops[GATEWAY].errors) = (7 * HOUR, 0.24);
    let (alerts, _) = play(0, 8 * HOUR, change);
    assert!(alerts.iter().all(|it| it.until < 7 * HOUR), "{alerts:?}");
}

#[test]
fn last_failure_of_a_removed_service_is_forgotten() {
    let change: Change = |w, t| match t {
        0 => w.add("preview", Server, 20.0, &[]).errors = 1.0,
        _ => w.ops[ADDED].every = u32::from(t == T),
    };
    shop(0).play(T + 3 * HOUR, change, |verdict, now| {
        assert!(
            now < T + 150 * MINUTE || !verdict.has_too_few_requests,
            "{now}"
        );
    });
}

#[test]
fn tenant_that_serves_requests_only_once_an_hour_is_soon_known_for_it() {
    let change: Change = |w, t| w.ops[GATEWAY].rate = when(t % HOUR < 4 * MINUTE, 2.0, 0.0);
    assert_eq!(play(0, 9 * HOUR, change).0.len(), 1);
}

#[test]
fn only_job_is_missed_after_a_day_without_pauses() {
    let change: Change = |w, t| {
        (w.ops[GATEWAY].kind, w.ops[GATEWAY].calls) = (Job, vec![]);
        w.ops[GATEWAY].rate = when(t < 24 * HOUR, 1.0, 0.0);
    };
    assert_eq!(play(0, 25 * HOUR, change).0.len(), 1);
}

#[test]
fn state_is_not_ok_with_too_few_requests() {
    let rare: Change = |w, _| (w.ops[GATEWAY].rate, w.ops[GATEWAY].every) = (0.0, MINUTE);
    let failed_once: Change = |w, t| {
        if t == T {
            let job = w.add("export", Job, 200.0, &[]);
            (job.every, job.errors) = (HOUR, 1.0);
        }
    };
    for change in [rare, failed_once] {
        shop(0).play(T + 30 * MINUTE, change, |verdict, now| {
            let cannot_tell = verdict.state == State::Unclear && verdict.has_too_few_requests;
            assert!(now < T + MINUTE || cannot_tell, "{now}: {verdict:?}");
        });
    }
}
