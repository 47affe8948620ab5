//! The mapping from spanmill's metrics to Tempo's metric names, as of Tempo 2.10. Names that begin
//! with `prometheus_remote_storage_` are those of Prometheus 2.

use telemetry::AliasKind::{Counter, CounterWithoutTotal, Gauge, Histogram};
use telemetry::AliasLabel::{Of, Text};
use telemetry::{AliasKind, AliasLabel, AliasSource, MetricAlias};

type Labels = &'static [(&'static str, AliasLabel)];

const TENANT: Labels = &[("tenant", Of("tenant"))];
/// Prometheus identifies a destination by name and URL. Here, both labels get the destination's
/// name, which is host and port unless it is configured.
const DESTINATION: Labels = &[
    ("tenant", Of("tenant")),
    ("remote_name", Of("endpoint")),
    ("url", Of("endpoint")),
];

/// Reasons for which Tempo's generator also discards spans. It reports the second as the first.
const TEMPO_REASONS: &[&str] = &[
    "outside_metrics_ingestion_slack",
    "no_end_time",
    "span_metrics_filtered",
    "service_graphs_filtered",
    "invalid_utf8",
];

const SENT: &str = "spanmill_remote_write_samples_sent_total";
const DROPPED: &str = "spanmill_remote_write_samples_dropped_total";
/// Reasons why samples were sent but not accepted.
const FAILED: &[&str] = &[
    "out_of_order",
    "bad_request",
    "unauthorized",
    "not_found",
    "too_large",
    "unsupported_media_type",
    "rejected",
    "partly_refused",
    "native_histograms_disabled",
    "not_written",
    "rate_limited",
];
/// Reasons why samples were not sent.
const NOT_SENT: &[&str] = &[
    "spool_full",
    "spool_age",
    "spool_error",
    "damaged",
    "relabelled",
    "too_old",
    "destination_removed",
];

