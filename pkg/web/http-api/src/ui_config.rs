//! The `ui` block: settings of the web pages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{ByteSize, Problem};

/// Placeholder for the trace id in [`UiConfig::trace_url`].
pub(crate) const TRACE_ID: &str = "{trace_id}";

/// The web pages on the HTTP API and the admin listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Ui")]
pub struct UiConfig {
    /// Whether the web pages are enabled. Default: true.
    pub enabled: bool,
    /// Memory for the activity of all tenants' services in the last minute and hour. When it is
    /// used up, or if it is 0, a tenant's activity is only recorded while someone views its pages.
    /// Default: 64MiB.
    pub history_memory: ByteSize,
    /// URL of a trace in your trace store, such as `http://127.0.0.1:16686/trace/{trace_id}`.
    /// Default: empty, which shows trace ids without links.
    pub trace_url: String,
    /// URL at which clients reach OTLP over gRPC, such as `https://spans.example.com:4317`. If this or
    /// `public_otlp_http_url` is set, `/send` shows only these. Default: empty, which shows the listeners.
    pub public_otlp_grpc_url: String,
    /// URL at which clients reach OTLP over HTTP, with its path, such as
    /// `https://spans.example.com/v1/traces`. Default: empty.
    pub public_otlp_http_url: String,
    /// Whether a tenant's admins list, issue, rotate and revoke its tokens, on its page and in the API, within the roles and the lifetime of
    /// their own credential. Needs authentication and `overrides.operator_api.enabled`. Default: false.
    pub own_tokens: bool,
}

impl Default for UiConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            history_memory: ByteSize::mib(64),
            trace_url: String::new(),
            public_otlp_grpc_url: String::new(),
            public_otlp_http_url: String::new(),
            own_tokens: false,
        }
    }
}

impl UiConfig {
    /// Returns the problem of the settings, if there is one.
    pub fn validate(&self) -> Option<Problem> {
        for (path, url) in [
            ("ui.public_otlp_grpc_url", &self.public_otlp_grpc_url),
            ("ui.public_otlp_http_url", &self.public_otlp_http_url),
        ] {
            let is_http = url
                .parse::<http::Uri>()
                .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
            if !url.is_empty() && !is_http {
                return Some(Problem::new(
                    path,
                    format!(
                        "{url:?} is not accepted; expected a URL that begins with http:// or https://"
                    ),
                ));
            }
        }
        let url = &self.trace_url;
        let is_http = ["http://", "https://"]
            .iter()
            .any(|scheme| url.to_ascii_lowercase().starts_with(scheme));
        let is_usable = url.is_empty() || is_http && url.contains(TRACE_ID);
        (!is_usable).then(|| {
            let message = format!(
                "{url:?} is not accepted; expected a URL with {TRACE_ID}, such as \
                 http://127.0.0.1:16686/trace/{TRACE_ID}"
            );
            Problem::new("ui.trace_url", message)
        })
    }
}
