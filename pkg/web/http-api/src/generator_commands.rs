//! `/generator/prepare-downscale` makes the next shutdown of this node permanent.
//! `/generator/read-only` stops it from accepting new spans. Only on the admin listener.
//!
//! `POST` sets the flag, `DELETE` clears it, and `GET` reads it. The response is `set` or `unset`,
//! like that of `/ingester/prepare-shutdown` in Mimir.

use std::io;

use axum::Router;
use axum::http::Method;
use node::operator_commands::{OperatorCommands, PersistedFlag};
use ring::Ring;
use server::{Access, Route};
use telemetry::error_chain;
use tokio::task::spawn_blocking;

use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

const DOWNSCALE: &str = "/generator/prepare-downscale";
const READ_ONLY: &str = "/generator/read-only";

/// Returns the routes. Changes of the read-only flag are announced in the ring at once.
pub fn routes(operator_commands: OperatorCommands, ring: Ring) -> Router {
    let OperatorCommands {
        downscale,
        read_only,
    } = operator_commands;
    let tell_ring = move |is_read_only| ring.set_read_only(is_read_only);
    Router::new()
        .merge(page(DOWNSCALE, downscale, |_| {}))
        .merge(page(READ_ONLY, read_only, tell_ring))
}

/// Declares the routes.
pub(crate) fn declared_routes() -> Vec<Route> {
    [DOWNSCALE, READ_ONLY].map(flag_routes).concat()
}

fn flag_routes(path: &str) -> [Route; 3] {
    [Method::GET, Method::POST, Method::DELETE]
        .map(|method| Route::new(method, path, Access::Admin))
}

/// Returns the route of one flag. `changed` is called with its value after each request that may
/// change it.
fn page(
    path: &'static str,
    flag: PersistedFlag,
    changed: impl Fn(bool) + Clone + Send + Sync + 'static,
) -> Router {
    let handler = move |method, origin| handle(path, flag, changed, method, origin);
    let add = |router, route: &Route| route.add_to(router, handler.clone());
    flag_routes(path).iter().fold(Router::new(), add)
}

async fn handle(
    path: &'static str,
    flag: PersistedFlag,
    changed: impl Fn(bool) + Send + 'static,
    method: Method,
    origin: RequestOrigin,
) -> Result<&'static str, Rejection> {
    let done = spawn_blocking(move || {
        match method {
            Method::POST => flag.set()?,
            Method::DELETE => flag.clear()?,
            _ => return flag.is_set(),
        }
        let is_set = flag.is_set()?;
        changed(is_set);
        tracing::info!(
            path,
            is_set,
            credential = origin.credential(),
            peer = origin.peer(),
            "an operator changed a flag of this generator"
        );
        Ok(is_set)
    });
    match done
        .await
        .unwrap_or_else(|error| Err(io::Error::other(error)))
    {
        Ok(true) => Ok("set\n"),
        Ok(false) => Ok("unset\n"),
        Err(error) => Err(Rejection::internal(error_chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use parking_lot::Mutex;
    use tower::ServiceExt as _;

    use super::*;

    async fn ask(router: &Router, method: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri("/flag");
        let request = request.body(Body::empty()).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 10).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    /// Returns the page of a flag, and the values that it announces.
    fn page_in(storage: &Path) -> (Router, Arc<Mutex<Vec<bool>>>) {
        let announced = Arc::new(Mutex::new(Vec::new()));
        let hears = Arc::clone(&announced);
        let flag = OperatorCommands::new(storage).read_only;
        let router = page("/flag", flag, move |is_set| hears.lock().push(is_set));
        (router, announced)
    }

    #[tokio::test]
    async fn command_survives_a_restart_until_it_is_deleted() {
        let storage = tempfile::tempdir().unwrap();
        let (set, unset) = ((200, "set\n".to_owned()), (200, "unset\n".to_owned()));
        let (first, announced) = page_in(storage.path());
        for (method, want) in [
            ("GET", &unset),
            ("DELETE", &unset),
            ("POST", &set),
            ("POST", &set),
            ("GET", &set),
        ] {
            assert_eq!(ask(&first, method).await, *want, "{method}");
        }
        assert_eq!(*announced.lock(), [false, true, true]);
        // Another process in the same directory.
        let (next, announced) = page_in(storage.path());
        for (method, want) in [("GET", &set), ("DELETE", &unset), ("GET", &unset)] {
            assert_eq!(ask(&next, method).await, *want, "{method}");
        }
        std::fs::remove_dir(storage.path()).unwrap();
        assert_eq!(ask(&next, "POST").await.0, 500);
        assert_eq!(*announced.lock(), [false]);
    }

    #[test]
    fn commands_are_independent() {
        let storage = tempfile::tempdir().unwrap();
        let operator_commands = OperatorCommands::new(storage.path());
        operator_commands.read_only.set().unwrap();
        assert!(!operator_commands.downscale.is_set().unwrap());
        assert!(operator_commands.read_only.is_set().unwrap());
    }
}
