//! Delta temporality across resets, retries, restarts and moves: no increase is sent twice.

use super::*;

const WITHOUT_BASELINE: &str = "samples_dropped_total no_delta_baseline";

fn increases(expected: &[&str]) -> Vec<String> {
    let line = |rest| format!("size_total[] sum/delta {rest}");
    expected.iter().map(line).collect()
}

/// Waits until the destination has failed for a while.
async fn fail(fixture: &Fixture) {
    assert_ne!(fixture.remote_write.flush(Duration::from_secs(60)).await, 0);
}

/// Ends a process, as a planned stop or as a crash, and starts the next one.
pub(super) async fn restart(
    fixture: Fixture,
    settings: &serde_json::Value,
    is_planned: bool,
) -> Fixture {
    fixture.remote_write.stop_and_wait().await;
    if is_planned {
        fixture.remote_write.sync();
    }
    let directory = fixture.stop().await;
    start_in(directory, Clock::system(), vec![settings.clone()], false)
}

#[tokio::test]
async fn data_points_have_the_increases_since_the_previous_collection() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    let at = |time_ms| Collection::at(&writer, time_ms).row(&[]);
    let first = at(10).counter(2.0).classic([1.0, 3.0, 7.0], 9.5);
    first
        .native(STARTED_MS, 3, &[1.0, 0.0, 6.0], 9.5)
        .gauge(1.0)
        .commit();
    fixture.flush().await;
    let want = [
        "size_total[] sum/delta 2..10 2",
        "took_seconds[s] histogram/delta 2..10 7 Some(9.5) [0.5, 1.0] [1, 2, 4] #7",
        "latency[] exponential/delta 2..10 7 Some(9.5) scale 3 from 0 [1, 0, 6]",
        "info[] gauge 0..10 1",
    ];
    assert_eq!(destination.take(), want);

    // The counter is unchanged, and the native histogram has wider buckets.
    let second = at(20).counter(2.0).classic([1.0, 5.0, 9.0], 11.0);
    second.native(STARTED_MS, 2, &[1.0, 8.0], 11.0).commit();
    // The native histogram restarts with more than it had.
    at(30)
        .counter(5.0)
        .native(25, 2, &[2.0, 9.0], 12.0)
        .commit();
    fixture.flush().await;
    let want = [
        "took_seconds[s] histogram/delta 10..20 2 Some(1.5) [0.5, 1.0] [0, 2, 0]",
        "latency[] exponential/delta 10..20 2 Some(1.5) scale 2 from 1 [2]",
        "latency[] exponential/delta 20..30 11 Some(12.0) scale 2 from 0 [2, 9]",
        "size_total[] sum/delta 20..30 3",
    ];
    assert_eq!(destination.take(), want);

    let last = at(40).counter(ENDED).classic([ENDED; 3], ENDED);
    last.native(0, 0, &[], ENDED).commit();
    fixture.flush().await;
    assert!(destination.requests.lock().is_empty());
    assert_eq!(writer.tenant.queues()[0].baselines.all(), []);
    assert_eq!(fixture.count("samples_sent_total"), 15 + 7 + 2 + 7);
}

#[tokio::test]
async fn every_increase_arrives_once_while_requests_of_several_shards_fail() {
    let (destination, mut settings) = OtlpDestination::start("delta").await;
    settings["queue_config"]["min_shards"] = json!(3);
    settings["queue_config"]["max_samples_per_send"] = json!(5);
    let requests = std::sync::atomic::AtomicU64::new(0);
    destination.set_rule(move |_| {
        let fails = requests.fetch_add(1, Ordering::Relaxed) % 7 == 3;
        fails.then(|| response_with(504, &[], ""))
    });
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    let mut want = Vec::new();
    for time in 1..=20 {
        let mut collection = Collection::at(&writer, time * 10);
        for row in 0..10 {
            collection = collection
                .row(&[("n", &row.to_string())])
                .counter((time * time) as f64);
            let (start, increase) = (((time - 1) * 10).max(2), 2 * time - 1);
            want.push(format!(
                "size_total[] sum/delta n={row} {start}..{time}0 {increase}"
            ));
        }
        collection.commit();
    }
    while fixture.remote_write.flush(Duration::from_secs(60)).await > 0 {
        tokio::task::yield_now().await;
    }
    // A request that failed may have been stored, so it must have had the same data points.
    let all = destination.requests.lock().clone();
    assert!(all.iter().any(|(status, _)| *status == 504));
    assert!(
        all.iter()
            .flat_map(|(_, it)| lines(it))
            .all(|line| want.contains(&line))
    );
    let mut got = destination.take();
    got.sort();
    want.sort();
    assert_eq!(got, want);
    assert_eq!(fixture.count("samples_sent_total"), 210);
}

