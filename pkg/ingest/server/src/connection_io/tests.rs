use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Wake, Waker};

use axum::body::Body;
use futures_util::future::poll_immediate;
use futures_util::{StreamExt as _, stream};
use http::{Extensions, HeaderMap};
use hyper::rt::Executor;
use model::TenantId;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::advance;
use tonic::Code;

use super::*;
use crate::body_reader::BODY_READ_TIMEOUT;
use crate::cpu_fair_queue::Work;
use crate::cpu_fair_queue::tests::{saturate, saturated_queue};
use crate::grpc::MessageBody;
use crate::{MemoryBudget, Overloaded, RequestMemory, read_held_body};

#[derive(Default)]
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn task_pauses_after_reading_much_without_a_pause() {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let mut context = Context::from_waker(&waker);
    let mut pacing = ReadPacing::default();
    pacing.record(Some(PERMIT_BYTES - 1));
    assert!(pacing.poll(&mut context).is_ready());
    pacing.record(None);
    assert!(pacing.poll(&mut context).is_ready());
    pacing.record(Some(PERMIT_BYTES - 1));
    assert!(pacing.poll(&mut context).is_ready());
    assert_eq!(woken.0.load(Ordering::Relaxed), 0);
    pacing.record(Some(1));
    assert!(pacing.poll(&mut context).is_pending());
    assert_eq!(woken.0.load(Ordering::Relaxed), 1);
    assert!(pacing.poll(&mut context).is_ready());
}

#[tokio::test]
async fn nothing_is_read_while_many_requests_have_not_started() {
    let mut pacing = ReadPacing::default();
    let started = Arc::new(AtomicUsize::new(0));
    while !pacing.unstarted.are_too_many() {
        let started = Arc::clone(&started);
        pacing.unstarted.execute(async move {
            started.fetch_add(1, Ordering::Relaxed);
        });
    }
    assert_eq!(started.load(Ordering::Relaxed), 0);
    poll_fn(|context| pacing.poll(context)).await;
    assert!(started.load(Ordering::Relaxed) > 0);
}

#[tokio::test]
async fn connection_of_a_tenant_that_has_used_more_waits_for_a_permit() {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let mut context = Context::from_waker(&waker);
    let mut pacing = ReadPacing::default();
    let noisy = TenantId::parse("noisy").unwrap();
    pacing.connection.record_tenant(&saturated_queue(), &noisy);
    // The first read is free.
    pacing.record(Some(10 * PERMIT_BYTES));
    assert!(pacing.poll(&mut context).is_pending());
    assert_eq!(woken.0.load(Ordering::Relaxed), 1);
    assert!(pacing.poll(&mut context).is_ready());
    // After a pause as well.
    pacing.record(Some(1));
    pacing.record(None);
    assert!(pacing.poll(&mut context).is_pending());
    assert_eq!(woken.0.load(Ordering::Relaxed), 1);
    poll_fn(|context| pacing.poll(context)).await;
    assert!(pacing.poll(&mut context).is_ready());
}

#[tokio::test]
async fn connection_with_a_partly_received_request_is_read_first() {
    let queue = saturated_queue();
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
    let noisy = TenantId::parse("noisy").unwrap();
    let mut context = Context::from_waker(Waker::noop());
    let [mut first, mut second] = [(); 2].map(|()| {
        let mut pacing = ReadPacing::default();
        pacing.connection.record_tenant(&queue, &noisy);
        pacing.record(Some(10 * PERMIT_BYTES));
        // The requests that were read run now.
        assert!(pacing.poll(&mut context).is_pending());
        pacing
    });
    let mut extensions = Extensions::new();
    extensions.insert(second.connection.clone());
    let request = RequestMemory::of(&extensions);
    request.reserve(&budget, &noisy, 10).unwrap();
    queue
        .permit(&noisy, Work::Process(10 * PERMIT_BYTES as u64))
        .await;
    for pacing in [&mut first, &mut second] {
        assert!(pacing.poll(&mut context).is_pending());
    }
    poll_fn(|context| second.poll(context)).await;
    assert!(first.poll(&mut context).is_pending());
    poll_fn(|context| first.poll(context)).await;
}

