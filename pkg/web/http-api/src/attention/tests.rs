use std::time::Duration;

use api::attention::AttentionKind::{AtLimit, Destination, Discards};
use api::attention::{AttentionItem, AttentionKind};
use api::condition::{DeliveryState, LimitState};
use api::tenants::{
    CountAndLimit, DestinationError, DestinationSummary, LimitedLabel, RemoteWriteSummary,
    TenantResponse,
};
use overrides::{ServiceGraphsConfig, TenantConfig};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::tenant_rules::Recent;
use super::*;
use crate::tenants::attention_list::AttentionQuery;

fn kinds(status: &TenantResponse, recent: &Recent) -> Vec<AttentionKind> {
    let items = tenant_rules::items(status, recent);
    items.iter().map(|item| item.kind).collect()
}

#[test]
fn forall_tenants_the_condition_is_that_of_a_plain_model() {
    for seed in 0..2_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut below = |end: u64| random.random_range(0..end);
        let [series, label_sets] = [(); 2].map(|()| {
            let active = below(1_300);
            CountAndLimit {
                active,
                limit: 1_000 * below(2),
                demand: active + below(2) * below(500),
            }
        });
        let (values, value_limit, rate_percent) = (below(14), 10 * below(2), below(100));
        let [overflow, rate, burst, full, hosts, queues] =
            [(); 6].map(|()| Duration::from_secs(58 + below(8)));
        let destinations: Vec<_> = (0..below(3))
            .map(|_| (below(4) == 0, 55 + below(8)))
            .collect();

        let state =
            |applies: bool, is_reached: bool, is_near: bool| match (applies, is_reached, is_near) {
                (true, true, _) => LimitState::Reached,
                (true, false, true) => LimitState::Near,
                _ => LimitState::Within,
            };
        let lately = |age: Duration| age.as_secs() < 60;
        // A tenth of the limit is reserved, and 80 % of the rest is 720.
        let of_level = |it: CountAndLimit| {
            state(
                it.limit > 0,
                it.demand > 1_000 || lately(overflow),
                it.demand >= 720,
            )
        };
        let want = [
            ("max_active_series", of_level(series)),
            ("max_active_entities", of_level(label_sets)),
            (
                "max_cardinality_per_label",
                state(value_limit > 0, values > 10, values >= 8),
            ),
            (
                "rate_limit_bytes",
                state(true, lately(rate), rate_percent >= 80),
            ),
            ("burst_size_bytes", state(true, lately(burst), false)),
            ("max_items", state(true, lately(full), false)),
            ("max_external_nodes", state(true, lately(hosts), false)),
            (
                "max_queues_and_databases",
                state(true, lately(queues), false),
            ),
        ];
        let delivery = match destinations.iter().max() {
            None => DeliveryState::NoDestination,
            Some((true, _)) => DeliveryState::Failing,
            Some((false, 60..)) => DeliveryState::Delayed,
            Some(_) => DeliveryState::UpToDate,
        };

        let destination = |&(fails, lag): &(bool, u64)| DestinationSummary {
            name: "internal".to_owned(),
            lag_seconds: lag as f64,
            last_error: fails.then(|| DestinationError {
                message: "internal".to_owned(),
                time_ms: 0,
            }),
            ..DestinationSummary::default()
        };
        let mut status = TenantResponse {
            series,
            label_sets,
            overflowed_spans: 7,
            values_per_label_limit: value_limit,
            limited_labels: vec![LimitedLabel {
                demand: values,
                ..LimitedLabel::default()
            }],
            remote_write: Some(RemoteWriteSummary {
                destinations: destinations.iter().map(destination).collect(),
                ..RemoteWriteSummary::default()
            }),
            ..TenantResponse::default()
        };
        let home = Recent {
            overflow_age: Some(overflow),
            reasons: vec![("store_full", full)],
            settings: vec![
                (ServiceGraphsConfig::MAX_EXTERNAL_NODES, hosts),
                (ServiceGraphsConfig::MAX_QUEUES_AND_DATABASES, queues),
            ],
            rate_share: rate_percent as f64 / 100.0,
            ..Recent::default()
        };
        let distributor = Recent {
            settings: vec![
                ("ingestion.rate_limit_bytes", rate),
                ("ingestion.burst_size_bytes", burst),
            ],
            ..Recent::default()
        };
        status.attention = tenant_rules::items(&status, &home);
        status.attention.extend(tenant_rules::items(
            &TenantResponse::default(),
            &distributor,
        ));
        merge_items(&mut status.attention);
        let got = tenant_rules::condition(&status, &TenantConfig::default(), 1);
        for (key, want) in want {
            let row = got.limits.iter().find(|row| row.setting.ends_with(key));
            assert_eq!(
                row.map(|row| row.state).unwrap_or_default(),
                want,
                "seed {seed}: {key}"
            );
        }
        assert_eq!(got.delivery, delivery, "seed {seed}");
        let is_listed = status.attention.iter().any(|item| item.kind == Destination);
        assert_eq!(is_listed, delivery > DeliveryState::UpToDate, "seed {seed}");
        status.condition = Some(got);
        crate::tenants::restrict_to_tenant(&mut status);
        let is_told = status.attention.iter().any(|item| item.kind == Destination);
        assert_eq!(is_told, delivery > DeliveryState::UpToDate, "seed {seed}");
        assert!(!format!("{status:?}").contains("internal"), "seed {seed}");
    }
}

