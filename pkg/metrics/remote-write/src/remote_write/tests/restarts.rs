//! Samples that one process leaves in the spool, and the next one sends.

use super::*;

fn down(_: &pb::WriteRequest) -> Option<Response> {
    Some(response_with(503, &[], "down"))
}

#[tokio::test]
async fn next_process_sends_exactly_the_pending_samples_in_order() {
    let (destination, url) = TestDestination::start([]).await;
    let first = start(vec![endpoint_of_ones(&url)], true);
    let writer = first.writer("acme");
    write_one(&writer, 1.0);
    first.flush().await;
    destination.set_rule(down);
    for value in [2.0, 3.0] {
        write_one(&writer, value);
    }
    drop(writer);
    assert_eq!(first.remote_write.flush(Duration::from_secs(60)).await, 2);
    let directory = first.stop().await;

    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let next = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        true,
    );
    assert!(
        destination.values().is_empty(),
        "nobody has said where it goes"
    );
    let destinations = next.destinations.clone();
    next.remote_write.resume(|tenant| {
        assert_eq!(tenant.as_str(), "acme");
        destinations.clone()
    });
    next.flush().await;
    assert_eq!(destination.values(), [2.0, 3.0]);
    assert_eq!(destination.requests.lock()[0].0["x-scope-orgid"], "acme");
    let writer = next.writer("acme");
    assert_eq!(writer.newest_ms(), Some(point(3.0).timestamp_ms));
    write_one(&writer, 4.0);
    next.flush().await;
    assert_eq!(destination.values(), [2.0, 3.0, 4.0]);
}

/// A tenant that does not come back is forgotten, but a scrape must see what was sent for it.
#[tokio::test]
async fn counts_of_the_last_process_stay_for_a_sweep_after_their_delivery() {
    let (destination, url) = TestDestination::ruled(down).await;
    let first = start(vec![endpoint_of_ones(&url)], true);
    write_one(&first.writer("acme"), 1.0);
    first.remote_write.flush(Duration::from_secs(60)).await;
    let directory = first.stop().await;

    destination.set_rule(|_| None);
    let next = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        true,
    );
    next.remote_write.resume(|_| next.destinations.clone());
    next.flush().await;
    next.remote_write.0.sweep();
    assert_eq!(next.count("samples_sent_total"), 1);
    next.remote_write.0.sweep();
    assert_eq!(next.count("samples_sent_total"), 0);
}

/// Returns the directory of a process that has delivered the sample 1.0.
async fn delivered(url: &str) -> tempfile::TempDir {
    let first = start(vec![endpoint_of_ones(url)], true);
    let writer = first.writer("acme");
    write_one(&writer, 1.0);
    first.flush().await;
    first.remote_write.sync();
    drop(writer);
    first.stop().await
}

#[tokio::test]
async fn tenant_without_pending_samples_is_opened_by_its_next_writer() {
    let (destination, url) = TestDestination::start([]).await;
    let endpoints = vec![endpoint_of_ones(&url)];
    let next = start_in(delivered(&url).await, Clock::system(), endpoints, true);
    next.remote_write
        .resume(|tenant| panic!("{tenant} has nothing to send"));
    let writer = next.writer("acme");
    assert_eq!(writer.newest_ms(), Some(point(1.0).timestamp_ms));
    write_one(&writer, 2.0);
    next.flush().await;
    assert_eq!(destination.values(), [1.0, 2.0]);
}

#[tokio::test]
async fn tenant_that_is_deleted_before_it_writes_starts_anew() {
    let (_, url) = TestDestination::start([]).await;
    let now_ms = point(5.0).timestamp_ms;
    let clock = Clock::manual(now_ms.unsigned_abs() * 1_000_000);
    let endpoints = vec![endpoint_of_ones(&url)];
    let next = start_in(delivered(&url).await, clock, endpoints, true);
    next.remote_write.delete_tenant(&id("acme")).unwrap();
    assert_eq!(next.writer("acme").newest_ms(), Some(now_ms));
}

