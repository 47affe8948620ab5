# Example of settings per tenant. spanmill reads this file again when it changes, without a restart.
# Name it in the configuration:
#
#     overrides:
#       per_tenant_override_config: ./overrides.yaml
#
# and check both files before you use them: spanmillctl check-config FILE.
#
# A key is looked up in the tenant's entry, in its plan (docs/operators/tenant-settings.md), in "*", in overrides.defaults, and in the
# metrics_generator block. Blocks are merged key by key, so an empty one changes nothing. Lists replace each
# other, and null restores the built-in default. Tempo's flat keys (metrics_generator_max_active_series and so on) work, too.
#
# If the file cannot be read, the last good settings stay, spanmill_overrides_reload_failed is 1, and
# the log names the line. A wrong entry affects only its tenant. docs/get-started/configure.md explains more.

overrides:
  # All tenants.
  "*":
    metrics_generator:
      processors: [span-metrics]
      max_active_series: 100000

  # Many services: a higher limit, own labels, and only spans of servers.
  shop:
    metrics_generator:
      max_active_series: 1000000
      # classic (fixed buckets), native, or both.
      generate_native_histograms: both
      # Header of this tenant's remote-write requests.
      remote_write_headers:
        X-Scope-OrgID: shop-production
      processor:
        # Filters and weights of all processors, unless one has its own.
        span_multiplier_key: sampling.rate
        filter_policies:
          - exclude:
              match_type: regex
              attributes:
                - key: span.http.route
                  value: ^/(health|ready)
        span_metrics:
          histogram_buckets: [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5]
          dimensions: [http.request.method, http.response.status_code]
          # One label made of several attributes.
          dimension_mappings:
            - name: deployment
              source_labels: [deployment.environment, k8s.cluster.name]
              join: /
          # Adds traces_target_info, with the attributes of each process as labels.
          enable_target_info: true

  # Own destinations. Entries are Prometheus' remote_write entries. The list replaces
  # metrics_generator.storage.remote_write for this tenant.
  external:
    metrics_generator:
      remote_write:
        - name: vendor
          url: https://metrics.example.com/api/v1/write
          authorization:
            credentials_file: /etc/spanmill/vendor-token
          proxy_url: http://proxy.example.com:3128
          no_proxy: .internal.example.com,10.0.0.0/8
          # Send only the number of calls. To remove a label, use the processor's relabel_configs, which
          # add up the series that become equal.
          write_relabel_configs:
            - source_labels: [__name__]
              regex: traces_spanmetrics_calls_total
              action: keep
        - name: archive
          url: https://archive.internal.example.com/api/v1/push
          protobuf_message: auto
          headers: {X-Scope-OrgID: external}
          tls_config:
            ca_file: /etc/spanmill/ca.pem
            cert_file: /etc/spanmill/client.pem
            key_file: /etc/spanmill/client.key
      # Labels for all destinations. In Prometheus this is global.external_labels.
      registry:
        external_labels: {cluster: external}

  # Only the service graph, with the region of both sides.
  mesh:
    metrics_generator:
      processors: [service-graphs]
      processor:
        service_graphs:
          dimensions: [cloud.region]
          # Adds client_cloud_region and server_cloud_region instead of cloud_region.
          enable_client_server_prefix: true
          # Attributes of a client span that name a server without spans of its own; the first that
          # is present counts.
          peer_attributes: [peer.service, server.address]
          # Shows the queue between producers and consumers.
          enable_messaging_system_nodes: true
          # Adds traces_service_graph_request_messaging_system_seconds: the time in the queue.
          enable_messaging_system_latency_histogram: true

  # Only the number of calls, every minute.
  batch:
    metrics_generator:
      processors: [span-metrics-count]
      collection_interval: 60s
      # A planned stop ends all series instead of saving them for the next start.
      stale_on_shutdown: true

  # No metrics.
  sandbox:
    metrics_generator:
      processors: []
