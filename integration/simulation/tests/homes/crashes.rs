//! Crashes during and after a time without a majority. The model is the number of spans that were sent: each crash
//! may lose one interval of them, none may count twice, and the invoice must have all that the destination has.

use std::fs;
use std::time::Duration;

use document_store::config::StoreConfig;
use model::Clock;
use tempfile::TempDir;
use tenant_store::UsageStore;

use super::cluster::{Cluster, Options, TICK_MS};
use super::node::{COLLECTION_INTERVAL_MS, Node};
use super::seeds;

/// The spans of both tenants in an interval, and in the second that a helper adds.
const INTERVAL_SPANS: u64 = 2 * (COLLECTION_INTERVAL_MS + 1_000) / TICK_MS;

/// A planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskBug {
    LosesSpillFiles,
    /// Spill files do not change when their counts leave.
    KeepsOutdatedFiles,
    LosesTheJournal,
}

/// A cluster in which most generators are away.
struct Outage {
    cluster: Cluster,
    all: Vec<usize>,
    minority: Vec<usize>,
    /// Whether a crash may have put the counts of the outage in doubt. Then generators must report them.
    may_doubt: bool,
    _directory: TempDir,
}

impl Node {
    pub(super) fn usage_store(&self, clock: &Clock) -> UsageStore {
        let mut shared = StoreConfig::default();
        shared.local.path = self.directory.with_file_name("store");
        fs::create_dir_all(&self.directory).unwrap();
        UsageStore::open(
            &shared,
            &self.directory,
            Duration::ZERO,
            clock.clone(),
            Default::default(),
        )
        .unwrap()
    }
}

impl Outage {
    fn begin(seed: u64) -> Self {
        let directory = super::data_directory();
        let options = Options {
            has_usage: true,
            ..Options::default()
        };
        let mut cluster = Cluster::new(seed, options, directory.path());
        cluster.destination.allows_late_samples = true;
        let generators = cluster.pick(&[3, 3, 5]);
        (0..=generators).for_each(|number| cluster.start(number));
        cluster.wait(1_500);
        cluster.start_sending();
        cluster.wait_between(8_000..10_000);
        let all = cluster.started();
        let (minority, away) = all.split_at(generators / 2);
        let mut outage = Self {
            cluster,
            all: all.clone(),
            minority: minority.into(),
            may_doubt: false,
            _directory: directory,
        };
        assert!(
            outage.cluster.spill_files(&all).is_empty(),
            "a healthy cluster spills nothing"
        );
        let cluster = &mut outage.cluster;
        match cluster.random(0..3) {
            // Voters beyond three would give up their seats.
            0 if generators == 3 => cluster.stop(away),
            1 => outage.crash(away),
            _ => away
                .iter()
                .for_each(|it| cluster.nodes[*it].is_frozen = true),
        }
        outage.cluster.wait_between(20_000..30_000);
        let homes = minority
            .iter()
            .map(|it| outage.cluster.nodes[*it].accepting().unwrap());
        for homes in homes {
            assert!(!homes.has_quorum());
            assert!(homes.collection_lag(outage.cluster.now()) > Duration::from_secs(15));
        }
        outage
    }

    fn crash(&mut self, numbers: &[usize]) {
        for number in numbers {
            self.cluster.note("crash of", *number);
            self.cluster.nodes[*number].process.take().unwrap();
        }
        self.cluster.may_lose += INTERVAL_SPANS;
    }

