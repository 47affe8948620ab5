use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lifecycle::Shutdown;
use model::Clock;
use overrides::{OverridesConfig, OverridesMetrics, OverridesSources};
use serde_json::{from_value, json};

use super::*;
use crate::attribution::Action;
use crate::follower::change_notice::ChangeNotice;
use crate::record_store::applied_layer;
use crate::{AccountChange, StoredLayers, TenantStoreMetrics};

mod audit_log;
mod backup;
mod inherited_headers;
mod lineage;
mod list_edits;
mod local_copies;
mod named_changes;
mod older_store;
mod own_tokens;
mod plans;
mod recent_changes;

const HOUR_NANOS: u64 = 3_600_000_000_000;

/// A process whose tenants have a limit of 7 series by default.
struct Process {
    overrides: Overrides,
    layers: StoredLayers,
    api: OperatorOverrides,
    clock: Clock,
}

impl Process {
    async fn start(storage: &Path, hour: u64) -> Result<Self, StoreError> {
        let text = "overrides: {defaults: {metrics_generator: {max_active_series: 7}}}";
        Self::start_with(storage, hour, text, OverridesConfig::default()).await
    }

    async fn start_with(
        storage: &Path,
        hour: u64,
        text: &str,
        mut config: OverridesConfig,
    ) -> Result<Self, StoreError> {
        let root = settings::read_str("config.yaml", text).unwrap();
        (
            config.operator_api.enabled,
            config.user_configurable_overrides.enabled,
        ) = (true, true);
        let sources = OverridesSources::from_config(&root, &config).unwrap();
        let (metrics, tasks, shutdown) = (
            OverridesMetrics::default(),
            TaskGroup::new(),
            Shutdown::new(),
        );
        let overrides = Overrides::start(sources, metrics, &tasks, &shutdown).unwrap();
        let clock = Clock::manual(hour * HOUR_NANOS);
        let dependencies = StoredLayersDependencies {
            storage,
            overrides: &overrides,
            metrics: &TenantStoreMetrics::default(),
            clock: &clock,
            tasks: &tasks,
            shutdown: &shutdown,
        };
        let layers = StoredLayers::start(&config, dependencies).await;
        // The tests do the background work themselves, at known times.
        shutdown.trigger();
        assert!(tasks.join(Duration::from_secs(120)).await.is_empty());
        let layers = layers?;
        Ok(Self {
            overrides,
            api: layers.operator.clone().unwrap(),
            layers,
            clock,
        })
    }

    async fn change(&self, change: OperatorChange) -> Result<ChangeResponse, UserOverridesError> {
        let author = Attribution::new(Some("support"), "a reason").unwrap();
        self.api.change(&acme(), &change, None, author).await
    }

    async fn set(&self, generator: Value, expires_in: Option<&str>) -> ChangeResponse {
        let request =
            json!({"settings": {"metrics_generator": generator}, "expires_in": expires_in});
        self.change(OperatorChange::Patch(from_value(request).unwrap()))
            .await
            .unwrap()
    }

    async fn roll_back(&self, version: Option<u64>) -> Result<ChangeResponse, UserOverridesError> {
        self.change(OperatorChange::Rollback(RollbackRequest {
            version,
            ..RollbackRequest::default()
        }))
        .await
    }

    async fn set_own(&self, seconds: u64, author: Option<Attribution>) {
        let patch = json!({"metrics_generator": {"collection_interval": format!("{seconds}s")}});
        let (own, patch) = (
            self.layers.own.as_ref().unwrap(),
            Change::Patch(patch.to_string().into()),
        );
        own.change(&acme(), patch, None, false, author, |_| ())
            .await
            .unwrap();
    }

    async fn suspend(&self) {
        let change = AccountChange::Suspend(api::accounts::StateRequest::default());
        Box::pin(
            self.api
                .change_account(&acme(), &change, None, "", "", Attribution::default()),
        )
        .await
        .unwrap();
    }

    /// Returns the limits on series and on label sets at a time.
    fn limits_at(&self, hour: u64) -> (u64, u64) {
        self.clock.set(hour * HOUR_NANOS);
        self.api.follower().layer.expire();
        let config = self.overrides.for_tenant(&acme());
        (config.max_active_series, config.max_active_entities)
    }

