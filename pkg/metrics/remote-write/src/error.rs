//! The errors of a start, which are found before anything is sent.

use std::path::PathBuf;

use credentials::SetupError;

/// The reason why remote write cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// One of the endpoints cannot be used.
    #[error("remote_write[{index}] cannot be used")]
    Endpoint {
        /// The index in the list, from 0.
        index: usize,
        /// The reason.
        #[source]
        source: SetupError,
    },
    /// The directory of the spool cannot be used.
    #[error("cannot use the spool in {path}")]
    Spool {
        /// The directory.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: std::io::Error,
    },
}