    /// Ends all faults, and returns the differences from the model.
    fn end(mut self) -> Vec<String> {
        self.cluster.heal(&self.all);
        self.cluster.wait(20_000);
        let files = self.cluster.spill_files(&self.all);
        let cluster = &mut self.cluster;
        cluster.is_sending = false;
        cluster.wait(3 * COLLECTION_INTERVAL_MS);
        let (sent, counted) = (
            cluster.sent.values().sum::<u64>(),
            cluster.destination.spans(),
        );
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        let reported: u64 = cluster.nodes.iter().map(|it| it.counts().spans_lost).sum();
        cluster.may_lose += reported * u64::from(self.may_doubt);
        let mut billed = 0;
        for homes in cluster.nodes.iter().filter_map(Node::accepting) {
            let store = homes.generator().dependencies().usage.clone().unwrap();
            runtime.block_on(store.write()).unwrap();
            let report = runtime
                .block_on(store.of_month(store.this_month()))
                .unwrap();
            billed = report.tenants.iter().map(|it| it.usage.spans).sum();
        }
        let mut violations = std::mem::take(&mut cluster.destination.violations);
        violations.extend(cluster.destination.falls(false));
        for (is_violated, text) in [
            (counted.max(billed) > sent, "spans count twice"),
            (counted + cluster.may_lose < sent, "too many spans are lost"),
            (billed < counted, "the invoice lacks spans"),
            (!files.is_empty(), "spill files stay"),
        ] {
            let log = &cluster.log;
            violations.extend(is_violated.then(|| {
                format!("{text}: {sent} sent, {counted} counted, {billed} billed, {reported} reported; {log:?}")
            }));
        }
        violations
    }
}

fn run(seed: u64, bug: Option<DiskBug>) -> Vec<String> {
    crash_in(Outage::begin(seed), bug)
}

fn crash_in(mut outage: Outage, bug: Option<DiskBug>) -> Vec<String> {
    let (all, minority) = (outage.all.clone(), outage.minority.clone());
    // The counts must also survive a restart within the outage.
    match outage.cluster.random(0..4) {
        0 => outage.crash(&minority),
        1 => outage.cluster.stop(&minority),
        _ => {}
    }
    for number in &minority {
        if outage.cluster.nodes[*number].process.is_none() {
            outage.cluster.start(*number);
        }
    }
    outage.cluster.wait_between(0..4_000);
    let files = outage.cluster.spill_files(&minority).into_iter();
    let files = Vec::from_iter(files.map(|path| (fs::read(&path).unwrap(), path)));
    // The crash can also come while the counts are on their way.
    if outage.cluster.random(0..3) > 0 {
        outage
            .cluster
            .note("return of the majority to", minority[0]);
        outage.cluster.heal(&all);
        outage.may_doubt = true;
        outage.cluster.wait_between(0..4_000);
    }
    outage.crash(&minority);
    for (bytes, path) in files {
        let directory = path.parent().unwrap();
        match bug {
            Some(DiskBug::LosesSpillFiles) => _ = fs::remove_file(&path),
            Some(DiskBug::KeepsOutdatedFiles) => {
                fs::create_dir_all(directory).unwrap();
                fs::write(&path, bytes).unwrap();
            }
            Some(DiskBug::LosesTheJournal) => {
                _ = fs::remove_file(
                    directory
                        .parent()
                        .unwrap()
                        .with_file_name("usage-journal.0"),
                );
            }
            None => {}
        }
    }
    outage.cluster.wait_between(0..5_000);
    outage.end()
}

#[test]
fn crash_without_a_majority_loses_one_interval_whatever_happens() {
    // In the last of these, the crash comes during the first round after a start at 0.
    let failed = seeds().step_by(3).chain([10]).filter(|seed| {
        let violations = run(*seed, None);
        violations
            .first()
            .inspect(|first| println!("seed {seed}: {first}"))
            .is_some()
    });
    assert_eq!(failed.collect::<Vec<_>>(), [0_u64; 0]);
}

#[test]
fn crash_with_fallback_series_loses_one_interval_whatever_happens() {
    for seed in seeds().step_by(6) {
        let mut outage = Outage::begin(seed);
        outage.cluster.demands_fallback = true;
        while outage.cluster.destination.fallback.spans(None) == 0 {
            assert!(outage.cluster.now_ms < 60_000, "seed {seed}");
            outage.cluster.wait(TICK_MS);
        }
        outage.cluster.wait_between(0..8_000);
        assert_eq!(crash_in(outage, None), [""; 0], "seed {seed}");
    }
}

