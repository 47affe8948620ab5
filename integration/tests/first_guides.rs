//! The guides in `docs/get-started` work as written. Each runs in an isolated network, where its ports are free.

use spanmill_integration::guide::Guide;
use spanmill_integration::{Network, needs};

const READY: &str = "curl -s -w 'status %{http_code}' http://127.0.0.1:3200/ready";

#[test]
fn first_hour_has_the_shipped_alert() {
    let shipped = include_str!("../../operations/prometheus/problems.yaml");
    let (_, rule) = shipped.split_once("groups:").unwrap();
    assert!(include_str!("../../docs/get-started/first-hour.md").contains(rule));
}

#[test]
fn example_configuration_is_valid_and_starts() -> anyhow::Result<()> {
    needs::program("curl")?;
    Network::run(async |_| {
        let directory = tempfile::tempdir()?;
        let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../config");
        std::os::unix::fs::symlink(examples, directory.path().join("config"))?;
        let mut guide = Guide::open("docs/get-started/configure.md", directory.path()).await?;
        guide.start("spanmill --config.file").await?;
        guide.wait_for(READY, "status 200").await
    })
}

mod full_suite {
    use super::*;

    #[test]
    fn first_hour_ends_with_an_alert_that_names_the_slow_service() -> anyhow::Result<()> {
        for program in ["curl", "jq", "prometheus", "promtool"] {
            needs::program(program)?;
        }
        Network::run(async |_| {
            let directory = tempfile::tempdir()?;
            let mut guide = Guide::open("docs/get-started/first-hour.md", directory.path()).await?;
            guide.start("spanmill --config.file").await?;
            guide.wait_for(READY, "status 200").await?;
            guide.start("spangen").await?;
            guide.run("shop=$!").await?;
            guide.start("prometheus --config.file").await?;
            guide.wait_for("spanmillctl red", "payments").await?;
            guide.wait_for("spanmillctl status", "No problems").await?;
            guide.run("kill -INT $shop; wait $shop").await?;
            guide.start("spangen --topology").await?;
            let alerts = "curl -s http://127.0.0.1:9090/api/v1/alerts";
            guide
                .wait_for("spanmillctl status", "payments: slow")
                .await?;
            guide.wait_for(alerts, r#""state":"firing""#).await?;
            guide.follow_to("jq").await.map(drop)
        })
    }

    #[test]
    fn metrics_reach_prometheus_by_scrape_and_by_remote_write() -> anyhow::Result<()> {
        for program in ["curl", "prometheus"] {
            needs::program(program)?;
        }
        Network::run(async |_| {
            let directory = tempfile::tempdir()?;
            let mut guide = Guide::open("docs/get-started/prometheus.md", directory.path()).await?;
            guide.follow_to("spanmill.yaml").await?;
            guide
                .run("spanmill --config.file=spanmill.yaml &>spanmill.log &")
                .await?;
            guide.wait_for(READY, "status 200").await?;
            let programs = "spangen --rate 100 &>spangen.log &
            prometheus --config.file=prometheus.yml --storage.tsdb.path=prometheus-data \
              --web.listen-address=127.0.0.1:9090 --web.enable-remote-write-receiver &>prometheus.log &";
            guide.run(programs).await?;
            // Only scraped series have a job.
            for job in ["", "spanmill-generated"] {
                let series = format!("traces_spanmetrics_calls_total{{job=\"{job}\"}}");
                let query = format!(
                    "curl -s http://127.0.0.1:9090/api/v1/query -d 'query=sum({series})by(service)'"
                );
                guide.wait_for(&query, "payments").await?;
            }
            Ok(())
        })
    }
}
