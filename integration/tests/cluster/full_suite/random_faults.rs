//! Chaos test: rounds of two random faults at a time, under load, judged by a real Prometheus. Only a crash may lose
//! spans without a report, and samples continue while most voters work. Without them, fallback series do.
//!
//! `make test-full` runs three fixed rounds. `make soak-faults` runs rounds for `SPANMILL_SOAK_DURATION`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, slice};

use anyhow::{Context as _, ensure};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use spanmill_integration::fake_clock::FakeClock;
use spanmill_integration::remote_write_sink::Faults;
use spanmill_integration::{Network, Node, RemoteWriteSink, eventually};
use tempfile::NamedTempFile;
use tokio::time::sleep;

use crate::cluster::scenario::{
    FALLBACK_DELAY, INTERVAL, Id, Layout, RETURN_TIME, Scenario, Traffic,
};

const SETTINGS: &str = "
memberlist: {secret_keys: [AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]}
metrics_generator: {storage: {remote_write_flush_deadline: 5s}}
";

/// Every generator has counts of `spread`, so each fault hits a home or a helper.
const OVERRIDES: &str = "
overrides:
  pinned: {metrics_generator: {home_generator: g1, processors: [span-metrics-count], collection_interval: 2s}}
  spread: {metrics_generator: {ring_size: 0, processors: [span-metrics-count], collection_interval: 2s}}
";
const TENANTS: &[Id] = &["acme", "pinned", "spread"];

const GENERATORS: &[Id] = &["g1", "g2", "g3", "g4", "g5"];
const ZONES: [&[Id]; 3] = [&["g1", "g2"], &["g3", "g4"], &["g5"]];

/// No zone reaches the generators of another, and distributors reach all.
const SPLIT_IN_THREE: [Fault; 2] = [
    Fault::Cut(ZONES[0], Direction::Both, Peers::Generators, Traffic::All),
    Fault::Cut(ZONES[1], Direction::Both, Peers::Generators, Traffic::All),
];

