//! The errors that operations describe: a status and its meaning.

pub(crate) const UNKNOWN_TENANT: (u16, &str) =
    (404, "The tenant has not sent anything since the start.");
pub(crate) const UNKNOWN_TOKEN: (u16, &str) =
    (404, "No valid token has this id, or the API is off.");
pub(crate) const API_OFF: (u16, &str) = (
    404,
    "`overrides.operator_api.enabled` is not set, or this is the HTTP API without authentication.",
);
pub(crate) const OPEN_PORT: (u16, &str) = (404, "This is the HTTP API without authentication.");
pub(crate) const OTHER_VERSION: (u16, &str) =
    (412, "The settings have another version than `If-Match`.");
pub(crate) const TOO_LARGE: (u16, &str) =
    (413, "The body or the resulting settings are too large.");
pub(crate) const NOT_JSON: (u16, &str) = (415, "The content type is not `application/json`.");
pub(crate) const STORE_FULL: (u16, &str) = (507, "The store has no room.");
