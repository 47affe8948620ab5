//! Exports from a node that keeps running.

use super::*;

/// Exports the samples of `acme` from a running node, and returns how many were confirmed. The response to the
/// chunk after `confirmed_chunks` is lost.
async fn export(source: &Fixture, target: &Fixture, confirmed_chunks: usize) -> u64 {
    let tenant = id("acme");
    let mut export = source.remote_write.export(&tenant, "a", 1).await.unwrap();
    let (mut chunks, mut samples) = (0, 0);
    while let Some(chunk) = export.next_chunk().unwrap() {
        target
            .remote_write
            .import(&tenant, &chunk, &target.destinations)
            .unwrap();
        if chunks == confirmed_chunks {
            break;
        }
        chunks += 1;
        samples += export.confirm_chunk();
    }
    samples
}

#[tokio::test]
async fn interrupted_export_continues_and_the_source_sends_nothing_after_it() {
    let (destination, url) = TestDestination::ruled(down).await;
    let endpoints = [endpoint(&url)];
    let source = node(&endpoints);
    let (of_target, target_url) = TestDestination::start([]).await;
    let target = node(&[endpoint(&target_url)]);
    let writer = source.writer("acme");
    write_much(&writer, 1..3);
    assert_eq!(export(&source, &target, 0).await, 0);
    let first = export(&source, &target, 1).await;
    assert!(first > 0 && !writer.is_delivered());
    assert_eq!(first + export(&source, &target, usize::MAX).await, 3_000);
    assert!(writer.is_delivered());

    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    writer.set_destinations(&source.destinations);
    write_much(&writer, 3..4);
    assert_eq!(
        source.remote_write.flush(Duration::from_secs(60)).await,
        1_500
    );
    assert_eq!(export(&source, &target, usize::MAX).await, 1_500);
    target.recover().await;
    assert_each_has(&of_target, &[1.0, 2.0, 3.0]);

    write_much(&writer, 4..5);
    drop(writer);
    node_in(source.stop().await, &endpoints).recover().await;
    assert_each_has(&destination, &[4.0]);
}

#[tokio::test]
async fn source_sends_its_samples_itself_if_no_chunk_is_confirmed() {
    let (destination, url) = TestDestination::ruled(down).await;
    let source = node(&[endpoint(&url)]);
    write_one(&source.writer("acme"), 1.0);
    let mut export = source
        .remote_write
        .export(&id("acme"), "a", 1)
        .await
        .unwrap();
    assert!(export.next_chunk().unwrap().is_some());
    destination.requests.lock().clear();
    destination.set_rule(|_| None);
    drop(export);
    source.recover().await;
    assert_eq!(destination.values(), [1.0]);
}

#[tokio::test]
async fn pending_delta_samples_are_not_exported() {
    let (_destination, url) = TestDestination::ruled(down).await;
    let mut delta = endpoint(&url);
    delta["protocol"] = json!(crate::config::ExportProtocol::OtlpHttp);
    delta["temporality"] = json!("delta");
    let source = node(&[delta]);
    source.remote_write.stop_and_wait().await;
    write_one(&source.writer("acme"), 1.0);
    assert_eq!(source.remote_write.undelivered_tenants(), [id("acme")]);
    assert!(
        source
            .remote_write
            .export(&id("acme"), "a", 1)
            .await
            .is_none()
    );
}
