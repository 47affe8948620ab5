//! The Helm chart in `operations/helm` renders valid resources and a valid configuration, rejects
//! mistakes, works under a real control plane, and is the source of the manifests in
//! `operations/kubernetes`.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use axum::http::{StatusCode, Uri};
use serde::Deserialize;
use serde_json::{Value, json};
use spanmill_integration::binaries::binary;
use spanmill_integration::{needs, python};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::process::Command;

const IMAGE: &str = "--set=image.repository=registry.example.com/spanmill";

/// The output of `helm template`.
struct Release {
    text: String,
    resources: Vec<Value>,
}

/// An entry of `testdata/helm/cases.yaml`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    example: Option<String>,
    values: BTreeMap<String, Value>,
    error: Option<String>,
    warning: Option<String>,
    has: BTreeMap<String, Value>,
}

impl Release {
    async fn render(values: &str, more: &[&str]) -> anyhow::Result<Self> {
        let directory = TempDir::new()?;
        let file = directory.path().join("values.yaml");
        fs::write(&file, values)?;
        let mut command = helm()?;
        command.args([
            "template",
            "traces",
            "spanmill",
            "--namespace=tracing",
            IMAGE,
        ]);
        let text = output(command.args(more).arg("--values").arg(file)).await?;
        let resources = serde_saphyr::from_multiple(&text)?;
        Ok(Self { text, resources })
    }

    /// Renders an upgrade against [`kubernetes_api`]. `secret` is the installed Secret with the keys, or null.
    async fn upgrade(values: &str, secret: Value) -> anyhow::Result<Self> {
        let api = axum::Router::new().fallback(move |uri: Uri| async move {
            match kubernetes_api(uri.path(), secret) {
                Some(body) => (StatusCode::OK, axum::Json(body)),
                None => (StatusCode::NOT_FOUND, axum::Json(json!({}))),
            }
        });
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let server = format!("--kube-apiserver=http://{}", listener.local_addr()?);
        let arguments = [
            "--dry-run=server",
            "--disable-openapi-validation",
            "--is-upgrade",
            &server,
        ];
        tokio::select! {
            served = axum::serve(listener, api).into_future() => anyhow::bail!("{served:?}"),
            release = Self::render(values, &arguments) => release,
        }
    }

    /// Returns the resource whose name has this suffix.
    fn get(&self, kind: &str, suffix: &str) -> &Value {
        let name = format!("traces-spanmill{suffix}");
        let mut resources = self.resources.iter();
        let found = resources.find(|r| r["kind"] == kind && r["metadata"]["name"] == name);
        found.unwrap_or(&Value::Null)
    }

    fn workloads(&self) -> [&Value; 2] {
        [
            ("Deployment", "-distributor"),
            ("StatefulSet", "-generator"),
        ]
        .map(|(kind, suffix)| &self.get(kind, suffix)["spec"])
    }

    fn config(&self) -> &str {
        self.get("ConfigMap", "")["data"]["spanmill.yaml"]
            .as_str()
            .unwrap()
    }

    fn overrides(&self) -> &str {
        self.get("ConfigMap", "-overrides")["data"]["overrides.yaml"]
            .as_str()
            .unwrap()
    }

    /// Returns the part that a key of [`Case::has`] names; null if it is absent.
    fn part(&self, path: &str) -> anyhow::Result<Value> {
        let (name, pointer) = path.split_at(path.find('/').unwrap_or(path.len()));
        let (kind, suffix) = name.split_at(name.find('-').unwrap_or(name.len()));
        let whole: Value = match name {
            "config" => serde_saphyr::from_str(self.config())?,
            "overrides" => serde_saphyr::from_str(self.overrides())?,
            "distributor" => self.workloads()[0]["template"].clone(),
            "generator" => self.workloads()[1]["template"].clone(),
            _ => self.get(kind, suffix).clone(),
        };
        Ok(whole.pointer(pointer).cloned().unwrap_or_default())
    }

