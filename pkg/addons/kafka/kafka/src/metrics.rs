//! The metrics of the Kafka receiver.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::MetricsRegistry;

type ByPartition = Family<[(&'static str, String); 2], Gauge>;
type ByWord<M> = Family<[(&'static str, &'static str); 1], M>;

/// The metrics of the Kafka receiver. Clones share them.
#[derive(Clone, Debug)]
#[cfg_attr(
    not(all(feature = "client", target_os = "linux")),
    expect(dead_code, reason = "every build has the same metrics")
)]
pub struct KafkaMetrics {
    pub(crate) partitions: Gauge,
    pub(crate) lag_records: ByPartition,
    pub(crate) lag_seconds: ByPartition,
    pub(crate) uncommitted_records: ByPartition,
    pub(crate) records: Counter,
    pub(crate) repeated_records: Counter,
    pub(crate) skipped_records: ByWord<Counter>,
    pub(crate) truncations: Counter,
    pub(crate) position_lost: Gauge,
    pub(crate) problems: ByWord<Gauge>,
}

impl KafkaMetrics {
    /// Registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("kafka");
        Self {
            partitions: registry.add("partitions", "Partitions that this node reads"),
            lag_records: registry.add(
                "lag_records",
                "Offsets that are not counted yet, by topic and partition",
            ),
            lag_seconds: registry.add(
                "lag_seconds",
                "Age of the time up to which all records are counted, by topic and partition",
            ),
            uncommitted_records: registry.add(
                "uncommitted_records",
                "Offsets after the group's commit, by topic and partition",
            ),
            records: registry.add("records", "Records that this node has read"),
            repeated_records: registry.add(
                "repeated_records",
                "Records that were read again for a tenant that was behind",
            ),
            skipped_records: registry.add(
                "skipped_records",
                "Records that were not counted, by reason",
            ),
            truncations: registry.add(
                "truncations",
                "Times that a partition lost records that were already read",
            ),
            position_lost: registry.add(
                "position_lost_timestamp_seconds",
                "Last time that reading continued by time, because a commit was missing or from another log; 0 if never",
            ),
            problems: registry.add(
                "problems",
                "Current problems with reading or committing, by cause",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_fixed() {
        let mut registry = telemetry::new_metrics_registry();
        KafkaMetrics::register(&mut registry);
        let names: Vec<_> = registry
            .describe()
            .into_iter()
            .map(|metric| metric.name)
            .collect();
        let expected = [
            "partitions",
            "lag_records",
            "lag_seconds",
            "uncommitted_records",
            "records_total",
            "repeated_records_total",
            "skipped_records_total",
            "truncations_total",
            "position_lost_timestamp_seconds",
            "problems",
        ];
        assert_eq!(names, expected.map(|name| format!("spanmill_kafka_{name}")));
    }
}
