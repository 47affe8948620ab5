//! The errors of fetching credentials.

use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;

use crate::error::SetupError;

/// The reason why there are no credentials for a request. The next attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// A setting or file for the connection to the issuer cannot be used.
    #[error("cannot use the settings of the token endpoint")]
    Connection(#[from] SetupError),
    /// There is no response of the issuer.
    #[error("no response from the issuer of credentials")]
    Silent(#[source] reqwest::Error),
    /// There is no response of the issuer in time, while the current credentials were still valid.
    #[error("no response from the issuer of credentials within {0:?}")]
    Timeout(Duration),
    /// The issuer responds with an error.
    #[error("the issuer of credentials responds with {status}: {body}")]
    Rejected {
        /// The status.
        status: StatusCode,
        /// The beginning of the body.
        body: String,
    },
    /// The issuer's response has no credentials.
    #[error("the issuer's response has no usable {0}")]
    Incomplete(&'static str),
    /// A file has no usable credentials.
    #[error("{path}: {problem}")]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// The credentials of AWS' environment, container or instance cannot be read.
    #[error(
        "cannot get credentials from the environment, a profile, the container or the instance"
    )]
    Aws(#[source] Box<object_store::Error>),
    /// The client for the issuer was not made, because the process is stopping.
    #[error("interrupted, the process is stopping")]
    Interrupted(#[source] tokio::task::JoinError),
    /// The credentials have characters that are not allowed in a header.
    #[error("the credentials have characters that are not allowed in a header")]
    Malformed,
}
