//! The gRPC health service: <https://grpc.io/docs/guides/health-checking/>.

use std::pin::Pin;

use axum::middleware::from_fn_with_state;
use futures_util::Stream;
use futures_util::stream::unfold;
use lifecycle::Shutdown;
use tokio::sync::watch;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health as HealthService, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::limit_only_message;
use crate::{Access, DeclaredRouter, Route};

/// The longest request message, in bytes. It has the name of a service.
const MAX_MESSAGE_BYTES: usize = 1 << 10;

const PATH: &str = "/grpc.health.v1.Health/{procedure}";

/// The health of the process: all services are serving, or none is. Clones share it.
///
/// A shutdown has two steps: first the health changes, later the ports close. In between, load
/// balancers notice and send no further requests.
#[derive(Clone, Debug)]
pub struct Health {
    is_serving: watch::Sender<bool>,
    closing: Shutdown,
}

impl Health {
    /// Creates a health that is `NOT_SERVING` until [`set_serving`](Self::set_serving).
    ///
    /// `closing` is the shutdown of the listeners. It also ends all `Watch` calls, which would
    /// otherwise never end and keep their connections open.
    pub fn new(closing: Shutdown) -> Self {
        Self {
            is_serving: watch::Sender::new(false),
            closing,
        }
    }

    /// Sets whether the services are serving.
    pub fn set_serving(&self, is_serving: bool) {
        self.is_serving
            .send_if_modified(|known| std::mem::replace(known, is_serving) != is_serving);
    }

    /// Declares the route of the health service.
    pub fn declared_route() -> Route {
        Route::any(PATH, Access::Public)
    }

    /// Returns the health service for a port with these gRPC services.
    pub fn router(&self, services: &'static [&'static str]) -> DeclaredRouter {
        let service = Service {
            health: self.clone(),
            services,
        };
        // Clients need no credentials here, and no memory budget covers these messages.
        DeclaredRouter::default()
            .service(Self::declared_route(), HealthServer::new(service))
            .route_layer(from_fn_with_state(MAX_MESSAGE_BYTES, limit_only_message))
    }

    /// Waits for the next change; returns false when `Watch` calls have to end. The last change is
    /// reported before that.
    async fn changes(&self, changes: &mut watch::Receiver<bool>) -> bool {
        tokio::select! {
            biased;
            changed = changes.changed() => changed.is_ok(),
            () = self.closing.requested() => false,
        }
    }
}

fn status(is_serving: bool) -> ServingStatus {
    match is_serving {
        true => ServingStatus::Serving,
        false => ServingStatus::NotServing,
    }
}

/// The implementation for one port.
struct Service {
    health: Health,
    services: &'static [&'static str],
}

impl Service {
    /// Whether the port has a service. The empty name stands for the whole process.
    fn has(&self, service: &str) -> bool {
        service.is_empty() || self.services.contains(&service)
    }
}

#[tonic::async_trait]
impl HealthService for Service {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        if !self.has(&request.get_ref().service) {
            return Err(Status::not_found("service is not known here"));
        }
        let is_serving = *self.health.is_serving.borrow();
        Ok(Response::new(response(status(is_serving))))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let is_known = self.has(&request.get_ref().service);
        let health = match is_known {
            true => self.health.clone(),
            // The protocol requires that the call stays open, since the service may be added later.
            // Here the status never changes.
            false => Health::new(self.health.closing.clone()),
        };
        let mut changes = health.is_serving.subscribe();
        // The first status is sent at once.
        changes.mark_changed();
        let statuses = unfold((health, changes), move |(health, mut changes)| async move {
            if !health.changes(&mut changes).await {
                return None;
            }
            let is_serving = *changes.borrow_and_update();
            let status = match is_known {
                true => status(is_serving),
                false => ServingStatus::ServiceUnknown,
            };
            Some((Ok(response(status)), (health, changes)))
        });
        Ok(Response::new(Box::pin(statuses)))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

#[cfg(test)]
mod tests {
    use lifecycle::TaskGroup;
    use tonic::Code;
    use tonic::transport::Channel;
    use tonic_health::pb::health_client::HealthClient;

    use super::*;
    use crate::{Listener, ServeOptions};

    /// A client of a port that has the service `a.Service`.
    async fn client(health: &Health, tasks: &TaskGroup) -> HealthClient<Channel> {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
        let uri = format!("http://{}", listener.local_addr());
        let router = health.router(&["a.Service"]).into_router();
        let closing = health.closing.clone();
        listener.serve(router, ServeOptions::default(), closing, tasks);
        let channel = Channel::from_shared(uri).unwrap().connect().await;
        HealthClient::new(channel.unwrap())
    }

    fn about(service: &str) -> HealthCheckRequest {
        HealthCheckRequest {
            service: service.to_owned(),
        }
    }

    #[tokio::test]
    async fn all_services_have_the_health_of_the_process() {
        let health = Health::new(Shutdown::new());
        let mut client = client(&health, &TaskGroup::new()).await;
        for (is_serving, want) in [
            (false, ServingStatus::NotServing),
            (true, ServingStatus::Serving),
            (false, ServingStatus::NotServing),
        ] {
            health.set_serving(is_serving);
            for service in ["", "a.Service"] {
                let checked = client.check(about(service)).await.unwrap();
                assert_eq!(checked.get_ref().status(), want, "{service:?}");
            }
        }
        let unknown = client.check(about("b.Service")).await.unwrap_err();
        assert_eq!(unknown.code(), Code::NotFound);
    }

    #[tokio::test]
    async fn watch_calls_report_each_change_and_end_when_ports_close() {
        let (health, tasks) = (Health::new(Shutdown::new()), TaskGroup::new());
        let mut client = client(&health, &tasks).await;
        let mut known = client.watch(about("a.Service")).await.unwrap().into_inner();
        let mut unknown = client.watch(about("b.Service")).await.unwrap().into_inner();
        let first = known.message().await.unwrap().unwrap();
        assert_eq!(first.status(), ServingStatus::NotServing);
        let first = unknown.message().await.unwrap().unwrap();
        assert_eq!(first.status(), ServingStatus::ServiceUnknown);

        health.set_serving(true);
        let second = known.message().await.unwrap().unwrap();
        assert_eq!(second.status(), ServingStatus::Serving);
        // The last change is reported, however soon the ports close.
        health.set_serving(false);
        health.closing.trigger();
        let last = known.message().await.unwrap().unwrap();
        assert_eq!(last.status(), ServingStatus::NotServing);
        assert_eq!(known.message().await.unwrap(), None);
        assert_eq!(unknown.message().await.unwrap(), None);
    }
}
