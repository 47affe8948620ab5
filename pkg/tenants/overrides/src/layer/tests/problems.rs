//! Problems in the settings of a layer, with their positions.

use super::*;

#[test]
fn reports_all_problems_of_a_layer_together() {
    let message = read_layer(
        "metrics_generator_max_active_series: many
metrics_generator_processor_span_metrics_dimension: [a]
metrics_generator:
  trace_id_label_name: trace-id
  native_histogram_bucket_factor: 1
  collection_interval: 10ms
  remote_write_headers: {'a b': c, ok: \"x\\r\\ny\", Host: h}
  registry:
    external_labels: {1a: b, __name__: c}
    max_label_name_length: 0
  processor:
    span_metrics:
      histogram_buckets: [1, 2, 2]
      dimension_mappings: [{name: '', source_labels: []}]
      filter_policies:
      - {}
      - include:
          match_type: regex
          attributes:
          - {key: service.name, value: '(['}
          - {key: .kind, value: a}
          - {key: span., value: a}
    service_graphs: {histogram_buckets: [], wait: 0s, max_items: 0}
    host_info: {host_identifiers: []}
",
    )
    .unwrap_err();
    assert_snapshot!(message, @r#"
    overrides.yaml:1:38: overrides.acme.metrics_generator.max_active_series: "many" is not accepted; expected a whole number from 0
      |
    1 | metrics_generator_max_active_series: many
      |                                      ^^^^
    overrides.yaml:2:1: overrides.acme.metrics_generator.processor.span_metrics.dimension: unknown key; did you mean "dimensions"?
      |
    2 | metrics_generator_processor_span_metrics_dimension: [a]
      | ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^
    overrides.yaml:4:24: overrides.acme.metrics_generator.trace_id_label_name: "trace-id" is not a label name: letters, digits and _ are accepted, and no digit first
      |
    4 |   trace_id_label_name: trace-id
      |                        ^^^^^^^^
    overrides.yaml:5:35: overrides.acme.metrics_generator.native_histogram_bucket_factor: 1 is not accepted; expected a number above 1
      |
    5 |   native_histogram_bucket_factor: 1
      |                                   ^
    overrides.yaml:6:24: overrides.acme.metrics_generator.collection_interval: 10ms is below the minimum of 1s
      |
    6 |   collection_interval: 10ms
      |                        ^^^^
    overrides.yaml:7:33: overrides.acme.metrics_generator.remote_write_headers.a b: is not a header name
      |
    7 |   remote_write_headers: <secret>
      |                                 ^
    overrides.yaml:7:40: overrides.acme.metrics_generator.remote_write_headers.ok: is not a valid header value
      |
    7 |   remote_write_headers: <secret>
      |                                        ^
    overrides.yaml:7:56: overrides.acme.metrics_generator.remote_write_headers.Host: is set by the protocol and cannot be changed
      |
    7 |   remote_write_headers: <secret>
      |                                                        ^
    overrides.yaml:9:27: overrides.acme.metrics_generator.registry.external_labels.1a: "1a" is not a label name: letters, digits and _ are accepted, and no digit first
      |
    9 |     external_labels: {1a: b, __name__: c}
      |                           ^
    overrides.yaml:9:40: overrides.acme.metrics_generator.registry.external_labels.__name__: the label "__name__" is the name of the metric
      |
    9 |     external_labels: {1a: b, __name__: c}
      |                                        ^
    overrides.yaml:10:28: overrides.acme.metrics_generator.registry.max_label_name_length: must be above 0
       |
    10 |     max_label_name_length: 0
       |                            ^
    overrides.yaml:13:33: overrides.acme.metrics_generator.processor.span_metrics.histogram_buckets[2]: 2 is not above the bound before it (2)
       |
    13 |       histogram_buckets: [1, 2, 2]
       |                                 ^
    overrides.yaml:14:35: overrides.acme.metrics_generator.processor.span_metrics.dimension_mappings[0].name: may not be empty
       |
    14 |       dimension_mappings: [{name: '', source_labels: []}]
       |                                   ^^
    overrides.yaml:14:39: overrides.acme.metrics_generator.processor.span_metrics.dimension_mappings[0].source_labels: needs at least one attribute
       |
    14 |       dimension_mappings: [{name: '', source_labels: []}]
       |                                       ^^^^^^^^^^^^^
    overrides.yaml:16:9: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[0]: needs include or exclude
       |
    16 |       - {}
       |         ^
    overrides.yaml:20:19: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[1].include.attributes[0].key: "service.name" is not accepted; expected span. or resource. before an attribute, or one of kind, name, status
       |
    20 |           - {key: service.name, value: '(['}
       |                   ^^^^^^^^^^^^
    overrides.yaml:20:40: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[1].include.attributes[0].value: is not a regular expression: unclosed character class
       |
    20 |           - {key: service.name, value: '(['}
       |                                        ^^^^
    overrides.yaml:21:19: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[1].include.attributes[1].key: ".kind" is not accepted; expected span. or resource. before an attribute, or one of kind, name, status
       |
    21 |           - {key: .kind, value: a}
       |                   ^^^^^
    overrides.yaml:22:19: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[1].include.attributes[2].key: "span." is not accepted; expected span. or resource. before an attribute, or one of kind, name, status
       |
    22 |           - {key: span., value: a}
       |                   ^^^^^
    overrides.yaml:23:22: overrides.acme.metrics_generator.processor.service_graphs.histogram_buckets: needs at least one bound
       |
    23 |     service_graphs: {histogram_buckets: [], wait: 0s, max_items: 0}
       |                      ^^^^^^^^^^^^^^^^^
    overrides.yaml:23:51: overrides.acme.metrics_generator.processor.service_graphs.wait: must be longer than 0s
       |
    23 |     service_graphs: {histogram_buckets: [], wait: 0s, max_items: 0}
       |                                                   ^^
    overrides.yaml:23:66: overrides.acme.metrics_generator.processor.service_graphs.max_items: must be above 0
       |
    23 |     service_graphs: {histogram_buckets: [], wait: 0s, max_items: 0}
       |                                                                  ^
    overrides.yaml:24:17: overrides.acme.metrics_generator.processor.host_info.host_identifiers: needs at least one attribute
       |
    24 |     host_info: {host_identifiers: []}
       |                 ^^^^^^^^^^^^^^^^
    "#);
}

#[test]
fn reports_wrong_types_and_unknown_keys_together() {
    let message = read_layer(
        "metrics_generator:
  processors: [span-metric, service-graphs]
  max_active_series: -1
  procesor: {}
  processor:
    span_metrics:
      dimension: [a]
      filter_policies: [{include: {match_type: fuzzy, attributes: [{key: kind, value: [a]}]}}]
      dimension_mapings: []
      dimension_mappings: []
",
    )
    .unwrap_err();
    assert_snapshot!(message, @r#"
    overrides.yaml:2:16: overrides.acme.metrics_generator.processors[0]: "span-metric" is not accepted; expected one of service-graphs, span-metrics, span-metrics-latency, span-metrics-count, span-metrics-size, host-info, local-blocks, problems, service-graphs-request, service-graphs-latency, service-graphs-connection-info, requests; did you mean "span-metrics"?
      |
    2 |   processors: [span-metric, service-graphs]
      |                ^^^^^^^^^^^
    overrides.yaml:3:22: overrides.acme.metrics_generator.max_active_series: -1 is not accepted; expected a whole number from 0
      |
    3 |   max_active_series: -1
      |                      ^^
    overrides.yaml:4:3: overrides.acme.metrics_generator.procesor: unknown key; did you mean "processor"?
      |
    4 |   procesor: {}
      |   ^^^^^^^^
    overrides.yaml:6:5: overrides.acme.metrics_generator.processor.span_metrics: "dimension_mappings" is set twice, under two of its names; keep one
      |
    6 |     span_metrics:
      |     ^^^^^^^^^^^^
    overrides.yaml:7:7: overrides.acme.metrics_generator.processor.span_metrics.dimension: unknown key; did you mean "dimensions"?
      |
    7 |       dimension: [a]
      |       ^^^^^^^^^
    overrides.yaml:8:48: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[0].include.match_type: "fuzzy" is not accepted; expected one of strict, regex
      |
    8 |       filter_policies: [{include: {match_type: fuzzy, attributes: [{key: kind, value: [a]}]}}]
      |                                                ^^^^^
    overrides.yaml:8:80: overrides.acme.metrics_generator.processor.span_metrics.filter_policies[0].include.attributes[0].value: a list is not accepted; expected text, a number, true or false
      |
    8 |       filter_policies: [{include: {match_type: fuzzy, attributes: [{key: kind, value: [a]}]}}]
      |                                                                                ^^^^^
    "#);
}

#[test]
fn buckets_must_be_finite_and_few() {
    let buckets = |list: &str| {
        let text = format!(
            "metrics_generator: {{processor: {{span_metrics: {{histogram_buckets: {list}}}}}}}"
        );
        read_layer(&text).map(|layer| {
            resolved(&[layer])
                .processor
                .span_metrics
                .histogram_buckets
                .len()
        })
    };
    let many = |count: i32| format!("{:?}", (1..=count).collect::<Vec<_>>());
    assert_eq!(buckets(&many(1_000)), Ok(1_000));
    assert!(
        buckets(&many(1_001))
            .unwrap_err()
            .contains("at most 1000 are accepted")
    );
    for list in ["[1, .inf]", "[.nan]", "[-.inf, 1]"] {
        assert!(
            buckets(list)
                .unwrap_err()
                .contains("must be a finite number"),
            "{list}"
        );
    }
}

#[test]
fn problem_of_the_process_block_has_the_path_of_that_block() {
    let node = settings::read_str(
        "c.yaml",
        "registry: {collection_interval: 1ms}\nmetrics_ingestion_time_range_slack: 0s\n",
    );
    let problems = Layer::from_process(&node.unwrap()).unwrap_err();
    assert_snapshot!(problems, @r"
    c.yaml:1:33: metrics_generator.registry.collection_interval: 1ms is below the minimum of 1s
      |
    1 | registry: {collection_interval: 1ms}
      |                                 ^^^
    c.yaml:2:37: metrics_generator.metrics_ingestion_time_range_slack: must be longer than 0s
      |
    2 | metrics_ingestion_time_range_slack: 0s
      |                                     ^^
    ");
}
