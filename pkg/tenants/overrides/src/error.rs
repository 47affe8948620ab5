//! Errors of reading and changing a tenant's stored settings.

use document_store::StoreError;
use http::StatusCode;
use scheduler::Stopped;
use settings::{Problem, Problems};

/// A failed request on a tenant's stored settings.
#[derive(Debug, thiserror::Error)]
pub enum UserOverridesError {
    /// The settings, or the result of a patch, are invalid.
    #[error("{}", lines(.0))]
    Invalid(Problems),
    /// The body is not a JSON object.
    #[error("the body is not a JSON object: {0}")]
    NotJson(String),
    /// The resulting document is too long.
    #[error("the settings would be {length} bytes long; at most {limit} are accepted")]
    TooLong {
        /// Length in bytes.
        length: usize,
        /// Maximum length in bytes.
        limit: usize,
    },
    /// The tenant has no settings of its own.
    #[error("this tenant has set no overrides")]
    NotFound,
    /// The stored document is invalid.
    #[error("the stored document {0}; replace or delete it with If-Match: *")]
    Broken(String),
    /// The request needs a version and has none.
    #[error(
        "send the header If-Match with the ETag of a GET, or 0 where there are no overrides yet"
    )]
    VersionRequired,
    /// The version in the request is not the stored one.
    #[error("If-Match is not the version that is stored; GET the overrides again")]
    VersionMismatch,
    /// The runtime file sets the same keys.
    #[error(
        "the operator has set {}; to override it, add skip-conflicting-overrides-check=true",
        .0.join(", ")
    )]
    Conflicting(Vec<String>),
    /// The maximum number of tenants have settings of their own.
    #[error("{limit} tenants have overrides of their own, which is the maximum; ask the operator")]
    TooManyTenants {
        /// Maximum number of tenants.
        limit: usize,
    },
    /// Other writers changed the document at every attempt.
    #[error("these overrides were changed concurrently {attempts} times; try again")]
    Contended {
        /// Number of attempts.
        attempts: u32,
    },
    /// The tenant's earlier changes take too long.
    #[error("too many changes of overrides are in progress; try again")]
    Busy,
    /// The store fails. The current settings stay in force.
    #[error("the store for overrides is not available; try again")]
    Unavailable(#[source] StoreError),
    /// The record with the tenant's history cannot be read, so no change can be added to it.
    #[error(
        "the history of this tenant cannot be read; an operator can replace it by a PUT with If-Match: *"
    )]
    DamagedRecord(#[source] StoreError),
    /// Replacing the record would destroy data that this version does not know.
    #[error(
        "a later version of spanmill has written this tenant's record; change it with that version"
    )]
    LaterRecord,
    /// The history does not have a version.
    #[error("version {0} is not in the history of this tenant")]
    NotInHistory(u64),
    /// The history has no change of a layer.
    #[error("the history of this tenant has no change to undo")]
    NothingToUndo,
    /// A request repeats the name of the change with this version, but not its settings.
    #[error(
        "version {0} has this name and other settings; choose another name, or undo that change first"
    )]
    NameInUse(u64),
    /// A tenant cannot be created twice.
    #[error("this tenant exists already")]
    TenantExists,
    /// Neither the runtime file nor the API has a plan with this name.
    #[error("there is no plan {0:?}; check the name, or use \"spanmillctl plans create\"")]
    UnknownPlan(String),
    /// A plan cannot be created twice.
    #[error("this plan exists already; change it with \"spanmillctl plans set\"")]
    PlanExists,
    /// A change would remove a plan that these tenants have.
    #[error("this would remove a plan that is in use by {0}; give them another plan first")]
    PlanInUse(String),
    /// A plan is removed, but the check for tenants that got it meanwhile has failed.
    #[error(
        "the plan is deleted, but a tenant may have got it meanwhile; if the attention list names one, restore the plan with \"spanmillctl plans rollback\". The cause: {0}"
    )]
    UncheckedRemoval(String),
    /// These nodes do not know stored plans.
    #[error(
        "plans from the API can be neither changed nor given to tenants while nodes run 0.3.0 or earlier, because those would ignore them: {0}. Upgrade these nodes, or forget them if they are gone for good"
    )]
    NodesWithoutPlans(String),
    /// No valid token has the id. The message lacks it, because it may be the secret by mistake.
    #[error("this tenant has no valid token with this id")]
    UnknownToken,
    /// A tenant's credential does not permit a change of its account.
    #[error("{0}")]
    Forbidden(String),
    /// A tenant has issued this many tokens in the last hour.
    #[error("You can issue {0} tokens in an hour. Try again later, or ask your operator.")]
    TooManyNewTokens(usize),
    /// The process is stopping.
    #[error("spanmill is stopping; try again")]
    Stopping,
    /// The job of the request has stopped before the change was stored.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl From<StoreError> for UserOverridesError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Record(_) => Self::DamagedRecord(error),
            _ => Self::Unavailable(error),
        }
    }
}

