use serde_json::json;

use super::*;

fn sent(document: &Value) -> Result<UserDocument, String> {
    UserDocument::from_request(document.to_string().as_bytes()).map_err(|error| error.to_string())
}

fn patched(document: &Value, patch: &Value) -> Result<Value, String> {
    let document = sent(document).unwrap();
    let patched = document.patched(patch.to_string().as_bytes());
    patched
        .map(|document| document.0)
        .map_err(|error| error.to_string())
}

/// The examples of RFC 7386, appendix A, that patch an object with an object.
#[test]
fn merges_patches_as_in_rfc_7396() {
    for (target, patch, want) in [
        (json!({"a": "b"}), json!({"a": "c"}), json!({"a": "c"})),
        (
            json!({"a": "b"}),
            json!({"b": "c"}),
            json!({"a": "b", "b": "c"}),
        ),
        (json!({"a": "b"}), json!({"a": null}), json!({})),
        (
            json!({"a": "b", "b": "c"}),
            json!({"a": null}),
            json!({"b": "c"}),
        ),
        (json!({"a": ["b"]}), json!({"a": "c"}), json!({"a": "c"})),
        (json!({"a": "c"}), json!({"a": ["b"]}), json!({"a": ["b"]})),
        (
            json!({"a": {"b": "c"}}),
            json!({"a": {"b": "d", "c": null}}),
            json!({"a": {"b": "d"}}),
        ),
        (
            json!({"a": [{"b": "c"}]}),
            json!({"a": [1]}),
            json!({"a": [1]}),
        ),
        (
            json!({"e": null}),
            json!({"a": 1}),
            json!({"e": null, "a": 1}),
        ),
        (
            json!({}),
            json!({"a": {"bb": {"ccc": null}}}),
            json!({"a": {"bb": {}}}),
        ),
    ] {
        let mut merged = target.clone();
        merge_patch(&mut merged, patch.clone());
        assert_eq!(merged, want, "{target} {patch}");
    }
}

#[test]
fn null_in_a_patch_removes_only_the_setting_of_the_tenant() {
    let document = json!({"forwarders": [], "metrics_generator": {
        "collection_interval": "30s", "disable_collection": true}});
    assert_eq!(
        patched(
            &document,
            &json!({"metrics_generator": {"collection_interval": null}})
        ),
        Ok(json!({"forwarders": [], "metrics_generator": {"disable_collection": true}}))
    );
    assert_eq!(
        patched(&document, &json!({"metrics_generator": null})),
        Ok(json!({"forwarders": []}))
    );
    assert_eq!(
        patched(
            &document,
            &json!({"metrics_generator": {"max_active_series": null}})
        ),
        Err(
            "metrics_generator.max_active_series: cannot be set by tenants; ask the operator"
                .to_owned()
        )
    );
    // In a complete document, null means "not set".
    let set = sent(&json!({"metrics_generator": {"collection_interval": null}})).unwrap();
    assert_eq!(set.0, json!({"metrics_generator": {}}));
}

