use std::future::poll_fn;
use std::io::Write as _;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use http::Extensions;
use parking_lot::MutexGuard;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;

use super::*;
use crate::memory_budget::Overloaded;
use crate::{MemoryBudget, RequestMemory};

/// More than a tenant may be ahead of the others.
const LONG: u64 = 2 << 20;

/// A queue that always considers the CPUs saturated.
pub(crate) fn saturated_queue() -> CpuFairQueue {
    let queue = CpuFairQueue::new(TaskGroup::new(), CpuLimit::default(), None);
    saturate(&queue);
    queue
}

pub(crate) fn saturate(queue: &CpuFairQueue) {
    queue.0.saturation.hold(true);
}

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

/// Runs all other tasks until they wait.
async fn settle() {
    for _ in 0..10 {
        yield_now().await;
    }
}

/// The work that was done, in order.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn entries(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock()
    }

    /// Requests a permit, and adds the tenant when it is granted.
    fn process(&self, queue: &CpuFairQueue, id: &str, bytes: u64) {
        self.add_when_granted(queue, id, queue.permit(&tenant(id), Work::Process(bytes)));
    }

    /// Adds an entry when a permit is granted.
    fn add_when_granted(
        &self,
        queue: &CpuFairQueue,
        entry: &str,
        permit: impl Future<Output: Send> + Send + 'static,
    ) {
        let (log, entry) = (self.clone(), entry.to_owned());
        queue.0.tasks.spawn("work", async move {
            permit.await;
            log.entries().push(entry);
        });
    }
}

#[tokio::test]
async fn tenant_that_has_used_less_goes_first() {
    let queue = saturated_queue();
    let log = Log::default();
    for _ in 0..3 {
        log.process(&queue, "noisy", LONG);
    }
    for id in ["loud", "loud", "quiet", "quiet"] {
        log.process(&queue, id, if id == "quiet" { 1_000 } else { LONG / 2 });
    }
    queue.0.tasks.join(Duration::from_secs(60)).await;
    let want = ["noisy", "loud", "quiet", "quiet", "loud", "noisy", "noisy"];
    assert_eq!(*log.entries(), want);
    // When the queue is empty, earlier use is forgotten.
    assert!(
        queue
            .permit(&tenant("noisy"), Work::Process(LONG))
            .0
            .is_none()
    );
}

