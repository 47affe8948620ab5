//! The rule of each metric with a tenant label. `docs/operators/monitoring.md` lists them for operators.

/// The rules with their metrics, named as in `docs/reference/metrics.md`. [`Rule::of`] has the defaults.
pub(super) const RULES: &[(Rule, &[&str])] = &[
    // With three distributors, two processors, one destination and one limit, these make 15 series.
    (
        Rule::Keep,
        &[
            "spanmill_distributor_spans_received_total",
            "spanmill_generator_bytes_received_total",
            "spanmill_generator_registry_active_entities",
            "spanmill_generator_registry_active_series",
            "spanmill_generator_registry_active_series_demand_estimate",
            "spanmill_generator_registry_series_added_total",
            "spanmill_generator_spans_counted_total",
            "spanmill_generator_spans_received_total",
            "spanmill_remote_write_lag_seconds",
            "spanmill_remote_write_samples_sent_total",
            "spanmill_remote_write_spool_bytes",
        ],
    ),
    // Healthy tenants have values above 0 at times, such as between a collection and its delivery.
    (
        Rule::KeepFrom(60.0),
        &[
            "spanmill_generator_kafka_delay_seconds",
            "spanmill_remote_write_spool_age_seconds",
        ],
    ),
    (Rule::KeepFrom(0.1), &["spanmill_generator_tenant_load"]),
    (
        Rule::TotalBelow(1e4),
        &["spanmill_remote_write_samples_pending"],
    ),
    (
        Rule::TotalBelow(1e7),
        &["spanmill_generator_processor_service_graphs_store_bytes"],
    ),
    (
        Rule::TotalForReasons(&[
            "duplicate",
            "handed_over",
            "kind_not_applicable",
            "no_request",
            "requests_filtered",
            "metrics_generation_skipped",
            "no_host",
            "no_server_span",
            "processor_off",
            "replaced",
            "same_call",
            "service_graphs_filtered",
            "span_metrics_filtered",
            "unpaired",
        ]),
        &["spanmill_generator_spans_discarded_total"],
    ),
    (
        Rule::TotalForReasons(&["delivered_elsewhere", "no_delta_baseline", "relabelled"]),
        &["spanmill_remote_write_samples_dropped_total"],
    ),
    (
        Rule::TotalForReasons(&["retention"]),
        &["spanmill_span_store_spans_deleted_total"],
    ),
    (
        Rule::Total,
        &[
            "prometheus_remote_storage_samples_pending",
            "spanmill_distributor_attributes_truncated_total",
            "spanmill_distributor_bytes_received_total",
            "spanmill_distributor_spans_pushed_total",
            "spanmill_distributor_spans_recognised_total",
            "spanmill_generator_active_processors",
            "spanmill_generator_processor_requests_waiting_spans",
            "spanmill_generator_processor_service_graphs_edges",
            "spanmill_generator_processor_service_graphs_spans_taken_over_total",
            "spanmill_generator_processor_service_graphs_waiting_spans",
            "spanmill_generator_registry_collections_total",
            "spanmill_generator_registry_entities_added_total",
            "spanmill_generator_registry_entities_removed_total",
            "spanmill_generator_registry_series_removed_total",
            "spanmill_generator_registry_spans_sanitized_total",
            "spanmill_remote_write_bytes_sent_total",
            "spanmill_remote_write_exemplars_sent_total",
            "spanmill_remote_write_push_to_delivery_seconds",
            "spanmill_remote_write_samples_collected_total",
            "spanmill_remote_write_samples_spooled_total",
            "spanmill_remote_write_samples_taken_over_total",
            "spanmill_span_store_block_bytes",
            "spanmill_span_store_blocks",
            "spanmill_span_store_blocks_written_total",
            "spanmill_span_store_log_bytes",
            "tempo_metrics_generator_active_processors",
            "tempo_metrics_generator_processor_local_blocks_bytes",
            "tempo_metrics_generator_registry_active_entities",
            "tempo_metrics_generator_registry_active_series",
        ],
    ),
    (
        Rule::LeaveOut,
        &[
            "spanmill_generator_registry_entity_demand_estimate",
            "spanmill_generator_registry_label_cardinality_demand_estimate",
            "spanmill_generator_registry_post_sanitization_demand_estimate",
            "spanmill_remote_write_highest_sent_timestamp_seconds",
            "spanmill_remote_write_highest_spooled_timestamp_seconds",
            "spanmill_remote_write_shards",
            // It moves between generators with its value, which a total would count again.
            "spanmill_usage_spans_total",
        ],
    ),
];

/// What happens to the series of a metric that have a tenant label.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rule {
    /// All are kept.
    Keep,
    /// Zeros are left out. For counters of failures, and for limits.
    KeepUnlessZero,
    /// Series below this value are left out. Only for gauges.
    KeepFrom(f64),
    /// Series below this value are added to a total, and the others are kept. Only for gauges.
    TotalBelow(f64),
    /// Series with these reasons, which healthy tenants have, are added to totals. The others are kept unless they are 0.
    TotalForReasons(&'static [&'static str]),
    /// All are added to totals.
    Total,
    /// All are left out, because their sum has no meaning.
    LeaveOut,
}

/// What happens to one series.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Keep,
    AddToTotal,
    LeaveOut,
}

impl Rule {
    /// Returns the rule of a metric, by its name without `_total`.
    ///
    /// By default, a metric of spanmill loses only its zeros, so that a new one cannot hide a failure. Tempo's
    /// names repeat those metrics, so they keep no series of tenants.
    pub(super) fn of(metric: &str, is_gauge: bool) -> Self {
        let is_it = |name: &&str| name.strip_suffix("_total").unwrap_or(name) == metric;
        match RULES.iter().find(|(_, names)| names.iter().any(is_it)) {
            Some((rule, _)) => *rule,
            None if metric.starts_with("spanmill_") => Self::KeepUnlessZero,
            None if is_gauge => Self::LeaveOut,
            None => Self::Total,
        }
    }

    /// Returns what happens to a series with this value and this label `reason`.
    pub(super) fn outcome(self, value: f64, reason: Option<&str>) -> Outcome {
        match self {
            Self::Total => Outcome::AddToTotal,
            Self::TotalBelow(least) if value < least => Outcome::AddToTotal,
            Self::TotalForReasons(reasons) if reason.is_some_and(|it| reasons.contains(&it)) => {
                Outcome::AddToTotal
            }
            Self::LeaveOut => Outcome::LeaveOut,
            Self::KeepFrom(least) if value < least => Outcome::LeaveOut,
            Self::KeepUnlessZero | Self::TotalForReasons(_) if value == 0.0 => Outcome::LeaveOut,
            Self::Keep
            | Self::KeepUnlessZero
            | Self::KeepFrom(_)
            | Self::TotalBelow(_)
            | Self::TotalForReasons(_) => Outcome::Keep,
        }
    }
}
