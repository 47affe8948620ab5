use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::layer::{Layer, document};
use crate::{Author, FilterPolicy, PolicyMatch, TenantConfig};

/// Returns the settings in force and the warnings for the content of `metrics_generator`.
fn load(block: &str) -> Result<(TenantConfig, Vec<Problem>), settings::Problems> {
    let node = settings::read_str("r.yaml", format!("metrics_generator: {{{block}}}")).unwrap();
    let layer = Layer::from_overrides(&node, "", Author::Operator)?;
    Ok((document([&layer])?.into(), warnings(layer.node())))
}

/// Returns whether policies include and whether they exclude a span, which has one bit for each attribute.
fn verdict(policies: &[FilterPolicy], span: u8) -> (bool, bool) {
    let results = |side: fn(&FilterPolicy) -> Option<&PolicyMatch>| {
        let has =
            |key: &str| (0..3).any(|bit| span >> bit & 1 == 1 && key == format!("span.{bit}"));
        let sides = policies.iter().filter_map(side);
        Vec::from_iter(sides.map(|side| side.attributes.iter().all(|it| has(&it.key))))
    };
    let all = results(|it| it.include.as_ref());
    let any = results(|it| it.include_any.as_ref());
    let passes_all = !all.contains(&false) && (!all.is_empty() || any.is_empty());
    let is_excluded = results(|it| it.exclude.as_ref()).contains(&true);
    (passes_all || any.contains(&true), is_excluded)
}

#[test]
fn forall_filters_a_gap_is_reported_and_widens_nothing() {
    const GAPS: [&str; 3] = ["{key: span.0, value: }", "{key: ~, value: a}", "{key: }"];
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..500 {
        let (mut written, mut complete) = (Vec::new(), Vec::new());
        for _ in 0..random.random_range(1..4) {
            let conditions =
                (0..random.random_range(0..3)).map(|_| match random.random_range(0..9) {
                    gap @ 0..3 => GAPS[gap].to_owned(),
                    other => format!("{{key: span.{}, value: a}}", other % 3),
                });
            let conditions = Vec::from_iter(conditions).join(", ");
            let side = SIDES[random.random_range(0..3)];
            let policy = format!("{{{side}: {{match_type: strict, attributes: [{conditions}]}}}}");
            if !conditions.is_empty() && !GAPS.iter().any(|gap| conditions.contains(gap)) {
                complete.push(policy.clone());
            }
            written.push(policy);
        }
        let [written, complete] = [written, complete].map(|it| format!("[{}]", it.join(", ")));
        let block = format!("processor: {{span_metrics: {{filter_policies: {written}}}}}");
        let (config, warnings) = load(&block).unwrap();
        assert_eq!(warnings.is_empty(), written == complete, "{written}");

        let in_force = &config.processor.span_metrics.filter_policies;
        let [without_conditions, without_policies] = [&written, &complete].map(|text| {
            settings::decode::<Vec<FilterPolicy>>(&settings::read_str("", text).unwrap()).unwrap()
        });
        assert!(without_policies.iter().all(|it| in_force.contains(it)));
        assert!(verdict(in_force, 0b111).0, "{written}");
        for span in 0..8 {
            let (is_included, is_excluded) = verdict(in_force, span);
            assert_eq!(is_excluded, verdict(&without_policies, span).1, "{written}");
            assert!(
                !is_included || verdict(&without_conditions, span).0,
                "{written}"
            );
            // Beside include_any, even a complete include lets more spans pass.
            if in_force
                .iter()
                .all(|it| it.include.is_none() || without_policies.contains(it))
            {
                assert!(
                    !is_included || verdict(&without_policies, span).0,
                    "{written}"
                );
            }
        }
    }
}

