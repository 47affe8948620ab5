//! Histories in which a home is replaced, or its tenant almost deleted, while it holds a collection.

use std::time::Duration;

use bytes::Bytes;
use generator::TenantDeletionError;
use generator::simulation_access::{Homes, Tenants};
use prost::Message as _;
use proto::cluster::TenantState;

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
    let home = Tenants::of(&run.deployment.generators()[0]).get(&run.tenants[0].id);
    assert!(home.unwrap().is_home());
    run
}

#[test]
fn successor_writes_the_samples_of_a_final_state() {
    for has_collected in [true, false] {
        let mut run = start(true);
        let homes = Homes::of(&run.deployment.generators()[0]).unwrap();
        let (tenant, now) = (&run.tenants[0].id, run.deployment.now());
        if has_collected {
            homes.collect(tenant, now);
        }
        homes
            .internals()
            .with_tenant(tenant, now, |step| step.step_down(None));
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

#[test]
fn final_state_has_at_most_six_collections_and_reports_further_ones() {
    for (inherited, reports) in [(6, 0), (7, 1)] {
        let run = start(true);
        let homes = Homes::of(&run.deployment.generators()[0]).unwrap();
        let last =
            homes
                .internals()
                .with_tenant(&run.tenants[0].id, run.deployment.now(), |step| {
                    let first = step.host.become_helper().unwrap();
                    let mut state = TenantState::decode(first.body).unwrap();
                    state.unwritten = vec![state.unwritten[0].clone(); inherited];
                    let body = Bytes::from(state.encode_to_vec());
                    let has_continued = step.host.become_home(Some(&body), first.last_sample_ms);
                    assert_eq!(has_continued, Some(true));
                    step.host.become_helper().unwrap()
                });
        assert_eq!(TenantState::decode(last.body).unwrap().unwritten.len(), 6);
        assert_eq!(run.deployment.reports().0, reports);
    }
}

#[test]
fn refused_deletion_keeps_the_held_samples() {
    let mut run = start(true);
    let generator = run.deployment.generators().remove(0);
    let (tenant, now) = (&run.tenants[0].id, run.deployment.now());
    let in_use = Tenants::of(&generator).get(tenant).unwrap();
    Homes::of(&generator).unwrap().collect(tenant, now);
    assert!(!in_use.has_pending_changes());
    let mut deletion = generator.begin_deletion(tenant).unwrap();
    let ended = deletion.end_series(Duration::ZERO);
    assert_eq!(ended, Err(TenantDeletionError::InUse));
    drop((deletion, in_use));
    run.check_totals().unwrap();
    assert_eq!(run.reports, [0; 3]);
}
