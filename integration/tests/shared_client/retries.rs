//! The retry of a request, after one tenant's part was refused, repeats only that part.

use std::path::Path;

use spanmill_integration::binaries::binary;
use spanmill_integration::{ClusterConfig, Exposition, Network, Node, Target};

use super::*;

/// Starts an endpoint for a forwarder, which counts repeated requests again.
async fn endpoint(address: &str) -> anyhow::Result<Spanmill> {
    let config = json!({
        "multitenancy_enabled": true,
        "metrics_generator": {"deduplicate_pushes": false},
        "distributor": {"receivers": {"otlp": {"protocols": {"grpc": {"endpoint": address}}}}},
    });
    let builder = Spanmill::builder().config(&config.to_string());
    builder.start().await
}

/// Gives `good` a required forwarder to `up`, and `stuck` one to `down`. The rate limit admits each part only once.
fn settings(directory: &Path, up: &str, down: &str) -> anyhow::Result<String> {
    let runtime_file = directory.join("runtime.yaml");
    let tenants = "overrides: {good: {forwarders: [up]}, stuck: {forwarders: [down]}}";
    std::fs::write(&runtime_file, tenants)?;
    let forwarders = [("up", up), ("down", down)].map(|(name, address)| json!({
        "name": name, "required": true, "otlpgrpc": {"endpoints": [address], "tls": {"insecure": true}},
    }));
    let config = json!({
        "distributor": {"forwarders": forwarders, "usage": {"cost_attribution": {"enabled": true}}},
        "node_authentication": {"token": "token-of-the-cluster"},
        "overrides": {
            "per_tenant_override_config": runtime_file,
            "defaults": {"ingestion": {"rate_limit_bytes": 1, "burst_size_bytes": 1_000}},
            "operator_api": {"enabled": true, "usage_interval": "1s"},
            "user_configurable_overrides": {"client": {"local": {"path": directory.join("store")}}},
        },
    });
    Ok(config.to_string())
}

/// Sends one request to `first` while a forwarder is down, and then to `second` until it succeeds.
async fn refuse_and_retry(
    [up, down]: [&str; 2],
    [first, second]: [String; 2],
    admin_url: &str,
) -> anyhow::Result<()> {
    let (up, down) = (endpoint(up).await?, down.to_owned());
    let request = mixed(&[("good", 10), ("stuck", 11), ("a/b", 3), ("flood", 50)]);
    for url in [&first, &second, &first] {
        let response = post(url, &request, None).await?;
        let body = String::from_utf8_lossy(&response.body);
        ensure!(response.status == 503, "{} {body}", response.status);
        ensure!(body.contains("such as those of stuck"), "{body}");
    }
    let down = endpoint(&down).await?;
    let (rejected, message) = eventually("the retry", || send(&second, &request)).await?;
    // The response has the discards of the first attempt.
    assert_eq!(rejected, 53, "{message}");
    assert_eq!(message.matches("invalid_tenant: 3 spans").count(), 1);
    assert_eq!(send(&second, &request).await?, (rejected, message));
    usage(admin_url, &[("good", 10), ("stuck", 11), ("flood", 0)]).await?;
    up.finish(&[("good", 10)]).await?;
    down.finish(&[("stuck", 11)]).await
}

fn assert_counted_once(distributors: &[Exposition]) {
    let sum = |name, label| -> f64 { distributors.iter().map(|it| it.sum(name, &[label])).sum() };
    assert_eq!(sum(RECEIVED, ("tenant", "good")), 10.0);
    assert_eq!(sum(REFUSED, ("reason", "rate_limited")), 50.0);
    assert_eq!(sum(NOT_ADMITTED, ("reason", "invalid_tenant")), 3.0);
    let pushed = "spanmill_distributor_spans_pushed_total";
    assert_eq!(sum(pushed, ("tenant", "stuck")), 11.0);
}

#[tokio::test]
async fn at_a_single_process() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let ports = [(); 2].map(|()| spanmill_integration::ports::Port::reserve().unwrap());
    let [up, down] = ports.each_ref().map(|port| port.address().to_string());
    let config = settings(directory.path(), &up, &down)?;
    let spanmill = builder().config(&config).start().await?;
    let urls = [spanmill.otlp_http(), spanmill.otlp_http()];
    refuse_and_retry([&up, &down], urls, &spanmill.admin("")).await?;
    assert_counted_once(&[spanmill.metrics().await?]);
    let costs = text_of(client().get(spanmill.api("/usage_metrics"))).await?;
    let attributed = "spanmill_usage_tracker_spans_received_total";
    let attributed = Exposition::parse(&costs)?.sum(attributed, &[("tenant", "good")]);
    assert_eq!(attributed, 10.0);
    spanmill.finish(&[("good", 10), ("stuck", 11)]).await
}

