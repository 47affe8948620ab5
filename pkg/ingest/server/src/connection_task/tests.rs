use std::future::pending;
use std::net::SocketAddr;

use axum::Router;
use axum::extract::Request;
use axum::response::IntoResponse as _;
use axum::routing::post;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use lifecycle::{Shutdown, TaskGroup};
use model::TenantId;
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot};

use super::*;
use crate::{DirectRoute, Listener, ListenerRoutes, MemoryBudget, RequestMemory, ServeOptions};

/// Returns the id of the task in which a request with a body is processed.
async fn task_of(request: Request) -> String {
    let memory = RequestMemory::of(request.extensions());
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let (budget, tenant) = (MemoryBudget::unlimited(), TenantId::single());
    memory.reserve(&budget, &tenant, body.len()).unwrap();
    memory.wait_for_cpu().await.unwrap();
    assert_ne!(body, "panic");
    tokio::task::id().to_string()
}

async fn connect() -> SendRequest<Full<Bytes>> {
    let direct = DirectRoute::new("/direct", async |request| {
        task_of(request).await.into_response()
    });
    let routes = ListenerRoutes::new(vec![direct], Router::new().route("/routed", post(task_of)));
    let listener = Listener::bind(SocketAddr::from(([127, 0, 0, 1], 0)), "test").unwrap();
    let (address, tasks) = (listener.local_addr(), TaskGroup::new());
    // While a blocking task runs, the paused clock does not jump to the next timeout.
    let (keep_clock, test_ended) = oneshot::channel::<()>();
    tokio::task::spawn_blocking(|| test_ended.blocking_recv());
    listener.serve(routes, ServeOptions::default(), Shutdown::new(), &tasks);
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (sender, driver) = handshake(TokioExecutor::new(), stream).await.unwrap();
    tasks.spawn("client", async { drop((driver.await, keep_clock)) });
    sender
}

async fn ask(
    sender: &mut SendRequest<Full<Bytes>>,
    path: &str,
    body: impl Into<Bytes>,
) -> hyper::Result<Bytes> {
    let request = http::Request::post(format!("http://test{path}"));
    let request = request.body(Full::new(body.into())).unwrap();
    let response = sender.send_request(request).await?;
    Ok(response.into_body().collect().await?.to_bytes())
}

#[tokio::test(start_paused = true)]
async fn only_short_requests_to_direct_routes_share_the_task_of_their_connection() {
    let mut sender = connect().await;
    let shared = ask(&mut sender, "/direct", "").await.unwrap();
    for (path, bytes, is_shared) in [
        ("/direct", (512 << 10) - 1, true),
        ("/direct", 512 << 10, false),
        ("/routed", 1, false),
        ("/direct", 1, true),
    ] {
        let task = ask(&mut sender, path, vec![0; bytes]).await.unwrap();
        assert_eq!(task == shared, is_shared, "{path}, {bytes} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn panic_ends_only_its_request() {
    let mut sender = connect().await;
    let shared = ask(&mut sender, "/direct", "").await.unwrap();
    ask(&mut sender, "/direct", "panic").await.unwrap_err();
    assert_eq!(ask(&mut sender, "/direct", "").await.unwrap(), shared);
}

#[tokio::test]
async fn waiting_request_continues_when_another_thread_wakes_it() {
    let mut task = ConnectionTask::new(UnstartedRequests::default());
    let (wake, (finish, finished)) = (Arc::new(Notify::new()), oneshot::channel());
    let (first, second) = (Arc::clone(&wake), wake);
    task.executor().execute(async move {
        first.notified().await;
        finish.send("woken").unwrap();
    });
    task.executor().execute(async move {
        tokio::task::spawn_blocking(move || second.notify_one());
    });
    assert_eq!(task.run(pin!(finished)).await, Ok("woken"));
}

#[tokio::test(start_paused = true)]
async fn busy_connection_lets_other_tasks_run() {
    let mut task = ConnectionTask::new(UnstartedRequests::default());
    let mut rounds = 0;
    let busy = poll_fn(|context| {
        rounds += 1;
        assert!(rounds <= MAX_ROUNDS, "it does not yield");
        context.waker().wake_by_ref();
        Poll::<()>::Pending
    });
    task.executor().execute(pending());
    let polled = futures_util::future::poll_immediate(task.run(pin!(busy))).await;
    assert_eq!((polled, rounds), (None, MAX_ROUNDS));
}

#[tokio::test]
async fn requests_after_a_slow_one_get_tasks_of_their_own() {
    let mut task = ConnectionTask::new(UnstartedRequests::default());
    let (report, place) = oneshot::channel();
    task.executor()
        .execute(async { std::thread::sleep(MAX_TURN) });
    task.executor()
        .execute(async { report.send(tokio::task::try_id()).unwrap() });
    assert_ne!(task.run(pin!(place)).await.unwrap(), tokio::task::try_id());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_continues_while_a_request_that_has_left_blocks_its_thread() {
    let mut task = ConnectionTask::new(UnstartedRequests::default());
    let (unblock, unblocked) = std::sync::mpsc::channel();
    let (report, result) = oneshot::channel();
    task.executor().execute(async move {
        leave_connection_task().await;
        report
            .send(unblocked.recv_timeout(Duration::from_secs(30)))
            .unwrap();
    });
    let connection = async move {
        let mut is_first_poll = true;
        poll_fn(|context| {
            context.waker().wake_by_ref();
            match std::mem::take(&mut is_first_poll) {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }
        })
        .await;
        unblock.send(()).unwrap();
    };
    let tasks = TaskGroup::new();
    tasks.spawn(
        "connection",
        async move { task.run(pin!(connection)).await },
    );
    assert_eq!(result.await, Ok(Ok(())));
}
