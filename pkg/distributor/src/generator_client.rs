//! The clients of a distributor for the generators of its cluster.
//!
//! Each generator has one HTTP/2 connection, which all gRPC calls to it share. Small pushes are
//! batched, and the bytes in flight to one generator are limited.

mod call_outcome;
mod config;
mod connection;
mod edge_transfer;
mod grpc_message;
mod metrics;
mod network;
mod push_batcher;
mod send_pushes;
mod send_state;
mod tls;
mod uncollected_spans;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use h2::{Reason, SendStream};
use http::header::InvalidHeaderValue;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, Version, header};
use lifecycle::{Shutdown, TaskGroup};
use parking_lot::Mutex;
use ring::{Member, RingView};
use server::nodes::{NODE_PUSH, NODE_PUSH_ALL, NODE_TOKEN_HEADER};
use server::{MemoryBudget, NodeAuthenticationConfig};
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

pub use self::config::{GrpcClientConfig, MetricsGeneratorClientConfig, PoolConfig};
pub use self::edge_transfer::CallError;
pub use self::metrics::GeneratorClientMetrics;
pub use self::network::{Network, Stream};
pub use self::tls::ClientTlsError;

pub(crate) use self::call_outcome::CallOutcome;
use self::connection::{Connection, OpenConnection, Target};
use self::grpc_message::GrpcMessage;
use self::metrics::GeneratorMetrics;
use self::network::Tcp;
use self::push_batcher::PushBatcher;
pub(crate) use self::send_state::SendState;
use self::tls::ClientTls;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const TRAILERS: HeaderValue = HeaderValue::from_static("trailers");
const NODE_TOKEN: HeaderName = HeaderName::from_static(NODE_TOKEN_HEADER);

/// The maximum number of attempts for a call that the generator did not receive. A retry helps if
/// the connection to a healthy generator has just reached its maximum age.
const MAX_SEND_ATTEMPTS: usize = 2;

/// The clients for all generators of a cluster. Clones share the connections.
#[derive(Clone, Debug)]
pub struct GeneratorClients(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: MetricsGeneratorClientConfig,
    network: Arc<dyn Network>,
    tls: Option<ClientTls>,
    token: Option<HeaderValue>,
    ring: RingView,
    metrics: GeneratorClientMetrics,
    by_id: ArcSwap<HashMap<Arc<str>, Arc<GeneratorClient>>>,
    /// Held while `by_id` is replaced.
    change: Mutex<()>,
    /// How often the clocks of this node and a generator were found to have jumped.
    clock_epoch: AtomicU64,
}

/// The client for one generator.
#[derive(Debug)]
pub(crate) struct GeneratorClient {
    address: SocketAddr,
    /// Scheme and address, without a path.
    base_uri: String,
    push_uri: Uri,
    batch_uri: Uri,
    connection: Connection,
    batcher: PushBatcher,
    /// When the generator last said that it does not support batches, in seconds since
    /// `created_at`; 0 for never.
    batches_rejected_at: AtomicU64,
    created_at: Instant,
    token: Option<HeaderValue>,
    max_message_bytes: usize,
    max_response_bytes: usize,
    /// The bytes of pushes that may be in flight, shared fairly among tenants.
    in_flight: MemoryBudget,
    metrics: Arc<GeneratorMetrics>,
}

