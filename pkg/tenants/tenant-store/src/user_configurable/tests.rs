mod overlapping_requests;
mod polling;

use std::time::Duration;

use futures_util::FutureExt as _;
use lifecycle::Shutdown;
use overrides::{LayerName, OverridesConfig, OverridesMetrics, OverridesSources};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::TenantStoreMetrics;
use api::processors::{Processor, Processors};

/// Processes that share a directory and a runtime file.
struct Host {
    store: TempDir,
    runtime_file: tempfile::NamedTempFile,
}

/// One of the processes.
struct Process {
    overrides: Overrides,
    api: UserOverrides,
    registry: telemetry::MetricsRegistry,
    tasks: TaskGroup,
    shutdown: Shutdown,
}

impl Host {
    fn new(runtime: &str) -> Self {
        let runtime_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(runtime_file.path(), runtime).unwrap();
        Self {
            store: tempfile::tempdir().unwrap(),
            runtime_file,
        }
    }

    async fn start(&self, config: serde_json::Value) -> Process {
        let text = "overrides: {defaults: {metrics_generator: {max_active_series: 7}}}";
        let root = settings::read_str("config.yaml", text).unwrap();
        let of_overrides = OverridesConfig {
            per_tenant_override_config: self.runtime_file.path().to_owned(),
            ..OverridesConfig::default()
        };
        let sources = OverridesSources::from_config(&root, &of_overrides).unwrap();
        let mut registry = telemetry::new_metrics_registry();
        let metrics = OverridesMetrics::register(&mut registry);
        let store_metrics = TenantStoreMetrics::register(&mut registry);
        let (tasks, shutdown) = (TaskGroup::new(), Shutdown::new());
        let overrides = Overrides::start(sources, metrics, &tasks, &shutdown).unwrap();
        let config: UserConfigurableConfig = serde_json::from_value(config).unwrap();
        let dependencies = StoredLayersDependencies {
            storage: self.store.path(),
            overrides: &overrides,
            metrics: &store_metrics,
            clock: &model::Clock::system(),
            tasks: &tasks,
            shutdown: &shutdown,
        };
        let store = Store::new(&config.client, self.store.path()).unwrap();
        let api = UserOverrides::start(&config, store, None, dependencies).await;
        Process {
            overrides,
            api,
            registry,
            tasks,
            shutdown,
        }
    }

    /// Returns the path of a tenant's file in the store.
    fn file(&self, id: &str) -> std::path::PathBuf {
        let directory = self.store.path().join(tenant(id).directory());
        directory.join("overrides.json")
    }
}

impl Process {
    async fn replace(
        &self,
        id: &str,
        document: serde_json::Value,
        if_match: &str,
    ) -> Result<Changed, UserOverridesError> {
        let change = Change::Replace(document.to_string().into());
        let if_match = Some(IfMatch::parse(if_match));
        self.api
            .change(&tenant(id), change, if_match, false, None, |_| ())
            .await
    }

    async fn patch(
        &self,
        id: &str,
        patch: serde_json::Value,
        if_match: Option<&Version>,
    ) -> Result<Changed, UserOverridesError> {
        let change = Change::Patch(patch.to_string().into());
        let if_match = if_match.map(|version| IfMatch::parse(&version.to_string()));
        self.api
            .change(&tenant(id), change, if_match, false, None, |_| ())
            .await
    }

    fn interval(&self, id: &str) -> Duration {
        let config = self.overrides.for_tenant(&tenant(id));
        config.collection_interval
    }

    fn metric(&self, name: &str) -> String {
        let text = telemetry::encode_metrics(&self.registry);
        let name = format!("spanmill_overrides_{name} ");
        let line = text.lines().find_map(|line| line.strip_prefix(&name));
        line.unwrap().to_owned()
    }

    async fn end(self) {
        self.shutdown.trigger();
        assert!(self.tasks.join(Duration::from_secs(30)).await.is_empty());
    }
}

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

