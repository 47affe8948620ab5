//! One request deletes a tenant on all nodes, including one that is down at the time.

use super::*;

#[test]
fn tenant_is_deleted_on_all_nodes_by_one_request() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        // All nodes read the same file.
        let directory = tempfile::tempdir()?;
        let runtime_file = directory.path().join("runtime.yaml");
        let others = "overrides:\n  globex: {}\n";
        fs::write(&runtime_file, format!("{others}  acme: {{}}  # {CANARY}\n"))?;
        let more = json!({"overrides": {"per_tenant_override_config": runtime_file}});
        let mut nodes = start_with(&mut network, &sink, &more.to_string()).await?;
        let [d1, generators @ ..] = &nodes;
        for node in generators {
            set_canary(node).await?;
        }
        push(d1, "acme", CANARY, 1).await?;
        push(d1, "globex", "pay", 1).await?;
        counted(&sink, "acme", 60.0).await?;
        counted(&sink, "globex", 60.0).await?;
        let found: usize = generators.iter().map(|node| canaries_of(node).len()).sum();
        ensure!(
            found >= 4,
            "{found} files with the canary, in the home's spool and the settings of each"
        );

        // Send the request to a distributor.
        let begun = Instant::now();
        let response = delete(d1, "acme").await?;
        ensure!(begun.elapsed() < Duration::from_secs(60), "{response}");
        ensure!(
            response["nodes"] == json!(["d1", "g1", "g2", "g3"]),
            "{response}"
        );
        ensure!(response["left"] == json!([]), "{response}");
        ensure!(response["undelivered_samples"] == 0, "{response}");
        ensure!(fs::read_to_string(&runtime_file)? == others, "{response}");
        for node in &nodes {
            if node.target() == Target::Generator {
                ensure!(canaries_of(node).is_empty(), "{:?}", canaries_of(node));
            }
            // Wait until the runtime file is read again.
            eventually("the end of its metrics", || async {
                let metrics = text_of(client().get(node.api("/metrics"))).await?;
                let left = metrics.lines().find(|line| line.contains("acme"));
                ensure!(left.is_none(), "{left:?}");
                Ok(())
            })
            .await?;
        }
        ended(&sink, "acme").await?;

        // The other tenant continues, and the deleted one stays rejected. This includes a new node
        // with an empty disk, which learns of the deletion from the others.
        push(&nodes[0], "globex", "pay", 1_000).await?;
        is_rejected(&nodes[0], "acme").await?;
        nodes[0].stop().await?;
        fs::remove_dir_all(nodes[0].directory().join("data"))?;
        nodes[0].begin()?;
        nodes[0].ready().await?;
        nodes[0].wait_for_generators(3).await?;
        is_rejected(&nodes[0], "acme").await?;

        // Any node accepts this request.
        let response = allow(&nodes[1], "acme").await?;
        ensure!(
            response["nodes"] == json!(["d1", "g1", "g2", "g3"])
                && response["missing"] == json!([]),
            "{response}"
        );
        push(&nodes[0], "acme", "again", 1_000).await?;
        counted(&sink, "globex", 120.0).await?;
        sink.eventually("the new spans at the destination", |received| {
            let sum = received.sum("acme", CALLS, &[("span_name", "again")]);
            ensure!(sum == 60.0, "{sum}");
            Ok(())
        })
        .await?;
        for node in &mut nodes {
            node.stop().await?;
        }
        let generators = nodes
            .iter()
            .filter(|node| node.target() == Target::Generator);
        let calls: Option<u64> = generators.map(Node::calls).sum();
        // Two pushes of each tenant.
        ensure!(calls == Some(4 * SPANS), "{calls:?} spans counted");
        sink.check_protocol()
    })
}