#[tokio::test]
async fn all_other_tasks_run_between_two_permits() {
    let queue = saturated_queue();
    let log = Log::default();
    let tasks = &queue.0.tasks;
    for _ in 0..4 {
        let (log, permit) = (
            log.clone(),
            queue.permit(&tenant("noisy"), Work::Process(LONG)),
        );
        let others = tasks.clone();
        tasks.spawn("work", async move {
            permit.await;
            log.entries().push("noisy".to_owned());
            others.spawn("other", async move {
                // As many steps as a request takes between tasks.
                let mut steps = 0..5;
                poll_fn(|context| match steps.next() {
                    Some(_) => {
                        context.waker().wake_by_ref();
                        Poll::Pending
                    }
                    None => Poll::Ready(()),
                })
                .await;
                log.entries().push("other".to_owned());
            });
        });
    }
    tasks.join(Duration::from_secs(60)).await;
    assert_eq!(*log.entries(), ["noisy", "other"].repeat(4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn input_that_has_arrived_is_handled_before_the_next_permit() {
    let (queue, log) = (saturated_queue(), Log::default());
    let (tasks, notes) = (queue.0.tasks.clone(), log.clone());
    // On the worker thread, so that no permit is granted before all tasks exist.
    tasks.spawn(
        "start",
        async move { start_writers_and_reader(&queue, &notes) },
    );
    tasks.join(Duration::from_secs(60)).await;
    assert_eq!(*log.entries(), ["noisy", "quiet"].repeat(4));
}

fn start_writers_and_reader(queue: &CpuFairQueue, log: &Log) {
    let (client, quiet) = std::os::unix::net::UnixStream::pair().unwrap();
    quiet.set_nonblocking(true).unwrap();
    let mut quiet = UnixStream::from_std(quiet).unwrap();
    let client = Arc::new(client);
    let tasks = &queue.0.tasks;
    for _ in 0..4 {
        let (log, client) = (log.clone(), Arc::clone(&client));
        let permit = queue.permit(&tenant("noisy"), Work::Process(LONG));
        tasks.spawn("noisy", async move {
            permit.await;
            log.entries().push("noisy".to_owned());
            (&*client).write_all(&[0]).unwrap();
        });
    }
    drop(client);
    let notes = log.clone();
    tasks.spawn("quiet", async move {
        while quiet.read_u8().await.is_ok() {
            notes.entries().push("quiet".to_owned());
        }
    });
}

#[tokio::test]
async fn next_permit_waits_for_blocking_work() {
    let queue = saturated_queue();
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
    let noisy = tenant("noisy");
    let memory = RequestMemory::default();
    memory.reserve(&budget, &noisy, 10).unwrap();
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let mut work = Box::pin(memory.run_blocking(move || wait.recv().is_err()));
    assert!((&mut work).now_or_never().is_none());
    let mut waiting = [LONG, LONG, LONG].map(|bytes| queue.permit(&noisy, Work::Process(bytes)));
    settle().await;
    assert!((&mut waiting[2]).now_or_never().is_none());
    drop(release);
    assert!(work.await.unwrap());
    join_all(waiting).await;
}

#[tokio::test]
async fn dropped_requests_delay_no_others() {
    let queue = saturated_queue();
    let noisy = tenant("noisy");
    let all: Vec<_> = (0..5)
        .map(|_| queue.permit(&noisy, Work::Process(LONG)))
        .collect();
    let last = queue.permit(&noisy, Work::Process(LONG));
    drop(all);
    last.await;
}

#[tokio::test]
async fn no_request_waits_while_a_worker_thread_is_idle() {
    let queue = CpuFairQueue::new(TaskGroup::new(), CpuLimit::default(), None);
    let noisy = tenant("noisy");
    for _ in 0..10 {
        // The worker thread is idle until then.
        tokio::time::sleep(Duration::from_millis(3)).await;
        assert!(queue.permit(&noisy, Work::Process(LONG)).0.is_none());
    }
}

#[tokio::test]
async fn connection_of_one_tenant_needs_permits_to_be_read() {
    let queue = saturated_queue();
    let noisy = tenant("noisy");
    let connection = ConnectionReads::default();
    assert!(connection.permit_to_read(PERMIT_BYTES).is_none());
    connection.record_tenant(&queue, &noisy);
    assert!(connection.permit_to_read(PERMIT_BYTES).is_none());
    assert!(queue.permit(&noisy, Work::Process(LONG)).0.is_none());
    connection.permit_to_read(PERMIT_BYTES).unwrap().await;
    // The other tenant would have to wait as well.
    connection.record_tenant(&queue, &tenant("quiet"));
    assert!((0..10).all(|_| connection.permit_to_read(PERMIT_BYTES).is_none()));
}

#[tokio::test]
async fn received_requests_go_before_partial_ones_and_these_before_new_ones() {
    let queue = saturated_queue();
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
    // A connection with a partly received request.
    let connect = || {
        let connection = ConnectionReads::default();
        let mut extensions = Extensions::new();
        extensions.insert(connection.clone());
        let request = RequestMemory::of(&extensions);
        request.reserve(&budget, &tenant("noisy"), 10).unwrap();
        (connection, request)
    };
    let ([whole, lost, half], log) = ([(); 3].map(|()| connect()), Log::default());
    assert!(
        queue
            .permit(&tenant("noisy"), Work::Process(LONG))
            .0
            .is_none()
    );
    let process = whole.1.wait_for_cpu();
    drop(lost.1);
    for (what, connection) in [("whole", &whole.0), ("lost", &lost.0), ("half", &half.0)] {
        log.add_when_granted(
            &queue,
            what,
            connection.permit_to_read(PERMIT_BYTES).unwrap(),
        );
    }
    log.add_when_granted(&queue, "process", process);
    queue.0.tasks.join(Duration::from_secs(60)).await;
    assert_eq!(*log.entries(), ["process", "half", "whole", "lost"]);
}

#[tokio::test]
async fn requests_that_a_permit_reads_are_processed_without_another_one() {
    let queue = saturated_queue();
    let noisy = tenant("noisy");
    let work = |bytes| queue.permit(&noisy, Work::Process(bytes)).0;
    assert!(work(LONG).is_none());
    queue
        .permit_to_read(&noisy, Work::ReadNext(LONG), true)
        .unwrap()
        .await;
    assert!(work(PERMIT_BYTES as u64 - 1).is_none());
    assert!(work(LONG).is_none());
    assert!(work(1).is_some());
}

#[tokio::test]
async fn request_needs_one_permit() {
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), saturated_queue());
    let memory = |bytes| {
        let memory = RequestMemory::default();
        memory.reserve(&budget, &tenant("noisy"), bytes).unwrap();
        memory
    };
    let (first, second) = (memory(LONG as usize), memory(10));
    first.wait_for_cpu().await.unwrap();
    let mut wait = Box::pin(second.wait_for_cpu());
    assert!((&mut wait).now_or_never().is_none());
    wait.await.unwrap();
    // A second permit would have to wait again.
    let _third = memory(LONG as usize).cpu_permit();
    assert!(second.wait_for_cpu().now_or_never().is_some());
    // Without a reservation the tenant is unknown.
    let unknown = RequestMemory::default();
    assert!(unknown.wait_for_cpu().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn requests_are_rejected_on_time_although_the_queue_stands_still() {
    let max_client_wait = MAX_WAIT / 4;
    let queue = CpuFairQueue::new(TaskGroup::new(), CpuLimit::default(), Some(max_client_wait));
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue);
    let _slot = budget.deferred_work().unwrap().try_acquire_owned().unwrap();
    let [first, client, node] = [(); 3].map(|()| {
        let memory = RequestMemory::default();
        (memory.reserve(&budget, &tenant("noisy"), LONG as usize)).unwrap();
        memory
    });
    node.mark_from_node();
    assert_eq!(first.wait_for_cpu().await, Ok(()));
    for (request, wait) in [(client, max_client_wait), (node, MAX_WAIT)] {
        let began = tokio::time::Instant::now();
        assert_eq!(request.wait_for_cpu().await, Err(Overloaded::OutOfCpu));
        assert_eq!(began.elapsed(), wait);
        assert_eq!(request.rejection(), Some(Overloaded::OutOfCpu));
    }
}

#[tokio::test]
async fn late_connection_rejects_its_requests_until_it_has_caught_up() {
    let queue = saturated_queue();
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
    let connection = ConnectionReads::default();
    let mut extensions = Extensions::new();
    extensions.insert(connection.clone());
    let begin = |id| {
        let request = RequestMemory::of(&extensions);
        request.reserve(&budget, &tenant(id), 10).unwrap();
        request
    };
    let late = begin("noisy");
    connection.begin_rejecting();
    // The tenant is within its share, so a request that stalls must not prolong the rejections.
    assert!(connection.permit_to_read(PERMIT_BYTES).is_none());
    assert!(!connection.is_rejecting());
    assert!(
        queue
            .permit(&tenant("noisy"), Work::Process(LONG))
            .0
            .is_none()
    );
    connection.begin_rejecting();
    drop(connection.permit_to_read(PERMIT_BYTES));
    assert_eq!(late.wait_for_cpu().await, Err(Overloaded::OutOfCpu));
    drop(connection.permit_to_read(PERMIT_BYTES));
    assert_eq!(begin("noisy").wait_for_cpu().await, Ok(()));
    connection.begin_rejecting();
    assert_eq!(begin("quiet").wait_for_cpu().await, Ok(()));
}

#[tokio::test]
async fn push_of_a_distributor_goes_before_earlier_requests_of_clients() {
    let (queue, log) = (saturated_queue(), Log::default());
    let budget = MemoryBudget::with_cpu_queue(usize::MAX.into(), queue.clone());
    for what in ["first", "client", "node"] {
        let memory = RequestMemory::default();
        (memory.reserve(&budget, &tenant("noisy"), LONG as usize)).unwrap();
        if what == "node" {
            memory.mark_from_node();
        }
        log.add_when_granted(&queue, what, memory.wait_for_cpu());
    }
    queue.0.tasks.join(Duration::from_secs(60)).await;
    assert_eq!(*log.entries(), ["first", "node", "client"]);
}
