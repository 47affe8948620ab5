//! Jobs with real threads and a counting allocator.

#![allow(clippy::unwrap_used, clippy::panic, reason = "test code")]

use std::alloc::System;
use std::future::pending;
use std::hint::black_box;
use std::time::Duration;

use spanmill_scheduler::{
    CountingAllocator, JobClass, RunningJob, Scheduler, SchedulerConfig, Stopped, checkpoint,
    disown, free_bytes, on_threads, reserve, uncounted,
};
use tokio::sync::oneshot;

#[global_allocator]
static ALLOCATOR: CountingAllocator<System> = CountingAllocator::new(System);

const MIB: usize = 1 << 20;
const REQUEST: JobClass = JobClass {
    niceness: 0,
    ..JobClass::REQUEST
};
/// Waits for memory long enough for a busy machine.
const BACKGROUND: JobClass = JobClass {
    name: "background",
    is_background: true,
    ..REQUEST
};
const TOO_LARGE: Stopped = Stopped::TooLarge {
    limit_bytes: 30 * MIB,
};

/// Returns a scheduler with one CPU and 40 MiB, of which a tenant can have 30.
fn scheduler() -> Scheduler {
    Scheduler::new(SchedulerConfig {
        cpus: 1,
        memory: (40 * MIB).into(),
        ..SchedulerConfig::default()
    })
}

fn allocate(mib: usize) -> Vec<u8> {
    black_box(Vec::with_capacity(mib * MIB))
}

/// Starts a job that holds memory until it is stopped.
async fn hold(
    scheduler: &Scheduler,
    tenant: &str,
    class: JobClass,
    mib: usize,
) -> Result<RunningJob<()>, Stopped> {
    let (has_memory, got_memory) = oneshot::channel();
    let work = async move {
        let _memory = reserve(mib * MIB).map(|()| (allocate(mib), has_memory.send(())));
        pending().await
    };
    let job = scheduler.start(tenant, class, work).await?;
    if job.unless_stopped(got_memory).await?.is_err() {
        return Err(job.result().await.unwrap_err());
    }
    Ok(job)
}

#[test]
fn memory_counts_until_it_is_freed_or_disowned_also_without_a_reservation() {
    let count = |keep: fn(Vec<u8>) -> Option<Vec<u8>>| {
        let fill = || {
            (0..100)
                .map_while(|_| checkpoint().ok().map(|()| keep(allocate(1))))
                .collect::<Vec<_>>()
        };
        scheduler()
            .run_here("a", REQUEST, || (fill().len(), checkpoint()))
            .unwrap()
    };
    assert_eq!(count(Some), (30, Err(TOO_LARGE)));
    assert_eq!(count(|_| None), (100, Ok(())));
    assert_eq!(
        count(|buffer| {
            disown(MIB);
            Some(buffer)
        }),
        (100, Ok(()))
    );
}

#[test]
fn threads_of_a_job_share_its_limit() {
    let buffers = parking_lot::Mutex::new(Vec::new());
    let run = |threads| {
        let work = || on_threads(threads, &|_| buffers.lock().push(allocate(12)));
        scheduler().run_here("a", REQUEST, work).unwrap()
    };
    assert_eq!((run(2), run(3)), (Ok(()), Err(TOO_LARGE)));
}

#[tokio::test]
async fn job_takes_over_the_result_of_an_inner_job() {
    let scheduler = scheduler();
    let inner = scheduler.clone();
    let outer = async move {
        let _result = inner.run("a", REQUEST, async { allocate(20) }).await;
        reserve(20 * MIB)
    };
    assert_eq!(scheduler.run("a", REQUEST, outer).await, Err(TOO_LARGE));
}

#[tokio::test]
async fn buffers_of_other_threads_are_neither_charged_nor_credited() {
    let work = async {
        let _own = (allocate(20), black_box(vec![0_u8; MIB / 2]));
        let foreign = uncounted(async { allocate(100) }).await;
        let before = free_bytes() / MIB;
        uncounted(async { drop(foreign) }).await;
        (before, free_bytes() / MIB)
    };
    assert_eq!(scheduler().run("a", REQUEST, work).await, Ok((9, 9)));
}

