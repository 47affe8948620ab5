//! Changes of the runtime file while the process runs.

use super::*;

#[test]
fn reload_changes_only_the_edited_tenant() {
    let mut harness = Harness::new(
        CONFIG,
        "overrides: {a: {metrics_generator: {max_active_series: 5}}, b: {}}",
    );
    let (a, b, c) = (harness.get("a"), harness.get("b"), harness.get("c"));
    assert!(Arc::ptr_eq(&a, &harness.get("a")));

    harness.reload("overrides: {a: {metrics_generator: {max_active_series: 6}}, c: {}}");
    assert_eq!(harness.limit("a"), 6);
    assert!(!Arc::ptr_eq(&a, &harness.get("a")));
    assert!(Arc::ptr_eq(&b, &harness.get("b")));
    assert!(Arc::ptr_eq(&c, &harness.get("c")));
}

#[test]
fn broken_file_keeps_the_last_valid_overrides() {
    let good = "overrides: {a: {metrics_generator: {max_active_series: 5}}}";
    let mut harness = Harness::new(CONFIG, good);
    let failed = |harness: &Harness| harness.metric("spanmill_overrides_reload_failed");
    assert_eq!(failed(&harness), "spanmill_overrides_reload_failed 0");

    harness.reload("overrides: {a: {metrics_generator: {max_active_series: many}}}");
    assert_eq!(failed(&harness), "spanmill_overrides_reload_failed 1");
    assert_eq!(harness.limit("a"), 5);

    harness.reload(good);
    assert_eq!(failed(&harness), "spanmill_overrides_reload_failed 0");

    std::fs::remove_file(harness.file.path()).unwrap();
    harness.reloader.reload();
    assert_eq!(failed(&harness), "spanmill_overrides_reload_failed 1");
    assert_eq!(harness.limit("a"), 5);
}

#[test]
fn overrides_follow_the_file_until_shutdown() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        file.path(),
        "overrides: {a: {metrics_generator: {max_active_series: 5}}}",
    )
    .unwrap();
    let mut sources = sources(CONFIG, file.path());
    sources.period = Duration::from_millis(5);
    let (tasks, shutdown) = (TaskGroup::new(), Shutdown::new());
    let overrides =
        Overrides::start(sources, OverridesMetrics::default(), &tasks, &shutdown).unwrap();
    assert_eq!(overrides.for_tenant(&tenant("a")).max_active_series, 5);

    std::fs::write(
        file.path(),
        "overrides: {a: {metrics_generator: {max_active_series: 6}}}",
    )
    .unwrap();
    while overrides.for_tenant(&tenant("a")).max_active_series != 6 {
        std::thread::yield_now();
    }
    shutdown.trigger();
    while tasks.running() > 0 {
        std::thread::yield_now();
    }
}

#[test]
fn invalid_entry_keeps_its_last_valid_state_and_affects_no_other_tenant() {
    let mut harness = Harness::new(
        CONFIG,
        "overrides:
  a: {metrics_generator: {max_active_series: 5, processors: [span-metrics]}}
  b: {metrics_generator: {max_active_series: 6}}",
    );
    let gauges = |harness: &Harness| {
        [
            "spanmill_overrides_reload_failed",
            "spanmill_overrides_refused_entries",
        ]
        .map(|name| harness.metric(name).replace(name, ""))
    };
    assert_eq!(gauges(&harness), [" 0", " 0"]);

    harness.reload(
        "overrides:
  '*': {metrics_generator: {processors: [host-info], disable_collection: true}}
  a: {metrics_generator: {max_active_series: many}}
  b: {metrics_generator: {max_active_series: 7}}
  new: {metrics_generator: {trace_id_label_name: 1-}}
  a/b: {}",
    );
    assert_eq!(gauges(&harness), [" 1", " 2"]);
    let a = harness.get("a");
    assert_eq!(a.max_active_series, 5);
    assert_eq!(a.processors, Processors::from([Processor::SpanMetrics]));
    // Weaker layers still apply.
    assert!(a.disable_collection);
    assert_eq!(harness.limit("b"), 7);
    assert_eq!(harness.get("new"), harness.get("other"));

    harness.reload("overrides: {a: {metrics_generator: {max_active_series: 8}}}");
    assert_eq!(gauges(&harness), [" 0", " 0"]);
    assert_eq!(harness.limit("a"), 8);
}

#[test]
fn reads_a_changed_file_before_the_period_ends() {
    let mut harness = Harness::new(CONFIG, "overrides: {}");
    harness.reloader.sources.period = Duration::from_secs(3600);
    harness.reloader.check_file(CHECK_INTERVAL);
    let longer = "overrides: {a: {metrics_generator: {max_active_series: 5}}}";
    std::fs::write(harness.file.path(), longer).unwrap();
    // The file may still be being written.
    for want in [1, 5] {
        harness.reloader.check_file(CHECK_INTERVAL);
        assert_eq!(harness.limit("a"), want);
    }
    harness.reload("");
    assert_eq!(harness.limit("a"), 5);
    harness.reload(longer);

    // Like a mounted volume: a new file with the same length and time.
    let modified = std::fs::metadata(harness.file.path()).unwrap().modified();
    let other = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(other.path(), longer.replace('5', "6")).unwrap();
    other.as_file().set_modified(modified.unwrap()).unwrap();
    std::fs::rename(other.path(), harness.file.path()).unwrap();
    harness.reloader.check_file(CHECK_INTERVAL);
    assert_eq!(harness.limit("a"), 6);
}

