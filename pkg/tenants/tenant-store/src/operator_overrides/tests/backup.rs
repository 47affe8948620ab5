//! Export and import.

use std::collections::BTreeSet;

use api::accounts::TenantState;
use api::backup::BackupPart;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::{Tombstone, Tombstones};

/// All that an installation has learned about an account.
#[derive(Clone, Default)]
struct Model {
    issued: BTreeSet<String>,
    revoked: BTreeSet<String>,
    /// The time of the last change of the state, and whether it was a suspension.
    state: (u64, bool),
}

impl Process {
    pub(super) async fn export(&self) -> BackupPart {
        BackupPart {
            name: "tenant/acme".to_owned(),
            content: self.api.export(&acme()).await.unwrap(),
            ..BackupPart::default()
        }
    }

    pub(super) async fn import(&self, part: &BackupPart) -> bool {
        let plan = self
            .api
            .plan_import(&acme(), part, Tombstone::default())
            .await
            .unwrap();
        self.api
            .import(&acme(), &plan, &Attribution::default())
            .await
            .unwrap();
        plan.response.is_changed
    }

    /// Changes the account, and returns the id of a new token.
    pub(super) async fn step(&self, change: AccountChange) -> Option<String> {
        let changed = Box::pin(self.api.change_account(
            &acme(),
            &change,
            None,
            "",
            "",
            Attribution::default(),
        ))
        .await;
        changed.unwrap().issued.map(|token| token.id)
    }
}

pub(super) fn issue() -> AccountChange {
    AccountChange::Issue(from_value(json!({"roles": ["write"]})).unwrap())
}

pub(super) fn revoke(id: &str) -> AccountChange {
    AccountChange::Revoke(from_value(json!({"id": id})).unwrap())
}

async fn two_installations() -> (tempfile::TempDir, Vec<Process>) {
    let (root, mut processes) = (tempfile::tempdir().unwrap(), Vec::new());
    for name in ["a", "b"] {
        fs::create_dir(root.path().join(name)).unwrap();
        processes.push(Process::start(&root.path().join(name), 1).await.unwrap());
    }
    (root, processes)
}

#[tokio::test]
async fn forall_imports_known_revocations_and_the_latest_state_hold() {
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let (_root, processes) = two_installations().await;
        let mut models = [Model::default(), Model::default()];
        let mut backups = vec![(processes[0].export().await, Model::default())];
        for hour in 2..30 {
            let side = random.random_range(0..2);
            let (process, model) = (&processes[side], &mut models[side]);
            process.limits_at(hour);
            let valid = (&model.issued - &model.revoked)
                .into_iter()
                .choose(&mut random);
            match (random.random_range(0..5), valid) {
                (0, Some(id)) => {
                    process.step(revoke(&id)).await;
                    model.revoked.insert(id);
                }
                (0 | 1, _) => model.issued.extend(process.step(issue()).await),
                (2, _) => {
                    model.state = (hour, !model.state.1);
                    let change = if model.state.1 {
                        AccountChange::Suspend
                    } else {
                        AccountChange::Resume
                    };
                    process.step(change(Default::default())).await;
                }
                _ => {
                    let (part, saved) = backups.iter().choose(&mut random).unwrap();
                    process.import(part).await;
                    assert!(!process.import(part).await, "seed {seed}");
                    model.issued.extend(saved.issued.clone());
                    model.revoked.extend(saved.revoked.clone());
                    model.state = model.state.max(saved.state);
                }
            }
            let account = process.api.account(&acme()).await.unwrap();
            let tokens = BTreeSet::from_iter(account.tokens.into_iter().map(|it| it.id));
            assert_eq!(
                (tokens, account.state == TenantState::Suspended),
                (&model.issued - &model.revoked, model.state.1),
                "seed {seed}, hour {hour}"
            );
            backups.push((process.export().await, model.clone()));
        }
    }
}

#[tokio::test]
async fn settings_and_history_move_and_an_older_backup_changes_nothing() {
    let (_root, processes) = two_installations().await;
    let (source, target) = (&processes[0], &processes[1]);
    let empty = source.export().await;
    let mut parts = vec![empty];
    for hour in [20, 30] {
        source.limits_at(hour);
        source.set(series(hour), None).await;
        source.set_own(hour, Some(Attribution::default())).await;
        let part = source.export().await;
        assert!(target.import(&part).await);
        parts.push(part);
        for part in &parts {
            assert!(!target.import(part).await);
        }
        assert_eq!(target.history().await, source.history().await);
        assert_eq!(
            target.overrides.for_tenant(&acme()),
            source.overrides.for_tenant(&acme())
        );
    }
}

