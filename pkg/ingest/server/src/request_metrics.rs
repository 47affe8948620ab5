//! Measures how long requests take, by method, route and status.
//!
//! Each route remembers the histograms that it has used. So only the first request of a route with
//! a method and status looks up its histogram by labels, and allocates memory for them.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::Router;
use axum::extract::MatchedPath;
use axum::routing::Route;
use futures_util::TryFutureExt as _;
use http::{HeaderMap, Method, Request, Response};
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use telemetry::MetricsRegistry;
use tonic::{Code, Status};
use tower::layer::layer_fn;
use tower::{Service as _, service_fn};

use crate::grpc::is_grpc;

/// Upper bounds of the buckets in seconds, as in servers that are built on dskit.
const BUCKETS: [f64; 14] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 25.0, 50.0, 100.0,
];

/// The label value for methods and routes without one of their own. Clients can send any path, also
/// without credentials, so there must not be a series for each.
const OTHER: &str = "other";

/// The gRPC methods with a series of their own.
const GRPC_ROUTES: [&str; 4] = [
    "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    "/tempopb.MetricsGenerator/PushSpans",
    "/jaeger.api_v2.CollectorService/PostSpans",
    "/grpc.health.v1.Health/Check",
];

/// The durations of requests. Cloning is cheap and shares the values.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    durations: Family<RequestLabels, Histogram>,
}

/// The labels that dashboards for servers built on dskit use.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    method: &'static str,
    route: String,
    status_code: StatusCode,
}

/// The status of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum StatusCode {
    Http(u16),
    Grpc(&'static str),
}

/// The metrics of one route. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct RouteMetrics(Arc<RouteHistograms>);

/// The histograms that a route has used.
#[derive(Debug)]
struct RouteHistograms {
    durations: Family<RequestLabels, Histogram>,
    prefix: &'static str,
    /// The value of the label `route` for HTTP. It is set by the first request, because axum tells
    /// a layer the path of its route only with a request.
    http_route: OnceLock<String>,
    first: OnceLock<Box<UsedHistogram>>,
}

/// An entry of an append-only list. There is one for each method and status of a route.
#[derive(Debug)]
struct UsedHistogram {
    outcome: Outcome,
    histogram: Histogram,
    next: OnceLock<Box<UsedHistogram>>,
}

/// What tells the histograms of a route apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Outcome {
    method: &'static str,
    /// `None` for HTTP.
    grpc_route: Option<&'static str>,
    status: StatusCode,
}

/// A request whose duration is measured.
#[derive(Debug)]
pub(crate) struct Measurement {
    start: Instant,
    method: &'static str,
    grpc_route: Option<&'static str>,
    histograms: Arc<RouteHistograms>,
}

impl RequestMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("server");
        Self {
            durations: registry.add_histograms(
                "request_duration_seconds",
                "Time from the headers of a request to the headers of its response, by method, route \
             and status",
                || Histogram::new(BUCKETS),
            ),
        }
    }

    /// Measures the requests to a router. The label `route` is the path with `prefix` for HTTP, and
    /// the method for gRPC.
    pub fn measure(&self, router: Router, prefix: &'static str) -> Router {
        let durations = self.durations.clone();
        let router = router.layer(layer_fn(move |mut route: Route| {
            let metrics = RouteMetrics::new(&durations, prefix, OnceLock::new());
            // A route of axum is always ready, so it can be called at once.
            service_fn(move |request: axum::extract::Request| {
                let measurement = metrics.start(&request);
                let response = route.call(request);
                response.inspect_ok(move |response| measurement.finish(response))
            })
        }));
        // With this call, axum applies the layer to each route now. Without it, axum would do that
        // for each request, and no route would remember its histograms.
        router.with_state(())
    }

    /// Returns the metrics of a route that is not in a router.
    pub(crate) fn of_route(&self, prefix: &'static str, path: &str) -> RouteMetrics {
        RouteMetrics::new(&self.durations, prefix, route_name(prefix, path).into())
    }
}