#[tokio::test]
async fn youngest_job_of_the_largest_tenant_gives_way() {
    let scheduler = scheduler();
    let _older = hold(&scheduler, "large", BACKGROUND, 14).await.unwrap();
    let younger = hold(&scheduler, "large", BACKGROUND, 14).await.unwrap();
    let _small = hold(&scheduler, "small", BACKGROUND, 15).await.unwrap();
    assert_eq!(younger.result().await, Err(Stopped::OutOfMemory));
    let again = hold(&scheduler, "large", REQUEST, 14).await;
    assert_eq!(again.unwrap_err(), Stopped::OutOfMemory);
    let memory = scheduler.memory_by_tenant();
    assert_eq!(
        ["large", "small"].map(|tenant| (memory[tenant] + MIB / 4) / MIB),
        [14, 15]
    );
}

#[tokio::test]
async fn background_job_gets_memory_before_older_requests_of_its_tenant() {
    let scheduler = scheduler();
    let query = hold(&scheduler, "a", REQUEST, 20).await.unwrap();
    hold(&scheduler, "a", BACKGROUND, 20).await.unwrap();
    assert_eq!(query.result().await, Err(Stopped::OutOfMemory));
}

#[tokio::test]
async fn only_small_jobs_run_while_the_process_has_no_memory_to_spare() {
    let scheduler = scheduler();
    scheduler.set_available_memory(0);
    hold(&scheduler, "a", REQUEST, 0).await.unwrap();
    assert_eq!(
        hold(&scheduler, "a", REQUEST, 2).await.unwrap_err(),
        Stopped::OutOfMemory
    );
}

#[tokio::test]
async fn pool_follows_the_memory_limit() {
    let memory = spanmill_scheduler::AdjustableLimit::new(8 * MIB);
    let scheduler = Scheduler::new(SchedulerConfig {
        memory: memory.limit(),
        ..SchedulerConfig::default()
    });
    memory.set(80 * MIB);
    hold(&scheduler, "a", REQUEST, 50).await.unwrap();
    memory.set(40 * MIB);
    assert_eq!(
        hold(&scheduler, "b", REQUEST, 50).await.unwrap_err(),
        TOO_LARGE
    );
}

#[tokio::test]
async fn shrunken_pool_stops_no_job_in_vain_and_admits_small_background_jobs() {
    let scheduler = scheduler();
    let large = hold(&scheduler, "a", REQUEST, 20).await.unwrap();
    scheduler.set_available_memory(5 * MIB);
    assert_eq!(
        hold(&scheduler, "b", REQUEST, 10).await.unwrap_err(),
        Stopped::OutOfMemory
    );
    hold(&scheduler, "a", BACKGROUND, 0).await.unwrap();
    assert_eq!(large.unless_stopped(async {}).await, Ok(()));
}

#[tokio::test]
async fn endless_jobs_share_the_cpu_and_end_with_their_callers() {
    let scheduler = scheduler();
    let (mut jobs, mut ends) = (Vec::new(), Vec::new());
    // More tenants than there are permits. So the last ones start only because the first ones yield.
    for tenant in ["a", "a", "b", "c", "d", "e"] {
        let ((start, started), (end, ended)) = (oneshot::channel(), oneshot::channel());
        let spin = async move {
            start.send(()).unwrap();
            while checkpoint().is_ok() {}
            end.send(checkpoint())
        };
        jobs.push(scheduler.start(tenant, REQUEST, spin).await.unwrap());
        started.await.unwrap();
        ends.push(ended);
    }
    drop(jobs);
    for ended in ends {
        assert_eq!(ended.await, Ok(Err(Stopped::Canceled)));
    }
}

#[tokio::test]
async fn caller_does_not_wait_for_a_job_without_checkpoints() {
    let (limit, name) = (Duration::from_millis(20), "api_timeout");
    let class = JobClass {
        time_limit: limit,
        time_limit_name: name,
        ..REQUEST
    };
    let (_release, released) = std::sync::mpsc::channel::<()>();
    let result = scheduler()
        .run("a", class, async move { released.recv() })
        .await;
    assert_eq!(result, Err(Stopped::TimedOut { limit, name }));
}

#[tokio::test]
async fn panic_ends_only_its_job() {
    let scheduler = scheduler();
    let class = JobClass {
        max_running_per_tenant: 1,
        ..REQUEST
    };
    let failed: Result<(), _> = scheduler
        .run("a", class, async { panic!("a defect") })
        .await;
    assert_eq!(failed, Err(Stopped::Failed));
    assert_eq!(scheduler.run("a", class, async { 7 }).await, Ok(7));
}
