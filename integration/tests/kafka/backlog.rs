//! After an outage of ten minutes, rates have neither a gap nor a spike, and Prometheus rejects nothing.
//!
//! Records are backdated, and an open transaction keeps spanmill at the start of the outage until it stops. With
//! `SPANMILL_TEST_REAL_OUTAGE=1`, the ten minutes really pass.

use std::ops::Range;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::ensure;
use futures_util::future::try_join_all;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::kafka::{Kafka, Producer};
use spanmill_integration::{Exposition, Network, Node, eventually};

use super::cluster::Cluster;
use super::traffic::{TOPIC, Traffic};

const PARTITIONS: u64 = 4;
const CALLS_PER_SECOND: u64 = 4;

/// The seconds of traffic before the outage, and those of the outage.
const BEFORE: i64 = 180;
const OUTAGE: i64 = 600;

/// The tenant `b` begins this many seconds into the outage.
const NEW_TENANT: i64 = 200;

struct Outage<'a> {
    traffic: &'a Traffic,
    producer: Producer,
    blocker: Producer,
    /// Its start, in seconds since the Unix epoch.
    start: i64,
}

impl<'a> Outage<'a> {
    /// Writes the records before the outage.
    async fn prepare(kafka: &Kafka, traffic: &'a Traffic) -> anyhow::Result<Self> {
        let is_real = std::env::var_os("SPANMILL_TEST_REAL_OUTAGE").is_some();
        let outage = Self {
            traffic,
            producer: kafka.producer(&[])?,
            blocker: kafka.transactional_producer("blocker").await?,
            start: now() - if is_real { 0 } else { OUTAGE },
        };
        outage.produce(outage.start - BEFORE..outage.start).await?;
        outage.blocker.begin()?;
        outage
            .blocker
            .send_all(traffic.void_calls("a", PARTITIONS, Duration::ZERO))
            .await?;
        Ok(outage)
    }