    async fn history(&self) -> Vec<api::overrides::HistoryEntry> {
        self.api.read(&acme()).await.unwrap().1.entries
    }
}

fn acme() -> TenantId {
    TenantId::parse("acme").unwrap()
}

fn series(limit: u64) -> Value {
    json!({"max_active_series": limit})
}

fn record_file(storage: &Path) -> PathBuf {
    storage
        .join("overrides")
        .join(acme().directory())
        .join("operator.json")
}

#[tokio::test]
async fn expiry_only_reverts_the_keys_that_no_later_change_has_set() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    process
        .set(
            json!({"max_active_series": 200, "max_active_entities": 20}),
            Some("24h"),
        )
        .await;
    process.set(series(400), Some("1h")).await;
    process.set(json!({"max_active_entities": 30}), None).await;
    let limits = [0, 1, 23, 24].map(|hour| process.limits_at(hour));
    assert_eq!(limits, [(400, 30), (200, 30), (200, 30), (100, 30)]);
    let history = process.history().await;
    let want = json!({
        "version": 6, "time": "1970-01-02T00:00:00Z", "layer": "operator", "action": "expiry", "of_version": 2,
        "credential": null, "comment": "", "expires_at": null,
        "changes": [{"path": "metrics_generator.max_active_series", "before": 200, "after": 100}],
    });
    assert_eq!(json!(history[0]), want);
    let back = process.roll_back(Some(2)).await.unwrap();
    assert_eq!(
        (back.version, back.warnings.len(), process.limits_at(24)),
        (7, 1, (100, 0))
    );
    assert_eq!(process.history().await[1..], history);
}

#[tokio::test]
async fn temporary_removal_of_a_block_does_not_hide_later_settings() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    process.set(Value::Null, Some("1h")).await;
    process.set(json!({"max_active_entities": 30}), None).await;
    assert_eq!(
        [0, 1].map(|hour| process.limits_at(hour)),
        [(7, 30), (100, 30)]
    );
}

#[tokio::test]
async fn start_without_the_store_uses_the_copy_or_fails() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    process.set(series(200), Some("2h")).await;
    process.api.follower().save();
    let store = storage.path().join("overrides");
    fs::remove_dir_all(&store).unwrap();
    fs::write(&store, "not a directory").unwrap();
    let copy = storage.path().join(applied_layer::COPY_FILE);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), applied_layer::COPY_FILE);
    for (_, kept) in format.kept().unwrap() {
        fs::write(&copy, kept).unwrap();
        let restarted = Process::start(storage.path(), 1).await.unwrap();
        assert_eq!([1, 2].map(|hour| restarted.limits_at(hour).0), [200, 100]);
    }
    fs::remove_file(copy).unwrap();
    assert!(matches!(
        Process::start(storage.path(), 1).await,
        Err(StoreError::NoCopy(_))
    ));
}

#[tokio::test]
async fn history_keeps_100_changes_of_each_layer() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    for seconds in 20..123 {
        process.set_own(seconds, Some(Attribution::default())).await;
    }
    let history = process.history().await;
    assert_eq!(
        (history.len(), history[99].version, history[100].version),
        (101, 5, 1)
    );
    assert_eq!(history[99].changes[0].before, Some(json!("22s")));
    assert!(matches!(
        process.roll_back(Some(3)).await,
        Err(UserOverridesError::NotInHistory(3))
    ));
    assert_eq!(process.roll_back(Some(5)).await.unwrap().version, 105);
    assert_eq!(
        process
            .overrides
            .for_tenant(&acme())
            .collection_interval
            .as_secs(),
        23
    );
    assert_eq!(
        (
            process.history().await[0].of_version,
            process.limits_at(0).0
        ),
        (Some(5), 100)
    );
    process.roll_back(None).await.unwrap();
    assert_eq!(process.limits_at(0).0, 7);
}

#[tokio::test]
async fn own_settings_of_a_writer_without_history_get_an_entry() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    for (seconds, author) in [(20, None), (30, Some(Attribution::default())), (40, None)] {
        process.set_own(seconds, author).await;
    }
    let actions: Vec<_> = process
        .history()
        .await
        .into_iter()
        .map(|entry| entry.action)
        .collect();
    assert_eq!(actions, ["found", "change", "found"]);
    let hidden = process
        .set(json!({"collection_interval": "1m"}), None)
        .await;
    assert!(
        hidden.warnings[0].contains("takes precedence"),
        "{hidden:?}"
    );
}

