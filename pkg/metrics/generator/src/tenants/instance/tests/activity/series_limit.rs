//! Environments and namespaces at the limit on series.

use std::collections::BTreeSet;

use registry::Baseline;

use super::*;

fn tenant(max_active_series: u64) -> Tenant {
    let mut config = TenantConfig {
        processors: [Processor::SpanMetrics].into(),
        ..TenantConfig::default()
    };
    config.max_active_series = max_active_series;
    (config.separate_environments, config.separate_namespaces) = (true, true);
    Tenant::with_config(ActivityMemory::new(1 << 24), config)
}

impl Tenant {
    /// Sends a server span for each name. The resource has one further attribute.
    fn send_names(&self, service: &str, attribute: (&str, &str), names: &[u32]) {
        let spans = names.iter().map(|name| Span {
            trace_id: vec![1; 16],
            span_id: vec![1; 8],
            name: format!("op{name}"),
            kind: SERVER,
            start_time_unix_nano: self.clock.unix_nanos() - SECOND / 50,
            end_time_unix_nano: self.clock.unix_nanos(),
            ..Span::default()
        });
        let mut push = push_of([(service, spans.collect())]);
        add_to_resources(&mut push, &[&[attribute]]);
        self.instance.push(&push).unwrap();
    }

    /// Returns the number of values of a label in the span metrics that have another label with a value.
    fn values_of(&self, label: &str, (other, value): (&str, &str)) -> usize {
        let (aggregator, mut values) = (self.instance.aggregator(), BTreeSet::new());
        let (series, now_ms) = (aggregator.series(), self.clock.unix_millis());
        series
            .registry
            .increases(series.spans.unwrap(), &Baseline::default(), now_ms, |row| {
                if row.labels.get(other) == Some(value) {
                    values.extend(row.labels.get(label).map(str::to_owned));
                }
            });
        values.len()
    }
}

#[test]
fn busy_environment_that_begins_at_a_full_limit_gets_its_totals_and_previews_do_not() {
    let tenant = tenant(1_000);
    let place = api::environments::ATTRIBUTES[0];
    for step in 0..12 {
        for number in 0..100 {
            let service = format!("s{number}");
            tenant.send_names(&service, (place, "us"), &[0; 2]);
            if step >= 4 {
                tenant.send_names(&service, (place, "eu"), &[0; 3]);
                tenant.send_names(&service, (place, &format!("pr{number}")), &[0]);
            }
        }
        tenant.wait(15);
        tenant.instance.collect(CollectionKind::Periodic);
    }
    let services = ["us", "eu", "pr99"].map(|it| tenant.values_of("service", ("environment", it)));
    assert_eq!(services, [100, 100, 0]);
}

#[test]
fn flood_of_a_service_leaves_room_for_its_namesake_in_another_namespace() {
    let tenant = tenant(2_000);
    let place = api::namespaces::ATTRIBUTE;
    tenant.send_names("api", (place, "shop"), &Vec::from_iter(0..200));
    tenant.send_names("api", (place, "billing"), &[0, 1, 2]);
    assert_eq!(tenant.values_of("span_name", ("service", "billing/api")), 3);
}
