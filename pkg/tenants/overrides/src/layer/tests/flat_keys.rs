//! The flat keys of Tempo before 2.3.

use super::*;

#[test]
fn flat_keys_equal_nested_keys() {
    let flat = layer(
        "ingestion_rate_limit_bytes: 5
max_traces_per_user: 6
metrics_generator_processors: [span-metrics, host-info]
metrics_generator_ring_size: 1
metrics_generator_max_active_series: 7
metrics_generator_collection_interval: 5s
metrics_generator_disable_collection: true
metrics_generator_generate_native_histograms: both
metrics_generator_native_histogram_bucket_factor: 1.2
metrics_generator_trace_id_label_name: id
metrics_generator_forwarder_queue_size: 8
metrics_generator_forwarder_workers: 2
metrics_generator_remote_write_headers: {A: b}
metrics_generator_ingestion_time_range_slack: 9s
metrics_generator_processor_service_graphs_dimensions: [a]
metrics_generator_processor_service_graphs_peer_attributes: [b]
metrics_generator_processor_span_metrics_dimensions: [c]
metrics_generator_processor_span_metrics_intrinsic_dimensions: {span_kind: false}
metrics_generator_processor_span_metrics_enable_target_info: true
metrics_generator_processor_local_blocks_max_live_traces: 3
metrics_generator_processor_host_info_metric_name: hosts
metrics_generator:
  processor: {span_metrics: {span_multiplier_key: k}}",
    );
    let nested = layer(
        "ingestion: {rate_limit_bytes: 5, max_traces_per_user: 6}
metrics_generator:
  processors: [span-metrics, host-info]
  ring_size: 1
  max_active_series: 7
  collection_interval: 5s
  disable_collection: true
  generate_native_histograms: both
  native_histogram_bucket_factor: 1.2
  trace_id_label_name: id
  forwarder: {queue_size: 8, workers: 2}
  remote_write_headers: {A: b}
  ingestion_time_range_slack: 9s
  processor:
    service_graphs: {dimensions: [a], peer_attributes: [b]}
    span_metrics:
      dimensions: [c]
      intrinsic_dimensions: {span_kind: false}
      enable_target_info: true
      span_multiplier_key: k
    local_blocks: {max_live_traces: 3}
    host_info: {metric_name: hosts}",
    );
    let paths = |layer: &Layer| {
        let ignored: Vec<_> = layer.ignored().iter().map(|key| key.path.clone()).collect();
        ignored
    };
    assert_eq!(paths(&flat), paths(&nested));
    let config = resolved(&[flat]);
    assert_eq!(config.max_active_series, 7);
    assert_eq!(config.processor.span_metrics.span_multiplier_key, "k");
    assert_eq!(config, resolved(&[nested]));
}

#[test]
fn rejects_a_flat_key_with_its_nested_key_or_an_invalid_block() {
    let message = read_layer(
        "metrics_generator_max_active_series: 1
metrics_generator: {max_active_series: 2}
ingestion: 5
ingestion_rate_limit_bytes: 6
",
    )
    .unwrap_err();
    assert_snapshot!(message, @r"
    overrides.yaml:1:1: overrides.acme.metrics_generator.max_active_series: is set twice: in the flat format here, and in the nested one; keep one
      |
    1 | metrics_generator_max_active_series: 1
      | ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    overrides.yaml:3:12: overrides.acme.ingestion: 5 is not accepted; expected a mapping with the keys rate_strategy, rate_limit_bytes, burst_size_bytes, max_traces_per_user, max_global_traces_per_user, tenant_shard_size, max_attribute_bytes, artificial_delay, creation_grace_period, retry_info_enabled
      |
    3 | ingestion: 5
      |            ^
    ");
}