/// Reads a request that stalls after `sent`, and returns the gRPC code of its error.
async fn read_stalled(is_grpc: bool, sent: &'static [u8], memory: RequestMemory) -> Code {
    let body = Body::from_stream(stream::iter([Ok::<_, io::Error>(sent)]).chain(stream::pending()));
    if is_grpc {
        let message = MessageBody::new(body, None, 100, memory).only_message();
        return message.await.unwrap_err().code();
    }
    let read = read_held_body(&HeaderMap::new(), body, 100, BODY_READ_TIMEOUT, &memory).await;
    read.unwrap_err().grpc_code()
}

#[tokio::test(start_paused = true)]
async fn timeout_is_an_overload_if_the_connection_has_waited_for_the_cpu_meanwhile() {
    let requests: [(_, _, &[u8]); 3] = [
        ("HTTP body", false, b"a"),
        ("gRPC message", true, b"\0\0\0\0\x02a"),
        ("end of a gRPC call", true, b"\0\0\0\0\x01a"),
    ];
    // `r`: the request begins. `(` and `)`: a wait of the connection begins and ends.
    let orders = [
        ("r", false),
        ("()r", false),
        ("(r", true),
        ("(r)", true),
        ("r(", true),
        ("r()", true),
        ("()r()", true),
    ];
    let tenant = TenantId::parse("acme").unwrap();
    let cases = requests.iter().flat_map(|it| orders.map(|of| (*it, of)));
    for ((name, is_grpc, sent), (order, is_overload)) in cases {
        let queue = saturated_queue();
        let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
        let mut pacing = ReadPacing::default();
        let mut extensions = Extensions::new();
        extensions.insert(pacing.connection.clone());
        let memory = RequestMemory::of(&extensions);
        memory.reserve(&budget, &tenant, 10).unwrap();
        let mut read = pin!(read_stalled(is_grpc, sent, memory.clone()));
        for step in order.chars() {
            match step {
                'r' => assert!(poll_immediate(&mut read).await.is_none()),
                '(' => {
                    // After each wait, the queue is idle and the tenant is within its share again.
                    saturate(&queue);
                    drop(queue.permit(&tenant, Work::Process(100 << 20)));
                    (pacing.read, pacing.has_paused) = (PERMIT_BYTES, true);
                    let mut context = Context::from_waker(Waker::noop());
                    assert!(pacing.poll(&mut context).is_pending());
                }
                _ => poll_fn(|context| pacing.poll(context)).await,
            }
        }
        let want = match is_overload {
            true => (Code::Unavailable, Some(Overloaded::OutOfCpu)),
            false => (Code::DeadlineExceeded, None),
        };
        assert_eq!((read.await, memory.rejection()), want, "{name}: {order}");
    }
}

#[tokio::test]
async fn connection_of_a_distributor_is_read_without_a_permit() {
    let queue = saturated_queue();
    let noisy = TenantId::parse("noisy").unwrap();
    let connection = ConnectionReads::default();
    connection.record_tenant(&queue, &noisy);
    connection.permit_to_read(10 * PERMIT_BYTES);
    assert!(connection.permit_to_read(PERMIT_BYTES).is_some());

    let mut extensions = Extensions::new();
    extensions.insert(connection.clone());
    RequestMemory::of(&extensions).mark_from_node();
    assert!(connection.permit_to_read(PERMIT_BYTES).is_none());
}

#[tokio::test]
async fn more_than_one_permit_is_read_to_its_end() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
    let mut client = client.unwrap();
    let mut stream = ConnectionIo::new(accepted.unwrap().0);
    let sent = vec![7; 3 * PERMIT_BYTES];
    let mut received = vec![0; 3 * PERMIT_BYTES];
    let (written, read) = tokio::join!(client.write_all(&sent), stream.read_exact(&mut received));
    written.unwrap();
    assert_eq!((read.unwrap(), received == sent), (3 * PERMIT_BYTES, true));
}

