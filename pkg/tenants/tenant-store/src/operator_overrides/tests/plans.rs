//! Plans in the store.

use api::backup::BackupPart;
use overrides::LayerName;

use super::inherited_headers::{generator, headers, request, start, to};
use super::*;
use crate::Tombstone;

const NO_PLANS: &str = "overrides: {}";

fn key(plan: &str) -> TenantId {
    TenantId::of_plan(plan).unwrap()
}

fn named(settings: &Value, name: &str) -> ChangeRequest {
    ChangeRequest {
        name: Some(name.to_owned()),
        ..request(settings, None)
    }
}

fn undo(name: &str) -> OperatorChange {
    OperatorChange::Undo(UndoRequest {
        name: name.to_owned(),
        ..UndoRequest::default()
    })
}

fn deletion() -> OperatorChange {
    OperatorChange::DeletePlan(named(&json!({}), "tidy"))
}

fn rollback(version: Option<u64>) -> OperatorChange {
    OperatorChange::Rollback(RollbackRequest {
        version,
        ..RollbackRequest::default()
    })
}

fn limit(value: u64) -> Value {
    generator(series(value))
}

impl Process {
    async fn change_plan(&self, change: OperatorChange) -> Result<ChangeResponse, String> {
        let changed = self
            .api
            .change(&key("pro"), &change, None, Attribution::default())
            .await;
        changed.map_err(|error| error.to_string())
    }

    async fn create_plan(&self, settings: Value) -> Result<ChangeResponse, String> {
        self.change_plan(OperatorChange::CreatePlan(named(&settings, "new")))
            .await
    }

    async fn patch_plan(
        &self,
        settings: Value,
        hours: Option<u64>,
    ) -> Result<ChangeResponse, String> {
        self.change_plan(OperatorChange::Patch(request(&settings, hours)))
            .await
    }

    async fn select(&self, plan: &str) {
        self.patch(json!({"plan": plan}), None).await.unwrap();
    }

    fn limit(&self) -> u64 {
        self.overrides.for_tenant(&acme()).max_active_series
    }

    /// Returns the record of a change that has passed its checks, and is not written yet.
    async fn checked(&self, key: &TenantId, change: OperatorChange) -> Loaded {
        let mut loaded = self.api.records.load(key).await.unwrap();
        let entry = self.api.propose(key, &loaded, &change, None).unwrap().entry;
        let id = change.entry_id(1).unwrap();
        loaded.record.push(Entry { id, ..entry });
        loaded
    }
}

#[tokio::test]
async fn plan_has_the_preview_expiry_and_undo_of_a_tenant() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    assert!(
        process
            .patch_plan(limit(1), None)
            .await
            .unwrap_err()
            .contains("no plan")
    );
    assert!(process.create_plan(limit(100)).await.unwrap().stored);
    assert!(!process.create_plan(limit(100)).await.unwrap().stored);
    let again = OperatorChange::CreatePlan(request(&limit(1), None));
    assert!(
        process
            .change_plan(again)
            .await
            .unwrap_err()
            .contains("exists already")
    );
    process.select("pro").await;
    assert_eq!(
        (process.limit(), process.overrides.tenants()),
        (100, vec![acme()])
    );

    let raise = OperatorChange::Patch(named(&limit(200), "raise"));
    let preview = process
        .api
        .dry_run(&key("pro"), &raise, None)
        .await
        .unwrap();
    assert_eq!(
        json!(preview.response.in_force),
        json!([{"path": "metrics_generator.max_active_series", "before": 100, "after": 200}])
    );
    assert_eq!(preview.response.plan.unwrap().tenants, 1);
    let config = preview.layer.config(&process.overrides, &acme()).unwrap();
    assert_eq!((config.max_active_series, process.limit()), (200, 100));

    process.change_plan(raise).await.unwrap();
    process.patch_plan(limit(300), Some(2)).await.unwrap();
    assert_eq!([process.limits_at(1).0, process.limits_at(2).0], [300, 200]);
    process.change_plan(undo("raise")).await.unwrap();
    assert_eq!(process.limit(), 100);
    assert_eq!(
        Value::from(process.api.read(&key("pro")).await.unwrap().0.settings),
        limit(100)
    );
}