#[tokio::test]
async fn change_before_the_restore_stays_on_top_of_the_backup() {
    let (_root, processes) = two_installations().await;
    processes[0]
        .set(
            json!({"max_active_series": 100, "max_active_entities": 20}),
            None,
        )
        .await;
    processes[1].limits_at(2);
    processes[1].set(series(200), None).await;
    processes[1].import(&processes[0].export().await).await;
    assert_eq!(processes[1].limits_at(2), (200, 20));
}

#[tokio::test]
async fn revocation_holds_after_it_has_left_the_history() {
    for is_damaged in [false, true] {
        let storage = tempfile::tempdir().unwrap();
        let process = Process::start(storage.path(), 1).await.unwrap();
        let id = process.step(issue()).await.unwrap();
        let part = process.export().await;
        process.step(revoke(&id)).await;
        if is_damaged {
            fs::write(record_file(storage.path()), "{").unwrap();
        }
        let replace = OperatorChange::Replace(ChangeRequest::default());
        for _ in 0..if is_damaged { 1 } else { 102 } {
            process
                .api
                .change(
                    &acme(),
                    &replace,
                    Some(&IfMatch::Any),
                    Attribution::default(),
                )
                .await
                .unwrap();
        }
        assert!(!process.import(&part).await);
    }
}

#[tokio::test]
async fn later_deletion_or_readmission_wins() {
    let (_root, processes) = two_installations().await;
    processes[0].suspend().await;
    let (with_record, empty) = (&processes[0], &processes[1]);
    let part = with_record.export().await;
    let tombstone = |[deleted_ms, allowed_ms]: [u64; 2]| Tombstone {
        deleted_ms,
        allowed_ms,
    };
    for (name, target, known, [deleted_ms, allowed_ms], want) in [
        ("deleted since", empty, [5, 0], [0, 0], None),
        ("another customer since", empty, [5, 6], [0, 0], None),
        ("allowed since", empty, [5, 6], [5, 0], None),
        ("repeated", empty, [5, 0], [5, 0], None),
        ("created since", with_record, [0, 0], [5, 0], None),
        ("deleted in the backup", empty, [0, 0], [5, 0], Some([5, 0])),
        (
            "record from before",
            with_record,
            [0, 0],
            [9_000_000, 0],
            Some([9_000_000, 0]),
        ),
        ("allowed in the backup", empty, [0, 0], [5, 6], Some([0, 6])),
    ] {
        let part = BackupPart {
            deleted_ms,
            allowed_ms,
            ..part.clone()
        };
        let plan = target
            .api
            .plan_import(&acme(), &part, tombstone(known))
            .await
            .unwrap();
        assert_eq!(
            plan.response.is_changed.then_some(plan.tombstone),
            want.map(tombstone),
            "{name}"
        );
    }
}

#[tokio::test]
async fn store_keeps_the_latest_times_of_a_tombstone() {
    let storage = tempfile::tempdir().unwrap();
    let open = async || {
        Process::start(storage.path(), 0)
            .await
            .unwrap()
            .layers
            .tombstones
            .unwrap()
    };
    let of_acme = |deleted_ms, allowed_ms| {
        Tombstones::from([(
            "acme".to_owned(),
            Tombstone {
                deleted_ms,
                allowed_ms,
            },
        )])
    };
    for known in [of_acme(7, 0), of_acme(3, 9), of_acme(3, 4)] {
        open().await.merge(&known).await.unwrap();
    }
    assert_eq!(*open().await.at_start, of_acme(7, 9));
    let key = TenantId::parse("tenants").unwrap().directory();
    let file = storage
        .path()
        .join(format!("overrides/@deletions/{key}/deletions.json"));
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "deletions.json");
    format.check(1, &fs::read(file).unwrap()).unwrap();
}