#[test]
fn problems_have_the_dotted_path() {
    let generator = |block: Value| json!({ "metrics_generator": block });
    let span_metrics = |block: Value| generator(json!({"processor": {"span_metrics": block}}));
    for (document, want) in [
        (
            generator(json!({"max_active_series": 0, "collection_intervall": "15s"})),
            "metrics_generator.max_active_series: cannot be set by tenants; ask the operator\n\
             metrics_generator.collection_intervall: unknown key; did you mean \
             \"collection_interval\"?",
        ),
        (
            json!({"ingestion": {"rate_limit_bytes": 1}}),
            "ingestion.rate_limit_bytes: cannot be set by tenants; ask the operator",
        ),
        (
            generator(json!({"remote_write": [{"url": "http://h"}]})),
            "metrics_generator.remote_write: cannot be set by tenants; ask the operator",
        ),
        (
            generator(json!({"collection_interval": "5s"})),
            "metrics_generator.collection_interval: 5s is not accepted; expected 15s to 5m",
        ),
        (
            generator(json!({"collection_interval": "6m"})),
            "metrics_generator.collection_interval: 6m is not accepted; expected 15s to 5m",
        ),
        (
            generator(json!({"ingestion_time_range_slack": "13h"})),
            "metrics_generator.ingestion_time_range_slack: 13h is not accepted; expected 0s to 12h",
        ),
        (
            generator(json!({"native_histogram_bucket_factor": 0})),
            "metrics_generator.native_histogram_bucket_factor: 0 is not accepted; expected a \
             number above 1",
        ),
        (
            span_metrics(json!({"histogram_buckets": [1, 1]})),
            "metrics_generator.processor.span_metrics.histogram_buckets[1]: 1 is not above the \
             bound before it (1)",
        ),
        (
            span_metrics(json!({"dimensions": ["a.b", "c", "a_b"]})),
            "metrics_generator.processor.span_metrics.dimensions[2]: results in the label a_b, \
             which dimensions[0] has already",
        ),
        (
            span_metrics(json!({"dimensions": ["a"],
                "dimension_mapings": [{"name": "a", "source_labels": ["b"]}]})),
            "metrics_generator.processor.span_metrics.dimension_mappings[0].name: results in the \
             label a, which dimensions[0] has already",
        ),
        (
            generator(json!({"processor": {"host_info": {"metric_name": "a{b=\"c\"} 1\nd"}}})),
            "metrics_generator.processor.host_info.metric_name: \"a{b=\\\"c\\\"} 1\\nd\" is not a \
             metric name: letters, digits, _ and : are accepted, and no digit first",
        ),
    ] {
        assert_eq!(sent(&document), Err(want.to_owned()), "{document}");
    }
    let wrong = sent(&generator(
        json!({"processors": ["span-metric"], "processor": 5}),
    ));
    let wrong = wrong.unwrap_err();
    assert!(
        wrong.contains("metrics_generator.processors[0]: "),
        "{wrong}"
    );
    assert!(wrong.contains("metrics_generator.processor: "), "{wrong}");
}

/// Checks one block, lists, and the result of several patches.
#[test]
fn limits_the_number_of_values() {
    let dimensions = |from: usize, count: usize| {
        let entries = (from..from + count).map(|index| (index.to_string(), json!("a")));
        json!({"dimensions": entries.collect::<Map<_, _>>()})
    };
    // Contains `count` values.
    let wide = |count: usize| {
        let attributes = vec![json!({"key": "name", "value": "a"}); 60];
        let policy = json!({"include": {"match_type": "strict", "attributes": attributes}});
        let of_policy = 4 + 3 * 60;
        let policies = (count - 6) / of_policy;
        json!({
            "metrics_generator": {"processor": {"span_metrics": {
                "filter_policies": vec![policy; policies]}}},
            "cost_attribution": dimensions(0, count - 6 - policies * of_policy),
        })
    };
    let most = UserDocument(wide(MAX_VALUES));
    most.layer().unwrap();
    let message = format!(
        "has {} entries and items; at most 4096 are accepted",
        MAX_VALUES + 1
    );
    assert_eq!(sent(&wide(MAX_VALUES + 1)), Err(message.clone()));
    let one_more = json!({"cost_attribution": dimensions(MAX_VALUES, 1)});
    let one_more = most.patched(one_more.to_string().as_bytes());
    assert_eq!(one_more.unwrap_err().to_string(), message);
    let long = json!({"metrics_generator": {"processor": {"span_metrics": {
        "target_info_excluded_dimensions": vec!["a"; MAX_VALUES - 3]}}}});
    assert_eq!(sent(&long), Err(message));
}

#[test]
fn limits_the_nesting_depth() {
    let deep = |levels: usize| {
        let (open, close) = ("{\"a\":".repeat(levels), "}".repeat(levels));
        format!("{open}1{close}")
    };
    let rejected = |levels: usize| {
        let sent = UserDocument::from_request(deep(levels).as_bytes());
        let stored = UserDocument::from_stored(deep(levels).as_bytes());
        let is_too_deep = stored.is_err();
        (sent.unwrap_err().to_string(), is_too_deep)
    };
    let message = "is nested too deeply; at most 32 levels are accepted";
    for levels in [MAX_DEPTH + 1, 127] {
        assert_eq!(rejected(levels), (message.to_owned(), true), "{levels}");
    }
    let (unknown, is_too_deep) = rejected(MAX_DEPTH);
    assert!(unknown != message && !is_too_deep, "{unknown}");
}

