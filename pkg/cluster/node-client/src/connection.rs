//! The HTTP/2 connection to one node, opened on first use and again after it ends.
//!
//! A connection for pushes is also a circuit breaker. A generator that is silent for almost two seconds is out of
//! reach. Calls then fail at once, until a connection in the background gets a response to a ping.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use h2::client::{Builder, SendRequest};
use h2::{Ping, PingPong};
use http::{HeaderMap, HeaderName, Method, Request, Uri, Version};
use hyper::rt::Executor as _;
use hyper_util::rt::TokioExecutor;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use rustls::pki_types::InvalidDnsNameError;
use server::nodes::NODE_TOKEN_HEADER;
use telemetry::Expected as _;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::grpc_message::GrpcMessage;
use crate::traffic::CountedStream;
use crate::{MetricsGeneratorClientConfig, NodeClient, Stream};

const NODE_TOKEN: HeaderName = HeaderName::from_static(NODE_TOKEN_HEADER);

/// The flow-control windows for large responses in bytes, as in hyper's client. With the 64 KiB of HTTP/2, a
/// response would need a round trip for each 64 KiB.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;

/// The number of concurrent calls until the generator has sent its own limit.
const INITIAL_MAX_CALLS: usize = 100;

/// The memory limit for unread responses in bytes, as h2 accounts for small frames: enough for
/// 250,000 responses. There are never more responses than calls.
const UNREAD_RESPONSE_BYTES: usize = 64 << 20;

/// How long calls may wait without any response before a ping checks the connection.
const SUSPICIOUS_SILENCE: Duration = Duration::from_millis(500);

/// How often a connection is checked for that.
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a push waits for a connection. The attempt continues until `connect_timeout`.
const MAX_CONNECT_WAIT: Duration = Duration::from_millis(1_750);

/// The number of connections that this process has opened.
static OPENED: AtomicU64 = AtomicU64::new(0);

/// Where to connect to, and how.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    pub(crate) client: NodeClient,
    pub(crate) settings: Settings,
    pub(crate) compresses: bool,
    pub(crate) bytes: Counter,
}

/// The settings in which connections for pushes differ from the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    connect_timeout: Duration,
    max_connect_wait: Duration,
    /// The interval of pings, and the time for their response; `None` for no pings.
    ping: Option<(Duration, Duration)>,
    has_large_responses: bool,
}

