//! Changes of destinations while samples are pending.

use super::*;

pub(super) fn to(urls: &[(&str, &str)]) -> TenantDestinations {
    let endpoints = urls.iter().map(|(name, url)| {
        let mut settings = endpoint_of_ones(url);
        settings["name"] = json!(name);
        serde_json::from_value(settings).unwrap()
    });
    TenantDestinations {
        endpoints: endpoints.collect(),
        headers: BTreeMap::new(),
    }
}

async fn down() -> (TestDestination, String) {
    TestDestination::ruled(|_| Some(response_with(503, &[], ""))).await
}

#[tokio::test]
async fn changed_address_gets_the_pending_samples_of_the_old_one() {
    for name in ["sink", ""] {
        let (_, old_url) = down().await;
        let (new, new_url) = TestDestination::start([]).await;
        let fixture = start(vec![], false);
        let writer = fixture
            .remote_write
            .writer(&id("acme"), &to(&[(name, &old_url)]));
        write_one(&writer, 1.0);
        assert_eq!(fixture.remote_write.flush(Duration::from_secs(60)).await, 1);
        writer.set_destinations(&to(&[(name, &new_url)]));
        write_one(&writer, 2.0);
        fixture.flush().await;
        assert_eq!(new.values(), [1.0, 2.0], "{name:?}");
    }
}

#[tokio::test]
async fn new_destination_gets_only_later_samples() {
    let (first, first_url) = TestDestination::start([]).await;
    let (second, second_url) = TestDestination::start([]).await;
    let fixture = start(vec![], false);
    let tenant = id("acme");
    let writer = fixture
        .remote_write
        .writer(&tenant, &to(&[("a", &first_url)]));
    write_one(&writer, 1.0);
    writer.set_destinations(&to(&[("a", &first_url), ("b", &second_url)]));
    write_one(&writer, 2.0);
    fixture.flush().await;
    assert_eq!(first.values(), [1.0, 2.0]);
    assert_eq!(second.values(), [2.0]);
}

#[tokio::test]
async fn removed_destination_does_not_delay_others_and_its_samples_are_counted() {
    let (_, down_url) = down().await;
    let (up, up_url) = TestDestination::start([]).await;
    let fixture = start(vec![], false);
    let both = to(&[("sink", &down_url), ("up", &up_url)]);
    let writer = fixture.remote_write.writer(&id("acme"), &both);
    for value in [1.0, 2.0] {
        write_one(&writer, value);
    }
    assert_eq!(fixture.remote_write.flush(Duration::from_secs(60)).await, 2);
    assert_eq!(up.values(), [1.0, 2.0]);
    assert_eq!(fixture.count("samples_pending"), 2);
    writer.set_destinations(&to(&[("up", &up_url)]));
    fixture.flush().await;
    writer.set_destinations(&to(&[]));
    write_one(&writer, 3.0);
    fixture.flush().await;
    assert_eq!(up.values(), [1.0, 2.0], "nobody is left to send to");
    writer.set_destinations(&to(&[("up", &up_url)]));
    write_one(&writer, 4.0);
    fixture.flush().await;
    assert_eq!(up.values(), [1.0, 2.0, 4.0], "nothing comes again");
}

/// In metrics, a destination without a name has that of its host, whatever its path.
#[tokio::test]
async fn metrics_stay_when_a_queue_replaces_another() {
    let (_, url) = down().await;
    let fixture = start(vec![], false);
    let tenant = id("acme");
    let writer = fixture.remote_write.writer(&tenant, &to(&[("", &url)]));
    write_one(&writer, 1.0);
    assert_eq!(fixture.remote_write.flush(Duration::from_secs(60)).await, 1);
    let other = format!("{url}/other");
    writer.set_destinations(&to(&[("", &other)]));
    assert_eq!(fixture.remote_write.flush(Duration::from_secs(60)).await, 1);
    let host = url.split('/').nth(2).unwrap();
    let pending = format!("samples_pending{{tenant=\"acme\",endpoint=\"{host}\"}}");
    assert_eq!(fixture.metric(&pending).as_deref(), Some("1"));
}

#[tokio::test]
async fn unusable_destination_keeps_its_pending_samples_over_a_restart() {
    let (sink, sink_url) = down().await;
    let (other, other_url) = TestDestination::start([]).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "secret").unwrap();
    let both = || {
        let mut both = to(&[("sink", &sink_url), ("other", &other_url)]);
        let mut endpoints = both.endpoints.to_vec();
        endpoints[0].bearer_token_file = token.path().to_str().unwrap().to_owned();
        both.endpoints = endpoints.into();
        both
    };
    let first = start(vec![], false);
    let writer = first.remote_write.writer(&id("acme"), &both());
    for value in [1.0, 2.0] {
        write_one(&writer, value);
    }
    assert_eq!(first.remote_write.flush(Duration::from_secs(60)).await, 2);
    drop(writer);
    let directory = first.stop().await;

    let wanted = both();
    std::fs::remove_file(token.path()).unwrap();
    let next = start_in(directory, Clock::system(), vec![], false);
    next.remote_write.resume(|_| wanted.clone());
    let writer = next.remote_write.writer(&id("acme"), &wanted);
    write_one(&writer, 3.0);
    next.flush().await;
    assert_eq!(other.values(), [1.0, 2.0, 3.0]);
    sink.set_rule(|_| None);
    sink.requests.lock().clear();
    std::fs::write(token.path(), "secret").unwrap();
    writer.set_destinations(&wanted);
    next.flush().await;
    assert_eq!(sink.values(), [1.0, 2.0, 3.0]);
}

