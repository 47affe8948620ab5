receivers:
  otlp:
    protocols:
      grpc:
      http:
        cors:
          allowed_origins:
            - "http://*.example.com"
            - https://test.com
  prometheus:
    config:
      scrape_configs:
        - job_name: 'otel-collector'
          scrape_interval: 10s
          static_configs:
            - targets: ['0.0.0.0:8888']
          metric_relabel_configs:
            - source_labels: [ __name__ ]
              regex: '.*grpc_io.*'
              action: drop

processors:
  batch: {}
  memory_limiter: { check_interval: 1s, limit_percentage: 75, spike_limit_percentage: 15 }
  attributes/insert:
    actions:
      - { key: db.table, action: delete }
      - key: redacted_span
        value: true
        action: upsert
      - key: account_id
        value: 2245
        action: insert

exporters:
  otlp/tempo:
    endpoint: "tempo:4317"
    tls: {insecure: true}
  debug: {verbosity: detailed}
  ? long
  : yes

extensions: {health_check: , pprof: {endpoint: ':1888'}}

service:
  extensions: [health_check, pprof]
  pipelines:
    traces: {receivers: [otlp], processors: [batch], exporters: [otlp/tempo, debug]}
    traces/2:
      receivers: [ otlp ]
      exporters: [ debug ]