#[test]
fn rules_for_failures_have_the_checks_and_share_the_limits_of_filters() {
    let with = |count: usize, key: &str, expression: &str| {
        let attributes = vec![json!({"key": key, "value": expression}); count];
        let spans = json!({"match_type": "regex", "attributes": attributes});
        let processor = json!({"requests": {"filter_policies": [{"exclude": spans}]}});
        let failures = json!({"include": [spans], "exclude": [spans]});
        sent(&json!({"metrics_generator": {"processor": processor, "failures": failures}}))
            .map(drop)
    };
    assert_eq!(with(10, "name", "a"), Ok(()));
    let many = with(11, "name", "a").unwrap_err();
    assert_eq!(many, "has 33 regular expressions; at most 32 are accepted");
    for (key, expression, wrong) in [("route", "a", "key"), ("name", "(", "value")] {
        let problems = with(1, key, expression).unwrap_err();
        let path = format!("metrics_generator.failures.exclude[0].attributes[0].{wrong}");
        assert!(problems.contains(&path), "{problems}");
    }
}

#[test]
#[ignore = "slow"]
fn limits_number_and_complexity_of_regular_expressions() {
    let filters = |count: usize, expression: &str| {
        let attribute = json!({"key": "name", "value": expression});
        let spans = json!({"match_type": "regex", "attributes": vec![attribute; count]});
        let policies = json!([{ "include": spans }]);
        let processor = json!({"service_graphs": {"filter_policies": policies}});
        sent(&json!({"metrics_generator": {"processor": processor}})).map(drop)
    };
    assert_eq!(filters(32, r"^GET /\w+/[0-9a-f-]{36}$"), Ok(()));
    let many = filters(33, "a").unwrap_err();
    assert_eq!(many, "has 33 regular expressions; at most 32 are accepted");
    for complex in [
        "a{20000}",
        "(a|b)*a(a|b){100}",
        r"(?-u:\xFF)|(a|b)*a(a|b){100}",
        r"\bpay",
    ] {
        assert_eq!(
            filters(1, complex).unwrap_err(),
            "metrics_generator.processor.service_graphs.filter_policies[0].include.attributes[0].value: \
             exceeds the complexity limit of regular expressions: use fewer repetitions, and write (?-u:\\b) for \\b"
        );
    }
    assert_eq!(filters(1, &format!("(?i){}", r"[\s\S]".repeat(30))), Ok(()));
    assert!(filters(1, r"\w{900}").unwrap_err().contains("size limit"));
    let wrong = filters(1, "(").unwrap_err();
    assert!(wrong.contains("is not a regular expression"), "{wrong}");
}

#[test]
fn costly_settings_are_rejected_in_requests_but_open_if_they_are_stored() {
    let mapping = |number, join: &str| json!({"name": format!("m{number}"), "source_labels": vec!["a"; 60], "join": join});
    let policy = |match_type, value: &str, count| json!({"include": {"match_type": match_type, "attributes": vec![json!({"key": "name", "value": value}); count]}});
    for (reason, key, items) in [
        (
            "a text of 1025 bytes",
            "dimension_mappings",
            vec![mapping(0, &"-".repeat(1025))],
        ),
        (
            "300 source_labels",
            "dimension_mappings",
            (0..5).map(|number| mapping(number, "")).collect(),
        ),
        (
            "300 attributes",
            "filter_policies",
            vec![policy("strict", "a", 60); 5],
        ),
        (
            "a value of 70000 bytes",
            "filter_policies",
            vec![policy("strict", &"a".repeat(70_000), 1)],
        ),
        (
            "size limit",
            "filter_policies",
            vec![policy("regex", "^a{7000}", 32)],
        ),
    ] {
        let document = json!({"metrics_generator": {"processor": {"span_metrics": {key: items}}}});
        let error = sent(&document).unwrap_err();
        assert!(error.contains(reason), "{reason}: {error}");
        let layer = UserDocument(document).layer().unwrap();
        assert!(!layer.patterns.iter().any(|pattern| pattern.is_compiled()));
    }
    let error = sent(&json!({"k".repeat(2_000): 1})).unwrap_err();
    assert!(error.contains("a path of 2000 bytes"), "{error}");
}

