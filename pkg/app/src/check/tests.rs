use std::path::PathBuf;

use insta::assert_snapshot;

use super::*;
use crate::listeners::plan::tests::unknown_host;

/// Checks a text as a configuration file. Returns problems and warnings as lines, without the path
/// of the temporary directory.
fn report(text: &str, expand_env: bool) -> (Vec<String>, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let file: PathBuf = directory.path().join("tempo.yaml");
    std::fs::write(&file, text).unwrap();
    let report = check(&Options {
        config_file: Some(file),
        expand_env,
        ..Options::default()
    });
    let here = format!("{}/", directory.path().display());
    let plain = |text: String| text.replace(&here, "");
    let problems = report
        .problems
        .iter()
        .map(|problem| plain(problem.summary()));
    let problems = problems.collect();
    (problems, report.warnings.into_iter().map(plain).collect())
}

const PROCESSORS: &str = "overrides: {defaults: {metrics_generator: {processors: [span-metrics]}}}";

#[test]
fn accepts_a_complete_tempo_configuration_with_warnings() {
    let text = include_str!("../../testdata/tempo-status-config.yaml");
    let (problems, warnings) = report(text, false);
    assert_eq!(problems, [""; 0]);
    assert_snapshot!(warnings.join("\n"));
}

#[test]
fn reports_all_problems_together_with_file_and_line() {
    let text = "distributor:
  receivers:
    otlp: {protocols: {grpc: {endpoint: UNKNOWN}}}
    opencensus:
server:
  log_levl: info
  http_tls_config: {cert_file: /nowhere/c.pem, key_file: /nowhere/k.pem}
authentication: {file: /nowhere/credentials.yaml}
metrics_generator:
  storage:
    remote_write:
      - url: http://${METRICS_HOST}:9090/api/v1/write
        basic_auth: {username: a, password_file: /nowhere/password}
overrides:
  per_tenant_override_config: /nowhere/overrides.yaml
";
    let text = text.replace("UNKNOWN", &format!("{}:4317", unknown_host()));
    let (problems, warnings) = report(&text, false);
    assert_snapshot!(problems.join("\n"));
    // The resolver's error differs between systems, so it is cut out.
    let warnings = warnings.join("\n").replace(&unknown_host(), "HOST");
    let (before, after) = warnings.split_once("machine (").unwrap();
    let (_, after) = after.split_once(')').unwrap();
    assert_snapshot!(format!("{before}machine (...){after}"));
}

#[test]
fn reports_addresses_that_conflict_on_one_machine() {
    let text = format!(
        "{PROCESSORS}
server: {{http_listen_address: '', http_listen_port: 3201}}
distributor:
  receivers:
    otlp: {{protocols: {{grpc: {{endpoint: '127.0.0.1:9'}}, http: {{endpoint: '127.0.0.1:9'}}}}}}
    jaeger: {{protocols: {{thrift_compact: {{endpoint: ':9'}}, thrift_binary: {{endpoint: ':9'}}}}}}
"
    );
    let (problems, _) = report(&text, false);
    assert_eq!(
        problems,
        [
            "tempo.yaml:2:1: server.admin_listen_port: 127.0.0.1:3201 overlaps with 0.0.0.0:3201, \
             the address of server.http_listen_port",
            "tempo.yaml:6:86: distributor.receivers.jaeger.protocols.thrift_binary.endpoint: \
             0.0.0.0:9 overlaps with 0.0.0.0:9, the address of \
             distributor.receivers.jaeger.protocols.thrift_compact.endpoint",
        ]
    );
}

#[test]
fn all_ipv6_addresses_overlap_with_ipv4() {
    let server = "server: {http_listen_address: '::', http_listen_port: 3201}";
    let (problems, _) = report(server, false);
    let want = "127.0.0.1:3201 overlaps with [::]:3201";
    assert!(problems.concat().contains(want), "{problems:?}");
}

#[test]
fn valid_configuration_gives_no_warning() {
    assert_eq!(report(PROCESSORS, false), (Vec::new(), Vec::new()));
}

#[test]
fn keys_without_a_value_fail_the_check_only_for_authentication() {
    let text = format!("authentication:\n  credentials:\nmultitenancy_enabled:\n{PROCESSORS}");
    let (problems, warnings) = report(&text, false);
    let want = "tempo.yaml:2:3: authentication.credentials: has no value, so authentication is off";
    assert!(
        matches!(&problems[..], [only] if only.starts_with(want)),
        "{problems:?}"
    );
    assert_eq!(
        warnings,
        [
            "tempo.yaml:3:1: multitenancy_enabled: has no value, so all spans belong to one tenant; \
          write true, or remove the key"
        ]
    );
}