impl GeneratorClients {
    /// Makes the clients for the generators of a ring, and reloads certificates in the background
    /// until shutdown. `authentication` has the token that this node sends with its calls.
    ///
    /// # Errors
    ///
    /// [`ClientTlsError`] if a file cannot be read or used.
    pub fn start(
        config: &MetricsGeneratorClientConfig,
        authentication: &NodeAuthenticationConfig,
        ring: RingView,
        metrics: GeneratorClientMetrics,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Result<Self, ClientTlsError> {
        let tls = ClientTls::load(&config.grpc_client_config)?;
        if let Some(tls) = &tls {
            tls.reload_in_background(tasks, shutdown);
        }
        let clients = Self(Arc::new(Inner {
            config: config.clone(),
            network: Arc::new(Tcp),
            tls,
            token: authentication.shown(),
            ring,
            metrics,
            by_id: ArcSwap::default(),
            change: Mutex::new(()),
            clock_epoch: AtomicU64::new(0),
        }));
        tasks.spawn(
            "generators",
            clients.clone().watch_generators(shutdown.clone()),
        );
        Ok(clients)
    }

    /// Counts the spans that are lost with generators that crash, until shutdown.
    async fn watch_generators(self, shutdown: Shutdown) {
        let mut changes = self.0.ring.changes();
        loop {
            tokio::select! {
                () = shutdown.requested() => return,
                Ok(()) = changes.changed() => {}
            }
            let placement = self.0.ring.placement();
            for (id, client) in &**self.0.by_id.load() {
                let mut members = placement.members().iter();
                let member = members.find(|member| member.id == *id);
                client.metrics.observe_member(member);
            }
        }
    }

    /// Returns the clock epoch: the number of clock jumps detected so far. Send times of pushes are
    /// comparable only within one epoch.
    pub(crate) fn clock_epoch(&self) -> u64 {
        self.0.clock_epoch.load(Ordering::Relaxed)
    }

    /// Starts another epoch after `last`, unless another push has done so already.
    ///
    /// The monotonic clock can stop while a machine is suspended. Generators compare send times
    /// within one epoch only, and would otherwise treat all later pushes as expired.
    pub(crate) fn advance_clock_epoch(&self, last: u64) {
        let order = Ordering::Relaxed;
        let epoch = &self.0.clock_epoch;
        let _ = epoch.compare_exchange(last, last + 1, order, order);
    }

    /// Makes clients that use a simulated network, without TLS and authentication.
    pub fn with_network(
        network: Arc<dyn Network>,
        config: &MetricsGeneratorClientConfig,
        ring: RingView,
        metrics: GeneratorClientMetrics,
    ) -> Self {
        Self(Arc::new(Inner {
            config: config.clone(),
            network,
            tls: None,
            token: None,
            ring,
            metrics,
            by_id: ArcSwap::default(),
            change: Mutex::new(()),
            clock_epoch: AtomicU64::new(0),
        }))
    }

    /// Returns a channel to any node of the cluster, for calls other than pushes. Its first call
    /// opens the connection.
    pub fn channel(&self, member: &Member) -> Channel {
        Connection::new(self.target(member)).channel()
    }

    /// Returns the sorted ids of active generators to which the last attempt to connect has failed.
    pub fn unreachable(&self) -> Vec<String> {
        let (placement, clients) = (self.0.ring.placement(), self.0.by_id.load());
        let unreachable = placement.members().iter().filter(|member| {
            let client = clients
                .get(&member.id)
                .filter(|client| client.address == member.address);
            member.owns_tokens() && client.is_some_and(|client| client.connection.has_failed())
        });
        unreachable.map(|member| member.id.to_string()).collect()
    }

    /// Returns the headers by which other nodes authenticate calls of this node.
    pub fn authentication_headers(&self) -> HeaderMap {
        let token = self.0.token.iter();
        let headers = token.map(|token| (NODE_TOKEN, token.clone()));
        headers.collect()
    }

    /// Returns the time that a generator has for one push.
    pub(crate) fn remote_timeout(&self) -> Duration {
        self.0.config.remote_timeout
    }

    /// Returns the client for a generator, and makes it if this is its first use or the generator
    /// has another address than before.
    pub(crate) fn client(&self, member: &Member) -> Arc<GeneratorClient> {
        let is_current = |client: &&Arc<GeneratorClient>| client.address == member.address;
        if let Some(client) = self.0.by_id.load().get(&member.id).filter(is_current) {
            return Arc::clone(client);
        }
        let _change = self.0.change.lock();
        let known = self.0.by_id.load_full();
        if let Some(client) = known.get(&member.id).filter(is_current) {
            return Arc::clone(client);
        }
        // Clients of generators that have left the ring are removed here, because the map is copied
        // anyway, and rarely.
        let placement = self.0.ring.placement();
        let is_in_ring = |id: &Arc<str>| placement.members().iter().any(|other| other.id == *id);
        let mut clients: HashMap<_, _> = known
            .iter()
            .filter(|(id, _)| is_in_ring(id) && **id != member.id)
            .map(|(id, client)| (Arc::clone(id), Arc::clone(client)))
            .collect();
        // Counters continue when a generator gets another address.
        let metrics = match known.get(&member.id) {
            Some(moved) => Arc::clone(&moved.metrics),
            None => Arc::new(self.0.metrics.for_generator(&member.id)),
        };
        let client = Arc::new(self.new_client(member, metrics));
        clients.insert(Arc::clone(&member.id), Arc::clone(&client));
        self.0.metrics.set_client_count(clients.len());
        self.0.by_id.store(Arc::new(clients));
        client
    }

    fn target(&self, member: &Member) -> Target {
        let config = &self.0.config;
        Target {
            address: member.address,
            network: Arc::clone(&self.0.network),
            tls: self.0.tls.clone(),
            connect_timeout: config.grpc_client_config.connect_timeout,
            ping: config.pool_config.ping(),
        }
    }

    fn new_client(&self, member: &Member, metrics: Arc<GeneratorMetrics>) -> GeneratorClient {
        let Inner {
            config, tls, token, ..
        } = &*self.0;
        let grpc = &config.grpc_client_config;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let base_uri = format!("{scheme}://{}", member.address);
        GeneratorClient {
            address: member.address,
            // An address and a path always make a valid URI.
            push_uri: format!("{base_uri}{NODE_PUSH}").parse().unwrap_or_default(),
            batch_uri: format!("{base_uri}{NODE_PUSH_ALL}")
                .parse()
                .unwrap_or_default(),
            base_uri,
            connection: Connection::new(self.target(member)),
            batcher: PushBatcher::default(),
            batches_rejected_at: AtomicU64::new(0),
            created_at: Instant::now(),
            token: token.clone(),
            max_message_bytes: grpc.max_send_msg_size.as_usize(),
            max_response_bytes: grpc.max_recv_msg_size.as_usize(),
            in_flight: MemoryBudget::new(config.max_in_flight_bytes.as_u64()),
            metrics,
        }
    }
}

impl GeneratorClient {
    /// Counts a push by its outcome, whether it went over the network or not.
    pub(crate) fn count_push(&self, outcome: &CallOutcome) {
        self.metrics.count_push(outcome);
    }