#[tokio::test]
async fn unreadable_record_keeps_the_settings_until_it_is_replaced() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    for bytes in [r#"{"format": 3, "settings": {"permanent": {}}}"#, "{"] {
        fs::write(record_file(storage.path()), bytes).unwrap();
        process.api.records.follower.poll().await.unwrap();
        assert_eq!(
            (
                process.limits_at(0).0,
                process.overrides.rejected(Some(&acme())).len()
            ),
            (100, 1)
        );
        assert!(matches!(
            process.roll_back(Some(0)).await,
            Err(UserOverridesError::DamagedRecord(_))
        ));
    }
    let replace = OperatorChange::Replace(ChangeRequest::default());
    process
        .api
        .change(
            &acme(),
            &replace,
            Some(&IfMatch::Any),
            Attribution::default(),
        )
        .await
        .unwrap();
    assert_eq!(
        (
            process.limits_at(0).0,
            process.overrides.rejected(Some(&acme())).len()
        ),
        (7, 0)
    );
}

#[test]
fn reads_records_of_all_formats() {
    let mut record = Record::default();
    let settings = json!({
        "permanent": {"plan": "free"},
        "temporary": [{"version": 1, "expires_ms": 9_000, "edits": [{"keys": ["plan"], "value": "pro"}]}],
    });
    let author = Attribution::new(Some("support"), "a reason").unwrap();
    record.push(Entry {
        id: "a".to_owned(),
        author,
        expires_ms: Some(9_000),
        settings: from_value(settings).unwrap(),
        ..Entry::default()
    });
    record.expire(9_000);
    record.push(Entry {
        id: "c".to_owned(),
        layer: ChangedLayer::Api,
        action: Action::Rollback(0),
        replaces: Some("b".to_owned()),
        ..Entry::default()
    });
    let written = record.into_bytes(7);
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "operator.json");
    format.check(record::FORMAT, &written).unwrap();
    // The second format has an account, which a write must keep.
    for (_, kept) in format.kept().unwrap() {
        assert_eq!(record::parse::<Record>(&kept).unwrap().into_bytes(7), kept);
    }
}

#[tokio::test]
async fn notices_name_the_changed_tenants_or_say_that_some_are_missing() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set(series(100), None).await;
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "change-notice");
    format.check(2, process.layers.notice().as_bytes()).unwrap();
    let first = process.api.follower().notice();
    assert_eq!(first.since(&ChangeNotice::default()), (vec![acme()], true));
    assert_eq!(first.since(&first), (vec![], true));
    let mut later = first.clone();
    (0..100).for_each(|_| later.add(&acme()));
    assert!(!later.since(&first).1);
}

#[tokio::test]
async fn polls_list_a_store_with_an_index_while_a_node_of_an_earlier_version_runs() {
    let storage = tempfile::tempdir().unwrap();
    for number in 0..500 {
        fs::create_dir_all(storage.path().join(format!("overrides/{number}"))).unwrap();
    }
    let process = Process::start(storage.path(), 0).await.unwrap();
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "change-notice");
    let released = String::from_utf8(format.kept().unwrap().remove(0).1).unwrap();
    let follower = &process.api.records.follower;
    let empty = tempfile::tempdir().unwrap();
    let with_wrong_store = Process::start(empty.path(), 0).await.unwrap();
    for (notice, want) in [
        (process.layers.notice(), 0),
        (with_wrong_store.layers.notice(), 0),
        (released, 1),
        (String::new(), 0),
    ] {
        let before = follower.metrics.lists.get();
        process.layers.watch_writers([notice.as_str()].into_iter());
        follower.poll().await.unwrap();
        assert_eq!(follower.metrics.lists.get() - before, want, "{notice}");
    }
}

