use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use tenant_config::{MatchType, PolicyAttribute, PolicyMatch, PolicyValue, Processor};

use super::*;
use crate::Processors;
use crate::span_reading::ProcessedPush;
use crate::time_slack::TimeSlack;

/// The span name that each of the [`SIDES`] matches.
type Policy = [Option<u8>; 3];

fn config_of(policies: &[Policy]) -> Arc<TenantConfig> {
    let side = |name: u8| PolicyMatch {
        match_type: MatchType::Strict,
        attributes: vec![PolicyAttribute {
            key: "name".to_owned(),
            value: PolicyValue::Text(name.to_string()),
        }],
    };
    let mut config = TenantConfig {
        processors: [Processor::SpanMetrics].into(),
        ..TenantConfig::default()
    };
    for policy in policies {
        let [include, include_any, exclude] = policy.map(|name| name.map(side));
        config
            .processor
            .span_metrics
            .filter_policies
            .push(FilterPolicy {
                include,
                include_any,
                exclude,
            });
    }
    Arc::new(config)
}

fn push(config: &TenantConfig, names: &[u8]) -> PerProcessor<FilterResult> {
    let end_time_unix_nano = 1_700_000_000_000_000_000;
    let span = |name: &u8| Span {
        name: name.to_string(),
        end_time_unix_nano,
        ..Span::default()
    };
    let scope_spans = vec![ScopeSpans {
        spans: names.iter().map(span).collect(),
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    let request = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
    let slack = TimeSlack::around(end_time_unix_nano, Duration::from_secs(1));
    ProcessedPush::read(&request, &Processors::new(config), slack, None)
        .unwrap()
        .filter_results()
}

/// Returns the policies and sides that discard a span.
fn blamed(policies: &[Policy], name: u8) -> Vec<(usize, usize)> {
    let find = |side: usize, matches: bool| -> Vec<_> {
        let fits = |at: &usize| policies[*at][side].is_some_and(|it| (it == name) == matches);
        (0..policies.len())
            .filter(fits)
            .map(|at| (at, side))
            .collect()
    };
    if find(1, true).is_empty() {
        if let Some(include) = find(0, false).first() {
            return vec![*include];
        }
        if find(0, true).is_empty() && !find(1, false).is_empty() {
            return find(1, false);
        }
    }
    find(2, true).into_iter().take(1).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn forall_policies_pushes_and_changes_the_report_is_that_of_a_plain_model(
        versions in prop::array::uniform2(prop::collection::vec(
            prop::array::uniform3(prop::option::weighted(0.4, 0..3_u8)),
            0..4,
        )),
        steps in prop::collection::vec(
            (prop::bool::weighted(0.1), prop::collection::vec(0..3_u8, 0..3), prop::sample::select(&[1, 15, 150, 450][..])),
            1..20,
        ),
    ) {
        let (watch, mut version, mut now) = (FilterWatch::default(), 0, 0_i64);
        // The second and the blamed rules of each span since the policies changed.
        let mut spans = Vec::new();
        for (changes, names, pause) in steps {
            if changes && versions[0] != versions[1] {
                version = 1 - version;
                spans.clear();
            }
            let (policies, config) = (&versions[version], config_of(&versions[version]));
            watch.record(&config, &push(&config, &names), now * 1_000);
            spans.extend(names.iter().map(|name| (now, blamed(policies, *name))));
            now += pause;
            let passed = spans.iter().rfind(|it| it.1.is_empty()).map(|it| it.0);
            let since: Vec<_> = spans.iter().filter(|it| Some(it.0) > passed).collect();
            let rules: BTreeSet<_> = since.iter().flat_map(|it| &it.1).collect();
            let paths = rules.iter().map(|(at, side)| format!("span_metrics.filter_policies[{at}].{}", SIDES[*side]));
            let is_due = since.iter().any(|it| now - it.0 >= 15) && since.iter().any(|it| now - it.0 < 300);
            let want = match passed {
                _ if policies.is_empty() => None,
                Some(passed) if now - passed < 900 => Some(Vec::new()),
                _ => is_due.then(|| paths.collect()),
            };
            prop_assert_eq!(watch.discarding_all(&config, now * 1_000).pop().map(|it| it.1), want);
        }
    }
}

#[test]
fn late_policies_of_a_long_list_share_a_name() {
    let mut rules = RuleSet::default();
    rules.add(41, Side::Exclude);
    rules.add(500, Side::Exclude);
    let want = ["[41].exclude", "[42..]"].map(|it| format!("service_graphs.filter_policies{it}"));
    assert_eq!(rules.paths("service_graphs.filter_policies"), want);
}

#[test]
fn shared_filter_is_named_where_it_is_set() {
    let mut config = TenantConfig::clone(&config_of(&[[None, None, Some(1)]]));
    let processor = &mut config.processor;
    processor.filter_policies = std::mem::take(&mut processor.span_metrics.filter_policies);
    config.apply_presets(|path| path == ["processor", "filter_policies"]);
    let (config, watch) = (Arc::new(config), FilterWatch::default());
    watch.record(&config, &push(&config, &[1]), 0);
    let rules = vec!["filter_policies[0].exclude".to_owned()];
    let want = [(ProcessorKind::SpanMetrics, rules)];
    assert_eq!(watch.discarding_all(&config, 60_000), want);
}