#[test]
fn preview_warns_of_limits_that_reject_the_present_traffic() {
    let (now, mut status) = (TenantConfig::default(), TenantResponse::default());
    (
        status.spans.total,
        status.bytes.total,
        status.bytes.per_second,
    ) = (100, 10_000, 1_000.0);
    for (name, rate, burst, distributors, want) in [
        ("enough", 1_000, 5_000, 1.0, ""),
        ("half the rate", 500, 5_000, 1.0, "reject about 50 %"),
        (
            "for each distributor",
            500,
            5_000,
            2.0,
            "spread over several",
        ),
        ("already limited", 2_000, 5_000, 1.0, "can still be too low"),
        ("global", 1_500, 5_000, 3.0, "would accept 500 B/s"),
        ("no span fits", 1_000, 20, 1.0, "average span"),
        ("no batch fits", 1_000, 200, 1.0, "five seconds"),
    ] {
        let mut recent = Recent::default();
        if name == "already limited" {
            recent.settings = vec![("ingestion.rate_limit_bytes", Duration::ZERO)];
        }
        status.attention = tenant_rules::items(&status, &recent);
        let mut next = TenantConfig::default();
        next.ingestion.rate_strategy = match name {
            "global" => overrides::RateStrategy::Global,
            _ => overrides::RateStrategy::Local,
        };
        (
            next.ingestion.rate_limit_bytes,
            next.ingestion.burst_size_bytes,
        ) = (rate, burst);
        let proposal = limits::Proposal {
            status: &status,
            now: &now,
            next: &next,
            distributors,
        };
        let got: String = limits::LIMITS
            .iter()
            .filter_map(|limit| (limit.preview)(&proposal))
            .collect();
        assert!(
            got.contains(want) && got.is_empty() == want.is_empty(),
            "{name}: {got}"
        );
    }
}

#[test]
fn discards_are_listed_once_if_they_are_recent_and_need_action() {
    for (reason, age, want) in [
        ("no_processors", 299, Some(Discards)),
        ("no_processors", 300, None),
        ("duplicate", 0, None),
        ("unpaired", 0, None),
        ("store_full", 59, Some(AtLimit)),
        ("store_full", 60, None),
    ] {
        let recent = Recent {
            reasons: vec![(reason, Duration::from_secs(age)); 2],
            ..Recent::default()
        };
        assert_eq!(
            kinds(&TenantResponse::default(), &recent),
            Vec::from_iter(want),
            "{reason} {age}"
        );
    }
}

#[test]
fn failed_query_metric_is_shown_to_its_tenant_for_five_minutes() {
    let failed = |name: &str, age| (name.to_owned(), "Too slow.", Duration::from_secs(age));
    let recent = Recent {
        failed_queries: vec![failed("new_total", 299), failed("old_total", 300)],
        ..Recent::default()
    };
    let mut status = TenantResponse::default();
    status.attention = tenant_rules::items(&status, &recent);
    crate::tenants::restrict_to_tenant(&mut status);
    let items = Vec::from_iter(status.attention.iter().map(|it| (it.kind, &*it.text)));
    let text = "The query metric new_total lacks spans of the last minutes. Too slow.";
    assert_eq!(items, [(AttentionKind::QueryMetric, text)]);
}

