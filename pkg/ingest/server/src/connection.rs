//! Serves one connection: TLS handshake, choice of the protocol, timeouts, graceful end.
//!
//! hyper parses and serves the requests. This file sets hyper's limits, and adds those that hyper
//! does not have.

use std::convert::Infallible;
use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use futures_util::FutureExt as _;
use http::{HeaderValue, Request, Response, Version, header};
use hyper::body::Incoming;
use hyper::rt::{Sleep, Timer};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulConnection;
use lifecycle::Shutdown;
use tokio::net::TcpStream;
use tokio::time::{sleep, sleep_until, timeout};

use crate::authentication::PeerIdentity;
use crate::connection_io::{ConnectionIo, Protocol};
use crate::connection_task::{AcceptedRequests, ConnectionTask};
use crate::direct_route::ListenerRoutes;
use crate::listener::ServeOptions;
use crate::peer_address::PeerAddress;
use crate::requests_in_flight::RequestsInFlight;
use crate::tls::Tls;
use crate::unread_body::{BodyDrain, DrainedBody};
use crate::unstarted_requests::UnstartedRequests;

/// The HTTP/2 flow-control window of a request, and of a whole connection: bytes that a client may
/// send before they are acknowledged. With the default of 64 KiB, a connection waits most of its
/// time: measured with requests of 98 KiB, a span took 229 ns instead of 138 ns.
const HTTP2_WINDOW: u32 = 4 << 20;

/// The longest HTTP/2 frame that is accepted, in bytes. Fewer frames for a request cost less.
const HTTP2_MAX_FRAME: u32 = 1 << 20;

/// The number of requests that a client may cancel before the server has accepted them. With more,
/// h2 closes the connection, and the client loses all its requests. The default of h2 is 20: a
/// client with many requests in flight reaches that when they time out together.
const HTTP2_MAX_CANCELED: usize = 1_000;

/// The number of protocol errors after which h2 closes a connection. Each frame that arrives for a
/// stream that was reset counts as one, up to seven for each request that was rejected before its
/// end.
const HTTP2_MAX_ERRORS: usize = 10_000;

/// How long a new connection is kept open during a shutdown, because its first request may be in
/// transit.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_millis(100);

/// The longest header block of a request, in bytes.
const MAX_HEADER_BYTES: u32 = 64 << 10;

/// Stands for no timeout where hyper requires one.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// Serves the connections of one listener. Clones share the state.
#[derive(Clone)]
pub(crate) struct Connections {
    pub(crate) routes: ListenerRoutes,
    pub(crate) options: Arc<ServeOptions>,
    /// Makes connections end after their requests in flight.
    pub(crate) drain: Shutdown,
    /// Closes connections at once.
    pub(crate) abort: Shutdown,
    /// Reads the rest of request bodies that were not read to their end.
    pub(crate) body_drain: BodyDrain,
    /// Spawns the HTTP/2 requests that need a task of their own.
    pub(crate) unstarted_requests: UnstartedRequests,
}