#[tokio::test]
async fn no_change_removes_a_plan_that_a_tenant_has_or_gets_back() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    process.create_plan(limit(100)).await.unwrap();
    process
        .patch_plan(generator(json!({"max_active_entities": 5})), None)
        .await
        .unwrap();
    // The other node has not seen the tenant.
    let other = start(storage.path(), NO_PLANS).await;
    process.select("pro").await;
    for hours in [None, Some(2)] {
        if hours.is_some() {
            process.patch(json!({"plan": ""}), hours).await.unwrap();
        }
        for removal in [deletion(), undo("new"), rollback(Some(0))] {
            let error = other.change_plan(removal).await.unwrap_err();
            assert!(error.contains("in use by acme"), "{error}");
        }
    }
    assert_eq!(process.api.read(&key("pro")).await.unwrap().0.version, 2);
    process.select("").await;
    other.change_plan(undo("new")).await.unwrap();
    assert_eq!(other.api.plans().former, ["pro"]);
    assert!(
        other
            .api
            .read(&key("pro"))
            .await
            .unwrap()
            .0
            .settings
            .is_empty()
    );
    let error = process
        .patch(json!({"plan": "pro"}), None)
        .await
        .unwrap_err();
    assert!(error.contains("was deleted"), "{error}");
    other.change_plan(rollback(None)).await.unwrap();
    process.select("pro").await;
    assert_eq!(process.limits_at(0), (100, 5));
}

#[tokio::test]
async fn plan_survives_the_race_of_its_deletion_with_a_tenant_in_either_order() {
    for is_deletion_first in [true, false] {
        let storage = tempfile::tempdir().unwrap();
        let deleter = start(storage.path(), NO_PLANS).await;
        deleter.create_plan(limit(100)).await.unwrap();
        let mover = start(storage.path(), NO_PLANS).await;
        let removal = deleter.checked(&key("pro"), deletion()).await;
        let selection = OperatorChange::Patch(request(&json!({"plan": "pro"}), None));
        let selection = mover.checked(&acme(), selection).await;
        if is_deletion_first {
            assert!(deleter.api.commit(&key("pro"), removal).await.unwrap());
            assert!(mover.api.commit(&acme(), selection).await.unwrap());
        } else {
            assert!(mover.api.commit(&acme(), selection).await.unwrap());
            let result = deleter.api.commit(&key("pro"), removal).await;
            assert!(matches!(result, Err(UserOverridesError::PlanInUse(_))));
        }
        let restarted = start(storage.path(), NO_PLANS).await;
        assert_eq!(
            (restarted.overrides.plans(), restarted.limit()),
            (vec!["pro".to_owned()], 100)
        );
        // The deletion that was taken back does not make this one a repetition.
        restarted.select("").await;
        assert!(restarted.change_plan(deletion()).await.unwrap().stored);
    }
}

#[tokio::test]
async fn tenant_keeps_the_settings_of_a_deleted_plan_after_a_crash_and_without_the_store() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    process.create_plan(limit(100)).await.unwrap();
    let removal = process.checked(&key("pro"), deletion()).await;
    process.select("pro").await;
    process
        .api
        .records
        .publish(&key("pro"), removal)
        .await
        .unwrap();
    process.api.follower().save();
    let store = storage.path().join("overrides");
    fs::remove_dir_all(&store).unwrap();
    fs::write(&store, "not a directory").unwrap();
    let restarted = start(storage.path(), NO_PLANS).await;
    assert!(!restarted.layers.has_read_store());
    assert_eq!(restarted.limit(), 100);
    let rejected = restarted.overrides.rejected(Some(&acme()));
    assert!(rejected[0].reason.contains("was deleted"), "{rejected:?}");
}