/// Merges the summaries of two nodes, each with an item for a range of tenants.
fn merged(kind: AttentionKind, nodes: [std::ops::Range<u32>; 2]) -> api::attention::AttentionGroup {
    let mut all = Summary::default();
    for tenants in nodes {
        let mut node = Summary::default();
        node.extend(tenants.map(|number| AttentionItem {
            kind,
            tenant: Some(number.to_string()),
            weight: number.into(),
            ..AttentionItem::default()
        }));
        node.select(None, 2);
        all.merge(serde_json::from_slice(&serde_json::to_vec(&node).unwrap()).unwrap());
    }
    all.select(None, 2);
    all.into_groups().remove(0)
}

#[test]
fn tenants_of_several_nodes_count_once_and_the_list_is_bounded() {
    let group = merged(Discards, [0..10_000, 5_000..10_000]);
    assert_eq!((group.tenants, group.has_more), (10_000, true));
    let spans: Vec<_> = group.items.iter().map(|item| item.weight).collect();
    assert_eq!(spans, [19_998.0, 19_996.0]);
}

#[test]
fn destination_of_many_tenants_is_one_item() {
    let group = merged(Destination, [0..60, 60..100]);
    let others: Vec<_> = group.items.iter().map(|item| item.other_tenants).collect();
    assert_eq!((others, group.has_more), (vec![99], false));
}

/// A node reads the query for a kind of a later version as `Other`.
#[test]
fn query_for_a_kind_of_a_later_version_selects_nothing() {
    let query: AttentionQuery = serde_json::from_str(r#"{"kind": "of_tomorrow"}"#).unwrap();
    let mut summary = Summary::default();
    summary.extend(node_rules::disk("a", 1));
    summary.select(query.kind, query.limit());
    assert_eq!(summary.into_groups(), []);
}

#[test]
fn kinds_of_later_versions_are_kept() {
    let text = r#"{"groups": {"of_tomorrow": {"tenants": ["a"], "items": [], "has_more": true}}}"#;
    let summary: Summary = serde_json::from_str(text).unwrap();
    assert_eq!(summary.into_groups().remove(0).kind, AttentionKind::Other);
}

#[test]
fn total_use_stands_beside_the_rate_of_all_distributors() {
    for (strategy, want) in [
        (overrides::RateStrategy::Local, 1_500),
        (overrides::RateStrategy::Global, 500),
    ] {
        let mut config = TenantConfig::default();
        config.ingestion.rate_strategy = strategy;
        config.ingestion.rate_limit_bytes = 500;
        let got = tenant_rules::condition(&TenantResponse::default(), &config, 3);
        let rows = got.limits.iter().filter(|row| row.is_bytes);
        let limits: Vec<_> = rows.filter_map(|row| row.limit).collect();
        assert_eq!(limits, [want, config.ingestion.burst_size_bytes]);
    }
}

#[test]
fn delivery_is_unknown_while_a_node_that_may_have_samples_is_missing() {
    let mut config = TenantConfig::default();
    let destination = serde_json::json!([{"url": "http://prometheus.example/api/v1/write"}]);
    config.remote_write = serde_json::from_value::<Vec<_>>(destination)
        .unwrap()
        .into();
    let mut status = TenantResponse::default();
    for want in [DeliveryState::Idle, DeliveryState::Unknown] {
        assert_eq!(tenant_rules::condition(&status, &config, 1).delivery, want);
        status.missing.push(api::tenants::MissingNode::default());
    }
}

#[test]
fn zone_with_most_voters_is_a_warning_about_the_settings() {
    let generator = |(id, zone): (&str, &str)| api::ring::MemberSummary {
        id: id.to_owned(),
        role: "all".to_owned(),
        zone: zone.to_owned(),
        has_same_cluster_seed: true,
        ..Default::default()
    };
    let ring = api::ring::RingResponse {
        members: [("1", "a"), ("2", "b"), ("3", "b")].map(generator).into(),
        voters: ["1", "2", "3"].map(str::to_owned).into(),
        ..Default::default()
    };
    let [item] = &node_rules::items(&ring)[..] else {
        panic!("there is not one item");
    };
    assert_eq!(item.kind, AttentionKind::SettingWarning);
    assert!(
        item.text.starts_with("Zone b has 2 of the 3 voters"),
        "{item:?}"
    );
}