impl Connections {
    /// Serves a connection until it ends. `number` is the number of connections accepted before it.
    pub(crate) async fn serve(self, connection: TcpStream, number: u32) {
        let began = tokio::time::Instant::now();
        // Small responses must not wait for an acknowledgement. It fails only on a closed socket.
        let _ = connection.set_nodelay(true);
        let peer = connection.peer_addr().ok().map(PeerAddress);
        let options = &self.options;
        let handshake = timeout(
            options.header_read_timeout,
            handshake(connection, options.tls.as_ref()),
        );
        let handshake = tokio::select! {
            handshake = handshake => handshake,
            () = self.drained(began) => return,
        };
        let Handshake {
            protocol,
            mut stream,
            identity,
        } = match handshake {
            Ok(Ok(handshake)) => handshake,
            Ok(Err(error)) => {
                tracing::debug!(%error, "connection ended before its first request");
                return;
            }
            Err(_) => {
                tracing::debug!("connection sent no request within the header timeout");
                return;
            }
        };
        stream.set_write_timeout(options.write_timeout);
        stream.set_unstarted_requests(self.unstarted_requests.clone());
        let reads = stream.reads().clone();
        let io = TokioIo::new(stream);
        let (routes, body_drain) = (self.routes.clone(), self.body_drain.clone());
        let call = move |request: Request<Incoming>| {
            let mut request = prepare_request(request, peer, &body_drain);
            request.extensions_mut().insert(reads.clone());
            if let Some(identity) = &identity {
                request.extensions_mut().insert(Arc::clone(identity));
            }
            routes.call(request)
        };
        let max_age = options
            .max_connection_age
            .map(|age| with_jitter(age, number));
        let task = ConnectionTask::new(self.unstarted_requests.clone());
        let ended = match (protocol, options.http2_idle_timeout) {
            (Protocol::Http1, _) => {
                let expires = max_age.map(|age| tokio::time::Instant::now() + age);
                let finish =
                    move |response| Ok::<_, Infallible>(close_if_expired(response, expires));
                let service = service_fn(move |request| call(request).map(finish));
                let connection = http1(options).serve_connection(io, service);
                self.drive(task, connection, began, pending(), None).await
            }
            (Protocol::Http2, None) => {
                let service = service_fn(move |request| call(request).map(Ok::<_, Infallible>));
                let connection = self.http2(&task).serve_connection(io, service);
                self.drive(task, connection, began, pending(), max_age)
                    .await
            }
            (Protocol::Http2, Some(limit)) => {
                let in_flight = RequestsInFlight::new();
                let counted = in_flight.clone();
                let service = service_fn(move |request| counted.clone().count(call(request)));
                let connection = self.http2(&task).serve_connection(io, service);
                let idle = in_flight.idle_for(limit);
                self.drive(task, connection, began, idle, max_age).await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(
                error = &error as &(dyn std::error::Error + 'static),
                "connection ended with an error"
            );
        }
    }

    /// Waits for the shutdown of the listener, and for [`FIRST_REQUEST_TIMEOUT`] since `began`.
    async fn drained(&self, began: tokio::time::Instant) {
        self.drain.requested().await;
        sleep_until(began + FIRST_REQUEST_TIMEOUT).await;
    }

    fn http2(&self, task: &ConnectionTask) -> http2::Builder<AcceptedRequests> {
        let options = &self.options;
        let mut builder = http2::Builder::new(task.executor());
        builder
            .timer(TokioTimer::new())
            .initial_stream_window_size(HTTP2_WINDOW)
            .initial_connection_window_size(HTTP2_WINDOW)
            .max_frame_size(HTTP2_MAX_FRAME)
            .max_concurrent_streams(options.max_concurrent_streams)
            .max_pending_accept_reset_streams(HTTP2_MAX_CANCELED)
            .max_local_error_reset_streams(HTTP2_MAX_ERRORS)
            .max_header_list_size(MAX_HEADER_BYTES)
            .keep_alive_interval(options.ping_interval)
            .keep_alive_timeout(options.ping_timeout);
        builder
    }

    /// Serves a connection until it ends. It is shut down gracefully when the listener is, when
    /// `idle` is ready, or at `max_age`.
    async fn drive<C: GracefulConnection>(
        &self,
        mut task: ConnectionTask,
        connection: C,
        began: tokio::time::Instant,
        idle: impl Future<Output = ()>,
        max_age: Option<Duration>,
    ) -> Result<(), C::Error> {
        let mut connection = pin!(connection);
        let grace = tokio::select! {
            ended = task.run(connection.as_mut()) => return ended,
            () = self.drained(began) => None,
            () = idle => None,
            () = sleep_or_never(max_age) => {
                self.options.max_connection_age_grace
            }
        };
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            ended = task.run(connection) => ended,
            () = self.abort.requested() => Ok(()),
            () = sleep_or_never(grace) => Ok(()),
        }
    }
}

/// Adds up to a tenth to a maximum age or subtracts it, so that connections that were opened
/// together are not closed together.
fn with_jitter(age: Duration, number: u32) -> Duration {
    /// 2³² divided by the golden ratio: each multiple falls into the widest gap between the
    /// earlier ones.
    const STEP: u32 = 0x9e37_79b9;

    let part = f64::from(number.wrapping_mul(STEP)) / f64::from(u32::MAX);
    age.mul_f64(0.9 + 0.2 * part)
}

/// Adds `Connection: close` to an HTTP/1 response once the connection has reached its maximum age.
///
/// An idle HTTP/1 connection is not closed because of its age: a request could be in transit, and
/// would be lost.
fn close_if_expired(
    mut response: Response<Body>,
    expires: Option<tokio::time::Instant>,
) -> Response<Body> {
    if expires.is_some_and(|moment| moment <= tokio::time::Instant::now()) {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    response
}

/// Converts a request of hyper to one for the router, and adds the address of the client.
fn prepare_request(
    mut request: Request<Incoming>,
    peer: Option<PeerAddress>,
    body_drain: &BodyDrain,
) -> Request<Body> {
    if let Some(peer) = peer {
        request.extensions_mut().insert(peer);
    }
    let expected = request.headers().get(header::EXPECT);
    let asks = expected.is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"100-continue"));
    if asks && request.version() != Version::HTTP_2 {
        // Reading it would send `100 Continue`, and the client would begin to send a body that
        // was rejected.
        return request.map(Body::new);
    }
    request.map(|body| Body::new(DrainedBody::new(body, body_drain)))
}

