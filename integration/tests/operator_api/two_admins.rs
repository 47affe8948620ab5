//! A rollout meets the command of another admin. A proxy holds one request, so that they meet at a known point.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::rollouts::{create, start, statuses, stored};
use super::usage::control;
use super::*;

/// The waves have 5, 20, 80 and 15 of them.
const TENANTS: usize = 120;

const SET: &str =
    "overrides set metrics_generator.max_active_series=700 --name low --all-tenants --yes";

const UNDO: &str = "overrides undo low --all-tenants --comment=typo";

/// The outcomes of two commands.
struct Meeting {
    interrupted: anyhow::Result<String>,
    other: anyhow::Result<String>,
    /// The requests of the interrupted command that had the method of the held one.
    requests: usize,
}

struct Proxy {
    url: String,
    /// The method and the number of the request to hold.
    held: (Method, usize),
    /// The response that the held request gets in place of spanmill's.
    failure: Option<StatusCode>,
    requests: AtomicUsize,
    is_holding: Notify,
    may_continue: Notify,
}

/// Runs `other` while a request of `interrupted` is held.
async fn meet(
    url: &str,
    interrupted: &str,
    held: (Method, usize),
    failure: Option<StatusCode>,
    other: &str,
) -> anyhow::Result<Meeting> {
    let proxy = Arc::new(Proxy {
        url: url.to_owned(),
        held,
        failure,
        requests: AtomicUsize::new(0),
        is_holding: Notify::new(),
        may_continue: Notify::new(),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("http://{}", listener.local_addr()?);
    let routes = Router::new().fallback(forward);
    let routes = routes.with_state(Arc::clone(&proxy));
    let mut outcome = None;
    let interrupt = async {
        proxy.is_holding.notified().await;
        outcome = Some(control(url, other).await);
        proxy.may_continue.notify_one();
        std::future::pending().await
    };
    let interrupted = tokio::select! {
        served = axum::serve(listener, routes) => anyhow::bail!("{served:?}"),
        () = interrupt => anyhow::bail!("the interruption has ended"),
        interrupted = control(&address, interrupted) => interrupted,
    };
    let Some(other) = outcome else {
        anyhow::bail!("no request was held: {interrupted:?}");
    };
    let requests = proxy.requests.load(Ordering::Relaxed);
    Ok(Meeting {
        interrupted,
        other,
        requests,
    })
}

async fn forward(
    State(proxy): State<Arc<Proxy>>,
    method: Method,
    uri: Uri,
    mut headers: HeaderMap,
    body: Bytes,
) -> (StatusCode, HeaderMap, Bytes) {
    if method == proxy.held.0 && proxy.requests.fetch_add(1, Ordering::Relaxed) + 1 == proxy.held.1
    {
        proxy.is_holding.notify_one();
        proxy.may_continue.notified().await;
        if let Some(status) = proxy.failure {
            return (status, HeaderMap::new(), Bytes::new());
        }
    }
    headers.remove("host");
    let request = client().request(method, format!("{}{uri}", proxy.url));
    let response = request.headers(headers).body(body).send().await.unwrap();
    let (status, mut headers) = (response.status(), response.headers().clone());
    headers.remove("transfer-encoding");
    (status, headers, response.bytes().await.unwrap())
}

async fn with_change(url: &str) -> anyhow::Result<usize> {
    let mut count = 0;
    for status in statuses(url).await? {
        let settings = stored(url, status["tenant"].as_str().unwrap()).await?;
        count += usize::from(settings["metrics_generator"]["max_active_series"] == 700);
    }
    Ok(count)
}

#[tokio::test]
async fn undo_ends_a_wave_after_its_batch_and_the_rollout_takes_it_back() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, set) = (spanmill.admin(""), format!("{SET} --watch 0s"));
    create(&url, TENANTS).await?;
    let meeting = meet(&url, &set, (Method::PATCH, 30), None, UNDO).await?;
    meeting.other?;
    let error = meeting.interrupted.unwrap_err().to_string();
    assert!(
        error.contains("Stopped: the change was undone for t0, ") && error.contains("(typo)"),
        "{error}"
    );
    assert_eq!(meeting.requests, 5 + 20 + 50);
    assert_eq!(with_change(&url).await?, 0);
    Ok(())
}

#[tokio::test]
async fn undo_during_the_wait_starts_no_further_wave() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, set) = (spanmill.admin(""), format!("{SET} --watch 1s"));
    create(&url, TENANTS).await?;
    // Two lists and all histories come before the wave; six histories and then the first list of the wait follow it.
    let wait = (Method::GET, 2 + TENANTS + 6 + 1);
    let meeting = meet(&url, &set, wait, None, UNDO).await?;
    assert!(meeting.other?.contains("Undone now: 5."));
    let error = meeting.interrupted.unwrap_err().to_string();
    assert!(
        error.contains("Stopped: the change was undone") && !error.contains("Changing 20"),
        "{error}"
    );
    assert_eq!(with_change(&url).await?, 0);
    Ok(())
}

#[tokio::test]
async fn undo_finds_tenants_that_a_rollout_has_changed_behind_it() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, set) = (spanmill.admin(""), format!("{SET} --watch 0s"));
    // The whole rollout must end before the held request times out.
    create(&url, 20).await?;
    let meeting = meet(&url, UNDO, (Method::POST, 10), None, &set).await?;
    assert!(meeting.other?.contains("20, of which 20 are new"));
    meeting.interrupted?;
    assert_eq!(with_change(&url).await?, 0);
    Ok(())
}

#[tokio::test]
async fn replaced_value_stops_a_rollout_and_is_named_when_it_continues() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, set) = (spanmill.admin(""), format!("{SET} --watch 0s"));
    create(&url, TENANTS).await?;
    let other = "overrides set metrics_generator.max_active_series=900 --tenant t1 --comment=git";
    let meeting = meet(&url, &set, (Method::PATCH, 10), None, other).await?;
    meeting.other?;
    let error = meeting.interrupted.unwrap_err().to_string();
    assert!(
        error.contains("t1: got another value at") && error.contains("(git)"),
        "{error}"
    );
    assert_eq!(with_change(&url).await?, 5 + 20 - 1);
    let continued = control(&url, &set).await?;
    assert!(
        continued.contains("keep a later value: t1.")
            && continued.contains("low: 119, of which 95"),
        "{continued}"
    );
    assert_eq!(with_change(&url).await?, TENANTS - 1);
    Ok(())
}

#[tokio::test]
async fn failed_read_of_a_history_does_not_stop_a_rollout() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, set) = (spanmill.admin(""), format!("{SET} --watch 0s"));
    create(&url, TENANTS).await?;
    let failure = Some(StatusCode::SERVICE_UNAVAILABLE);
    let meeting = meet(&url, &set, (Method::GET, 50), failure, "tenants").await?;
    meeting.interrupted?;
    assert_eq!(with_change(&url).await?, TENANTS);
    Ok(())
}
