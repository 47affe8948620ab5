target: metrics-generator
multitenancy_enabled: true
http_api_prefix: ""
usage_report: {reporting_enabled: false}
memberlist:
  abort_if_cluster_join_fails: false
  bind_port: 7946
  join_members:
    - tempo-1:7946
    - tempo-2:7946
  dead_node_reclaim_time: 0s
metrics_generator_client:
  grpc_client_config:
    max_send_msg_size: 0x1000000
    backoff_on_ratelimits: false
    tls_enabled: False
metrics_generator:
  ring:
    kvstore:
      store: memberlist
    instance_interface_names: ["eth0", 'en0']
    heartbeat_timeout: 1m
  processor:
    service_graphs:
      max_items: 100000
      wait: 15s
      workers: 10
      histogram_buckets:
        - 0.1
        - 0.2
        - 0.4
        - .8
      peer_attributes: [peer.service, db.name, db.system]
    span_metrics:
      filter_policies:
        - include:
            match_type: strict
            attributes:
              - key: kind
                value: SPAN_KIND_SERVER
        - exclude:
            match_type: regex
            attributes:
              - key: resource.service.name
                value: "(internal|test)-.*"
              - key: span.http.status_code
                value: 404
              - key: span.sampled
                value: true
              - key: span.ratio
                value: 0.5
  storage:
    path: /var/tempo
    remote_write_flush_deadline: 1m
    remote_write:
      - url: https://mimir/api/v1/push
        headers:
          X-Scope-OrgID: "0042"
        basic_auth:
          username: 007
          password: 'it''s "quoted"'