    /// Runs `spanmillctl check-config` with the files and variables that a pod would have.
    async fn check_config(&self) -> anyhow::Result<()> {
        let directory = TempDir::new()?;
        let root = directory.path();
        fs::create_dir(root.join("overrides"))?;
        fs::write(root.join("overrides/overrides.yaml"), self.overrides())?;
        let mounts = &self.workloads()[1]["template"]["spec"]["containers"][0]["volumeMounts"];
        for mount in mounts.as_array().unwrap() {
            if let Some(name) = mount["mountPath"]
                .as_str()
                .unwrap()
                .strip_prefix("/etc/spanmill/secrets/")
            {
                fs::create_dir_all(root.join("secrets").join(name))?;
                fs::write(root.join("secrets").join(name).join("password"), "secret")?;
            }
        }
        let file = root.join("spanmill.yaml");
        fs::write(
            &file,
            self.config()
                .replace("/etc/spanmill", root.to_str().unwrap()),
        )?;
        let mut command = Command::new(binary("spanmillctl")?);
        let secret =
            fs::read_to_string(self::directory().join("../kubernetes/secret.example.yaml"))?;
        let secret: Value = serde_saphyr::from_str(&secret)?;
        for (name, value) in secret["stringData"].as_object().unwrap() {
            command.env(name, value.as_str().unwrap());
        }
        command.envs([
            ("POD_NAME", "traces-spanmill-generator-0"),
            ("POD_IP", "127.0.0.1"),
            ("ZONE", ""),
            ("SHUTDOWN_DELAY", "5s"),
            ("PASSWORD", "*a: #b"),
        ]);
        let text = output(
            command
                .args(["check-config", "--config.expand-env"])
                .arg(file),
        )
        .await?;
        ensure!(
            !text.contains("no effect") && !text.contains("is not set"),
            "{text}"
        );
        Ok(())
    }
}

#[tokio::test]
async fn manifests_and_schema_are_generated_from_the_chart() -> anyhow::Result<()> {
    needs::program("helm")?;
    needs::program("python3")?;
    output(Command::new(directory().join("generate.py")).arg("--check")).await?;
    Ok(())
}

#[tokio::test]
async fn three_sizes_are_valid_for_kubernetes_and_spanmill() -> anyhow::Result<()> {
    let rendered = TempDir::new()?;
    let mut files = Vec::new();
    for (size, replicas, spool, limit) in [
        ("small", json!(1), "2560MiB", "max_active_series: 100000\n"),
        ("medium", json!(3), "10GiB", "max_active_series: 2000000\n"),
        (
            "large",
            Value::Null,
            "100GiB",
            "rate_limit_bytes: 3000000000\n",
        ),
    ] {
        let example = directory().join(format!("spanmill/examples/{size}.yaml"));
        output(
            helm()?
                .args(["lint", "--strict", "spanmill", IMAGE, "--values"])
                .arg(&example),
        )
        .await?;
        let release = Release::render(&fs::read_to_string(example)?, &[]).await?;
        release.check_config().await.context(size)?;
        ensure!(
            release
                .workloads()
                .iter()
                .all(|spec| spec["replicas"] == replicas),
            "{size}"
        );
        ensure!(
            release.config().contains(&format!("max_size: {spool}\n")),
            "{}",
            release.config()
        );
        ensure!(
            release.overrides().contains(limit),
            "{}",
            release.overrides()
        );
        let file = rendered.path().join(format!("{size}.yaml"));
        fs::write(&file, release.text)?;
        files.push(file.display().to_string());
    }
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    let printed = python::run("check_manifests.py", &files).await?;
    let want = "small.yaml: 16 resources\nmedium.yaml: 16 resources\nlarge.yaml: 18 resources\n";
    ensure!(printed == want, "{printed}");
    Ok(())
}

