//! Metrics of authentication, all named `spanmill_authentication_*`.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, gauge_value};

use super::error::AccessError;

/// Metrics of authentication. Cloning is cheap and shares the values.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationMetrics {
    requests: Family<ByCredential, Counter>,
    rejections: Family<ByReason, Counter>,
    reload_failed: Gauge,
    credentials: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByCredential {
    credential: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: &'static str,
}

impl AuthenticationMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("authentication");
        Self {
            requests: registry.add(
                "requests",
                "Requests with a valid credential, by the name of the credential",
            ),
            rejections: registry.add(
                "refusals",
                "Requests that authentication rejected, by reason",
            ),
            reload_failed: registry.add(
                "reload_failed",
                "1 if the credentials file is invalid, and the last valid credentials are in use",
            ),
            credentials: registry.add("credentials", "Credentials in use"),
        }
    }

    /// Returns the counter of requests with a credential.
    pub(super) fn requests_of(&self, name: &str) -> Counter {
        let credential = name.to_owned();
        self.requests
            .get_or_create_owned(&ByCredential { credential })
    }

    /// Records the number of credentials after a successful reload.
    pub(super) fn reloaded(&self, count: usize) {
        self.reload_failed.set(0);
        self.credentials.set(gauge_value(count));
    }

    /// Removes the counter of a credential that no longer exists.
    pub(super) fn removed(&self, name: &str) {
        let credential = name.to_owned();
        self.requests.remove(&ByCredential { credential });
    }

    /// Records that the credentials file is invalid.
    pub(super) fn reload_failed(&self) {
        self.reload_failed.set(1);
    }

    /// Counts a rejected request.
    pub fn rejected(&self, error: &AccessError) {
        let reason = match error {
            // Alerts select this label for all tokens that are not valid.
            AccessError::ExpiredToken => AccessError::UnknownCredential.reason(),
            _ => error.reason(),
        };
        self.rejections.get_or_create(&ByReason { reason }).inc();
    }
}
