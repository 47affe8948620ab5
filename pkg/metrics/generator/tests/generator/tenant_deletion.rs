//! Tenant deletion: the series of a tenant that returns do not overlap with its deleted ones.

use axum::Router;
use model::{Point, TenantId};
use tokio::task::spawn_blocking;

use crate::harness::{NOW, SECOND};
use crate::spooling_generator::{Destination, Node, PATIENCE, receive, serve};

/// A new tenant's zero samples are at the end of the previous minute, so it returns within the
/// minute of its deletion here.
#[tokio::test]
async fn returning_tenant_sends_no_sample_from_before_its_deletion() {
    let destination = Destination::default();
    destination.0.lock().0 = true;
    let url = serve(
        Router::new()
            .fallback(receive)
            .with_state(destination.clone()),
    );
    let node = Node::new(&url);
    let tenant = TenantId::parse("acme").unwrap();
    node.push("acme", "shop", 3).await;
    node.clock.set(NOW + 10 * SECOND);
    let mut deletion = node.generator.begin_deletion(&tenant).unwrap();
    assert!(deletion.end_series(PATIENCE).unwrap().is_some());
    node.deliver().await;
    let remote_write = node.remote_write.clone();
    let deleted = spawn_blocking(move || remote_write.delete_tenant(&tenant));
    assert_eq!(deleted.await.unwrap().unwrap(), 0);
    drop(deletion);

    node.push("acme", "shop", 2).await;
    node.clock.set(NOW + 20 * SECOND);
    node.generator.stop();
    node.deliver().await;
    let destination = destination.0.lock();
    assert!(!destination.1.is_empty());
    for (series, samples) in &destination.1 {
        let times: Vec<_> = samples.iter().map(|(time, _)| *time).collect();
        assert!(times.is_sorted_by(|a, b| a < b), "{series:?} {samples:?}");
        let ends = samples.iter().filter(|(_, value)| *value == Point::STALE);
        assert_eq!(ends.count(), 2, "{series:?} {samples:?}");
    }
}