/// A crash leaves only what the process has written to files.
#[tokio::test]
async fn samples_acknowledged_before_a_crash_are_not_sent_again() {
    let (destination, url) = TestDestination::start([]).await;
    let crashed = start(vec![endpoint_of_ones(&url)], false);
    let writer = crashed.writer("acme");
    write_one(&writer, 1.0);
    crashed.flush().await;
    destination.set_rule(down);
    write_one(&writer, 2.0);
    assert_eq!(crashed.remote_write.flush(Duration::from_secs(60)).await, 1);
    // A copy of its directory, made while it is running, is what a crash would leave.
    let left = tempfile::tempdir().unwrap();
    let tenant = id("acme").directory();
    std::fs::create_dir(left.path().join(&tenant)).unwrap();
    for file in std::fs::read_dir(crashed.directory.path().join(&tenant)).unwrap() {
        let file = file.unwrap();
        let copy = left.path().join(&tenant).join(file.file_name());
        std::fs::copy(file.path(), copy).unwrap();
    }
    crashed.stop().await;

    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let next = start_in(left, Clock::system(), vec![endpoint_of_ones(&url)], false);
    next.remote_write.resume(|_| next.destinations.clone());
    next.flush().await;
    assert_eq!(destination.values(), [2.0]);
}

#[tokio::test]
async fn without_a_cursor_everything_in_the_spool_is_sent_again() {
    for damage in [Some(&b""[..]), Some(b"spancurs garbage"), None] {
        let (destination, url) = TestDestination::start([]).await;
        let first = start(vec![endpoint_of_ones(&url)], false);
        let writer = first.writer("acme");
        for value in [1.0, 2.0] {
            write_one(&writer, value);
        }
        first.flush().await;
        destination.set_rule(down);
        write_one(&writer, 3.0);
        drop(writer);
        let directory = first.stop().await;
        for file in std::fs::read_dir(directory.path().join(id("acme").directory())).unwrap() {
            let path = file.unwrap().path();
            if path
                .extension()
                .is_some_and(|extension| extension == "cursor")
            {
                match damage {
                    Some(bytes) => std::fs::write(path, bytes).unwrap(),
                    None => std::fs::remove_file(path).unwrap(),
                }
            }
        }
        destination.set_rule(|_| None);
        destination.requests.lock().clear();
        let next = start_in(
            directory,
            Clock::system(),
            vec![endpoint_of_ones(&url)],
            false,
        );
        next.remote_write.resume(|_| next.destinations.clone());
        next.flush().await;
        assert_eq!(destination.values(), [1.0, 2.0, 3.0], "{damage:?}");
        let unreadable = next.metric("spool_unreadable_files_total").unwrap();
        assert_eq!(unreadable, if damage.is_some() { "1" } else { "0" });
    }
}

/// The destination still has the tenant's series, and rejects earlier samples.
#[tokio::test]
async fn samples_of_a_tenant_that_returns_after_its_deletion_are_later_than_the_old_ones() {
    for now_ms in [point(6.0).timestamp_ms, point(8.0).timestamp_ms] {
        let (destination, url) = TestDestination::start([]).await;
        let is_known = now_ms < point(7.0).timestamp_ms;
        if is_known {
            destination.set_rule(down);
        }
        let clock = Clock::manual(now_ms.unsigned_abs() * 1_000_000);
        let fixture = start_at(clock, vec![endpoint_of_ones(&url)], true);
        let writer = fixture.writer("acme");
        assert_eq!(writer.newest_ms(), None);
        write_one(&writer, 7.0);
        drop(writer);
        if !is_known {
            // Then nothing of the tenant is in memory.
            fixture.flush().await;
        }
        fixture.remote_write.delete_tenant(&id("acme")).unwrap();
        let newest_ms = fixture.writer("acme").newest_ms();
        let want = point(7.0).timestamp_ms.max(now_ms);
        assert_eq!(newest_ms, Some(want));
    }
}

