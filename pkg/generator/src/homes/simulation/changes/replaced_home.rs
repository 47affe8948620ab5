//! Histories in which a home is replaced while it holds a collection.

use super::settings::Change;
use super::traffic::Burst;
use super::{Event, Run};

/// Returns a cluster whose first generator is the home. Its next collection has zeros, and with `renames` last values.
fn start(renames: bool) -> Run {
    let change = |path| Event::Change {
        tenant: 0,
        change: Change::of(path, 0),
    };
    let send = |service| Event::Send {
        tenant: 0,
        node: 0,
        burst: Burst::one_call(service),
    };
    let mut run = Run::new(true, false);
    let history = [
        change("home_generator"),
        send(0),
        Event::Wait { millis: 5_000 },
        send(1),
    ];
    let rename = [change("spans.calls_metric_name"), send(2)];
    for event in history.iter().chain(rename.iter().filter(|_| renames)) {
        run.play(event);
    }
    let home = run.deployment.generators()[0]
        .tenants
        .get(&run.tenants[0].id);
    assert!(home.unwrap().is_home());
    run
}

#[test]
fn successor_writes_the_samples_of_a_final_state() {
    for has_collected in [true, false] {
        let mut run = start(true);
        let homes = run.deployment.generators()[0].homes().unwrap();
        let (tenant, now) = (&run.tenants[0].id, run.deployment.now());
        if has_collected {
            homes.collect(tenant, now);
        }
        homes.with_tenant(tenant, now, |step| step.step_down(None));
        run.check_totals().unwrap();
        assert_eq!(run.reports, [0; 3]);
    }
}

/// The copy is from before the collection, so the successor writes the zeros itself. Only last values are lost.
#[test]
fn home_that_is_cut_off_reports_its_collection_only_if_counts_are_lost() {
    for renames in [false, true] {
        let mut run = start(renames);
        run.play(&Event::Mute {
            node: 0,
            millis: 8_000,
        });
        run.check_totals().unwrap();
        assert_eq!(run.reports[0] > 0, renames);
    }
}
