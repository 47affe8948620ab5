use std::collections::BTreeMap;

use axum::Router;
use axum::extract::State;
use http::StatusCode;
use lifecycle::TaskGroup;
use serde_json::json;

use super::*;
use crate::client::{Attempt, Client, FailureCause};
use crate::protocol::Protocol;

fn headers_of(document: serde_json::Value) -> Result<HeaderMap, SetupError> {
    let config = serde_json::from_value(document).unwrap();
    endpoint_headers(&config, &mut Files::default())
}

fn authorization_of(document: serde_json::Value) -> Option<String> {
    headers_of(document)
        .unwrap()
        .get("authorization")
        .map(|value| value.to_str().unwrap().to_owned())
}

#[test]
fn each_method_of_authentication_sets_its_header() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "from-file\n").unwrap();
    let path = file.path().to_str().unwrap();
    // "u:p", "u:from-file" and "u:p@" in base64.
    for (settings, want) in [
        (json!({}), None),
        (
            json!({"basic_auth": {"username": "u", "password": "p"}}),
            Some("Basic dTpw"),
        ),
        (
            json!({"basic_auth": {"username": "u", "password_file": path}}),
            Some("Basic dTpmcm9tLWZpbGU="),
        ),
        (
            json!({"authorization": {"credentials": "c"}}),
            Some("Bearer c"),
        ),
        (
            json!({"authorization": {"type": "Token", "credentials_file": path}}),
            Some("Token from-file"),
        ),
        (json!({"bearer_token": "t"}), Some("Bearer t")),
        (json!({"bearer_token_file": path}), Some("Bearer from-file")),
        (json!({"url": "http://u:p%40@h/"}), Some("Basic dTpwQA==")),
    ] {
        let mut document = json!({"url": "http://h/"});
        document
            .as_object_mut()
            .unwrap()
            .extend(settings.as_object().unwrap().clone());
        assert_eq!(authorization_of(document).as_deref(), want, "{settings}");
    }
}

#[test]
fn headers_may_have_several_values_and_be_in_files() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "from-file\n").unwrap();
    let header = json!({"values": ["a"], "secrets": ["b", "c"], "files": [file.path()]});
    let document = json!({"url": "http://h", "http_headers": {"X-A": header}});
    let headers = headers_of(document).unwrap();
    let values: Vec<_> = headers.get_all("x-a").iter().collect();
    assert_eq!(values, ["a", "b", "c", "from-file"]);
}

#[test]
fn missing_secret_file_is_named() {
    let document = json!({"url": "http://h", "bearer_token_file": "/nowhere/token"});
    let error = headers_of(document).unwrap_err();
    assert_eq!(error.to_string(), "cannot read /nowhere/token");
}

#[test]
fn protocol_headers_are_those_of_the_specification() {
    let mut headers = headers_of(json!({"url": "http://h"})).unwrap();
    headers::set_protocol(&mut headers, Protocol::V1);
    let got: BTreeMap<_, _> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
        .collect();
    assert_eq!(
        got,
        BTreeMap::from([
            ("content-encoding", "snappy"),
            ("content-type", "application/x-protobuf"),
            (
                "user-agent",
                concat!("spanmill/", env!("CARGO_PKG_VERSION"))
            ),
            ("x-prometheus-remote-write-version", "0.1.0"),
        ])
    );
}

/// A destination that accepts one value of the `Authorization` header, and counts its requests.
#[derive(Clone, Default)]
struct TestDestination {
    accepted: Arc<Mutex<String>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl TestDestination {
    async fn start(accepted: &str) -> (Self, String) {
        let destination = Self::default();
        destination.accept(accepted);
        let router = Router::new()
            .fallback(Self::handle)
            .with_state(destination.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/w", listener.local_addr().unwrap());
        TaskGroup::new().spawn("test-destination", async move {
            axum::serve(listener, router).await.unwrap();
        });
        (destination, url)
    }

    async fn handle(State(destination): State<Self>, headers: HeaderMap) -> StatusCode {
        let got = headers["authorization"].to_str().unwrap().to_owned();
        let is_accepted = *destination.accepted.lock() == got;
        destination.requests.lock().push(got);
        match is_accepted {
            true => StatusCode::NO_CONTENT,
            false => StatusCode::UNAUTHORIZED,
        }
    }

    fn accept(&self, authorization: &str) {
        *self.accepted.lock() = authorization.to_owned();
    }

    /// Returns the requests since the last call.
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.requests.lock())
    }
}

async fn send(client: &Client) -> Attempt {
    client
        .send(&HeaderMap::new(), Protocol::V1, bytes::Bytes::new())
        .await
}

fn client(document: serde_json::Value) -> Client {
    let config = serde_json::from_value(document).unwrap();
    Client::new(&config, model::Clock::manual(0)).unwrap()
}

/// All settings read their files with the same function, so one of them is enough here.
#[tokio::test]
async fn changed_token_is_read_and_sent_when_the_old_one_is_not_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "old").unwrap();
    let (destination, url) = TestDestination::start("Bearer old").await;
    let client = client(json!({"url": url, "bearer_token_file": file.path()}));
    assert_eq!(send(&client).await, Attempt::Delivered(None));

    destination.accept("Bearer new");
    let rejected = send(&client).await;
    assert!(
        matches!(
            &rejected,
            Attempt::Failed {
                cause: FailureCause::Unauthorized,
                ..
            }
        ),
        "{rejected:?}"
    );
    assert_eq!(
        destination.take(),
        ["Bearer old"; 2],
        "no second attempt with the same token"
    );

    std::fs::write(file.path(), "new\n").unwrap();
    assert_eq!(send(&client).await, Attempt::Delivered(None));
    assert_eq!(destination.take().last().unwrap(), "Bearer new");
}

#[tokio::test]
async fn changed_file_is_read_before_the_old_credentials_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let [password, link] = ["first", "secret"].map(|name| directory.path().join(name));
    std::fs::write(&password, "a").unwrap();
    // Kubernetes mounts secrets behind a symbolic link.
    std::os::unix::fs::symlink(&password, &link).unwrap();
    // "u:a" and "u:b" in base64.
    let (destination, url) = TestDestination::start("Basic dTph").await;
    let basic = json!({"username": "u", "password_file": link});
    let client = client(json!({"url": url, "basic_auth": basic}));
    assert_eq!(send(&client).await, Attempt::Delivered(None));

    let next = directory.path().join("second");
    std::fs::write(&next, "b").unwrap();
    std::fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(&next, &link).unwrap();
    destination.accept("Basic dTpi");
    destination.take();
    tokio::time::sleep(FILE_CHECK_INTERVAL).await;
    assert_eq!(send(&client).await, Attempt::Delivered(None));
    assert_eq!(destination.take(), ["Basic dTpi"]);
}

#[tokio::test]
async fn file_that_cannot_be_read_leaves_the_credentials_as_they_are() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    std::fs::write(&file, "old").unwrap();
    let (destination, url) = TestDestination::start("Bearer old").await;
    let client = client(json!({"url": url, "authorization": {"credentials_file": file}}));
    std::fs::remove_file(&file).unwrap();
    tokio::time::sleep(FILE_CHECK_INTERVAL).await;
    assert_eq!(send(&client).await, Attempt::Delivered(None));
    assert_eq!(destination.take(), ["Bearer old"]);
}
