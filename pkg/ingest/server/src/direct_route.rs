//! A fast path around the router, for the requests with spans.
//!
//! The router clones and boxes each of its layers for each request, which costs more than a few spans do. A direct
//! route calls the same checks one after the other. The router must have the route as well, for other methods.
//! Only requests to direct routes stay in the task of their connection.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::Method;
use tower::ServiceExt as _;

use crate::admission::Admission;
use crate::connection_task::leave_connection_task;
use crate::request_metrics::{RequestMetrics, RouteMetrics};

type Handler = Box<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

/// Returns a response if it rejects a request.
type Check = Box<dyn Fn(&Request) -> Option<Response> + Send + Sync>;

/// The handler of `POST` requests to one path, with its checks.
pub struct DirectRoute {
    path: String,
    handler: Handler,
    gate: Option<Check>,
    admission: Option<Admission>,
    checks: Vec<Check>,
    metrics: Option<RouteMetrics>,
}

/// Everything that a listener serves. Clones share it.
#[derive(Clone, Debug)]
pub struct ListenerRoutes {
    direct: Arc<[Arc<DirectRoute>]>,
    router: Router,
}

/// A named type, because the compiler cannot prove that a connection with a boxed future is `Send`.
pub(crate) struct ResponseFuture(BoxFuture<'static, Response>);

impl DirectRoute {
    /// Creates a route without checks.
    pub fn new<F>(path: &str, handler: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self {
            path: path.to_owned(),
            handler: Box::new(move |request| Box::pin(handler(request))),
            gate: None,
            admission: None,
            checks: Vec::new(),
            metrics: None,
        }
    }

    /// Returns its path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Sets a check that comes even before authentication.
    pub fn gate(&mut self, check: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static) {
        self.gate = Some(Box::new(check));
    }

    /// Requires admission, as [`Admission::wrap`] does. This comes before the checks of [`check`](Self::check).
    pub fn admit(&mut self, admission: Admission) {
        self.admission = Some(admission);
    }

    /// Adds a check, which returns a response if it rejects a request.
    pub fn check(&mut self, check: impl Fn(&Request) -> Option<Response> + Send + Sync + 'static) {
        self.checks.push(Box::new(check));
    }

    /// Measures the requests, as [`RequestMetrics::measure`] does.
    pub fn measure(&mut self, metrics: &RequestMetrics, prefix: &'static str) {
        self.metrics = Some(metrics.of_route(prefix, &self.path));
    }

    async fn call(self: Arc<Self>, request: Request) -> Response {
        let measurement = self.metrics.as_ref().map(|metrics| metrics.start(&request));
        let response = self.respond(request).await;
        measurement.inspect(|measurement| measurement.finish(&response));
        response
    }

    async fn respond(&self, mut request: Request) -> Response {
        if let Some(rejection) = self.gate.as_ref().and_then(|gate| gate(&request)) {
            return rejection;
        }
        if let Some(admission) = &self.admission
            && let Some(rejection) = admission.admit(&mut request).await
        {
            return rejection;
        }
        match self.checks.iter().find_map(|check| check(&request)) {
            Some(rejection) => rejection,
            None => (self.handler)(request).await,
        }
    }
}

impl fmt::Debug for DirectRoute {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "DirectRoute({})", self.path)
    }
}

impl ListenerRoutes {
    /// Combines direct routes with a router for all other requests.
    pub fn new(direct: Vec<DirectRoute>, router: Router) -> Self {
        Self {
            direct: direct.into_iter().map(Arc::new).collect(),
            router,
        }
    }

    pub(crate) fn call(&self, request: Request) -> ResponseFuture {
        let is_it = |route: &&Arc<DirectRoute>| {
            request.method() == Method::POST && request.uri().path() == route.path
        };
        ResponseFuture(match self.direct.iter().find(is_it) {
            Some(route) => Box::pin(Arc::clone(route).call(request)),
            None => {
                let router = self.router.clone();
                Box::pin(async move {
                    leave_connection_task().await;
                    let Ok(response) = router.oneshot(request).await;
                    response
                })
            }
        })
    }
}

impl Future for ResponseFuture {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Response> {
        self.0.as_mut().poll(context)
    }
}

impl From<Router> for ListenerRoutes {
    fn from(router: Router) -> Self {
        Self::new(Vec::new(), router)
    }
}