#[tokio::test]
async fn requests_grow_again_after_an_outage_although_few_series_change() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    for (time, failures) in [(1, 0), (2, 20), (3, 0)] {
        destination.take();
        let requests = std::sync::atomic::AtomicU64::new(0);
        destination.set_rule(move |_| {
            let fails = requests.fetch_add(1, Ordering::Relaxed) < failures;
            fails.then(|| response_with(503, &[], ""))
        });
        let mut collection = Collection::at(&writer, time * 10);
        for row in 0..2_048 {
            let value = if row % 8 == 0 { time } else { 1 };
            collection = collection
                .row(&[("n", &row.to_string())])
                .counter(value as f64);
        }
        collection.commit();
        while fixture.remote_write.flush(Duration::from_secs(60)).await > 0 {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(destination.requests.lock().len(), 1);
    assert_eq!(destination.take().len(), 256);
}

#[tokio::test]
async fn increase_of_a_rejected_request_is_not_sent_again() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    for (status, time_ms, value) in [(200, 10, 1.0), (400, 20, 3.0), (200, 30, 7.0)] {
        destination.respond_with(status);
        write_counter(&writer, time_ms, value);
        fixture.flush().await;
    }
    assert_eq!(destination.take(), increases(&["2..10 1", "20..30 4"]));
}

#[tokio::test]
async fn increase_of_samples_that_left_the_spool_is_not_sent_again() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    write_counter(&writer, 10, 1.0);
    fixture.flush().await;
    destination.respond_with(504);
    write_counter(&writer, 20, 3.0);
    fail(&fixture).await;
    // Samples that are in a request at this moment are not skipped.
    let (tenant, reason) = (&writer.tenant, DropReason::SpoolAge);
    while tenant.skip_to(tenant.spool.extent().end, reason) == 0 {
        tokio::task::yield_now().await;
    }
    destination.respond_with(200);
    write_counter(&writer, 30, 7.0);
    write_counter(&writer, 40, 15.0);
    while fixture.remote_write.flush(Duration::from_secs(60)).await > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(destination.take(), increases(&["2..10 1", "30..40 8"]));
}

#[tokio::test]
async fn planned_stop_loses_nothing_and_a_crash_one_collection() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let first = start(vec![settings.clone()], false);
    let writer = first.writer("acme");
    write_counter(&writer, 10, 1.0);
    first.flush().await;
    destination.respond_with(503);
    write_counter(&writer, 20, 3.0);
    fail(&first).await;
    let second = restart(first, &settings, true).await;
    drop(writer);

    destination.respond_with(200);
    let writer = second.writer("acme");
    write_counter(&writer, 30, 7.0);
    second.flush().await;
    assert_eq!(
        destination.take(),
        increases(&["2..10 1", "10..20 2", "20..30 4"])
    );
    let third = restart(second, &settings, false).await;
    drop(writer);

    let writer = third.writer("acme");
    write_counter(&writer, 40, 15.0);
    write_counter(&writer, 50, 31.0);
    third.flush().await;
    assert_eq!(destination.take(), increases(&["40..50 16"]));
    assert_eq!(third.count(WITHOUT_BASELINE), 1);
}

#[tokio::test]
async fn increases_that_another_home_has_sent_are_left_out_also_after_a_restart() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    destination.respond_with(503);
    let first = start(vec![settings.clone()], false);
    let writer = first.writer("acme");
    write_counter(&writer, 10, 1.0);
    writer.take_over(35, &[]);
    write_counter(&writer, 40, 15.0);
    write_counter(&writer, 50, 31.0);
    let second = restart(first, &settings, true).await;
    drop(writer);

    destination.respond_with(200);
    let _writer = second.writer("acme");
    second.flush().await;
    assert_eq!(destination.take(), increases(&["2..10 1", "40..50 16"]));
    assert_eq!(second.count(WITHOUT_BASELINE), 1);
}

#[tokio::test]
async fn increases_that_were_sent_as_totals_are_left_out() {
    let (destination, mut settings) = OtlpDestination::start("delta").await;
    let mut fixture = start(vec![settings.clone()], false);
    let writer = fixture.writer("acme");
    for (temporality, time_ms) in [
        ("delta", 10),
        ("cumulative", 20),
        ("delta", 30),
        ("delta", 40),
    ] {
        settings["temporality"] = json!(temporality);
        fixture.destinations.endpoints = [serde_json::from_value(settings.clone()).unwrap()].into();
        writer.set_destinations(&fixture.destinations);
        write_counter(&writer, time_ms, time_ms as f64);
        fixture.flush().await;
    }
    let want = [
        "size_total[] sum/delta 2..10 10",
        "size_total[] sum/total 5..20 20",
        "size_total[] sum/delta 30..40 10",
    ];
    assert_eq!(destination.take(), want);
}

