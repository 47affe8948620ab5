//! Typed declarations of calls. The client and the server of a method use the same one.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use query_api::span_queries::NodeQuestion;
use serde::Serialize;
use serde::de::DeserializeOwned;
use server::{DeclaredRouter, NodeAuthentication};
use tonic::Status;

use super::{NodeMethod, compression, read, routes_for_nodes, write};

/// Asks about recent spans. The timeout is a part of the query's own.
pub const QUERY_SPANS: Call<NodeQuestion, Binary> =
    Call::new(NodeMethod::QuerySpans, Duration::MAX, |question| {
        Audience::Spans(question.tenant())
    });

/// A method with its request `Q`, its response `A`, its timeout and its audience.
#[derive(Debug)]
pub struct Call<Q, A> {
    pub(crate) method: NodeMethod,
    pub(crate) timeout: Duration,
    pub(crate) audience: fn(&Q) -> Audience<'_>,
    response: PhantomData<fn() -> A>,
}

/// The nodes that a call goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience<'a> {
    /// All nodes.
    All,
    /// The nodes that read from Kafka.
    KafkaReaders,
    /// The generators that may have stored spans of this tenant.
    Spans(&'a str),
    /// The generators that may have series or samples of this tenant, or count for its home.
    Series(&'a str),
    /// The generators that may have this tenant's data, and the distributors that have received its requests.
    Status(&'a str),
}

/// The type of a response that is not JSON.
#[derive(Debug)]
pub enum Binary {}

/// A serialized response of the type `A`. Handlers make it themselves, so that they can do it in a job.
#[derive(Debug)]
pub struct Encoded<A>(Bytes, PhantomData<fn() -> A>);

/// Builds the routes of the service. Each handler gets a clone of `S`.
#[derive(Debug)]
pub struct CallRoutes<S> {
    state: S,
    authentication: NodeAuthentication,
    max_message_bytes: usize,
    router: DeclaredRouter,
}

impl<Q, A> Call<Q, A> {
    /// Declares a call.
    pub const fn new(
        method: NodeMethod,
        timeout: Duration,
        audience: fn(&Q) -> Audience<'_>,
    ) -> Self {
        Self {
            method,
            timeout,
            audience,
            response: PhantomData,
        }
    }

    /// Shortens the timeout to `limit`, for a caller that has less time.
    #[must_use]
    pub fn within(mut self, limit: Duration) -> Self {
        self.timeout = self.timeout.min(limit);
        self
    }

    /// Extends the timeout, for a request that tells the node to wait for `duration`.
    #[must_use]
    pub fn extended_by(mut self, duration: Duration) -> Self {
        self.timeout = self.timeout.saturating_add(duration);
        self
    }
}

// Deriving these would require them of `Q` and `A`.
impl<Q, A> Copy for Call<Q, A> {}

impl<Q, A> Clone for Call<Q, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A: Serialize> Encoded<A> {
    /// Serializes a response.
    ///
    /// # Errors
    ///
    /// `INTERNAL` if the value cannot be represented in JSON.
    pub fn json(response: &A) -> Result<Self, Status> {
        Ok(Self(write(response)?, PhantomData))
    }
}

impl From<Bytes> for Encoded<Binary> {
    fn from(response: Bytes) -> Self {
        Self(response, PhantomData)
    }
}

impl<S: Clone + Send + Sync + 'static> CallRoutes<S> {
    /// Starts without methods.
    pub fn new(state: S, authentication: NodeAuthentication, max_message_bytes: usize) -> Self {
        Self {
            state,
            authentication,
            max_message_bytes,
            router: DeclaredRouter::default(),
        }
    }

    /// Adds the handler of a call.
    #[must_use]
    pub fn serve<Q, A, F>(mut self, call: Call<Q, A>, handle: fn(S, Q) -> F) -> Self
    where
        Q: DeserializeOwned + Send + 'static,
        F: Future<Output = Result<Encoded<A>, Status>> + Send + 'static,
    {
        let state = self.state.clone();
        let answer = move |parts: Parts, message: Bytes| async move {
            let request = read(&message)?;
            let Encoded(response, _) = handle(state, request).await?;
            Ok(compression::compress(&parts.headers, response))
        };
        let route = routes_for_nodes(
            [call.method.path()],
            self.max_message_bytes,
            self.authentication.clone(),
            answer,
        );
        self.router = self.router.merge(route);
        self
    }

    /// Returns the routes for the internal listener.
    pub fn finish(self) -> DeclaredRouter {
        self.router
    }
}