#[tokio::test]
async fn invalid_own_settings_show_as_rejected_until_they_are_valid() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set_own(20, None).await;
    let file = record_file(storage.path()).with_file_name("overrides.json");
    let valid = fs::read_to_string(&file).unwrap();
    let own = process.layers.own.as_ref().unwrap();
    for (text, want) in [("{", 1), (valid.as_str(), 0)] {
        fs::write(&file, text).unwrap();
        own.follower().poll().await.unwrap();
        let settings = process.overrides.explain(&acme()).unwrap();
        let last_valid = settings.iter().filter(|setting| setting.last_valid).count();
        assert_eq!(
            (process.overrides.rejected(None).len(), last_valid),
            (want, want)
        );
    }
}

#[tokio::test]
async fn failed_write_of_the_copy_is_repeated() {
    let storage = tempfile::tempdir().unwrap();
    let copy = storage.path().join(applied_layer::COPY_FILE);
    fs::create_dir(&copy).unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.api.follower().save();
    fs::remove_dir(&copy).unwrap();
    process.api.follower().save();
    assert!(copy.is_file());
}

#[tokio::test]
async fn values_that_would_be_misread_are_named() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let empty = process.set(json!({"remote_write_headers": {}}), None).await;
    assert!(empty.warnings[0].contains("unset it"), "{empty:?}");
    let labels = json!({"registry": {"external_labels": {"release": 1.1}}});
    let request = from_value(json!({"settings": {"metrics_generator": labels}})).unwrap();
    let error = process
        .change(OperatorChange::Patch(request))
        .await
        .unwrap_err();
    assert!(
        error
            .to_string()
            .contains("external_labels.release: is text"),
        "{error}"
    );
}

#[tokio::test]
async fn destination_that_drops_samples_gets_a_warning() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let destination = json!({
        "url": "https://destination.invalid",
        "queue_config": {"retry_on_http_429": false},
    });
    let settings = json!({"remote_write": [destination]});
    let response = process.set(settings, None).await;
    let want = "remote_write[0].queue_config.retry_on_http_429: is false, which drops samples";
    assert!(response.warnings.concat().contains(want), "{response:?}");
}

#[tokio::test]
async fn allowed_processors_limit_the_processors_of_all_layers() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let own = process.layers.own.as_ref().unwrap();
    for (key, is_accepted) in [("processors", true), ("allowed_processors", false)] {
        let patch = json!({"metrics_generator": {key: ["service-graphs"]}});
        let patch = Change::Patch(patch.to_string().into());
        let changed = own.change(&acme(), patch, None, false, None, |_| ()).await;
        assert_eq!(changed.is_ok(), is_accepted, "{key}");
    }
    for (name, allowed, want) in [
        (
            "a whole covers its parts",
            json!(["span-metrics"]),
            "span-metrics-count",
        ),
        (
            "a part of a whole",
            json!(["service-graphs-request", "host-info"]),
            "service-graphs-request",
        ),
        ("none", json!([]), ""),
        ("unset", json!(null), "service-graphs span-metrics-count"),
    ] {
        let generator =
            json!({"processors": ["span-metrics-count"], "allowed_processors": allowed});
        process.set(generator, None).await;
        let processors = process.overrides.for_tenant(&acme()).processors;
        let names = Vec::from_iter(processors.iter().map(api::processors::Processor::name));
        assert_eq!(names.join(" "), want, "{name}");
    }
}

#[tokio::test]
async fn forced_replacement_keeps_the_account_and_any_later_format() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.suspend().await;
    let replace = OperatorChange::Replace(ChangeRequest::default());
    for (bytes, is_replaced) in [(r#"{"format": 3}"#, false), ("{", true)] {
        fs::write(record_file(storage.path()), bytes).unwrap();
        let changed = process
            .api
            .change(
                &acme(),
                &replace,
                Some(&IfMatch::Any),
                Attribution::default(),
            )
            .await;
        assert_eq!(changed.is_ok(), is_replaced, "{bytes}");
        assert!(process.layers.accounts().is_suspended(&acme()));
    }
}

