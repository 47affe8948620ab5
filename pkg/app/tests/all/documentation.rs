//! Checks the configurations for spanmill in the documentation: they are valid, and no key is without
//! effect.

use std::path::{Path, PathBuf};

use spanmill_app::{Options, check};

/// Top-level keys of configurations for other programs: Prometheus, its adapter for Kubernetes, the
/// OpenTelemetry Collector, Jaeger, Grafana Agent and kustomize.
const OTHER_PROGRAMS: [&str; 12] = [
    "apiVersion",
    "exporters",
    "extensions",
    "global",
    "groups",
    "receivers",
    "rule_files",
    "rules",
    "scrape_configs",
    "tenants",
    "traces",
    "transform",
];
/// A value for variables in examples. It is valid as a key for gossip: 32 bytes in base64.
const SECRET: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";

#[test]
fn configurations_in_the_documentation_are_valid() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pages = vec![root.join("README.md")];
    for entry in std::fs::read_dir(root.join("docs")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            pages.extend(files_in(&path));
        }
    }
    let mut checked = 0;
    for page in pages {
        let text = std::fs::read_to_string(&page).unwrap();
        for block in text.split("\n```yaml\n").skip(1) {
            let example = block.split("\n```").next().unwrap();
            let top_level = example.lines().find(|line| !line.starts_with('#')).unwrap();
            let key = top_level.split(':').next().unwrap();
            if OTHER_PROGRAMS.contains(&key) {
                continue;
            }
            let problems = problems(key, example);
            assert_eq!(problems, [""; 0], "{}:\n{example}", page.display());
            checked += 1;
        }
    }
    assert!(checked > 20, "{checked}");
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let is_page = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    paths.filter(is_page).collect()
}

/// Returns the problems of an example, and its warnings about keys without effect.
fn problems(key: &str, example: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::write(path("example.yaml"), with_variables(example)).unwrap();
    let indented = example.replace('\n', "\n        ");
    let example_file = path("example.yaml").display().to_string();
    // Some examples are only a part of the configuration, or another file that it names.
    let config = match key {
        "span_metrics" => format!(
            "overrides:\n  defaults:\n    metrics_generator:\n      processor:\n        {indented}\n"
        ),
        "credentials" => format!("authentication: {{file: '{example_file}'}}"),
        _ if example.starts_with("# overrides.yaml") => {
            format!("overrides: {{per_tenant_override_config: '{example_file}'}}")
        }
        _ => with_variables(example),
    };
    std::fs::write(path("spanmill.yaml"), config).unwrap();
    let report = check(&Options {
        config_file: Some(path("spanmill.yaml")),
        ..Options::default()
    });
    let problems = report.problems.iter().map(|problem| problem.summary());
    // Examples name files of an installation.
    let problems = problems.filter(|problem| !problem.contains("No such file"));
    let warnings = report.warnings.into_iter();
    let ineffective = warnings.filter(|warning| warning.contains("has no effect"));
    problems.chain(ineffective).collect()
}

/// Replaces each `${NAME}` by a value.
fn with_variables(example: &str) -> String {
    let mut parts = example.split("${");
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let (_, rest) = part.split_once('}').unwrap();
        text = text + SECRET + rest;
    }
    text
}
