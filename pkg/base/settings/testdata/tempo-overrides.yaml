---
overrides:
  "*":
    ingestion:
      rate_limit_bytes: 15000000
      burst_size_bytes: 20000000
  team-a: &team
    metrics_generator:
      processors:
      - span-metrics
      - service-graphs
      max_active_series: 100_000
      collection_interval: 30s
      processor:
        span_metrics:
          histogram_buckets: [.005, 0.01, 1e-1, 1, 1.0, 2.5E0, +4]
          dimensions: ['http.method', "http.status_code", k8s.namespace.name]
          dimension_mappings:
            - {name: env, source_labels: [deployment.environment], join: ""}
            - name: "svc"
              source_labels: [ service.namespace, service.name, ]
              join: '::'
  team-b: *team
  1234:
    metrics_generator: {processors: []}
  "true": {}