    /// Records spans that an incarnation of the generator has applied, and the time until a crash no longer
    /// loses them.
    pub(crate) fn record_applied(&self, incarnation: u64, spans: u64, until_safe: Duration) {
        self.metrics.record_applied(incarnation, spans, until_safe);
    }

    /// Does the same for spans that a helper will send to this generator.
    pub(crate) fn record_forwarded(&self, incarnation: u64, spans: u64, until_safe: Duration) {
        self.metrics
            .record_forwarded(incarnation, spans, until_safe);
    }

    /// Makes a gRPC call and returns the message of the response, if it arrives within
    /// `max_duration`.
    ///
    /// `headers` is called for each connection over which the call is sent.
    async fn call(
        &self,
        uri: &Uri,
        headers: impl Fn() -> Result<HeaderMap, InvalidHeaderValue>,
        message: GrpcMessage,
        max_duration: Duration,
        send_state: &SendState,
    ) -> Result<Bytes, CallOutcome> {
        let (start, connection) = (Instant::now(), Mutex::new(None));
        let sending = self.send(uri, headers, message, send_state, &connection);
        let response = timeout(max_duration, sending).await;
        response.unwrap_or_else(|_| {
            if let Some(connection) = connection.into_inner() {
                self.connection.discard_if_silent(&connection, start);
            }
            Err(timed_out(send_state))
        })
    }

