use model::LabelSetBuf;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use relabel::apply_relabel_configs;
use serde_json::json;

use super::*;
use crate::config::RelabelConfig;

/// A name, and the values of `pod` and `zone`.
type Input<'a> = [&'a str; 3];

fn all_rules() -> Vec<RelabelConfig> {
    serde_json::from_value(json!([
        {"action": "labeldrop", "regex": "pod"},
        {"action": "labelkeep", "regex": "__name__|pod"},
        {"action": "labelmap", "regex": "zone", "replacement": "pod"},
        {"action": "lowercase", "source_labels": ["pod"], "target_label": "pod"},
        {"action": "uppercase", "source_labels": ["zone"], "target_label": "zone"},
        {"action": "hashmod", "source_labels": ["pod"], "target_label": "pod", "modulus": 2},
        {"action": "replace_all", "source_labels": ["pod"], "regex": "b", "target_label": "pod", "replacement": "a"},
        {"target_label": "__name__", "replacement": "calls"},
        {"source_labels": ["pod"], "target_label": "copy"},
        {"action": "keep", "source_labels": ["__name__"], "regex": "size"},
        {"action": "drop", "source_labels": ["pod"], "regex": "a|b"},
        {"action": "keepequal", "source_labels": ["pod"], "target_label": "zone"},
        {"action": "dropequal", "source_labels": ["pod"], "target_label": "zone"},
    ]))
    .unwrap()
}

fn watched(rules: &[RelabelConfig]) -> WatchedRules {
    WatchedRules::new(&Arc::new(Relabeller::new(rules).unwrap()))
}

fn apply(rules: &WatchedRules, [name, pod, zone]: Input<'_>, value_ms: Option<i64>) {
    let mut labels = LabelSetBuf::new();
    labels.push("pod", pod);
    labels.push("zone", zone);
    let series = (labels.finish(), Series { name, le: None });
    rules.apply(
        series,
        SentAs::Series,
        value_ms,
        &mut EditedLabels::default(),
    );
}

/// Returns the rules that drop series, or `None` if any is kept; and the rules that make kept series equal.
fn model(rules: &[RelabelConfig], live: &[Input<'_>]) -> (Option<BTreeSet<usize>>, Vec<usize>) {
    let after_each_rule = |input: &Input<'_>| -> Vec<_> {
        let labels = || ["__name__", "pod", "zone"].into_iter().zip(*input);
        let after = |rule| apply_relabel_configs(&rules[..=rule], labels()).unwrap();
        (0..rules.len()).map(after).collect()
    };
    let all: Vec<_> = live.iter().map(after_each_rule).collect();
    let kept: Vec<_> = all.iter().filter(|steps| !steps.contains(&None)).collect();
    let mut equalizing = Vec::new();
    for (place, one) in kept.iter().enumerate() {
        for other in &kept[..place] {
            equalizing.extend((0..rules.len()).find(|rule| one[*rule] == other[*rule]));
        }
    }
    let dropping = all
        .iter()
        .map(|steps| steps.iter().position(Option::is_none));
    (dropping.collect(), equalizing)
}

#[test]
fn forall_rules_and_collections_the_effects_are_those_of_a_plain_model() {
    let (all, mut seen) = (all_rules(), [0; 2]);
    for seed in 0..150 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut below = |end: usize| random.random_range(0..end);
        let rules: Vec<_> = (0..=below(3))
            .map(|_| all[below(all.len())].clone())
            .collect();
        let (watch, mut records, mut now_ms) = (watched(&rules), Vec::new(), 1_000);
        let mut before = model(&rules, &[]);
        for _ in 0..3 {
            let mut is_live = BTreeMap::new();
            for _ in 0..=below(6) {
                let [pod, zone] = [(); 2].map(|()| ["a", "A", "b"][below(3)]);
                is_live.insert([["calls", "size"][below(2)], pod, zone], below(5) > 0);
            }
            let live: Vec<_> = is_live.keys().filter(|it| is_live[*it]).copied().collect();
            let now = model(&rules, &live);
            for repeat in 0..2 {
                now_ms += 3;
                for (input, is_live) in &is_live {
                    records.push((*input, now_ms, *is_live));
                    // A retry of any record follows each new one.
                    for place in [records.len() - 1, below(records.len())] {
                        let (input, time_ms, is_live) = records[place];
                        watch.begin_record(place as u64..place as u64 + 1, time_ms);
                        apply(&watch, input, is_live.then_some(time_ms));
                    }
                }
                let got = watch.effects();
                let dropping = before.0.filter(|_| now.0.is_some()).unwrap_or_default();
                assert_eq!(got.dropping_all, dropping, "seed {seed}");
                let is_distinct = before.1.is_empty() && now.1.is_empty();
                assert_eq!(got.equal_series.is_none(), is_distinct, "seed {seed}");
                if let Some(equal) = got.equal_series.filter(|_| repeat == 1) {
                    assert!(now.1.contains(&equal.rule.unwrap()), "seed {seed}");
                }
                seen[0] += u32::from(!dropping.is_empty());
                seen[1] += u32::from(!is_distinct);
                before = now.clone();
            }
        }
    }
    assert!(seen.iter().all(|cases| *cases > 20), "{seen:?}");
}

#[test]
fn one_pair_among_more_series_than_fit_is_found_and_stays_reported() {
    for pair in 0..20 {
        let mut watch = watched(&all_rules()[..1]);
        watch.max_compared = 11;
        let mut reports = Vec::new();
        for collection in 1..=14 {
            let now_ms = 10 * collection as i64;
            watch.begin_record(collection..collection + 1, now_ms);
            for (pod, zone) in (0..100).map(|zone| ("a", zone)).chain([("b", pair)]) {
                apply(&watch, ["calls", pod, &zone.to_string()], Some(now_ms));
                assert!(watch.state.lock().sample.len() <= 11);
            }
            reports.push(watch.effects().equal_series.map(|it| it.rule));
        }
        assert!(
            reports.is_sorted() && reports[10] == Some(Some(0)),
            "{reports:?}"
        );
    }
}

#[test]
fn successors_and_repeated_samples_are_no_equal_series() {
    let watch = watched(&all_rules()[..1]);
    watch.begin_record(0..4, 100);
    for (pod, value_ms) in [
        ("old", Some(99)),
        ("old", None),
        ("new", Some(100)),
        ("new", Some(100)),
    ] {
        apply(&watch, ["calls", pod, "a"], value_ms);
    }
    assert_eq!(watch.effects(), RuleEffects::default());
}