/// The settings of `typo` may name a required forwarder.
#[tokio::test]
async fn invalid_settings_of_one_tenant_cause_no_retry() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let port = spanmill_integration::ports::Port::reserve()?;
    let unused = port.address().to_string();
    let config = settings(directory.path(), &unused, &unused)?;
    let tenants = "overrides: {typo: {no_such_key: 1}}";
    std::fs::write(directory.path().join("runtime.yaml"), tenants)?;
    let spanmill = builder().config(&config).start().await?;
    let (url, request) = (spanmill.otlp_http(), mixed(&[("a", 1), ("typo", 2)]));
    let (rejected, message) = send(&url, &request).await?;
    assert_eq!(rejected, 2);
    assert!(message.starts_with("not_forwarded: 2 spans of typo ("));
    assert_eq!(post(&url, &request, Some("typo")).await?.status, 503);
    spanmill.check_scraped(&[("a", 1)]).await
}

/// The record of the plan of all tenants is damaged, so no tenant would gain from a discard.
#[tokio::test]
async fn invalid_settings_of_all_tenants_cause_a_retry() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let port = spanmill_integration::ports::Port::reserve()?;
    let unused = port.address().to_string();
    let config = settings(directory.path(), &unused, &unused)?;
    let tenants = "plans: {pro: {}}\noverrides: {'*': {plan: pro}}";
    std::fs::write(directory.path().join("runtime.yaml"), tenants)?;
    let key = model::TenantId::parse_key("plan:pro").unwrap().directory();
    let record = directory.path().join("store").join(key);
    std::fs::create_dir_all(&record)?;
    std::fs::write(record.join("operator.json"), "{")?;
    let spanmill = builder().config(&config).start().await?;
    let response = post(&spanmill.otlp_http(), &mixed(&[("a", 1)]), None).await?;
    assert_eq!(response.status, 503);
    Ok(())
}

#[test]
fn at_another_distributor() -> anyhow::Result<()> {
    in_a_cluster(&binary("spanmill")?)
}

/// Retries at another distributor. The generator and a further distributor run `program`, and know only headers.
pub(crate) fn in_a_cluster(program: &Path) -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let directory = tempfile::tempdir()?;
        // The network is isolated, so all its ports are free.
        let [up, down] = [5001, 5002].map(|port| format!("{}:{port}", network.own_address()));
        let [g1, d0, d1, d2] = network.add_hosts(["g1", "d0", "d1", "d2"])?;
        let config = ClusterConfig::seeded_by(&[&g1]).with("multitenancy_enabled: true")?;
        let config = config.with(&settings(directory.path(), &up, &down)?)?;
        let start = async |host, target| {
            let mut node = Node::new(host, target, &config)?;
            node.set_program(program);
            node.begin()?;
            node.ready().await.map(|()| node)
        };
        let generator = start(g1, Target::Generator).await?;
        let by_header = start(d0, Target::Distributor).await?;
        let config = config.clone().with(BY_ATTRIBUTE)?;
        let first = Node::start(d1, Target::Distributor, &config).await?;
        let second = Node::start(d2, Target::Distributor, &config).await?;
        eventually("the distributors to know each other", || async {
            for (node, other) in [(&first, "\"d2\""), (&second, "\"d1\"")] {
                ensure!(node.ring().await?.to_string().contains(other));
            }
            Ok(())
        })
        .await?;
        first.wait_for_generators(1).await?;
        second.wait_for_generators(1).await?;
        let urls = [first.otlp_http(), second.otlp_http()];
        refuse_and_retry([&up, &down], urls, &generator.admin("")).await?;
        assert_counted_once(&[first.metrics().await?, second.metrics().await?]);

        // The records of parts have not disturbed the distributor that has no use for them.
        let named = post(&by_header.otlp_http(), &mixed(&[("", 2)]), Some("named")).await?;
        assert_eq!(partial(named.accepted()?), (0, "".into()));
        usage(&generator.admin(""), &[("named", 2), ("good", 10)]).await?;

        // A new distributor learns from the generator which tenants exist.
        let [d3] = network.add_hosts(["d3"])?;
        let config = config.with("distributor: {tenant: {max_new_tenants_per_minute: 0}}")?;
        send(&first.otlp_http(), &mixed(&[("old", 1)])).await?;
        let third = Node::start(d3, Target::Distributor, &config).await?;
        eventually("the announcement of the tenant", || async {
            let response = send(&third.otlp_http(), &mixed(&[("old", 1), ("new", 2)])).await?;
            ensure!(response.0 == 2, "{response:?}");
            Ok(())
        })
        .await?;
        for mut node in [third, second, first, by_header, generator] {
            node.stop().await?;
        }
        Ok(())
    })
}
