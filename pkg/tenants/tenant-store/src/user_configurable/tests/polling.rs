//! Polls of the store, also while it fails or has a broken document.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn polls_changes_of_other_processes_and_keeps_them_over_a_restart() {
    let host = Host::new("{}");
    let (one, two) = (
        host.start(json!({"enabled": true})).await,
        host.start(json!({"enabled": true})).await,
    );
    one.replace("a", interval(30), "0").await.unwrap();
    assert_eq!(
        (one.interval("a"), two.interval("a")),
        (seconds(30), seconds(15))
    );
    two.api.follower().poll().await.unwrap();
    assert_eq!(two.interval("a"), seconds(30));
    // A patch is based on the stored settings, not on those in force here.
    one.patch(
        "a",
        json!({"metrics_generator": {"disable_collection": true}}),
        None,
    )
    .await
    .unwrap();
    two.patch("a", interval(40), None).await.unwrap();
    assert!(two.overrides.for_tenant(&tenant("a")).disable_collection);
    one.api.follower().poll().await.unwrap();
    assert_eq!(one.interval("a"), seconds(40));
    let fetches = one.metric("user_configurable_fetches_total");
    one.api.follower().poll().await.unwrap();
    // Unchanged settings are not fetched again.
    assert_eq!(one.metric("user_configurable_fetches_total"), fetches);
    one.end().await;
    two.end().await;

    let again = host.start(json!({"enabled": true})).await;
    assert_eq!(again.interval("a"), seconds(40));
    std::fs::remove_file(host.file("a")).unwrap();
    again.api.follower().poll().await.unwrap();
    assert_eq!(again.interval("a"), seconds(15));
    assert_eq!(again.metric("user_configurable_documents"), "0");
    again.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poll_keeps_concurrent_writes() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    process.replace("a", interval(30), "0").await.unwrap();
    // A poll that began before the write delivers the old document late.
    let found = process
        .api
        .follower()
        .fetch(tenant("a"), None)
        .await
        .unwrap();
    process.patch("a", interval(40), None).await.unwrap();
    process.api.follower().apply(vec![found]).await;
    assert_eq!(process.interval("a"), seconds(40));
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_document_keeps_the_last_valid_one() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    process.replace("a", interval(30), "0").await.unwrap();
    process.replace("b", interval(30), "0").await.unwrap();
    for broken in [
        "{",
        "[]",
        r#"{"metrics_generator": {"max_active_series": 0}}"#,
        r#"{"metrics_generator": {"collection_interval": "often"}}"#,
    ] {
        std::fs::write(host.file("a"), broken).unwrap();
        std::fs::write(host.file("b"), interval(50).to_string()).unwrap();
        process.api.follower().poll().await.unwrap();
        assert_eq!(process.interval("a"), seconds(30), "{broken}");
        assert_eq!(process.interval("b"), seconds(50), "{broken}");
        assert_eq!(process.metric("user_configurable_refused_documents"), "1");
    }
    std::fs::write(host.file("b"), "{").unwrap();
    let broken = process.api.stored(&tenant("b")).await.unwrap_err();
    assert_eq!(broken.http_status(), 500);
    let broken = process.patch("b", interval(31), None).await.unwrap_err();
    assert_eq!(broken.http_status(), 500);
    process.replace("b", interval(32), "*").await.unwrap();
    assert_eq!(process.interval("b"), seconds(32));

    std::fs::write(host.file("a"), interval(60).to_string()).unwrap();
    process.api.follower().poll().await.unwrap();
    assert_eq!(process.interval("a"), seconds(60));
    assert_eq!(process.metric("user_configurable_refused_documents"), "0");
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_store_keeps_the_current_overrides() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    process.replace("a", interval(30), "0").await.unwrap();
    let (store, away) = (
        host.store.path(),
        host.runtime_file.path().with_extension("away"),
    );
    std::fs::rename(store, &away).unwrap();
    std::fs::write(store, "no directory").unwrap();
    assert!(process.api.follower().poll().await.is_err());
    assert_eq!(process.interval("a"), seconds(30));
    for rejected in [
        process.patch("a", interval(31), None).await.err(),
        process.api.stored(&tenant("a")).await.err(),
    ] {
        let status = rejected.unwrap().http_status();
        assert_eq!(status, 503);
    }
    assert_eq!(
        process.metric("user_configurable_fetch_failures_total"),
        "2"
    );
    std::fs::remove_file(store).unwrap();
    std::fs::rename(&away, store).unwrap();
    process.patch("a", interval(32), None).await.unwrap();
    assert_eq!(process.interval("a"), seconds(32));
    process.end().await;
}
