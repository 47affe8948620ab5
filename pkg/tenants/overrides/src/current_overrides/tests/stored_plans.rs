//! Plans of the API together with reloads of the runtime file and of secrets.

use serde_json::json;

use super::*;

impl Harness {
    fn store_plan(&self, document: Value) {
        let documents = vec![(TenantId::of_plan("pro").unwrap(), Some(document))];
        self.reloader.overrides.set_operator_documents(documents);
    }
}

#[test]
fn plan_moves_from_the_file_to_the_api_only_if_it_was_created_there() {
    let file = "plans: {pro: {metrics_generator: {max_active_series: 5, max_active_entities: 6}}}";
    let mut harness = Harness::new(CONFIG, file);
    let limits = |it: &Harness| (it.limit("a"), it.get("a").max_active_entities);
    harness.store("a", &json!({"plan": "pro"}));
    let other = harness.get("other");
    harness.store_plan(json!({"metrics_generator": {"max_active_series": 50}}));
    assert!(Arc::ptr_eq(&other, &harness.get("other")));
    harness.reload("overrides: {}");
    assert_eq!(limits(&harness), (50, 6));
    assert!(harness.rejected("a").contains("was removed"));

    harness.store_plan(json!({"plan": "pro", "metrics_generator": {"max_active_series": 50}}));
    for (text, want) in [("overrides: {}", 0), (file, 6), ("overrides: {}", 0)] {
        harness.reload(text);
        assert_eq!(
            (limits(&harness), &*harness.rejected("a")),
            ((50, want), "")
        );
        assert_eq!(harness.reloader.overrides.plans(), ["pro"]);
    }
}

#[test]
fn plan_without_its_secret_is_reported_and_follows_the_file_of_the_secret() {
    let config = "metrics_generator: {storage: {remote_write: [{url: 'http://all'}]}}";
    let mut harness = Harness::new(config, "overrides: {}");
    harness.store("a", &json!({"plan": "pro"}));
    harness.store_plan(json!({"plan": "pro", "metrics_generator": {
        "max_active_series": 9,
        "remote_write": [{"url": "http://own", "bearer_token": {"secret": "token"}}],
    }}));
    let state = |it: &Harness| {
        let refused = it.metric("spanmill_overrides_refused_entries");
        (
            it.limit("a"),
            it.get("a").remote_write.len(),
            refused.ends_with(" 1"),
        )
    };
    assert_eq!(state(&harness), (9, 0, true));
    assert!(
        harness
            .rejected("a")
            .contains("plans.pro.metrics_generator.remote_write[0]")
    );

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "first").unwrap();
    let secret = NamedSecret {
        file: file.path().to_owned(),
        ..NamedSecret::default()
    };
    let reloader = &mut harness.reloader;
    reloader.sources.secrets.insert("token".to_owned(), secret);
    reloader.overrides.reload_secrets(&reloader.sources);
    assert_eq!(state(&harness), (9, 1, false));
}

#[test]
fn unreadable_plan_holds_back_the_samples_of_its_tenants_unless_it_was_read_before() {
    let config = "metrics_generator: {storage: {remote_write: [{url: 'http://all'}]}}";
    for file in ["overrides: {}", "plans: {pro: {}}"] {
        let harness = Harness::new(config, file);
        let reject = || {
            let (overrides, key) = (&harness.reloader.overrides, TenantId::of_plan("pro"));
            overrides.reject_operator_document(&key.unwrap(), "is damaged".to_owned());
        };
        let destinations = || ["a", "other"].map(|it| harness.get(it).remote_write.len());
        harness.store("a", &json!({"plan": "pro"}));
        reject();
        assert_eq!(destinations(), [0, 1], "{file}");
        let rejected = harness.rejected("a");
        assert!(
            rejected.contains("is damaged") && !rejected.contains("no plan"),
            "{rejected}"
        );

        harness.store_plan(json!({"plan": "pro"}));
        assert_eq!((destinations(), &*harness.rejected("a")), ([1, 1], ""));
        reject();
        assert_eq!(destinations(), [1, 1], "{file}");
    }
}

#[test]
fn entry_below_a_value_that_the_api_gave_its_plan_has_a_warning() {
    let file = "plans: {pro: {metrics_generator: {max_active_series: 4000, max_active_entities: 9000}}}
overrides: {a: {plan: pro, metrics_generator: {max_active_series: 5000, max_active_entities: 2000}}}";
    let harness = Harness::new(CONFIG, file);
    let below_plan = || {
        let found = harness
            .reloader
            .overrides
            .warnings(Some(&TenantId::parse("a").unwrap()));
        Vec::from_iter(found.iter().filter_map(|it| it.below_plan.clone()))
    };
    assert!(below_plan().is_empty());
    harness.store_plan(json!({"metrics_generator": {"max_active_series": 20000}}));
    assert_eq!(below_plan(), ["metrics_generator.max_active_series: 5000"]);
}
