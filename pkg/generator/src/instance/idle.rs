//! Skips collections of idle tenants, so that they cost almost nothing.

use std::sync::atomic::Ordering;

use remote_write::TenantWriter;

use super::{Instance, Settings};

impl Instance {
    /// Returns whether a collection would find nothing to do: the last one left nothing, and no
    /// push has come since. Call this while holding the lock for collections.
    pub(super) fn is_idle_now(&self) -> bool {
        self.idle_since_update.load(Ordering::Relaxed) == self.registry().updates()
            && self.first_push_ms.load(Ordering::Relaxed) == 0
    }

    /// Records whether a collection has left anything to do for the next one. `updates` is the
    /// registry's update counter at the start of the collection, before which no push may have
    /// come.
    pub(super) fn mark_idle_if_settled(&self, settings: &Settings, updates: u64) {
        let is_settled = settings.registry.is_settled()
            && self.writer.as_ref().is_none_or(TenantWriter::is_delivered)
            // The estimate of span names has to age with each collection.
            && settings.names().is_none();
        let since = if is_settled { updates } else { 0 };
        self.idle_since_update.store(since, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use model::{Clock, Push, TenantId};
    use overrides::{Overrides, Processor, Processors, TenantConfig};
    use prost::Message as _;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
    use registry::Registry;
    use telemetry::MetricsRegistry;

    use super::super::{Identity, limits};
    use super::*;
    use crate::metrics::GeneratorMetrics;

    const MINUTE: u64 = 60_000_000_000;
    const NOW: u64 = 1_700_000_000_000_000_000;

    struct Fixture {
        instance: Instance,
        clock: Clock,
        own: MetricsRegistry,
    }

    impl Fixture {
        /// An instance whose only series has ended, so that nothing is left to collect.
        fn at_rest(config: &TenantConfig) -> Self {
            let mut own = telemetry::new_metrics_registry();
            let tenant = TenantId::parse("acme").unwrap();
            let clock = Clock::manual(NOW);
            let metrics = GeneratorMetrics::register(&mut own).for_tenant(&tenant);
            let instance_label = "host-1".into();
            let fixture = Self {
                instance: Instance::new(
                    Identity {
                        tenant,
                        instance_label,
                    },
                    Arc::new(config.clone()),
                    clock.clone(),
                    metrics,
                    None,
                    None,
                    Registry::new(limits(config), 1),
                ),
                clock,
                own,
            };
            fixture.push(0);
            let mut rests = Vec::new();
            for _ in 0..4 {
                fixture.instance.collect();
                rests.push(fixture.instance.is_idle_now());
                fixture.pass(MINUTE);
            }
            // The series starts, ends, and is removed.
            assert_eq!(rests, [false, false, true, true]);
            assert_eq!(fixture.own("active_series"), 0);
            assert_eq!(fixture.own("collections_total"), 4);
            fixture
        }

        /// Pushes a span that ended `age` nanoseconds ago.
        fn push(&self, age: u64) {
            let end = self.clock.unix_nanos() - age;
            let span = Span {
                trace_id: vec![1; 16],
                span_id: vec![1; 8],
                name: "pay".to_owned(),
                kind: 2,
                start_time_unix_nano: end - 1,
                end_time_unix_nano: end,
                ..Span::default()
            };
            let scope_spans = vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }];
            let request = ExportTraceServiceRequest {
                resource_spans: vec![ResourceSpans {
                    scope_spans,
                    ..ResourceSpans::default()
                }],
            };
            let push = Push {
                tenant: self.instance.identity.tenant.clone(),
                request: request.encode_to_vec().into(),
                skip_metrics: false,
            };
            self.instance.push(&push).unwrap();
        }

        fn pass(&self, nanos: u64) {
            self.clock.set(self.clock.unix_nanos() + nanos);
        }

        /// Returns a metric of the tenant's registry.
        fn own(&self, metric: &str) -> u64 {
            let text = telemetry::encode_metrics(&self.own);
            let name = format!("spanmill_generator_registry_{metric}{{tenant=\"acme\"}} ");
            let value = text.lines().find_map(|line| line.strip_prefix(&name));
            value.unwrap().parse().unwrap()
        }
    }

    fn config() -> TenantConfig {
        let mut config = TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics]),
            ..TenantConfig::default()
        };
        config.registry.stale_duration = Duration::from_secs(30);
        config
    }

    #[test]
    fn span_of_an_idle_tenant_is_collected() {
        let fixture = Fixture::at_rest(&config());
        fixture.push(0);
        fixture.instance.collect();
        assert!(fixture.own("active_series") > 0);
    }

    #[test]
    fn span_without_series_postpones_the_removal_of_an_idle_tenant() {
        let after = Duration::from_secs(60);
        let fixture = Fixture::at_rest(&config());
        let may_retire = || {
            fixture.instance.collect();
            fixture.instance.may_retire(after)
        };
        assert!(may_retire());
        // It is too old to be counted.
        fixture.push(60 * MINUTE);
        assert!(!may_retire());
        fixture.pass(MINUTE);
        assert!(may_retire());
    }

    #[test]
    fn new_settings_of_an_idle_tenant_apply_at_the_next_collection() {
        let fixture = Fixture::at_rest(&config());
        let mut config = config();
        config.registry.max_active_series = 7;
        fixture.instance.update(&Overrides::fixed(config));
        fixture.instance.collect();
        assert_eq!(fixture.own("max_active_series"), 7);
    }
}