#[tokio::test]
async fn values_of_the_api_lie_on_top_of_a_plan_of_the_file() {
    let storage = tempfile::tempdir().unwrap();
    let file = "{plans: {pro: {metrics_generator: {max_active_series: 5, max_active_entities: 6}}}, overrides: {'*': {plan: pro}}}";
    let process = start(storage.path(), file).await;
    let plan = process
        .patch_plan(limit(100), None)
        .await
        .unwrap()
        .plan
        .unwrap();
    assert_eq!(
        (plan.in_file, plan.in_api, plan.is_default),
        (true, false, true)
    );
    assert_eq!(process.limits_at(0), (100, 6));
    let explained = process.overrides.explain(&acme()).unwrap();
    let setting = explained
        .iter()
        .find(|it| it.value == 100 && it.layer == LayerName::StoredPlan)
        .unwrap();
    assert_eq!(
        (
            setting.plan.as_deref(),
            &setting.place,
            setting.layer.to_string()
        ),
        (Some("pro"), &None, "plan".to_owned())
    );
    let error = process.change_plan(deletion()).await.unwrap_err();
    assert!(error.contains(r#"in use by the entry "*""#), "{error}");
    process.change_plan(rollback(Some(0))).await.unwrap();
    assert_eq!(process.limits_at(0), (5, 6));
}

#[tokio::test]
async fn plan_obeys_the_rules_for_secrets_and_files() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    let destination = |key: &str| {
        generator(
            json!({"remote_write": [{"url": "https://a", "authorization": {key: "/canary"}}]}),
        )
    };
    for (settings, path) in [
        (headers(json!({"Authorization": "canary"})), "Authorization"),
        (destination("credentials"), "credentials"),
        (destination("credentials_file"), "credentials_file"),
        (json!({"plan": "other"}), "cannot be set in a plan"),
    ] {
        let error = process.create_plan(settings).await.unwrap_err();
        assert!(error.contains(path) && !error.contains("canary"), "{error}");
    }
    process
        .create_plan(headers(json!({"Authorization": {"secret": "key"}})))
        .await
        .unwrap();
    process.select("pro").await;
    assert_eq!(process.sent_headers(), "Authorization=named");
    let error = process.patch(to("https://theirs"), None).await.unwrap_err();
    assert!(error.contains("Authorization from the plan"), "{error}");
}

#[tokio::test]
async fn server_of_a_plan_gets_no_header_of_any_file() {
    let storage = tempfile::tempdir().unwrap();
    let file = "overrides:
      '*': {metrics_generator: {remote_write_headers: {Authorization: file-of-all}}}
      acme: {metrics_generator: {remote_write_headers: {x-key: file-of-entry}}}";
    let process = start(storage.path(), file).await;
    let error = process.create_plan(to("https://theirs")).await.unwrap_err();
    assert!(error.contains(r#"Authorization from "*""#), "{error}");
    let mut settings = to("https://theirs");
    settings["metrics_generator"]["remote_write_headers"] = json!({"Authorization": ""});
    process.create_plan(settings).await.unwrap();
    let error = process
        .patch(json!({"plan": "pro"}), None)
        .await
        .unwrap_err();
    assert!(error.contains("x-key from the tenant's entry"), "{error}");
    let hidden = process.patch_plan(generator(json!({"remote_write": null})), Some(1));
    assert!(hidden.await.unwrap_err().contains("cannot be temporary"));

    process
        .patch_plan(generator(json!({"remote_write": null})), None)
        .await
        .unwrap();
    process.select("pro").await;
    assert_eq!(process.sent_headers(), "x-key=file-of-entry");
    for hours in [None, Some(2)] {
        if hours.is_some() {
            process.patch(json!({"plan": ""}), hours).await.unwrap();
        }
        let error = process
            .patch_plan(to("https://theirs"), None)
            .await
            .unwrap_err();
        assert!(
            error.contains("x-key") && error.contains("the tenant acme"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn change_of_a_plan_is_checked_with_the_settings_of_each_tenant() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    process.create_plan(limit(100)).await.unwrap();
    process.select("pro").await;
    process.patch(to("https://theirs"), None).await.unwrap();
    process
        .set(
            json!({"separate_environments": true, "max_active_series": 150}),
            None,
        )
        .await;
    for (settings, cause) in [
        (
            headers(json!({"Authorization": {"secret": "key"}})),
            "Authorization from the plan",
        ),
        (
            generator(json!({"registry": {"external_labels": {"environment": "a"}}})),
            "external_labels.environment",
        ),
    ] {
        let error = process.patch_plan(settings, None).await.unwrap_err();
        assert!(
            error.contains(cause) && error.contains("the tenant acme"),
            "{error}"
        );
    }
    let warnings = process.patch_plan(limit(200), None).await.unwrap().warnings;
    assert!(
        warnings.len() == 1
            && warnings[0].starts_with("For the tenant acme: metrics_generator.max_active_series"),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn import_keeps_a_plan_in_use_that_the_backup_has_as_deleted() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let old = start(directories[0].path(), NO_PLANS).await;
    let new = start(directories[1].path(), NO_PLANS).await;
    let copy = async |key: &TenantId| {
        let part = BackupPart {
            content: old.api.export(key).await.unwrap(),
            ..BackupPart::default()
        };
        let plan = new
            .api
            .plan_import(key, &part, Tombstone::default())
            .await
            .unwrap();
        new.api
            .import(key, &plan, &Attribution::default())
            .await
            .unwrap();
        plan.response
    };
    old.create_plan(limit(100)).await.unwrap();
    copy(&key("pro")).await;
    new.select("pro").await;
    old.change_plan(deletion()).await.unwrap();
    let response = copy(&key("pro")).await;
    assert!(
        response.invalid_settings.is_empty() && response.warnings[0].contains("in use by acme"),
        "{response:?}"
    );
    assert_eq!((new.overrides.plans().len(), new.limit()), (1, 100));
}

#[tokio::test]
async fn index_of_a_large_store_has_the_plans() {
    let storage = tempfile::tempdir().unwrap();
    let store = storage.path().join("overrides");
    for number in 0..500 {
        fs::create_dir_all(store.join(format!("filler-{number}"))).unwrap();
    }
    let writer = start(storage.path(), NO_PLANS).await;
    let reader = start(storage.path(), NO_PLANS).await;
    assert!(store.join("@index").exists());
    writer.create_plan(limit(100)).await.unwrap();
    writer.select("pro").await;
    let lists = |process: &Process| process.api.follower().metrics.lists.get();
    let before = lists(&reader);
    reader.api.follower().poll().await.unwrap();
    assert_eq!((reader.limit(), lists(&reader)), (100, before));

    fs::remove_file(storage.path().join(applied_layer::COPY_FILE)).unwrap();
    let new = start(storage.path(), NO_PLANS).await;
    assert_eq!((new.limit(), lists(&new)), (100, 0));
}

#[tokio::test]
async fn change_of_a_tenant_is_checked_with_the_plan_that_another_node_has_just_changed() {
    let secret = headers(json!({"Authorization": {"secret": "key"}}));
    let destination = || OperatorChange::Patch(request(&to("https://theirs"), None));
    let selection = OperatorChange::Patch(request(&json!({"plan": "pro"}), None));
    let in_file = "plans: {pro: {}}";
    for (file, has_left, change) in [
        (NO_PLANS, false, destination()),
        (in_file, false, destination()),
        (
            "{plans: {pro: {}}, overrides: {'*': {plan: pro}}}",
            false,
            destination(),
        ),
        (in_file, true, selection),
        (NO_PLANS, true, rollback(None)),
        (NO_PLANS, true, undo("leave")),
    ] {
        let storage = tempfile::tempdir().unwrap();
        let stale = start(storage.path(), file).await;
        stale.create_plan(limit(100)).await.unwrap();
        if !file.contains('*') {
            stale.select("pro").await;
        }
        if has_left {
            stale.change(destination()).await.unwrap();
            let leave = named(&json!({"plan": ""}), "leave");
            stale.change(OperatorChange::Patch(leave)).await.unwrap();
        }
        let other = start(storage.path(), file).await;
        other.patch_plan(secret.clone(), None).await.unwrap();
        let result = format!("{:?}", stale.change(change.clone()).await);
        assert!(
            result.contains("Authorization from the plan"),
            "{file}, {change:?}: {result}"
        );
    }
}

#[tokio::test]
async fn header_of_a_plan_cannot_be_hidden_for_a_time_with_its_block() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    let secret = headers(json!({"Authorization": {"secret": "key"}}));
    process.create_plan(secret).await.unwrap();
    let error = process.patch_plan(generator(Value::Null), Some(1)).await;
    assert!(error.unwrap_err().contains("cannot be temporary"));
    for value in [json!([]), json!(""), json!("null")] {
        let result = process.patch_plan(generator(value), Some(1)).await;
        assert!(result.is_err(), "{result:?}");
    }
}

#[tokio::test]
async fn tenant_gets_no_plan_that_a_node_would_ignore() {
    let storage = tempfile::tempdir().unwrap();
    let mut process = start(storage.path(), "plans: {free: {}}").await;
    process.create_plan(limit(100)).await.unwrap();
    process.select("pro").await;
    process.api = process.api.with_nodes_without_plans(vec!["g2".to_owned()]);
    process.set(series(200), None).await;
    process.select("free").await;
    for error in [
        process
            .patch(json!({"plan": "pro"}), None)
            .await
            .unwrap_err(),
        process
            .patch(json!({"plan": "pro"}), Some(1))
            .await
            .unwrap_err(),
        process.roll_back(None).await.unwrap_err().to_string(),
        process.patch_plan(limit(1), None).await.unwrap_err(),
    ] {
        assert!(error.contains("ignore them: g2."), "{error}");
    }
}

#[tokio::test]
async fn deletion_that_cannot_be_checked_says_that_it_is_stored() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    process.create_plan(limit(100)).await.unwrap();
    let removal = process.checked(&key("pro"), deletion()).await;
    fs::create_dir_all(record_file(storage.path())).unwrap();
    process.api.follower().refresh(acme()).await;
    let error = process.api.commit(&key("pro"), removal).await.unwrap_err();
    assert!(
        error.to_string().starts_with("the plan is deleted"),
        "{error}"
    );
    assert_eq!(process.api.plans().former, ["pro"]);
}

#[tokio::test]
async fn change_that_would_not_have_its_effect_on_a_plan_fails() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    let fails = async |change: OperatorChange, part: &str| {
        let error = process.change_plan(change).await.unwrap_err();
        assert!(error.contains(part), "{error}");
    };
    let raise = || OperatorChange::Patch(named(&limit(200), "raise"));
    fails(rollback(Some(0)), "no plan").await;
    process.create_plan(limit(100)).await.unwrap();
    process.change_plan(raise()).await.unwrap();
    process.change_plan(deletion()).await.unwrap();
    assert!(!process.change_plan(deletion()).await.unwrap().stored);
    let creation = OperatorChange::CreatePlan(named(&limit(100), "new"));
    fails(creation, "choose another name").await;
    fails(raise(), "no plan").await;
    process.change_plan(rollback(None)).await.unwrap();
    fails(deletion(), "choose another name").await;

    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), "plans: {pro: {}}").await;
    process.create_plan(limit(100)).await.unwrap();
    let warnings = process.change_plan(deletion()).await.unwrap().warnings;
    assert!(warnings.concat().contains("so it stays"), "{warnings:?}");
}

#[tokio::test]
async fn restore_is_checked_with_the_plan_that_another_node_has_just_changed() {
    let storage = tempfile::tempdir().unwrap();
    let stale = start(storage.path(), NO_PLANS).await;
    stale.create_plan(limit(100)).await.unwrap();
    stale.select("pro").await;
    let destination = OperatorChange::Patch(request(&to("https://theirs"), None));
    stale.change(destination).await.unwrap();
    let part = api::backup::BackupPart {
        content: stale.api.export(&acme()).await.unwrap(),
        ..Default::default()
    };
    stale.layers.delete_tenant(&acme()).await.unwrap();
    let other = start(storage.path(), NO_PLANS).await;
    let secret = headers(json!({"Authorization": {"secret": "key"}}));
    other.patch_plan(secret, None).await.unwrap();
    let known = crate::Tombstone {
        deleted_ms: 7,
        allowed_ms: 0,
    };
    let (tenant, author) = (acme(), Attribution::default());
    let plan = stale
        .api
        .plan_restore(&tenant, &part, known, false, &author);
    let invalid = format!("{:?}", plan.await.unwrap().response.invalid_settings);
    assert!(invalid.contains("Authorization from the plan"), "{invalid}");
}

#[tokio::test]
async fn header_is_withheld_after_the_race_of_a_plan_with_a_tenant() {
    let secret = || headers(json!({"Authorization": {"secret": "key"}}));
    let dropped = || headers(json!({"Authorization": ""}));
    let patch = |settings: Value| OperatorChange::Patch(request(&settings, None));
    let keyed = "{metrics_generator: {remote_write_headers: {Authorization: file}}}";
    let plain = "plans: {pro: {}}".to_owned();
    let of_plan = format!("plans: {{pro: {keyed}}}");
    let of_all = format!("{{plans: {{pro: {{}}}}, overrides: {{'*': {keyed}}}}}");
    for (name, file, earlier, change) in [
        ("a new header", &plain, Some(limit(1)), patch(secret())),
        ("the first record", &plain, None, patch(secret())),
        (
            "an uncovered header",
            &of_plan,
            Some(dropped()),
            rollback(Some(0)),
        ),
        (
            "a header for all",
            &of_all,
            Some(dropped()),
            patch(headers(Value::Null)),
        ),
    ] {
        let storage = tempfile::tempdir().unwrap();
        let process = start(storage.path(), file).await;
        process.select("pro").await;
        if let Some(settings) = earlier {
            process.patch_plan(settings, None).await.unwrap();
        }
        let of_plan = process.checked(&key("pro"), change).await;
        let of_tenant = process.checked(&acme(), patch(to("https://theirs"))).await;
        for (key, loaded) in [(acme(), of_tenant), (key("pro"), of_plan)] {
            assert!(process.api.commit(&key, loaded).await.unwrap());
        }
        for node in [&process, &start(storage.path(), file).await] {
            assert_eq!(node.sent_headers(), "", "{name}");
            let warnings = format!("{:?}", node.overrides.warnings(Some(&acme())));
            assert!(
                warnings.contains("does not get the inherited header Authorization"),
                "{name}: {warnings}"
            );
        }
        process.patch(limit(5), None).await.unwrap();
        if *file == of_all {
            let error = process.patch(json!({"plan": ""}), None).await.unwrap_err();
            assert!(error.contains("would receive"), "{error}");
        }
        process.patch(secret(), None).await.unwrap();
        assert_eq!(process.sent_headers(), "Authorization=named", "{name}");
    }
}

#[tokio::test]
async fn no_change_of_a_plan_takes_a_header_from_a_destination_that_gets_it() {
    let storage = tempfile::tempdir().unwrap();
    let before = start(storage.path(), "plans: {pro: {}}").await;
    before.select("pro").await;
    before.patch(to("https://theirs"), None).await.unwrap();
    let file = "plans: {pro: {metrics_generator: {remote_write_headers: {X-Key: file}}}}";
    let process = start(storage.path(), file).await;
    let error = process.patch_plan(limit(1), None).await.unwrap_err();
    assert!(
        error.contains("X-Key") && error.contains("the tenant acme"),
        "{error}"
    );
    let (pro, empty) = (
        key("pro"),
        OperatorChange::Replace(request(&json!({}), None)),
    );
    let forced = (process.api).change(&pro, &empty, Some(&IfMatch::Any), Attribution::default());
    assert!(forced.await.unwrap_err().to_string().contains("X-Key"));
    assert_eq!(process.sent_headers(), "X-Key=file");
}

#[tokio::test]
async fn server_of_the_default_plan_gets_no_header_that_a_file_adds_later() {
    let storage = tempfile::tempdir().unwrap();
    let file = |headers: &str| {
        format!(
            "{{plans: {{pro: {{}}}}, overrides: {{'*': {{plan: pro, metrics_generator: {{remote_write_headers: {{{headers}}}}}}}}}}}"
        )
    };
    let before = start(storage.path(), &file("X-Scope-OrgID: id")).await;
    before.patch_plan(to("https://theirs"), None).await.unwrap();
    let process = start(storage.path(), &file("X-Scope-OrgID: id, X-Key: file")).await;
    assert_eq!(process.sent_headers(), "X-Scope-OrgID=id");
}

#[tokio::test]
async fn repeated_change_warns_if_a_rollback_has_taken_it_back() {
    let storage = tempfile::tempdir().unwrap();
    let process = start(storage.path(), NO_PLANS).await;
    let lower = || process.change(OperatorChange::Patch(named(&limit(1), "low")));
    lower().await.unwrap();
    for (version, warnings) in [(0, 1), (1, 0)] {
        process.roll_back(Some(version)).await.unwrap();
        let repeated = lower().await.unwrap();
        assert_eq!(
            (repeated.stored, repeated.warnings.len()),
            (false, warnings)
        );
    }
}