#[test]
fn reads_an_unchanged_file_once_per_period() {
    let text =
        |limit| format!("overrides: {{a: {{metrics_generator: {{max_active_series: {limit}}}}}}}");
    let mut harness = Harness::new(CONFIG, &text(5));
    harness.reloader.sources.period = 2 * CHECK_INTERVAL;
    harness.reloader.check_file(2 * CHECK_INTERVAL);
    let stamp = harness
        .file
        .as_file()
        .metadata()
        .unwrap()
        .modified()
        .unwrap();
    std::fs::write(harness.file.path(), text(6)).unwrap();
    harness.file.as_file().set_modified(stamp).unwrap();
    harness.reloader.check_file(CHECK_INTERVAL);
    assert_eq!(harness.limit("a"), 5);
    harness.reloader.check_file(CHECK_INTERVAL);
    assert_eq!(harness.limit("a"), 6);
}

#[test]
fn entry_with_an_unknown_forwarder_keeps_the_previous_entry() {
    let mut harness = Harness::new(
        CONFIG,
        "overrides: {a: {metrics_generator: {max_active_series: 5}}}",
    );
    harness
        .reload("overrides: {a: {forwarders: [new], metrics_generator: {max_active_series: 6}}}");
    assert_eq!(harness.limit("a"), 5);
    harness.reload("overrides: {a: {metrics_generator: {max_active_series: 7}}}");
    assert_eq!(harness.limit("a"), 7);
}

/// A tenant changes its own settings while a reload is running.
#[test]
fn reload_keeps_a_concurrent_change_of_a_tenant() {
    let mut harness = Harness::new(CONFIG, "overrides: {}");
    let overrides = harness.reloader.overrides.clone();
    let layer = |text: &str| {
        let node = settings::read_str("api", text).unwrap();
        let layer = Layer::from_overrides(&node, "", crate::Author::Operator);
        Some(Arc::new(layer.unwrap()))
    };
    let set = |id: &str, layer| overrides.set_api_layers(vec![(tenant(id), layer)]);
    set(
        "gone",
        layer("metrics_generator: {disable_collection: true}"),
    );
    let before = overrides.0.snapshot.load_full();
    let reloaded =
        Snapshot::from_text(&harness.reloader.sources, Some("{}"), Some(&before)).unwrap();
    set("gone", None);
    set(
        "new",
        layer("metrics_generator: {disable_collection: true}"),
    );
    harness.store("raised", &operator::limit(9));
    harness.reloader.apply(reloaded);
    assert_eq!(harness.limit("raised"), 9);
    let is_off = |id: &str| harness.get(id).disable_collection;
    assert_eq!((is_off("gone"), is_off("new")), (false, true));
}

#[test]
fn reload_checks_and_merges_only_changed_tenants_although_all_lines_move() {
    let text = "plans: {free: {ingestion: {burst_size_bytes: 11}}, pro: {}}
overrides:
  '*': {metrics_generator: {processors: [span-metrics]}}
  edited: {metrics_generator: {registry: {external_labels: {v: 1.1}}}}
  on-free: {plan: free}
  same: {plan: pro, metrics_generator_max_active_series: 5}";
    let mut harness = Harness::new(CONFIG, text);
    let before = harness.reloader.overrides.0.snapshot.load_full();
    let text = format!(
        "# A new line\n{}",
        text.replace("11", "12").replace("1.1", "1.10")
    );
    let sources = &harness.reloader.sources;
    let after = Snapshot::from_text(sources, Some(&text), Some(&before)).unwrap();
    let work = ["edited", "on-free", "same"].map(tenant).map(|id| {
        let [old, new] = [&*before, &after].map(|snapshot| &snapshot.layers.by_tenant[&id].saved);
        let is_merged = !Arc::ptr_eq(before.for_tenant(&id), after.for_tenant(&id));
        (!Arc::ptr_eq(old, new), is_merged)
    });
    assert_eq!(work, [(true, true), (false, true), (false, false)]);
    harness.reloader.apply(after);
    assert_eq!(harness.source_of_limit("same"), "5 tenant, line 7");
    assert_eq!(harness.get("edited").registry.external_labels["v"], "1.10");
}

#[test]
fn empty_file_keeps_the_entry_for_all_tenants() {
    let runtime = "overrides: {'*': {metrics_generator: {max_active_series: 2}}}";
    let mut harness = Harness::new(CONFIG, runtime);
    for empty in ["", "\u{feff}\r\n"] {
        harness.reload(empty);
        assert_eq!(harness.limit("acme"), 2, "{empty:?}");
    }
}
