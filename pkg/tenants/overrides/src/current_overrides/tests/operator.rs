//! Stored documents of operators.

use serde_json::json;

use super::plans::FILE;
use super::*;

impl Harness {
    pub(super) fn store(&self, id: &str, document: &Value) {
        let documents = vec![(tenant(id), Some(document.clone()))];
        self.reloader.overrides.set_operator_documents(documents);
    }
}

pub(super) fn limit(limit: u64) -> Value {
    json!({"metrics_generator": {"max_active_series": limit}})
}

fn with_token() -> Value {
    json!({"metrics_generator": {
        "max_active_series": 9,
        "remote_write": [{"url": "http://own", "bearer_token": {"secret": "token"}}],
    }})
}

#[test]
fn operator_is_above_the_file_and_below_the_tenant() {
    let harness = Harness::new(CONFIG, FILE);
    let (overrides, other) = (&harness.reloader.overrides, harness.get("a"));
    let own = br#"{"metrics_generator": {"disable_collection": false}}"#;
    let own = crate::UserDocument::from_request(own)
        .unwrap()
        .layer()
        .unwrap();
    overrides.set_api_layers(vec![(tenant("b"), Some(Arc::new(own)))]);
    let document =
        json!({"metrics_generator": {"max_active_series": 9, "disable_collection": true}});
    let preview = overrides.with_operator_document(&tenant("b"), &document);
    assert_eq!(harness.limit("b"), 30);
    harness.store("b", &document);
    assert_eq!(*preview.unwrap().for_tenant(&tenant("b")), harness.get("b"));
    assert_eq!(harness.source_of_limit("b"), "9 operator");
    assert!(!harness.get("b").disable_collection);
    assert!(Arc::ptr_eq(&other, &harness.get("a")));
    overrides.set_operator_documents(vec![(tenant("b"), None)]);
    assert_eq!(harness.limit("b"), 30);
}

#[test]
fn invalid_or_unreadable_document_keeps_the_last_valid_one() {
    let harness = Harness::new(CONFIG, FILE);
    harness.store("a", &limit(5));
    harness.store("a", &with_token());
    assert_eq!(harness.source_of_limit("a"), "5 operator, last valid");
    let overrides = &harness.reloader.overrides;
    overrides.reject_operator_document(&tenant("a"), "is not JSON".to_owned());
    assert_eq!(
        (harness.limit("a"), harness.rejected("a").as_str()),
        (5, "is not JSON")
    );
    assert!(
        harness
            .metric("spanmill_overrides_reload_failed")
            .ends_with(" 1")
    );
    harness.store("a", &limit(5));
    assert!(
        harness
            .metric("spanmill_overrides_reload_failed")
            .ends_with(" 0")
    );
}

