# Run with: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a crash of all nodes is reported by their next processes
    interval: 1m
    input_series:
      - {series: 'spanmill_generator_crash_spans_possibly_lost_total{job="spanmill", instance="a"}', values: "90x70"}
      - {series: 'spanmill_uptime_seconds{job="spanmill", instance="a"}', values: "0+60x70"}
    alert_rule_test:
      - alertname: SpanmillSpansPossiblyLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill}
            exp_annotations:
              summary: "A generator stopped answering. If it has crashed, about 90 acknowledged spans are lost."
      - alertname: SpanmillSpansPossiblyLost
        eval_time: 70m

  - name: a spanmill that is well
    interval: 1m
    input_series:
      - {series: 'up{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_generator_registry_collections_total{job="spanmill", instance="a", tenant="t"}', values: "0+4x60"}
      - {series: 'spanmill_generator_registry_active_series{job="spanmill", instance="a", tenant="t"}', values: "9x60"}
      - {series: 'spanmill_generator_spans_received_total{job="spanmill", instance="a", tenant="t"}', values: "0+1000x60"}
      - {series: 'spanmill_generator_spans_discarded_total{job="spanmill", instance="a", tenant="t", processor="all", reason="invalid_id"}', values: "0+9x60"}
      - {series: 'spanmill_generator_spans_discarded_total{job="spanmill", instance="a", tenant="t", processor="service-graphs", reason="kind_not_applicable"}', values: "0+900x60"}
      - {series: 'spanmill_generator_spans_discarded_total{job="spanmill", instance="a", tenant="t", processor="service-graphs", reason="store_full"}', values: "0+4x60"}
      - {series: 'spanmill_distributor_spans_received_total{job="spanmill", instance="a", tenant="t"}', values: "0+1000x60"}
      - {series: 'spanmill_distributor_spans_refused_total{job="spanmill", instance="a", tenant="t", reason="cancelled"}', values: "0+500x60"}
      - {series: 'spanmill_generator_registry_spans_overflowed_total{job="spanmill", instance="a", tenant="t"}', values: "7x60"}
      - {series: 'spanmill_remote_write_spool_write_errors_total{job="spanmill", instance="a", tenant="t"}', values: "0 0 2x58"}
      - {series: 'spanmill_remote_write_samples_dropped_total{job="spanmill", instance="a", tenant="t", endpoint="h:80", reason="relabelled"}', values: "0+1000x60"}
      - {series: 'spanmill_remote_write_samples_dropped_total{job="spanmill", instance="a", tenant="t", endpoint="h:80", reason="delivered_elsewhere"}', values: "0+1000x60"}
      - {series: 'spanmill_remote_write_lag_seconds{job="spanmill", instance="a", tenant="t", endpoint="h:80"}', values: "15x60"}
      - {series: 'spanmill_remote_write_spool_bytes{job="spanmill", instance="a", tenant="t"}', values: "8388608x60"}
      - {series: 'spanmill_forwarder_spans_lost_total{job="spanmill", instance="a", forwarder="store"}', values: "7x60"}
      - {series: 'spanmill_overrides_reload_failed{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_authentication_reload_failed{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_overrides_user_configurable_store_failing{job="spanmill", instance="a"}', values: "0x20 1x6 0x32"}
      - {series: 'spanmill_block_storage_failing{job="spanmill", instance="a"}', values: "0x20 1x6 0x32"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="active", role="generator"}', values: "3x60"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="leaving", role="generator"}', values: "0x20 1x5 0x33"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="dead", role="generator"}', values: "0x20 1 0x38"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="b", state="active", role="generator"}', values: "3x60"}
      - {series: 'spanmill_ring_duplicate_instance_id{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_clock_error_seconds{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_ring_members_with_other_settings{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_ring_gossip_refused_total{job="spanmill", instance="a", reason="stale"}', values: "4x60"}
      - {series: 'spanmill_distributor_generator_pushes_total{job="spanmill", instance="a", generator="g1"}', values: "0+1000x60"}
      - {series: 'spanmill_distributor_generator_push_failures_total{job="spanmill", instance="a", generator="g1"}', values: "0+9x60"}
      - {series: 'spanmill_distributor_spans_unowned_total{job="spanmill", instance="a", tenant="t"}', values: "5x60"}
      - {series: 'spanmill_distributor_spans_possibly_duplicated_total{job="spanmill", instance="a", tenant="t"}', values: "5x60"}
      - {series: 'spanmill_generator_node_pushes_refused_total{job="spanmill", instance="a", reason="not_owner"}', values: "0+100x60"}
      - {series: 'spanmill_memory_throttled_tenants{job="spanmill", instance="a"}', values: "0x20 1 1 0x37"}
      - {series: 'spanmill_generator_home_lacks_quorum{job="spanmill", instance="a"}', values: "0x20 1 0x38"}
      - {series: 'spanmill_generator_home_waiting_tenants{job="spanmill", instance="a"}', values: "0x20 3 0x38"}
      - {series: 'spanmill_generator_tenant_load{job="spanmill", instance="a", tenant="t"}', values: "0.4x20 0.6x4 0.4x34"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_generator_home_series_rejected_total{job="spanmill", instance="a"}', values: "0x60"}
      - {series: 'spanmill_distributor_generator_spans_possibly_lost_total{job="spanmill", instance="a"}', values: "0x60"}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 60m, exp_samples: [{labels: "{}", value: 0}]}
      - {expr: 'count_over_time(ALERTS{alertname=~".*StoreFailing|.*StorageFailing", alertstate="firing"}[1h])', eval_time: 60m, exp_samples: []}

  - name: everything that can be wrong
    interval: 1m
    input_series:
      - {series: 'spanmill_generator_home_lacks_quorum{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_generator_home_waiting_tenants{job="spanmill", instance="a"}', values: "3x60"}
      - {series: 'spanmill_generator_tenant_load{job="spanmill", instance="a", tenant="t"}', values: "0.6x60"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="a"}', values: "0x30 7x29"}
      - {series: 'spanmill_distributor_generator_spans_possibly_lost_total{job="spanmill", instance="a"}', values: "0x30 7x29"}
      - {series: 'up{job="spanmill", instance="b"}', values: "0x60"}
      - {series: 'spanmill_generator_registry_collections_total{job="spanmill", instance="a", tenant="t"}', values: "9x60"}
      - {series: 'spanmill_generator_registry_active_series{job="spanmill", instance="a", tenant="t"}', values: "9x60"}
      - {series: 'spanmill_generator_spans_received_total{job="spanmill", instance="a", tenant="t"}', values: "0+1000x60"}
      - {series: 'spanmill_generator_spans_discarded_total{job="spanmill", instance="a", tenant="t", processor="all", reason="invalid_id"}', values: "0+20x60"}
      - {series: 'spanmill_generator_spans_discarded_total{job="spanmill", instance="a", tenant="t", processor="service-graphs", reason="store_full"}', values: "0+10x60"}
      - {series: 'spanmill_distributor_spans_received_total{job="spanmill", instance="a", tenant="t"}', values: "0+1000x60"}
      - {series: 'spanmill_distributor_spans_refused_total{job="spanmill", instance="a", tenant="t", reason="invalid_trace_id"}', values: "0+50x60"}
      - {series: 'spanmill_generator_registry_spans_overflowed_total{job="spanmill", instance="a", tenant="t"}', values: "0+1x60"}
      - {series: 'spanmill_generator_registry_label_values_limited_total{job="spanmill", instance="a", tenant="t", label_name="path"}', values: "0+1x60"}
      - {series: 'spanmill_remote_write_spool_write_errors_total{job="spanmill", instance="a", tenant="t"}', values: "0+1x60"}
      - {series: 'spanmill_remote_write_samples_dropped_total{job="spanmill", instance="a", tenant="t", endpoint="h:80", reason="spool_full"}', values: "0+1x60"}
      - {series: 'spanmill_remote_write_lag_seconds{job="spanmill", instance="a", tenant="t", endpoint="h:80"}', values: "0+60x60"}
      - {series: 'spanmill_remote_write_spool_age_seconds{job="spanmill", instance="a", tenant="t", endpoint="h:80"}', values: "43201x60"}
      - {series: 'spanmill_remote_write_spool_bytes{job="spanmill", instance="a", tenant="t"}', values: "900000000x60"}
      - {series: 'spanmill_remote_write_spool_unreadable_files_total{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_forwarder_spans_lost_total{job="spanmill", instance="a", forwarder="store"}', values: "0+1x60"}
      - {series: 'spanmill_overrides_reload_failed{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_authentication_reload_failed{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_overrides_user_configurable_store_failing{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_block_storage_failing{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="active", role="generator"}', values: "3x60"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="b", state="active", role="generator"}', values: "2x60"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="dead", role="generator"}', values: "0x50 1x9"}
      - {series: 'spanmill_ring_members{job="spanmill", instance="a", state="joining", role="generator"}', values: "1x60"}
      - {series: 'spanmill_ring_duplicate_instance_id{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_clock_error_seconds{job="spanmill", instance="a"}', values: "-7200x60"}
      - {series: 'spanmill_ring_members_with_other_settings{job="spanmill", instance="a"}', values: "1x60"}
      - {series: 'spanmill_ring_gossip_refused_total{job="spanmill", instance="a", reason="unknown_key"}', values: "0+300x60"}
      - {series: 'spanmill_distributor_generator_pushes_total{job="spanmill", instance="a", generator="g1"}', values: "0+100x60"}
      - {series: 'spanmill_distributor_generator_push_failures_total{job="spanmill", instance="a", generator="g1"}', values: "0+10x60"}
      - {series: 'spanmill_distributor_spans_unowned_total{job="spanmill", instance="a", tenant="t"}', values: "0+60x60"}
      - {series: 'spanmill_distributor_spans_possibly_duplicated_total{job="spanmill", instance="a", tenant="t"}', values: "0+1x60"}
      - {series: 'spanmill_generator_node_pushes_refused_total{job="spanmill", instance="a", reason="not_a_node"}', values: "0+1x60"}
      - {series: 'spanmill_memory_throttled_tenants{job="spanmill", instance="a"}', values: "2x60"}
    alert_rule_test:
      - alertname: SpanmillMemberDead
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill, role: generator}
            exp_annotations:
              summary: "1 nodes with the role generator are dead, or have an incompatible version."
      - alertname: SpanmillMemberNotActive
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, role: generator, state: joining}
            exp_annotations:
              summary: "1 nodes with the role generator have been joining for 15 minutes."
      - alertname: SpanmillViewsDisagree
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill}
            exp_annotations:
              summary: "The nodes of the cluster disagree about its active members; one sees 3."
      - alertname: SpanmillDuplicateInstanceId
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill, instance: a}
            exp_annotations:
              summary: "Another node has the same instance_id as a. The one that started later gets no spans."
      - alertname: SpanmillGossipRefused
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, instance: a, reason: unknown_key}
            exp_annotations:
              summary: "a rejects gossip: unknown_key."
      - alertname: SpanmillGeneratorPushesFail
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, generator: g1}
            exp_annotations:
              summary: "10% of the requests to generator g1 fail."
      - alertname: SpanmillNobodyOwnsSpans
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill}
            exp_annotations:
              summary: "No generator is available for 1 spans per second. Clients are told to retry."
      - alertname: SpanmillTenantsWaitForHome
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill, instance: a}
            exp_annotations:
              summary: "No generator takes the counts of 3 tenants from a."
      - alertname: SpanmillTenantUsesHalfAGenerator
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, instance: a, tenant: t}
            exp_annotations:
              summary: "Tenant t uses 60% of the CPUs of a."
      - alertname: SpanmillSpansPossiblyDuplicated
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, tenant: t}
            exp_annotations:
              summary: "Up to 60 spans of tenant t may count twice, because a generator died or was unreachable."
      - alertname: SpanmillStrangersPush
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill, instance: a}
            exp_annotations:
              summary: "a rejects spans from a sender without the token or certificate of the cluster's nodes."
      - alertname: SpanmillTenantsThrottled
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, instance: a}
            exp_annotations:
              summary: "a is short of memory and rejects spans of the 2 tenants that use most of it."
      - alertname: SpanmillServiceGraphsDropSpans
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, tenant: t}
            exp_annotations:
              summary: "1% of tenant t's spans are missing in the service graph: too many spans wait for the other side of their call."
      - alertname: SpanmillSpansDiscarded
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, tenant: t, reason: invalid_id}
            exp_annotations:
              summary: "2% of tenant t's spans are discarded: invalid_id."
    promql_expr_test:
      - expr: 'sort(count by (alertname) (ALERTS{alertstate="firing"}))'
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="SpanmillDown"}', value: 1}
          - {labels: '{alertname="SpanmillMemberDead"}', value: 1}
          - {labels: '{alertname="SpanmillMemberNotActive"}', value: 1}
          - {labels: '{alertname="SpanmillViewsDisagree"}', value: 1}
          - {labels: '{alertname="SpanmillDuplicateInstanceId"}', value: 1}
          - {labels: '{alertname="SpanmillClockWrong"}', value: 1}
          - {labels: '{alertname="SpanmillSettingsDiffer"}', value: 1}
          - {labels: '{alertname="SpanmillGossipRefused"}', value: 1}
          - {labels: '{alertname="SpanmillGeneratorPushesFail"}', value: 1}
          - {labels: '{alertname="SpanmillNobodyOwnsSpans"}', value: 1}
          - {labels: '{alertname="SpanmillGeneratorLacksQuorum"}', value: 1}
          - {labels: '{alertname="SpanmillTenantsWaitForHome"}', value: 1}
          - {labels: '{alertname="SpanmillTenantUsesHalfAGenerator"}', value: 1}
          - {labels: '{alertname="SpanmillHomeLosesCounts"}', value: 1}
          - {labels: '{alertname="SpanmillSpansPossiblyLost"}', value: 1}
          - {labels: '{alertname="SpanmillSpansPossiblyDuplicated"}', value: 1}
          - {labels: '{alertname="SpanmillStrangersPush"}', value: 1}
          - {labels: '{alertname="SpanmillTenantsThrottled"}', value: 1}
          - {labels: '{alertname="SpanmillCollectionsStopped"}', value: 1}
          - {labels: '{alertname="SpanmillCollectionsFailing"}', value: 1}
          - {labels: '{alertname="SpanmillSpansDiscarded"}', value: 1}
          - {labels: '{alertname="SpanmillSpansRefused"}', value: 1}
          - {labels: '{alertname="SpanmillSeriesLimited"}', value: 1}
          - {labels: '{alertname="SpanmillLabelValuesLimited"}', value: 1}
          - {labels: '{alertname="SpanmillServiceGraphsDropSpans"}', value: 1}
          - {labels: '{alertname="SpanmillRemoteWriteBehind"}', value: 1}
          - {labels: '{alertname="SpanmillRemoteWriteDrops"}', value: 1}
          - {labels: '{alertname="SpanmillSpoolNearlyFull"}', value: 1}
          - {labels: '{alertname="SpanmillSpoolOld"}', value: 1}
          - {labels: '{alertname="SpanmillSpoolUnreadable"}', value: 1}
          - {labels: '{alertname="SpanmillForwarderLosesSpans"}', value: 1}
          - {labels: '{alertname="SpanmillOverridesReloadFailing"}', value: 1}
          - {labels: '{alertname="SpanmillCredentialsReloadFailing"}', value: 1}
          - {labels: '{alertname="SpanmillOverridesStoreFailing"}', value: 1}
          - {labels: '{alertname="SpanmillBlockStorageFailing"}', value: 1}

  - name: spans that no tenant gets alert, unless an operator has stopped their tenant
    interval: 1m
    input_series:
      - {series: 'spanmill_distributor_receiver_spans_total{job="spanmill", result="accepted"}', values: 0+930x30}
      - {series: 'spanmill_distributor_receiver_spans_total{job="spanmill", result="refused"}', values: 0+70x30}
      - {series: 'spanmill_distributor_spans_not_admitted_total{job="spanmill", reason="no_tenant"}', values: 0+20x30}
      - {series: 'spanmill_distributor_spans_not_admitted_total{job="spanmill", reason="invalid_tenant"}', values: 0+5x30}
      - {series: 'spanmill_distributor_spans_not_admitted_total{job="spanmill", reason="suspended_tenant"}', values: 0+45x30}
    alert_rule_test:
      - alertname: SpanmillSpansRefused
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, reason: no_tenant}
            exp_annotations:
              summary: "2% of all spans are rejected: no_tenant."

  - name: losses alert for an hour, also those before the first scrape
    interval: 1m
    input_series:
      - {series: 'spanmill_uptime_seconds{job="spanmill", instance="new"}', values: "_x130 10+60x110"}
      - {series: 'spanmill_uptime_seconds{job="spanmill", instance="new-rejects"}', values: "_x130 10+60x110"}
      - {series: 'spanmill_uptime_seconds{job="spanmill", instance="new-twice"}', values: "_x130 10+60x110"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="old"}', values: "7x240"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="scrapes-failed"}', values: "7x70 _x30 7x139"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="new"}', values: "_x130 7x110"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="restarted"}', values: "7x130 2x109"}
      - {series: 'spanmill_generator_home_dropped_collections_total{job="spanmill", instance="drops"}', values: "0x130 1x109"}
      - {series: 'spanmill_generator_home_series_rejected_total{job="spanmill", instance="rejects"}', values: "0x130 3x109"}
      - {series: 'spanmill_generator_home_series_rejected_total{job="spanmill", instance="new-rejects"}', values: "_x130 3x110"}
      - {series: 'spanmill_distributor_generator_spans_possibly_lost_total{job="spanmill", instance="old"}', values: "9x240"}
      - {series: 'spanmill_distributor_generator_spans_possibly_lost_total{job="spanmill", instance="new"}', values: "_x130 500x110"}
      - {series: 'spanmill_distributor_generator_spans_possibly_lost_total{job="spanmill", instance="new-twice"}', values: "_x130 100x5 200x104"}
    alert_rule_test:
      - alertname: SpanmillSpansPossiblyLost
        eval_time: 150m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill}
            exp_annotations:
              summary: "A generator stopped answering. If it has crashed, about 700 acknowledged spans are lost."
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="SpanmillHomeLosesCounts"})'
        eval_time: 150m
        exp_samples:
          - {labels: '{instance="new"}', value: 1}
          - {labels: '{instance="restarted"}', value: 1}
          - {labels: '{instance="drops"}', value: 1}
          - {labels: '{instance="rejects"}', value: 1}
          - {labels: '{instance="new-rejects"}', value: 1}
      - {expr: ALERTS, eval_time: 120m, exp_samples: []}
      - {expr: ALERTS, eval_time: 200m, exp_samples: []}

  - name: a restart does not end the alert for a loss
    interval: 1m
    input_series:
      - {series: 'up{job="spanmill", instance="a"}', values: "1x160"}
      - {series: 'spanmill_uptime_seconds{job="spanmill", instance="a"}', values: "90000+60x131 10+60x28"}
      - {series: 'spanmill_generator_home_spans_lost_total{job="spanmill", instance="a"}', values: "0x129 500 500 0x28"}
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="SpanmillHomeLosesCounts"})'
        eval_time: 150m
        exp_samples: [{labels: '{instance="a"}', value: 1}]

  - name: Kafka alerts for lasting lag, also of a partition that moves, for errors and for lost records
    interval: 1m
    input_series:
      - {series: 'spanmill_kafka_lag_seconds{job="spanmill", instance="a", topic="slow", partition="0"}', values: "0+60x6 stale"}
      - {series: 'spanmill_kafka_lag_seconds{job="spanmill", instance="b", topic="slow", partition="0"}', values: "_x7 420+60x3"}
      - {series: 'spanmill_kafka_lag_seconds{job="spanmill", instance="a", topic="catches-up", partition="0"}', values: "0x7 1800 900 200"}
      - {series: 'spanmill_kafka_problems{job="spanmill", instance="a", cause="login"}', values: "1x10"}
      - {series: 'spanmill_kafka_problems{job="spanmill", instance="a", cause="connection"}', values: "0x8 1 0"}
      - {series: 'spanmill_kafka_skipped_records_total{job="spanmill", instance="a", reason="no_tenant"}', values: "0+5x10"}
      - {series: 'spanmill_kafka_skipped_records_total{job="spanmill", instance="a", reason="skip_metrics"}', values: "0+5x10"}
      - {series: 'spanmill_kafka_position_lost_timestamp_seconds{job="spanmill", instance="a"}', values: "0x5 360x40"}
    alert_rule_test:
      - {alertname: SpanmillKafkaPositionLost, eval_time: 4m, exp_alerts: []}
      - {alertname: SpanmillKafkaPositionLost, eval_time: 40m, exp_alerts: []}
      - alertname: SpanmillKafkaPositionLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill}
            exp_annotations:
              summary: "spanmill has lost its position in Kafka and continued by time. Its log says what may be missing."
      - alertname: SpanmillKafkaLag
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, topic: slow, job: spanmill}
            exp_annotations:
              summary: "spanmill is 10m 0s behind in the Kafka topic slow."
      - alertname: SpanmillKafkaUnreadable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, cause: login, job: spanmill}
            exp_annotations:
              summary: "spanmill has a problem with Kafka (login). `spanmillctl kafka` has the error."
      - alertname: SpanmillKafkaRecordsSkipped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, reason: no_tenant, job: spanmill}
            exp_annotations:
              summary: "spanmill skips Kafka records as no_tenant."

  - name: collections that stay late fire, and a short delay does not
    interval: 1m
    input_series:
      - {series: 'spanmill_generator_collection_delay_seconds{job="spanmill", instance="a"}', values: "40x10"}
      - {series: 'spanmill_generator_collection_delay_seconds{job="spanmill", instance="short"}', values: "0x7 40x2"}
    alert_rule_test:
      - alertname: SpanmillCollectionsLate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: spanmill, instance: a}
            exp_annotations:
              summary: "a collects up to 40 s late, so its tenants get samples less often."

  - name: a copy that keeps failing fires, also at the longest collection interval, and a single one does not
    interval: 1m
    input_series:
      - {series: 'spanmill_generator_home_unconfirmed_collections_total{job="spanmill", instance="a"}', values: "0x4 1x4 2x4 3x4 4x4 5x4 6x4"}
      - {series: 'spanmill_generator_home_unconfirmed_collections_total{job="spanmill", instance="once"}', values: "0x4 9x30"}
    promql_expr_test:
      - expr: 'count by (instance) (count_over_time(ALERTS{alertname="SpanmillTenantLacksCopy", alertstate="firing"}[30m]))'
        eval_time: 30m
        exp_samples: [{labels: '{instance="a"}', value: 1}]

  - name: tenants that fit nowhere fire, but not during the restart of their home
    interval: 1m
    input_series:
      - {series: 'spanmill_generator_home_tenants_without_memory{job="spanmill", instance="a"}', values: "0x4 2x5"}
      - {series: 'spanmill_generator_home_tenants_without_memory{job="spanmill", instance="restart"}', values: "0x8 2 2"}
    alert_rule_test:
      - alertname: SpanmillTenantsWaitForMemory
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: spanmill, instance: a}
            exp_annotations:
              summary: "a rejects the spans of 2 tenants, because no generator has memory for them."
