# Cases for tests/full_suite/collector/same_series.rs, which describes the keys.
defaults, with a sampled span:
  connectors: {span_metrics: {}}
  compares_exemplars: true
all kinds of dimensions:
  connectors:
    span_metrics:
      dimensions: [{name: http.method, default: none}, {name: region}, {name: status.message}, {name: 3ds}]
      calls_dimensions: [{name: http.status_code, default: "0"}]
      histogram: {dimensions: [{name: host.name}, {name: table, default: none}]}
      events: {enabled: true, dimensions: [{name: exception.type}, {name: exception.message, default: none}]}
seconds, buckets, and suffixes in the namespace:
  connectors:
    span_metrics: {namespace: shop.total.seconds, histogram: {unit: s, explicit: {buckets: [500us, 250ms, 1001ms, 1m]}}}
only calls, without namespace and built-in dimensions:
  connectors:
    span_metrics:
      namespace: ""
      histogram: {disable: true}
      exclude_dimensions: [service.name, span.name, span.kind, status.code, collector.instance.id]
settings that change nothing while spans arrive:
  connectors:
    span_metrics:
      aggregation_temporality: AGGREGATION_TEMPORALITY_CUMULATIVE
      aggregation_cardinality_limit: 0
      add_resource_attributes: true
      dimensions_cache_size: 1
      resource_metrics_cache_size: 10
      metric_timestamp_cache_size: 10
      metrics_expiration: 1h
      series_expiration: 1h
exponential histogram:
  connectors: {span_metrics: {histogram: {exponential: {max_size: 40}}}}
  differences: {not by the finest scale that fits: []}
explicit without buckets:
  connectors: {span_metrics: {histogram: {explicit: {}}}}
  differences: {recent Collectors have only +Inf: ['^spanmill .*le=\d']}
exemplars:
  connectors: {span_metrics: {exemplars: {enabled: true, max_per_data_point: 2}}}
  compares_exemplars: true
  differences:
    none on counters, and no span_id: ['^collector exemplar .*calls_total', '^collector exemplar .*bucket span_id']
key attributes:
  connectors: {span_metrics: {resource_metrics_key_attributes: [service.name, service.instance.id, host.name]}}
  differences:
    instance and target_info have only these attributes: ['^collector target_info.*region=north', '^spanmill target_info.*web']
unusual spans:
  spans: unusual
  connectors:
    span_metrics:
      dimensions: [{name: value}, {name: status_code}]
      histogram: {disable: true}
      events: {enabled: true, dimensions: [{name: exception.type}]}
  differences:
    writes 1e-7 as 0.0000001: ['^collector .*value=1e-7', '^spanmill .*value=0.0000001']
    does not sort the keys of a map: ['^collector .*value=\{"a"', '^spanmill .*value=\{"b"']
    omits values of type bytes: ['^collector .*value=AQI=', '^spanmill .*span_name=bytes,status_code=\w+\}']
    cuts values at 2,048 bytes: ['^collector .*=x{3000},', '^spanmill .*=x{2048},']
    ignores an empty service.namespace: ['^collector .*job=/web', '^spanmill .*job=web']
    the first 128 events: ['^collector .*events_total.* 200$', '^spanmill .*events_total.* 128$']
    also reads ot=p: ['^collector .*exponent.* 1$', '^spanmill .*exponent.* 4$']
    shares the label status_code: ['^collector .*UNSET;200', '^spanmill .*__status_code=200']
    skips spans without service.name: ['^spanmill .*no service']
    no target_info for a resource with only job and instance: ['^spanmill target_info\{job=bare\}']
    without attributes that start with a digit: ['^collector target_info.*key_2fa', '^spanmill target_info\{job=keys\}']
