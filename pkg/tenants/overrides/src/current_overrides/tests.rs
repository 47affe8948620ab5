use std::time::Duration;

use insta::assert_snapshot;
use telemetry::{encode_metrics, new_metrics_registry};

use super::*;
use crate::config::OverridesConfig;
use api::processors::{Processor, Processors};

mod operator;
mod plans;
mod reload;
mod restart;
mod shared_settings;
mod stored_plans;
mod warnings;

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

/// A runtime file that is reloaded when a test asks for it.
struct Harness {
    file: tempfile::NamedTempFile,
    metrics: telemetry::MetricsRegistry,
    reloader: Reloader,
}

fn sources(config: &str, file: &std::path::Path) -> OverridesSources {
    let root = settings::read_str("config.yaml", config).unwrap();
    let config = OverridesConfig {
        per_tenant_override_config: file.to_owned(),
        ..OverridesConfig::default()
    };
    OverridesSources::from_config(&root, &config).unwrap()
}

impl Harness {
    fn new(config: &str, runtime: &str) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), runtime).unwrap();
        let mut metrics = new_metrics_registry();
        let sources = sources(config, file.path());
        let metrics_of = OverridesMetrics::register(&mut metrics);
        let reloader = Reloader::new(sources, metrics_of).unwrap();
        Self {
            file,
            metrics,
            reloader,
        }
    }

    fn reload(&mut self, runtime: &str) {
        std::fs::write(self.file.path(), runtime).unwrap();
        self.reloader.reload();
    }

    fn get(&self, id: &str) -> Arc<TenantConfig> {
        self.reloader.overrides.for_tenant(&tenant(id))
    }

    fn limit(&self, id: &str) -> u64 {
        self.get(id).max_active_series
    }

    fn metric(&self, name: &str) -> String {
        let text = encode_metrics(&self.metrics);
        let line = text.lines().find(|line| line.starts_with(name)).unwrap();
        line.to_owned()
    }
}

const CONFIG: &str = "metrics_generator: {registry: {external_labels: {cluster: x}}}
overrides: {defaults: {metrics_generator: {max_active_series: 1}}}";

#[test]
fn tenant_settings_override_process_settings() {
    let harness = Harness::new(
        CONFIG,
        "overrides:
  '*': {metrics_generator: {max_active_series: 2, processors: [span-metrics]}}
  acme: {metrics_generator: {max_active_series: 3}}
  zero: {metrics_generator: {max_active_series: ~}}
",
    );
    let (other, acme) = (harness.get("other"), harness.get("acme"));
    assert_eq!(
        (
            harness.limit("other"),
            harness.limit("acme"),
            harness.limit("zero")
        ),
        (2, 3, 0)
    );
    let both = Processors::from([Processor::SpanMetrics]);
    assert_eq!((acme.processors, other.processors), (both, both));
    assert_eq!(acme.registry.external_labels["cluster"], "x");
    assert!(
        harness
            .reloader
            .overrides
            .any(|config| !config.processors.is_empty())
    );
    assert_eq!(
        harness.metric("spanmill_overrides_tenants"),
        "spanmill_overrides_tenants 2"
    );
}

#[test]
fn invalid_structure_of_the_runtime_file_prevents_the_start() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "overrids: {}
overrides:
  '*': {metrics_generator: {max_active_series: many}}