#[test]
fn planted_bugs_of_the_disk_are_found() {
    for (bug, symptom) in [
        (DiskBug::LosesSpillFiles, "lost"),
        (DiskBug::KeepsOutdatedFiles, "twice"),
        (DiskBug::LosesTheJournal, "invoice"),
    ] {
        let mut violations = (0..90).flat_map(|seed| run(seed, Some(bug)));
        assert!(violations.any(|it| it.contains(symptom)), "{bug:?}");
    }
}

#[test]
fn disk_that_rejects_writes_stops_no_samples_and_leaves_no_outdated_file() {
    for seed in 0..5 {
        let mut outage = Outage::begin(seed);
        for path in outage.cluster.spill_files(&outage.minority) {
            fs::create_dir(path.with_extension("new")).unwrap();
        }
        outage.cluster.heal(&outage.all);
        outage.cluster.wait(10_000);
        let homes = outage.cluster.nodes[1].accepting().unwrap();
        assert!(homes.tenants().save_failures() > 0);
        outage.crash(&[1]);
        assert_eq!(outage.end(), [""; 0], "seed {seed}");
    }
}

#[test]
fn failed_write_keeps_the_earlier_counts_of_an_outage_on_disk() {
    let mut outage = Outage::begin(0);
    let files = outage.cluster.spill_files(&outage.minority);
    assert!(!files.is_empty());
    for path in &files {
        fs::create_dir(path.with_extension("new")).unwrap();
    }
    outage.cluster.wait(3 * COLLECTION_INTERVAL_MS);
    let homes = outage.cluster.nodes[1].accepting().unwrap();
    assert!(homes.tenants().save_failures() > 0);
    assert_eq!(outage.cluster.spill_files(&outage.minority), files);
}

#[test]
fn file_on_a_disk_that_was_out_of_reach_counts_nothing_twice() {
    for seed in 0..5 {
        let mut outage = Outage::begin(seed);
        let files = outage.cluster.spill_files(&[1]);
        let directories = || files.iter().map(|path| path.parent().unwrap());
        for directory in directories() {
            fs::rename(directory, directory.with_extension("away")).unwrap();
            // A link to itself fails each access, also for root.
            std::os::unix::fs::symlink(directory, directory).unwrap();
        }
        outage.cluster.heal(&outage.all);
        outage.cluster.wait(5_000);
        outage.crash(&[1]);
        for directory in directories() {
            fs::remove_file(directory).unwrap();
            fs::rename(directory.with_extension("away"), directory).unwrap();
        }
        // Nothing could be saved meanwhile.
        outage.cluster.may_lose += 2 * 5_000 / TICK_MS;
        outage.may_doubt = true;
        assert_eq!(outage.end(), [""; 0], "seed {seed}");
    }
}

#[test]
fn deleted_tenant_does_not_return_from_its_spill_file() {
    let mut deletions = 0;
    for seed in 0..5 {
        let Outage { cluster, .. } = &mut Outage::begin(seed);
        cluster.is_sending = false;
        let (homes, tenant) = (
            cluster.nodes[1].accepting().unwrap().clone(),
            cluster.tenants[1].clone(),
        );
        assert!(
            homes
                .internals()
                .with_entry(&tenant, |entry| entry.has_spill_file)
        );
        let deletion = homes.generator().begin_deletion(&tenant);
        // A home without a quorum refuses, and must keep its counts.
        let is_deleted = deletion.unwrap().end_series(Duration::ZERO).is_ok();
        deletions += u64::from(is_deleted);
        cluster.wait(seed * 1_000);
        cluster.crash(1, cluster.now_ms);
        cluster.start(1);
        assert_eq!(
            cluster.nodes[1].accepting().unwrap().has_counts(&tenant),
            !is_deleted
        );
    }
    assert!(deletions > 0);
}
