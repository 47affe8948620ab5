//! The wait of a generator outside a tenant's shard for its announcement.

use ring::{Identity, MemberlistConfig, Ring, RingMetrics};
use span_store::log::record::{PushSummary, Selection};
use span_store::{SpanFsync, SpanStoreMetrics, StoreConfig};
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::ShutdownGroup;

/// Returns the directory of a node without tokens, whose announcements take four seconds.
async fn directory(background: &ShutdownGroup) -> TenantDirectory {
    let config = MemberlistConfig {
        bind_addr: vec!["127.0.0.1".to_owned()],
        bind_port: 0,
        ..MemberlistConfig::default()
    };
    let identity = Identity {
        id: "g-1".into(),
        incarnation: 1,
        role: Role::Generator,
        zone: "".into(),
        address: member(1).address,
        token_seed: 1,
        version: "".into(),
        cluster_seed: String::new(),
    };
    let ring = Ring::start(
        config.settings().unwrap(),
        identity,
        Clock::system(),
        RingMetrics::default(),
        &background.tasks,
    );
    let overrides = Overrides::fixed(TenantConfig::default());
    TenantDirectory::start(ring.await.unwrap(), overrides, SECOND, false, background)
}

fn store_with_a_span(disk: &TempDir) -> Arc<SpanStore> {
    let config = StoreConfig {
        directory: disk.path().to_owned(),
        max_bytes: u64::MAX,
        min_free_bytes: 0,
        fsync: SpanFsync::Never,
    };
    let metrics = SpanStoreMetrics::register(&mut telemetry::new_metrics_registry());
    let store = SpanStore::open(config, metrics).unwrap();
    let summary = PushSummary {
        arrival_ns: NOW,
        selection: Selection::ALL,
        spans: 1,
        first_start_ns: NOW,
        last_end_ns: NOW,
    };
    let tenant = TenantId::parse("acme").unwrap();
    assert!(store.append(&tenant, &summary, &spans(1), &[], 1 << 20));
    Arc::new(store)
}

fn grpc_request(
    path: &str,
    metadata: &PushMetadata,
    mut message: Vec<u8>,
) -> Request<axum::body::Body> {
    if path == NODE_PUSH_ALL {
        let batch = cluster::Pushes {
            lengths: vec![message.len() as u32],
            messages: message.into(),
        };
        message = batch.encode_to_vec();
    }
    let mut framed = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
    framed.extend(message);
    let mut request = Request::post(path)
        .header("content-type", "application/grpc")
        .header(NODE_TOKEN_HEADER, TOKEN)
        .body(axum::body::Body::from(framed))
        .unwrap();
    metadata.write(request.headers_mut()).unwrap();
    request
}

#[tokio::test(start_paused = true)]
async fn only_applied_pushes_wait_for_the_announcement_and_not_until_they_expire() {
    let (disk, background) = (TempDir::new().unwrap(), ShutdownGroup::default());
    let store = (store_with_a_span(&disk), directory(&background).await);
    let fixture = Fixture::with_store(1, Processor::ServiceGraphs, Some(store));
    let (applied, new) = (spans(1), spans(2));
    assert_eq!(
        fixture.push(&applied, Duration::ZERO, Duration::ZERO),
        Ok(1)
    );
    // With a wrong incarnation, only the push that was applied is acknowledged.
    let metadata = PushMetadata {
        expires_in: 2 * SECOND,
        expected_incarnation: Some(9),
        ..metadata(0, Duration::ZERO)
    };
    for (name, message, within, responds) in [
        ("applied, at once", &applied, SECOND / 100, false),
        ("applied, in time", &applied, metadata.expires_in, true),
        ("rejected", &new, SECOND / 100, true),
    ] {
        for path in [NODE_PUSH, NODE_PUSH_ALL] {
            let request = grpc_request(path, &metadata, message.clone());
            let call = fixture
                .pushes
                .routes(1 << 20, 1 << 20)
                .into_router()
                .oneshot(request);
            let response = timeout(within, call).await;
            assert_eq!(response.is_ok(), responds, "{name}: {path}");
        }
        let call = fixture
            .pushes
            .push_local(metadata.clone(), message.clone().into());
        assert_eq!(timeout(within, call).await.is_ok(), responds, "{name}");
    }
}
