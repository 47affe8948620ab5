use api::tenants::{DropLabelsEstimate, DropLabelsFamily, FamilyCardinality, LabelCardinality};

use super::*;

fn sample_response() -> TenantResponse {
    TenantResponse {
        tenant: "acme".to_owned(),
        ..TenantResponse::default()
    }
}

#[test]
fn limits_and_discards_are_explained() {
    let discarded = |reason: &str, spans| DiscardedSpans {
        stage: "service-graphs".to_owned(),
        reason: reason.to_owned(),
        spans,
    };
    let response = TenantResponse {
        overflowed_spans: 12_345,
        discards: vec![
            discarded("unpaired", 5),
            discarded("of_tomorrow", 9),
            discarded("replaced", 0),
        ],
        ..sample_response()
    };
    let page = page(
        &Frame::default(),
        &response,
        &[],
        &SettingsStatus::default(),
        Extras::default(),
    );
    assert!(
        page.contains("12,345 spans (sum over processors)"),
        "{page}"
    );
    assert!(
        page.contains("The other side of the call never arrived"),
        "{page}"
    );
    let unknown = page.find("of_tomorrow").unwrap();
    assert!(unknown < page.find("never arrived").unwrap(), "{page}");
    assert!(!page.contains("Another span took its place"), "{page}");
}

#[test]
fn settings_have_their_place_and_defaults_are_apart() {
    let setting = |path: &str, layer: &str, place: Option<&str>| EffectiveSetting {
        path: path.to_owned(),
        value: "<1>".to_owned(),
        layer: layer.to_owned(),
        place: place.map(str::to_owned),
        ..EffectiveSetting::default()
    };
    let settings = [
        setting(
            "metrics_generator.max_active_series",
            "tenant",
            Some("overrides.yaml:4:7"),
        ),
        setting("metrics_generator.ring_size", "built-in", None),
    ];
    let page = page(
        &Frame::default(),
        &sample_response(),
        &settings,
        &SettingsStatus::default(),
        Extras::default(),
    );
    let (made, defaults) = page.split_once("Defaults (1)").unwrap();
    assert!(
        made.contains("overrides.yaml:4:7") && made.contains("&lt;1&gt;"),
        "{page}"
    );
    assert!(defaults.contains("metrics_generator.ring_size"), "{page}");
}

#[test]
fn label_can_be_dropped() {
    let cardinality = CardinalityResponse {
        families: vec![FamilyCardinality {
            labels: vec![LabelCardinality {
                name: "span_name".to_owned(),
                values: 18,
                ..LabelCardinality::default()
            }],
            ..FamilyCardinality::default()
        }],
        drop: Some(DropLabelsEstimate {
            labels: vec!["span_name".to_owned()],
            series: 551,
            series_without: 361,
            families: vec![DropLabelsFamily {
                metrics: vec!["traces_spanmetrics_calls_total".to_owned()],
                ..DropLabelsFamily::default()
            }],
            ..DropLabelsEstimate::default()
        }),
        ..CardinalityResponse::default()
    };
    let page = page(
        &Frame::default(),
        &sample_response(),
        &[],
        &SettingsStatus::default(),
        Extras {
            cardinality: Some(&cardinality),
            ..Extras::default()
        },
    );
    let link = "href=\"/tenant?tenant=acme&amp;drop=span_name\"";
    assert!(page.contains(link), "{page}");
    assert!(
        page.contains("<strong>361</strong> series instead of 551, 34 % fewer"),
        "{page}"
    );
    assert!(page.contains("            span_name: false\n"), "{page}");
    // It would walk over all label sets each time.
    assert!(!page.contains("data-refresh"), "{page}");
}

#[test]
fn customer_sees_plan_limits_and_month_without_internal_words() {
    let limit = LimitUse {
        setting: LimitUse::SERIES.to_owned(),
        used: Some(7),
        limit: Some(543),
        ..LimitUse::default()
    };
    let discarded = |reason: &str| DiscardedSpans {
        stage: "distributor".to_owned(),
        reason: reason.to_owned(),
        spans: 1,
    };
    let response = TenantResponse {
        plan: Some("free".to_owned()),
        condition: Some(api::condition::TenantCondition {
            limits: vec![limit],
            ..Default::default()
        }),
        discards: ["no_processors", "unavailable", "overloaded", "unpaired"]
            .map(discarded)
            .into(),
        ..sample_response()
    };
    let settings = [EffectiveSetting {
        path: LimitUse::SERIES.to_owned(),
        value: "543".to_owned(),
        layer: "plan".to_owned(),
        ..EffectiveSetting::default()
    }];
    let day = api::usage::DayUsage {
        date: "2026-02-03".to_owned(),
        plan: None,
        is_suspended: false,
        usage: api::usage::Usage {
            spans: 9,
            ..Default::default()
        },
    };
    let usage = Ok(TenantUsageResponse {
        month: "2026-02".to_owned(),
        days: vec![day],
        usage: api::usage::Usage {
            samples: 60,
            native_buckets: 8,
            ..Default::default()
        },
        ..TenantUsageResponse::default()
    });
    for sees_all_tenants in [false, true] {
        let frame = Frame {
            has_tenants: true,
            sees_all_tenants,
            ..Frame::default()
        };
        let page = page(
            &frame,
            &response,
            &settings,
            &SettingsStatus::default(),
            Extras {
                usage: Some(&usage),
                ..Extras::default()
            },
        );
        let (_, page) = page.split_once("<h1>").unwrap();
        let parts = [
            "free",
            "active",
            "7 of 543",
            "60 samples and 8 native buckets.",
            "2026-02-03: 9 spans",
            "2026-02-28",
            "Details",
        ];
        assert!(
            parts.map(|part| page.find(part).unwrap()).is_sorted(),
            "{page}"
        );
        assert_eq!(page.matches("543").count(), 1, "{page}");
        for word in [
            "generator",
            "processor",
            "cluster",
            "node",
            "collection",
            "Remote write",
        ] {
            assert_eq!(page.contains(word), sees_all_tenants, "{word}: {page}");
        }
    }
}

#[test]
fn reached_limit_follows_the_facts_and_explains_the_rest() {
    let frame = Frame {
        reached_limits: vec![api::attention::AttentionItem::default()],
        ..Frame::default()
    };
    let limit = LimitUse {
        setting: LimitUse::SERIES.to_owned(),
        used: Some(380),
        limit: Some(500),
        state: LimitState::Reached,
        ..LimitUse::default()
    };
    let response = TenantResponse {
        condition: Some(api::condition::TenantCondition {
            limits: vec![limit],
            ..Default::default()
        }),
        ..sample_response()
    };
    let settings = [EffectiveSetting {
        path: LimitUse::SERIES.to_owned(),
        place: Some("plans.yaml:9:7".to_owned()),
        ..EffectiveSetting::default()
    }];
    let page = page(
        &frame,
        &response,
        &settings,
        &SettingsStatus::default(),
        Extras::default(),
    );
    let parts = [
        "<dt>State",
        "A limit is reached",
        "380 of 500",
        "kept for overflow",
        "title=\"plans.yaml:9:7",
    ];
    assert!(
        parts.map(|part| page.find(part).unwrap()).is_sorted(),
        "{page}"
    );
    assert_eq!(page.matches("plans.yaml").count(), 1, "{page}");
}