#[tokio::test]
async fn forall_imports_each_tally_counts_once_with_its_highest_value() {
    let mut random = StdRng::seed_from_u64(1);
    let (_root, processes) = two_installations().await;
    let [source, target] = [0, 1].map(|side| processes[side].layers.usage.as_ref().unwrap());
    let mut model = BTreeMap::<_, u64>::new();
    for round in 1..20 {
        for store in [source, target] {
            let (day, id, spans) = (
                random.random_range(0..2),
                random.random_range(0..3),
                random.random_range(0..10 * round),
            );
            store.offer(
                &acme(),
                day,
                id,
                api::usage::Usage {
                    // The second day has only samples.
                    spans: spans * u64::from(day == 0),
                    samples: spans,
                    native_buckets: 2 * spans,
                    ..Default::default()
                },
            );
            let highest = model.entry((day, id)).or_default();
            *highest = spans.max(*highest);
        }
        target.write().await.unwrap();
        for date in source.stored_dates().await.unwrap() {
            let content = source.export(&date).await.unwrap();
            let would_change = target.import(&date, &content, None, true).await.unwrap();
            for want in [would_change, false] {
                assert_eq!(
                    target.import(&date, &content, None, false).await.unwrap(),
                    want
                );
            }
        }
        let report = target.of_month(target.this_month()).await.unwrap();
        let (got, all) = (report.total, model.values().sum::<u64>());
        let spans = model.range(..(1, 0)).map(|it| it.1).sum::<u64>();
        assert_eq!(
            [got.spans, got.samples, got.native_buckets],
            [spans, all, 2 * all]
        );
    }
}

#[tokio::test]
async fn forall_restores_a_tenant_is_reported_while_its_record_is_older() {
    let mut random = StdRng::seed_from_u64(1);
    let storage = tempfile::tempdir().unwrap();
    let mut process = Process::start(storage.path(), 0).await.unwrap();
    // With a second record, the store never counts as empty.
    Box::pin(process.api.change_account(
        &TenantId::single(),
        &issue(),
        None,
        "",
        "",
        Attribution::default(),
    ))
    .await
    .unwrap();
    let file = record_file(storage.path());
    let (mut copies, mut stored) = (vec![None], 0);
    for hour in 1..100 {
        process.limits_at(hour);
        if random.random_bool(0.3) {
            process.step(issue()).await;
            stored = copies.len();
            copies.push(fs::read(&file).ok());
        } else if random.random() {
            stored = random.random_range(0..copies.len());
            match &copies[stored] {
                Some(bytes) => fs::write(&file, bytes).unwrap(),
                None => _ = fs::remove_file(&file),
            }
        }
        if random.random() {
            process.api.follower().save();
            process = Process::start(storage.path(), hour).await.unwrap();
        }
        process.api.records.follower.poll().await.unwrap();
        let want = Vec::from_iter((stored + 1 < copies.len()).then(acme));
        assert_eq!(process.layers.accounts().reverted(), want, "hour {hour}");
    }
    process.step(issue()).await;
    process.api.delete_tenant(&acme()).await.unwrap();
    assert_eq!(process.layers.accounts().reverted(), []);
}

#[tokio::test]
async fn store_with_the_layout_of_another_backend_is_rejected() {
    use object_store::ObjectStoreExt as _;

    let notice = TenantId::parse("accounts").unwrap().directory();
    for (name, is_copy) in [
        ("mfrw2zi/lock", true),
        (&format!("@notice/{notice}/notice.json"), true),
        ("lock/", false),
    ] {
        let bucket = Arc::new(object_store::memory::InMemory::new());
        bucket
            .put(&format!("overrides/{name}").into(), "".into())
            .await
            .unwrap();
        let listed = document_store::Store::in_bucket(bucket, "")
            .unwrap()
            .list()
            .await;
        assert_eq!(listed.is_err(), is_copy, "{name}");
    }
    let storage = tempfile::tempdir().unwrap();
    Process::start(storage.path(), 0)
        .await
        .unwrap()
        .suspend()
        .await;
    let notices = storage.path().join("overrides/@notice");
    fs::rename(notices.join(notice), notices.join("accounts")).unwrap();
    assert!(matches!(
        Process::start(storage.path(), 0).await,
        Err(StoreError::OtherLayout(_))
    ));
}

#[tokio::test]
async fn own_settings_without_a_history_replace_no_later_ones() {
    let (_root, processes) = two_installations().await;
    let (source, target) = (&processes[0], &processes[1]);
    source.set_own(20, None).await;
    assert!(target.import(&source.export().await).await);
    target.set_own(30, Some(Attribution::default())).await;
    source.limits_at(2);
    assert!(!target.import(&source.export().await).await);
}

impl Process {
    async fn restore(&self, part: &BackupPart, known: Tombstone) -> Result<bool, String> {
        self.restore_with(part, known, false).await
    }

