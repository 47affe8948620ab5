//! Logins at mock issuers, and the credentials that a destination then gets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use credentials::Environment;
use http::{HeaderMap, Method, Uri};
use lifecycle::TaskGroup;
use model::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::client::{Attempt, Client, FailureCause};
use crate::config::EndpointConfig;
use crate::protocol::Protocol;

mod aws;
mod tokens;

/// A received request.
#[derive(Clone, Debug)]
struct Received {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

impl Received {
    fn header(&self, name: &str) -> &str {
        self.headers[name].to_str().unwrap()
    }

    fn form(&self) -> BTreeMap<String, String> {
        form_urlencoded::parse(&self.body).into_owned().collect()
    }

    fn query(&self) -> BTreeMap<String, String> {
        let query = self.uri.query().unwrap_or_default();
        form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect()
    }
}

type Rule = Box<dyn Fn(&Received) -> Response + Send + Sync>;

/// A server that responds by a rule, and keeps the requests.
#[derive(Clone)]
struct Server {
    address: String,
    requests: Arc<Mutex<Vec<Received>>>,
}

impl Server {
    async fn start(rule: impl Fn(&Received) -> Response + Send + Sync + 'static) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            address: listener.local_addr().unwrap().to_string(),
            requests: Arc::default(),
        };
        let rule: Arc<Rule> = Arc::new(Box::new(rule));
        let router = Router::new()
            .fallback(Self::handle)
            .with_state((server.clone(), rule));
        TaskGroup::new().spawn("test-server", async move {
            axum::serve(listener, router).await.unwrap();
        });
        server
    }

    async fn handle(
        State((server, rule)): State<(Self, Arc<Rule>)>,
        method: Method,
        uri: Uri,
        headers: HeaderMap,
        body: Bytes,
    ) -> Response {
        let received = Received {
            method,
            uri,
            headers,
            body,
        };
        let response = rule(&received);
        server.requests.lock().push(received);
        response
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the requests since the last call.
    fn take(&self) -> Vec<Received> {
        std::mem::take(&mut self.requests.lock())
    }

    /// Returns the only request since the last call.
    fn only(&self) -> Received {
        let mut requests = self.take();
        assert_eq!(requests.len(), 1, "{requests:?}");
        requests.remove(0)
    }
}

fn respond(status: u16, body: &str) -> Response {
    Response::builder()
        .status(status)
        .body(Body::from(body.to_owned()))
        .unwrap()
}

/// A destination that accepts everything.
async fn destination() -> Server {
    Server::start(|_| respond(204, "")).await
}

/// Makes a client with these settings and environment variables.
fn client(url: &str, settings: &Value, environment: &Environment) -> Client {
    let mut document = settings.clone();
    document["url"] = json!(url);
    let config: EndpointConfig = serde_json::from_value(document).unwrap();
    assert_eq!(config.validate(), []);
    Client::within(environment, &config, Clock::system()).unwrap()
}

async fn send(client: &Client, body: &'static str) -> Attempt {
    let body = Bytes::from_static(body.as_bytes());
    client.send(&HeaderMap::new(), Protocol::V1, body).await
}

/// Advances the clock of the runtime, so that credentials become old enough to be replaced.
async fn let_time_pass(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}