fn interval(seconds: u64) -> serde_json::Value {
    json!({"metrics_generator": {"collection_interval": format!("{seconds}s")}})
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_cannot_take_a_label_of_its_operator() {
    let host = Host::new(
        "overrides:
  '*': {metrics_generator: {registry: {external_labels: {environment: eu}}}}
  known: {metrics_generator: {separate_environments: true}}
  free: {metrics_generator: {registry: {external_labels: null}}}",
    );
    let process = host.start(json!({"enabled": true})).await;
    let switch = || json!({"metrics_generator": {"separate_environments": true}});
    let rejected = process.patch("a", switch(), None).await.unwrap_err();
    let advice = "rename or remove registry.external_labels.environment";
    assert!(rejected.to_string().contains(advice), "{rejected}");
    process.patch("free", switch(), None).await.unwrap();
    process.patch("known", interval(30), None).await.unwrap();
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn user_overrides_have_the_highest_priority() {
    let host = Host::new(
        "overrides:
  acme: {metrics_generator: {
    collection_interval: 20s, max_active_series: 9, processors: [span-metrics]}}",
    );
    let process = host.start(json!({"enabled": true})).await;
    let before = process.overrides.for_tenant(&tenant("acme"));
    let other = process.overrides.for_tenant(&tenant("other"));
    let document = json!({"metrics_generator": {
        "collection_interval": "30s", "processors": ["service-graphs"]}});
    let changed = process
        .replace("acme", document.clone(), "0")
        .await
        .unwrap();
    assert_eq!(changed.before, None);

    let config = process.overrides.for_tenant(&tenant("acme"));
    assert_eq!(config.collection_interval, seconds(30));
    assert_eq!(config.max_active_series, 9);
    // Processors are combined, as in Tempo 2.10.
    let both = Processors::from([Processor::SpanMetrics, Processor::ServiceGraphs]);
    assert_eq!(config.processors, both);
    assert!(Arc::ptr_eq(
        &other,
        &process.overrides.for_tenant(&tenant("other"))
    ));

    let stored = process.api.stored(&tenant("acme")).await.unwrap();
    assert_eq!(stored.document.as_json(), &document);
    let (merged, version) = process.api.merged(&tenant("acme")).unwrap();
    assert_eq!(version, Some(stored.version.clone()));
    assert_eq!(merged["metrics_generator"]["collection_interval"], "30s");
    assert_eq!(
        merged["metrics_generator"]["max_active_series"],
        json!(null)
    );
    let (settings, _) = process.api.explained(&tenant("acme")).unwrap();
    let layer = |path: &str| {
        settings
            .iter()
            .find(|found| found.path == path)
            .map(|s| s.layer)
    };
    assert_eq!(
        layer("metrics_generator.collection_interval"),
        Some(LayerName::Api)
    );
    assert_eq!(
        layer("metrics_generator.disable_collection"),
        Some(LayerName::BuiltIn)
    );
    assert_eq!(layer("metrics_generator.max_active_series"), None);
    assert!(settings.iter().all(|setting| setting.place.is_none()));

    let if_match = Some(IfMatch::Any);
    let deleted = process
        .api
        .change(
            &tenant("acme"),
            Change::Delete,
            if_match,
            false,
            None,
            |_| (),
        )
        .await;
    let deleted = deleted.unwrap();
    assert!(deleted.now.is_none());
    assert_eq!(deleted.before, Some(stored.version));
    let gone = process.api.stored(&tenant("acme")).await;
    assert!(
        matches!(gone, Err(UserOverridesError::NotFound)),
        "{gone:?}"
    );
    assert_eq!(*process.overrides.for_tenant(&tenant("acme")), *before);
    // A deletion leaves a file in the store, but the next document counts as new.
    process.replace("acme", interval(45), "0").await.unwrap();
    assert_eq!(process.interval("acme"), seconds(45));
    process.end().await;
}

#[tokio::test]
async fn change_is_reported_after_its_client_disconnected() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    let (tell, told) = oneshot::channel();
    let patch = Change::Patch(interval(45).to_string().into());
    let acme = tenant("acme");
    let changed = process
        .api
        .change(&acme, patch, None, false, None, move |changed| {
            tell.send(changed.unwrap().changes.len()).unwrap();
        });
    let (mut changed, tasks_before) = (Box::pin(changed), process.tasks.running());
    while process.tasks.running() == tasks_before {
        tokio::task::yield_now().await;
        assert!(changed.as_mut().now_or_never().is_none());
    }
    drop(changed);
    assert_eq!(told.await, Ok(1));
    assert_eq!(process.interval("acme"), seconds(45));
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_job_changes_nothing_and_delays_no_other_change() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    let acme = tenant("acme");
    let lock = process.api.0.write_locks.lock(&acme).await.unwrap();
    let (api, patch) = (
        process.api.clone(),
        Change::Patch(interval(45).to_string().into()),
    );
    let work = async move {
        scheduler::restart_deadline(Duration::from_millis(20));
        api.change(&acme, patch, None, false, None, |_| ()).await
    };
    let jobs = scheduler::Scheduler::default();
    assert!(
        jobs.run("acme", scheduler::JobClass::REQUEST, work)
            .await
            .is_err()
    );
    process.patch("globex", interval(20), None).await.unwrap();
    drop(lock);
    let changed = process.patch("acme", interval(30), None).await.unwrap();
    assert_eq!(changed.before, None);
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_the_number_of_tenants_with_overrides() {
    let host = Host::new("{}");
    let settings = json!({"enabled": true, "api": {"max_tenants": 2}});
    let process = host.start(settings.clone()).await;
    for id in ["acme", "globex"] {
        process.replace(id, interval(45), "0").await.unwrap();
    }
    let rejected = process.replace("initech", interval(45), "0").await;
    assert!(
        matches!(
            rejected,
            Err(UserOverridesError::TooManyTenants { limit: 2 })
        ),
        "{rejected:?}"
    );
    assert!(!host.file("initech").exists());
    // Tenants with settings can continue, including one that deleted its settings.
    process.replace("acme", interval(60), "*").await.unwrap();
    let (globex, any) = (tenant("globex"), Some(IfMatch::Any));
    let deleted = process
        .api
        .change(&globex, Change::Delete, any, false, None, |_| ());
    deleted.await.unwrap();
    assert!(process.replace("initech", interval(45), "0").await.is_err());
    process.replace("globex", interval(45), "0").await.unwrap();
    process.end().await;

    // Stored settings count after a restart.
    let process = host.start(settings).await;
    assert!(process.replace("initech", interval(45), "0").await.is_err());
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requires_and_checks_versions() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    let without = |change: Change| {
        process
            .api
            .change(&TENANT_A, change, None, false, None, |_| ())
    };
    static TENANT_A: std::sync::LazyLock<TenantId> = std::sync::LazyLock::new(|| tenant("a"));
    for change in [Change::Replace("{}".into()), Change::Delete] {
        let rejected = without(change).await;
        assert!(
            matches!(rejected, Err(UserOverridesError::VersionRequired)),
            "{rejected:?}"
        );
    }
    let missing = process
        .api
        .change(
            &TENANT_A,
            Change::Delete,
            Some(IfMatch::New),
            false,
            None,
            |_| (),
        )
        .await;
    assert!(
        matches!(missing, Err(UserOverridesError::NotFound)),
        "{missing:?}"
    );

    let first = process
        .replace("a", interval(30), "0")
        .await
        .unwrap()
        .now
        .unwrap();
    let again = process.replace("a", interval(31), "0").await;
    assert!(
        matches!(again, Err(UserOverridesError::VersionMismatch)),
        "{again:?}"
    );
    // Storing the same settings again results in another version.
    let text = first.version.to_string();
    let second = process.replace("a", interval(30), &text).await.unwrap();
    assert_eq!(second.before.as_ref(), Some(&first.version));
    assert!(second.changes.is_empty());
    let second = second.now.unwrap();
    assert_ne!(second.version, first.version);
    let late = process.patch("a", interval(32), Some(&first.version)).await;
    assert!(
        matches!(late, Err(UserOverridesError::VersionMismatch)),
        "{late:?}"
    );
    process
        .patch("a", interval(33), Some(&second.version))
        .await
        .unwrap();
    process.patch("a", interval(34), None).await.unwrap();
    assert_eq!(process.interval("a"), seconds(34));
    assert_eq!(process.metric("user_configurable_conflicts_total"), "2");
    assert_eq!(process.metric("user_configurable_writes_total"), "4");
    assert_eq!(process.metric("user_configurable_documents"), "1");
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_conflicts_with_the_runtime_file_if_enabled() {
    let host = Host::new(
        "overrides:
  '*': {metrics_generator: {disable_collection: true}}
  a: {metrics_generator: {collection_interval: 20s, processors: [span-metrics]}}",
    );
    let checks = json!({
        "enabled": true, "api": {"check_for_conflicting_runtime_overrides": true}});
    let process = host.start(checks).await;
    let rejected = process.patch("a", interval(30), None).await.unwrap_err();
    assert_eq!(rejected.http_status(), 409);
    assert!(
        rejected
            .to_string()
            .contains(" metrics_generator.collection_interval;"),
        "{rejected}"
    );
    let patch = json!({"metrics_generator": {
        "processors": ["host-info"], "disable_collection": false}});
    process.patch("a", patch, None).await.unwrap();
    let change = Change::Patch(interval(30).to_string().into());
    process
        .api
        .change(&tenant("a"), change, None, true, None, |_| ())
        .await
        .unwrap();
    assert_eq!(process.interval("a"), seconds(30));
    // Settings that were already set do not conflict in a later request.
    let patch = json!({"metrics_generator": {"trace_id_label_name": "id"}});
    process.patch("a", patch, None).await.unwrap();
    process.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_of_the_runtime_file_keeps_user_overrides() {
    let host = Host::new("{}");
    let process = host.start(json!({"enabled": true})).await;
    process.replace("a", interval(30), "0").await.unwrap();
    let text = "overrides: {a: {metrics_generator: {max_active_series: 3}}}";
    std::fs::write(host.runtime_file.path(), text).unwrap();
    let has_come = || {
        let config = process.overrides.for_tenant(&tenant("a"));
        config.max_active_series == 3
    };
    while !has_come() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(process.interval("a"), seconds(30));
    assert_eq!(process.overrides.tenants(), [tenant("a")]);
    process.end().await;
}
