//! Histories with more services than the reserve can name, under limits that have room for their totals.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::settings::Change;
use super::traffic::Burst;
use super::{Event, Run};

/// The settings that change, each with the positions of its values. The smallest limits are left out.
const CHANGES: [(&str, &[usize]); 6] = [
    ("max_active_series", &[1, 1, 2, 3]),
    ("max_active_entities", &[1, 1, 2]),
    ("home_generator", &[0, 1, 2]),
    ("generate_native_histograms", &[0, 1, 2]),
    ("spans.dimensions", &[0, 1]),
    ("spans.enable_target_info", &[0, 1]),
];

fn change(path: &str, value: usize) -> Event {
    let change = Change::of(path, value);
    Event::Change { tenant: 0, change }
}

fn histories(limits_label_sets: bool) -> impl Strategy<Value = Vec<Event>> {
    // A service has three totals of two series. The reserve leaves 25 label sets or 100 series, also for `shop`.
    let services = if limits_label_sets { 7 } else { 15 };
    let changes = CHANGES
        .iter()
        .flat_map(|(path, values)| values.iter().map(|value| change(path, *value)));
    let event = prop_oneof![
        12 => (0..3_usize, Burst::to_one_of(services)).prop_map(|(node, burst)| Event::Send { tenant: 0, node, burst }),
        3 => prop::sample::select(changes.collect::<Vec<_>>()),
        3 => (1..25_u64).prop_map(|tenths| Event::Wait { millis: 100 * tenths }),
        1 => any::<bool>().prop_map(|address| Event::Scrape { tenant: 0, address }),
        1 => (0..3_usize).prop_map(|node| Event::Restart { node }),
    ];
    let first = [
        change("processors", 5),
        change("limiter_type", usize::from(!limits_label_sets)),
        change("max_active_series", 1),
        change("max_active_entities", 1),
    ];
    prop::collection::vec(event, 1..80).prop_map(move |events| [&first[..], &events].concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// forall such histories of a single process or a cluster: each service has all its requests and errors under its
    /// name, in span metrics and in request metrics.
    #[test]
    fn services_keep_their_totals_whatever_changes(
        is_cluster in any::<bool>(),
        has_scraper in any::<bool>(),
        history in any::<bool>().prop_flat_map(histories),
    ) {
        let Run { surroundings, tenants, prometheus, .. } = &Run::checked(is_cluster, has_scraper, &history)?;
        let mut sent: BTreeMap<String, [f64; 2]> = BTreeMap::new();
        for event in &history {
            if let Event::Send { burst, .. } = event {
                let [requests, errors] = sent.entry(burst.server()).or_default();
                *requests += burst.calls();
                *errors += burst.failures();
            }
        }
        let written = surroundings.destination.lock();
        for stored in prometheus.iter().map(|it| &it.stored).chain([&*written]) {
            for (service, want) in &sent {
                let (service, error) = (("service", service.as_str()), ("status_code", "STATUS_CODE_ERROR"));
                let increase = |name, labels: &[_]| stored.increase_of(&tenants[0].id, name, labels);
                let calls = "traces_spanmetrics_calls_total";
                let of_spans = [increase(calls, &[service]), increase(calls, &[service, error])];
                let of_requests = ["traces_requests_total", "traces_requests_failed_total"].map(|it| increase(it, &[service]));
                prop_assert_eq!([of_spans, of_requests], [*want; 2], "{:?}", service);
            }
        }
    }
}
