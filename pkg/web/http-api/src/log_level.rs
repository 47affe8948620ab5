//! `/api/v1/log-level`: shows the log level of all nodes, and changes it for a limited time.
//!
//! Each node keeps its own timer, so the level returns whatever happens to the caller. Nothing is stored: a
//! node that starts later has the configured level.

use std::sync::Arc;
use std::time::Duration;

use api::log_level::{
    LogComponent, LogLevel, LogLevelRequest, LogLevelResponse, NodeLogLevel, TemporaryLogLevel,
    component_names,
};
use axum::extract::{Query, State};
use axum::{Json, Router};
use model::Clock;
use node::ShutdownGroup;
use node::cluster::{Cluster, gather, merge_responses};
use node::rpc::{Audience, Call, NodeMethod};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use server::Access;
use telemetry::logging::{self, LEVEL_CHANGES, OWN_TARGETS};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tracing::level_filters::LevelFilter;

use crate::api_routes::errors::{NOT_JSON, OPEN_PORT};
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;
use crate::tenants::Scope;

/// Asks for the level of a node, after an optional change.
pub(crate) const LOG_LEVELS: Call<Option<Change>, NodeLogLevel> =
    Call::new(NodeMethod::LogLevel, Duration::from_secs(5), |_| {
        Audience::All
    });

/// The duration of a level whose request names none.
const DEFAULT_DURATION: Duration = Duration::from_mins(15);

/// The longest duration of a level: enough to catch a problem that occurs once a day.
const MAX_DURATION: Duration = Duration::from_hours(24);

/// The targets of the lines that record who has changed what. A temporary level cannot hide them.
const AUDIT_TARGETS: [&str; 2] = ["spanmill_http_api", "spanmill_server::authentication"];

/// The temporary level of this process, and the way to other nodes. Clones share the level.
#[derive(Clone, Debug)]
pub struct LogLevels {
    /// The level and its end. The lock is held while the logger is changed, so that both agree.
    current: Arc<Mutex<Option<(Level, Instant)>>>,
    changed: Arc<Notify>,
    /// `None` outside a cluster.
    cluster: Option<Cluster>,
    clock: Clock,
}

/// The query of all methods.
#[derive(Debug, Deserialize, schemars::JsonSchema)]
struct LogLevelQuery {
    #[serde(default)]
    scope: Scope,
}

/// A change, and its author for the log of each node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Change {
    /// `None` for the configured level.
    level: Option<Level>,
    credential: String,
    peer: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Level {
    level: LogLevel,
    components: Vec<LogComponent>,
    duration: Duration,
}

impl LogLevels {
    /// Starts the timer that ends temporary levels.
    pub fn start(cluster: Option<Cluster>, clock: Clock, background: &ShutdownGroup) -> Self {
        let levels = Self {
            current: Arc::default(),
            changed: Arc::default(),
            cluster,
            clock,
        };
        background.spawn_until_shutdown("log-level", levels.clone().end_expired());
        levels
    }

    /// Returns the routes. They are for listeners that can tell operators from tenants.
    pub fn routes(self) -> Router {
        api_routes().router.with_state(self)
    }

    /// Handles [`NodeMethod::LogLevel`]: applies a change to this process, and returns its level.
    pub(crate) fn apply(&self, change: Option<Change>) -> NodeLogLevel {
        let (mut current, now) = (self.current.lock(), Instant::now());
        if let Some(Change {
            level,
            credential,
            peer,
        }) = change
        {
            *current = level.map(|mut level| {
                // The call of another node has not passed this node's checks.
                level.duration = level.duration.min(MAX_DURATION);
                let end = now + level.duration;
                (level, end)
            });
            match &*current {
                Some((level, _)) => {
                    logging::override_levels(&level.of_targets());
                    tracing::info!(
                        target: LEVEL_CHANGES,
                        new_level = %level.level,
                        components = component_names(&level.components),
                        expires_in = settings::duration::format(level.duration),
                        credential,
                        peer,
                        "an operator changed the log level"
                    );
                }
                None => {
                    logging::override_levels(&[]);
                    tracing::info!(target: LEVEL_CHANGES, credential, peer, "an operator reset the log level");
                }
            }
            self.changed.notify_one();
        }
        let temporary = current.as_ref().map(|(level, end)| {
            let remaining_ms = end.saturating_duration_since(now).as_millis() as u64;
            TemporaryLogLevel {
                level: level.level,
                components: level.components.clone(),
                until_ms: self
                    .clock
                    .unix_millis()
                    .saturating_add_unsigned(remaining_ms),
                remaining_seconds: remaining_ms.div_ceil(1_000),
            }
        });
        NodeLogLevel {
            // The caller knows the id.
            node: String::new(),
            configured: logging::configured_level().unwrap_or_default().to_owned(),
            temporary,
        }
    }