    /// Waits until the samples before the outage have arrived, and the node at `url` says that it is behind.
    async fn wait_for_start(&self, url: &str) -> anyhow::Result<()> {
        self.wait_for_samples("a", self.start - 35).await?;
        for (path, text) in [
            ("/api/v1/problems", r#""catching_up""#),
            ("/?tenant=a", "catching up with Kafka"),
            ("/attention", "open transaction"),
        ] {
            eventually(text, || async {
                let body = text_of(
                    client()
                        .get(format!("{url}{path}"))
                        .header("X-Scope-OrgID", "a"),
                )
                .await?;
                ensure!(body.contains(text), "{body}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Writes the records of the outage. Returns its end.
    async fn pass(&self) -> anyhow::Result<i64> {
        self.blocker.abort().await?;
        let is_real = now() < self.start + OUTAGE;
        let end = now() + if is_real { OUTAGE } else { 0 };
        self.produce(self.start..end).await?;
        Ok(end)
    }

    async fn produce(&self, seconds: Range<i64>) -> anyhow::Result<()> {
        let mut records = Vec::new();
        for second in seconds {
            while now() < second {
                self.producer.send_all(std::mem::take(&mut records)).await?;
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            let age = (UNIX_EPOCH + Duration::from_secs(second as u64)).elapsed()?;
            records.extend(self.traffic.past_calls("a", CALLS_PER_SECOND, age));
            if second >= self.start + NEW_TENANT {
                records.extend(self.traffic.past_calls("b", CALLS_PER_SECOND, age));
            }
        }
        self.producer.send_all(records).await.map(drop)
    }

    async fn wait_for_samples(&self, tenant: &str, second: i64) -> anyhow::Result<()> {
        let query = format!(
            "count(timestamp(traces_spanmetrics_calls_total{{tenant='{tenant}'}}) >= {second})"
        );
        let count = || {
            self.traffic
                .prometheus
                .value(&query, Some((second + 100) as f64))
        };
        eventually(&query, count).await.map(drop)
    }

    /// Checks all rates.
    async fn check(&self, end: i64, max_error: f64) -> anyhow::Result<()> {
        let started = Instant::now();
        self.wait_for_samples("a", end - 15).await?;
        eprintln!(
            "{} s of records took {:?}",
            end - self.start,
            started.elapsed()
        );
        for (tenant, from) in [("a", self.start - 60), ("b", self.start + NEW_TENANT + 60)] {
            // The last rates are too low until all samples of their windows have arrived.
            self.wait_for_samples(tenant, end).await?;
            for (metric, series) in [
                ("spanmetrics_calls_total", 2),
                ("service_graph_request_total", 1),
            ] {
                let query = format!(
                    "sum(rate(traces_{metric}{{tenant='{tenant}'}}[1m])) / {}",
                    series * CALLS_PER_SECOND
                );
                let found = self
                    .traffic
                    .prometheus
                    .query_range(&query, (from as f64, end as f64), 1.0)
                    .await?;
                let shares: Vec<_> = found
                    .iter()
                    .flat_map(|series| &series.values)
                    .map(|(_, share)| *share)
                    .collect();
                let worst = shares
                    .iter()
                    .map(|share| (share - 1.0).abs())
                    .fold(0.0, f64::max);
                eprintln!("{query}: the worst error is {:.1} %", 100.0 * worst);
                let first = format!("traces_{metric}{{tenant='{tenant}'}}[2m]");
                let first = self.traffic.prometheus.query(&first, Some(from as f64));
                ensure!(
                    shares.len() as i64 == end - from + 1 && worst <= max_error,
                    "{query} from {from}: {shares:.2?}, with the first samples {:?}",
                    first.await?
                );
            }
        }
        let metrics = Exposition::parse(
            &text_of(client().get(self.traffic.prometheus.url("/metrics"))).await?,
        )?;
        let writes = |labels| metrics.sum("prometheus_http_requests_total", labels);
        let accepted = writes(&[("handler", "/api/v1/write"), ("code", "204")]);
        ensure!(accepted > 0.0 && writes(&[("handler", "/api/v1/write"), ("code", "400")]) == 0.0);
        Ok(())
    }
}

fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64
}

#[tokio::test]
async fn single_process_fills_the_gap() -> anyhow::Result<()> {
    let (kafka, traffic) = tokio::try_join!(Kafka::start(), Traffic::start(PARTITIONS))?;
    kafka.create_topic(TOPIC, PARTITIONS as i32, 1, &[]).await?;
    let outage = Outage::prepare(&kafka, &traffic).await?;
    let interval = "overrides: {defaults: {metrics_generator: {collection_interval: 15s}}}";
    let spanmill = traffic.reader(&kafka, interval).await?;
    outage.wait_for_start(&spanmill.admin("")).await?;
    eventually("the delay", || async {
        let metrics = spanmill.metrics().await?;
        ensure!(metrics.sum("spanmill_generator_kafka_delay_seconds", &[("tenant", "a")]) >= 30.0);
        Ok(())
    })
    .await?;
    let stopped = spanmill.stop_for_now().await?;
    let end = outage.pass().await?;
    let spanmill = stopped.start().await?;
    outage.check(end, 0.3).await?;
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

mod full_suite {
    use super::*;

    #[test]
    fn cluster_fills_the_gap_although_a_home_crashes_in_it() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let mut cluster = Cluster::start(&mut network, PARTITIONS).await?;
            let outage = Outage::prepare(&cluster.kafka, &cluster.traffic).await?;
            let mut readers = [
                cluster.reader(&mut network, "d1").await?,
                cluster.reader(&mut network, "d2").await?,
            ];
            outage
                .wait_for_start(&cluster.generators[2].admin(""))
                .await?;
            try_join_all(
                readers
                    .iter_mut()
                    .chain(&mut cluster.generators)
                    .map(Node::stop),
            )
            .await?;
            let end = outage.pass().await?;
            for nodes in [&mut cluster.generators[..], &mut readers] {
                nodes.iter_mut().try_for_each(Node::begin)?;
                try_join_all(nodes.iter_mut().map(Node::ready)).await?;
            }
            outage.wait_for_samples("a", outage.start + 60).await?;
            let home = &mut cluster.generators[0];
            eventually("the tenant at its home", || async {
                ensure!(
                    home.metrics()
                        .await?
                        .sum("spanmill_generator_home_tenants", &[])
                        > 0.0
                );
                Ok(())
            })
            .await?;
            home.kill().await?;
            cluster.generators.remove(0);
            outage.check(end, 0.3).await?;
            let [first, mut second] = readers;
            second.stop().await?;
            cluster.finish(first).await
        })
    }

    #[test]
    fn cluster_fills_the_gap_after_all_its_nodes_are_killed() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let mut cluster = Cluster::start(&mut network, PARTITIONS).await?;
            let outage = Outage::prepare(&cluster.kafka, &cluster.traffic).await?;
            let mut nodes = vec![cluster.reader(&mut network, "d1").await?];
            outage
                .wait_for_start(&cluster.generators[2].admin(""))
                .await?;
            // Records between the commit and the last sample would count twice.
            outage.wait_for_samples("a", outage.start - 17).await?;
            eventually("the commit of all written records", || async {
                let query = "sum(last_over_time(traces_spanmetrics_calls_total[1h]))";
                let uncommitted = nodes[0]
                    .metrics()
                    .await?
                    .sum("spanmill_kafka_uncommitted_records", &[]);
                let written = cluster.traffic.prometheus.value(query, None).await?;
                let all = 2 * (BEFORE as u64 * CALLS_PER_SECOND + PARTITIONS);
                ensure!(
                    written + uncommitted <= all as f64,
                    "{written} + {uncommitted}"
                );
                Ok(())
            })
            .await?;
            nodes.append(&mut cluster.generators);
            try_join_all(nodes.iter_mut().map(Node::kill)).await?;
            let end = outage.pass().await?;
            nodes.iter_mut().try_for_each(Node::begin)?;
            try_join_all(nodes.iter_mut().map(Node::ready)).await?;
            // The restart from 0 moves up to one sample distance, a quarter of the window. A spike would be 1,000 %.
            outage.check(end, 0.5).await?;
            let resets = "max(resets(traces_spanmetrics_calls_total[1h]))";
            ensure!(cluster.traffic.prometheus.value(resets, None).await? == 1.0);
            try_join_all(nodes.iter_mut().map(Node::kill)).await?;
            cluster.traffic.prometheus.stop().await?;
            cluster.kafka.finish().await
        })
    }
}