#[test]
fn unreachable_node_completes_the_deletion_when_it_returns() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        // Only a majority of the voters ends series, so two generators must stay.
        let names = ["g1", "g2", "g3", "g4", "d1"];
        // This generator takes the tenant as soon as it is back.
        let pinned = "overrides: {defaults: {metrics_generator: {home_generator: g2}}}";
        let [mut d1, mut g1, mut g2, mut g3, mut g4] =
            start_nodes(&mut network, &sink, pinned, names).await?;
        set_canary(&g3).await?;
        push(&d1, "acme", CANARY, 1).await?;
        push(&d1, "globex", "pay", 1).await?;
        counted(&sink, "acme", 60.0).await?;
        counted(&sink, "globex", 60.0).await?;
        // One node is stopped and has its series on disk, the other is killed.
        g2.stop().await?;
        g3.kill().await?;
        for node in [&d1, &g1, &g4] {
            node.wait_until_dead("g3").await?;
        }
        d1.wait_for_generators(2).await?;

        let response = delete(&g1, "acme").await?;
        ensure!(response["nodes"] == json!(["d1", "g1", "g4"]), "{response}");
        let left = response["left"].as_array().unwrap();
        let what = |left: &Value| left["what"].as_str().unwrap().to_owned();
        ensure!(
            left.len() == 1 && what(&left[0]).contains("node g3"),
            "{response}"
        );
        // The tenant can be allowed again at once, and sends new spans.
        let response = allow(&d1, "acme").await?;
        ensure!(response["nodes"] == json!(["d1", "g1", "g4"]), "{response}");
        ensure!(response["missing"][0]["node"] == "g3", "{response}");
        push(&d1, "acme", "again", 1_000).await?;
        // The nodes that have the record are not the one that got the request. They keep it over a
        // restart, during which neither can learn it from the other.
        g4.stop().await?;
        g1.restart().await?;
        g4.begin()?;
        g4.ready().await?;

        // A silent node delays the news of the deletion.
        let (from, to) = (g2.host().address(), d1.host().address());
        network.drop(
            "silent",
            &format!("ip saddr {from} ip daddr {to} tcp dport 9095"),
        )?;
        // The spool of the killed generator can have samples that are older than those of its successor.
        sink.accept_late_samples();
        for node in [&mut g2, &mut g3] {
            node.begin()?;
            node.ready().await?;
            eventually("the deletion on the node that was away", || async {
                let noted = fs::read_dir(node.directory().join("data/deleted"))?;
                ensure!(noted.count() == 1, "the deletion is not noted");
                let found = canaries_of(node);
                ensure!(found.is_empty(), "{found:?}");
                Ok(())
            })
            .await?;
        }
        ended_but_again(&sink).await?;
        // Spans that arrived after the deletion are kept, and their series continue.
        d1.wait_for_generators(4).await?;
        push(&d1, "acme", "again", 2_000).await?;
        sink.eventually("the new spans at the destination", |received| {
            let sum = received.sum("acme", CALLS, &[("span_name", "again")]);
            ensure!(sum == 120.0, "{sum}");
            Ok(())
        })
        .await?;
        for node in [&mut d1, &mut g1, &mut g2, &mut g3, &mut g4] {
            node.stop().await?;
        }
        sink.check_protocol()
    })
}