    async fn apply_in(&self, scope: Scope, change: Option<Change>) -> Json<LogLevelResponse> {
        let own = self.apply(change.clone());
        let others = self.cluster.as_ref().filter(|_| scope == Scope::Cluster);
        let mut responses = gather(others, LOG_LEVELS, &change, async { own }).await;
        if let (Some(cluster), Some(own)) = (&self.cluster, responses.first_mut()) {
            own.node = Arc::clone(&cluster.ring.identity().id);
        }
        let mut nodes = Vec::new();
        let missing = merge_responses(responses, |node, level| {
            let node = node.to_string();
            nodes.push(NodeLogLevel { node, ..level });
            Ok(())
        });
        nodes.sort_by(|left, right| left.node.cmp(&right.node));
        Json(LogLevelResponse { nodes, missing })
    }

    async fn end_expired(self) {
        loop {
            let changed = self.changed.notified();
            match self.end_if_expired() {
                Some(end) => _ = timeout_at(end, changed).await,
                None => changed.await,
            }
        }
    }

    /// Returns the end of the temporary level, if one remains.
    fn end_if_expired(&self) -> Option<Instant> {
        let mut current = self.current.lock();
        if current.take_if(|(_, end)| *end <= Instant::now()).is_some() {
            logging::override_levels(&[]);
            let configured = logging::configured_level();
            tracing::info!(target: LEVEL_CHANGES, configured, "the temporary log level has expired");
        }
        current.as_ref().map(|(_, end)| *end)
    }
}

impl Change {
    fn new(level: Option<Level>, origin: &RequestOrigin) -> Self {
        Self {
            level,
            credential: origin.credential().to_owned(),
            peer: origin.peer(),
        }
    }
}

impl Level {
    fn from_request(request: LogLevelRequest) -> Result<Self, Rejection> {
        let duration = match &request.expires_in {
            Some(text) => settings::duration::parse(text).ok(),
            None => Some(DEFAULT_DURATION),
        };
        let duration = duration
            .filter(|duration| (Duration::from_secs(1)..=MAX_DURATION).contains(duration))
            .ok_or_else(|| {
                Rejection::bad_request("the duration must be between 1s and 24h, such as 30m")
            })?;
        let mut components = request.components;
        components.sort();
        components.dedup();
        Ok(Self {
            level: request.level,
            components,
            duration,
        })
    }

    /// Returns the level for each prefix of targets. None of them is a library's.
    fn of_targets(&self) -> Vec<(&'static str, LevelFilter)> {
        let level = match self.level {
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Error => LevelFilter::ERROR,
        };
        let mut targets = Vec::from_iter(
            self.components
                .iter()
                .flat_map(|it| targets_of(*it))
                .copied(),
        );
        if targets.is_empty() {
            targets.push(OWN_TARGETS);
        }
        let mut levels = Vec::from_iter(targets.into_iter().map(|target| (target, level)));
        if level < LevelFilter::INFO {
            levels.extend(AUDIT_TARGETS.map(|target| (target, LevelFilter::INFO)));
        }
        levels
    }
}

