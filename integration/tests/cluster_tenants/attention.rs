//! Every node lists the conditions of the whole cluster.

use super::*;

#[test]
fn every_node_lists_each_condition_once_and_names_silent_nodes() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        let limit = "overrides: {defaults: {metrics_generator: {max_active_series: 300}}}";
        let [mut d1, mut g1, mut g2, mut g3] = start_with(&mut network, &sink, limit).await?;
        sink.take_down();
        for number in 1..=20 {
            let traces = Traces::of_service("shop").spans(
                &number.to_string(),
                1,
                Duration::from_millis(5),
                number,
            );
            post(&d1.otlp_http(), &traces.request(), Some("acme"))
                .await?
                .accepted()?;
        }
        push(&d1, "globex", "a", 1).await?;
        for node in [&d1, &g1, &g2, &g3] {
            eventually("the items and the notice", async || {
                let list = page(node, "/api/v1/attention?kind=at_limit").await?;
                let items = &list["groups"][0]["items"];
                ensure!(
                    items[0]["tenant"] == "acme" && items[1].is_null(),
                    "{list:#}"
                );
                ensure!(list["missing"] == json!([]), "{list:#}");
                let list = page(node, "/api/v1/attention?kind=destination").await?;
                let group = &list["groups"][0];
                ensure!(
                    group["tenants"] == 2 && group["items"][0]["other_tenants"] == 1,
                    "{list:#}"
                );
                let services = text_of(client().get(node.admin("/services?tenant=acme"))).await?;
                ensure!(services.contains("A limit is reached."), "{services}");
                Ok(())
            })
            .await?;
        }
        sink.bring_up().await?;
        g3.kill().await?;
        eventually("the dead node on the start page", async || {
            let start = text_of(client().get(d1.admin("/"))).await?;
            ensure!(
                start.contains("g3 has been silent") && start.contains("One node did not answer"),
                "{start}"
            );
            Ok(())
        })
        .await?;
        d1.stop().await?;
        g1.kill().await?;
        g2.kill().await
    })
}

#[test]
fn filters_are_reported_until_a_span_passes_on_any_generator() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        let rare =
            json!({"match_type": "strict", "attributes": [{"key": "name", "value": "rare"}]});
        let settings = json!({
            "metrics_generator": {"storage": {"remote_write": [
                {"url": sink.url(), "write_relabel_configs": [{"action": "drop", "source_labels": ["service"], "regex": "shop"}]},
            ]}},
            "overrides": {"defaults": {"metrics_generator": {
                "ring_size": 3,
                "collection_interval": "1s",
                "processors": ["span-metrics"],
                "processor": {"span_metrics": {"filter_policies": [{"include": rare}]}},
            }}},
        });
        let mut nodes = start_with(&mut network, &sink, &settings.to_string()).await?;
        let all_name_only = async |rule: &str| {
            for node in &nodes {
                let status = page(node, "/api/v1/tenants/acme").await?;
                let harmful = &status["condition"]["harmful_rules"];
                ensure!(
                    harmful[0]["rules"] == json!([rule]) && harmful[1].is_null(),
                    "{status:#}"
                );
                ensure!(status["nodes"][1].is_object(), "{status:#}");
                let list = page(node, "/api/v1/attention?kind=harmful_rule").await?;
                let items = &list["groups"][0]["items"];
                ensure!(
                    items[0].to_string().contains(rule) && items[1].is_null(),
                    "{list:#}"
                );
            }
            Ok(())
        };
        push(&nodes[0], "acme", "common", 1).await?;
        let filter = "span_metrics.filter_policies[0].include";
        eventually("the filter", async || all_name_only(filter).await).await?;
        // Only one generator gets this span. Its series then meet the destination's rule.
        let traces = Traces::of_service("shop").spans("rare", 1, Duration::ZERO, 1_000);
        post(&nodes[0].otlp_http(), &traces.request(), Some("acme"))
            .await?
            .accepted()?;
        let rule = "write_relabel_configs[0]";
        eventually("the rule", async || all_name_only(rule).await).await?;
        for node in &mut nodes {
            node.kill().await?;
        }
        Ok(())
    })
}

#[test]
fn missing_installation_is_listed_once_until_every_node_has_one() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [g1, g2] = network.add_hosts(["g1", "g2"])?;
        let config = ClusterConfig::seeded_by(&[&g1, &g2]);
        let mut nodes = [
            Node::start(g1, Target::Generator, &config).await?,
            Node::start(g2, Target::Generator, &config).await?,
        ];
        let named = config.with("memberlist: {installation: shop}")?;
        for (next, want) in [1, 1, 0].into_iter().enumerate() {
            eventually("the warnings", async || {
                let url = nodes[0].admin("/api/v1/attention?kind=setting_warning");
                let list = text_of(client().get(url)).await?;
                let warnings = list.matches("memberlist.installation is not set").count();
                ensure!(
                    warnings == want && list.contains(r#""missing":[]"#),
                    "{list}"
                );
                Ok(())
            })
            .await?;
            if let Some(node) = nodes.get_mut(next) {
                node.set_config(&named)?;
                node.restart().await?;
            }
        }
        for node in &mut nodes {
            node.kill().await?;
        }
        Ok(())
    })
}
