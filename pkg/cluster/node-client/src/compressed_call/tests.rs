use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use lifecycle::{Shutdown, TaskGroup};
use model::TenantId;
use parking_lot::Mutex;
use placement::Zone;
use server::grpc::call_routes;
use server::nodes::Contexts;
use server::{Listener, ServeOptions};
use tonic::Status;

use super::*;
use crate::network::Tcp;
use crate::{GrpcClientConfig, NodeClient, Purpose, SendState};

const PATH: &str = "/test/Push";

/// The number of spans in [`recorded_requests`].
const RECORDED_SPANS: u64 = 2_375;

/// A node that records the messages that it gets.
#[derive(Clone, Default)]
struct Node {
    contexts: Arc<Mutex<Arc<Contexts>>>,
    messages: Arc<Mutex<Vec<Bytes>>>,
    rejections: Arc<Mutex<usize>>,
}

fn tenant() -> TenantId {
    TenantId::parse("acme").unwrap()
}

/// Returns the requests of real SDKs.
fn recorded_requests() -> Vec<Bytes> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../integration/testdata/conformance/inputs/real");
    let read = |number| std::fs::read(directory.join(format!("{number:06}.pb"))).unwrap();
    (0..80).map(|number| read(number).into()).collect()
}

impl Node {
    fn serve(&self, knows_encoding: bool) -> SocketAddr {
        let (node, rejections) = (self.clone(), Arc::clone(&self.rejections));
        let method = server::Route::any(PATH, server::Access::Public);
        let routes = call_routes([method], 8 << 20, move |parts, body| {
            let (messages, contexts) = (node.messages.clone(), node.contexts.lock().clone());
            async move {
                let record = |message| {
                    messages.lock().push(message);
                    std::future::ready(Ok(Bytes::new()))
                };
                let key = Some(ContextKey::new(&tenant(), 0));
                contexts.unary(key, &parts.headers, body, record).await
            }
        })
        .into_router();
        let routes = routes.layer(from_fn(move |request: Request, next: Next| {
            let rejects = !knows_encoding && request.headers().contains_key(ENCODING);
            *rejections.lock() += usize::from(rejects);
            async move {
                match rejects {
                    true => Status::unimplemented("unknown encoding").into_http(),
                    false => next.run(request).await,
                }
            }
        }));
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
        let address = listener.local_addr();
        let (options, tasks) = (ServeOptions::default(), TaskGroup::new());
        listener.serve(routes, options, Shutdown::new(), &tasks);
        address
    }
}

async fn push(connection: &Connection, message: &Bytes) {
    let call = Call {
        uri: &connection.uri(PATH),
        headers: &|| Ok(HeaderMap::new()),
        pieces: &[message.slice(..10), message.slice(10..)],
        tenant: Some(&tenant()),
        timeout: Duration::from_secs(60),
        max_body_bytes: 100,
        send_state: &SendState::default(),
        on_response: &|_| {},
    };
    connection.call(&call).await.unwrap();
}

#[tokio::test]
async fn spans_of_real_sdks_take_under_60_bytes_unless_they_stay_in_their_zone() {
    for (setting, own_zone, zone, label, bytes_per_span) in [
        ("zstd", "a", "b", Zone::Other, 40..60),
        ("snappy", "", "", Zone::Unknown, 40..60),
        ("zstd", "a", "a", Zone::Same, 400..410),
        ("", "a", "b", Zone::Other, 400..410),
        (" None", "a", "", Zone::Unknown, 400..410),
    ] {
        let config = GrpcClientConfig {
            grpc_compression: setting.to_owned(),
            ..GrpcClientConfig::default()
        };
        let (tasks, shutdown, node) = (TaskGroup::new(), Shutdown::new(), Node::default());
        let client = NodeClient::start(&config, &Default::default(), &tasks, &shutdown);
        let client = client.unwrap().in_zone(own_zone.into(), Default::default());
        let connection = client.connection(node.serve(true), zone, Purpose::Pushes);
        let requests = recorded_requests();
        for request in &requests {
            push(&connection, request).await;
        }
        assert!(*node.messages.lock() == requests);
        let bytes = client.metrics.bytes(Purpose::Pushes, label).get() / RECORDED_SPANS;
        println!("{setting:?} from {own_zone:?} to {zone:?}: {bytes} bytes for a span");
        assert!(bytes_per_span.contains(&bytes));
    }
}

#[tokio::test]
async fn each_message_arrives_once_although_the_node_lacks_the_context_or_the_encoding() {
    for (knows_encoding, rejections) in [(true, 0), (false, 1)] {
        let (node, mut client) = (Node::default(), NodeClient::with_network(Arc::new(Tcp)));
        client.has_compression = true;
        let connection = client.connection(node.serve(knows_encoding), "", Purpose::Pushes);
        let mut requests = recorded_requests();
        requests.push(vec![7; 2 * BLOCKING_BYTES].into());
        for (number, request) in requests.iter().enumerate() {
            if number % 7 == 0 {
                *node.contexts.lock() = Arc::default();
            }
            push(&connection, request).await;
        }
        assert!(*node.messages.lock() == requests);
        assert_eq!(*node.rejections.lock(), rejections);
    }
}
