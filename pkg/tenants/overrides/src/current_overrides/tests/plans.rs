//! Plans, and the state that is shown after a mistake.

use api::overrides::ChangedLayer;
use serde_json::json;

use super::*;
use crate::ReloadResult;

pub(super) const FILE: &str = "plans:
  free: {metrics_generator: {max_active_series: 10}}
  pro: {metrics_generator: {max_active_series: 20}}
overrides:
  '*': {plan: free, metrics_generator: {max_active_series: 2}}
  a: {plan: pro}
  b: {plan: pro, metrics_generator: {max_active_series: 30}}
  none: {plan: }";

impl Harness {
    pub(super) fn explained(&self, id: &str, key: &str) -> ExplainedSetting {
        let mut all = self
            .reloader
            .overrides
            .explain(&tenant(id))
            .unwrap()
            .into_iter();
        all.find(|setting| setting.path.ends_with(key)).unwrap()
    }

    pub(super) fn source_of_limit(&self, id: &str) -> String {
        let setting = self.explained(id, "max_active_series");
        assert_eq!(setting.value, self.limit(id));
        let mut parts = vec![format!("{} {}", setting.value, setting.layer)];
        parts.extend(setting.plan);
        let line = |place: String| format!("line {}", place.rsplit(':').nth(1).unwrap());
        parts.extend(setting.place.map(line));
        parts.extend(setting.last_valid.then(|| "last valid".to_owned()));
        parts.join(", ")
    }

    pub(super) fn rejected(&self, id: &str) -> String {
        let rejected = self.reloader.overrides.rejected(Some(&tenant(id)));
        let lines = Vec::from_iter(rejected.iter().map(ToString::to_string));
        lines
            .join("\n")
            .replace(self.file.path().to_str().unwrap(), "FILE")
    }
}

#[test]
fn plan_is_above_the_entry_of_all_tenants_and_changes_all_its_tenants() {
    let mut harness = Harness::new(CONFIG, FILE);
    harness.store("stored", &json!({"plan": "pro"}));
    harness.reload(&FILE.replace("20", "21"));
    for (id, want) in [
        ("other", "10 plan, free, line 2"),
        ("a", "21 plan, pro, line 3"),
        ("stored", "21 plan, pro, line 3"),
        ("b", "30 tenant, line 7"),
        ("none", "2 *, line 5"),
    ] {
        assert_eq!(harness.source_of_limit(id), want, "{id}");
    }
}

#[test]
fn value_of_a_rejected_layer_has_no_line_and_the_problem_has_one() {
    use ReloadResult::{Applied, PartlyApplied, Rejected};
    let (plan, entry) = ("20 plan, pro, last valid", "30 tenant, last valid");
    for (old, new, id, source, result, problem) in [
        (
            "30",
            "3o",
            "b",
            entry,
            PartlyApplied,
            "FILE:7:57: overrides.b.",
        ),
        (
            "20",
            "2o",
            "a",
            plan,
            PartlyApplied,
            "FILE:3:48: plans.pro.",
        ),
        (
            "pro:",
            "max:",
            "a",
            plan,
            PartlyApplied,
            "FILE:6:13: overrides.a.plan: the plan \"pro\" was removed",
        ),
        (
            "pro,",
            "Pro,",
            "b",
            entry,
            PartlyApplied,
            "did you mean \"pro\"?",
        ),
        (
            "pro: {",
            "pro: {plan: free, ",
            "a",
            plan,
            PartlyApplied,
            "cannot be set here",
        ),
        ("plans", "plan", "a", plan, Rejected, "FILE:1:1"),
    ] {
        let mut harness = Harness::new(CONFIG, FILE);
        let overrides = harness.reloader.overrides.clone();
        let version = overrides.last_reload().unwrap().version;
        harness.reload(&FILE.replace(old, new));
        assert_eq!(harness.source_of_limit(id), source, "{new}");
        assert_eq!(overrides.last_reload().unwrap().result, result, "{new}");
        let rejected = harness.rejected(id);
        assert!(rejected.contains(problem), "{rejected}");
        assert_eq!(harness.rejected("other").is_empty(), result != Rejected);
        harness.reload(FILE);
        let reload = overrides.last_reload().unwrap();
        assert_eq!((reload.result, reload.version), (Applied, version));
        assert_eq!(overrides.rejected(None), []);
    }
}