impl RouteMetrics {
    fn new(
        durations: &Family<RequestLabels, Histogram>,
        prefix: &'static str,
        http_route: OnceLock<String>,
    ) -> Self {
        Self(Arc::new(RouteHistograms {
            durations: durations.clone(),
            prefix,
            http_route,
            first: OnceLock::new(),
        }))
    }

    /// Starts to measure a request.
    pub(crate) fn start<B>(&self, request: &Request<B>) -> Measurement {
        let start = Instant::now();
        let (method, grpc_route) = if is_grpc(request.headers()) {
            let path = request.uri().path();
            let known = GRPC_ROUTES.into_iter().find(|route| *route == path);
            ("gRPC", Some(known.unwrap_or(OTHER)))
        } else {
            self.0
                .set_http_route(request.extensions().get::<MatchedPath>());
            (http_method(request.method()), None)
        };
        Measurement {
            start,
            method,
            grpc_route,
            histograms: Arc::clone(&self.0),
        }
    }
}

impl Measurement {
    /// Records the duration.
    pub(crate) fn finish<R>(&self, response: &Response<R>) {
        let histogram = self.histograms.get(self.outcome(response));
        histogram.observe(self.start.elapsed().as_secs_f64());
    }

    fn outcome<R>(&self, response: &Response<R>) -> Outcome {
        let method = self.method;
        let Some(route) = self.grpc_route else {
            return Outcome {
                method,
                grpc_route: None,
                status: StatusCode::Http(response.status().as_u16()),
            };
        };
        let code = grpc_code(response.headers());
        Outcome {
            method,
            // This listener does not have the method, although it is a known one.
            grpc_route: Some(if code == Code::Unimplemented {
                OTHER
            } else {
                route
            }),
            status: StatusCode::Grpc(match code {
                Code::Ok => "success",
                Code::Cancelled => "cancel",
                _ => "error",
            }),
        }
    }
}

impl RouteHistograms {
    /// Sets the label value of the route. Requests without a path have reached the fallback.
    fn set_http_route(&self, path: Option<&MatchedPath>) {
        self.http_route.get_or_init(|| match path {
            Some(path) => route_name(self.prefix, path.as_str()),
            None => OTHER.to_owned(),
        });
    }

    /// Returns the histogram of an outcome. The list is short: a route has few statuses.
    fn get(&self, outcome: Outcome) -> &Histogram {
        let mut entry = &self.first;
        loop {
            // If another thread appends at the same time, this returns its entry, which may be for
            // another outcome. Then the search continues behind it.
            let used = entry.get_or_init(|| Box::new(self.look_up(outcome)));
            if used.outcome == outcome {
                return &used.histogram;
            }
            entry = &used.next;
        }
    }

    fn look_up(&self, outcome: Outcome) -> UsedHistogram {
        let http_route = || self.http_route.get().map_or(OTHER, String::as_str);
        let labels = RequestLabels {
            method: outcome.method,
            route: outcome.grpc_route.unwrap_or_else(http_route).to_owned(),
            status_code: outcome.status,
        };
        UsedHistogram {
            outcome,
            histogram: self.durations.get_or_create_owned(&labels),
            next: OnceLock::new(),
        }
    }
}

fn http_method(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => OTHER,
    }
}