/// All metrics with Tempo's names, each with the metrics that it is calculated from.
pub const NAMES: &[MetricAlias] = &[
    named(
        "tempo_distributor_metrics_generator_pushes",
        Counter,
        &[("metrics_generator", Of("generator"))],
        &[all("spanmill_distributor_generator_pushes_total")],
    ),
    named(
        "tempo_distributor_metrics_generator_pushes_failures",
        Counter,
        &[("metrics_generator", Of("generator"))],
        &[all("spanmill_distributor_generator_push_failures_total")],
    ),
    named(
        "tempo_distributor_metrics_generator_clients",
        Gauge,
        &[],
        &[all("spanmill_distributor_generator_clients")],
    ),
    named(
        "tempo_build_info",
        Gauge,
        &[("version", Of("version")), ("revision", Of("commit"))],
        &[all("spanmill_build_info")],
    ),
    named(
        "tempo_distributor_spans_received",
        Counter,
        TENANT,
        &[all("spanmill_distributor_spans_received_total")],
    ),
    named(
        "tempo_distributor_bytes_received",
        Counter,
        TENANT,
        &[all("spanmill_distributor_bytes_received_total")],
    ),
    named(
        "tempo_distributor_ingress_bytes",
        Counter,
        TENANT,
        &[all("spanmill_distributor_bytes_received_total")],
    ),
    named(
        "tempo_distributor_attributes_truncated",
        Counter,
        TENANT,
        &[all("spanmill_distributor_attributes_truncated_total")],
    ),
    named(
        "tempo_distributor_push_duration_seconds",
        Histogram,
        &[("le", Of("le"))],
        &[all("spanmill_distributor_push_duration_seconds")],
    ),
    named(
        "tempo_request_duration_seconds",
        Histogram,
        &[
            ("method", Of("method")),
            ("route", Of("route")),
            ("status_code", Of("status_code")),
            ("ws", Text("false")),
            ("le", Of("le")),
        ],
        &[all("spanmill_server_request_duration_seconds")],
    ),
    named(
        "tempo_receiver_accepted_spans",
        CounterWithoutTotal,
        &[("receiver", Of("receiver"))],
        &[AliasSource {
            metric: "spanmill_distributor_receiver_spans_total",
            only: Some(("result", &["accepted"])),
        }],
    ),
    named(
        "tempo_receiver_refused_spans",
        CounterWithoutTotal,
        &[("receiver", Of("receiver"))],
        &[AliasSource {
            metric: "spanmill_distributor_receiver_spans_total",
            only: Some(("result", &["refused"])),
        }],
    ),
    named(
        "tempo_discarded_spans",
        Counter,
        &[("reason", Of("reason")), ("tenant", Of("tenant"))],
        &[all("spanmill_distributor_spans_refused_total")],
    ),
    named(
        "tempo_metrics_generator_active_processors",
        Gauge,
        &[("tenant", Of("tenant")), ("processor", Of("processor"))],
        &[all("spanmill_generator_active_processors")],
    ),
    named(
        "tempo_metrics_generator_spans_received",
        Counter,
        TENANT,
        &[all("spanmill_generator_spans_received_total")],
    ),
    named(
        "tempo_metrics_generator_bytes_received",
        Counter,
        TENANT,
        &[all("spanmill_generator_bytes_received_total")],
    ),
    named(
        "tempo_metrics_generator_spans_discarded",
        Counter,
        &[
            ("tenant", Of("tenant")),
            ("reason", Of("reason")),
            ("processor", Of("processor")),
        ],
        &[only(
            "spanmill_generator_spans_discarded_total",
            TEMPO_REASONS,
        )],
    ),
    named(
        "tempo_metrics_generator_processor_local_blocks_spans",
        Counter,
        TENANT,
        &[AliasSource {
            metric: "spanmill_generator_spans_counted_total",
            only: Some(("processor", &["local-blocks"])),
        }],
    ),
    named(
        "tempo_metrics_generator_processor_local_blocks_bytes",
        Gauge,
        TENANT,
        &[all("spanmill_span_store_block_bytes")],
    ),
    named(
        "tempo_metrics_generator_processor_local_blocks_completed_blocks",
        CounterWithoutTotal,
        TENANT,
        &[all("spanmill_span_store_blocks_written_total")],
    ),
    named(
        "tempo_metrics_generator_processor_service_graphs_expired_edges",
        CounterWithoutTotal,
        TENANT,
        &[only(
            "spanmill_generator_spans_discarded_total",
            &["unpaired"],
        )],
    ),
    named(
        "tempo_metrics_generator_processor_service_graphs_dropped_spans",
        CounterWithoutTotal,
        TENANT,
        &[only(
            "spanmill_generator_spans_discarded_total",
            &["store_full"],
        )],
    ),
    named(
        "tempo_metrics_generator_registry_active_series",
        Gauge,
        TENANT,
        &[all("spanmill_generator_registry_active_series")],
    ),
    named(
        "tempo_metrics_generator_registry_max_active_series",
        Gauge,
        TENANT,
        &[all("spanmill_generator_registry_max_active_series")],
    ),
    named(
        "tempo_metrics_generator_registry_active_series_demand_estimate",
        Gauge,
        TENANT,
        &[all(
            "spanmill_generator_registry_active_series_demand_estimate",
        )],
    ),
    named(
        "tempo_metrics_generator_registry_active_entities",
        Gauge,
        TENANT,
        &[all("spanmill_generator_registry_active_entities")],
    ),
    named(
        "tempo_metrics_generator_registry_max_active_entities",
        Gauge,
        TENANT,
        &[all("spanmill_generator_registry_max_active_entities")],
    ),
    named(
        "tempo_metrics_generator_registry_entity_demand_estimate",
        Gauge,
        TENANT,
        &[all("spanmill_generator_registry_entity_demand_estimate")],
    ),
    named(
        "tempo_metrics_generator_registry_series_added",
        Counter,
        TENANT,
        &[all("spanmill_generator_registry_series_added_total")],
    ),
    named(
        "tempo_metrics_generator_registry_series_removed",
        Counter,
        TENANT,
        &[all("spanmill_generator_registry_series_removed_total")],
    ),
    named(
        "tempo_metrics_generator_registry_entities_added",
        Counter,
        TENANT,
        &[all("spanmill_generator_registry_entities_added_total")],
    ),
    named(
        "tempo_metrics_generator_registry_entities_removed",
        Counter,
        TENANT,
        &[all("spanmill_generator_registry_entities_removed_total")],
    ),
    named(
        "tempo_metrics_generator_registry_collections",
        Counter,
        TENANT,
        &[all("spanmill_generator_registry_collections_total")],
    ),
    named(
        "tempo_metrics_generator_registry_collections_failed",
        Counter,
        &[("tenant", Of("tenant")), ("error_type", Text("other"))],
        &[all("spanmill_remote_write_spool_write_errors_total")],
    ),
    named(
        "prometheus_remote_storage_samples",
        Counter,
        DESTINATION,
        &[all(SENT), only(DROPPED, FAILED)],
    ),
    named(
        "prometheus_remote_storage_samples_failed",
        Counter,
        DESTINATION,
        &[only(DROPPED, FAILED)],
    ),
    named(
        "prometheus_remote_storage_samples_retried",
        Counter,
        DESTINATION,
        &[all("spanmill_remote_write_samples_retried_total")],
    ),
    named(
        "prometheus_remote_storage_samples_dropped",
        Counter,
        &[
            ("tenant", Of("tenant")),
            ("remote_name", Of("endpoint")),
            ("url", Of("endpoint")),
            ("reason", Of("reason")),
        ],
        &[only(DROPPED, NOT_SENT)],
    ),
    named(
        "prometheus_remote_storage_exemplars",
        Counter,
        DESTINATION,
        &[all("spanmill_remote_write_exemplars_sent_total")],
    ),
    named(
        "prometheus_remote_storage_bytes",
        Counter,
        DESTINATION,
        &[all("spanmill_remote_write_bytes_sent_total")],
    ),
    named(
        "prometheus_remote_storage_samples_pending",
        Gauge,
        DESTINATION,
        &[all("spanmill_remote_write_samples_pending")],
    ),
    named(
        "prometheus_remote_storage_shards",
        Gauge,
        DESTINATION,
        &[all("spanmill_remote_write_shards")],
    ),
    named(
        "prometheus_remote_storage_queue_highest_sent_timestamp_seconds",
        Gauge,
        DESTINATION,
        &[all("spanmill_remote_write_highest_sent_timestamp_seconds")],
    ),
    named(
        "prometheus_remote_storage_highest_timestamp_in_seconds",
        Gauge,
        TENANT,
        &[all(
            "spanmill_remote_write_highest_spooled_timestamp_seconds",
        )],
    ),
];

