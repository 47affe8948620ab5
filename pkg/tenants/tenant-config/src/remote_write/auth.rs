//! Basic authentication and the `Authorization` header of remote-write requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Secret;

/// Basic authentication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BasicAuth {
    /// User name.
    pub username: String,
    /// File with the user name. It is read again when it changes. Used if `username` is empty.
    pub username_file: String,
    /// Password.
    pub password: Secret,
    /// File with the password. It is read again when it changes. Used if `password` is empty.
    pub password_file: String,
}

/// The `Authorization` header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Authorization {
    /// Authentication scheme. Default: `Bearer`.
    pub r#type: String,
    /// Credentials after the scheme.
    pub credentials: Secret,
    /// File with the credentials. It is read again when it changes. Used if `credentials` is empty.
    pub credentials_file: String,
}

impl Default for Authorization {
    fn default() -> Self {
        Self {
            r#type: "Bearer".to_owned(),
            credentials: Secret::default(),
            credentials_file: String::new(),
        }
    }
}