#[test]
fn document_without_its_secret_keeps_its_limits_and_follows_the_file_of_the_secret() {
    let config = "metrics_generator: {storage: {remote_write: [{url: 'http://all'}]}}";
    let mut harness = Harness::new(config, FILE);
    harness.store("a", &with_token());
    assert_eq!(
        (harness.limit("a"), harness.get("a").remote_write.len()),
        (9, 0)
    );
    assert!(
        harness
            .rejected("a")
            .contains("remote_write[0].bearer_token")
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    let secret = NamedSecret {
        file: file.path().to_owned(),
        ..NamedSecret::default()
    };
    harness
        .reloader
        .sources
        .secrets
        .insert("token".to_owned(), secret);
    for (text, want) in [
        ("\u{feff}first\r\n", "first"),
        ("", "first"),
        ("canary", "canary"),
    ] {
        std::fs::write(file.path(), text).unwrap();
        harness.reloader.check_file(harness.reloader.sources.period);
        assert_eq!(harness.get("a").remote_write[0].bearer_token.expose(), want);
        assert_eq!(harness.rejected("a"), "");
    }
    let shown = json!(harness.explained("a", "remote_write")).to_string();
    assert!(shown.contains(r#"{"secret":"token"}"#) && !shown.contains("canary"));
}

#[test]
fn key_of_the_previous_plan_stays_away_from_a_new_destination() {
    let file = "plans:
  gold: {metrics_generator: {remote_write: [{url: 'https://ours'}], remote_write_headers: {X-Key: a, X-Scope-OrgID: b}}}
";
    let mut harness = Harness::new(CONFIG, file);
    let headers = |harness: &Harness| {
        let config = harness.get("c");
        let names = config.remote_write_headers.keys().cloned();
        Vec::from_iter(names).join(" ")
    };
    let own = |url| json!({"plan": "own", "metrics_generator": {"remote_write": [{"url": url}]}});
    harness.store("c", &json!({"plan": "gold"}));
    assert_eq!(headers(&harness), "X-Key X-Scope-OrgID");
    harness.store("c", &own("https://theirs"));
    assert_eq!(headers(&harness), "X-Scope-OrgID");
    harness.reload(&format!("{file}  own: {{}}"));
    assert_eq!(headers(&harness), "");
}

#[test]
fn tenant_keeps_its_plan_until_this_node_has_the_new_one() {
    let mut harness = Harness::new(CONFIG, FILE);
    harness.store("c", &json!({"plan": "pro"}));
    harness.store("c", &json!({"plan": "max"}));
    assert_eq!(harness.limit("c"), 20);
    assert!(harness.rejected("c").contains("there is no plan \"max\""));
    harness.reload(&FILE.replace("pro", "max").replace("20", "40"));
    assert_eq!(
        (harness.limit("c"), harness.rejected("c").as_str()),
        (40, "")
    );

    harness.reload(FILE);
    let may_select = |id| {
        let (overrides, document) = (&harness.reloader.overrides, json!({"plan": "max"}));
        overrides
            .with_operator_document(&tenant(id), &document)
            .is_ok()
    };
    assert!(may_select("c") && !may_select("a"));
}

#[test]
fn forall_changes_an_entry_has_a_warning_exactly_while_the_api_hides_it() {
    use rand::{RngExt as _, SeedableRng as _};

    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut harness = Harness::new(CONFIG, FILE);
    let (mut in_file, mut in_api) = (Some("pro"), None);
    for _ in 0..100 {
        let plan = [None, Some("free"), Some("pro")][random.random_range(0..3)];
        let document = plan.map_or(json!({}), |plan| json!({"plan": plan}));
        if random.random() {
            in_file = plan;
            harness.reload(&FILE.replace("a: {plan: pro}", &format!("a: {document}")));
        } else {
            in_api = plan;
            harness.store("a", &document);
        }
        let warnings = harness.reloader.overrides.warnings(None);
        let is_listed = warnings.iter().any(|it| it.path == "overrides.a.plan");
        assert_eq!(
            is_listed,
            in_file.zip(in_api).is_some_and(|(file, api)| file != api)
        );
    }
}

#[test]
fn listed_settings_give_the_settings_in_force() {
    let config = "metrics_generator:
  storage:
    remote_write:
      - url: 'http://all/write?key=1'
        basic_auth: {username: a, password: b}
        headers: {X-Key: c}
        write_relabel_configs: [{action: drop, source_labels: [a], regex: b.*}]
overrides: {defaults: {metrics_generator: {remote_write_headers: {X-Other: d}}}}";
    let harness = Harness::new(config, FILE);
    let filter = json!({"exclude": {"match_type": "strict", "attributes": [{"key": "name", "value": "pay"}]}});
    let span_metrics = json!({"dimensions": ["a.b"], "filter_policies": [filter], "relabel_configs": [{"action": "labeldrop", "regex": "a_b"}]});
    harness.store("a", &json!({
        "cost_attribution": {"dimensions": {"k8s.namespace.name": "namespace"}},
        "metrics_generator": {"collection_interval": "20s", "processor": {"span_metrics": span_metrics}},
    }));
    assert_eq!(harness.rejected("a"), "");
    let explained = harness.reloader.overrides.explain(&tenant("a")).unwrap();
    let listed = explained
        .into_iter()
        .map(|it| api::tenants::EffectiveSetting {
            path: it.path,
            value: it.value.to_string(),
            ..Default::default()
        });
    let config = crate::config_in_force(&Vec::from_iter(listed)).unwrap();
    assert_eq!(
        config.processor.span_metrics,
        harness.get("a").processor.span_metrics
    );
    let all =
        |it: &crate::TenantConfig| json!([it, it.ingestion, it.cost_attribution, it.forwarders]);
    assert_eq!(all(&config), all(&harness.get("a")));
}