/// Tempo metrics that spanmill does not provide, each with the reason.
pub const LEFT_OUT: &[(&str, &str)] = &[
    (
        "tempo_distributor_traces_per_batch",
        "spanmill does not count the traces in a request",
    ),
    (
        "tempo_distributor_queue_length",
        "the queues of forwarders are measured in bytes: `spanmill_forwarder_queued_bytes`",
    ),
    (
        "tempo_distributor_ingester_*, _forwarder_*, _kafka_*",
        "spanmill does not send spans there",
    ),
    (
        "tempo_metrics_generator_registry_series_limited_total",
        "limits reject label sets, not series; `spanmill_generator_registry_spans_overflowed_total` counts the spans",
    ),
    (
        "tempo_metrics_generator_registry_entities_limited_total",
        "see the metric above",
    ),
    (
        "tempo_metrics_generator_processor_service_graphs_edges",
        "completed edges are in `traces_service_graph_request_total`, waiting ones in `spanmill_generator_processor_service_graphs_edges`",
    ),
    (
        "tempo_metrics_generator_metrics_generation_skipped_processor_pushes_total",
        "spanmill counts spans, not pushes: `spanmill_generator_spans_discarded_total` with the reason `metrics_generation_skipped`",
    ),
    (
        "tempo_metrics_generator_active_processors_update_failed_total, _storage_remote_write_update_failed_total",
        "invalid settings are rejected when they are read: `spanmill_overrides_reload_failed`",
    ),
    (
        "tempo_metrics_generator_processor_local_blocks_*, except for the spans, bytes and completed blocks",
        "spanmill keeps no live traces in memory",
    ),
    (
        "prometheus_remote_storage_sent_batch_duration_seconds",
        "`spanmill_remote_write_request_duration_seconds` has durations by destination, not by tenant",
    ),
    (
        "prometheus_remote_storage_shards_min, _max, _desired, prometheus_tsdb_wal_*",
        "spanmill has a spool instead of Prometheus' write-ahead log",
    ),
    (
        "tempo_memberlist_*, except for the number of members",
        "spanmill uses another gossip protocol: `spanmill_ring_gossip_*`",
    ),
];

const fn named(
    name: &'static str,
    kind: AliasKind,
    labels: Labels,
    of: &'static [AliasSource],
) -> MetricAlias {
    MetricAlias {
        name,
        kind,
        of,
        labels,
    }
}

const fn all(metric: &'static str) -> AliasSource {
    AliasSource { metric, only: None }
}

const fn only(metric: &'static str, reasons: &'static [&'static str]) -> AliasSource {
    AliasSource {
        metric,
        only: Some(("reason", reasons)),
    }
}
