//! The generated files are current and valid, and the mixin can be configured.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use spanmill_integration::prometheus::promtool;
use spanmill_integration::python;
use tempfile::TempDir;

use super::operations;

const CHECK: &str = "check_dashboards.py";

#[tokio::test]
async fn generated_files_are_current() -> anyhow::Result<()> {
    let script = "../../operations/mixin/generate.py";
    python::run(script, &["--check"]).await.map(drop)
}

#[tokio::test]
async fn dashboards_match_the_schemas_of_grafana() -> anyhow::Result<()> {
    let directory = operations("grafana/dashboards");
    let printed = python::run(CHECK, &[directory.to_str().unwrap()]).await?;
    ensure!(printed.starts_with("8 dashboards"), "{printed}");
    Ok(())
}

/// Text to replace in the dashboard for services, replacement, and expected message.
const MISTAKES: [(&str, &str, &str); 7] = [
    ("\"fillOpacity\"", "\"fillopacity\"", "fillopacity"),
    (
        "\"placement\": \"bottom\"",
        "\"placement\": \"top\"",
        "'top'",
    ),
    ("\"reqps\"", "\"requests\"", "unit requests"),
    ("\"timeseries\"", "\"lines\"", "panel type lines"),
    ("/d/spanmill-service?", "/d/gone?", "dashboard gone"),
    (
        "-service?var-service=",
        "-service?var-name=",
        "variable name",
    ),
    ("\"name\": \"prefix\"", "\"name\": \"p\"", "$prefix"),
];

#[tokio::test]
async fn check_of_dashboards_finds_mistakes() -> anyhow::Result<()> {
    let directory = TempDir::new()?;
    let original = |name| operations(&format!("grafana/dashboards/spanmill-{name}.json"));
    std::fs::copy(original("service"), directory.path().join("service.json"))?;
    let mut text = std::fs::read_to_string(original("services"))?;
    for (right, wrong, _) in MISTAKES {
        ensure!(text.contains(right), "{right}");
        // The first panel gets the other mistakes, which an unknown type would hide.
        let at = match right {
            "\"timeseries\"" => text.rfind(right),
            _ => text.find(right),
        };
        text.replace_range(at.unwrap()..at.unwrap() + right.len(), wrong);
    }
    std::fs::write(directory.path().join("services.json"), text)?;
    let result = python::run(CHECK, &[directory.path().to_str().unwrap()]).await;
    let problems = result.err().context("no problem found")?.to_string();
    for (_, _, message) in MISTAKES {
        ensure!(problems.contains(message), "no {message} in {problems}");
    }
    Ok(())
}

#[tokio::test]
async fn mixin_has_the_alerts_and_follows_its_settings() -> anyhow::Result<()> {
    let settings = "spanmillSelector: 'job=~\"tracing/.+\"', spanmillTenantLabel: 'team'";
    let mixin = mixin(settings).await?;
    let alerts = std::fs::read_to_string(operations("prometheus/alerts.yaml"))?;
    let alerts = alerts.replace("job=\"spanmill\"", "job=~\"tracing/.+\"");
    ensure!(mixin["alerts"] == serde_saphyr::from_str::<Value>(&alerts)?);
    let services = mixin["dashboards"]["spanmill-services.json"].to_string();
    ensure!(services.contains("team=~") && !services.contains("tenant=~"));
    let rules = mixin["rules"].to_string();
    ensure!(rules.contains("by (team, ") && !rules.contains("tenant"));

    let directory = TempDir::new()?;
    std::fs::write(directory.path().join("rules.json"), rules)?;
    promtool(directory.path(), &["check", "rules", "rules.json"]).await
}

/// By default, spanmill has no traces to which exemplars could link.
#[test]
fn example_trace_store_is_not_spanmill() -> anyhow::Result<()> {
    let text = std::fs::read_to_string(operations("grafana/datasources.yaml"))?;
    let sources: Value = serde_saphyr::from_str(&text)?;
    for source in sources["datasources"].as_array().unwrap() {
        let url = reqwest::Url::parse(source["url"].as_str().unwrap())?;
        ensure!(url.port() != Some(3200), "{url}");
    }
    Ok(())
}

/// Returns the `dashboards`, `rules` and `alerts` of the mixin with these fields in `_config`.
pub(super) async fn mixin(settings: &str) -> anyhow::Result<Value> {
    let program = format!(
        "local m = (import 'mixin.libsonnet') + {{_config+:: {{{settings}}}}};
         {{dashboards: m.grafanaDashboards, rules: m.prometheusRules, alerts: m.prometheusAlerts}}"
    );
    let directory = operations("mixin");
    let arguments = [directory.to_str().unwrap(), &program];
    let printed = python::run("evaluate_jsonnet.py", &arguments).await?;
    Ok(serde_json::from_str(&printed)?)
}
