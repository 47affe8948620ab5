//! What the errors of an HTTP/2 stream tell about its push.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use h2::{Reason, server};
use http::{HeaderMap, Response};
use lifecycle::TaskGroup;
use placement::Member;
use prost::Message as _;
use proto::cluster::PushOutcome;
use tokio::net::TcpListener;

use crate::harness::{Cluster, request};

/// The reaction of a generator to a stream.
#[derive(Clone, Copy, Debug)]
enum Reaction {
    Respond,
    Refuse,
    Reset,
}

/// Starts a generator that reacts to its streams as in `script`, and responds normally after that.
/// Returns its address and a counter of streams.
async fn scripted(script: &'static [Reaction]) -> (SocketAddr, Arc<AtomicU64>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stream_count = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&stream_count);
    let tasks = TaskGroup::new();
    tasks.clone().spawn("generator", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let count = Arc::clone(&count);
            tasks.spawn("connection", async move {
                let mut connection = server::handshake(stream).await.unwrap();
                while let Some(Ok((mut call, mut respond))) = connection.accept().await {
                    let number = count.fetch_add(1, Ordering::SeqCst);
                    match script.get(number as usize).unwrap_or(&Reaction::Respond) {
                        Reaction::Refuse => respond.send_reset(Reason::REFUSED_STREAM),
                        Reaction::Reset => respond.send_reset(Reason::INTERNAL_ERROR),
                        Reaction::Respond => {
                            let _ = call.body_mut().flow_control().release_capacity(0);
                            respond_with_ok(respond);
                        }
                    }
                }
            });
        }
    });
    (address, stream_count)
}

fn respond_with_ok(mut respond: server::SendResponse<Bytes>) {
    let outcome = PushOutcome {
        spans: 30,
        ..PushOutcome::default()
    };
    let message = outcome.encode_to_vec();
    let mut framed = vec![0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
    framed.extend(message);
    let mut send = respond.send_response(Response::new(()), false).unwrap();
    send.send_data(framed.into(), false).unwrap();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    send.send_trailers(trailers).unwrap();
}

#[tokio::test]
async fn refused_stream_was_not_applied_and_a_reset_one_is_in_doubt() {
    use Reaction::{Refuse, Reset};
    for (script, streams_opened, uses_next_owner) in [
        (&[] as &[Reaction], 1, false),
        // Sent to the same generator again, which may just have had too many streams.
        (&[Refuse], 2, false),
        (&[Refuse, Refuse], 2, true),
        (&[Reset], 2, false),
        (&[Reset, Reset, Reset], 4, false),
        // The refusal of a retry tells nothing about the first attempt.
        (&[Reset, Refuse, Refuse], 4, false),
    ] {
        let (address, streams) = scripted(script).await;
        let cluster = Cluster::new(1);
        // The scripted generator owns all traces, until it is excluded.
        let scripted = Member {
            id: "a".into(),
            address,
            ..cluster.nodes[0].member()
        };
        cluster
            .ring
            .update(vec![scripted, cluster.nodes[0].member()]);
        let outcome = cluster.push(&request(0..10)).await.unwrap();
        assert_eq!(outcome.spans, 30, "{script:?}");
        assert_eq!(streams.load(Ordering::SeqCst), streams_opened, "{script:?}");
        let counted = if uses_next_owner { 30 } else { 0 };
        assert_eq!(cluster.counted(), [counted], "{script:?}");
        assert_eq!(cluster.tenant_metric("spans_possibly_duplicated"), 0);
    }
}