#[test]
fn rule_is_ignored_if_it_would_match_more_than_it_names() {
    for (rule, key, applies) in [
        ("action: drop, source_labels: [a], regex: ", "regex", false),
        (
            "action: drop, source_labels: , regex: .*",
            "source_labels",
            false,
        ),
        (
            "action: Keep, source_labels: , regex: a",
            "source_labels",
            true,
        ),
        ("action: labeldrop, regex: null", "regex", false),
        (
            "action: labelmap, regex: , replacement: a$1",
            "regex",
            false,
        ),
        (
            "action: dropequal, source_labels: , target_label: a",
            "source_labels",
            false,
        ),
        (
            "source_labels: [a], regex: , target_label: a, replacement: b",
            "regex",
            false,
        ),
        ("source_labels: , target_label: a", "source_labels", false),
        (
            "source_labels: , target_label: a, replacement: b",
            "source_labels",
            true,
        ),
        (
            "source_labels: [a], regex: , target_label: b",
            "regex",
            true,
        ),
        (
            "source_labels: [a], regex: , target_label: b, replacement: org-$1",
            "regex",
            true,
        ),
        (
            "source_labels: [a], regex: , target_label: b, replacement: org-$0",
            "regex",
            true,
        ),
        (
            "source_labels: [a], regex: , target_label: a, replacement: /users/$1",
            "regex",
            false,
        ),
        (
            "source_labels: , target_label: a, replacement: $1",
            "source_labels",
            false,
        ),
        ("target_label: a, replacement: ", "replacement", true),
    ] {
        let block =
            format!("remote_write: [{{url: 'http://a', write_relabel_configs: [{{{rule}}}]}}]");
        let (config, warnings) = load(&block).unwrap();
        let rules = &config.remote_write[0].write_relabel_configs;
        assert_eq!(rules.len(), usize::from(applies), "{rule}");
        assert!(
            matches!(&warnings[..], [only] if only.path.ends_with(key) && only.message.contains("ignored") != applies),
            "{rule}: {warnings:?}"
        );
    }
}

#[test]
fn keep_of_a_destination_without_its_regex_sends_no_series() {
    let rule = "action: keep, source_labels: [tenant], regex: ";
    let block = format!("remote_write: [{{url: 'http://a', write_relabel_configs: [{{{rule}}}]}}]");
    let (config, warnings) = load(&block).unwrap();
    let regex = config.remote_write[0].write_relabel_configs[0]
        .compile()
        .unwrap();
    assert!(!["", "a", "acme", "\n"].iter().any(|it| regex.is_match(it)));
    assert!(
        matches!(&warnings[..], [only] if only.message.contains("keeps no series")),
        "{warnings:?}"
    );
}

#[test]
fn written_null_switches_an_optional_block_off() {
    for (value, count) in [("null", 0), ("", 1)] {
        let block = format!("remote_write: [{{url: 'http://a', basic_auth: {value}}}]");
        assert_eq!(load(&block).unwrap().1.len(), count, "{value}");
    }
}

#[test]
fn invalid_item_is_reported_at_its_key_without_a_value() {
    let block = "processor: {span_metrics: {filter_policies: [{exclude: {match_type: }}]}}";
    let problems = load(block).unwrap_err().summary();
    let want = "filter_policies[0].exclude.match_type: has no value, and the item is invalid";
    assert!(problems.contains(want), "{problems}");
}

#[test]
fn rule_for_failures_with_a_gap_is_reported_and_ignored() {
    let complete = "{match_type: strict, attributes: [{key: name, value: a}]}";
    for gap in [
        "{match_type: strict}",
        "{match_type: strict, attributes: [{key: ~, value: a}]}",
        "{match_type: strict, attributes: [{key: name, value: a}, {key: kind, value: }]}",
    ] {
        let rules = format!("[{gap}, {complete}]");
        let (config, warnings) =
            load(&format!("failures: {{include: {rules}, exclude: {rules}}}")).unwrap();
        let kept = [config.failures.include.len(), config.failures.exclude.len()];
        assert_eq!(kept, [1, 1], "{gap}");
        let ignored = |it: &&Problem| it.message.contains("so this rule is ignored");
        assert_eq!(warnings.iter().filter(ignored).count(), 2, "{gap}");
    }
}
