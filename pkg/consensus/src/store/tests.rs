use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::*;
use crate::simulation::disk::{Handle, Volume};
use crate::simulation::runtime::{OUTSIDE, new_process, random, run, spawn_in};
use crate::simulation::world::SimulatedHost;
use crate::{Collection, Command, LogFile, LogIdentity, Operation, Proposal, Table};

const RESERVED_BYTES: u64 = 1 << 20;
const IDENTITY: Identity = Identity {
    log: LogIdentity {
        generation: 1,
        founded_ms: 2,
        nonce: 3,
    },
    replica: 4,
};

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
        let disk = Disk::create(Box::new(Handle(Arc::default(), OUTSIDE)), 0, IDENTITY).unwrap();
        let store = Store::new(Contents::new(IDENTITY));
        let writer = store.clone();
        drop(spawn_in(OUTSIDE, async move {
            writer
                .write_behind(&SimulatedHost::default(), Some(disk))
                .await
        }));
        Ok(((), store.clone(), Machine::new(store)))
    }
}

fn real_file(path: &Path) -> Box<dyn LogFile> {
    Box::new(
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
    let id = |index| wire::LogId {
        term: 1,
        leader: 2,
        index,
    };
    let bytes = vec![random(0..256) as u8; random(0..40_000) as usize >> random(0..8)].into();
    match random(0..8) {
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
    let id = |index| wire::LogId {
        term: 5,
        leader: 4,
        index,
    };
    let collection = Collection {
        number: 6,
        last_sample_ms: 7,
        holder: Some("b".to_owned()),
        reserved_ms: 8,
    };
    let commands = vec![
        Command::new("x", 0, Operation::Claim(())),
        Command::new("x", 1, Operation::Commit(collection)),
        Command::new("y", 0, Operation::Read(())),
        Command::new("y", 0, Operation::Delete(())),
        Command::new("y", 0, Operation::Expire(9)),
    ];
    let (proposal, mut table) = (
        Proposal {
            id: 10,
            proposer: "a".to_owned(),
            commands,
        },
        Table::default(),
    );
    table.apply(&proposal);
    let peer = wire::Peer {
        name: "a".to_owned(),
        zone: "z".to_owned(),
        is_witness: true,
    };
    let membership = wire::Membership {
        voters: vec![wire::Voters { ids: vec![4] }],
        peers: [(4, peer)].into(),
    };
    vec![
        Change::Vote(wire::Vote {
            term: 5,
            leader: 4,
            is_committed: true,
        }),
        Change::Snapshot(wire::Snapshot {
            applied: Some(id(2)),
            membership_id: Some(id(1)),
            membership: membership.clone(),
            table: table.encode_to_vec().into(),
        }),
        Change::Purge(id(2)),
        Change::Append(wire::Entry {
            id: id(3),
            proposal: Some(proposal.encode_to_vec().into()),
            membership: None,
        }),
        Change::Append(wire::Entry {
            id: id(4),
            proposal: None,
            membership: Some(membership),
        }),
    ]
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
            let file = || Box::new(Handle(volume.clone(), new_process(100)));
            // The contents that the next start may find.
            let mut allowed = vec![None, Some(Contents::new(IDENTITY))];
            for _ in 0..8 {
                volume.lock().flushes_left = Some(random(0..25));
                let Ok(stored) = Disk::open(file(), RESERVED_BYTES) else {
                    continue;
                };
                assert!(allowed.contains(&stored.as_ref().map(|it| it.1.clone())));
                let create = || {
                    Some((
                        Disk::create(file(), RESERVED_BYTES, IDENTITY).ok()?,
                        Contents::new(IDENTITY),
                    ))
                };
                let Some((disk, mut contents)) = stored.or_else(create) else {
                    continue;
                };
                while volume.lock().flushes_left.is_some() {
                    let before = contents.clone();
                    let changes = (0..3).filter_map(|_| {
                        Some(random_change(&contents)).filter(|it| contents.apply(it.clone()))
                    });
                    let has_failed = disk.write(&changes.collect::<Vec<_>>()).is_err();
                    allowed = vec![Some(contents.clone())];
                    allowed.extend(has_failed.then_some(Some(before)));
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
        Disk::open(real_file(&path), RESERVED_BYTES)
            .map(|it| it.is_some())
            .map_err(|it| it.kind())
    };
    assert_eq!(open(), Ok(false));
    Disk::create(real_file(&path), RESERVED_BYTES, IDENTITY)
        .unwrap()
        .write(&example())
        .unwrap();
    assert_eq!(open(), Ok(true));
    assert!(fs::metadata(&path).unwrap().blocks() * 512 >= RESERVED_BYTES);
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
        Disk::create(real_file(&fixture), 0, IDENTITY)
            .unwrap()
            .write(&example())
            .unwrap();
        panic!("{} is a new fixture: commit it", fixture.display());
    }
    let copy = tempfile::NamedTempFile::new().unwrap();
    fs::copy(fixture, &copy).unwrap();
    let mut expected = Contents::new(IDENTITY);
    assert!(example().into_iter().all(|it| expected.apply(it)));
    assert_eq!(
        Disk::open(real_file(copy.path()), 0).unwrap().unwrap().1,
        expected
    );
}