#[test]
fn distributor_completes_a_missed_deletion_in_its_own_store() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1] = network.add_hosts(["d1", "g1"])?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1])
            .with("multitenancy_enabled: true")?
            .with("node_authentication: {token: token-of-the-cluster}")?
            .with("overrides: {user_configurable_overrides: {enabled: true}}")?;
        let mut g1 = Node::start(g1, Target::Generator, &config).await?;
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(1).await?;
        set_canary(&d1).await?;
        has_stored_canary(&d1)?;
        d1.stop().await?;
        let response = delete(&g1, "acme").await?;
        ensure!(response["nodes"] == json!(["g1"]), "{response}");

        d1.begin()?;
        d1.ready().await?;
        eventually("the deletion on the distributor", || async {
            let found = canaries_of(&d1);
            ensure!(found.is_empty(), "{found:?}");
            Ok(())
        })
        .await?;
        // New settings of the tenant are kept, even if the restarted process learns of the same
        // deletion again, together with another one.
        let directory = d1.directory().join("data/deleted");
        let noted = async |tenants| {
            eventually("that deletions are noted", || async {
                let noted = fs::read_dir(&directory)?.count();
                ensure!(noted == tenants, "{noted}");
                Ok(())
            })
            .await
        };
        noted(1).await?;
        ensure!(
            set_canary(&d1).await.is_err(),
            "a deleted tenant sets something"
        );
        let response = allow(&g1, "acme").await?;
        ensure!(response["nodes"] == json!(["d1", "g1"]), "{response}");
        set_canary(&d1).await?;
        d1.stop().await?;
        delete(&g1, "globex").await?;
        d1.begin()?;
        d1.ready().await?;
        noted(2).await?;
        has_stored_canary(&d1)?;
        d1.stop().await?;
        g1.stop().await.map(drop)
    })
}

#[test]
fn without_node_authentication_a_deletion_affects_one_node_only() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [g1, g2, d1] = network.add_hosts(["g1", "g2", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&g1, &g2])
            .with("multitenancy_enabled: true")?
            .with("overrides: {user_configurable_overrides: {enabled: true}}")?;
        let mut g1 = Node::start(g1, Target::Generator, &config).await?;
        let mut g2 = Node::start(g2, Target::Generator, &config).await?;
        g1.wait_for_generators(2).await?;
        set_canary(&g2).await?;
        let response = delete(&g1, "acme").await?;
        ensure!(response["nodes"] == json!(["g1"]), "{response}");
        let left = response["left"].as_array().unwrap();
        ensure!(
            left.len() == 1 && left[0]["what"] == "its data on node g2",
            "{response}"
        );
        let why = left[0]["why"].as_str().unwrap();
        ensure!(why.ends_with("delete the tenant on that node too"), "{why}");
        has_stored_canary(&g2)?;
        ensure!(set_canary(&g1).await.is_err(), "g1 does not reject it");
        set_canary(&g2).await?;
        g2.restart().await?;
        let response = delete(&g2, "acme").await?;
        ensure!(response["nodes"] == json!(["g2"]), "{response}");
        ensure!(canaries_of(&g2).is_empty(), "{:?}", canaries_of(&g2));

        // A distributor that does not know of the deletion accepts spans of the tenant, but
        // generators reject them, also after a restart.
        g1.restart().await?;
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(2).await?;
        push(&d1, "globex", "pay", 1).await?;
        for number in 1..=SPANS {
            let traces = Traces::of_service("shop").spans("pay", 1, Duration::ZERO, number);
            let response = post(&d1.otlp_http(), &traces.request(), Some("acme")).await?;
            ensure!(response.status == 503, "{number}: {}", response.status);
        }
        for node in [&mut d1, &mut g1, &mut g2] {
            node.stop().await?;
        }
        // Spans of the deleted tenant are not counted.
        let calls = g1.calls().zip(g2.calls());
        let calls = calls.map(|(one, other)| one + other);
        ensure!(calls == Some(SPANS), "{calls:?} spans counted");
        Ok(())
    })
}

/// Waits until all series from before the deletion have ended.
async fn ended_but_again(sink: &RemoteWriteSink) -> anyhow::Result<()> {
    sink.eventually("the end of all series of before", |received| {
        let mut of_before = received.series("acme", CALLS, &[("span_name", CANARY)]);
        let goes_on = of_before.find(|series| !series.has_ended());
        ensure!(goes_on.is_none(), "{goes_on:?}");
        Ok(())
    })
    .await
}

/// Checks the node's own store. The copy of it beside the store is written a moment later.
fn has_stored_canary(node: &Node) -> anyhow::Result<()> {
    let found = canaries(&node.directory().join("data/overrides"));
    ensure!(found.len() == 1, "{found:?}");
    Ok(())
}
