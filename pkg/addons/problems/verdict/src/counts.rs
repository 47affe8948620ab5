//! The input of the rule: sufficient statistics of requests, which can be added and scaled.

/// The time that is added to a duration before its logarithm is taken, in seconds. It keeps the jitter
/// of very fast requests from looking like a slowdown.
const LOG_OFFSET_SECONDS: f64 = 0.05;

/// The longest mean duration that is believed, in seconds. One span with a wrong start time must not
/// spoil the usual mean for hours.
const MAX_SECONDS: f64 = 3_600.0;

/// The subject of some counts. An empty name is unknown, as in overflow series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The spans of a service, of any kind. They only show that it is alive.
    Spans {
        /// The name of the service.
        service: Box<str>,
    },
    /// All requests that a service handled, without durations. They show failures that are spread over
    /// many endpoints.
    Requests {
        /// The name of the service.
        service: Box<str>,
    },
    /// The requests of one name that a service handled.
    Endpoint {
        /// The name of the service.
        service: Box<str>,
        /// The span name.
        name: Box<str>,
    },
    /// An edge of the service graph.
    Call {
        /// The caller.
        client: Box<str>,
        /// The called side.
        server: Box<str>,
        /// The kind of call.
        connection: Connection,
    },
}

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Connection {
    /// A request between two services.
    Direct,
    /// A database query.
    Database,
    /// A message to a queue or to a consumer.
    Message,
    /// A request with one side that sends no spans.
    Virtual,
}

/// The requests of a source in some time.
///
/// This is a union whose tag is the [`Source`]. A side that has no durations for a source holds a plain count,
/// because a further field would enlarge every interval in memory and in the saved format. Use these methods for it:
///
/// | Source | `client` | `server` |
/// |---|---|---|
/// | spans | [`with_unserved_spans`](Self::with_unserved_spans) | empty |
/// | requests | [`with_gateway_errors`](Self::with_gateway_errors) | empty |
/// | endpoint | [`with_waits`](Self::with_waits) | durations |
/// | call of a database | durations | [`with_refusals`](Self::with_refusals) |
/// | other call | durations | durations |
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    /// The number of requests.
    pub requests: f32,
    /// The number of failed requests.
    pub failed: f32,
    /// The durations that the caller measured, or a plain count if the source is no call.
    pub client: Timing,
    /// The durations that the called side measured. For a database, the number of queries that it did not refuse.
    pub server: Timing,
}

/// Moments of durations and of their logarithms. Logarithms make tests robust against a few outliers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Timing {
    pub(crate) count: f32,
    pub(crate) seconds: f32,
    pub(crate) logs: f32,
    pub(crate) squared_logs: f32,
}

impl Source {
    /// Returns the service that handled the requests.
    pub fn service(&self) -> &str {
        match self {
            Self::Spans { service }
            | Self::Requests { service }
            | Self::Endpoint { service, .. } => service,
            Self::Call { server, .. } => server,
        }
    }

    /// Returns the name of the endpoint or of the caller.
    pub(crate) fn detail(&self) -> &str {
        match self {
            Self::Spans { .. } | Self::Requests { .. } => "",
            Self::Endpoint { name, .. } => name,
            Self::Call { client, .. } => client,
        }
    }

    pub(crate) fn connection(&self) -> Option<Connection> {
        match self {
            Self::Spans { .. } | Self::Requests { .. } | Self::Endpoint { .. } => None,
            Self::Call { connection, .. } => Some(*connection),
        }
    }
}

impl Counts {
    /// Returns all numbers, in the order of the saved format.
    pub(crate) fn numbers(&mut self) -> [&mut f32; 10] {
        [
            &mut self.requests,
            &mut self.failed,
            &mut self.client.count,
            &mut self.client.seconds,
            &mut self.client.logs,
            &mut self.client.squared_logs,
            &mut self.server.count,
            &mut self.server.seconds,
            &mut self.server.logs,
            &mut self.server.squared_logs,
        ]
    }

    pub(crate) fn add(&mut self, mut other: Self) {
        for (own, other) in self.numbers().into_iter().zip(other.numbers()) {
            *own += *other;
        }
    }

    /// Notes how many failures of [`Source::Requests`] blame a server behind the service, as status 502 does.
    #[must_use]
    pub fn with_gateway_errors(mut self, count: f32) -> Self {
        self.client.count = count;
        self
    }

