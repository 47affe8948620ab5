//! Starts with an invalid runtime file.

use std::fs;
use std::path::Path;

use super::*;

const SAVED: &str = "last-valid-overrides.json";
const INVALID_ENTRY: &str = "overrides: {a: {typo: 1}}";

fn start(directory: &Path, text: &str, saves_secrets: bool) -> Result<Overrides, Problems> {
    let file = directory.join("r.yaml");
    fs::write(&file, text).unwrap();
    let mut sources = sources(CONFIG, &file).saving_in(directory.to_owned());
    sources.saves_secrets = saves_secrets;
    let metrics = OverridesMetrics::register(&mut new_metrics_registry());
    Ok(Reloader::new(sources, metrics)?.overrides)
}

fn entry(name: &str, destination: &str) -> String {
    let settings = format!("{{max_active_series: 7, remote_write: [{{{destination}}}]}}");
    format!("overrides: {{'{name}': {{metrics_generator: {settings}}}}}")
}

#[test]
fn limits_always_survive_and_destinations_unless_they_have_secrets() {
    for (name, destination, saves_secrets, survives) in [
        (
            "token in a file",
            "url: 'http://h', bearer_token_file: t, headers: {X-Scope-OrgID: a}",
            false,
            true,
        ),
        (
            "token",
            "url: 'http://h', bearer_token: canary",
            false,
            false,
        ),
        (
            "header",
            "url: 'http://h', headers: {name: canary}",
            false,
            false,
        ),
        ("query", "url: 'http://h/?key=canary'", false, false),
        (
            "allowed token",
            "url: 'http://h', bearer_token: canary",
            true,
            true,
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let start = |text: &str| start(directory.path(), text, saves_secrets).unwrap();
        let valid = start(&entry("a", destination)).for_tenant(&tenant("a"));
        let saved = fs::read_to_string(directory.path().join(SAVED)).unwrap();
        assert_eq!(saved.contains("canary"), saves_secrets, "{name}");
        for text in [INVALID_ENTRY, "overrides: [", "", INVALID_ENTRY] {
            let overrides = start(text);
            let config = overrides.for_tenant(&tenant("a"));
            assert_eq!(config.max_active_series, 7, "{name}: {text}");
            assert_eq!(config == valid, survives, "{name}: {text}");
            assert_eq!(
                overrides.are_destinations_known(&tenant("a")),
                survives,
                "{name}: {text}"
            );
        }
        assert_eq!(
            start(&entry("a", destination)).for_tenant(&tenant("a")),
            valid,
            "{name}"
        );
    }
}

#[test]
fn invalid_file_stops_the_start_if_the_destination_of_all_tenants_is_not_saved() {
    let directory = tempfile::tempdir().unwrap();
    start(
        directory.path(),
        &entry("*", "url: 'http://h', bearer_token: t"),
        false,
    )
    .unwrap();
    assert!(start(directory.path(), "overrides: [", false).is_err());
}

#[test]
fn file_has_its_format_and_an_unknown_one_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, path) = (directory.path(), directory.path().join(SAVED));
    start(directory, &entry("a", "url: 'http://h'"), false).unwrap();
    let saved = fs::read_to_string(&path).unwrap();
    let portable = saved.replace(directory.to_str().unwrap(), "/etc");
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "last-valid-overrides");
    format.check(1, portable.as_bytes()).unwrap();
    // The second one is the copy of another runtime file.
    for other in [
        saved.replace(r#""format":1"#, r#""format":3"#),
        portable,
        "{".to_owned(),
    ] {
        fs::write(&path, other).unwrap();
        assert!(start(directory, "overrides: [", false).is_err());
        assert!(start(directory, "overrides: {}", false).is_ok());
    }
}

#[test]
fn files_of_all_formats_are_read() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "last-valid-overrides");
    for (version, kept) in format.kept().unwrap() {
        let directory = tempfile::tempdir().unwrap();
        let kept = String::from_utf8(kept).unwrap();
        let kept = kept.replace("/etc", directory.path().to_str().unwrap());
        fs::write(directory.path().join(SAVED), kept).unwrap();
        let overrides = start(directory.path(), "overrides: [", false).unwrap();
        let state = |id| {
            let config = overrides.for_tenant(&tenant(id));
            let has_destinations = overrides.are_destinations_known(&tenant(id));
            (config.max_active_series, has_destinations)
        };
        assert_eq!(state("a"), (7, true), "{version}");
        if version >= 2 {
            let document = serde_json::json!({"plan": "pro"});
            overrides.set_operator_documents(vec![(tenant("b"), Some(document))]);
            assert_eq!(state("b"), (8, false), "{version}");
        }
    }
}

const PLANS: &str = "plans:
  1.10: {metrics_generator: {max_active_series: 7}}
  pro: {metrics_generator: {max_active_series: 8, remote_write_headers: {X-Key: canary}}}
overrides: {a: {plan: 1.10}}";

#[test]
fn broken_and_removed_plans_survive_restarts() {
    let directory = tempfile::tempdir().unwrap();
    let start = |text: &str| start(directory.path(), text, false).unwrap();
    start(PLANS);
    let saved = fs::read_to_string(directory.path().join(SAVED)).unwrap();
    assert!(!saved.contains("canary"));
    let portable = saved.replace(directory.path().to_str().unwrap(), "/etc");
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "last-valid-overrides");
    format.check(2, portable.as_bytes()).unwrap();

    let (broken, removed) = (
        PLANS.replace("series", "serie"),
        "overrides: {a: {plan: 1.10}}",
    );
    for text in [&broken, removed, "overrides: [", removed, PLANS] {
        let overrides = start(text);
        let document = serde_json::json!({"plan": "pro"});
        overrides.set_operator_documents(vec![(tenant("b"), Some(document))]);
        for (id, limit, has_destinations) in [("a", 7, true), ("b", 8, text == PLANS)] {
            let id = tenant(id);
            assert_eq!(overrides.for_tenant(&id).max_active_series, limit);
            assert_eq!(
                overrides.are_destinations_known(&id),
                has_destinations,
                "{text}"
            );
            assert_eq!(overrides.rejected(Some(&id)).is_empty(), text == PLANS);
        }
    }
}