#[tokio::test]
async fn suspension_arrives_without_gossip_and_behind_a_hanging_request() {
    let storage = tempfile::tempdir().unwrap();
    let writer = Process::start(storage.path(), 0).await.unwrap();
    let reader = Process::start(storage.path(), 0).await.unwrap();
    writer.suspend().await;
    let store = storage.path().join("overrides");
    let notice = store
        .join("@notice")
        .join(TenantId::parse("accounts").unwrap().directory());
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "notice.json");
    format
        .check(1, &fs::read(notice.join("notice.json")).unwrap())
        .unwrap();

    // Reading a named pipe hangs until it has a writer.
    let slow = TenantId::parse("a").unwrap();
    let pipe = store.join(slow.directory()).join("operator.json");
    fs::create_dir(pipe.parent().unwrap()).unwrap();
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    writer.api.records.notice.add(&slow).await;

    let (records, accounts) = (&reader.api.records, reader.layers.accounts());
    let suspended = async {
        while !accounts.has_suspended() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        () = records.follower.run(Duration::from_secs(3_600)) => {}
        () = records.notice.follow(&records.follower, ChangeNotice::default()) => {}
        _ = tokio::time::timeout(Duration::from_secs(120), suspended) => {}
    }
    let writing = fs::File::options().read(true).write(true).open(&pipe);
    fs::remove_file(pipe).unwrap();
    drop(writing);
    assert!(accounts.is_suspended(&acme()));
}

#[tokio::test]
async fn resumption_and_deletion_are_announced_in_the_store() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let (operator, tenant) = (&process.api, acme());
    process.suspend().await;
    let (before, _) = operator.records.notice.read().await.unwrap();
    let resume = AccountChange::Resume(api::accounts::StateRequest::default());
    let resumed = operator.change_account(&tenant, &resume, None, "", "", Attribution::default());
    Box::pin(resumed).await.unwrap();
    Box::pin(operator.delete_tenant(&tenant)).await.unwrap();
    let (after, _) = operator.records.notice.read().await.unwrap();
    assert_eq!(after.since(&before), (vec![acme(), acme()], true));
}

#[tokio::test]
async fn new_token_is_announced_in_the_store() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let (operator, tenant) = (&process.api, acme());
    let issue = AccountChange::Issue(from_value(json!({"roles": ["write"]})).unwrap());
    let hash = format!("sha256:{}", "0".repeat(64));
    let issued = operator.change_account(&tenant, &issue, None, "a", &hash, Attribution::default());
    Box::pin(issued).await.unwrap();
    let (notice, _) = operator.records.notice.read().await.unwrap();
    assert!(notice.since(&ChangeNotice::default()).0.contains(&tenant));
}

#[tokio::test]
async fn accounts_outlast_a_store_that_is_not_mounted() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.suspend().await;
    let (store, follower) = (
        storage.path().join("overrides"),
        &process.api.records.follower,
    );
    follower.save();
    fs::rename(&store, storage.path().join("aside")).unwrap();
    let change = from_value(json!({"settings": {"metrics_generator": series(100)}})).unwrap();
    let changed = process.change(OperatorChange::Patch(change)).await;
    assert!(changed.is_err());
    assert!(matches!(follower.poll().await, Err(StoreError::Empty)));
    assert!(follower.fetch(acme(), None).await.is_err());
    fs::create_dir_all(&store).unwrap();
    let restarted = Process::start(storage.path(), 0).await.unwrap();
    for process in [process, restarted] {
        assert!(process.layers.accounts().is_suspended(&acme()));
    }
}

#[tokio::test]
async fn failed_change_of_an_account_is_announced_too() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.suspend().await;
    let records = &process.api.records;
    let (before, _) = records.notice.read().await.unwrap();
    let written = records.publish(&acme(), Default::default()).await;
    assert!(written.is_err());
    let (after, _) = records.notice.read().await.unwrap();
    assert_eq!(after.since(&before), (vec![acme()], true));
}

#[tokio::test]
async fn stored_notice_names_many_tenants_and_shows_that_it_was_lost() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let notice = &process.api.records.notice;
    for number in 0..20 {
        let tenant = TenantId::parse(&format!("{number:036}")).unwrap();
        notice.add(&tenant).await;
    }
    let (full, _) = notice.read().await.unwrap();
    assert_eq!(full.since(&ChangeNotice::default()).0.len(), 20);
    fs::remove_dir_all(storage.path().join("overrides/@notice")).unwrap();
    notice.add(&acme()).await;
    let (replaced, _) = notice.read().await.unwrap();
    assert_eq!(replaced.since(&full), (vec![acme()], false));
}