#[tokio::test]
async fn damaged_samples_are_counted_and_the_others_arrive() {
    let (destination, url) = TestDestination::ruled(down).await;
    let first = start(vec![endpoint_of_ones(&url)], false);
    let writer = first.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        write_one(&writer, value);
    }
    drop(writer);
    let directory = first.stop().await;
    let tenant = directory.path().join(id("acme").directory());
    for file in std::fs::read_dir(tenant).unwrap() {
        let path = file.unwrap().path();
        if path
            .extension()
            .is_some_and(|extension| extension == "segment")
        {
            let mut bytes = std::fs::read(&path).unwrap();
            // The last record is 3.0's, of 70 bytes or so, and before it is 2.0's.
            let place = bytes.len() - 100;
            bytes[place] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let next = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        false,
    );
    next.remote_write.resume(|_| next.destinations.clone());
    let writer = next.writer("acme");
    next.flush().await;
    assert_eq!(destination.values(), [1.0, 3.0]);
    assert_eq!(next.count("samples_dropped_total damaged"), 1);
    assert_eq!(next.count("samples_sent_total"), 2);
    drop(writer);
}

/// A power failure has lost samples that had been read already, and no later sample shows the gap.
#[tokio::test]
async fn samples_that_are_missing_at_the_end_are_counted_and_not_waited_for() {
    let (destination, url) = TestDestination::ruled(down).await;
    let first = start(vec![endpoint_of_ones(&url)], false);
    let writer = first.writer("acme");
    for value in [1.0, 2.0, 3.0] {
        write_one(&writer, value);
    }
    drop(writer);
    // All samples have been read when the flush returns.
    assert_eq!(first.remote_write.flush(Duration::from_secs(60)).await, 3);
    let directory = first.stop().await;
    let tenant = directory.path().join(id("acme").directory());
    for file in std::fs::read_dir(&tenant).unwrap() {
        let path = file.unwrap().path();
        if path.extension().unwrap() == "segment" {
            let file = std::fs::File::options().write(true).open(path).unwrap();
            file.set_len(file.metadata().unwrap().len() - 10).unwrap();
        }
    }
    let (_, found) = crate::inspect::inspect(directory.path()).unwrap().remove(0);
    assert_eq!((found.samples, found.missing), (2, 1));
    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let next = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        false,
    );
    let writer = next.writer("acme");
    next.flush().await;
    assert_eq!(destination.values(), [1.0, 2.0]);
    assert_eq!(next.count("samples_dropped_total damaged"), 1);
    write_one(&writer, 4.0);
    next.flush().await;
    assert_eq!(destination.values(), [1.0, 2.0, 4.0]);
    assert_eq!(next.count("samples_dropped_total damaged"), 1);
}

/// The cursor is saved before the first request ends.
#[tokio::test]
async fn crash_before_the_first_response_loses_no_samples() {
    let (fast, fast_url) = TestDestination::start([]).await;
    let (slow, slow_url) = TestDestination::start([]).await;
    // Requests to it get no response.
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hanging_url = format!("http://{}/", nobody.local_addr().unwrap());
    let named = |name: &str, url: &str| {
        let mut settings = endpoint_of_ones(url);
        settings["name"] = json!(name);
        settings
    };
    let crashed = start(
        vec![named("fast", &fast_url), named("slow", &hanging_url)],
        false,
    );
    let writer = crashed.writer("acme");
    write_one(&writer, 1.0);
    while fast.values().is_empty() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    while crashed.remote_write.flush(Duration::ZERO).await > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let left = tempfile::tempdir().unwrap();
    let tenant = id("acme").directory();
    std::fs::create_dir(left.path().join(&tenant)).unwrap();
    for file in std::fs::read_dir(crashed.directory.path().join(&tenant)).unwrap() {
        let file = file.unwrap();
        let copy = left.path().join(&tenant).join(file.file_name());
        std::fs::copy(file.path(), copy).unwrap();
    }
    let settings = vec![named("fast", &fast_url), named("slow", &slow_url)];
    let next = start_in(left, Clock::system(), settings, false);
    next.remote_write.resume(|_| next.destinations.clone());
    next.flush().await;
    assert_eq!(slow.values(), [1.0]);
    assert_eq!(fast.values(), [1.0]);
}