#[tokio::test]
async fn each_value_has_its_effect_or_a_message() -> anyhow::Result<()> {
    needs::program("helm")?;
    let cases: BTreeMap<String, Case> = serde_saphyr::from_str(&testdata("cases.yaml")?)?;
    let rendered = TempDir::new()?;
    let mut files = Vec::new();
    for (name, case) in cases {
        let example = case
            .example
            .map(|file| format!("--values=spanmill/examples/{file}.yaml"));
        let values = serde_json::to_string(&case.values)?;
        let release = Release::render(&values, example.as_deref().as_slice()).await;
        if let Some(want) = case.error {
            let error = release.err().context(name.clone())?;
            ensure!(error.to_string().contains(&want), "{name}: {error}");
            continue;
        }
        let release = release.context(name.clone())?;
        for (path, want) in case.has {
            let got = release.part(&path)?;
            ensure!(got == want, "{name}: {path} is {got}");
        }
        let warnings = release.text.matches("# WARNING").count();
        ensure!(warnings == usize::from(case.warning.is_some()), "{name}");
        ensure!(
            release.text.contains(&case.warning.unwrap_or_default()),
            "{name}"
        );
        if case.values.contains_key("config") {
            release.check_config().await.context(name.clone())?;
        }
        let file = rendered.path().join(name);
        fs::write(&file, release.text)?;
        files.push(file.display().to_string());
    }
    let files: Vec<_> = files.iter().map(String::as_str).collect();
    python::run_long("check_manifests.py", &files).await?;
    Ok(())
}

#[tokio::test]
async fn every_empty_block_of_tenant_settings_stays_empty() -> anyhow::Result<()> {
    let schema = fs::read_to_string(directory().join("spanmill/values.schema.json"))?;
    let definitions = serde_json::from_str::<Value>(&schema)?["definitions"].take();
    let mut open = vec![(Vec::new(), &definitions["Overrides"])];
    let (mut values, mut want) = (json!({}), json!({}));
    while let Some((path, block)) = open.pop() {
        for (key, property) in block["properties"].as_object().into_iter().flatten() {
            let name = property["$ref"]
                .as_str()
                .and_then(|it| it.rsplit('/').next());
            let property = name.map_or(property, |name| &definitions[name]);
            if property["type"][0] != "object" || key == "remote_write_headers" {
                continue;
            }
            let path = [path.as_slice(), &[key.as_str()]].concat();
            let nest = |value| (path.iter().rev()).fold(value, |inner, key| json!({*key: inner}));
            values[path.join(".")] = nest(Value::Null);
            want[path.join(".")] = nest(json!({}));
            open.push((path, property));
        }
    }
    assert_eq!(want.as_object().unwrap().len(), 17);
    let release = Release::render(&json!({"plans": values}).to_string(), &[]).await?;
    assert_eq!(release.part("overrides/plans")?, want);
    Ok(())
}

#[tokio::test]
async fn pods_count_spans_with_only_ipv4() -> anyhow::Result<()> {
    needs::program("helm")?;
    python::run_isolated("run_chart.py", &["ipv4"]).await
}

#[tokio::test]
async fn pods_count_spans_with_only_ipv6() -> anyhow::Result<()> {
    needs::program("helm")?;
    python::run_isolated("run_chart.py", &["ipv6"]).await
}

#[tokio::test]
async fn reused_values_of_the_released_chart_give_the_same_resources() -> anyhow::Result<()> {
    let copy = TempDir::new()?;
    let chart = directory().join("spanmill");
    output(Command::new("cp").arg("-r").arg(chart).arg(copy.path())).await?;
    fs::write(
        copy.path().join("spanmill/values.yaml"),
        testdata("released-defaults.yaml")?,
    )?;
    let mut command = helm()?;
    command.args(["template", "spanmill", IMAGE]);
    let want = output(&mut command).await?;
    assert_eq!(output(command.current_dir(copy.path())).await?, want);
    Ok(())
}

