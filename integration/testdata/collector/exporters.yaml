# Cases for tests/full_suite/collector/same_series.rs, which describes the keys.
remote write with an http block and a reserved header:
  connectors: &both {span_metrics: {dimensions: [{name: region}]}, service_graph: {dimensions: [http.method]}}
  exporters:
    prometheus_remote_write:
      http: {endpoint: PROMETHEUS/api/v1/write, headers: {user-agent: shop, X-Scope-OrgID: shop}}
      namespace: otel
      external_labels: {cluster.name: a, region: west}
  differences: {user-agent is left out: []}
remote write without suffixes and target info:
  connectors: *both
  exporters:
    prometheus_remote_write:
      endpoint: PROMETHEUS/api/v1/write
      headers: [{name: X-Scope-OrgID, value: shop}]
      add_metric_suffixes: false
      disable_scope_info: true
      target_info: {enabled: false}
two exporters with other names:
  connectors: {span_metrics: {namespace: my--shop__a}}
  exporters:
    prometheus_remote_write/a: {endpoint: PROMETHEUS/api/v1/write, namespace: a, external_labels: {to: a}}
    prometheus_remote_write/b: {endpoint: PROMETHEUS/api/v1/write, translation_strategy: UnderscoreEscapingWithoutSuffixes}
all resource attributes as labels:
  connectors: *both
  exporters: {prometheus_remote_write: {endpoint: PROMETHEUS/api/v1/write, resource_to_telemetry_conversion: {enabled: true}}}
resource attributes tell hosts apart:
  spans: no instance
  connectors: {span_metrics: {calls_dimensions: [{name: a}]}}
  exporters:
    prometheus_remote_write:
      endpoint: PROMETHEUS/api/v1/write
      resource_to_telemetry_conversion: {enabled: true, exclude_service_attributes: true}
some resource attributes as labels:
  connectors: {span_metrics: {}}
  exporters: {prometheus: {endpoint: LISTENER, resource_constant_labels: {included: ["*.name", "regio?"], excluded: [host.*]}}}
scraped, which ignores add_metric_suffixes:
  connectors: *both
  exporters: {prometheus: {endpoint: LISTENER, add_metric_suffixes: false, enable_open_metrics: true, without_scope_info: true}}
  differences: {"is ignored, as in recent Collectors": [], would add the label tenant: []}
scraped with a namespace and constant labels:
  connectors: *both
  exporters:
    prometheus: {endpoint: LISTENER, namespace: otel, const_labels: {cluster: a}, translation_strategy: UnderscoreEscapingWithoutSuffixes}
scraped without instance ids:
  spans: no instance
  connectors: {span_metrics: {histogram: {disable: true}}}
  exporters: {prometheus: {endpoint: LISTENER}}
  differences:
    no target_info for a resource without service.instance.id: ['^spanmill target_info']
    spanmill adds them up, so rates can rise: ['^collector .*calls_total.* 1$', '^spanmill .*calls_total.* 2$']
OTLP:
  connectors: *both
  processors: {transform: {metric_statements: ['set(datapoint.attributes["k8s.pod.name"], resource.attributes["k8s.pod.name"])']}}
  exporters: &otlp {otlp_http: {endpoint: PROMETHEUS/api/v1/otlp}}
  differences: &resource
    its other attributes are in the metric target_info: ['^collector target_info.*host\.name', '^spanmill target_info.*host_name']
OTLP with delta temporality:
  connectors: {span_metrics: {aggregation_temporality: AGGREGATION_TEMPORALITY_DELTA, histogram: {unit: s}}}
  exporters: *otlp
  differences: *resource
