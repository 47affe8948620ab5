//! The errors of a node's operations.

/// The reason for which a command has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader has answered in time. The commands may still take effect, and can be repeated.
    #[error(
        "no majority of the voters has confirmed the proposal; check their disks and connections"
    )]
    Unavailable,
    /// The node follows another log, in which the terms and versions of these commands mean nothing.
    #[error("the cluster has another log now; claim the tenants again")]
    OtherLog,
}

/// The reason for which a node rejects a call of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    /// The call cannot be decoded.
    #[error("the call is malformed, or from an incompatible version")]
    Malformed,
    /// The call is for another log, or for an earlier volume of this node.
    #[error("the call is for another log or replica")]
    WrongRecipient,
    /// The replica is stopped, busy, or without a leader.
    #[error("the replica cannot take the call now")]
    Unavailable,
}
