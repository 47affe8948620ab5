//! Chaos test: rounds of two random faults at a time, under load. Only a generator that is killed or
//! out of reach may lose spans.
//!
//! `make test` runs one round. `make soak-faults` runs rounds for `SPANMILL_SOAK_DURATION`.

use std::env;
use std::fs;
use std::io::ErrorKind;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_integration::binaries::binary;
use spanmill_integration::fake_clock::FakeClock;
use spanmill_integration::{Clients, Network, Node, eventually};
use tokio::time::sleep;

use super::harness::{BETWEEN, Cluster};

const SETTINGS: &str = "
memberlist: {secret_keys: [AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]}
metrics_generator: {storage: {remote_write_flush_deadline: 5s}}
overrides: {defaults: {metrics_generator: {processors: [span-metrics-count]}}}
";

/// A fault. Numbers are those of generators. Lasting faults sort first, so that the others happen during them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    FullDisk(usize),
    ReceiverDown,
    PacketLoss,
    Partition(usize),
    WrongClock(usize, i64),
    Restart(usize),
    RestartDistributor,
    Kill(usize),
    /// It is last, because a frozen process cannot be stopped.
    Freeze(usize),
}

struct Soak {
    cluster: Cluster,
    network: Network,
    clocks: Vec<FakeClock>,
    /// Possibly duplicated spans that stopped distributors have reported.
    reported_earlier: u64,
}

#[test]
fn only_a_failed_generator_loses_spans() -> anyhow::Result<()> {
    let duration = env::var("SPANMILL_SOAK_DURATION");
    let duration = duration.map_or(Ok(Duration::ZERO), |text| humantime::parse_duration(&text))?;
    let seed = env::var("SPANMILL_SOAK_SEED").map_or(Ok(1), |text| text.parse())?;
    Network::run(async |network| {
        let mut soak = Soak::start(network).await?;
        let (mut random, start) = (Xoshiro256PlusPlus::seed_from_u64(seed), Instant::now());
        soak.round([Fault::FullDisk(1), Fault::Restart(1)], 2)
            .await?;
        while start.elapsed() < duration {
            let mut faults = [(); 2].map(|()| Fault::random(&mut random));
            faults.sort();
            if faults[0] != faults[1] {
                let round = soak.round(faults, random.random_range(2..8)).await;
                round.with_context(|| format!("seed {seed}: {faults:?}"))?;
            }
        }
        soak.cluster.stop_nodes().await?;
        soak.cluster
            .generators
            .iter()
            .try_for_each(|node| shell(node, "umount data"))
    })
}

impl Fault {
    fn random(random: &mut Xoshiro256PlusPlus) -> Self {
        let generator = random.random_range(0..3);
        match random.random_range(0..12) {
            0 | 1 => Self::FullDisk(generator),
            2 => Self::ReceiverDown,
            3 => Self::PacketLoss,
            4 => Self::Partition(generator),
            5 => Self::WrongClock(generator, 7200),
            6 => Self::WrongClock(generator, -7200),
            7 | 8 => Self::Restart(generator),
            9 => Self::RestartDistributor,
            10 => Self::Kill(generator),
            _ => Self::Freeze(generator),
        }
    }
}

impl Soak {
    /// Starts a cluster in which each generator has a small disk and its own clock.
    async fn start(mut network: Network) -> anyhow::Result<Self> {
        let mut cluster = Cluster::start_with(&mut network, SETTINGS, &binary("spanmill")?).await?;
        // A generator that restarts while the receiver is down sends its samples late.
        cluster.sink.accept_late_samples();
        let mut clocks = Vec::new();
        for node in &mut cluster.generators {
            node.stop().await?;
            shell(
                node,
                "cp -a data old && mount -t tmpfs -o size=32m none data && cp -a old/. data",
            )?;
            let clock = FakeClock::new()?;
            node.set_environment(clock.environment());
            clocks.push(clock);
            node.begin()?;
            node.ready().await?;
        }
        cluster.wait_for_generators(3).await?;
        Ok(Self {
            cluster,
            network,
            clocks,
            reported_earlier: 0,
        })
    }