/// A connection that could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The host has refused the connection, or cannot be reached.
    #[error("cannot connect")]
    Tcp(#[source] io::Error),
    /// The handshake failed, or the certificate was not accepted.
    #[error("the TLS handshake failed")]
    Tls(#[source] io::Error),
    /// The setting is invalid.
    #[error("tls_server_name is not a host name")]
    ServerName(#[source] InvalidDnsNameError),
    /// The connection ended at once.
    #[error("the HTTP/2 handshake failed")]
    Http(#[source] h2::Error),
    /// The circuit breaker is open.
    #[error("not connected in time")]
    TimedOut,
}

/// An attempt to connect, which all callers that wait for it share.
type Connecting = Shared<BoxFuture<'static, Result<OpenConnection, Arc<ConnectError>>>>;

/// An open connection. Clones are the same connection.
#[derive(Clone, Debug)]
pub(crate) struct OpenConnection {
    pub(crate) sender: SendRequest<GrpcMessage>,
    /// Unique in this process. The next connection may lead to another process, or to another version.
    pub(crate) number: u64,
    lacks_compression: Arc<AtomicBool>,
    activity: Arc<Mutex<Activity>>,
}

/// A call that waits for its response, until this is dropped.
#[derive(Debug)]
pub(crate) struct WaitingCall<'a>(&'a OpenConnection);

/// The calls and responses of a connection, which decide when it is pinged.
#[derive(Debug)]
struct Activity {
    last_response: Instant,
    /// The number of calls that wait, and since when there have been any.
    calls: usize,
    calls_since: Instant,
    /// Whether it was closed because a ping got no response.
    is_unresponsive: bool,
}

/// The connection to one node, open or not.
#[derive(Debug)]
pub struct Connection {
    target: Target,
    state: Mutex<State>,
    refused_since: Mutex<Option<Instant>>,
}

#[derive(Debug)]
enum State {
    Closed,
    /// The last attempt failed at once. The next call makes another one.
    Failed,
    Connecting(Connecting),
    Open(OpenConnection),
    /// The generator is out of reach. An attempt runs in the background, and no caller waits for it.
    TimedOut(Connecting),
}

impl ConnectError {
    /// Returns whether the host has refused the connection, as it does after the end of a process.
    pub fn is_refused(&self) -> bool {
        matches!(self, Self::Tcp(error) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

impl Settings {
    /// Without pings and time limits, the circuit breaker never opens. The home protocol decides by its own
    /// timeouts whether a node has failed.
    pub(crate) const FOR_CALLS: Self = Self {
        connect_timeout: Duration::MAX,
        max_connect_wait: Duration::MAX,
        ping: None,
        has_large_responses: true,
    };

    pub(crate) fn for_pushes(config: &MetricsGeneratorClientConfig) -> Self {
        Self {
            connect_timeout: config.grpc_client_config.connect_timeout,
            max_connect_wait: MAX_CONNECT_WAIT,
            ping: config.pool_config.ping(),
            has_large_responses: false,
        }
    }
}

impl OpenConnection {
    /// Returns whether it accepts calls. It stops doing so once either end has announced to close.
    fn is_open(&self) -> bool {
        let ready = self.sender.clone().ready().now_or_never();
        ready.is_some_and(|ready| ready.is_ok())
    }

    /// Returns whether the status of a compressed call means that the node does not know the encoding, and
    /// remembers that: <https://github.com/grpc/grpc/blob/master/doc/compression.md>.
    pub(crate) fn rejects_compression(&self, status: &Status) -> bool {
        let rejects = status.code() == Code::Unimplemented;
        self.lacks_compression.fetch_or(rejects, Ordering::Relaxed);
        rejects
    }

    /// Notes that a response has arrived.
    pub(crate) fn record_response(&self) {
        self.activity.lock().last_response = Instant::now();
    }

    /// Notes that a call waits for its response.
    pub(crate) fn begin_call(&self) -> WaitingCall<'_> {
        let mut activity = self.activity.lock();
        if activity.calls == 0 {
            activity.calls_since = Instant::now();
        }
        activity.calls += 1;
        WaitingCall(self)
    }
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        self.0.activity.lock().calls -= 1;
    }
}

impl Activity {
    /// Returns whether calls have waited suspiciously long, or there was no response for `interval`.
    fn needs_ping(&self, interval: Duration) -> bool {
        let waited = self.last_response.max(self.calls_since).elapsed();
        self.calls > 0 && waited >= SUSPICIOUS_SILENCE || self.last_response.elapsed() >= interval
    }
}

impl Connection {
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target,
            state: Mutex::new(State::Closed),
            refused_since: Mutex::default(),
        }
    }

    pub(crate) fn client(&self) -> &NodeClient {
        &self.target.client
    }

    /// Returns whether calls over `connection` are compressed.
    pub(crate) fn compresses(&self, connection: &OpenConnection) -> bool {
        self.target.compresses && !connection.lacks_compression.load(Ordering::Relaxed)
    }

    /// Returns the URI of a gRPC method.
    pub fn uri(&self, path: &str) -> Uri {
        let Target {
            address, client, ..
        } = &self.target;
        let scheme = if client.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let uri = format!("{scheme}://{address}{path}").parse();
        uri.ok().expected().unwrap_or_default()
    }

    /// Returns the head of a request, with the token of this node.
    pub(crate) fn request(&self, method: Method, uri: Uri, mut headers: HeaderMap) -> Request<()> {
        if let Some(token) = &self.target.client.token {
            headers.insert(NODE_TOKEN, token.clone());
        }
        let mut request = Request::new(());
        *request.version_mut() = Version::HTTP_2;
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        request
    }

    /// Returns the open connection, or opens one.
    ///
    /// After an attempt that timed out this fails at once until a retry in the background succeeds.
    /// So pushes for a generator that is out of reach go to the next owner without delay.
    ///
    /// Cancel-safe.
    ///
    /// # Errors
    ///
    /// [`ConnectError`], the same for all callers that waited for one attempt. The next caller
    /// makes a new attempt.
    pub(crate) async fn get(&self) -> Result<OpenConnection, Arc<ConnectError>> {
        let connecting = {
            let mut state = self.state.lock();
            match &*state {
                State::Open(connection) if connection.activity.lock().is_unresponsive => {
                    let result = Err(Arc::new(ConnectError::TimedOut));
                    *state = self.state_after(&result);
                    return result;
                }
                State::Open(connection) if connection.is_open() => return Ok(connection.clone()),
                State::Connecting(connecting) => connecting.clone(),
                State::TimedOut(retry) => {
                    let Some(result) = retry.peek().cloned() else {
                        return Err(Arc::new(ConnectError::TimedOut));
                    };
                    *state = self.state_after(&result);
                    return result;
                }
                State::Open(_) | State::Closed | State::Failed => {
                    let connecting = self.connect(false);
                    *state = State::Connecting(connecting.clone());
                    connecting
                }
            }
        };
        let waited = timeout(self.target.settings.max_connect_wait, connecting.clone()).await;
        let mut state = self.state.lock();
        // Only the first caller to get here changes the state: it may have moved on since.
        if let State::Connecting(current) = &*state
            && current.ptr_eq(&connecting)
        {
            *state = match &waited {
                Ok(result) => self.state_after(result),
                Err(_) => in_background(connecting),
            };
        }
        drop(state);
        waited.unwrap_or_else(|_| Err(Arc::new(ConnectError::TimedOut)))
    }

    /// Returns whether the last attempt to connect has failed.
    pub fn has_failed(&self) -> bool {
        match &*self.state.lock() {
            State::Failed => true,
            State::TimedOut(retry) => retry.peek().is_none_or(Result::is_err),
            State::Closed | State::Connecting(_) | State::Open(_) => false,
        }
    }

    /// Returns since when the generator's host has refused all attempts to connect.
    pub fn refused_since(&self) -> Option<Instant> {
        *self.refused_since.lock()
    }

    /// Makes later calls use a new connection, if this one has had no response since `start`.
    ///
    /// A call that timed out does not mean that the connection is broken: the generator may make
    /// one tenant wait while others get responses. Calls in flight on the old connection may still
    /// end.
    pub(crate) fn discard_if_silent(&self, connection: &OpenConnection, start: Instant) {
        let mut state = self.state.lock();
        let is_same =
            |current: &OpenConnection| Arc::ptr_eq(&current.activity, &connection.activity);
        if matches!(&*state, State::Open(current) if is_same(current))
            && connection.activity.lock().last_response < start
        {
            *state = State::Closed;
        }
    }

    fn state_after(&self, result: &Result<OpenConnection, Arc<ConnectError>>) -> State {
        let was_refused = result.as_ref().is_err_and(|error| error.is_refused());
        let mut since = self.refused_since.lock();
        *since = was_refused.then(|| since.unwrap_or_else(Instant::now));
        drop(since);
        match result {
            Ok(connection) => State::Open(connection.clone()),
            Err(error) if matches!(**error, ConnectError::TimedOut) => {
                in_background(self.connect(true))
            }
            Err(_) => State::Failed,
        }
    }

    /// Starts an attempt. The kernel accepts connections of a frozen process, so only `with_ping` proves that
    /// the generator responds.
    fn connect(&self, with_ping: bool) -> Connecting {
        connect(self.target.clone(), with_ping).boxed().shared()
    }
}

/// Continues an attempt without callers that wait for it.
fn in_background(retry: Connecting) -> State {
    TokioExecutor::new().execute(retry.clone().map(drop));
    State::TimedOut(retry)
}

async fn connect(target: Target, with_ping: bool) -> Result<OpenConnection, Arc<ConnectError>> {
    let result = timeout(
        target.settings.connect_timeout,
        try_connect(&target, with_ping),
    )
    .await;
    result
        .unwrap_or(Err(ConnectError::TimedOut))
        .map_err(Arc::new)
}

async fn try_connect(target: &Target, with_ping: bool) -> Result<OpenConnection, ConnectError> {
    let stream = open_stream(target).await?;
    let mut builder = Builder::new();
    builder
        .enable_push(false)
        .initial_max_send_streams(INITIAL_MAX_CALLS)
        .data_frame_budget(UNREAD_RESPONSE_BYTES);
    if target.settings.has_large_responses {
        builder
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    }
    let handshake = builder.handshake(stream).await;
    let (sender, mut connection) = handshake.map_err(ConnectError::Http)?;
    let mut pings = connection.ping_pong();
    if with_ping
        && target.settings.ping.is_some()
        && let Some(pings) = &mut pings
    {
        tokio::select! {
            biased;
            // An error also ends the connection, and then the first call opens another one.
            _ = pings.ping(Ping::opaque()) => {}
            _ = &mut connection => return Err(ConnectError::Tcp(io::ErrorKind::ConnectionReset.into())),
        }
    }
    let activity = Arc::new(Mutex::new(Activity {
        last_response: Instant::now(),
        calls: 0,
        calls_since: Instant::now(),
        is_unresponsive: false,
    }));
    let unresponsive = until_unresponsive(pings, target.settings.ping, Arc::clone(&activity));
    let address = target.address;
    // This task is in no task group, as shutdown need not wait for it: it ends with the connection
    // or its last sender, and calls in flight get an error.
    TokioExecutor::new().execute(async move {
        tokio::select! {
            biased;
            ended = connection => if let Err(error) = ended {
                let error = telemetry::error_chain(&error);
                tracing::debug!(%address, %error, "connection to a node ended");
            },
            () = unresponsive => {
                tracing::debug!(%address, "connection to a generator closed: no response to a ping");
            }
        }
    });
    Ok(OpenConnection {
        sender,
        number: OPENED.fetch_add(1, Ordering::Relaxed),
        lacks_compression: Arc::default(),
        activity,
    })
}

/// Waits until the generator does not respond to a ping in time. Pings are sent only after a
/// time without any response.
async fn until_unresponsive(
    pings: Option<PingPong>,
    settings: Option<(Duration, Duration)>,
    activity: Arc<Mutex<Activity>>,
) {
    let (Some(mut pings), Some((interval, max_response_time))) = (pings, settings) else {
        return pending().await;
    };
    loop {
        sleep(interval.min(SILENCE_CHECK_INTERVAL)).await;
        if !activity.lock().needs_ping(interval) {
            continue;
        }
        // An error of the connection is not handled here: it ends the connection by itself.
        let ping = timeout(max_response_time, pings.ping(Ping::opaque()));
        if ping.await.is_err() {
            activity.lock().is_unresponsive = true;
            return;
        }
        activity.lock().last_response = Instant::now();
    }
}

async fn open_stream(target: &Target) -> Result<Box<dyn Stream>, ConnectError> {
    let stream = target.client.network.connect(target.address).await;
    let stream = Box::new(CountedStream {
        stream: stream.map_err(ConnectError::Tcp)?,
        bytes: target.bytes.clone(),
    });
    let Some(tls) = &target.client.tls else {
        return Ok(stream);
    };
    let name = tls.server_name(target.address.ip());
    let name = name.map_err(ConnectError::ServerName)?;
    let stream = tls.connector().connect(name, stream).await;
    Ok(Box::new(stream.map_err(ConnectError::Tls)?))
}
