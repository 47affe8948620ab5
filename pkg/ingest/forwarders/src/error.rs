//! Errors of forwarders, at start and for requests.

use std::time::Duration;

/// A forwarder that cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum ForwarderStartError {
    /// An endpoint is not `host:port`.
    #[error("the endpoint {endpoint:?} of a forwarder is not host:port")]
    Address {
        /// The endpoint.
        endpoint: String,
    },
    /// A condition of its filter is not valid.
    #[error("forwarder {forwarder}: the condition {condition:?} cannot be used")]
    Condition {
        /// The forwarder's name.
        forwarder: String,
        /// The condition.
        condition: String,
    },
    /// Its `cert_file` cannot be used.
    #[error("forwarder {forwarder}: cannot use its tls settings")]
    File {
        /// The forwarder's name.
        forwarder: String,
        /// The cause.
        #[source]
        source: tls::PemError,
    },
    /// It has no `cert_file`, and the system trusts no certificates.
    #[error(
        "forwarder {forwarder}: the system has no certificates to trust; name them in tls.cert_file"
    )]
    NoAuthorities {
        /// The forwarder's name.
        forwarder: String,
    },
    /// Its TLS settings cannot be used.
    #[error("forwarder {forwarder}: cannot use its tls settings")]
    Tls {
        /// The forwarder's name.
        forwarder: String,
        /// The cause.
        #[source]
        source: tonic::transport::Error,
    },
}

/// A request that a required forwarder did not accept. None of its spans was sent to generators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForwardError {
    /// A retry can succeed.
    #[error("forwarder {forwarder} does not accept spans now: {reason}")]
    Unavailable {
        /// The forwarder's name.
        forwarder: String,
        /// The reason, for people.
        reason: String,
        /// The delay before a retry.
        retry_after: Duration,
    },
    /// The tenant's settings cannot be used now, so that its required forwarders are unknown. A
    /// retry can succeed.
    #[error("the tenant's settings cannot be used now, and may name a required forwarder")]
    Unsettled {
        /// The delay before a retry.
        retry_after: Duration,
    },
    /// A retry cannot succeed.
    #[error("forwarder {forwarder} rejects this request: {reason}")]
    Rejected {
        /// The forwarder's name.
        forwarder: String,
        /// The reason, for people.
        reason: String,
    },
}
