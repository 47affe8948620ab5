//! The operations that currently fail in a store, for an alert and for the attention list.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;

use crate::error_chain;

/// How long a failure counts if its operation is not tried again. Background work retries sooner, and
/// the alerts wait longer, so that a single failure fires none.
const LIFETIME: Duration = Duration::from_secs(6 * 60);

/// The last error of each failing operation. As a metric, it is a gauge that is 1 while there is one.
/// Clones share the state and are cheap.
///
/// The name of an operation completes the sentence "cannot …".
#[derive(Clone, Debug, Default)]
pub struct StoreFailures(Arc<Mutex<BTreeMap<String, Failure>>>);

#[derive(Debug)]
struct Failure {
    error: String,
    time: Instant,
}

impl StoreFailures {
    /// Records that an operation has failed.
    pub fn failed(&self, operation: &str, error: &(dyn Error + 'static)) {
        let failure = Failure {
            error: error_chain(error).to_string(),
            time: Instant::now(),
        };
        self.0.lock().insert(operation.to_owned(), failure);
    }

    /// Ends the failure of an operation.
    pub fn succeeded(&self, operation: &str) {
        self.0.lock().remove(operation);
    }

    /// Records the result of a regular read. If it works again, an outage is over, and all failures end.
    /// Otherwise they stay, because a store can allow reads and refuse writes.
    pub fn probed<T, E: Error + 'static>(&self, operation: &str, result: &Result<T, E>) {
        if let Err(error) = result {
            return self.failed(operation, error);
        }
        let mut failures = self.0.lock();
        if failures.contains_key(operation) {
            failures.clear();
        }
    }

    /// Returns whether an operation has failed, and the failure has not ended.
    pub fn is_failing(&self, operation: &str) -> bool {
        let failures = self.0.lock();
        let failure = failures.get(operation);
        failure.is_some_and(|failure| failure.time.elapsed() < LIFETIME)
    }

    /// Returns the failing operations with the latest error; `None` if the store works.
    pub fn describe(&self) -> Option<String> {
        self.describe_at(Instant::now())
    }

    fn describe_at(&self, now: Instant) -> Option<String> {
        let mut failures = self.0.lock();
        failures.retain(|_, failure| now.duration_since(failure.time) < LIFETIME);
        let latest = failures.values().max_by_key(|failure| failure.time)?;
        let operations: Vec<_> = failures.keys().map(String::as_str).collect();
        let operations = operations.join(" or ");
        Some(format!("cannot {operations}: {:.500}", latest.error))
    }
}

impl EncodeMetric for StoreFailures {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&i64::from(self.describe().is_some()))
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    const WORKS: Result<(), io::Error> = Ok(());

    #[test]
    fn refused_write_outlasts_reads_and_ends_with_a_write_or_its_lifetime() {
        let failures = StoreFailures::default();
        failures.failed("write", &io::Error::other("denied"));
        failures.probed("read", &WORKS);
        assert_eq!(failures.describe().unwrap(), "cannot write: denied");
        assert!(failures.is_failing("write") && !failures.is_failing("read"));
        failures.succeeded("write");
        assert_eq!(failures.describe(), None);
        failures.failed("write", &io::Error::other("denied"));
        assert_eq!(failures.describe_at(Instant::now() + LIFETIME), None);
    }

    #[test]
    fn end_of_an_outage_ends_all_failures() {
        let mut registry = crate::new_metrics_registry();
        let failures: StoreFailures = registry.add("failing", "Whether it fails");
        failures.probed("read", &Err::<(), _>(io::Error::other("first")));
        failures.failed("write", &io::Error::other("latest"));
        assert_eq!(failures.describe().unwrap(), "cannot read or write: latest");
        assert!(crate::encode_metrics(&registry).contains("spanmill_failing 1\n"));
        failures.probed("read", &WORKS);
        assert!(crate::encode_metrics(&registry).contains("spanmill_failing 0\n"));
    }
}