#[test]
fn command_line_overrides_the_configuration_file() {
    let flag = |value: &str| crate::config::FlagSetting {
        flag: format!("--log.level={value}"),
        path: &["server", "log_level"],
        value: value.to_owned(),
    };
    let options = |value| Options {
        settings: vec![flag(value)],
        ignored_flags: vec!["--mem-ballast-size-mbs".to_owned()],
        ..Options::default()
    };
    let draft = options("warn").draft().unwrap();
    assert_eq!(draft.config.server.log_level, "warn");
    assert_eq!(
        draft.warnings,
        ["command line: --mem-ballast-size-mbs has no effect here and is ignored"]
    );
    let rejected = check(&options("loud")).problems.to_string();
    assert!(
        rejected.starts_with("command line:1:1: server.log_level: \"loud\" is not accepted"),
        "{rejected}"
    );
}

#[test]
fn reports_unusable_files_and_the_runtime_file_in_the_same_round() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "overrides: {acme: {no_such_key: 1}}").unwrap();
    let text = "storage: {path: FILE/data}
metrics_generator:
  storage: {remote_write: [{url: 'https://127.0.0.1:1', tls_config: {ca_file: FILE}}]}
overrides: {per_tenant_override_config: FILE, defaults: {metrics_generator: {processors: [bad]}}}";
    let (problems, _) = report(&text.replace("FILE", file.path().to_str().unwrap()), false);
    for (place, cause) in [
        ("tempo.yaml:1:", "is a file, not a directory"),
        ("tempo.yaml:3:", "no usable PEM"),
        ("tempo.yaml:4:", "bad"),
        (":1:", "no_such_key"),
    ] {
        let is_it = |problem: &String| problem.contains(place) && problem.contains(cause);
        assert!(problems.iter().any(is_it), "{cause}: {problems:#?}");
    }
}

#[test]
fn copied_files_work_or_name_the_cause() {
    let (problems, _) = report(&format!("GET /status/config\n---\n{PROCESSORS}"), false);
    assert_eq!(problems, [""; 0]);
    let (problems, _) = report(
        &format!("target: all\n# all tenants\u{2028}{PROCESSORS}"),
        false,
    );
    let message = problems.concat();
    assert!(
        message.contains("tempo.yaml:2:") && message.contains("U+2028"),
        "{message}"
    );
}

#[test]
fn accepts_values_in_the_forms_of_tempo() {
    let text = "memberlist: {join_members: '127.0.0.1:1,127.0.0.1:2'}
server:
  http_tls_config: {cert_file: c, key_file: k, client_ca_file: a, client_auth_type: VerifyClientCertIfGiven}";
    let config = crate::config::Loaded::from_text("c.yaml", text)
        .unwrap()
        .config;
    assert_eq!(
        config.memberlist.join_members,
        ["127.0.0.1:1", "127.0.0.1:2"]
    );
    assert!(
        config
            .to_yaml()
            .unwrap()
            .contains("VerifyClientCertIfGiven")
    );
}

#[test]
fn keys_of_tempo_3_without_effect_are_warnings() {
    let text = format!("memberlist: {{compression_algorithm: lzw}}\n{PROCESSORS}");
    let (problems, warnings) = report(&text, false);
    assert_eq!(problems, [""; 0]);
    let want =
        "tempo.yaml:1:14: memberlist.compression_algorithm has no effect here and is ignored";
    assert!(
        warnings.iter().any(|warning| warning == want),
        "{warnings:?}"
    );
}

#[test]
fn typo_in_a_list_item_is_its_only_problem() {
    for (policy, want) in [
        ("exclude: {match_type: STRICT}", "exclude.match_type: "),
        ("exclud: {match_type: strict}", "exclud: unknown key"),
    ] {
        let block = format!(
            "metrics_generator: {{processor: {{span_metrics: {{filter_policies: [{{{policy}}}]}}}}}}"
        );
        for text in [format!("overrides: {{defaults: {{{block}}}}}"), block] {
            let (problems, _) = report(&text, false);
            assert!(
                matches!(&problems[..], [only] if only.contains(want)),
                "{problems:?}"
            );
        }
    }
}

#[test]
fn missing_runtime_file_does_not_hide_warnings_about_the_main_file() {
    let directory = tempfile::tempdir().unwrap();
    let text = "metrics_generator:
  storage: {remote_write: [{url: 'http://127.0.0.1:1', follow_redirects: yes}]}
overrides: {per_tenant_override_config: DIRECTORY/missing.yaml}";
    let text = text.replace("DIRECTORY", directory.path().to_str().unwrap());
    let (problems, warnings) = report(&text, false);
    assert!(problems.concat().contains("missing.yaml"), "{problems:?}");
    let want = "metrics_generator.storage.remote_write[0].follow_redirects: has no effect";
    assert!(warnings.concat().contains(want), "{warnings:?}");
}