    /// Notes how many of [`Source::Spans`] are neither server nor consumer spans.
    #[must_use]
    pub fn with_unserved_spans(mut self, count: f32) -> Self {
        self.client.count = count;
        self
    }

    /// Notes how many requests of [`Source::Endpoint`] only waited, so that their durations were left out.
    #[must_use]
    pub fn with_waits(mut self, count: f32) -> Self {
        self.client.count = count;
        self
    }

    /// Notes how many failed queries of a database were answers such as 404. This replaces the server's durations,
    /// which only repeat those of the client.
    #[must_use]
    pub fn with_refusals(mut self, count: f32) -> Self {
        self.server = Timing {
            count: self.client.count - count,
            ..Timing::default()
        };
        self
    }

    /// Returns the number of [`with_gateway_errors`](Self::with_gateway_errors).
    pub(crate) fn gateway_errors(&self) -> f32 {
        self.client.count
    }

    /// Returns the number of [`with_unserved_spans`](Self::with_unserved_spans).
    pub(crate) fn unserved_spans(&self) -> f32 {
        self.client.count
    }

    /// Returns the number of [`with_waits`](Self::with_waits).
    pub(crate) fn waits(&self) -> f32 {
        self.client.count
    }

    /// Returns the number of [`with_refusals`](Self::with_refusals).
    pub(crate) fn refusals(&self) -> f32 {
        self.client.count - self.server.count
    }

    /// Returns the number of calls without a server span.
    pub(crate) fn unanswered(&self) -> f32 {
        self.client.count - self.server.count
    }
}

impl Timing {
    /// Summarizes a histogram in seconds: its sum, and the upper bound and count of each bucket, lowest first.
    pub fn of_histogram(sum: f64, buckets: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let (mut timing, mut lower, mut estimated_sum) = (Self::default(), 0.0_f64, 0.0);
        for (upper, count) in buckets {
            if count > 0.0 {
                let seconds = if upper.is_finite() {
                    lower.midpoint(upper).max(0.0)
                } else {
                    ((sum - estimated_sum) / count).max(lower)
                };
                estimated_sum += count * seconds;
                let log = (seconds.min(MAX_SECONDS) / LOG_OFFSET_SECONDS).ln_1p();
                timing.count += count as f32;
                timing.logs += (count * log) as f32;
                timing.squared_logs += (count * log * log) as f32;
                timing.seconds += (count * upper.min(MAX_SECONDS)) as f32;
            }
            lower = upper.max(0.0);
        }
        // So far, `seconds` is the highest sum that the buckets allow.
        timing.seconds = timing.seconds.min(sum as f32);
        timing
    }

    pub(crate) fn mean(self) -> f32 {
        ratio(self.seconds, self.count)
    }

    pub(crate) fn mean_log(self) -> f32 {
        ratio(self.logs, self.count)
    }

    /// Returns about the variance of the total duration, in square seconds.
    pub(crate) fn variance_of_sum(self) -> f32 {
        (self.mean() + LOG_OFFSET_SECONDS as f32).powi(2) * self.squared_errors()
    }

    /// Returns about the standard error of the mean, in seconds.
    pub(crate) fn error_of_mean(self) -> f32 {
        ratio(self.variance_of_sum().sqrt(), self.count)
    }

    /// Returns the moments of `count` such durations.
    pub(crate) fn scaled_to(self, count: f32) -> Self {
        self.scaled(ratio(count, self.count))
    }

    /// Returns the moments of `factor` times as many such durations.
    #[must_use]
    pub fn scaled(self, factor: f32) -> Self {
        Self {
            count: self.count * factor,
            seconds: self.seconds * factor,
            logs: self.logs * factor,
            squared_logs: self.squared_logs * factor,
        }
    }

    /// Returns the sum of the squared differences between the logarithms and their mean.
    pub(crate) fn squared_errors(self) -> f32 {
        (self.squared_logs - self.logs * self.mean_log()).max(0.0)
    }
}

/// Divides, and returns 0 if there is nothing to divide by.
pub(crate) fn ratio(part: f32, whole: f32) -> f32 {
    if whole > 0.0 { part / whole } else { 0.0 }
}