#[tokio::test]
async fn increase_of_samples_that_become_too_old_between_attempts_is_not_sent_again() {
    let (destination, mut settings) = OtlpDestination::start("delta").await;
    settings["queue_config"]["sample_age_limit"] = json!("1m");
    let clock = Clock::manual(50_000_000_000);
    let fixture = start_at(clock.clone(), vec![settings], false);
    let writer = fixture.writer("acme");
    write_counter(&writer, 10, 1.0);
    fixture.flush().await;
    destination.respond_with(504);
    write_counter(&writer, 20, 3.0);
    write_counter(&writer, 30_000, 7.0);
    write_counter(&writer, 40_000, 15.0);
    fail(&fixture).await;
    fail(&fixture).await;
    // Requests from before the clock moves may still be under way.
    destination.set_rule(|request| {
        let is_old = lines(request).iter().any(|line| line.contains("10..20 "));
        is_old.then(|| response_with(504, &[], ""))
    });
    clock.set(70_000_000_000);
    while fixture.remote_write.flush(Duration::from_secs(60)).await > 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        destination.take(),
        increases(&["2..10 1", "30000..40000 8"])
    );
}

#[tokio::test]
async fn unchanged_samples_need_no_request_and_do_not_end_a_back_off() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    write_counter(&writer, 10, 1.0);
    fixture.flush().await;
    assert_eq!(destination.take(), increases(&["2..10 1"]));
    let queue = writer.tenant.queues().remove(0);
    queue.record_failure(None);
    write_counter(&writer, 20, 1.0);
    fixture.flush().await;
    assert!(destination.requests.lock().is_empty());
    assert_eq!(queue.failures(), 1);
    write_counter(&writer, 30, 2.0);
    fixture.flush().await;
    assert_eq!(queue.failures(), 0);
}

/// The model: an increase arrives once, unless a move since the previous collection had no baselines.
#[tokio::test]
async fn only_moves_without_baselines_lose_a_collection() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let nodes = [(); 3].map(|()| start(vec![settings.clone()], false));
    let writers = nodes.each_ref().map(|node| node.writer("acme"));
    write_counter(&writers[0], 10, 10.0);
    nodes[0].flush().await;
    destination.take();
    let (mut home, mut last_ms, mut has_baseline) = (0, 10, true);
    for time_ms in 11..200_i64 {
        let random = xxhash_rust::xxh3::xxh3_64(&time_ms.to_le_bytes()) as usize;
        if random % 8 < 4 {
            write_counter(&writers[home], time_ms, time_ms as f64);
            nodes[home].flush().await;
            let increase = format!("{last_ms}..{time_ms} {}", time_ms - last_ms);
            let want = has_baseline.then_some(increase.as_str());
            assert_eq!(destination.take(), increases(want.as_slice()), "{time_ms}");
            (last_ms, has_baseline) = (time_ms, true);
        } else {
            let mut baselines = writers[home].export_baselines();
            if random % 8 == 7 {
                (baselines, has_baseline) = (Vec::new(), false);
            }
            home = random / 8 % nodes.len();
            writers[home].take_over(time_ms, &baselines);
        }
    }
}

#[tokio::test]
async fn baselines_do_not_move_while_samples_are_pending() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    write_counter(&writer, 10, 1.0);
    fixture.flush().await;
    let delivered = writer.export_baselines();
    destination.respond_with(503);
    write_counter(&writer, 20, 3.0);
    assert!(!delivered.is_empty() && writer.export_baselines().is_empty());
    assert_eq!(writer.tenant.import_baselines(&delivered), None);
}

/// A home steps down, writes fallback series, and becomes the home again.
#[tokio::test]
async fn fallback_series_have_their_own_baselines_and_keep_those_of_the_home() {
    let (destination, settings) = OtlpDestination::start("delta").await;
    let fixture = start(vec![settings], false);
    let writer = fixture.writer("acme");
    let write_fallback = |time_ms, value| {
        let label = [("spanmill_fallback".to_owned(), "g-1".to_owned())];
        let collection = Collection {
            append: writer.append(&label, "traceID"),
            time_ms,
            is_new: false,
        };
        collection.row(&[]).counter(value).commit();
    };
    write_counter(&writer, 10, 1.0);
    fixture.flush().await;
    let baselines = writer.export_baselines();
    for (time_ms, value) in [(20, 0.0), (30, 4.0), (40, 12.0)] {
        write_fallback(time_ms, value);
    }
    fixture.flush().await;
    writer.take_over(45, &baselines);
    write_fallback(45, 12.0);
    write_fallback(46, ENDED);
    write_counter(&writer, 50, 3.0);
    fixture.flush().await;
    let want = [
        "2..10 1",
        "spanmill_fallback=g-1 20..30 4",
        "spanmill_fallback=g-1 30..40 8",
        "10..50 2",
    ];
    assert_eq!(destination.take(), increases(&want));
}
