# my global config
global:
  scrape_interval: 15s
  evaluation_interval: 30s
  external_labels:
    monitor: codelab
    foo:     bar

rule_files:
  - "first.rules"
  - "my/*.rules"

remote_write:
  - url: http://remote1/push
    protobuf_message: io.prometheus.write.v2.Request
    name: drop_expensive
    write_relabel_configs:
      - source_labels: [__name__]
        regex: expensive.*
        action: drop
    oauth2:
      client_id: "123"
      client_secret: "456"
      token_url: "http://remote1/auth"
      tls_config: {cert_file: valid_cert_file, key_file: valid_key_file}
  - url: http://remote2/push
    headers: {name: value}
    queue_config:
      capacity: 1e4
      max_shards: 50
      min_backoff: 30ms

scrape_configs:
  - job_name: prometheus
    honor_labels: true
    # scrape_interval is defined by the configured global (15s).
    static_configs:
      - targets: ['localhost:9090', 'localhost:9191']
        labels: {my: label, your: label}
    relabel_configs:
      - source_labels: [job, __meta_dns_name]
        regex: (.*)some-[regex]
        target_label: job
        replacement: foo-${1}
      - action: hashmod
        modulus: 8
        target_label: __tmp_hash
        regex: "a\\.b\t\u00e9"
  - job_name: service-kubernetes
    scheme: https
    params: { "match[]": [ '{job="x"}', "{__name__=~\"y.*\"}" ] }