#[test]
fn rejects_documents_that_are_not_objects() {
    for body in ["", "null", "[]", "5", "{", "{} {}", "a: b"] {
        let error = UserDocument::from_request(body.as_bytes()).unwrap_err();
        assert!(matches!(error, UserOverridesError::NotJson(_)), "{body}");
        let error = UserDocument::empty().patched(body.as_bytes()).unwrap_err();
        assert!(matches!(error, UserOverridesError::NotJson(_)), "{body}");
    }
}

#[test]
fn accepts_the_misspelled_keys_of_tempo() {
    let document = json!({"metrics_generator": {"processor": {
        "host_info": {"host_identifies": ["a"]},
        "span_metrics": {"dimension_mapings": [{"name": "b", "source_labels": ["c"]}]}}}});
    let want = json!({"metrics_generator": {"processor": {
        "host_info": {"host_identifiers": ["a"]},
        "span_metrics": {"dimension_mappings": [{"name": "b", "source_labels": ["c"]}]}}}});
    assert_eq!(sent(&document).unwrap().0, want);
    let patch =
        json!({"metrics_generator": {"processor": {"host_info": {"host_identifies": ["d"]}}}});
    let patched = patched(&document, &patch).unwrap();
    assert_eq!(
        patched["metrics_generator"]["processor"]["host_info"],
        json!({"host_identifiers": ["d"]})
    );
}

#[test]
fn stored_documents_round_trip_and_each_write_is_unique() {
    let document = sent(&json!({"metrics_generator": {"collection_interval": "30s"}})).unwrap();
    let (one, two) = (
        UserDocument::to_stored(Some(&document), 1),
        UserDocument::to_stored(Some(&document), 2),
    );
    assert_ne!(one, two);
    assert_eq!(UserDocument::from_stored(&one), Ok(Some(document.clone())));
    assert_eq!(UserDocument::from_stored(&two), Ok(Some(document)));
    let deleted = UserDocument::to_stored(None, u64::MAX);
    assert_eq!(UserDocument::from_stored(&deleted), Ok(None));
    assert!(UserDocument::from_stored(b"").is_err());
}

#[test]
fn rejects_stored_documents_of_other_formats() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "overrides.json");
    let document = sent(&json!({
        "forwarders": ["f"],
        "metrics_generator": {
            "processors": ["span-metrics"],
            "collection_interval": "30s",
            "processor": {"span_metrics": {"dimensions": ["http.method"]}},
        },
    }));
    let document = document.unwrap();
    let written = UserDocument::to_stored(Some(&document), 0xabc);
    format.check(FORMAT, &written).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let read = UserDocument::from_stored(&kept);
        assert_eq!(read, Ok(Some(document.clone())), "{version}");
    }
    let rejected = UserDocument::from_stored(br#"{"format": 2, "whatever": []}"#);
    assert_eq!(
        rejected.unwrap_err().to_string(),
        "format: is 2, and this version of spanmill knows 1"
    );
}

#[test]
fn changes_have_path_old_and_new_value() {
    let before = sent(&json!({"forwarders": [], "metrics_generator": {
        "collection_interval": "30s", "disable_collection": true}}));
    let after = sent(&json!({"forwarders": [], "metrics_generator": {
        "collection_interval": "45s", "trace_id_label_name": "a\nb"}}));
    assert_eq!(
        after.clone().unwrap_err(),
        "metrics_generator.trace_id_label_name: \"a\\nb\" is not a label name: letters, digits and \
         _ are accepted, and no digit first"
    );
    let after = sent(&json!({"forwarders": [], "metrics_generator": {
        "collection_interval": "45s", "trace_id_label_name": "id"}}));
    let (before, after) = (before.unwrap(), after.unwrap());
    let changes = UserDocument::changes(Some(&before), Some(&after));
    let text = |value: &Option<Value>| value.as_ref().map_or("unset".to_owned(), Value::to_string);
    let line =
        |it: &ChangedSetting| format!("{}: {} -> {}", it.path, text(&it.before), text(&it.after));
    let changes: Vec<_> = changes.iter().map(line).collect();
    assert_eq!(
        changes,
        [
            r#"metrics_generator.collection_interval: "30s" -> "45s""#,
            "metrics_generator.disable_collection: true -> unset",
            r#"metrics_generator.trace_id_label_name: unset -> "id""#,
        ]
    );
    assert_eq!(UserDocument::changes(Some(&before), Some(&before)), []);
    assert_eq!(UserDocument::changes(Some(&before), None).len(), 3);
}
