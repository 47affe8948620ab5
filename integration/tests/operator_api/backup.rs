//! A backup moves an installation to another backend.

use std::fs;
use std::path::Path;

use spanmill_integration::binaries::binary;
use spanmill_integration::seaweedfs::{SeaweedFs, Signatures, client_settings};
use spanmill_integration::{ClusterConfig, Network, Node, Target, needs};
use tokio::process::Command;

use super::accounts::expect;
use super::usage::{config, spans};
use super::*;

const OPERATORS: &str = "token-of-operators";
const PLANS: &str = "plans: {pro: {metrics_generator: {max_active_series: 900}}}";

pub(super) async fn control(url: &str, arguments: &str) -> anyhow::Result<String> {
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", OPERATORS)
        .args(arguments.split(' '))
        .args(["--url", url])
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn push(url: &str, tenant: &str, token: &str) -> RequestBuilder {
    client()
        .post(url)
        .bearer_auth(token)
        .header("X-Scope-OrgID", tenant)
        .header("Content-Type", "application/json")
        .body(spans(0))
}

async fn get(url: &str, path: &str) -> anyhow::Result<Value> {
    json_of(
        client()
            .get(format!("{url}/api/v1/{path}"))
            .bearer_auth(OPERATORS),
    )
    .await
}

/// Returns the id and the text of a new token.
async fn issue(url: &str, tenant: &str) -> anyhow::Result<[String; 2]> {
    let response = control(url, &format!("tenant issue-token {tenant} --json")).await?;
    let response: Value = serde_json::from_str(&response)?;
    Ok(["id", "token"].map(|key| response["issued"][key].as_str().unwrap().to_owned()))
}

/// Waits until the invoices have these numbers of spans, and returns them.
async fn invoices(url: &str, want: [u64; 3]) -> anyhow::Result<Value> {
    eventually("the invoices", || async {
        let tenants = get(url, "usage").await?["tenants"].take();
        for (index, spans) in want.into_iter().enumerate() {
            let usage = &tenants[index]["usage"];
            ensure!(
                usage["spans"] == spans && usage["max_series"] == 1 && usage["samples"] != 0,
                "{tenants}"
            );
        }
        Ok(tenants)
    })
    .await
}

#[test]
fn process_with_a_directory_moves_to_a_cluster_with_s3() -> anyhow::Result<()> {
    for program in ["curl", "weed"] {
        needs::program(program)?;
    }
    Network::run(async |mut network| {
        let (mut config, directory) = (config(), tempfile::tempdir()?);
        let s3 = SeaweedFs::start(network.own_address(), Signatures::Required)?;
        s3.create_bucket("tenants").await?;
        let [file, plans] =
            ["backup", "plans.yaml"].map(|name| directory.path().join(name).display().to_string());
        fs::write(&plans, PLANS)?;
        config["overrides"]["per_tenant_override_config"] = json!(plans);
        config["overrides"]["operator_api"]["usage_interval"] = json!("1s");
        config["authentication"] = json!({"credentials": [
            {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["write", "read", "admin"]},
        ]});
        let single = Spanmill::builder()
            .token(OPERATORS)
            .config(&config.to_string())
            .start()
            .await?;
        let (old, mut tokens) = (single.admin(""), Vec::new());
        for tenant in ["acme", "globex", "hooli"] {
            control(&old, &format!("tenant create {tenant} --plan pro")).await?;
            let issued = issue(&old, tenant).await?;
            expect(push(&single.otlp_http(), tenant, &issued[1]), 200, "").await?;
            tokens.push(issued);
        }
        let [revoked_id, revoked] = issue(&old, "acme").await?;
        let earlier = invoices(&old, [100; 3]).await?;
        for step in [
            &format!("revoke-token acme --id {revoked_id}"),
            "delete globex --yes",
            "suspend hooli",
        ] {
            control(&old, &format!("tenant {step}")).await?;
        }
        control(&old, &format!("backup export {file}")).await?;
        let billed = invoices(&old, [100; 3]).await?;
        let changes = history(&single.admin(HISTORY)).await?;
        single.stop().await?;

        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        config["overrides"]["user_configurable_overrides"]["client"] =
            client_settings(s3.address(), "tenants");
        let hosts = network.add_hosts(["n1", "n2", "n3"])?;
        let cluster = ClusterConfig::seeded_by(&[&hosts[0]]).with(&config.to_string())?;
        let mut nodes = Vec::new();
        for host in hosts {
            nodes.push(Node::start(host, Target::All, &cluster).await?);
        }
        let (new, import) = (nodes[0].admin(""), format!("backup import {file} --yes"));
        let whole = fs::read(&file)?;
        fs::write(&file, &whole[..whole.len() - 5])?;
        let damaged = control(&new, &import).await.unwrap_err().to_string();
        assert!(damaged.contains("incomplete or was changed"), "{damaged}");
        fs::write(&file, whole)?;
        let dry_run = format!("{import} --dry-run");
        eventually("the dry run", || control(&new, &dry_run)).await?;
        assert!(history(&nodes[0].admin(HISTORY)).await?.is_empty());

        // A deletion needs the voters, which a new cluster may not have yet.
        eventually("the import", || control(&new, &import)).await?;
        for node in &nodes {
            eventually("the same invoices", || async {
                let mut imported = get(&node.admin(""), "usage").await?["tenants"].take();
                for index in 0..3 {
                    // Live series have had further samples, also during the export.
                    let samples = [&earlier, &imported, &billed]
                        .map(|it| it[index]["usage"]["samples"].as_u64());
                    ensure!(samples.is_sorted(), "{samples:?}");
                    imported[index]["usage"]["samples"] = json!(samples[2]);
                    imported[index]["plans"][0]["usage"]["samples"] = json!(samples[2]);
                }
                ensure!(imported == billed, "{imported} instead of {billed}");
                Ok(())
            })
            .await?;
            assert_eq!(history(&node.admin(HISTORY)).await?, changes);
            in_force(&node.admin(SETTINGS), "max_active_series", "900").await?;
            // Spans that a node accepts before it knows of the deletion would be on the invoice.
            eventually("the deletion", || async {
                ensure!(get(&node.admin(""), "tenants?state=deleted").await?["total"] == 1);
                Ok(())
            })
            .await?;
        }
        for node in &nodes {
            for (tenant, token, status) in [
                ("acme", tokens[0][1].as_str(), 200),
                ("acme", &revoked, 401),
                ("globex", &tokens[1][1], 401),
                ("globex", OPERATORS, 403),
                ("hooli", &tokens[2][1], 403),
            ] {
                // A retry has the same spans, so that they count once.
                let request = push(&node.otlp_http(), tenant, token);
                eventually(tenant, || expect(request.try_clone().unwrap(), status, "")).await?;
            }
        }
        invoices(&new, [400, 100, 100]).await?;

        let [id, token] = &tokens[0];
        control(&new, &format!("tenant revoke-token acme --id {id}")).await?;
        control(&new, "tenant allow globex").await?;
        let repeated = control(&new, &import).await?;
        assert!(repeated.contains("changed 0 of"), "{repeated}");
        expect(push(&nodes[0].otlp_http(), "acme", token), 401, "").await?;
        assert_eq!(get(&new, "tenants?state=deleted").await?["total"], 0);
        invoices(&new, [400, 100, 100]).await.map(drop)
    })
}

#[tokio::test]
async fn unknown_plan_stops_the_import_unless_it_may_be_left_out() -> anyhow::Result<()> {
    let (directory, mut config) = (tempfile::tempdir()?, config());
    let [file, plans] =
        ["backup", "plans.yaml"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&plans, PLANS)?;
    let target = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    config["overrides"]["per_tenant_override_config"] = json!(plans);
    let source = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    let (old, new) = (source.admin(""), target.admin(""));
    for command in [
        "tenant create acme --plan pro",
        "tenant create globex",
        &format!("backup export {file}"),
    ] {
        control(&old, command).await?;
    }
    control(&old, &format!("backup export {file}")).await?;
    let mistake = control(&old, &format!("backup export {plans}")).await;
    assert!(mistake.unwrap_err().to_string().contains("is not a backup"));
    export_keeps_the_only_copy_of_a_tenant(&new, &file).await?;
    let import = format!("backup import {file} --yes");
    let error = control(&new, &import).await.unwrap_err().to_string();
    assert!(
        error.contains("tenant/acme: ") && error.contains("--skip-invalid-settings"),
        "{error}"
    );
    assert_eq!(get(&new, "tenants").await?["total"], 0);
    control(&new, &format!("{import} --skip-invalid-settings")).await?;
    assert_eq!(get(&new, "tenants").await?["total"], 2);
    assert_eq!(
        get(&new, "tenants/acme/overrides").await?["settings"],
        json!({})
    );
    // A deleted tenant is no loss.
    control(&new, "tenant delete globex --yes").await?;
    control(&new, &format!("backup export {file}")).await?;
    Ok(())
}

/// The installation at `url` is empty, and `original` has acme and globex.
async fn export_keeps_the_only_copy_of_a_tenant(url: &str, original: &str) -> anyhow::Result<()> {
    let (whole, file) = (fs::read(original)?, format!("{original}.copy"));
    let export = format!("backup export {file}");
    for (content, reason) in [
        (&whole[..], "nor has deleted: acme, globex."),
        (&whole[..whole.len() - 5], "cannot tell which tenants"),
    ] {
        fs::write(&file, content)?;
        let error = control(url, &export).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(fs::read(&file)?, content);
        control(url, &format!("{export} --force")).await?;
        assert!(!fs::read_to_string(&file)?.contains("acme"));
    }
    Ok(())
}

#[tokio::test]
async fn export_keeps_a_backup_after_a_script_has_created_its_tenants_again() -> anyhow::Result<()>
{
    let (directory, config) = (tempfile::tempdir()?, config().to_string());
    let file = directory.path().join("backup").display().to_string();
    let (export, start) = (format!("backup export {file}"), || {
        Spanmill::builder().config(&config).start()
    });
    let (lost, empty) = tokio::try_join!(start(), start())?;
    let (old, new) = (lost.admin(""), empty.admin(""));
    for url in [&old, &new] {
        control(url, "tenant create acme").await?;
    }
    issue(&old, "acme").await?;
    control(&old, &export).await?;
    let whole = fs::read(&file)?;
    let error = control(&new, &export).await.unwrap_err().to_string();
    assert!(
        error.contains("lacks, in the parts: tenant/acme."),
        "{error}"
    );
    assert_eq!(fs::read(&file)?, whole);
    control(&new, &format!("backup import {file} --yes")).await?;
    control(&new, &export).await.map(drop)
}

/// Starts a process with its store in a given directory, and one with a store of its own.
async fn source_and_empty(mut config: Value, store: &Path) -> anyhow::Result<(Spanmill, Spanmill)> {
    let empty = Spanmill::builder().config(&config.to_string());
    config["overrides"]["user_configurable_overrides"]["client"] =
        json!({"local": {"path": store}});
    let source = Spanmill::builder().config(&config.to_string());
    tokio::try_join!(source.start(), empty.start())
}

#[tokio::test]
async fn damaged_record_stops_neither_export_nor_import_of_other_tenants() -> anyhow::Result<()> {
    let (store, directory, config) = (tempfile::tempdir()?, tempfile::tempdir()?, config());
    let (source, empty) = source_and_empty(config, store.path()).await?;
    let (old, new) = (source.admin(""), empty.admin(""));
    let file = directory.path().join("backup").display().to_string();
    let export = format!("backup export {file}");
    let damage = |tenant: &str| {
        let key = model::TenantId::parse(tenant)?.directory();
        anyhow::Ok(fs::write(
            store.path().join(key).join("operator.json"),
            "{",
        )?)
    };
    control(&old, "tenant create acme").await?;
    control(&old, &export).await?;
    let complete = fs::read(&file)?;

    // The second export cannot read globex, of which only the first one has a copy.
    for (created, damaged, named) in [
        ("globex", "acme", "tenant/acme. "),
        ("hooli", "globex", "tenant/acme, tenant/globex. "),
    ] {
        control(&old, &format!("tenant create {created}")).await?;
        damage(damaged)?;
        let error = control(&old, &export).await.unwrap_err().to_string();
        let want = format!("{named}All other parts are in {file}.incomplete");
        assert!(error.contains(&want), "{error}");
        assert_eq!(fs::read(&file)?, complete);
    }
    for file in [&file, &format!("{file}.incomplete")] {
        control(&new, &format!("backup import {file} --yes")).await?;
    }
    assert_eq!(get(&new, "tenants").await?["total"], 3);

    let [id, _] = issue(&new, "hooli").await?;
    control(&new, &export).await?;
    let import = format!("backup import {file} --yes");
    let error = control(&old, &import).await.unwrap_err().to_string();
    assert!(
        error.contains("cannot be read: tenant/acme, tenant/globex."),
        "{error}"
    );
    assert!(control(&old, "tenant tokens hooli").await?.contains(&id));
    Ok(())
}

#[tokio::test]
async fn damaged_usage_stops_neither_export_nor_import_of_other_parts() -> anyhow::Result<()> {
    let (store, directory, mut config) = (tempfile::tempdir()?, tempfile::tempdir()?, config());
    config["overrides"]["operator_api"]["usage_interval"] = json!("1s");
    let (source, empty) = source_and_empty(config, store.path()).await?;
    let (old, new) = (source.admin(""), empty.admin(""));
    let file = directory.path().join("backup").display().to_string();
    let export = format!("backup export {file}");
    let report = get(&new, "usage").await?;
    let month = report["month"].as_str().unwrap();
    let key = model::TenantId::parse(month)?.directory();
    let damaged = store.path().join("@usage").join(key);
    fs::create_dir_all(&damaged)?;
    fs::write(damaged.join("usage.json"), "{")?;
    control(&old, "tenant create acme").await?;
    // The node keeps this usage as unwritten, so each export begins with a write that fails.
    expect(push(&source.otlp_http(), "acme", OPERATORS), 200, "").await?;
    source.logged("cannot write usage to the store").await?;

    let error = control(&old, &export).await.unwrap_err().to_string();
    let want = format!("cannot be read: usage/{month}. All other parts are in {file}.incomplete");
    assert!(error.contains(&want), "{error}");
    control(&new, &format!("backup import {file}.incomplete --yes")).await?;
    // The month is added up from its day.
    let usage = get(&new, &format!("usage?month={month}")).await?;
    assert_eq!(usage["total"]["spans"], 100, "{usage}");

    let [id, _] = issue(&new, "acme").await?;
    control(&new, &export).await?;
    let import = format!("backup import {file} --yes");
    let error = control(&old, &import).await.unwrap_err().to_string();
    let want = format!("cannot be read: usage/{month}, usage/{month}-");
    assert!(error.contains(&want), "{error}");
    assert!(control(&old, "tenant tokens acme").await?.contains(&id));
    Ok(())
}

#[tokio::test]
async fn only_an_explicit_restore_revives_a_deleted_tenant() -> anyhow::Result<()> {
    let (directory, mut config) = (tempfile::tempdir()?, config());
    let [file, plans] =
        ["backup", "plans.yaml"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&plans, PLANS)?;
    config["overrides"]["per_tenant_override_config"] = json!(plans);
    config["authentication"] = json!({"credentials": [
        {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["write", "read", "admin"]},
    ]});
    let start = async || {
        let builder = Spanmill::builder().token(OPERATORS);
        builder.config(&config.to_string()).start().await
    };
    // The backup comes from another process, so that it has usage which the store lacks.
    let (source, spanmill) = (start().await?, start().await?);
    let day = model::Clock::system().unix_nanos() / 86_400_000_000_000 - 40;
    let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(day * 86_400);
    let month = &humantime::format_rfc3339(time).to_string()[.."2026-01".len()];
    let usage =
        json!({"format": 1, "usage": {"acme": [[day, 70, 1, 1]], "globex": [[day, 5, 1, 1]]}});
    let part = json!({"name": format!("usage/{month}"), "content": usage.to_string(), "deleted_ms": 0, "allowed_ms": 0});
    let request = client()
        .post(source.admin("/api/v1/backup/part"))
        .bearer_auth(OPERATORS);
    text_of(
        request
            .header("Content-Type", "application/json")
            .body(part.to_string()),
    )
    .await?;
    let url = source.admin("");
    for tenant in ["acme", "globex"] {
        control(&url, &format!("tenant create {tenant} --plan pro")).await?;
    }
    let [_, old] = issue(&url, "acme").await?;
    control(&url, &format!("backup export {file}")).await?;
    source.stop().await?;

    let (url, otlp) = (spanmill.admin(""), spanmill.otlp_http());
    for tenant in ["acme", "globex"] {
        control(&url, &format!("tenant delete {tenant} --yes")).await?;
    }
    let restore = |tenant: &str| format!("backup restore-tenant {file} {tenant}");
    control(&url, &format!("{} --dry-run", restore("acme"))).await?;
    let typo = control(&url, &restore("amce")).await.unwrap_err();
    assert!(typo.to_string().contains("has no tenant amce"), "{typo}");
    assert_eq!(get(&url, "tenants?state=deleted").await?["total"], 2);

    let text = control(&url, &restore("acme")).await?;
    assert!(text.contains("tenant issue-token acme"), "{text}");
    assert!(
        control(&url, &restore("acme"))
            .await?
            .contains("restored already")
    );
    assert_eq!(
        get(&url, &format!("usage?month={month}")).await?["total"]["spans"],
        70
    );
    let imported = control(&url, &format!("backup import {file} --yes")).await?;
    assert!(imported.contains("restore-tenant"), "{imported}");
    expect(push(&otlp, "acme", &old), 401, "").await?;
    let issued = control(&url, "tenant issue-token acme --roles write,read").await?;
    let token = issued.lines().last().unwrap();

    let spanmill = spanmill.restart().await?.0;
    let otlp = spanmill.otlp_http();
    expect(push(&otlp, "acme", token), 200, "").await?;
    expect(push(&otlp, "globex", OPERATORS), 403, "").await?;
    assert_eq!(
        get(&spanmill.admin(""), "tenants/acme/tokens").await?["plan"],
        "pro"
    );
    let own = client().get(spanmill.api(&format!("/api/v1/tenants/acme/usage?month={month}")));
    assert_eq!(json_of(own.bearer_auth(token)).await?["usage"]["spans"], 70);
    spanmill.stop().await.map(drop)
}

/// Leaves a store as after a crash between the restored record of `acme` and its readmission.
fn interrupt_restore(store: &std::path::Path) -> anyhow::Result<()> {
    let key = model::TenantId::parse("tenants")?.directory();
    let path = store.join("@deletions").join(key).join("deletions.json");
    let mut deletions: Value = serde_json::from_slice(&fs::read(&path)?)?;
    deletions["tenants"]["acme"]["allowed_ms"] = json!(0);
    Ok(fs::write(&path, deletions.to_string())?)
}

#[test]
fn new_node_rejects_a_half_restored_tenant_before_its_first_poll() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (store, directory, mut config) = (tempfile::tempdir()?, tempfile::tempdir()?, config());
        config["overrides"]["user_configurable_overrides"]["client"] =
            json!({"local": {"path": store.path()}});
        let builder = Spanmill::builder().config(&config.to_string());
        let single = builder.start().await?;
        let file = directory.path().join("backup").display().to_string();
        let restore = format!("backup restore-tenant {file} acme");
        for step in [
            "tenant create acme",
            &format!("backup export {file}"),
            "tenant delete acme --yes",
            &restore,
        ] {
            control(&single.admin(""), step).await?;
        }
        single.stop().await?;
        interrupt_restore(store.path())?;

        // Unlike a single process, a node of a cluster first polls the store after ten seconds.
        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        let [host] = network.add_hosts(["n1"])?;
        let cluster = ClusterConfig::seeded_by(&[&host]).with(&config.to_string())?;
        let node = Node::start(host, Target::All, &cluster).await?;
        expect(push(&node.otlp_http(), "acme", OPERATORS), 403, "deleted").await?;
        control(&node.admin(""), &restore).await?;
        expect(push(&node.otlp_http(), "acme", OPERATORS), 200, "").await
    })
}

