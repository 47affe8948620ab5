//! Metrics about a node's replica of the log, all named `log_*`.

use std::sync::Arc;

use parking_lot::Mutex;
use placement::LogReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, gauge_value};

use super::Voter;

/// Metrics about the replicated log. Clones share the same gauges.
#[derive(Clone, Debug, Default)]
pub struct LogMetrics {
    in_use: Gauge,
    is_voter: Gauge,
    is_leader: Gauge,
    term: Gauge,
    failed: Gauge,
    lag: Family<ByVoter, Gauge>,
    /// The voters in `lag`.
    listed: Arc<Mutex<Vec<String>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByVoter {
    voter: String,
}

impl LogMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("log");
        Self {
            in_use: registry.add(
                "in_use",
                "Whether the cluster of this node agrees through the replicated log",
            ),
            is_voter: registry.add("is_voter", "Whether this node is a voter of the log"),
            is_leader: registry.add(
                "is_leader",
                "Whether this node leads the log and reaches most voters",
            ),
            term: registry.add(
                "term",
                "Raft term of the log, which increases with each election",
            ),
            failed: registry.add("failed", "Whether this node cannot use its file of the log"),
            lag: registry.add(
                "lag_entries",
                "Entries that a voter or learner has not flushed; only on the leader",
            ),
            listed: Arc::default(),
        }
    }

    /// Sets all gauges from the present status.
    pub fn update(&self, voter: &Voter) {
        let is_on_log = voter.is_on_log();
        self.in_use.set(i64::from(is_on_log));
        self.is_voter
            .set(i64::from(is_on_log && !voter.voters().is_empty()));
        self.term
            .set(gauge_value(voter.log().map_or(0, |log| log.status().term)));
        self.set_report(voter.log_report());
    }

    fn set_report(&self, report: LogReport) {
        self.is_leader.set(i64::from(report.leader_term.is_some()));
        self.failed.set(i64::from(report.failure.is_some()));
        let mut listed = self.listed.lock();
        // After `clear`, a scrape could miss a voter that stays, and that would restart the wait of its alert.
        for voter in listed.drain(..).filter(|it| !report.lag.contains_key(it)) {
            self.lag.remove(&ByVoter { voter });
        }
        for (voter, lag) in report.lag {
            listed.push(voter.clone());
            self.lag
                .get_or_create(&ByVoter { voter })
                .set(gauge_value(lag));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_their_documented_names_and_drop_former_voters() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = LogMetrics::register(&mut registry);
        for voter in ["before", "g-1"] {
            metrics.set_report(LogReport {
                leader_term: Some(1),
                lag: [(voter.to_owned(), 7)].into(),
                failure: None,
            });
        }
        let text = telemetry::encode_metrics(&registry);
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("spanmill_log_"));
        let want = [
            "in_use 0",
            "is_voter 0",
            "is_leader 1",
            "term 0",
            "failed 0",
            "lag_entries{voter=\"g-1\"} 7",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), want);
    }
}