/// Returns the prefixes of the modules that make up a component.
fn targets_of(component: LogComponent) -> &'static [&'static str] {
    match component {
        LogComponent::Cluster => &["spanmill_ring", "spanmill_placement", "spanmill_node"],
        LogComponent::Deletion => &["spanmill_deletion", "spanmill_generator::deletion"],
        LogComponent::Distributor => &["spanmill_distributor", "spanmill_forwarders"],
        LogComponent::Generator => &["spanmill_generator", "spanmill_node::push_services"],
        LogComponent::Homes => &[
            "spanmill_homes",
            "spanmill_generator::homes",
            "spanmill_node::cluster::home_calls",
        ],
        LogComponent::Kafka => &["spanmill_kafka", "spanmill_streams"],
        LogComponent::Overrides => &["spanmill_overrides"],
        LogComponent::RecentSpans => &[
            "spanmill_span_store",
            "spanmill_block_storage",
            "spanmill_query_api",
        ],
        LogComponent::RemoteWrite => &["spanmill_remote_write"],
        LogComponent::Server => &["spanmill_server"],
    }
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<LogLevels> {
    ApiRoutes::new()
        .route(
            Operation::new::<LogLevelResponse>(
                "getLogLevel",
                "log-level",
                Access::Admin,
                "The log level of each node",
            )
            .query::<LogLevelQuery>()
            .errors(&[OPEN_PORT]),
            show,
        )
        .route(
            Operation::new::<LogLevelResponse>(
                "setLogLevel",
                "log-level",
                Access::Admin,
                "Change the log level for a limited time",
            )
            .query::<LogLevelQuery>()
            .body::<LogLevelRequest>("PUT")
            .errors(&[OPEN_PORT, NOT_JSON]),
            set,
        )
        .route(
            Operation::new::<LogLevelResponse>(
                "resetLogLevel",
                "log-level",
                Access::Admin,
                "Go back to the configured log level",
            )
            .query::<LogLevelQuery>()
            .method("DELETE")
            .errors(&[OPEN_PORT]),
            reset,
        )
}

async fn show(
    State(levels): State<LogLevels>,
    Query(query): Query<LogLevelQuery>,
) -> Json<LogLevelResponse> {
    levels.apply_in(query.scope, None).await
}

async fn set(
    State(levels): State<LogLevels>,
    Query(query): Query<LogLevelQuery>,
    origin: RequestOrigin,
    Json(request): Json<LogLevelRequest>,
) -> Result<Json<LogLevelResponse>, Rejection> {
    let change = Change::new(Some(Level::from_request(request)?), &origin);
    Ok(levels.apply_in(query.scope, Some(change)).await)
}

async fn reset(
    State(levels): State<LogLevels>,
    Query(query): Query<LogLevelQuery>,
    origin: RequestOrigin,
) -> Json<LogLevelResponse> {
    let change = Change::new(None, &origin);
    levels.apply_in(query.scope, Some(change)).await
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    fn level(expires_in: Option<&str>) -> Result<Level, Rejection> {
        Level::from_request(LogLevelRequest {
            level: LogLevel::Debug,
            components: Vec::new(),
            expires_in: expires_in.map(str::to_owned),
        })
    }

    #[test]
    fn durations_have_a_default_and_bounds() {
        for (text, want) in [
            (None, Some(900)),
            (Some("1s"), Some(1)),
            (Some("24h"), Some(86_400)),
            (Some("24h1s"), None),
            (Some("0s"), None),
            (Some("forever"), None),
        ] {
            assert_eq!(
                level(text).ok().map(|it| it.duration.as_secs()),
                want,
                "{text:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_level_ends_at_its_own_time_and_not_at_that_of_an_earlier_one() {
        let levels = LogLevels::start(None, Clock::manual(0), &ShutdownGroup::default());
        let change = |duration| Change {
            level: level(Some(duration)).ok(),
            credential: String::new(),
            peer: String::new(),
        };
        for (duration, waited, want) in [
            ("10s", 5, Some(5)),
            ("1h", 60, Some(3_540)),
            ("2s", 3, None),
        ] {
            levels.apply(Some(change(duration)));
            sleep(Duration::from_secs(waited)).await;
            let remaining = levels.apply(None).temporary.map(|it| it.remaining_seconds);
            assert_eq!(remaining, want, "{duration}");
        }
    }
}