";
    std::fs::write(file.path(), text).unwrap();
    let start = || {
        Overrides::start(
            sources(CONFIG, file.path()),
            OverridesMetrics::default(),
            &TaskGroup::new(),
            &Shutdown::new(),
        )
        .map_err(|problems| {
            problems
                .to_string()
                .replace(&file.path().display().to_string(), "FILE")
        })
    };
    assert_snapshot!(start().unwrap_err(), @r#"
    FILE:1:1: overrids: unknown key; did you mean "overrides"?
      |
    1 | overrids: {}
      | ^^^^^^^^
    "#);
    std::fs::write(file.path(), text.replace("overrids: {}\n", "")).unwrap();
    assert_snapshot!(start().unwrap_err(), @r#"
    FILE:2:48: overrides.*.metrics_generator.max_active_series: "many" is not accepted; expected a whole number from 0
      |
    2 |   '*': {metrics_generator: {max_active_series: many}}
      |                                                ^^^^
    "#);
    std::fs::remove_file(file.path()).unwrap();
    assert_snapshot!(start().unwrap_err(), @r"
    config.yaml:2:1: overrides.per_tenant_override_config: FILE: cannot read the file: No such file or directory (os error 2)
      |
    2 | overrides: {defaults: {metrics_generator: {max_active_series: 1}}}
      | ^^^^^^^^^
    ");
}

#[test]
fn warns_of_a_rate_strategy_of_one_tenant() {
    let root = settings::read_str(
        "r.yaml",
        "overrides: {a: {ingestion: {rate_strategy: global, tenant_shard_size: 1}}}",
    )
    .unwrap();
    let sources = sources("overrides: {}", std::path::Path::new(""));
    let snapshot = Snapshot::resolve(&sources, Some(&root), None).unwrap();
    assert_eq!(
        snapshot.warnings,
        [
            "r.yaml:1:44: overrides.a.ingestion.rate_strategy is ignored: it is the same for all \
          tenants, and set in overrides.defaults",
            "r.yaml:1:52: overrides.a.ingestion.tenant_shard_size has no effect here and is ignored"
        ]
    );
    let ingestion = &snapshot.for_tenant(&tenant("a")).ingestion;
    assert_eq!(ingestion.rate_strategy, crate::RateStrategy::Local);
}

#[test]
fn warns_of_a_stale_duration_below_the_interval() {
    let config = "metrics_generator: {registry: {stale_duration: 20s}}";
    let sources = sources(config, std::path::Path::new(""));
    let root = "overrides: {a: {metrics_generator: {collection_interval: 30s}}, b: {}}";
    let root = settings::read_str("r.yaml", root).unwrap();
    let snapshot = Snapshot::resolve(&sources, Some(&root), None).unwrap();
    assert_eq!(
        snapshot.warnings,
        [
            "r.yaml:1:58: overrides.a.metrics_generator.collection_interval: \
             registry.stale_duration (20s) is shorter than collection_interval (30s): series \
             without new spans end before they are collected"
        ]
    );
}

#[test]
fn tenants_without_own_destinations_share_one_list() {
    let process = "metrics_generator: {storage: {remote_write: [{url: 'http://127.0.0.1/'}]}}";
    let mut harness = Harness::new(
        process,
        "overrides:
  a: {metrics_generator: {max_active_series: 1}}
  b: {metrics_generator: {remote_write: [{url: 'http://b/'}]}}",
    );
    let [a, b, default] = ["a", "b", "c"].map(|id| harness.get(id).remote_write.clone());
    assert!(Arc::ptr_eq(&a, &default));
    assert_eq!(b[0].url.expose(), "http://b/");
    assert!(default[0].author.allowed_addresses().is_none());
    assert!(b[0].author.allowed_addresses().is_some());

    harness.reload("overrides: {b: {metrics_generator: {max_active_series: 1}}}");
    assert_eq!(harness.get("b").remote_write, default);
}

#[test]
fn destinations_in_the_runtime_file_need_an_allowed_address() {
    let runtime = "overrides: {a: {metrics_generator: {remote_write: [{url: 'http://[::1]/'}]}}}";
    let mut harness = Harness::new("{}", "overrides: {}");
    harness.reload(runtime);
    assert!(harness.get("a").remote_write.is_empty());

    let file = tempfile::NamedTempFile::new().unwrap();
    let config = OverridesConfig {
        per_tenant_override_config: file.path().to_owned(),
        remote_write_allowed_addresses: serde_json::from_str("[\"loopback\"]").unwrap(),
        ..OverridesConfig::default()
    };
    let root = settings::read_str("config.yaml", "{}").unwrap();
    let sources = OverridesSources::from_config(&root, &config).unwrap();
    let snapshot = Snapshot::from_text(&sources, Some(runtime), None).unwrap();
    assert_eq!(snapshot.for_tenant(&tenant("a")).remote_write.len(), 1);
}

#[test]
fn check_reports_invalid_entries_that_a_start_tolerates() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "overrides:
  a: {metrics_generator: {max_active_series: many}}
  a/b: {}
  b: {metrics_generator: {max_active_series: 2}}
";
    std::fs::write(file.path(), text).unwrap();
    let sources = sources(CONFIG, file.path());
    let problems = crate::inspect(&sources)
        .and_then(|found| found.entry_problems.or(found.warnings))
        .unwrap_err()
        .to_string();
    let problems = problems.replace(&file.path().display().to_string(), "FILE");
    assert_snapshot!(problems, @r#"
    FILE:2:46: overrides.a.metrics_generator.max_active_series: "many" is not accepted; expected a whole number from 0
      |
    2 |   a: {metrics_generator: {max_active_series: many}}
      |                                              ^^^^
    FILE:3:3: overrides.a/b: tenant id has the character '/'; letters, digits and !-_.*'() are allowed
      |
    3 |   a/b: {}
      |   ^^^
    "#);
    let overrides = Overrides::start(
        sources,
        OverridesMetrics::default(),
        &TaskGroup::new(),
        &Shutdown::new(),
    )
    .unwrap();
    let limit = |id| overrides.for_tenant(&tenant(id)).max_active_series;
    assert_eq!([limit("a"), limit("b")], [1, 2]);
}

#[test]
fn expands_environment_variables_in_the_runtime_file_only_with_the_flag() {
    let text = "overrides: {a: {metrics_generator: {max_active_series: '${SPANMILL_NOT_SET:5}'}}}";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text.replace('\'', "")).unwrap();
    let mut sources = sources(CONFIG, file.path());
    sources.expand_env(true);
    let read = sources.read().unwrap();
    let snapshot = Snapshot::from_text(&sources, read.as_deref(), None).unwrap();
    assert_eq!(snapshot.for_tenant(&tenant("a")).max_active_series, 5);
    sources.expand_env(false);
    assert!(
        sources
            .read()
            .unwrap()
            .unwrap()
            .contains("${SPANMILL_NOT_SET:5}")
    );
}

#[test]
fn rejects_unknown_forwarders() {
    let resolve = |defaults: &str, entries: &str| {
        let mut sources = sources(defaults, std::path::Path::new(""));
        sources.set_forwarders(["store".to_owned(), "copy".to_owned()]);
        let root = settings::read_str("r.yaml", entries).unwrap();
        Snapshot::resolve(&sources, Some(&root), None)
    };
    let snapshot = resolve(
        "overrides: {defaults: {forwarders: [store]}}",
        "overrides: {a: {forwarders: [store, none]}, b: {forwarders: [copy]}}",
    )
    .unwrap();
    assert_eq!(
        snapshot.rejections.entry_problems().summary(),
        "r.yaml:1:37: overrides.a.forwarders[1]: there is no forwarder \"none\" in distributor.forwarders"
    );
    // There is no earlier valid entry.
    assert!(snapshot.for_tenant(&tenant("a")).forwarders.is_empty());
    assert_eq!(snapshot.for_tenant(&tenant("b")).forwarders, ["copy"]);
    let wrong = resolve(
        "overrides: {defaults: {forwarders: [none]}}",
        "overrides: {}",
    );
    assert_eq!(
        wrong.unwrap_err().summary(),
        "forwarders[0]: there is no forwarder \"none\" in distributor.forwarders"
    );
}

/// Its samples must not go to the default destination.
#[test]
fn tenant_without_any_valid_entry_sends_no_samples() {
    let config = "metrics_generator: {storage: {remote_write: [{url: 'http://all'}]}}";
    let own = "remote_write: [{url: 'https://own.example'}]";
    for wrong in ["forwarders: [none]", "no_such_key: 1"] {
        let entry = format!("overrides: {{a: {{metrics_generator: {{{own}}}, {wrong}}}, b: {{}}}}");
        let mut harness = Harness::new(config, &entry);
        let to = |harness: &Harness, id| harness.get(id).remote_write.len();
        assert_eq!((to(&harness, "a"), to(&harness, "b")), (0, 1), "{wrong}");
        let is_known = |harness: &Harness, id| {
            let overrides = &harness.reloader.overrides;
            overrides.are_destinations_known(&tenant(id))
        };
        assert!(!is_known(&harness, "a") && is_known(&harness, "b"));
        harness.reload(&format!(
            "overrides: {{a: {{metrics_generator: {{{own}}}}}}}"
        ));
        assert!(to(&harness, "a") == 1 && is_known(&harness, "a"));
        // A tenant that had no entry keeps the defaults.
        harness.reload(&format!("overrides: {{c: {{{wrong}}}}}"));
        assert!(to(&harness, "c") == 1 && is_known(&harness, "c"));
    }
}

#[test]
fn warns_once_of_a_key_without_effect_in_many_entries() {
    let root = settings::read_str(
        "r.yaml",
        "overrides:
  a: {compaction: {x: 1}, ingestion: {tenant_shard_size: 2}, metrics_generator: {ring_size: 2, max_active_series: 1}}
  b: {ingestion: {tenant_shard_size: 2}, metrics_generator: {forwarder: {workers: 1}}}
  c: {read: , ingestion: {tenant_shard_size: 2}}",
    );
    let sources = sources("{}", std::path::Path::new(""));
    let snapshot = Snapshot::resolve(&sources, Some(&root.unwrap()), None).unwrap();
    assert_eq!(
        snapshot.warnings,
        [
            "r.yaml:2:7: overrides.a.compaction has no effect here and is ignored",
            "r.yaml:2:39: overrides.a.ingestion.tenant_shard_size has no effect here and is \
             ignored, in 3 entries",
            "r.yaml:3:62: overrides.b.metrics_generator.forwarder has no effect here and is ignored",
        ]
    );
}

#[test]
fn warns_of_dimensions_with_equal_labels() {
    let root = settings::read_str(
        "r.yaml",
        "overrides: {a: {metrics_generator: {processor: {span_metrics: {dimensions: [a.b, c, a_b]}}}}}",
    );
    let sources = sources("{}", std::path::Path::new(""));
    let snapshot = Snapshot::resolve(&sources, Some(&root.unwrap()), None).unwrap();
    assert_eq!(
        snapshot.warnings,
        [
            "r.yaml:1:85: overrides.a.metrics_generator.processor.span_metrics.dimensions[2]: \
             results in the label a_b, which dimensions[0] has already; the last one is used"
        ]
    );
}

#[test]
fn names_the_deciding_layer_of_each_setting() {
    let harness = Harness::new(
        "metrics_generator:
  registry: {collection_interval: 5s, external_labels: {cluster: x, zone: z}}
  processor: {service_graphs: {wait: 3s}}
overrides:
  defaults: {metrics_generator: {max_active_series: 1, trace_id_label_name: id}}
",
        "overrides:
  '*': {metrics_generator: {processors: [span-metrics], registry: {external_labels: {zone: y}}}}
  a:
    metrics_generator:
      trace_id_label_name:
      processor: {service_graphs: null}
      remote_write_headers: {X-Key: hunter2}
",
    );
    let overrides = &harness.reloader.overrides;
    let explained = overrides.explain(&tenant("a")).unwrap();
    let file = harness.file.path().display().to_string();
    let of = |path: &str| {
        let found = explained.iter().find(|found| found.path == path).unwrap();
        let place = found.place.clone().unwrap_or_default();
        format!(
            "{} {} {}",
            found.value,
            found.layer,
            place.replace(&file, "FILE")
        )
    };
    for (path, want) in [
        (
            "metrics_generator.collection_interval",
            "\"5s\" metrics_generator config.yaml:2:14",
        ),
        (
            "metrics_generator.max_active_series",
            "1 overrides.defaults config.yaml:5:34",
        ),
        (
            "metrics_generator.processors",
            "[\"span-metrics\"] * FILE:2:29",
        ),
        (
            "metrics_generator.registry.external_labels.cluster",
            "\"x\" metrics_generator config.yaml:2:57",
        ),
        (
            "metrics_generator.registry.external_labels.zone",
            "\"y\" * FILE:2:86",
        ),
        (
            "metrics_generator.trace_id_label_name",
            "\"traceID\" built-in FILE:5:7",
        ),
        (
            "metrics_generator.processor.service_graphs.wait",
            "\"10s\" built-in FILE:6:19",
        ),
        (
            "metrics_generator.remote_write_headers.X-Key",
            "\"<secret>\" tenant FILE:7:30",
        ),
        ("metrics_generator.disable_collection", "false built-in "),
    ] {
        assert_eq!(of(path), want, "{path}");
    }
    for ignored in ["ingestion.tenant_shard_size", "metrics_generator.forwarder"] {
        assert!(
            !explained
                .iter()
                .any(|found| found.path.starts_with(ignored)),
            "{ignored}"
        );
    }
    let paths: std::collections::BTreeSet<_> = explained.iter().map(|found| &found.path).collect();
    assert_eq!(paths.len(), explained.len());
    assert_eq!(overrides.tenants(), [tenant("a")]);
}

#[test]
fn value_of_a_preset_is_explained_by_the_key_that_chose_it() {
    let harness = Harness::new(
        "metrics_generator: {compatibility: tempo}",
        "overrides:
  '*': {metrics_generator: {processor: {span_metrics: {metric_names: agent}}}}
  a: {metrics_generator: {ingestion_time_range_slack: 2m, preset: low-cost}}
",
    );
    let explained = harness.reloader.overrides.explain(&tenant("a")).unwrap();
    for (key, want) in [
        (
            "processor.service_graphs.use_span_links",
            "false metrics_generator 1",
        ),
        ("processor.service_graphs.wait", "\"10s\" built-in "),
        (
            "processor.span_metrics.span_name_label",
            "\"operation\" * 2",
        ),
        ("processor.query_metrics_delay", "\"2m\" tenant 3"),
        ("sample_interval", "\"1m\" tenant 3"),
        ("generate_native_histograms", "\"native\" tenant 3"),
        ("native_histogram_bucket_factor", "2.0 tenant 3"),
    ] {
        let path = format!("metrics_generator.{key}");
        let found = explained.iter().find(|found| found.path == path).unwrap();
        let line = found.place.as_ref().and_then(|it| it.rsplit(':').nth(1));
        let line = line.unwrap_or_default();
        assert_eq!(format!("{} {} {line}", found.value, found.layer), want);
    }
}