#[tokio::test]
async fn restore_lets_no_span_of_a_suspended_tenant_in() -> anyhow::Result<()> {
    let (store, directory, mut config) = (tempfile::tempdir()?, tempfile::tempdir()?, config());
    config["overrides"]["user_configurable_overrides"]["client"] =
        json!({"local": {"path": store.path()}});
    let builder = Spanmill::builder().config(&config.to_string());
    let spanmill = builder.start().await?;
    let (url, otlp) = (spanmill.admin(""), spanmill.otlp_http());
    let file = directory.path().join("backup").display().to_string();
    control(&url, "tenant create acme").await?;
    control(&url, "tenant suspend acme").await?;
    control(&url, &format!("backup export {file}")).await?;
    control(&url, "tenant delete acme --yes").await?;

    // A directory in the place of the lock file fails only the writes of this record.
    let key = model::TenantId::parse("acme")?.directory();
    let lock = store.path().join(key).join("lock");
    fs::remove_file(&lock)?;
    fs::create_dir(&lock)?;
    let restore = format!("backup restore-tenant {file} acme");
    control(&url, &restore).await.unwrap_err();
    expect(push(&otlp, "acme", OPERATORS), 403, "deleted").await?;
    fs::remove_dir(&lock)?;

    control(&url, &restore).await?;
    expect(push(&otlp, "acme", OPERATORS), 403, "suspended").await?;
    spanmill.stop().await?;

    // The new process has an empty disk.
    interrupt_restore(store.path())?;
    let builder = Spanmill::builder().config(&config.to_string());
    let spanmill = builder.start().await?;
    let (url, otlp) = (spanmill.admin(""), spanmill.otlp_http());
    expect(push(&otlp, "acme", OPERATORS), 403, "deleted").await?;
    control(&url, &restore).await?;
    expect(push(&otlp, "acme", OPERATORS), 403, "suspended").await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn stored_deletion_spares_an_account_that_is_newer() -> anyhow::Result<()> {
    let (store, mut config) = (tempfile::tempdir()?, config());
    config["overrides"]["user_configurable_overrides"]["client"] =
        json!({"local": {"path": store.path()}});
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    control(&spanmill.admin(""), "tenant create acme").await?;
    let key = model::TenantId::parse("tenants")?.directory();
    let directory = store.path().join("@deletions").join(key);
    fs::create_dir_all(&directory)?;
    let old = json!({"deleted_ms": 7, "allowed_ms": 0});
    let object = json!({"format": 1, "tenants": {"acme": old, "globex": old}});
    fs::write(directory.join("deletions.json"), object.to_string())?;
    let otlp = spanmill.otlp_http();
    eventually("the poll", || {
        expect(push(&otlp, "globex", OPERATORS), 403, "")
    })
    .await?;
    expect(push(&otlp, "acme", OPERATORS), 200, "").await
}

#[tokio::test]
async fn lost_store_is_an_error_and_not_an_empty_account() -> anyhow::Result<()> {
    let (directory, mut config) = (tempfile::tempdir()?, config());
    let [store, aside] = ["store", "aside"].map(|name| directory.path().join(name));
    config["overrides"]["user_configurable_overrides"] =
        json!({"enabled": true, "client": {"local": {"path": store}}});
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    let (url, own_url) = (spanmill.admin(""), spanmill.api("/api/overrides"));
    let own_settings = || client().get(&own_url).header("X-Scope-OrgID", "acme");
    let [id, _] = issue(&url, "acme").await?;
    text_of(own_patch(&own_url, &json!({"collection_interval": "20s"}))).await?;
    // It is the first by name, so the process probes the store with its record.
    control(&url, "tenant suspend abc").await?;

    fs::rename(&store, &aside)?;
    fs::create_dir_all(&store)?;
    for command in [
        "tenant tokens acme",
        &format!("tenant revoke-token acme --id {id}"),
        "tenant resume abc",
        "overrides history --tenant acme",
    ] {
        let result = control(&url, command).await;
        let error = result.expect_err(command).to_string();
        assert!(error.contains("the store is empty"), "{command}: {error}");
    }
    expect(own_settings(), 503, "").await?;

    // The process writes usage at any time, so the directory may not be empty.
    let tenant = model::TenantId::parse("acme")?.directory();
    fs::rename(aside.join(&tenant), store.join(&tenant))?;
    assert!(control(&url, "tenant tokens acme").await?.contains(&id));
    expect(own_settings(), 200, "20s").await?;
    // A store that lacks only some tenants went back, and must accept their changes again.
    control(&url, "tenant suspend abc").await.map(drop)
}

#[tokio::test]
async fn log_names_the_tokens_to_revoke_after_a_restore() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder()
        .config(&config().to_string())
        .start()
        .await?;
    let url = spanmill.admin("");
    // A temporary level must not hide these lines.
    control(&url, "log-level warn").await?;
    let mut tokens = Vec::new();
    for step in ["revoke-token", "rotate-token --overlap 1h"] {
        let [id, secret] = issue(&url, "acme").await?;
        control(&url, &format!("tenant {step} acme --id {id}")).await?;
        tokens.push((id, secret));
    }
    let log = spanmill.stop().await?.replace('"', "");
    for (id, secret) in tokens {
        for field in ["new_token_id", "old_token_id"] {
            assert_eq!(log.matches(&format!("{field}={id}")).count(), 1, "{log}");
        }
        assert!(!log.contains(&secret), "{log}");
    }
    assert_eq!(log.matches("new_token_id=").count(), 3, "{log}");
    Ok(())
}

#[tokio::test]
async fn deletion_holds_on_a_new_disk() -> anyhow::Result<()> {
    let (store, mut config) = (tempfile::tempdir()?, config());
    config["overrides"]["user_configurable_overrides"]["client"] =
        json!({"local": {"path": store.path()}});
    for (status, step) in [
        (200, "delete acme --yes"),
        (403, "allow acme"),
        (200, "acme"),
    ] {
        let spanmill = Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await?;
        expect(push(&spanmill.otlp_http(), "acme", OPERATORS), status, "").await?;
        control(&spanmill.admin(""), &format!("tenant {step}")).await?;
    }
    Ok(())
}
