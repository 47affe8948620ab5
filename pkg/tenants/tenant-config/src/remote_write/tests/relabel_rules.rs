//! Validation of `write_relabel_configs`.

use super::*;

#[test]
fn rejects_unknown_actions_with_the_valid_ones() {
    let error = serde_json::from_value::<RelabelConfig>(json!({"action": "rename"})).unwrap_err();
    assert!(error.to_string().contains("hashmod"), "{error}");
}

#[test]
fn rejects_the_relabel_rules_that_prometheus_rejects() {
    for (rule, wants) in [
        (
            json!({"action": "keep", "regex": "("}),
            "regex: unclosed group",
        ),
        (json!({"action": "hashmod", "target_label": "a"}), "modulus"),
        (json!({"action": "hashmod", "modulus": 3}), "target_label"),
        (json!({"action": "replace"}), "target_label"),
        (
            json!({"action": "replace", "target_label": "0"}),
            "target_label",
        ),
        (json!({"action": "replace", "target_label": "a-${1}"}), ""),
        (
            json!({"action": "lowercase", "target_label": "0"}),
            "target_label",
        ),
        (
            json!({"action": "lowercase", "target_label": "$1"}),
            "target_label",
        ),
        (
            json!({"action": "uppercase", "target_label": "a", "replacement": "b"}),
            "lowercase and uppercase",
        ),
        (
            json!({"action": "keepequal", "target_label": ""}),
            "target_label",
        ),
        (
            json!({"action": "keepequal", "target_label": "a", "source_labels": ["b"]}),
            "",
        ),
        (
            json!({"action": "dropequal", "target_label": "a", "regex": "b"}),
            "keepequal and dropequal",
        ),
        (
            json!({"action": "labeldrop", "regex": "a", "target_label": "b"}),
            "labeldrop",
        ),
        (
            json!({"action": "labelkeep", "regex": "a", "source_labels": ["b"]}),
            "labelkeep",
        ),
        (json!({"action": "labelmap", "regex": "a(.+)"}), ""),
        (
            json!({"action": "labelmap", "replacement": "x_${1}_$name"}),
            "",
        ),
        (
            json!({"action": "labelmap", "replacement": "x-$1"}),
            "replacement",
        ),
        (
            json!({"action": "labelmap", "replacement": "0$1"}),
            "replacement",
        ),
        (
            json!({"action": "labelmap", "replacement": "${1"}),
            "replacement",
        ),
        (
            json!({"action": "labelmap", "replacement": "a$"}),
            "replacement",
        ),
        (
            json!({"action": "labelmap", "replacement": "${}"}),
            "replacement",
        ),
        (
            json!({"action": "labelmap", "replacement": ""}),
            "replacement",
        ),
    ] {
        let config = endpoint(json!({
            "url": "http://h", "write_relabel_configs": [{"target_label": "ok"}, rule],
        }));
        let problems = config.validate();
        let Some((key, problem)) = problems.first() else {
            assert_eq!(wants, "", "{rule} is accepted");
            continue;
        };
        assert_eq!(key, "write_relabel_configs[1]", "{rule}");
        assert!(
            !wants.is_empty() && problem.contains(wants),
            "{rule}: {problem}"
        );
    }
}
