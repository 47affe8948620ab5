//! Tracks whether the process is starting, ready or stopping, and rejects requests that come too
//! early.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use server::DeclaredRouter;
use server::error_response::ErrorResponse;
use server::grpc::Health;
use tokio::sync::watch;
use tonic::Code;

/// Prefix of gRPC's health service. Orchestrators call it without a credential.
pub const GRPC_HEALTH: &str = "/grpc.health.v1.Health/";

/// The retry delay for requests that arrive before the process is ready.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A stage in the life of the process, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Stage {
    /// Restores the saved state. Only status pages are served.
    Starting,
    /// Works as part of the cluster, but does not know yet which generators own the clients' spans.
    Joining,
    /// Serves all requests.
    Running,
    /// Shuts down.
    Stopping,
}

/// The current stage. Clones share it.
#[derive(Clone, Debug)]
pub struct Readiness {
    stage: watch::Sender<Stage>,
    /// The reason why a generator is not ready, whatever its stage.
    fault: watch::Sender<Option<String>>,
    /// The reason why the start waits, such as that no other node answers.
    unanswered: watch::Sender<Option<String>>,
    has_current_rules: Arc<AtomicBool>,
    health: Health,
}

impl Readiness {
    /// Starts in the stage `Starting`. `health` is kept in sync for gRPC health checks.
    pub fn new(health: Health) -> Self {
        Self {
            stage: watch::Sender::new(Stage::Starting),
            fault: watch::Sender::new(None),
            unanswered: watch::Sender::new(None),
            has_current_rules: Arc::default(),
            health,
        }
    }

    /// Changes the stage.
    pub fn enter(&self, stage: Stage) {
        if stage == Stage::Running {
            self.set_current_rules(true);
        }
        self.stage.send_replace(stage);
        self.update_health();
    }

    /// Records whether this node has caught up with the tokens, suspensions and deletions of its cluster.
    /// [`Stage::Running`] implies that.
    pub fn set_current_rules(&self, are_current: bool) {
        self.has_current_rules.store(are_current, Ordering::Release);
    }

    /// Returns the last value of [`set_current_rules`](Self::set_current_rules).
    pub fn has_current_rules(&self) -> bool {
        self.has_current_rules.load(Ordering::Acquire)
    }

    /// Sets or clears the reason why a generator is not ready.
    pub fn set_fault(&self, fault: Option<String>) {
        self.fault.send_replace(fault);
        self.update_health();
    }

    /// Returns the reason why a generator is not ready.
    pub fn fault(&self) -> Option<String> {
        self.fault.borrow().clone()
    }

    /// Sets or clears the reason why the start waits.
    pub fn set_unanswered(&self, reason: Option<String>) {
        self.unanswered.send_replace(reason);
    }

    /// Returns the reason why the process is not ready, if its stage does not say it.
    pub fn reason(&self) -> Option<String> {
        self.fault().or_else(|| self.unanswered.borrow().clone())
    }

    /// Waits until there is no fault. Cancel-safe.
    pub async fn until_no_fault(&self) {
        // This only fails if no sender exists, but `self` is one.
        let _ = self.fault.subscribe().wait_for(Option::is_none).await;
    }

    fn update_health(&self) {
        // Both stay borrowed, so that a concurrent change is not overwritten with an older result.
        let (stage, fault) = (self.stage.borrow(), self.fault.borrow());
        self.health
            .set_serving(*stage == Stage::Running && fault.is_none());
    }

    /// Returns the current stage.
    pub fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Waits until a stage or a later one is reached. Cancel-safe.
    pub async fn reaches(&self, stage: Stage) {
        let mut stages = self.stage.subscribe();
        // This only fails if no sender exists, but `self` is one.
        let _ = stages.wait_for(|now| *now >= stage).await;
    }

    /// Rejects requests to `routes` with a retryable status until a stage is reached. Rejects them
    /// before the body is read. gRPC health checks are always served.
    pub fn serves_from(&self, stage: Stage, routes: Router) -> Router {
        routes.route_layer(from_fn_with_state((self.clone(), stage), reject_early))
    }

    /// Wraps routes with declarations, as [`serves_from`](Self::serves_from) does.
    pub fn serves_declared_from(&self, stage: Stage, routes: DeclaredRouter) -> DeclaredRouter {
        routes.route_layer(from_fn_with_state((self.clone(), stage), reject_early))
    }

    /// Returns the response for a request that comes before a stage.
    pub fn rejection(&self, from: Stage, request: &Request) -> Option<Response> {
        let is_early = self.stage() < from && !request.uri().path().starts_with(GRPC_HEALTH);
        is_early.then(|| self.unavailable(request))
    }

    /// Returns the response that tells a client to try again, because the process is not ready.
    pub fn unavailable(&self, request: &Request) -> Response {
        let message = match self.stage() {
            Stage::Running => "spanmill is not ready, try again".to_owned(),
            stage => format!("spanmill is {stage}, try again"),
        };
        let failure = ErrorResponse::new(Code::Unavailable, message).retry_after(RETRY_AFTER);
        failure.to_response(StatusCode::SERVICE_UNAVAILABLE, request.headers())
    }
}

async fn reject_early(
    State((readiness, from)): State<(Readiness, Stage)>,
    request: Request,
    next: Next,
) -> Response {
    match readiness.rejection(from, &request) {
        Some(response) => response,
        None => next.run(request).await,
    }
}
