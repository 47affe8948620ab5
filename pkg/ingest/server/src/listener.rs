//! A TCP listener: binds an address, accepts connections within limits, and shuts down gracefully.
//!
//! `Connections` serves each connection. During a shutdown, requests in flight may end within
//! the drain timeout.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use lifecycle::{Backoff, Shutdown, TaskGroup};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use telemetry::{Expected as _, LogThrottle};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::connection::Connections;
use crate::connections_per_client::ConnectionsPerClient;
use crate::direct_route::ListenerRoutes;
use crate::tls::Tls;
use crate::unread_body::BodyDrain;
use crate::unstarted_requests::UnstartedRequests;

/// The length of the kernel's queue of connections that wait to be accepted.
const ACCEPT_QUEUE: i32 = 1_024;

/// The pause after a failure to accept connections, such as too many open files. It doubles with
/// each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
/// The longest pause.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// How long to wait for the tasks of connections that were closed at the drain timeout.
const ABORT_DEADLINE: Duration = Duration::from_secs(1);

/// A TCP address that is bound, and accepts no connections yet.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
}

/// Binding an address has failed.
#[derive(Debug, thiserror::Error)]
#[error("{wanted_by}: cannot listen on {address}{}", hint(source))]
pub struct BindError {
    /// The setting that has the address.
    pub wanted_by: String,
    /// The address.
    pub address: SocketAddr,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

/// Options of a listener. The defaults are those of Tempo's `server` block, except that clients
/// have 10 s to send headers, see `docs/internals/threats.md`.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// TLS; `None` for plain text.
    pub tls: Option<Tls>,
    /// How long requests in flight may take after the start of a shutdown.
    pub drain_timeout: Duration,
    /// The maximum number of open connections. Further ones wait in the kernel.
    pub max_connections: usize,
    /// The maximum number of open connections of one client address; further ones are closed at
    /// once. An IPv6 network of 64 bits counts as one address. `None`: as many as are free at that
    /// moment.
    pub max_connections_per_client: Option<usize>,
    /// How long a client may take for the TLS handshake and the first bytes, and then again for the
    /// headers of its first request.
    pub header_read_timeout: Duration,
    /// How long an HTTP/1 connection may be idle between requests; `None` for no limit.
    pub idle_timeout: Option<Duration>,
    /// How long an HTTP/2 connection may have no request in flight; `None` for no limit.
    pub http2_idle_timeout: Option<Duration>,
    /// How long a client may read nothing of a response before its connection is closed; `None` for
    /// no limit. It does not detect a client that keeps its HTTP/2 window closed.
    pub write_timeout: Option<Duration>,
    /// Whether an HTTP/1 connection may serve more than one request.
    pub http1_keep_alive: bool,
    /// The maximum number of requests in flight on an HTTP/2 connection. Until it is closed, a
    /// connection keeps a few KiB per request of its peak concurrency.
    pub max_concurrent_streams: u32,
    /// The interval between HTTP/2 pings, which detect clients that are gone.
    pub ping_interval: Duration,
    /// How long a client may take to answer a ping before its connection is closed.
    pub ping_timeout: Duration,
    /// The age at which a connection is shut down gracefully, plus or minus a tenth, so that
    /// clients behind a load balancer are distributed again; `None` for never. An HTTP/1 connection
    /// is closed after its next response.
    pub max_connection_age: Option<Duration>,
    /// How long requests in flight may take after the maximum age; `None` for no limit.
    pub max_connection_age_grace: Option<Duration>,
}

impl ServeOptions {
    /// The default of [`ServeOptions::max_connections`].
    pub const MAX_CONNECTIONS: usize = 10_000;

    /// The default of [`ServeOptions::max_concurrent_streams`].
    pub const MAX_CONCURRENT_STREAMS: u32 = 100;

    /// The longest [`ServeOptions::header_read_timeout`] that a setting may have. Clients that send
    /// headers slowly could otherwise keep all connections busy (Slowloris).
    pub const MAX_HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
}

impl Default for ServeOptions {
    fn default() -> Self {
        Self {
            tls: None,
            drain_timeout: Duration::from_secs(30),
            max_connections: Self::MAX_CONNECTIONS,
            max_connections_per_client: None,
            header_read_timeout: Self::MAX_HEADER_READ_TIMEOUT,
            idle_timeout: Some(Duration::from_secs(120)),
            http2_idle_timeout: None,
            write_timeout: None,
            http1_keep_alive: true,
            max_concurrent_streams: Self::MAX_CONCURRENT_STREAMS,
            ping_interval: Duration::from_secs(60),
            ping_timeout: Duration::from_secs(20),
            max_connection_age: None,
            max_connection_age_grace: None,
        }
    }
}

impl Listener {
    /// Binds an address; `wanted_by` names the setting that has it.
    ///
    /// Works directly after another process that used the address has ended. An IPv6 wildcard
    /// accepts IPv4 connections as well.
    ///
    /// # Errors
    ///
    /// [`BindError`], which names the setting and says what to do.
    pub fn bind(address: SocketAddr, wanted_by: &str) -> Result<Self, BindError> {
        let (socket, address) =
            bind_socket(address, Type::STREAM, wanted_by, |socket, address| {
                socket.set_reuse_address(true)?;
                socket.bind(&address.into())?;
                socket.listen(ACCEPT_QUEUE)
            })?;
        let socket = socket.into();
        Ok(Self { socket, address })
    }