#[tokio::test]
async fn unusable_destination_does_not_replace_the_previous_one() {
    let (destination, url) = TestDestination::start([]).await;
    let fixture = start(vec![], false);
    let good = to(&[("sink", &url)]);
    let writer = fixture.remote_write.writer(&id("acme"), &good);
    let mut endpoint = good.endpoints[0].clone();
    endpoint.bearer_token_file = "/does/not/exist".to_owned();
    writer.set_destinations(&TenantDestinations {
        endpoints: [endpoint].into(),
        ..good
    });
    write_one(&writer, 1.0);
    fixture.flush().await;
    assert_eq!(destination.values(), [1.0]);
}

/// Adds a token file that does not exist yet to each destination.
pub(super) fn behind(
    token: &std::path::Path,
    mut wanted: TenantDestinations,
) -> TenantDestinations {
    let mut endpoints = wanted.endpoints.to_vec();
    endpoints[0].bearer_token_file = token.to_str().unwrap().to_owned();
    wanted.endpoints = endpoints.into();
    wanted
}

#[tokio::test]
async fn new_destination_that_is_not_usable_yet_keeps_its_pending_samples_over_a_restart() {
    let (sink, sink_url) = TestDestination::start([]).await;
    let (_other, other_url) = TestDestination::start([]).await;
    let token = tempfile::tempdir().unwrap();
    let token = token.path().join("token");
    let wanted = behind(&token, to(&[("sink", &sink_url), ("other", &other_url)]));
    let first = start(vec![], false);
    let writer = first
        .remote_write
        .writer(&id("acme"), &to(&[("other", &other_url)]));
    write_one(&writer, 1.0);
    writer.set_destinations(&wanted);
    write_one(&writer, 2.0);
    first.flush().await;
    drop(writer);
    let directory = first.stop().await;

    std::fs::create_dir_all(token.parent().unwrap()).unwrap();
    std::fs::write(&token, "secret").unwrap();
    let next = start_in(directory, Clock::system(), vec![], false);
    next.remote_write.resume(|_| wanted.clone());
    next.flush().await;
    assert_eq!(sink.values(), [2.0]);
}

#[tokio::test]
async fn changed_destination_that_is_not_usable_yet_is_retried() {
    let (old, old_url) = TestDestination::start([]).await;
    let (new, new_url) = TestDestination::start([]).await;
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    let fixture = start(vec![], false);
    let writer = fixture
        .remote_write
        .writer(&id("acme"), &to(&[("sink", &old_url)]));
    writer.set_destinations(&behind(&token, to(&[("sink", &new_url)])));
    write_one(&writer, 1.0);
    fixture.flush().await;
    std::fs::write(&token, "secret").unwrap();
    fixture.remote_write.0.sweep();
    write_one(&writer, 2.0);
    fixture.flush().await;
    assert_eq!((old.values(), new.values()), (vec![1.0], vec![2.0]));
}

#[tokio::test]
async fn samples_of_a_tenant_without_destinations_are_not_kept_on_disk() {
    let (_, url) = down().await;
    let fixture = start(vec![], false);
    let writer = fixture
        .remote_write
        .writer(&id("acme"), &to(&[("sink", &url)]));
    write_one(&writer, 1.0);
    let tenant = fixture.remote_write.0.all().remove(0);
    assert!(tenant.spool.segment_at(0).is_ok());
    writer.set_destinations(&to(&[]));
    assert!(tenant.spool.segment_at(0).is_err());
}

#[tokio::test]
async fn unusable_destination_keeps_its_samples_when_another_one_is_removed() {
    let (kept, kept_url) = TestDestination::start([]).await;
    let (_, removed_url) = TestDestination::start([]).await;
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    let fixture = start(vec![], false);
    let unusable = behind(&token, to(&[("sink", &kept_url)]));
    let mut both = to(&[("removed", &removed_url)]);
    both.endpoints = [unusable.endpoints[0].clone(), both.endpoints[0].clone()].into();
    let writer = fixture.remote_write.writer(&id("acme"), &both);
    write_one(&writer, 1.0);
    fixture.flush().await;
    writer.set_destinations(&unusable);
    std::fs::write(&token, "secret").unwrap();
    fixture.remote_write.0.sweep();
    fixture.flush().await;
    assert_eq!(kept.values(), [1.0]);
}