    async fn restore_with(
        &self,
        part: &BackupPart,
        known: Tombstone,
        is_same_customer: bool,
    ) -> Result<bool, String> {
        let (tenant, author) = (acme(), Attribution::default());
        let plan = self
            .api
            .plan_restore(&tenant, part, known, is_same_customer, &author);
        let plan = plan.await.map_err(|error| error.to_string())?;
        self.api.import(&tenant, &plan, &author).await.unwrap();
        Ok(plan.response.is_changed)
    }
}

#[tokio::test]
async fn restore_brings_back_both_layers_and_the_state_but_never_a_token() {
    let (_root, processes) = two_installations().await;
    let (process, other) = (&processes[0], &processes[1]);
    process.set(series(100), None).await;
    process.set_own(20, None).await;
    process.step(issue()).await;
    process.suspend().await;
    let mut part = process.export().await;
    (part.deleted_ms, part.allowed_ms) = (3, 4);
    let changes = process.history().await.len();
    process.layers.delete_tenant(&acme()).await.unwrap();
    assert_eq!(process.limits_at(2).0, 7);
    let mut known = Tombstone {
        deleted_ms: 7_000_000,
        allowed_ms: 4,
    };
    assert_eq!(process.restore(&part, known).await, Ok(true));
    assert_eq!(process.limits_at(3).0, 100);
    let config = process.overrides.for_tenant(&acme());
    assert_eq!(config.collection_interval, Duration::from_secs(20));
    assert_eq!(process.history().await.len(), changes + 1);
    assert_eq!(process.layers.accounts().usage_since_ms(&acme()), Some(4));

    known.allowed_ms = known.deleted_ms + 1;
    process.set(series(200), None).await;
    assert_eq!(process.restore(&part, known).await, Ok(false));
    assert_eq!(process.limits_at(4).0, 200);
    // Even without the tombstones, the history shows that the token has ended.
    let old = BackupPart {
        content: part.content,
        ..BackupPart::default()
    };
    other.import(&old).await;
    other.import(&process.export().await).await;
    process.import(&old).await;
    for process in &processes {
        let account = process.api.account(&acme()).await.unwrap();
        assert_eq!(
            (account.state, account.tokens),
            (TenantState::Suspended, vec![])
        );
        assert_eq!(process.layers.accounts().usage_since_ms(&acme()), Some(4));
    }
}

#[tokio::test]
async fn restore_needs_a_later_deletion_and_an_unused_id() {
    let (_root, processes) = two_installations().await;
    let (source, successor) = (&processes[0], &processes[1]);
    source.set(series(100), None).await;
    successor.set(series(200), None).await;
    let part = source.export().await;
    for (name, target, [deleted_ms, allowed_ms], saved, want) in [
        (
            "never deleted",
            source,
            [0, 0],
            [0, 0],
            "was not deleted after",
        ),
        (
            "deleted before the backup",
            source,
            [5, 6],
            [5, 6],
            "was not deleted after",
        ),
        (
            "deleted in the backup",
            source,
            [5, 0],
            [5, 0],
            "from before the deletion",
        ),
        (
            "incomplete deletion",
            source,
            [5, 0],
            [0, 0],
            "delete the tenant again",
        ),
        (
            "another customer",
            successor,
            [5, 6],
            [0, 0],
            "another customer",
        ),
    ] {
        let part = BackupPart {
            deleted_ms: saved[0],
            allowed_ms: saved[1],
            ..part.clone()
        };
        let known = Tombstone {
            deleted_ms,
            allowed_ms,
        };
        let error = target.restore(&part, known).await.unwrap_err();
        assert!(error.contains(want), "{name}: {error}");
    }
}

const DELETED: Tombstone = Tombstone {
    deleted_ms: 5,
    allowed_ms: 0,
};

const ALLOWED: Tombstone = Tombstone {
    allowed_ms: 6,
    ..DELETED
};

#[tokio::test]
async fn restore_of_an_id_that_was_allowed_again_needs_a_confirmation() {
    for deleted_ms in [5, 7] {
        let (_root, processes) = two_installations().await;
        let (source, target) = (&processes[0], &processes[1]);
        source.set(series(100), None).await;
        let part = source.export().await;
        let known = Tombstone {
            deleted_ms,
            ..ALLOWED
        };
        let error = target.restore(&part, known).await.unwrap_err();
        assert!(error.contains("--same-customer"), "{error}");
        assert_eq!(target.restore_with(&part, known, true).await, Ok(true));
        assert_eq!(target.limits_at(2).0, 100);
    }
}

