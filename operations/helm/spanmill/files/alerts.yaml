# Copied from operations/prometheus by `make manifests`.
# Alerts on spanmill's own metrics, for rule_files of Prometheus. docs/troubleshooting/runbook.md has a section for each.
# They expect a scrape job named spanmill, with an interval of at most a minute.
#
# A rule without `for` reports a single event. increase() alone would miss the value with which a counter appears, so
# such a rule takes the counter's whole value in two cases: the process started within the range, or scrapes within
# the range lacked the counter. The offset allows for samples that arrive later than `up`. The old counts of a process
# that is scraped for the first time are in neither case.
#
# A rule with `for` reports a lasting fault. Its range is at most half as long, or one short event would fire it.
groups:
  - name: spanmill
    rules:
      - alert: SpanmillDown
        expr: up{job="spanmill"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."

      # Ten minutes are longer than any usual collection_interval.
      - alert: SpanmillCollectionsStopped
        expr: |
          sum by (job, instance) (increase(spanmill_generator_registry_collections_total[10m])) == 0
            and sum by (job, instance) (spanmill_generator_registry_active_series) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has series, but has collected no samples for 10 minutes."

      - alert: SpanmillCollectionsLate
        expr: max_over_time(spanmill_generator_collection_delay_seconds[2m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} collects up to {{ $value }} s late, so its tenants get samples less often."

      - alert: SpanmillCollectionsFailing
        expr: |
          sum by (job, instance, tenant) (
            spanmill_remote_write_spool_write_errors_total > 0 and on (job, instance) spanmill_uptime_seconds < 300
            or spanmill_remote_write_spool_write_errors_total > 0 and count_over_time(spanmill_remote_write_spool_write_errors_total[5m])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[4m] offset 1m))
            or increase(spanmill_remote_write_spool_write_errors_total[5m])
          ) > 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write samples of tenant {{ $labels.tenant }} to its disk."

      - alert: SpanmillSpansDiscarded
        expr: |
          sum by (job, tenant, reason) (
            max without (processor) (
              rate(spanmill_generator_spans_discarded_total{processor!="local-blocks", reason=~"outside_metrics_ingestion_slack|no_end_time|malformed_span|invalid_id|invalid_utf8|no_processors"}[5m])
            )
          )
            / on (job, tenant) group_left ()
          sum by (job, tenant) (rate(spanmill_generator_spans_received_total[5m]))
            > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of tenant {{ $labels.tenant }}'s spans are discarded: {{ $labels.reason }}."

      - alert: SpanmillSpansRefused
        expr: |
          sum by (job, tenant, reason) (rate(spanmill_distributor_spans_refused_total{reason!="cancelled"}[5m]))
            / on (job, tenant) group_left ()
          sum by (job, tenant) (rate(spanmill_distributor_spans_received_total[5m]))
            > 0.01
          or
          sum by (job, reason) (rate(spanmill_distributor_spans_not_admitted_total{reason!~"suspended_tenant|deleted_tenant"}[5m]))
            / on (job) group_left ()
          sum by (job) (rate(spanmill_distributor_receiver_spans_total[5m]))
            > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ if $labels.tenant }}tenant {{ $labels.tenant }}'s{{ else }}all{{ end }} spans are rejected: {{ $labels.reason }}."

      - alert: SpanmillSeriesLimited
        expr: sum by (job, tenant) (increase(spanmill_generator_registry_spans_overflowed_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} has reached its limit of series: further spans are counted in an overflow series."

      - alert: SpanmillLabelValuesLimited
        expr: sum by (job, tenant, label_name) (increase(spanmill_generator_registry_label_values_limited_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The label {{ $labels.label_name }} of tenant {{ $labels.tenant }} has reached its limit of values: further values are replaced."

      - alert: SpanmillServiceGraphsDropSpans
        expr: |
          sum by (job, tenant) (
            spanmill_generator_spans_discarded_total{processor="service-graphs", reason="store_full"} > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_generator_spans_discarded_total{processor="service-graphs", reason="store_full"} > 0 and count_over_time(spanmill_generator_spans_discarded_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_generator_spans_discarded_total{processor="service-graphs", reason="store_full"}[1h])
          ) /
          sum by (job, tenant) (
            spanmill_generator_spans_received_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_generator_spans_received_total > 0 and count_over_time(spanmill_generator_spans_received_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_generator_spans_received_total[1h])
          ) > 0.005
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of tenant {{ $labels.tenant }}'s spans are missing in the service graph: too many spans wait for the other side of their call."

      - alert: SpanmillRemoteWriteBehind
        expr: spanmill_remote_write_lag_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Remote write of tenant {{ $labels.tenant }} to {{ $labels.endpoint }} is {{ $value | humanizeDuration }} behind."

      - alert: SpanmillRemoteWriteDrops
        expr: |
          sum by (job, tenant, endpoint, reason) (
            spanmill_remote_write_samples_dropped_total{reason!~"relabelled|delivered_elsewhere|no_delta_baseline"} > 0 and on (job, instance) spanmill_uptime_seconds < 900
            or spanmill_remote_write_samples_dropped_total{reason!~"relabelled|delivered_elsewhere|no_delta_baseline"} > 0 and count_over_time(spanmill_remote_write_samples_dropped_total[15m])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[14m] offset 1m))
            or increase(spanmill_remote_write_samples_dropped_total{reason!~"relabelled|delivered_elsewhere|no_delta_baseline"}[15m])
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: "Samples of tenant {{ $labels.tenant }} for {{ $labels.endpoint }} are dropped: {{ $labels.reason }}."

      # 80 % of max_size_per_tenant, which is 1 GiB by default. Change it with that setting.
      - alert: SpanmillSpoolNearlyFull
        expr: spanmill_remote_write_spool_bytes > 0.8 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} has {{ $value | humanize1024 }}B of undelivered samples on disk. The oldest will be dropped at the limit."

      # Half of max_age, which is 24h by default.
      - alert: SpanmillSpoolOld
        expr: spanmill_remote_write_spool_age_seconds > 12 * 3600
        labels: {severity: warning}
        annotations:
          summary: "Samples of tenant {{ $labels.tenant }} have been waiting for {{ $labels.endpoint }} for {{ $value | humanizeDuration }}."

      - alert: SpanmillSpoolUnreadable
        expr: spanmill_remote_write_spool_unreadable_files_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read some files of undelivered samples."

      - alert: SpanmillForwarderLosesSpans
        expr: |
          sum by (job, forwarder) (
            spanmill_forwarder_spans_lost_total > 0 and on (job, instance) spanmill_uptime_seconds < 900
            or spanmill_forwarder_spans_lost_total > 0 and count_over_time(spanmill_forwarder_spans_lost_total[15m])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[14m] offset 1m))
            or increase(spanmill_forwarder_spans_lost_total[15m])
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: "Forwarder {{ $labels.forwarder }} loses spans, because its endpoints do not accept them."

      - alert: SpanmillOverridesReloadFailing
        expr: spanmill_overrides_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read the runtime file and keeps the last good settings."

      - alert: SpanmillCredentialsReloadFailing
        expr: spanmill_authentication_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its credentials file. Credentials that were removed from it still work."

      # One failed operation keeps the gauges of both stores at 1 for up to six minutes.
      - alert: SpanmillOverridesStoreFailing
        expr: spanmill_overrides_user_configurable_store_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read or write overrides or usage, so changes of settings or invoices can be incomplete."

      - alert: SpanmillBlockStorageFailing
        expr: spanmill_block_storage_failing == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object storage for recent spans, so queries can lack spans."

      # A node that stops on purpose disappears much sooner.
      - alert: SpanmillMemberDead
        expr: max by (job, role) (spanmill_ring_members{state=~"dead|unknown"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes with the role {{ $labels.role }} are dead, or have an incompatible version."

      # A restart takes 15 seconds to leave, and then as long as restoring the series.
      - alert: SpanmillMemberNotActive
        expr: max by (job, role, state) (spanmill_ring_members{state=~"joining|leaving"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes with the role {{ $labels.role }} have been {{ $labels.state }} for 15 minutes."

      - alert: SpanmillViewsDisagree
        expr: |
          max by (job) (sum by (job, instance) (spanmill_ring_members{state="active"}))
            != min by (job) (sum by (job, instance) (spanmill_ring_members{state="active"}))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of the cluster disagree about its active members; one sees {{ $value }}."

      - alert: SpanmillDuplicateInstanceId
        expr: spanmill_ring_duplicate_instance_id == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another node has the same instance_id as {{ $labels.instance }}. The one that started later gets no spans."

      - alert: SpanmillClockWrong
        expr: spanmill_clock_error_seconds != 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}, so it holds its samples."

      # A changed file can take minutes to reach all nodes.
      - alert: SpanmillSettingsDiffer
        expr: max by (job) (spanmill_ring_members_with_other_settings) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of the cluster have different tenant settings."

      - alert: SpanmillGossipRefused
        expr: sum by (job, instance, reason) (increase(spanmill_ring_gossip_refused_total[5m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects gossip: {{ $labels.reason }}."

      - alert: SpanmillGeneratorPushesFail
        expr: |
          sum by (job, generator) (rate(spanmill_distributor_generator_push_failures_total[5m]))
            / sum by (job, generator) (rate(spanmill_distributor_generator_pushes_total[5m]))
            > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to generator {{ $labels.generator }} fail."

      - alert: SpanmillNobodyOwnsSpans
        expr: sum by (job) (rate(spanmill_distributor_spans_unowned_total[2m])) > 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: "No generator is available for {{ $value | humanize }} spans per second. Clients are told to retry."

      - alert: SpanmillGeneratorLacksQuorum
        expr: spanmill_generator_home_lacks_quorum > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} gets no answers from a majority of the voters, and writes at most fallback series."

      - alert: SpanmillTenantLacksCopy
        expr: increase(spanmill_generator_home_unconfirmed_collections_total[10m]) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot copy the state of a tenant. Its crash would reset that tenant's counters."

      - alert: SpanmillTenantsWaitForHome
        expr: spanmill_generator_home_waiting_tenants > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No generator takes the counts of {{ $value }} tenants from {{ $labels.instance }}."

      - alert: SpanmillTenantsWaitForMemory
        expr: spanmill_generator_home_tenants_without_memory > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects the spans of {{ $value }} tenants, because no generator has memory for them."

      - alert: SpanmillTenantUsesHalfAGenerator
        expr: spanmill_generator_tenant_load > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of the CPUs of {{ $labels.instance }}."

      - alert: SpanmillHomeLosesCounts
        expr: |
          sum without () (
            spanmill_generator_home_spans_lost_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_generator_home_spans_lost_total > 0 and count_over_time(spanmill_generator_home_spans_lost_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_generator_home_spans_lost_total[1h])
          ) > 0 or
          sum without () (
            spanmill_generator_home_dropped_collections_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_generator_home_dropped_collections_total > 0 and count_over_time(spanmill_generator_home_dropped_collections_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_generator_home_dropped_collections_total[1h])
          ) > 0 or
          sum without () (
            spanmill_generator_home_series_rejected_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_generator_home_series_rejected_total > 0 and count_over_time(spanmill_generator_home_series_rejected_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_generator_home_series_rejected_total[1h])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Counted spans may be missing in the series of a tenant. The log of {{ $labels.instance }} has the cause."

      # A generator that has crashed cannot report its loss, so distributors do. If they crash too, its next process does.
      - alert: SpanmillSpansPossiblyLost
        expr: |
          sum by (job) (
            spanmill_distributor_generator_spans_possibly_lost_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_distributor_generator_spans_possibly_lost_total > 0 and count_over_time(spanmill_distributor_generator_spans_possibly_lost_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_distributor_generator_spans_possibly_lost_total[1h])
          ) > 0 or
          sum by (job) (
            spanmill_generator_crash_spans_possibly_lost_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
          )
        labels: {severity: warning}
        annotations:
          summary: "A generator stopped answering. If it has crashed, about {{ $value | humanize }} acknowledged spans are lost."

      - alert: SpanmillSpansPossiblyDuplicated
        expr: |
          sum by (job, tenant) (
            spanmill_distributor_spans_possibly_duplicated_total > 0 and on (job, instance) spanmill_uptime_seconds < 3600
            or spanmill_distributor_spans_possibly_duplicated_total > 0 and count_over_time(spanmill_distributor_spans_possibly_duplicated_total[1h])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[59m] offset 1m))
            or increase(spanmill_distributor_spans_possibly_duplicated_total[1h])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Up to {{ $value | humanize }} spans of tenant {{ $labels.tenant }} may count twice, because a generator died or was unreachable."

      # Other reasons come from nodes that stop or do not own the trace; distributors then use another node at once.
      - alert: SpanmillStrangersPush
        expr: |
          sum by (job, instance) (
            spanmill_generator_node_pushes_refused_total{reason="not_a_node"} > 0 and on (job, instance) spanmill_uptime_seconds < 600
            or spanmill_generator_node_pushes_refused_total{reason="not_a_node"} > 0 and count_over_time(spanmill_generator_node_pushes_refused_total[10m])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[9m] offset 1m))
            or increase(spanmill_generator_node_pushes_refused_total{reason="not_a_node"}[10m])
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects spans from a sender without the token or certificate of the cluster's nodes."

      - alert: SpanmillTenantsThrottled
        expr: max by (job, instance) (spanmill_memory_throttled_tenants) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is short of memory and rejects spans of the {{ $value }} tenants that use most of it."

      # A partition can move to another distributor, so the instance is not part of the alert.
      - alert: SpanmillKafkaLag
        expr: max by (job, topic) (spanmill_kafka_lag_seconds) > 120
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "spanmill is {{ $value | humanizeDuration }} behind in the Kafka topic {{ $labels.topic }}."

      # Before the first contact with a broker, there is no series of the lag.
      - alert: SpanmillKafkaUnreadable
        expr: max by (job, cause) (max_over_time(spanmill_kafka_problems[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "spanmill has a problem with Kafka ({{ $labels.cause }}). `spanmillctl kafka` has the error."

      - alert: SpanmillKafkaPositionLost
        expr: time() - max by (job) (spanmill_kafka_position_lost_timestamp_seconds > 0) < 1800
        labels: {severity: warning}
        annotations:
          summary: "spanmill has lost its position in Kafka and continued by time. Its log says what may be missing."

      - alert: SpanmillKafkaRecordsSkipped
        expr: |
          sum by (job, reason) (
            spanmill_kafka_skipped_records_total{reason!~"skip_metrics|deleted_tenant|suspended_tenant|no_value"} > 0 and on (job, instance) spanmill_uptime_seconds < 600
            or spanmill_kafka_skipped_records_total{reason!~"skip_metrics|deleted_tenant|suspended_tenant|no_value"} > 0 and count_over_time(spanmill_kafka_skipped_records_total[10m])
              < on (job, instance) group_left () min by (job, instance) (sum_over_time(up{job="spanmill"}[9m] offset 1m))
            or increase(spanmill_kafka_skipped_records_total{reason!~"skip_metrics|deleted_tenant|suspended_tenant|no_value"}[10m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "spanmill skips Kafka records as {{ $labels.reason }}."