impl UserOverridesError {
    /// Returns the HTTP status for the client.
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) | Self::NotJson(_) => StatusCode::BAD_REQUEST,
            Self::TooLong { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::NotFound
            | Self::NotInHistory(_)
            | Self::NothingToUndo
            | Self::UnknownToken
            | Self::UnknownPlan(_) => StatusCode::NOT_FOUND,
            Self::Broken(_) | Self::DamagedRecord(_) | Self::UncheckedRemoval(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Forbidden(_) => StatusCode::FORBIDDEN,
            Self::TooManyNewTokens(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::VersionRequired => StatusCode::PRECONDITION_REQUIRED,
            Self::VersionMismatch => StatusCode::PRECONDITION_FAILED,
            Self::Conflicting(_)
            | Self::NameInUse(_)
            | Self::TenantExists
            | Self::PlanExists
            | Self::PlanInUse(_)
            | Self::NodesWithoutPlans(_)
            | Self::LaterRecord => StatusCode::CONFLICT,
            Self::Contended { .. }
            | Self::Busy
            | Self::Unavailable(_)
            | Self::Stopping
            | Self::Stopped(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::TooManyTenants { .. } => StatusCode::INSUFFICIENT_STORAGE,
        }
    }
}

/// Maximum number of problems in a response.
const MAX_LISTED: usize = 20;

/// Formats the problems, one per line, each with its dotted path.
fn lines(problems: &Problems) -> String {
    let line = |problem: &Problem| match problem.path.as_str() {
        "" => problem.message.clone(),
        path => format!("{path}: {}", problem.message),
    };
    let mut lines: Vec<_> = problems.iter().take(MAX_LISTED).map(line).collect();
    let left = problems.iter().count() - lines.len();
    if left > 0 {
        lines.push(format!("and {left} more"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_has_its_http_status() {
        let timed_out = || UserOverridesError::Unavailable(StoreError::TimedOut);
        for (error, status) in [
            (UserOverridesError::Invalid(Problems::new()), 400),
            (UserOverridesError::NotJson(String::new()), 400),
            (UserOverridesError::NotFound, 404),
            (UserOverridesError::Conflicting(Vec::new()), 409),
            (UserOverridesError::VersionMismatch, 412),
            (
                UserOverridesError::TooLong {
                    length: 2,
                    limit: 1,
                },
                413,
            ),
            (UserOverridesError::VersionRequired, 428),
            (UserOverridesError::Broken(String::new()), 500),
            (UserOverridesError::Contended { attempts: 1 }, 503),
            (UserOverridesError::Busy, 503),
            (timed_out(), 503),
            (UserOverridesError::Stopping, 503),
            (UserOverridesError::TooManyTenants { limit: 1 }, 507),
        ] {
            assert_eq!(error.http_status(), status, "{error}");
        }
    }

    #[test]
    fn problems_are_listed_one_per_line() {
        let mut problems = Problems::new();
        problems.push(Problem::new("a.b", "is wrong"));
        problems.push(Problem::new("", "so is this"));
        let error = UserOverridesError::Invalid(problems);
        assert_eq!(error.to_string(), "a.b: is wrong\nso is this");
        let many = (0..50).map(|index| Problem::new(index.to_string(), "is wrong"));
        let mut problems = Problems::new();
        problems.extend(many);
        let text = UserOverridesError::Invalid(problems).to_string();
        assert!(text.ends_with("\n19: is wrong\nand 30 more"), "{text}");
    }
}
