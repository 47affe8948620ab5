use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::*;
use crate::config::REQUIRED_BYTES;
use crate::file::LogFile;
use crate::simulation::file::{Handle, Volume};
use crate::simulation::runtime::{OUTSIDE, new_process, random, run, spawn_in};
use crate::simulation::world::SimulatedHost;
use crate::wire::tests::{LOG, VOTE, id};

struct Builder;

impl StoreBuilder<Types<SimulatedHost>, Arc<Store<SimulatedHost>>, Machine<SimulatedHost>>
    for Builder
{
    async fn build(
        &self,
    ) -> Result<
        ((), Arc<Store<SimulatedHost>>, Machine<SimulatedHost>),
        StorageError<Types<SimulatedHost>>,
    > {
        let (disk, contents) = Disk::open(Arc::new(Handle(Arc::default(), OUTSIDE))).unwrap();
        let store = Store::new(contents, APPEND_BYTES);
        start_writer(store.clone(), SimulatedHost::default(), disk);
        Ok(((), store.clone(), Machine::new(store)))
    }
}

fn start_writer<H: Host>(store: Arc<Store<H>>, host: H, disk: SharedStorage) {
    drop(spawn_in(OUTSIDE, async move {
        store.write_behind(&host, Some(disk)).await
    }));
}

fn real_file(path: &Path) -> Arc<dyn LogFile> {
    Arc::new(
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .unwrap(),
    )
}

fn random_change(contents: &Contents) -> Change {
    let first = contents.purged.map_or(0, |it| it.index + 1);
    let end = first + contents.entries.len() as u64;
    let bytes = vec![random(0..256) as u8; random(0..40_000) as usize >> random(0..8)].into();
    match random(0..9) {
        8 if random(0..4) == 0 => Change::StartOver(Identity {
            log: Some(LOG),
            replica: random(0..9),
            name: "a".to_owned(),
        }),
        0 => Change::Vote(wire::Vote {
            term: random(0..3),
            ..wire::Vote::default()
        }),
        1 => Change::TruncateFrom(random(first..end + 1)),
        2 => Change::Purge(id(random(first..end + 1))),
        3 => Change::Snapshot(wire::Snapshot {
            applied: Some(id(end)),
            table: bytes,
            ..wire::Snapshot::default()
        }),
        _ => Change::Append(wire::Entry {
            id: id(end),
            proposal: Some(bytes),
            membership: None,
        }),
    }
}

/// Returns changes that use every stored field.
fn example() -> Vec<Change> {
    let example = wire::tests::example();
    let mut changes = vec![
        Change::StartOver(Identity {
            log: Some(LOG),
            replica: 4,
            name: "a".to_owned(),
        }),
        Change::Seats(example.seats),
        Change::Vote(VOTE),
        Change::Snapshot(example.snapshot),
        Change::Purge(id(2)),
    ];
    changes.extend(example.entries.into_iter().map(Change::Append));
    changes
}

#[test]
fn store_passes_the_suite_of_openraft() {
    run(0, Box::pin(Suite::test_all(Builder))).0.unwrap();
}

#[test]
fn forall_power_failures_a_transaction_is_whole_or_absent() {
    let mut lost_sectors = 0;
    for seed in 0..60 {
        run(seed, async {
            let volume = Arc::<Mutex<Volume>>::default();
            let file = || Arc::new(Handle(volume.clone(), new_process(100)));
            // The contents that the next start may find.
            let mut allowed = vec![Contents::default()];
            for _ in 0..8 {
                volume.lock().flushes_left = Some(random(0..25));
                let Ok((SharedStorage(disk), mut contents)) = Disk::open(file()) else {
                    continue;
                };
                assert!(allowed.contains(&contents));
                while volume.lock().flushes_left.is_some() {
                    let before = contents.clone();
                    let changes = (0..3).filter_map(|_| {
                        Some(random_change(&contents)).filter(|it| contents.apply(it.clone()))
                    });
                    let has_failed = disk.write(&changes.collect::<Vec<_>>()).is_err();
                    allowed = vec![contents.clone()];
                    allowed.extend(has_failed.then_some(before));
                }
            }
            lost_sectors += volume.lock().lost_sectors;
        });
    }
    assert!(lost_sectors > 1_000);
}

#[test]
fn real_file_keeps_its_space_and_tells_damage_from_a_newer_format() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let open = || {
        Disk::open(real_file(&path))
            .map(|it| it.1.identity.log.is_some())
            .map_err(|it| it.kind())
    };
    assert_eq!(open(), Ok(false));
    Disk::open(real_file(&path))
        .unwrap()
        .0
        .0
        .write(&example())
        .unwrap();
    assert_eq!(open(), Ok(true));
    assert!(fs::metadata(&path).unwrap().blocks() * 512 >= REQUIRED_BYTES);
    real_file(&path).write(8_192, &vec![7; 500_000]).unwrap();
    assert_eq!(open(), Ok(false));
    real_file(&path).write(8, &[2]).unwrap();
    assert_eq!(open(), Err(io::ErrorKind::Unsupported));
}

// The fixture is only read, because another version of redb may place the same values on other pages.
#[test]
fn file_of_format_1_opens() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/formats/log/v1");
    if !fixture.exists() {
        Disk::open(real_file(&fixture))
            .unwrap()
            .0
            .0
            .write(&example())
            .unwrap();
        // The reserved rest is empty.
        let bytes = fs::read(&fixture).unwrap();
        let length = u64::from_le_bytes(bytes[16..24].try_into().unwrap());
        fs::write(&fixture, &bytes[..4_096 + length as usize]).unwrap();
        panic!("{} is a new fixture: commit it", fixture.display());
    }
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::copy(fixture, &copy).unwrap();
    let mut expected = Contents::default();
    assert!(example().into_iter().all(|it| expected.apply(it)));
    assert_eq!(Disk::open(real_file(copy.path())).unwrap().1, expected);
}
