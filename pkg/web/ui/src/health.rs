//! The color of services and calls, by the share of failed requests. It says nothing about the origin.

use api::services::RequestStats;

use crate::format::error_ratio;

/// The share of failed requests from which a service or call is failing.
pub const FAILING: f64 = 0.05;
/// The share of failed requests from which a service or call is marked.
pub const SOME_ERRORS: f64 = 0.01;

/// The health of a service or call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Almost no request fails.
    #[default]
    Fine,
    /// A few requests fail.
    SomeErrors,
    /// Enough requests fail to need attention.
    Failing,
}

impl Health {
    /// Returns the health over a period. A single failed request of a quiet service is not enough
    /// to call it failing.
    pub fn of(requests: &RequestStats, period_seconds: f64) -> Self {
        let ratio = error_ratio(requests);
        let failed = requests.errors_per_second * period_seconds;
        let share_of_one = ratio / failed.max(1.0);
        match ratio {
            _ if ratio - share_of_one >= FAILING => Self::Failing,
            _ if ratio >= SOME_ERRORS => Self::SomeErrors,
            _ => Self::Fine,
        }
    }

    /// Returns the CSS class of a number in a table, or none if it needs no attention.
    pub fn text_class(self) -> Option<&'static str> {
        match self {
            Self::Fine => None,
            Self::SomeErrors => Some("wait"),
            Self::Failing => Some("bad"),
        }
    }

    /// Returns the CSS class of its elements on the map.
    pub fn class(self) -> &'static str {
        match self {
            Self::Fine => "fine",
            Self::SomeErrors => "some",
            Self::Failing => "failing",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_request_of_a_quiet_service_is_marked_but_not_a_failure() {
        // Failed requests and all requests of a minute.
        for (failed, all, want) in [
            (0.0, 0.0, Health::Fine),
            (0.0, 8.0, Health::Fine),
            (1.0, 8.0, Health::SomeErrors),
            (1.0, 1.0, Health::SomeErrors),
            (2.0, 8.0, Health::Failing),
            (60.0, 1_000.0, Health::Failing),
            (40.0, 1_000.0, Health::SomeErrors),
            (9.0, 1_000.0, Health::Fine),
        ] {
            let requests = RequestStats {
                per_second: all / 60.0,
                errors_per_second: failed / 60.0,
                ..RequestStats::default()
            };
            assert_eq!(Health::of(&requests, 60.0), want, "{failed} of {all}");
        }
    }
}
