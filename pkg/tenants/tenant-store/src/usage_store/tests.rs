use futures_util::future::join_all;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// A tally with only the first kind, as version 0.3.0 has them.
const ONE_SPAN: Usage = Usage {
    spans: 1,
    bytes: 0,
    max_series: 0,
    samples: 0,
    native_buckets: 0,
};

fn open(storage: &Path, today: u64) -> UsageStore {
    let clock = Clock::manual(today * 86_400_000_000_000);
    UsageStore::open(
        &StoreConfig::default(),
        storage,
        MINUTE,
        clock,
        StoreFailures::default(),
    )
    .unwrap()
}

#[test]
fn formats_are_stable_and_later_ones_are_rejected() {
    let format = |name: &str| fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), name);
    let table = Table::from([("acme".to_owned(), vec![[7, 100, 9_000, 17]])]);
    format("usage.json")
        .check(1, &encode(&table).unwrap())
        .unwrap();
    let mut days = ByKind::<Days>::default();
    days.spans.insert(20_000, table);
    let bytes = days.encode().unwrap();
    format(UNWRITTEN).check(1, &bytes).unwrap();
    assert_eq!(ByKind::decode(Some(bytes.as_slice())).unwrap(), days);
    let usage = Usage {
        samples: 600,
        native_buckets: 40,
        ..ONE_SPAN
    };
    let samples = Table::from([(
        "acme".to_owned(),
        Vec::from_iter(Kind::Samples.row(8, usage)),
    )]);
    days.samples.insert(20_000, samples);
    let bytes = days.encode().unwrap();
    format("usage-samples").check(1, &bytes).unwrap();
    assert_eq!(ByKind::decode(Some(bytes.as_slice())).unwrap(), days);
    let mut plans = plans::Plans::default();
    plans.add(
        "acme",
        plans::Observation {
            is_customer: true,
            since_ms: 5,
            plan: "pro".to_owned(),
        },
        6,
    );
    format("usage-plans")
        .check(1, &encode(&plans).unwrap())
        .unwrap();
    let unwritten = BTreeMap::from([("2026-01-plans", plans)]);
    format(UNWRITTEN_PLANS)
        .check(1, &encode(&unwritten).unwrap())
        .unwrap();
    assert!(decode::<Table>(Some(br#"{"format":2,"usage":{}}"#.as_slice())).is_err());
}

#[tokio::test]
async fn keeps_thirteen_months_before_the_current_one() {
    let storage = tempfile::tempdir().unwrap();
    let store = open(storage.path(), 15 * 31);
    let usage = Usage {
        samples: 1,
        ..ONE_SPAN
    };
    for month in 0..=15 {
        store.offer(&TenantId::single(), month * 31, 1, usage);
    }
    store.write().await.unwrap();
    store.remove_old_months().await.unwrap();
    assert_eq!(store.0.store.list().await.unwrap().len(), 4 * 14);
    for (month, tenants) in [("1970-02", 0), ("1970-03", 1), ("1971-04", 1)] {
        let report = store.of_month(Month::parse(month).unwrap()).await.unwrap();
        assert_eq!(report.tenants.len(), tenants, "{month}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_deletions_share_batches() {
    let slow = ThrottleConfig {
        wait_put_per_call: Duration::from_millis(200),
        ..ThrottleConfig::default()
    };
    let bucket = Arc::new(ThrottledStore::new(InMemory::new(), slow));
    let (storage, bucket) = (
        tempfile::tempdir().unwrap(),
        Store::in_bucket(bucket, "").unwrap(),
    );
    let store = UsageStore::with_store(
        bucket,
        storage.path(),
        MINUTE,
        Clock::manual(0),
        <_>::default(),
    );
    let deletions = (0..50).map(async |number| {
        let tenant = TenantId::parse(&format!("tenant-{number}")).unwrap();
        sleep(Duration::from_millis(number)).await;
        let usage = Usage {
            spans: 1,
            ..Usage::default()
        };
        store.offer(&tenant, 0, 1, usage);
        store.write_for(&tenant).await.unwrap();
    });
    let begin = Instant::now();
    join_all(deletions).await;
    // The time is virtual. The first deletion has a batch of its own, and each batch writes a day and a month.
    assert_eq!(begin.elapsed(), 4 * slow.wait_put_per_call);
    let report = store.of_month(Month::of_day(0)).await.unwrap();
    assert_eq!(report.tenants.len(), 50);
}

#[tokio::test]
async fn reports_a_full_month_of_ten_thousand_tenants() {
    let storage = tempfile::tempdir().unwrap();
    let store = open(storage.path(), 0);
    let rows: Vec<Row> = (0..31)
        .map(|day| [day, 1_000_000, 500_000_000, 5_000])
        .collect();
    let table: Table = (0..10_000)
        .map(|it| (format!("tenant-{it}"), rows.clone()))
        .collect();
    store.merge(Kind::Spans, "1970-01", &table).await.unwrap();
    let start = Instant::now();
    let csv = store.of_month(store.this_month()).await.unwrap().to_csv();
    eprintln!("the report took {:?}", start.elapsed());
    assert_eq!(csv.matches(",31000000,15500000000,5000").count(), 10_000);
}

#[tokio::test]
async fn report_of_a_tenant_reads_few_blocks_and_follows_a_replaced_month() {
    let root = tempfile::tempdir().unwrap();
    let (reader, writer) = (open(root.path(), 0), open(root.path(), 0));
    let id = |number: u64| format!("tenant-{number:04}");
    let month_with = |spans: u64| {
        let rows = |number| Vec::from_iter((0..31).map(|day| [day, spans + number, 500_000, 9]));
        Table::from_iter((0..2_000).map(|number| (id(number), rows(number))))
    };
    let spans_of = async |number| {
        let tenant = key(&id(number)).unwrap();
        let report = reader.of_tenant(&tenant, reader.this_month(), 0).await;
        report.unwrap().usage.spans
    };
    writer
        .merge(Kind::Spans, "1970-01", &month_with(1_000))
        .await
        .unwrap();
    assert_eq!(spans_of(1_500).await, 31 * 2_500);
    // The object has 75 blocks.
    let blocks = reader.0.blocks.len();
    assert!((1..=8).contains(&blocks), "{blocks}");
    assert_eq!(spans_of(1_500).await, 31 * 2_500);
    assert_eq!(reader.0.blocks.len(), blocks);

    // The longer numbers move each entry, so blocks of both versions would not fit together.
    writer
        .merge(Kind::Spans, "1970-01", &month_with(50_000))
        .await
        .unwrap();
    assert_eq!(spans_of(300).await, 31 * 50_300);
}

async fn damage(store: &UsageStore, name: &str) {
    let (store, key) = (&store.0.store, key(name).unwrap());
    let before = store.get(&key).await.unwrap();
    store.put(&key, before.as_ref(), "{".into()).await.unwrap();
}

#[tokio::test]
async fn alternating_months_are_read_once_and_earlier_days_can_be_left_out() {
    let storage = tempfile::tempdir().unwrap();
    let (store, tenant) = (open(storage.path(), 31), TenantId::single());
    for day in [0, 1, 31] {
        store.offer(&tenant, day, 1, ONE_SPAN);
    }
    store.write().await.unwrap();
    for (name, since_ms, days) in [
        ("1970-01", 0, 2),
        ("1970-02", 0, 1),
        ("1970-01", 86_400_001, 1),
    ] {
        let read = store.of_tenant(&tenant, Month::parse(name).unwrap(), since_ms);
        assert_eq!(read.await.unwrap().days.len(), days);
        damage(&store, name).await;
    }
}

#[tokio::test]
async fn forall_crashes_the_store_gets_the_last_offer_of_each_tally() {
    let (mut random, storage) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
    let (mut store, mut tallies) = (open(storage.path(), 0), [Usage::default(); 8]);
    for _ in 0..300 {
        let id = random.random_range(0..tallies.len());
        // Some tallies have only one kind.
        let (spans, samples) = (u64::from(id < 5), u64::from(id > 2));
        let usage = tallies[id].plus(Usage {
            spans,
            samples: 20 * samples,
            native_buckets: 3 * samples,
            ..Usage::default()
        });
        tallies[id] = usage;
        store.offer(&TenantId::single(), 0, id as u64, usage);
        match random.random_range(0..12) {
            0 => store.save_unwritten().await,
            1 | 2 => store = open(storage.path(), 0),
            3 => {
                // A crash during a compaction, which also leaves an incomplete line.
                let path = store.0.journal.rotate();
                let text = std::fs::read_to_string(&path).unwrap();
                std::fs::write(path, text + "\n{\"form").unwrap();
                store = open(storage.path(), 0);
            }
            4 => {
                store.write().await.unwrap();
                let report = store.of_month(store.this_month()).await.unwrap();
                let want = tallies.into_iter().fold(Usage::default(), Usage::plus);
                assert_eq!(report.tenants[0].usage, want);
                assert_eq!(
                    storage.path().read_dir().unwrap().count(),
                    1,
                    "only the store stays"
                );
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn deleted_month_is_added_up_from_its_days() {
    let storage = tempfile::tempdir().unwrap();
    let (store, tenant) = (open(storage.path(), 31), TenantId::single());
    let january = Month::parse("1970-01").unwrap();
    let usage = Usage {
        spans: 10,
        samples: 20,
        ..Usage::default()
    };
    for (day, id) in [(0, 1), (0, 2), (30, 1), (31, 1)] {
        store.offer(&tenant, day, id, usage);
    }
    store.write().await.unwrap();
    for month in ["1970-01", "1970-01-samples"] {
        store.0.store.remove(&key(month).unwrap()).await.unwrap();
    }
    for want in [30, 40] {
        let report = store.of_month(january).await.unwrap();
        let own = store.of_tenant(&tenant, january, 0).await.unwrap();
        for usage in [report.tenants[0].usage, own.usage] {
            assert_eq!((usage.spans, usage.samples), (want, 2 * want));
        }
        store.offer(&tenant, 1, 1, usage);
        store.write().await.unwrap();
    }
}

#[tokio::test]
async fn damaged_day_is_reported_and_fails_only_its_tenants() {
    let storage = tempfile::tempdir().unwrap();
    let store = open(storage.path(), 1);
    let [acme, globex] = ["acme", "globex"].map(|id| TenantId::parse(id).unwrap());
    damage(&store, "1970-01-01").await;
    store.offer(&globex, 0, 1, ONE_SPAN);
    store.offer(&acme, 1, 1, ONE_SPAN);
    store.write_for(&acme).await.unwrap();
    assert!(store.write_for(&globex).await.is_err());
    assert!(store.0.failures.is_failing("write usage"));

    damage(&store, "1970-01-02-samples").await;
    let samples = Usage {
        samples: 1,
        ..Usage::default()
    };
    store.offer(&acme, 1, 2, samples);
    assert!(store.write_for(&acme).await.is_err());
}

/// The plan of the only tenant; `None` after its deletion. It has the plan `default` if it has no settings.
type Plan = Arc<Mutex<Option<&'static str>>>;

fn generator(root: &Path, node: usize, clock: &Clock, plan: &Plan) -> UsageStore {
    suspending_generator(root, node, clock, plan, Arc::default())
}

fn suspending_generator(
    root: &Path,
    node: usize,
    clock: &Clock,
    plan: &Plan,
    is_suspended: Arc<Mutex<bool>>,
) -> UsageStore {
    let (mut shared, storage) = (StoreConfig::default(), root.join(node.to_string()));
    shared.local.path = root.join("store");
    for directory in [&storage, &shared.local.path] {
        std::fs::create_dir_all(directory).unwrap();
    }
    let store = UsageStore::open(
        &shared,
        &storage,
        MINUTE,
        clock.clone(),
        StoreFailures::default(),
    )
    .unwrap();
    let [listed, known, deleted, plan] = [plan; 4].map(Arc::clone);
    let own = |plan: &Plan| plan.lock().filter(|it| *it != "default");
    store.connect(UsageSources {
        node: node.to_string(),
        incarnation: 1,
        generators: Box::new(|| Vec::from_iter((0..2).map(|it| (it.to_string(), 1)))),
        customers: Box::new(move || Vec::from_iter(own(&listed).map(|_| TenantId::single()))),
        is_customer: Box::new(move |_| own(&known).is_some()),
        is_deleted: Box::new(move |_| deleted.lock().is_none()),
        is_suspended: Box::new(move |_| *is_suspended.lock()),
        plan: Box::new(move |_| Some(plan.lock().unwrap_or("default").to_owned())),
    });
    store
}

#[tokio::test]
async fn forall_changes_and_deletions_a_backup_has_the_last_plan_of_each_day() {
    let (mut random, root) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
    let (clock, plan, tenant) = (Clock::manual(0), Plan::default(), TenantId::single());
    let start = |node| generator(root.path(), node, &clock, &plan);
    let (mut nodes, mut want) = ([start(0), start(1)], BTreeMap::new());
    for step in 0..150 {
        clock.set(step * 8 * 3_600_000_000_000);
        let (node, day) = (random.random_range(0..2), nodes[0].today());
        let present = [None, Some("free"), Some("pro"), *plan.lock()][random.random_range(0..4)];
        *plan.lock() = present;
        nodes.iter().for_each(UsageStore::observe_customers);
        want.extend(present.map(|it| (day, it.to_owned())));
        match random.random_range(0..8) {
            0 => nodes[node].write().await.unwrap(),
            1 => {
                nodes[node].save_unwritten().await;
                nodes[node] = start(node);
            }
            // February has no usage.
            2..5 if day < 31 => {
                nodes[node].offer(&tenant, day, step, ONE_SPAN);
                want.entry(day).or_insert_with(|| "default".to_owned());
            }
            _ => {}
        }
    }
    nodes[1].write().await.unwrap();
    let target = open(root.path(), 60);
    for name in nodes[0].stored_dates().await.unwrap() {
        let content = nodes[0].export(&name).await.unwrap();
        target.import(&name, &content, None, false).await.unwrap();
        assert!(!target.import(&name, &content, None, true).await.unwrap());
    }
    let mut got = BTreeMap::new();
    for (month, with_usage) in [(Month::of_day(0), 1), (Month::of_day(31), 0)] {
        assert_eq!(
            target.of_month(month).await.unwrap().tenants.len(),
            with_usage
        );
        for period in &target.report(month, true).await.unwrap().tenants[0].plans {
            let days = parse_day(&period.first_day).unwrap()..=parse_day(&period.last_day).unwrap();
            got.extend(days.map(|day| (day, period.plan.clone())));
        }
        for day in target.of_tenant(&tenant, month, 0).await.unwrap().days {
            assert_eq!(day.plan.as_ref(), want.get(&parse_day(&day.date).unwrap()));
        }
    }
    assert_eq!(got, want);
}

#[tokio::test]
async fn forall_suspensions_a_backup_has_the_last_state_of_each_day() {
    let (mut random, root) = (StdRng::seed_from_u64(1), tempfile::tempdir().unwrap());
    let (clock, plan, tenant) = (Clock::manual(0), Plan::default(), TenantId::single());
    let state = Arc::<Mutex<bool>>::default();
    let start = |node| suspending_generator(root.path(), node, &clock, &plan, Arc::clone(&state));
    let (mut nodes, mut want) = ([start(0), start(1)], BTreeMap::new());
    for step in 0..31 * 3 {
        clock.set(step * 8 * 3_600_000_000_000);
        let (node, day) = (random.random_range(0..2), nodes[0].today());
        *plan.lock() = Some(if day < 10 { "free" } else { "pro" });
        *state.lock() ^= random.random_bool(0.4);
        want.insert(day, *state.lock());
        nodes.iter().for_each(UsageStore::observe_customers);
        nodes[node].offer(&tenant, day, step, ONE_SPAN);
        match random.random_range(0..6) {
            0 => nodes[node].write().await.unwrap(),
            1 => {
                nodes[node].save_unwritten().await;
                nodes[node] = start(node);
            }
            _ => {}
        }
    }
    nodes[1].write().await.unwrap();
    let (target, month) = (open(root.path(), 60), Month::of_day(0));
    for name in nodes[0].stored_dates().await.unwrap() {
        // Version 0.3.0 rejects a part with an unknown name.
        assert!(!name.contains("suspensions"));
        let content = nodes[0].export(&name).await.unwrap();
        target.import(&name, &content, None, false).await.unwrap();
    }
    let count = |days| want.range(days).map(|it| u64::from(*it.1)).sum::<u64>();
    let own = target.of_tenant(&tenant, month, 0).await.unwrap();
    assert!(own.days.iter().map(|it| &it.is_suspended).eq(want.values()));
    let row = target.of_month(month).await.unwrap().tenants.remove(0);
    assert_eq!([own.suspended_days, row.suspended_days], [count(0..31); 2]);
    let by_plan = Vec::from_iter(row.plans.iter().map(|it| it.suspended_days));
    assert_eq!(by_plan, [count(0..10), count(10..31)]);
}

#[tokio::test]
async fn suspended_day_without_usage_has_a_row() {
    let (root, clock) = (tempfile::tempdir().unwrap(), Clock::manual(0));
    let (plan, state) = (Arc::new(Mutex::new(Some("pro"))), Arc::default());
    let store = suspending_generator(root.path(), 0, &clock, &plan, Arc::clone(&state));
    let tenant = TenantId::single();
    store.offer(&tenant, 0, 1, ONE_SPAN);
    for (day, is_suspended) in (0..).zip([false, true, false, true]) {
        clock.set(day * DAY_MS * 1_000_000);
        *state.lock() = is_suspended;
        store.observe_customers();
    }
    store.write().await.unwrap();
    let report = store.of_tenant(&tenant, Month::of_day(0), 0).await.unwrap();
    let rows = report.days.iter();
    let rows = rows.map(|it| (it.date.as_str(), it.usage.spans, it.is_suspended));
    let want = [
        ("1970-01-01", 1, false),
        ("1970-01-02", 0, true),
        ("1970-01-04", 0, true),
    ];
    assert_eq!(
        (Vec::from_iter(rows), report.suspended_days),
        (want.into(), 2)
    );
}

#[tokio::test]
async fn day_of_a_deletion_stays_suspended() {
    let (root, clock) = (tempfile::tempdir().unwrap(), Clock::manual(0));
    let (plan, state) = (
        Arc::new(Mutex::new(Some("pro"))),
        Arc::new(Mutex::new(true)),
    );
    let store = suspending_generator(root.path(), 0, &clock, &plan, Arc::clone(&state));
    store.note_last_plan(&TenantId::single());
    // The account is gone before the generator knows of the deletion.
    *state.lock() = false;
    store.observe_customers();
    *plan.lock() = None;
    store.write().await.unwrap();
    let report = store.report(store.this_month(), true).await.unwrap();
    assert_eq!(report.tenants[0].suspended_days, 1);
    let part = store.export("1970-01-plans").await.unwrap();
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "usage-suspensions");
    format.check(1, part.as_bytes()).unwrap();
}

#[tokio::test]
async fn plan_before_a_deletion_counts_until_the_tenant_is_allowed_again() {
    let (root, clock) = (tempfile::tempdir().unwrap(), Clock::manual(0));
    let (plan, tenant) = (Arc::new(Mutex::new(Some("pro"))), TenantId::single());
    let [first, late] = [0, 1].map(|node| generator(root.path(), node, &clock, &plan));
    first.note_last_plan(&tenant);
    first.write_last_plans().await;
    // The other node sees the plan of the runtime file before it knows of the deletion.
    for (seen, want) in [("free", "pro"), ("trial", "trial")] {
        clock.set(clock.unix_nanos() + 1_000_000_000);
        *plan.lock() = Some(seen);
        late.observe_customers();
        late.write_for(&tenant).await.unwrap();
        late.write().await.unwrap();
        let stored: plans::Plans = fetch(&first.0.store, "1970-01-plans").await.unwrap();
        assert_eq!(stored.on(tenant.as_str(), 0), Some(want));
    }
}

#[tokio::test]
async fn undone_plan_of_a_tenant_without_other_settings_is_not_billed() {
    let (root, plan) = (tempfile::tempdir().unwrap(), Plan::default());
    let store = generator(root.path(), 0, &Clock::manual(0), &plan);
    for present in ["pro", "default"] {
        *plan.lock() = Some(present);
        store.observe_customers();
    }
    store.write().await.unwrap();
    let report = store.report(store.this_month(), true).await.unwrap();
    assert_eq!(report.tenants[0].plans[0].plan, "default");
}

#[tokio::test]
async fn month_is_final_only_when_each_generator_has_written_it() {
    let (root, clock) = (
        tempfile::tempdir().unwrap(),
        Clock::manual(32 * DAY_MS * 1_000_000),
    );
    let [first, second] = [0, 1].map(|node| generator(root.path(), node, &clock, &Plan::default()));
    first.write_until(32 * DAY_MS).await.unwrap();
    second.offer(&TenantId::single(), 30, 1, ONE_SPAN);
    damage(&second, "1970-01-31").await;
    assert!(second.write_until(32 * DAY_MS).await.is_err());
    let report = first.of_month(Month::of_day(0)).await.unwrap();
    assert_eq!(report.completeness, api::usage::Completeness::default());
    assert_eq!(report.missing[0].node, "1");

    second
        .0
        .store
        .remove(&key("1970-01-31").unwrap())
        .await
        .unwrap();
    second.close(true).await.unwrap();
    let report = first.of_month(Month::of_day(0)).await.unwrap();
    assert!(report.completeness.is_final && report.missing.is_empty());
    assert_eq!(report.completeness.until.unwrap(), "1970-02-01T00:00:00Z");
}