#[tokio::test]
async fn record_of_another_customer_never_counts_as_restored() {
    let (_root, processes) = two_installations().await;
    let (source, successor) = (&processes[0], &processes[1]);
    let empty = source.export().await;
    source.set_own(20, Some(Attribution::default())).await;
    let only_own = source.export().await;
    source.set(series(100), None).await;
    let full = source.export().await;
    successor.limits_at(2);
    // The second round trims the history.
    for limits in [200..201, 201..303] {
        for limit in limits {
            successor.set(series(limit), None).await;
        }
        for part in [&empty, &only_own, &full] {
            let result = successor.restore_with(part, ALLOWED, true).await;
            assert!(result.unwrap_err().contains("delete the tenant again"));
        }
    }
}

#[tokio::test]
async fn restore_of_an_empty_record_can_be_repeated() {
    let (_root, processes) = two_installations().await;
    let (process, part) = (&processes[0], processes[0].export().await);
    assert_eq!(process.restore(&part, DELETED).await, Ok(true));
    assert_eq!(process.restore(&part, ALLOWED).await, Ok(false));
    let of_next_customer = BackupPart {
        deleted_ms: 1,
        allowed_ms: 2,
        ..part
    };
    let error = process.restore(&of_next_customer, ALLOWED).await;
    assert!(error.unwrap_err().contains("delete the tenant again"));
}

#[tokio::test]
async fn restore_is_announced_in_the_store() {
    let (_root, processes) = two_installations().await;
    let (source, target) = (&processes[0], &processes[1]);
    source.suspend().await;
    let part = source.export().await;
    assert_eq!(target.restore(&part, DELETED).await, Ok(true));
    let (notice, _) = target.api.records.notice.read().await.unwrap();
    assert_eq!(notice.since(&ChangeNotice::default()).0, [acme()]);
}

#[tokio::test]
async fn repeated_restore_adds_own_settings_that_were_left_out_and_nothing_else() {
    let (_root, mut processes) = two_installations().await;
    processes[0].step(issue()).await;
    processes[0].set(series(100), None).await;
    processes[0].set_own(20, Some(Attribution::default())).await;
    let (part, target) = (processes[0].export().await, &mut processes[1]);
    let interval = |it: &Process| it.overrides.for_tenant(&acme()).collection_interval;
    let own = target.api.own.take();
    assert_eq!(target.restore(&part, DELETED).await, Ok(true));
    assert_ne!(interval(target), Duration::from_secs(20));
    target.api.own = own;
    target.limits_at(2);
    target.set(series(200), None).await;
    for want in [true, false] {
        assert_eq!(target.restore(&part, ALLOWED).await, Ok(want));
    }
    assert_eq!(interval(target), Duration::from_secs(20));
    assert_eq!(target.limits_at(3).0, 200);
    assert_eq!(target.api.account(&acme()).await.unwrap().tokens, []);

    target.set_own(30, Some(Attribution::default())).await;
    assert_eq!(target.restore(&part, ALLOWED).await, Ok(false));
}

#[tokio::test]
async fn restore_that_has_not_allowed_the_tenant_can_be_repeated_unless_a_token_is_left() {
    let (_root, processes) = two_installations().await;
    let (source, target) = (&processes[0], &processes[1]);
    source.suspend().await;
    let part = source.export().await;
    for _ in 0..2 {
        assert_eq!(target.restore(&part, DELETED).await, Ok(true));
    }
    target.step(issue()).await;
    let error = target.restore(&part, DELETED).await.unwrap_err();
    assert!(error.contains("delete the tenant again"), "{error}");
}

#[tokio::test]
async fn tenant_that_was_created_again_lacks_the_changes_of_a_backup_until_its_import() {
    let (_root, processes) = two_installations().await;
    let (source, target) = (&processes[0], &processes[1]);
    source.set(series(100), None).await;
    target.set(series(100), None).await;
    let earlier = [source.export().await];
    let lacks = |later| !Losses::between(&earlier, &[later]).histories.is_empty();
    assert!(lacks(target.export().await));
    assert!(!lacks(BackupPart {
        deleted_ms: 5,
        ..target.export().await
    }));
    target.import(&earlier[0]).await;
    assert!(!lacks(target.export().await));
    // These changes drop the backup's entry from the history.
    for limit in 1..110 {
        source.limits_at(limit);
        source.set(series(limit), None).await;
    }
    assert!(!lacks(source.export().await));
}
