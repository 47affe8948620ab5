# Cases for tests/full_suite/collector/same_series.rs, which describes the keys.
attributes of data points:
  connectors: &both {span_metrics: {dimensions: [{name: http.method}, {name: http.status_code}]}, service_graph: {}}
  processors:
    transform:
      metric_statements:
        - context: datapoint
          statements:
            - set(attributes["price"], "$$1")
            - set(attributes["pod"], resource.attributes["k8s.pod.name"])
            - set(attributes["pod"], "none") where attributes["pod"] == nil
            - set(attributes["class"], "ok") where attributes["http.status_code"] == 200 or (attributes["span.name"] != "read" and not IsMatch(attributes["span.kind"], "^SPAN_KIND_C"))
            - replace_pattern(attributes["span.name"], "/(\\w+)/\\d+", "/$$1/{id}")
            - replace_pattern(attributes["server"], "a", "A") where attributes["client"] == "web"
            - set(attributes["span_kind"], attributes["span.kind"])
            - delete_key(attributes, "span.kind")
            - delete_key(attributes, "span_name")
            - delete_key(attributes, "http.status_code")
        - context: datapoint
          conditions: ['metric.name == "traces.span.metrics.calls"']
          statements: ['set(attributes["only"], attributes["service.name"])']
kept keys, scraped:
  connectors: *both
  processors:
    transform:
      metric_statements:
        - keep_keys(datapoint.attributes, ["span.name", "span.kind", "status.code", "http.method", "client", "server", "failed", "connection_type"])
        - delete_matching_keys(datapoint.attributes, "^span\\.k")
  exporters: {prometheus: {endpoint: LISTENER}}
attributes of resources:
  connectors: *both
  processors:
    transform:
      metric_statements:
        - context: resource
          statements:
            - set(attributes["service.instance.id"], attributes["k8s.pod.name"]) where attributes["k8s.pod.name"] != nil
            - keep_keys(attributes, ["service.name", "service.instance.id", "host.name", "region"])
            - delete_key(attributes, "region")
            - set(attributes["source"], "spans")
            - replace_pattern(attributes["host.name"], "^", "host-")
  exporters: {prometheus_remote_write: {endpoint: PROMETHEUS/api/v1/write, resource_to_telemetry_conversion: {enabled: true}}}
names of metrics:
  connectors: *both
  processors:
    transform:
      metric_statements:
        - context: metric
          statements:
            - set(name, "traces.spanmetrics.latency") where name == "traces.span.metrics.duration"
            - set(name, "traces.spanmetrics.calls.total") where IsMatch(name, "calls$")
            - replace_pattern(name, "^traces_service_graph_(.*)", "edges.$$1")
filters before a change:
  connectors: *both
  processors:
    filter:
      metrics:
        metric: ['name == "traces_service_graph_request_client"']
        datapoint:
          - attributes["span.kind"] == "SPAN_KIND_INTERNAL" or attributes["client"] == "user"
          - resource.attributes["host.name"] == "b" and metric.name == "traces.span.metrics.duration"
    transform: {metric_statements: ['delete_key(datapoint.attributes, "span.kind")']}
filters, scraped:
  connectors: *both
  processors:
    filter/a:
      metrics:
        include: {match_type: regexp, metric_names: [calls, _total$]}
        exclude: {match_type: strict, metric_names: [traces_service_graph_request_failed_total]}
    filter/b: {metric_conditions: ['IsMatch(datapoint.attributes["span.name"], "health")']}
  exporters: {prometheus: {endpoint: LISTENER}}
actions:
  connectors: *both
  processors:
    attributes:
      actions:
        - {key: http.status_code, action: insert, value: 0}
        - {key: operation, action: upsert, from_attribute: span.name}
        - {key: client, action: update, from_attribute: client}
        - {key: span.kind, action: update, value: any}
        - {key: span.name, action: delete}
    resource: {attributes: [{key: region, action: insert, value: east}, {key: host.name, action: delete}]}
a change for one of two exporters:
  connectors: {span_metrics: {}}
  processors: {transform: {metric_statements: ['replace_pattern(datapoint.attributes["span.name"], "\\d+", "N")']}}
  exporters:
    prometheus_remote_write/a: {endpoint: PROMETHEUS/api/v1/write, external_labels: {to: a}}
    prometheus_remote_write/b: {endpoint: PROMETHEUS/api/v1/write, external_labels: {to: b}}
  pipelines:
    metrics: {exporters: [prometheus_remote_write/a]}
    metrics/b: {receivers: [span_metrics], exporters: [prometheus_remote_write/b]}
series that become equal:
  connectors: {span_metrics: {histogram: {disable: true}}}
  processors: {transform: {metric_statements: ['delete_key(datapoint.attributes, "status.code")']}}
  exporters: {prometheus: {endpoint: LISTENER}}
  differences: {adds up series that become equal: ['^collector .*span_name=read.* 1$', '^spanmill .*span_name=read.* 2$']}