/// Returns the gRPC code in the headers of a response. A call that fails has it there. One that
/// succeeds has it in the trailers, behind its message.
fn grpc_code(headers: &HeaderMap) -> Code {
    let code = headers.get(Status::GRPC_STATUS);
    code.map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

/// Returns the name of an HTTP route: its path in lower case, with `_` instead of all characters
/// but letters and digits.
fn route_name(prefix: &str, path: &str) -> String {
    let parts = path.split(|c: char| !c.is_ascii_alphanumeric());
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    format!("{prefix}{}", parts.join("_").to_ascii_lowercase())
}

impl EncodeLabelValue for StatusCode {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        match self {
            Self::Http(code) => EncodeLabelValue::encode(code, encoder),
            Self::Grpc(result) => EncodeLabelValue::encode(result, encoder),
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::{get, post};
    use tower::ServiceExt as _;

    use super::*;

    /// The names are an interface: dashboards and alerts ask for them.
    #[tokio::test]
    async fn requests_are_measured_by_route_and_status() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = RequestMetrics::register(&mut registry);
        let router = Router::new()
            .route("/v1/traces", post(|| async {}))
            .route(
                "/api/{tenant}",
                get(|| async { http::StatusCode::BAD_GATEWAY }),
            )
            .route(
                "/grpc.health.v1.Health/Check",
                post(|| async { Status::unavailable("x").into_http::<Body>() }),
            )
            .fallback(|| async { Status::unimplemented("x").into_http::<Body>() });
        let router = metrics.measure(router, "otlp_");
        for (method, path, content_type) in [
            ("POST", "/v1/traces", "application/json"),
            ("GET", "/api/acme", ""),
            ("POST", "/grpc.health.v1.Health/Check", "application/grpc"),
            ("POST", "/made/up", "application/grpc+proto"),
        ] {
            let request = Request::builder()
                .method(method)
                .uri(path)
                .header("content-type", content_type)
                .body(Body::empty());
            router.clone().oneshot(request.unwrap()).await.unwrap();
        }
        let text = telemetry::encode_metrics(&registry);
        for labels in [
            "method=\"POST\",route=\"otlp_v1_traces\",status_code=\"200\"",
            "method=\"GET\",route=\"otlp_api_tenant\",status_code=\"502\"",
            "method=\"gRPC\",route=\"/grpc.health.v1.Health/Check\",status_code=\"error\"",
            "method=\"gRPC\",route=\"other\",status_code=\"error\"",
        ] {
            let line = format!("spanmill_server_request_duration_seconds_count{{{labels}}} 1");
            assert!(text.contains(&line), "missing {line}\n{text}");
        }
    }

    async fn send(router: &Router, path: &str, content_type: &str) {
        let request = Request::post(path).header("content-type", content_type);
        let request = request.body(Body::empty()).unwrap();
        router.clone().oneshot(request).await.unwrap();
    }

    #[tokio::test]
    async fn route_looks_up_each_histogram_once() {
        let metrics = RequestMetrics::register(&mut telemetry::new_metrics_registry());
        let routes = post(|| async {});
        let router = Router::new()
            .route("/a", routes.clone())
            .route("/b", routes);
        let router = metrics.measure(router, "");
        let series = |metrics: &RequestMetrics| {
            let mut registry = telemetry::new_metrics_registry();
            registry.register("seconds", "x", metrics.durations.clone());
            let text = telemetry::encode_metrics(&registry);
            text.matches("_count{").count()
        };
        send(&router, "/a", "text/plain").await;
        send(&router, "/b", "text/plain").await;
        assert_eq!(series(&metrics), 2);
        // A look-up by labels would create the series again.
        metrics.durations.clear();
        send(&router, "/a", "text/plain").await;
        assert_eq!(series(&metrics), 0);
        send(&router, "/a", "application/grpc").await;
        assert_eq!(series(&metrics), 1);
    }

    #[tokio::test]
    async fn made_up_paths_and_methods_share_one_series_each() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = RequestMetrics::register(&mut registry);
        let router = Router::new().route("/v1/traces", post(|| async {}));
        // As without credentials: every request is rejected, whatever its path.
        let reject = axum::middleware::from_fn(|_: axum::extract::Request, _| async {
            http::StatusCode::UNAUTHORIZED
        });
        let router = metrics.measure(router.layer(reject), "otlp_");
        for number in 0..100 {
            let path = format!("/made.up.Service{number}/Call");
            send(&router, &path, "application/grpc").await;
            send(&router, &path, "application/json").await;
            let method = http::Method::from_bytes(format!("M{number}").as_bytes());
            let request = Request::builder().method(method.unwrap()).uri("/v1/traces");
            let request = request.body(Body::empty()).unwrap();
            router.clone().oneshot(request).await.unwrap();
        }
        let text = telemetry::encode_metrics(&registry);
        let counts: Vec<_> = text
            .lines()
            .filter(|line| line.contains("_count{"))
            .collect();
        assert_eq!(counts.len(), 3, "{counts:#?}");
        assert!(
            counts.iter().all(|line| line.ends_with("} 100")),
            "{counts:#?}"
        );
    }
}
