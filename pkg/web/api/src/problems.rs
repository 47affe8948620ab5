//! The verdict on a tenant's services: the response of `/api/v1/problems`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::environments::{listed, shortened};
use crate::tenants::MissingNode;

/// `/api/v1/problems`: the services where problems start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemsResponse {
    /// The tenant's id.
    pub tenant: String,
    /// The state and the problems.
    #[serde(flatten)]
    pub verdict: Verdict,
    /// Nodes of the cluster that did not respond.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// The current and recent problems of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    /// Whether an empty list of problems means that all is well.
    pub state: State,
    /// The current problems, the most important first. A service has at most one in each environment.
    pub problems: Vec<Problem>,
    /// The problems that ended in the last hour, the latest first.
    pub ended: Vec<Problem>,
    /// Current changes that users do not feel, such as retries that succeed. They have no gauge.
    #[serde(default)]
    pub notices: Vec<Problem>,
    /// Whether the state is `unclear` because there are too few requests to tell.
    // This is no state of its own, because `spanmillctl` 0.1.0 rejects states that it does not know.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_too_few_requests: bool,
    /// All environments that are judged separately and can be selected. Empty without `separate_environments`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub environments: Vec<String>,
    /// Environments that are judged together, so that one can hide the outage of another: without
    /// `separate_environments`, or beyond its limit. The list can be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mixed_environments: Vec<String>,
    /// Services that count as one because they have the same name, each as `NAMESPACE/NAME`. Empty with
    /// `separate_namespaces`. The list can be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mixed_services: Vec<String>,
}

/// The summary of a verdict. Greater values say more.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The tenant's generator did not respond, or is of an earlier version.
    #[default]
    Unavailable,
    /// No span was counted in the last minute, and that is not unusual for the tenant.
    Idle,
    /// The usual values are not known yet.
    Learning,
    /// Some requests are unusual, but no service can be named as the origin; or there are too few to tell.
    Unclear,
    /// Recent spans are still in Kafka: spanmill reads a backlog, or waits for a broker or a partition.
    CatchingUp,
    /// Users feel no change. There can be notices.
    Ok,
    /// There is at least one problem.
    Problems,
}

/// A problem, at the service where it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// The name of the service, database or external system. Empty if no spans arrive at all. Several databases
    /// of one server are named by it, as `system@host`.
    pub service: String,
    /// Its environment, with `separate_environments`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// The kind of the problem.
    pub kind: ProblemKind,
    /// The estimated start, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// The time at which it left the verdict; none while it lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
    /// The numbers that show it, as a sentence for people.
    pub evidence: String,
    /// The direct and indirect callers that it reaches, the nearest first.
    pub affected: Vec<String>,
}

/// The kind of a problem.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ProblemKind {
    /// More of its requests fail than usual.
    #[default]
    Failing,
    /// Calls to it fail, and it handles none.
    Down,
    /// Its requests take longer than usual.
    Slow,
    /// Its spans have stopped, and no call to it fails.
    Silent,
}

impl Verdict {
    /// Returns advice for people if environments are judged together, or services of several namespaces.
    pub fn hints(&self) -> impl Iterator<Item = String> + use<> {
        let names = listed(&self.mixed_services);
        let of_namespaces = (!names.is_empty()).then(|| {
            format!(
                "Services with the same name count as one, so one can hide the outage of another: {names}. \
                 Set metrics_generator.separate_namespaces to true for this tenant."
            )
        });
        self.environment_hint().into_iter().chain(of_namespaces)
    }

    fn environment_hint(&self) -> Option<String> {
        let advice = match self.environments.is_empty() {
            true => "Set metrics_generator.separate_environments to true for this tenant.",
            false => "There are too many to separate. Give short-lived ones a common name.",
        };
        let names = listed(&self.mixed_environments);
        (!names.is_empty()).then(|| format!("Environments are judged together, so one can hide the outage of another: {names}. {advice}"))
    }

    /// Returns a message for people if an environment cannot be selected.
    pub fn unknown_environment(&self, name: &str) -> Option<String> {
        let advice = match self.environments.is_empty() {
            true => {
                "That needs recent spans of it, and the setting separate_environments.".to_owned()
            }
            // The names are whole, so that they can be pasted into a command.
            false => format!("Choose one of: {}.", self.environments.join(", ")),
        };
        let is_unknown =
            self.state != State::Unavailable && self.environments.iter().all(|it| it != name);
        let name = shortened(name);
        is_unknown.then(|| format!("There is no verdict on the environment \"{name}\". {advice}"))
    }

    /// Returns the state as a sentence for people.
    pub fn sentence(&self) -> &'static str {
        match self.state {
            State::Unclear if self.has_too_few_requests => {
                "Cannot tell yet: there are too few requests."
            }
            State::Ok if !self.notices.is_empty() => "No problems that users feel.",
            state => state.sentence(),
        }
    }
}

impl Problem {
    /// Returns whether it is at a node of the service graph, or at the server of that database.
    pub fn is_at(&self, node: &str) -> bool {
        let server = self.service.split_once('@');
        self.service == node || server.is_some() && server == server_of(node)
    }
}

impl State {
    /// Returns the state as a sentence for people.
    pub fn sentence(self) -> &'static str {
        match self {
            Self::Unavailable => {
                "Cannot tell: the tenant's generator does not respond, or runs an earlier version."
            }
            Self::Idle => "Cannot tell: no spans were counted in the last minute.",
            Self::Learning => {
                "Cannot tell yet: learning what is usual takes two and a half minutes of spans."
            }
            Self::Unclear => {
                "Cannot tell yet: requests fail, are slow or have stopped, but the origin is not clear."
            }
            Self::CatchingUp => {
                "Cannot tell yet: spanmill is catching up with Kafka, or waits for it."
            }
            Self::Ok => "No problems: errors and durations are as usual.",
            Self::Problems => "There are problems.",
        }
    }
}

impl ProblemKind {
    /// Returns the name in JSON and in labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Down => "down",
            Self::Slow => "slow",
            Self::Silent => "silent",
        }
    }
}

/// Returns the server of a database that is named `system/name@host`, as its system and its host.
pub fn server_of(database: &str) -> Option<(&str, &str)> {
    let (database, host) = database.rsplit_once('@')?;
    let system = database.split_once('/').map_or(database, |parts| parts.0);
    Some((system, host))
}