/// A fault. Lasting faults sort first, so that the others happen during them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    FullDisk(Id),
    DestinationDown,
    PacketLoss,
    /// Of a generator or a zone.
    Cut(&'static [Id], Direction, Peers, Traffic),
    WrongClock(Id, i64),
    Restart(Id),
    /// Of a generator or a zone, which starts again at once.
    Kill(&'static [Id]),
    /// The same until the end of the round.
    Outage(&'static [Id]),
    /// It is last, because a frozen process cannot be stopped.
    Freeze(Id),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    To,
    From,
    Both,
}

/// The other side of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Peers {
    AllNodes,
    Generators,
}

struct Soak {
    cluster: Scenario,
    /// A second destination, which checks the protocol more strictly than Prometheus.
    sink: RemoteWriteSink,
    clocks: BTreeMap<Id, FakeClock>,
    _overrides: NamedTempFile,
}

#[test]
fn only_a_crash_loses_spans_without_a_report() -> anyhow::Result<()> {
    let duration = env::var("SPANMILL_SOAK_DURATION");
    let duration = duration.map_or(Ok(Duration::ZERO), |text| humantime::parse_duration(&text))?;
    let seed = env::var("SPANMILL_SOAK_SEED").map_or(Ok(1), |text| text.parse())?;
    Network::run(async |network| {
        let mut soak = Soak::start(network).await?;
        let (mut random, start) = (Xoshiro256PlusPlus::seed_from_u64(seed), Instant::now());
        soak.round([Fault::FullDisk("g2"), Fault::Restart("g2")], 2)
            .await?;
        let cut = Fault::Cut(ZONES[0], Direction::To, Peers::AllNodes, Traffic::Grpc);
        soak.round([cut, Fault::Outage(&["g1"])], 2).await?;
        // Without a pause, or the other zones could replace the voters of the first.
        soak.round(SPLIT_IN_THREE, 0).await?;
        while start.elapsed() < duration {
            let mut faults = [(); 2].map(|()| Fault::random(&mut random));
            faults.sort();
            if faults[0].allows(faults[1]) {
                let round = soak.round(faults, random.random_range(2..8)).await;
                round.with_context(|| format!("seed {seed}: {faults:?}"))?;
            }
        }
        soak.cluster.stop().await?;
        GENERATORS
            .iter()
            .try_for_each(|id| shell(soak.cluster.node(id), "umount data"))
    })
}

impl Fault {
    fn random(random: &mut Xoshiro256PlusPlus) -> Self {
        let generator = GENERATORS.choose(random).unwrap();
        let group = if random.random_ratio(1, 3) {
            *ZONES.choose(random).unwrap()
        } else {
            slice::from_ref(generator)
        };
        match random.random_range(0..20) {
            0 | 1 => Self::FullDisk(generator),
            2 => Self::DestinationDown,
            3 => Self::PacketLoss,
            4 => Self::WrongClock(generator, 7200),
            5 => Self::WrongClock(generator, -7200),
            6 | 7 => Self::Restart(generator),
            8 => Self::Restart("d2"),
            9 => Self::Kill(group),
            10 | 11 => Self::Outage(group),
            12 => Self::Freeze(generator),
            _ => Self::Cut(
                group,
                *[Direction::To, Direction::From, Direction::Both]
                    .choose(random)
                    .unwrap(),
                *[Peers::AllNodes, Peers::Generators].choose(random).unwrap(),
                *[Traffic::All, Traffic::Gossip, Traffic::Grpc]
                    .choose(random)
                    .unwrap(),
            ),
        }
    }

    /// Returns whether `next` can happen during this fault.
    fn allows(self, next: Self) -> bool {
        match self {
            Self::Outage(ids) => !ids.iter().any(|id| next.impairs(id)),
            _ => self != next,
        }
    }

    /// Returns whether a generator may be unable to work during this fault.
    fn impairs(self, generator: Id) -> bool {
        match self {
            // A home with a full disk keeps its tenants, and their samples wait in memory.
            Self::FullDisk(_) | Self::DestinationDown => true,
            Self::PacketLoss => false,
            Self::Cut(ids, ..) | Self::Kill(ids) | Self::Outage(ids) => ids.contains(&generator),
            Self::WrongClock(id, _) | Self::Restart(id) | Self::Freeze(id) => id == generator,
        }
    }
}

impl Soak {
    /// Starts a cluster in which each generator has a small disk and its own clock.
    async fn start(network: Network) -> anyhow::Result<Self> {
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        // A generator that restarts while the destination is down sends its samples late.
        sink.accept_late_samples();
        let overrides = NamedTempFile::new()?;
        fs::write(&overrides, OVERRIDES)?;
        let path = overrides.path().display();
        let layout = Layout {
            zones: &[ZONES[0], ZONES[1], ZONES[2], &["d1", "d2"]],
            settings: &format!("{SETTINGS}overrides: {{per_tenant_override_config: '{path}'}}"),
            second_destination: Some(&sink.url()),
        };
        let mut cluster = Scenario::start(network, layout).await?;
        let mut clocks = BTreeMap::new();
        for id in GENERATORS {
            let node = cluster.node(id);
            node.stop().await?;
            shell(
                node,
                "cp -a data old && mount -t tmpfs -o size=32m none data && cp -a old/. data",
            )?;
            let clock = FakeClock::new()?;
            node.set_environment(clock.environment());
            clocks.insert(*id, clock);
            node.begin()?;
            node.ready().await?;
        }
        cluster.wait_until_healthy().await?;
        Ok(Self {
            cluster,
            sink,
            clocks,
            _overrides: overrides,
        })
    }

    /// Causes faults with `seconds` after each, repairs them, and compares what was sent and counted.
    async fn round(&mut self, faults: [Fault; 2], seconds: u64) -> anyhow::Result<()> {
        eprintln!("round: {faults:?}, {seconds} s each");
        self.cluster.start_load(TENANTS).await?;
        for fault in faults {
            self.cause(fault).await?;
            sleep(Duration::from_secs(seconds)).await;
        }
        let is_impaired = |id: Id| faults.iter().any(|fault| fault.impairs(id));
        let working = GENERATORS.iter().filter(|id| !is_impaired(id));
        if 2 * working.count() > GENERATORS.len() {
            let zones = ZONES
                .iter()
                .filter(|zone| zone.iter().copied().any(is_impaired));
            // A tenant waits if the faults have hit both its home and its copy, which is in another zone.
            let may_wait = zones.count() > 1 || faults.contains(&Fault::PacketLoss);
            let start = Instant::now();
            let mut progress = self.cluster.counts_after(Duration::ZERO).await;
            if progress.is_err() && may_wait {
                let rest = RETURN_TIME.saturating_sub(start.elapsed());
                progress = self.cluster.counts_after(rest).await;
            }
            progress.context("during the faults")?;
        } else if (faults, seconds) == (SPLIT_IN_THREE, 0) {
            self.cluster.counts_in_fallback_series().await?;
        } else if faults
            .iter()
            .all(|it| matches!(it, Fault::Cut(..) | Fault::Outage(_)))
        {
            // Whether any generator gets spans is open. If one does, the verdict includes its fallback series.
            sleep(FALLBACK_DELAY + 5 * INTERVAL).await;
        }
        for fault in faults {
            self.repair(fault).await?;
        }
        for fault in faults {
            if let Fault::Kill(ids) | Fault::Outage(ids) = fault {
                self.end_crash_back_off(ids).await?;
            }
        }
        self.cluster.wait_until_healthy().await?;
        self.cluster.counts_after(Duration::ZERO).await?;
        self.cluster.wait_for_end_of_fallback_series().await?;
        self.cluster.judge().await?;
        self.sink.check_protocol()
    }

    async fn cause(&mut self, fault: Fault) -> anyhow::Result<()> {
        let cluster = &mut self.cluster;
        match fault {
            Fault::FullDisk(id) => {
                let filled = fs::write(
                    cluster.node(id).directory().join("data/filler"),
                    vec![1; 33 << 20],
                );
                ensure!(filled.is_err_and(|error| error.kind() == ErrorKind::StorageFull));
                Ok(())
            }
            Fault::DestinationDown => {
                self.sink.take_down();
                cluster.prometheus.take_down().await
            }
            Fault::PacketLoss => cluster.network.drop("loss", "numgen random mod 100 < 5"),
            Fault::Cut(ids, direction, peers, traffic) => {
                let peers = match peers {
                    Peers::AllNodes => cluster.nodes_except(ids),
                    Peers::Generators => cluster.generators_except(ids),
                };
                match direction {
                    Direction::To => cluster.cut(ids, &peers, traffic),
                    Direction::From => cluster.cut(&peers, ids, traffic),
                    Direction::Both => cluster.split(ids, &peers, traffic),
                }
            }
            Fault::WrongClock(id, seconds) => self.clocks[id].set_ahead(seconds),
            Fault::Restart(id) => self.restart(&[id]).await,
            Fault::Kill(ids) => {
                cluster.crash(ids).await?;
                self.restart(ids).await
            }
            Fault::Outage(ids) => cluster.crash(ids).await,
            Fault::Freeze(id) => cluster.node(id).signal("STOP").await,
        }
    }

    async fn repair(&mut self, fault: Fault) -> anyhow::Result<()> {
        let cluster = &mut self.cluster;
        match fault {
            Fault::FullDisk(id) => shell(cluster.node(id), "rm data/filler"),
            Fault::DestinationDown => {
                self.sink.bring_up().await?;
                cluster.prometheus.bring_up().await
            }
            Fault::PacketLoss => cluster.network.stop_dropping("loss"),
            Fault::Cut(..) => cluster.heal(),
            Fault::WrongClock(id, _) => self.clocks[id].set_ahead(0),
            Fault::Outage(ids) => self.restart(ids).await,
            Fault::Freeze(id) => cluster.node(id).signal("CONT").await,
            Fault::Restart(_) | Fault::Kill(_) => Ok(()),
        }
    }

    /// Restarts generators that are `read_only` after repeated crashes, because that can last an hour.
    async fn end_crash_back_off(&mut self, ids: &[Id]) -> anyhow::Result<()> {
        for id in ids {
            let is_read_only = eventually("a crashed generator to join", || async {
                let ring = self.cluster.nodes[id].ring().await?;
                let mut members = ring["members"].as_array().into_iter().flatten();
                let own = members.find(|member| member["id"] == *id);
                let state = &own.context("it is not in its own ring")?["state"];
                ensure!(state != "joining", "{ring:#}");
                Ok(state == "read_only")
            });
            if is_read_only.await? {
                self.restart(&[id]).await?;
            }
        }
        Ok(())
    }

    /// Restarts nodes without waiting, because the other fault can keep them from becoming ready.
    async fn restart(&mut self, ids: &[Id]) -> anyhow::Result<()> {
        for id in ids {
            self.cluster.restart_with(id, "{}").await?;
        }
        Ok(())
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