    /// Returns the address. If its port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Serves HTTP/1.1 and HTTP/2 in the background until shutdown.
    ///
    /// Then it accepts no further connections, lets requests in flight end within the drain
    /// timeout, and closes the remaining connections. Must be called within a Tokio runtime.
    pub fn serve(
        self,
        routes: impl Into<ListenerRoutes>,
        options: ServeOptions,
        shutdown: Shutdown,
        tasks: &TaskGroup,
    ) {
        let address = self.address;
        let listener = match tokio::net::TcpListener::from_std(self.socket) {
            Ok(listener) => listener,
            Err(error) => {
                tracing::error!(%address, %error, "cannot accept connections");
                return;
            }
        };
        if let Some(tls) = &options.tls {
            tls.reload_in_background(&shutdown, tasks);
        }
        tasks.spawn(
            "listener",
            accept(listener, routes.into(), options, shutdown),
        );
    }
}

/// Creates a non-blocking socket and calls `bind` with it. Returns it with its address, which has
/// the port that the system chose instead of 0.
///
/// `::` stands for all addresses of both families, also if the kernel has only IPv4.
pub(crate) fn bind_socket(
    mut address: SocketAddr,
    kind: Type,
    wanted_by: &str,
    bind: impl FnOnce(&Socket, SocketAddr) -> io::Result<()>,
) -> Result<(Socket, SocketAddr), BindError> {
    let mut created = Socket::new(Domain::for_address(address), kind, None);
    let error = created.as_ref().err().and_then(Errno::from_io_error);
    if address.ip() == Ipv6Addr::UNSPECIFIED && error == Some(Errno::AFNOSUPPORT) {
        address.set_ip(Ipv4Addr::UNSPECIFIED.into());
        created = Socket::new(Domain::IPV4, kind, None);
    }
    let bound = created.and_then(|socket| {
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_nonblocking(true)?;
        bind(&socket, address)?;
        let local = socket.local_addr()?.as_socket().expected();
        Ok((socket, local.unwrap_or(address)))
    });
    bound.map_err(|source| BindError {
        wanted_by: wanted_by.to_owned(),
        address,
        source,
    })
}

async fn accept(
    listener: tokio::net::TcpListener,
    routes: ListenerRoutes,
    options: ServeOptions,
    shutdown: Shutdown,
) {
    let tasks = TaskGroup::new();
    let options = Arc::new(options);
    let connections = Connections {
        routes,
        options: options.clone(),
        drain: shutdown.clone(),
        abort: Shutdown::new(),
        body_drain: BodyDrain::new(tasks.clone()),
        unstarted_requests: UnstartedRequests::default(),
    };
    let slots = Arc::new(Semaphore::new(options.max_connections));
    let clients =
        ConnectionsPerClient::new(options.max_connections, options.max_connections_per_client);
    let failure_log = LogThrottle::new(Duration::from_secs(10));
    let mut accepted: u32 = 0;
    let mut serve = |slot, connection, client: SocketAddr| {
        let Some(counted) = clients.add(client.ip()) else {
            return;
        };
        let connections = connections.clone();
        let number = accepted;
        accepted = accepted.wrapping_add(1);
        tasks.spawn("connection", async move {
            // Dropped in this order: the next connection gets the slot, and must find the count of
            // its client lowered.
            let _held = (counted, slot);
            connections.serve(connection, number).await;
        });
    };
    loop {
        let next = async {
            // The slot comes first, so that connections over the limit wait in the kernel without a
            // file descriptor.
            let slot = slots.clone().acquire_owned().await.ok().expected();
            (slot, next_connection(&listener, &failure_log).await)
        };
        let (slot, (connection, client)) = tokio::select! {
            accepted = next => accepted,
            () = shutdown.requested() => break,
        };
        serve(slot, connection, client);
    }
    // For the clients in the kernel's queue the connection is established, and their first requests
    // may be in transit. So these connections are still served.
    if let Ok(listener) = listener.into_std() {
        while let Ok(slot) = slots.clone().try_acquire_owned()
            && let Ok((connection, client)) = listener.accept()
            && connection.set_nonblocking(true).is_ok()
            && let Ok(connection) = TcpStream::from_std(connection)
        {
            serve(Some(slot), connection, client);
        }
    }
    let remaining = tasks.join(options.drain_timeout).await.len();
    if remaining > 0 {
        tracing::warn!(
            connections = remaining,
            "requests did not end within the drain timeout, closing their connections"
        );
        connections.abort.trigger();
        tasks.join(ABORT_DEADLINE).await;
    }
}

/// Accepts one connection. After a failure, such as too many open files, it tries again until it
/// succeeds.
///
/// Cancel-safe.
async fn next_connection(
    listener: &tokio::net::TcpListener,
    failure_log: &LogThrottle,
) -> (TcpStream, SocketAddr) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            // The client closed the connection before it was accepted.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::ConnectionAborted
                        | ErrorKind::ConnectionReset
                        | ErrorKind::ConnectionRefused
                ) => {}
            Err(error) => {
                if let Some(suppressed) = failure_log.admit() {
                    tracing::warn!(%error, suppressed, "cannot accept connections, trying again");
                }
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Explains the usual errors of binding, for the message.
fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::AddrInUse => ", another process listens there",
        ErrorKind::AddrNotAvailable => ", this machine does not have that address",
        ErrorKind::PermissionDenied => ", ports below 1024 need a privilege",
        _ => "",
    }
}

#[cfg(test)]
mod tests;
