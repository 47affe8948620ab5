use std::sync::mpsc;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const TENANTS: usize = 5;
const SHORT_PATIENCE: Duration = Duration::from_millis(1);

/// Waits for a condition that another thread makes true.
#[track_caller]
pub(crate) fn until(mut is_true: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_true() {
        assert!(start.elapsed() < Duration::from_secs(60));
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("tenant-{number}")).unwrap()
}

/// The part of one tenant in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Quick,
    Block,
    Panic,
    /// It has no work, and its blocked work ends.
    Release,
}

fn part() -> impl Strategy<Value = Part> {
    prop::sample::select(&[Part::Quick, Part::Block, Part::Panic, Part::Release][..])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The model: work starts exactly once, unless earlier work of the same tenant is blocked.
    #[test]
    fn only_its_own_work_holds_up_a_tenant(rounds in vec(vec(part(), TENANTS), 1..8)) {
        let tasks = TaskGroup::new();
        let mut threads = TenantThreads::with_patience(&tasks, "test", SHORT_PATIENCE);
        let (started, mut expected) = (Arc::new(Mutex::new([0; TENANTS])), [0; TENANTS]);
        let mut blocked = BTreeMap::new();
        for round in rounds {
            let mut work = Vec::new();
            for (number, part) in round.into_iter().enumerate() {
                let ((release, released), started) = (mpsc::channel::<()>(), Arc::clone(&started));
                if part == Part::Release {
                    blocked.remove(&number);
                    continue;
                }
                expected[number] += usize::from(!blocked.contains_key(&number));
                if part == Part::Block {
                    blocked.entry(number).or_insert(release);
                }
                work.push((tenant(number), move || {
                    started.lock()[number] += 1;
                    let _ = released.recv();
                    if part == Part::Panic {
                        std::panic::resume_unwind(Box::new("planned"));
                    }
                }));
            }
            threads.run(work);
            until(|| (0..TENANTS).all(|it| threads.is_busy(&tenant(it)) == blocked.contains_key(&it)));
        }
        drop((threads, blocked));
        until(|| tasks.running() == 0);
        prop_assert_eq!(*started.lock(), expected);
    }
}

#[test]
fn number_of_threads_is_limited() {
    let (tasks, gate) = (TaskGroup::new(), Arc::new(Mutex::new(0)));
    let mut threads = TenantThreads::with_patience(&tasks, "test", SHORT_PATIENCE);
    let work = (0..2 * MAX_THREADS).map(|number| {
        let gate = Arc::clone(&gate);
        (tenant(number), move || *gate.lock() += 1)
    });
    std::thread::scope(|scope| {
        let _closed = gate.lock();
        scope.spawn(|| threads.run(work.collect()));
        until(|| tasks.running() >= MAX_THREADS);
        std::thread::sleep(50 * SHORT_PATIENCE);
        assert_eq!(tasks.running(), MAX_THREADS);
    });
    until(|| *gate.lock() == 2 * MAX_THREADS);
}