    /// Causes faults with `seconds` after each, repairs them, and compares what was sent and counted.
    async fn round(&mut self, faults: [Fault; 2], seconds: u64) -> anyhow::Result<()> {
        let (before, reported_before) = (self.counted(), self.reported().await?);
        let addresses = self.cluster.addresses();
        let ((), sent) = Clients::during(addresses, async |clients| {
            clients.more(BETWEEN).await?;
            for fault in faults {
                self.cause(fault).await?;
                sleep(Duration::from_secs(seconds)).await;
            }
            for fault in faults {
                self.repair(fault).await?;
            }
            for node in &mut self.cluster.generators {
                node.ready().await?;
            }
            self.cluster.wait_for_generators(3).await?;
            clients.more(BETWEEN).await
        })
        .await?;
        let may_lose = faults.iter().any(|fault| {
            matches!(
                fault,
                Fault::Kill(_) | Fault::Freeze(_) | Fault::Partition(_)
            )
        });
        let counted = eventually("all spans at the receiver", || async {
            let earlier = self.counted();
            // Two collections; after a kill, also the longest back-off of remote write.
            sleep(Duration::from_secs(if may_lose { 7 } else { 2 })).await;
            let counted = self.counted() - before;
            let is_final = counted == earlier - before && (may_lose || counted >= sent.spans);
            ensure!(is_final, "{counted} of {} spans", sent.spans);
            Ok(counted)
        })
        .await?;
        let (lost, twice) = (
            sent.spans.saturating_sub(counted),
            counted.saturating_sub(sent.spans),
        );
        let reported = self.reported().await? - reported_before;
        eprintln!(
            "{faults:?}: {} sent, {lost} lost, {twice} twice, {reported} reported as possibly twice",
            sent.spans
        );
        ensure!(
            twice <= reported,
            "spans were counted twice without a report"
        );
        self.cluster.sink.check_protocol()
    }

    async fn cause(&mut self, fault: Fault) -> anyhow::Result<()> {
        let generators = &mut self.cluster.generators;
        match fault {
            Fault::FullDisk(number) => {
                let filled = fs::write(
                    generators[number].directory().join("data/filler"),
                    vec![1; 33 << 20],
                );
                ensure!(filled.is_err_and(|error| error.kind() == ErrorKind::StorageFull));
            }
            Fault::ReceiverDown => self.cluster.sink.take_down(),
            Fault::PacketLoss => self.network.drop("loss", "numgen random mod 100 < 5")?,
            Fault::Partition(number) => {
                let (node, test) = (
                    generators[number].host().address(),
                    self.network.own_address(),
                );
                for (one, other) in [("saddr", "daddr"), ("daddr", "saddr")] {
                    self.network.drop(
                        "partition",
                        &format!("ip {one} {node} ip {other} != {test}"),
                    )?;
                }
            }
            Fault::WrongClock(number, seconds) => self.clocks[number].set_ahead(seconds)?,
            // The other fault can keep the generator from becoming ready.
            Fault::Restart(number) => {
                generators[number].stop().await?;
                generators[number].begin()?;
            }
            Fault::RestartDistributor => {
                let before = self.cluster.possibly_duplicated().await?;
                self.cluster.distributors[1].stop().await?;
                self.cluster.distributors[1].begin()?;
                self.cluster.distributors[1].ready().await?;
                self.reported_earlier +=
                    before.saturating_sub(self.cluster.possibly_duplicated().await?);
            }
            Fault::Kill(number) => {
                generators[number].kill().await?;
                generators[number].begin()?;
            }
            Fault::Freeze(number) => generators[number].signal("STOP").await?,
        }
        Ok(())
    }

    async fn repair(&mut self, fault: Fault) -> anyhow::Result<()> {
        let generators = &self.cluster.generators;
        match fault {
            Fault::FullDisk(number) => shell(&generators[number], "rm data/filler"),
            Fault::ReceiverDown => self.cluster.sink.bring_up().await,
            Fault::PacketLoss => self.network.stop_dropping("loss"),
            Fault::Partition(_) => self.network.stop_dropping("partition"),
            Fault::WrongClock(number, _) => self.clocks[number].set_ahead(0),
            Fault::Freeze(number) => generators[number].signal("CONT").await,
            Fault::Restart(_) | Fault::RestartDistributor | Fault::Kill(_) => Ok(()),
        }
    }

    async fn reported(&self) -> anyhow::Result<u64> {
        Ok(self.reported_earlier + self.cluster.possibly_duplicated().await?)
    }

    /// Returns the spans at the receiver. As in PromQL's `increase()`, a counter that falls began at 0 again.
    fn counted(&self) -> u64 {
        let received = self.cluster.sink.received();
        let mut spans = 0.0;
        for series in received
            .every_series()
            .filter(|series| series.name == "traces_spanmetrics_calls_total")
        {
            let mut last = 0.0;
            for (_, value) in series.points.iter().filter(|(_, value)| !value.is_nan()) {
                spans += if *value < last { *value } else { value - last };
                last = *value;
            }
        }
        spans as u64
    }
}

/// Runs a command in the directory of a node.
fn shell(node: &Node, command: &str) -> anyhow::Result<()> {
    let status = Command::new("sh")
        .args(["-c", command])
        .current_dir(node.directory())
        .status()?;
    ensure!(status.success(), "{command}: {status}");
    Ok(())
}