#[tokio::test(start_paused = true)]
async fn only_writing_without_any_progress_is_a_stall() {
    let mut context = Context::from_waker(Waker::noop());
    let mut stall = WriteStall {
        limit: Some(Duration::from_secs(30)),
        running: None,
    };
    for _ in 0..3 {
        assert!(stall.check::<()>(Poll::Pending, &mut context).is_pending());
        advance(Duration::from_secs(20)).await;
        assert!(stall.check(Poll::Ready(Ok(())), &mut context).is_ready());
    }
    assert!(stall.check::<()>(Poll::Pending, &mut context).is_pending());
    advance(Duration::from_secs(20)).await;
    assert!(stall.check::<()>(Poll::Pending, &mut context).is_pending());
    advance(Duration::from_secs(11)).await;
    let stalled = stall.check::<()>(Poll::Pending, &mut context);
    assert!(matches!(stalled, Poll::Ready(Err(_))));
}

#[tokio::test]
async fn client_has_time_to_close_its_side_of_a_closed_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::time::pause();
    for ends in [true, false] {
        let mut client = TcpStream::connect(address).await.unwrap();
        let mut stream = ConnectionIo::new(listener.accept().await.unwrap().0);
        let mut end = Box::pin(stream.shutdown());
        assert!(poll_immediate(&mut end).await.is_none());
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        client.write_all(b"still there").await.unwrap();
        assert!(poll_immediate(&mut end).await.is_none());
        if ends {
            drop(client);
        } else {
            advance(LINGER_TIMEOUT).await;
        }
        end.await.unwrap();
    }
}

#[tokio::test]
async fn short_reads_come_from_a_buffer_that_an_idle_connection_frees() {
    let (mut client, server) = tokio::io::duplex(READ_AHEAD_BYTES);
    let mut io = ConnectionIo::new(server);
    client.write_all(b"first second").await.unwrap();
    let mut word = [0; 6];
    io.read_exact(&mut word).await.unwrap();
    assert_eq!((&word, &*io.unread), (b"first ", &b"second"[..]));
    io.read_exact(&mut word).await.unwrap();
    assert_eq!(&word, b"second");
    assert!(poll_immediate(io.read(&mut word)).await.is_none());
    assert_eq!(io.unread.capacity(), 0);
}

#[tokio::test]
async fn idle_connections_share_one_buffer() {
    let (mut word, mut addresses) = ([0; 5], Vec::new());
    for _ in 0..2 {
        let (mut client, server) = tokio::io::duplex(READ_AHEAD_BYTES);
        let mut io = ConnectionIo::new(server);
        client.write_all(b"first").await.unwrap();
        io.read_exact(&mut word).await.unwrap();
        assert_eq!(&word, b"first");
        assert!(SPARE.take().is_none());
        assert!(poll_immediate(io.read(&mut word)).await.is_none());
        let spare = SPARE.take().unwrap();
        assert_eq!((spare.len(), spare.capacity()), (0, READ_AHEAD_BYTES));
        addresses.push(spare.as_ptr().addr());
        SPARE.set(Some(spare));
    }
    assert_eq!(addresses[0], addresses[1]);
}

#[tokio::test]
async fn reading_pauses_once_after_each_full_buffer() {
    let (mut client, server) = tokio::io::duplex(2 * READ_AHEAD_BYTES);
    let mut io = ConnectionIo::new(server);
    let sent = vec![1; READ_AHEAD_BYTES + 1];
    client.write_all(&sent).await.unwrap();
    let mut frame = vec![0; READ_AHEAD_BYTES / 2];
    let mut reads = Vec::new();
    for _ in 0..4 {
        let read = poll_immediate(io.read(&mut frame)).await;
        reads.push(read.map(Result::unwrap));
    }
    let half = Some(READ_AHEAD_BYTES / 2);
    assert_eq!(reads, [half, half, None, Some(1)]);
}
