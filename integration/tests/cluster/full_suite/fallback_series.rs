//! While two of three generators are away, the third writes fallback series. Each span counts and is billed once.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use spanmill_integration::eventually;
use spanmill_integration::http::{client, text_of};

use crate::cluster::promises::{Roles, THREE, run};
use crate::cluster::scenario::Layout;

#[test]
fn each_span_counts_and_is_billed_once_while_two_of_three_generators_are_away() -> anyhow::Result<()>
{
    let store = tempfile::tempdir()?;
    let settings = json!({"overrides": {
        "operator_api": {"enabled": true},
        "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
    }});
    let layout = Layout {
        settings: &settings.to_string(),
        ..THREE
    };
    run(layout, async |cluster, Roles { home, .. }| {
        let away = cluster.generators_except(&[home]);
        for id in &away {
            cluster.stop_node(id).await?;
        }
        cluster.counts_in_fallback_series().await?;
        let problem = format!(
            "{home} reaches no majority of the voters, so it writes only fallback series, for 1 tenant"
        );
        for page in ["/ring", "/api/v1/attention"] {
            eventually(page, || async {
                let text = text_of(client().get(cluster.nodes["d1"].admin(page))).await?;
                ensure!(text.contains(&problem), "{text}");
                Ok(())
            })
            .await?;
        }

        for id in away {
            cluster.restart_with(id, "{}").await?;
        }
        cluster.wait_until_healthy().await?;
        cluster.counts_after(Duration::ZERO).await?;
        cluster.wait_for_end_of_fallback_series().await?;
        let verdict = cluster.judge().await?;
        ensure!(verdict.resets == 0 && verdict.is_complete(), "{verdict:?}");
        eventually("staleness markers", || async {
            let live = cluster
                .prometheus
                .query("{spanmill_fallback!=''}", None)
                .await?;
            ensure!(live.is_empty(), "{live:?}");
            Ok(())
        })
        .await?;

        // A stop passes all usage to the store.
        for id in cluster.generators_except(&[]) {
            cluster.stop_node(id).await?;
        }
        let report = text_of(client().get(cluster.nodes["d1"].admin("/api/v1/usage"))).await?;
        let report: Value = serde_json::from_str(&report)?;
        ensure!(
            report["total"]["spans"] == verdict.acknowledged,
            "{report} for {verdict:?}"
        );
        Ok(())
    })
}