    /// Sends a call, over another connection if the generator did not receive it. `used` becomes
    /// the connection that was used last.
    async fn send(
        &self,
        uri: &Uri,
        headers: impl Fn() -> Result<HeaderMap, InvalidHeaderValue>,
        message: GrpcMessage,
        send_state: &SendState,
        used: &Mutex<Option<OpenConnection>>,
    ) -> Result<Bytes, CallOutcome> {
        for _ in 1..MAX_SEND_ATTEMPTS {
            let connection = self.connect().await?;
            *used.lock() = Some(connection.clone());
            let attempt = self.send_once(connection, uri, &headers, message.clone(), send_state);
            match attempt.await {
                // The connection has reached its maximum age, or the generator had too many
                // streams.
                Err(CallOutcome::NotSent { .. }) => send_state.mark_not_sent(),
                result => return result,
            }
        }
        let connection = self.connect().await?;
        *used.lock() = Some(connection.clone());
        self.send_once(connection, uri, &headers, message, send_state)
            .await
    }

    /// Returns the open connection, or opens one.
    async fn connect(&self) -> Result<OpenConnection, CallOutcome> {
        let connection = self.connection.get().await;
        connection.map_err(|error| CallOutcome::NotSent {
            reason: telemetry::error_chain(&*error).to_string(),
        })
    }

    async fn send_once(
        &self,
        connection: OpenConnection,
        uri: &Uri,
        headers: &impl Fn() -> Result<HeaderMap, InvalidHeaderValue>,
        message: GrpcMessage,
        send_state: &SendState,
    ) -> Result<Bytes, CallOutcome> {
        let headers = headers().map_err(|_| CallOutcome::NotSent {
            reason: "the id of this node does not fit a header".to_owned(),
        })?;
        let mut call = Request::new(());
        *call.version_mut() = Version::HTTP_2;
        *call.method_mut() = Method::POST;
        *call.uri_mut() = uri.clone();
        *call.headers_mut() = self.with_common_headers(headers);
        // Until its message is sent, the generator cannot apply the call.
        let not_sent = |error| CallOutcome::NotSent {
            reason: telemetry::error_chain(&error).to_string(),
        };
        let _waiting = connection.begin_call();
        let mut sender = connection.sender.clone().ready().await.map_err(not_sent)?;
        let (response, body) = sender.send_request(call, false).map_err(not_sent)?;
        let mut body = RequestBody {
            stream: body,
            has_response: false,
        };
        // Waits while the generator accepts no more streams.
        sender.ready().await.map_err(not_sent)?;
        if !send_state.mark_in_flight() {
            return Err(CallOutcome::NotSent {
                reason: "the call was canceled".to_owned(),
            });
        }
        // All at once, so that it goes out together with the headers. Flow control holds back what
        // the generator does not accept yet, and the budget for bytes in flight limits that.
        body.stream.send_data(message, true).map_err(not_sent)?;
        let response = response.await;
        let response = response.map_err(|error| call_outcome::from_http2_error(&error))?;
        connection.record_response();
        let result = call_outcome::read_response(response, self.max_response_bytes).await;
        body.has_response = true;
        result
    }

    fn with_common_headers(&self, mut headers: HeaderMap) -> HeaderMap {
        headers.insert(header::CONTENT_TYPE, GRPC);
        headers.insert(header::TE, TRAILERS);
        if let Some(token) = &self.token {
            headers.insert(NODE_TOKEN, token.clone());
        }
        headers
    }
}

/// The message of a call that is being sent.
///
/// Dropped without a response, it resets the stream. This frees unsent bytes at once, and not only
/// when the connection can send again.
struct RequestBody {
    stream: SendStream<GrpcMessage>,
    has_response: bool,
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if !self.has_response {
            self.stream.send_reset(Reason::CANCEL);
        }
    }
}

/// Returns the outcome of a call whose time is up, and cancels it if it was not sent yet.
fn timed_out(send_state: &SendState) -> CallOutcome {
    if send_state.cancel() {
        return CallOutcome::NotSent {
            reason: "not sent in time".to_owned(),
        };
    }
    CallOutcome::InDoubt {
        reason: "no response in time".to_owned(),
    }
}
