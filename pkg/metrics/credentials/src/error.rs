//! The errors of settings and files, which are found before anything is sent.

use std::path::PathBuf;

/// The reason why the settings of an endpoint or of its credentials cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A setting cannot be used.
    #[error("{key}: {problem}")]
    Invalid {
        /// The key, relative to the endpoint.
        key: String,
        /// What is wrong with its value.
        problem: String,
    },
    /// A file that a setting names cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        #[source]
        source: std::io::Error,
    },
    /// A file, or a setting, does not hold a certificate or key in PEM.
    #[error("{path} holds no usable PEM")]
    Pem {
        /// The file, or the setting.
        path: PathBuf,
        /// The error of the parser.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// There is no certificate authority, neither on the system nor in the settings.
    #[error("no certificate authority found; install the system's or set tls_config.ca_file")]
    NoAuthorities,
    /// The TLS settings are contradictory.
    #[error("TLS settings cannot be used")]
    Tls {
        /// The error of the library.
        #[source]
        source: rustls::Error,
    },
    /// The HTTP client cannot be made.
    #[error("HTTP client cannot be made")]
    Client {
        /// The error of the library.
        #[source]
        source: reqwest::Error,
    },
}

impl SetupError {
    /// Makes the error of a setting that cannot be used.
    pub fn invalid(key: impl Into<String>, problem: impl Into<String>) -> Self {
        let (key, problem) = (key.into(), problem.into());
        Self::Invalid { key, problem }
    }
}
