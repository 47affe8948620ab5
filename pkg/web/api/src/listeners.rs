//! Service discovery for `spanmillctl`: the response of `/api/v1/listeners`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The path. It needs no credential, so that a client can check a port before it sends one there.
pub const LISTENERS: &str = "/api/v1/listeners";

/// The HTTP API and the admin listener of one process. It names no hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListenersResponse {
    /// A random id of this run of the process. Both listeners return the same one.
    pub process: String,
    /// The setting `http_api_prefix`.
    pub api_prefix: String,
    /// The one of the two listeners that did not get this request; none if they share a port.
    pub other: Option<OtherListener>,
}

/// The port of a listener.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OtherListener {
    /// Whether it is the admin listener, and not the HTTP API.
    pub is_admin: bool,
    /// Its TCP port.
    pub port: u16,
    /// Whether it requires TLS.
    pub has_tls: bool,
}