async fn sleep_or_never(duration: Option<Duration>) {
    match duration {
        Some(duration) => sleep(duration).await,
        None => pending().await,
    }
}

/// The result of the handshake.
struct Handshake {
    protocol: Protocol,
    stream: ConnectionIo,
    /// The names in the client's certificate, if it presented one.
    identity: Option<Arc<PeerIdentity>>,
}

/// Does the TLS handshake, if there is TLS, and finds out which protocol the client speaks.
async fn handshake(connection: TcpStream, tls: Option<&Tls>) -> std::io::Result<Handshake> {
    let (mut identity, mut negotiated) = (None, None);
    let mut stream = match tls {
        None => ConnectionIo::new(connection),
        Some(tls) => {
            let connection = tls.acceptor().accept(connection).await?;
            let session = connection.get_ref().1;
            let certificate = session.peer_certificates().and_then(<[_]>::first);
            identity = certificate.map(|certificate| Arc::new(PeerIdentity::of(certificate)));
            negotiated = session.alpn_protocol().map(|name| match name {
                b"h2" => Protocol::Http2,
                _ => Protocol::Http1,
            });
            ConnectionIo::new(connection)
        }
    };
    // Without ALPN, as over plain TCP, only the first bytes show the protocol.
    let protocol = match negotiated {
        Some(protocol) => protocol,
        None => stream.detect_protocol().await?,
    };
    if matches!(protocol, Protocol::Http2) {
        stream.reads().record_http2();
    }
    Ok(Handshake {
        protocol,
        stream,
        identity,
    })
}

fn http1(options: &ServeOptions) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(HeaderTimer {
            timer: TokioTimer::new(),
            idle: options.idle_timeout,
            has_first_deadline: AtomicBool::new(false),
        })
        .header_read_timeout(options.header_read_timeout)
        .keep_alive(options.http1_keep_alive)
        .max_header_size(MAX_HEADER_BYTES as usize);
    builder
}

/// A timer for hyper that adds the idle timeout to the header timeout of an HTTP/1 connection.
///
/// hyper counts the idle time before a request as part of reading its headers. So the first
/// deadline stays as it is, and the idle timeout is added to all later ones. As a consequence, a
/// client that has sent a request may also take that long for the next headers.
#[derive(Debug)]
struct HeaderTimer {
    timer: TokioTimer,
    idle: Option<Duration>,
    has_first_deadline: AtomicBool,
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.timer.sleep(duration)
    }

    fn now(&self) -> Instant {
        self.timer.now()
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let deadline = if self.has_first_deadline.swap(true, Ordering::Relaxed) {
            deadline + self.idle.unwrap_or(NEVER)
        } else {
            deadline
        };
        self.timer.sleep_until(deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_that_were_opened_together_are_not_closed_together() {
        let mut ages: Vec<_> = (7..107)
            .map(|number| with_jitter(Duration::from_secs(60), number))
            .collect();
        ages.sort_unstable();
        assert!(ages[0] >= Duration::from_secs(54) && ages[99] <= Duration::from_secs(66));
        for pair in ages.windows(2) {
            let gap = pair[1] - pair[0];
            // Even gaps would be 120 ms.
            assert!(gap > Duration::from_millis(40), "{gap:?}");
            assert!(gap < Duration::from_millis(320), "{gap:?}");
        }
    }
}
