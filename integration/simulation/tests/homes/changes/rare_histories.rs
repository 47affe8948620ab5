//! Histories that the random test reaches only once in several hundred cases.

use super::settings::Change;
use super::traffic::Burst;
use super::{Event, check};

fn change(path: &str, value: usize) -> Event {
    let change = Change::of(path, value);
    Event::Change { tenant: 0, change }
}

fn send(burst: Burst) -> Event {
    Event::Send {
        tenant: 0,
        node: 0,
        burst,
    }
}

#[test]
fn errors_of_a_helper_stay_errors_at_the_limit_when_the_status_is_relabelled() {
    // One rule rewrites the value, the other moves errors to a label that successes lack.
    for rules in [0, 2] {
        let history = [
            change("max_active_series", 0),
            send(Burst::one_call(0).failing()),
            change("spans.relabel_configs", rules),
            send(Burst::one_call(0)),
        ];
        check(true, false, &history).unwrap();
    }
}

#[test]
fn scraper_gets_the_zero_of_a_metric_after_the_last_value_of_a_life_that_waits() {
    let (call, undo) = (send(Burst::one_call(0)), Event::Undo { tenant: 0 });
    let scrape = Event::Scrape {
        tenant: 0,
        address: false,
    };
    let other = Event::Send {
        tenant: 1,
        node: 0,
        burst: Burst::one_call(0),
    };
    let mut history = vec![call.clone(); 4];
    history.extend([
        change("spans.metric_names", 1),
        scrape.clone(),
        other,
        scrape,
    ]);
    history.extend([call.clone(), undo.clone(), call.clone()]);
    history.extend([change("processors", 2), call.clone(), undo, call]);
    check(false, true, &history).unwrap();
}

/// The home collects once more when it steps down, because a series has begun again that its scraper still waits for.
#[test]
fn replaced_home_ends_no_idle_series_whose_samples_are_unwritten() {
    let send = |tenant, node, service| Event::Send {
        tenant,
        node,
        burst: Burst::one_call(service),
    };
    let history = [
        Event::Wait { millis: 800 },
        send(0, 0, 0),
        send(0, 0, 0),
        send(0, 0, 0),
        send(1, 0, 0),
        send(0, 1, 0),
        Event::Wait { millis: 600 },
        Event::Restart { node: 2 },
        send(1, 0, 1),
        Event::Change {
            tenant: 1,
            change: Change::of("registry.stale_duration", 0),
        },
        Event::Scrape {
            tenant: 0,
            address: false,
        },
        send(1, 0, 0),
        Event::Stall {
            node: 2,
            are_two: false,
            millis: 2_000,
        },
        send(0, 0, 0),
    ];
    check(true, true, &history).unwrap();
}

/// The new home restores a table that the new settings lack, and then gets late counts for it.
#[test]
fn errors_stay_errors_at_the_limit_when_a_tenant_moves_while_its_metrics_are_renamed() {
    let call = |tenant, node| Event::Send {
        tenant,
        node,
        burst: Burst::one_call(0),
    };
    let stall = |node, millis| Event::Stall {
        node,
        are_two: false,
        millis,
    };
    let wait = |millis| Event::Wait { millis };
    let mut history = vec![
        wait(1_000),
        call(0, 0),
        call(0, 0),
        call(1, 0),
        wait(1_100),
        call(0, 1),
    ];
    history.extend([
        stall(0, 800),
        call(0, 0),
        stall(2, 2_400),
        call(0, 0),
        call(1, 0),
        wait(1_100),
        wait(2_200),
    ]);
    history.push(send(Burst::one_call(0).failing()));
    history.extend([
        change("max_active_series", 0),
        change("spans.metric_names", 0),
    ]);
    check(true, false, &history).unwrap();
}

#[test]
fn stop_writes_series_that_wait_for_the_end_of_an_earlier_life() {
    let history = [
        send(Burst::one_call(0).failing()),
        change("spans.calls_dimensions", 1),
        send(Burst::one_call(0).failing()),
        Event::Undo { tenant: 0 },
        send(Burst::one_call(0)),
        change("generate_native_histograms", 0),
        Event::Wait { millis: 700 },
        Event::Restart { node: 0 },
    ];
    check(false, false, &history).unwrap();
}
