use std::os::unix::fs::PermissionsExt as _;

use migration::Outcome;

use super::*;

mod inputs;

fn sample(from: Program, name: &str) -> Args {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../migration/testdata");
    Args {
        from,
        files: vec![directory.join(name)],
        select: Vec::new(),
        output: None,
        keep_listen_addresses: false,
    }
}

/// Converts a sample, and returns what `check-config` says about the result.
fn findings(from: Program, name: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("spanmill.yaml");
    let Conversion { config, report } = convert(&sample(from, name)).unwrap();
    std::fs::write(&file, config).unwrap();
    let checked = app::check(&app::Options {
        config_file: Some(file),
        expand_env: report.to_string().contains("--config.expand-env"),
        ..app::Options::default()
    });
    let problems = checked.problems.iter().map(settings::Problem::summary);
    problems.chain(checked.warnings).collect()
}

#[test]
fn check_config_accepts_the_result_for_tempo_without_warnings() {
    assert_eq!(findings(Program::Tempo, "tempo.yaml"), [""; 0]);
}

#[test]
fn all_defaults_of_tempo_leave_only_the_missing_processors() {
    let complete = "../../../pkg/app/testdata/tempo-status-config.yaml";
    let findings = findings(Program::Tempo, complete);
    assert!(
        matches!(&findings[..], [only] if only.contains("no tenant has a processor")),
        "{findings:?}"
    );
    let report = convert(&sample(Program::Tempo, complete)).unwrap().report;
    assert!(
        report.to_string().contains("processors: none is enabled"),
        "{report}"
    );
}

#[test]
fn check_config_accepts_the_results_for_collectors_without_warnings() {
    for (from, name) in [
        (Program::Alloy, "alloy-full.alloy"),
        (Program::AgentFlow, "agent-flow-otlp.river"),
        (Program::AgentStatic, "agent-static.yaml"),
        (Program::Otelcol, "otelcol-remote-write.yaml"),
        (Program::Otelcol, "otelcol-operator.yaml"),
    ] {
        assert_eq!(findings(from, name), [""; 0], "{name}");
    }
}

#[test]
fn convert_leaves_out_keys_of_destinations_without_effect() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let tempo = "metrics_generator:
  storage:
    remote_write:
      - url: http://h
        send_exemplars: false
        queue_config:
          capacity: 1
          max_shards: 7
";
    std::fs::write(&file, tempo).unwrap();
    let name = file.path().to_str().unwrap();
    let Conversion { config, .. } = convert(&sample(Program::Tempo, name)).unwrap();
    let settings = config.lines().filter(|it| !it.trim().starts_with('#'));
    let settings: String = settings.collect();
    let kept = ["send_exemplars", "capacity", "max_shards"].map(|key| settings.contains(key));
    assert_eq!(kept, [false, false, true], "{config}");
}

#[test]
fn convert_keeps_retry_on_http_429_and_warns_like_check_config() {
    const WARNING: &str = "queue_config.retry_on_http_429: is false, which drops samples";
    let alloy = include_str!("../../../migration/testdata/alloy-full.alloy");
    for (value, warnings) in [(true, 0), (false, 1)] {
        let tempo = format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: 'http://h', queue_config: {{retry_on_http_429: {value}}}}}]}}}}"
        );
        let alloy = alloy.replace(
            "queue_config {",
            &format!("queue_config {{\nretry_on_http_429 = {value}"),
        );
        for (from, text) in [(Program::Tempo, tempo), (Program::Alloy, alloy)] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            let name = file.path().to_str().unwrap();
            let Conversion { config, report } = convert(&sample(from, name)).unwrap();
            assert!(
                config.contains(&format!("retry_on_http_429: {value}")),
                "{config}"
            );
            let report = report.to_string();
            assert_eq!(report.matches(WARNING).count(), warnings, "{report}");
            // Alloy's URL is a variable, which the check would find unset.
            if matches!(from, Program::Tempo) {
                let found = findings(from, name).join("\n");
                assert_eq!(found.matches(WARNING).count(), warnings, "{found}");
            }
        }
    }
}

#[test]
fn tempo_keeps_only_the_settings_that_spanmill_uses() {
    let Conversion { config, report } = convert(&sample(Program::Tempo, "tempo.yaml")).unwrap();
    assert_eq!(
        config,
        r#"# Converted from a configuration of Tempo by spanmillctl.
# It needs --config.expand-env.
server:
  http_listen_port: ${SHOP_HTTP_PORT:-3200}
  http_listen_address: "127.0.0.1"
  grpc_listen_address: "127.0.0.1"
distributor:
  receivers:
    otlp:
      protocols:
        grpc:
          endpoint: "127.0.0.1:4317"
        http:
          endpoint: "127.0.0.1:4318"
metrics_generator:
  registry:
    external_labels:
      source: tempo
      version: 1.10
  storage:
    path: "./generator/wal"
    remote_write:
      - url: "http://prometheus:9090/api/v1/write"
        basic_auth:
          username: shop
          password: hunter2
  compatibility: tempo
  processor:
    service_graphs:
      observe_absent_side: true
overrides:
  metrics_generator_processors: [service-graphs, span-metrics]
"#
    );
    let lines = |outcome| -> Vec<_> {
        let notes = report.notes().iter().filter(|note| note.outcome == outcome);
        notes.filter_map(|note| note.line).collect()
    };
    assert_eq!(lines(Outcome::NotNeeded), [2, 13, 16, 19, 30]);
    assert_eq!(lines(Outcome::ToDo), [5, 14, 25]);
}

#[test]
fn the_output_file_is_private_and_never_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("spanmill.yaml");
    let mut args = sample(Program::Tempo, "tempo.yaml");
    args.output = Some(file.clone());
    assert_eq!(run(&args).unwrap(), "");
    assert_eq!(
        std::fs::read_to_string(&file).unwrap(),
        convert(&args).unwrap().config
    );
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(
        run(&args)
            .unwrap_err()
            .to_string()
            .contains("exists already")
    );
}