#[test]
fn tenants_and_defaults_cannot_select_a_plan() {
    assert!(crate::UserDocument::from_request(br#"{"plan": "pro"}"#).is_err());
    let root = settings::read_str("c", "overrides: {defaults: {plan: pro}}").unwrap();
    assert!(OverridesSources::from_config(&root, &OverridesConfig::default()).is_err());
}

#[test]
fn removed_plans_without_tenants_do_not_accumulate() {
    let mut harness = Harness::new(CONFIG, FILE);
    harness.store("stored", &json!({"plan": "pro"}));
    for number in 0..50 {
        harness.reload(&format!("plans: {{p{number}: {{}}}}"));
    }
    assert_eq!(harness.limit("stored"), 20);
    assert!(
        harness
            .reloader
            .overrides
            .0
            .snapshot
            .load()
            .layers
            .plans
            .len()
            <= 21
    );
}

#[test]
fn destination_is_shown_without_its_defaults_and_secrets() {
    let list = "[{url: 'http://h', basic_auth: {username: u, password: p}}]";
    let file = format!("overrides: {{a: {{metrics_generator: {{remote_write: {list}}}}}}}");
    let written = Harness::new(CONFIG, &file)
        .explained("a", "remote_write")
        .written;
    let want =
        json!([{"url": "<secret>", "basic_auth": {"username": "u", "password": "<secret>"}}]);
    assert_eq!(written, Some(want));
}

#[test]
fn names_the_settings_of_a_plan_that_a_tenant_would_not_get() {
    let harness = Harness::new(CONFIG, FILE);
    let limit = |limit: u64| json!({"metrics_generator": {"max_active_series": limit}});
    let path = "metrics_generator.max_active_series";
    for (id, document, want) in [
        ("a", json!({}), ""),
        ("a", limit(5), path),
        ("b", json!({}), path),
        ("b", limit(10), ""),
    ] {
        let overrides = &harness.reloader.overrides;
        let paths = overrides.overridden_in_plan(&tenant(id), "free", &document);
        assert_eq!(paths.concat(), want, "{id} {document}");
    }
}

#[test]
fn value_that_gives_a_tenant_less_than_its_plan_gets_a_warning() {
    let file = "plans:
  free: {metrics_generator: {max_active_series: 10}}
  pro: {metrics_generator: {max_active_series: 20, processors: [span-metrics, service-graphs]}}
  top: {metrics_generator: {max_active_series: 0}}
overrides:
  '*': {plan: free}
  entry: {metrics_generator: {max_active_series: 5}}";
    let limit = |limit: u64| json!({"max_active_series": limit});
    let fewer = json!({"processors": ["span-metrics"]});
    for (name, id, plan, generator, want) in [
        ("lower", "a", Some("pro"), limit(15), "pro, which has 20"),
        ("plan of all", "a", None, limit(5), "free, which has 10"),
        ("equal", "a", Some("pro"), limit(20), ""),
        ("higher", "a", Some("free"), limit(15), ""),
        ("no limit", "a", Some("pro"), limit(0), ""),
        (
            "plan without a limit",
            "a",
            Some("top"),
            limit(15),
            "top, which has no limit",
        ),
        ("no plan", "a", Some(""), limit(1), ""),
        (
            "processors",
            "a",
            Some("pro"),
            fewer,
            "pro, which has service-graphs",
        ),
        (
            "entry after an order",
            "entry",
            Some("pro"),
            json!({}),
            "pro, which has 20",
        ),
        ("entry and plan in one file", "entry", None, json!({}), ""),
        ("replaced entry", "entry", Some("pro"), limit(30), ""),
    ] {
        let harness = Harness::new(CONFIG, file);
        let mut document = json!({"metrics_generator": generator});
        if let Some(plan) = plan {
            document["plan"] = json!(plan);
        }
        harness.store(id, &document);
        let warnings = harness.reloader.overrides.warnings(None);
        let found = warnings.iter().filter_map(|it| {
            let rest = it
                .message
                .strip_prefix("holds the tenant below its plan ")?;
            let setting = it.below_plan.as_ref().unwrap();
            let (path, value) = setting.split_once(": ").unwrap();
            let key = path.strip_prefix("metrics_generator.").unwrap();
            assert_eq!(value, generator.get(key).unwrap_or(&json!(5)).to_string());
            rest.split(';').next()
        });
        assert_eq!(String::from_iter(found), want, "{name}");
    }
}

#[test]
fn warning_about_a_value_below_the_plan_follows_the_plan() {
    let mut harness = Harness::new(CONFIG, FILE);
    harness.store(
        "c",
        &json!({"metrics_generator": {"max_active_series": 15}}),
    );
    for (limit, want) in [("10", ""), ("16", "- max_active_series"), ("15", "")] {
        harness.reload(&FILE.replace("10", limit));
        assert_eq!(harness.warned(Some("c")).concat(), want, "{limit}");
    }
}

#[test]
fn settings_before_a_change_lack_concurrent_changes_of_other_layers() {
    let harness = Harness::new(CONFIG, FILE);
    let limit = |limit: u64| json!({"metrics_generator": {"max_active_series": limit}});
    let (overrides, id) = (&harness.reloader.overrides, tenant("c"));
    harness.store("c", &limit(71));
    let candidate = overrides.with_own_layer(&id, None);
    harness.store("c", &limit(72));
    for (changed, want) in [(ChangedLayer::Api, 71), (ChangedLayer::Operator, 72)] {
        let mut before = overrides.explain_before(&candidate, &id, changed).unwrap();
        before.retain(|it| it.path == "metrics_generator.max_active_series");
        assert_eq!(before[0].value, want);
    }
}