#[tokio::test]
async fn only_a_change_of_the_configuration_restarts_pods() -> anyhow::Result<()> {
    let before = Release::render("", &[]).await?;
    for (values, restarts) in [
        ("remoteWrite: []", true),
        ("config: {server: {log_level: debug}}", true),
        ("limits: {maxActiveSeries: 0}", false),
        (
            "overrides: {shop: {metrics_generator: {processors: []}}}",
            false,
        ),
        ("generator: {replicas: 5}", false),
    ] {
        let after = Release::render(values, &[]).await?;
        after.check_config().await.context(values)?;
        for (old, new) in before.workloads().into_iter().zip(after.workloads()) {
            ensure!(old["template"].is_object());
            ensure!((old["template"] != new["template"]) == restarts, "{values}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn upgrade_first_checks_the_new_settings_in_a_job() -> anyhow::Result<()> {
    let values = "overrides: {'*': {metrics_generator: {max_active_series: 7777}}}";
    let installed = Release::render(values, &[]).await?;
    ensure!(installed.get("Job", "-check").is_null());

    let release = Release::render(values, &["--is-upgrade"]).await?;
    let files = release.get("ConfigMap", "-check");
    let job = release.get("Job", "-check");
    for hook in [files, job] {
        ensure!(hook["metadata"]["annotations"]["helm.sh/hook"] == "pre-install,pre-upgrade");
    }
    for (name, want) in [
        ("spanmill.yaml", release.config()),
        ("overrides.yaml", release.overrides()),
    ] {
        ensure!(files["data"][name] == want, "{name}");
    }
    let pod = &job["spec"]["template"];
    ensure!(pod["metadata"]["labels"]["app.kubernetes.io/name"] == "spanmill-check");
    ensure!(pod["spec"]["containers"][0]["args"][3] == "--config.verify");
    let want = json!({"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}});
    ensure!(pod["spec"]["containers"][0]["resources"] == want);
    for index in [1, 2] {
        ensure!(pod["spec"]["volumes"][index]["configMap"]["name"] == "traces-spanmill-check");
    }
    Ok(())
}

#[tokio::test]
async fn check_that_might_not_work_is_left_out_by_default() -> anyhow::Result<()> {
    let sidecar = "extraContainers: [{name: agent, image: 'agent:1'}]";
    let of_distributors = format!("distributor: {{{sidecar}}}");
    let always = format!("{sidecar}\nconfigCheck: always\nexistingClusterSecret: mine");
    for (values, has_check) in [
        ("configCheck: never", false),
        (
            "extraObjects: [{apiVersion: v1, kind: Secret, metadata: {name: a}}]",
            false,
        ),
        (sidecar, false),
        (
            "generator: {initContainers: [{name: a, image: 'a:1'}]}",
            false,
        ),
        (
            "extraVolumes: [{name: a, persistentVolumeClaim: {claimName: a}}, {name: b, emptyDir: {}}]",
            false,
        ),
        ("podAnnotations: {vault.hashicorp.com/role: a}", false),
        (
            "generator: {podAnnotations: {example.com/agent-inject: 'true'}}",
            false,
        ),
        (
            "extraVolumes: [{name: a, secret: {secretName: a}}]\npodAnnotations: {team: a}",
            true,
        ),
        (of_distributors.as_str(), true),
        (always.as_str(), true),
    ] {
        let release = Release::render(values, &["--is-upgrade"]).await?;
        for kind in ["ConfigMap", "Job"] {
            ensure!(
                release.get(kind, "-check").is_object() == has_check,
                "{values}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn check_uses_the_service_account_unless_the_upgrade_creates_it() -> anyhow::Result<()> {
    for (values, want) in [
        ("serviceAccount: {create: true}", Some("traces-spanmill")),
        ("serviceAccount: {create: true, name: new}", None),
        ("serviceAccountName: mine", Some("mine")),
    ] {
        let release = Release::upgrade(values, Value::Null).await?;
        let pod = release.part("Job-check/spec/template/spec")?;
        ensure!(pod.is_object(), "{values}");
        ensure!(pod["serviceAccountName"].as_str() == want, "{values}");
    }
    Ok(())
}

#[tokio::test]
async fn values_reach_spanmill_unchanged() -> anyhow::Result<()> {
    let values = r#"
remoteWrite: [{url: "http://prometheus/api/v1/write", basic_auth: {username: me, password: "${PASSWORD}"}}]
multitenancy: true
limits: {maxActiveSeries: 5, rateLimitBytes: 0}
overrides: {"*": {metrics_generator: {max_active_series: 0}}, 123: {metrics_generator: {processors: []}}}
config:
  multitenancy_enabled: false
  overrides: {defaults: {metrics_generator: {processors: []}}}
  metrics_generator: {processor: {service_graphs: {max_items: 20000000}}}
"#;
    let release = Release::render(values, &[]).await?;
    release.check_config().await?;
    let want = json!({"overrides": {
        "*": {"ingestion": {"rate_limit_bytes": 0}, "metrics_generator": {"max_active_series": 0}},
        "123": {"metrics_generator": {"processors": []}},
    }});
    let overrides: Value = serde_saphyr::from_str(release.overrides())?;
    ensure!(overrides == want, "{overrides}");
    for line in [
        "multitenancy_enabled: false",
        "processors: []",
        "max_items: 20000000",
        "password: '${PASSWORD}'",
    ] {
        ensure!(
            release.config().contains(&format!("{line}\n")),
            "{}",
            release.config()
        );
    }
    Ok(())
}

#[tokio::test]
async fn mistakes_in_values_are_rejected() -> anyhow::Result<()> {
    for (values, want) in [
        ("generator: {replica: 5}", "replica"),
        ("remotewrite: []", "remotewrite"),
        ("remoteWrite: [{name: mimir}]", "url"),
        (
            "remoteWrite: [{url: 'http://m', basicAuth: {}}]",
            "basicAuth",
        ),
        (
            "overrides: {a: {metrics_generator: {max_series: 1}}}",
            "max_series",
        ),
        ("config: {server: {loglevel: debug}}", "loglevel"),
        ("generator: {persistence: {size: 20GB}}", "size"),
        (
            "generator: {autoscaling: {enabled: true, minReplicas: 31}}",
            "not be above maxReplicas",
        ),
        (
            "config: {server: {http_listen_port: 80}}",
            "remove config.server.http_listen_port",
        ),
        ("fullnameOverride: Traces", "set fullnameOverride"),
        (
            "remoteWrite: [{url: 'http://m', basic_auth: {password: 123}}]",
            "password has a secret",
        ),
        (
            "remoteWrite: [{url: 'http://me:pass@m'}]",
            "url has a secret",
        ),
        (
            "config: {memberlist: {secret_keys: [a]}}",
            "secret_keys has a secret",
        ),
        (
            "overrides: {a: {metrics_generator: {remote_write_headers: {Authorization: x}}}}",
            "Authorization has a secret",
        ),
    ] {
        let error = Release::render(values, &[]).await.err().context(values)?;
        ensure!(error.to_string().contains(want), "{values}: {error}");
    }
    let error = output(helm()?.args(["template", "spanmill"]))
        .await
        .err()
        .context("no image")?;
    ensure!(
        error.to_string().contains("set image.repository"),
        "{error}"
    );
    Ok(())
}

#[tokio::test]
async fn an_upgrade_keeps_the_keys_the_address_family_and_the_replicas_of_an_autoscaler()
-> anyhow::Result<()> {
    let first = Release::upgrade("", Value::Null).await?;
    let installed = first.get("Secret", "-cluster").clone();
    let other = Release::upgrade("", Value::Null).await?;
    ensure!(
        other.get("Secret", "-cluster")["data"] != installed["data"],
        "keys are not random"
    );

    let values = "generator: {autoscaling: {enabled: true}}";
    let upgraded = Release::upgrade(values, installed.clone()).await?;
    ensure!(*upgraded.get("Secret", "-cluster") == installed);
    ensure!(upgraded.workloads()[1]["replicas"] == 7);
    let fresh = Release::render("", &[]).await?;
    ensure!(fresh.config().contains("::") && !upgraded.config().contains("::"));
    Ok(())
}

#[tokio::test]
async fn job_creates_the_keys_only_where_helm_cannot_see_the_cluster() -> anyhow::Result<()> {
    let creators = |release: &Release| {
        let has_job = release.text.contains("create-cluster-secret");
        (release.get("Secret", "-cluster").is_object(), has_job)
    };
    let rendered = Release::render("", &[]).await?;
    assert_eq!(creators(&rendered), (false, true));
    assert_eq!(Release::render("", &[]).await?.text, rendered.text);

    let installed = Release::upgrade("", Value::Null).await?;
    assert_eq!(creators(&installed), (true, false));
    let too_early = Release::upgrade("configCheck: always", Value::Null).await;
    let error = too_early.err().context("a check before the keys")?;
    ensure!(error.to_string().contains("needs existingClusterSecret"));

    let own = Release::render("existingClusterSecret: mine", &[]).await?;
    assert_eq!(creators(&own), (false, false));
    ensure!(own.text.contains("secretRef: {name: mine}"));
    Ok(())
}

/// Returns what Kubernetes would answer to the look-ups of the chart.
fn kubernetes_api(path: &str, secret: Value) -> Option<Value> {
    let groups: [(&str, &[&str]); 5] = [
        ("v1", &["ConfigMap", "Secret", "Service", "ServiceAccount"]),
        ("apps/v1", &["Deployment", "StatefulSet"]),
        ("autoscaling/v2", &["HorizontalPodAutoscaler"]),
        ("networking.k8s.io/v1", &["NetworkPolicy"]),
        ("policy/v1", &["PodDisruptionBudget"]),
    ];
    let asked = path.strip_prefix("/apis/").or(path.strip_prefix("/api/"));
    if let Some((group, kinds)) = groups.iter().find(|(group, _)| asked == Some(group)) {
        let resources = kinds.iter().map(|kind| {
            let name = format!("{}s", kind.to_lowercase());
            json!({"name": name, "kind": kind, "namespaced": true, "verbs": ["get"]})
        });
        let resources: Vec<_> = resources.collect();
        return Some(json!({"groupVersion": group, "resources": resources}));
    }
    let named = groups.iter().filter_map(|(group, _)| {
        let (name, version) = group.split_once('/')?;
        Some(json!({"name": name, "versions": [{"groupVersion": group, "version": version}]}))
    });
    Some(match path {
        "/version" => json!({"major": "1", "minor": "30", "gitVersion": "v1.30.0"}),
        "/api" => json!({"versions": ["v1"]}),
        "/apis" => json!({"groups": named.collect::<Vec<_>>()}),
        "/api/v1/namespaces/tracing/secrets" => {
            json!({"apiVersion": "v1", "kind": "SecretList", "items": []})
        }
        "/api/v1/namespaces/tracing/secrets/traces-spanmill-cluster" if !secret.is_null() => secret,
        "/api/v1/namespaces/tracing/serviceaccounts/traces-spanmill" => {
            json!({"apiVersion": "v1", "kind": "ServiceAccount"})
        }
        "/api/v1/namespaces/tracing/configmaps/traces-spanmill" => {
            let data = json!({"spanmill.yaml": "server:\n  grpc_listen_address: 0.0.0.0\n"});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data})
        }
        "/apis/apps/v1/namespaces/tracing/statefulsets/traces-spanmill-generator" => {
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": {"replicas": 7}})
        }
        _ => return None,
    })
}

/// Returns a command that does not know the user's clusters.
fn helm() -> anyhow::Result<Command> {
    let mut command = Command::new(needs::program("helm")?);
    command
        .current_dir(directory())
        // Garbage collection takes a third of such a short run.
        .env("GOGC", "800")
        .env("KUBECONFIG", "/dev/null");
    Ok(command)
}

async fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().await?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(
        output.status.success(),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(text)
}

fn testdata(name: &str) -> std::io::Result<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/helm");
    fs::read_to_string(directory.join(name))
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../operations/helm")
}

mod full_suite {
    use super::*;

    /// The scenarios in the script share a control plane, whose start takes long.
    #[tokio::test]
    async fn installations_survive_routine_and_mistakes_in_kubernetes() -> anyhow::Result<()> {
        for program in [
            "etcd",
            "helm",
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
            "kubectl",
            "prometheus",
        ] {
            needs::program(program)?;
        }
        python::run_isolated("install_chart.py", &[]).await
    }
}