/// As if the file with the tenant's settings were missing at the start.
#[tokio::test]
async fn pending_samples_wait_for_a_destination() {
    let (destination, url) = TestDestination::ruled(down).await;
    let first = start(vec![endpoint_of_ones(&url)], false);
    let writer = first.writer("acme");
    write_one(&writer, 1.0);
    assert_eq!(first.remote_write.flush(Duration::from_secs(60)).await, 1);
    drop(writer);
    let directory = first.stop().await;
    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let settings = vec![endpoint_of_ones(&url)];
    let next = start_in(directory, Clock::system(), settings, false);
    next.remote_write.resume(|_| TenantDestinations::default());
    let nowhere = TenantDestinations::default();
    let writer = next.remote_write.writer(&id("acme"), &nowhere);
    write_one(&writer, 2.0);
    next.flush().await;
    assert!(destination.values().is_empty());
    writer.set_destinations(&next.destinations);
    write_one(&writer, 3.0);
    next.flush().await;
    assert_eq!(destination.values(), [1.0, 3.0]);
}

fn segments(directory: &std::path::Path) -> usize {
    let tenant = directory.join(id("acme").directory());
    let files = std::fs::read_dir(tenant).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.ends_with(".cursor")).count()
}

#[tokio::test]
async fn stop_removes_delivered_samples_and_keeps_the_others() {
    let (destination, url) = TestDestination::start([]).await;
    let first = start(vec![endpoint_of_ones(&url)], false);
    let writer = first.writer("acme");
    write_one(&writer, 1.0);
    first.flush().await;
    first.remote_write.stop();
    assert_eq!(segments(first.directory.path()), 1);
    first.remote_write.sync();
    assert_eq!(segments(first.directory.path()), 0);
    drop(writer);
    let directory = first.stop().await;

    destination.set_rule(down);
    let next = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        false,
    );
    next.remote_write.resume(|_| next.destinations.clone());
    let writer = next.writer("acme");
    assert_eq!(writer.newest_ms(), Some(point(1.0).timestamp_ms));
    write_one(&writer, 2.0);
    assert_eq!(next.remote_write.flush(Duration::from_secs(60)).await, 1);
    next.remote_write.stop();
    next.remote_write.sync();
    assert_eq!(segments(next.directory.path()), 1);
    drop(writer);
    let directory = next.stop().await;

    destination.set_rule(|_| None);
    destination.requests.lock().clear();
    let last = start_in(
        directory,
        Clock::system(),
        vec![endpoint_of_ones(&url)],
        false,
    );
    last.remote_write.resume(|_| last.destinations.clone());
    last.flush().await;
    assert_eq!(destination.values(), [2.0]);
}

/// All samples share a segment. The pause before the outage is no lag either.
#[tokio::test]
async fn lag_is_the_age_of_the_oldest_undelivered_sample_before_and_after_a_restart() {
    let clock = Clock::manual(point(620_000.0).timestamp_ms.unsigned_abs() * 1_000_000);
    let (destination, url) = TestDestination::start([]).await;
    let first = start_at(clock.clone(), vec![endpoint_of_ones(&url)], false);
    let writer = first.writer("acme");
    for time_ms in [15_000.0, 30_000.0] {
        write_one(&writer, time_ms);
    }
    first.flush().await;
    destination.set_rule(down);
    for time_ms in [600_000.0, 615_000.0] {
        write_one(&writer, time_ms);
    }
    assert_eq!(first.remote_write.lags(), [(id("acme"), 20_000)]);
    drop(writer);

    let directory = first.stop().await;
    let next = start_in(directory, clock, vec![endpoint_of_ones(&url)], false);
    let _writer = next.writer("acme");
    assert_eq!(next.remote_write.lags(), [(id("acme"), 20_000)]);
}
