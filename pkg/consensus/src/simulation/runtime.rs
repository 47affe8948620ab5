//! A single-threaded executor in virtual time, whose tasks belong to processes that can crash, pause and drift.
//!
//! The seed picks the next task from the *set* of ready ones, because tokio's channels wake tasks in a random order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash};
use std::ops::{Add, AddAssign, Range, Sub, SubAssign};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use openraft::async_runtime::{Instant as _, Oneshot, OneshotSender as _};
use openraft::{AsyncRuntime, TokioRuntime};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// The process of the test itself and of the network.
pub(crate) const OUTSIDE: usize = 0;
/// The reading of a monotonic clock at the start. openraft subtracts from it.
const UPTIME: Duration = Duration::from_secs(86_400);

thread_local! {
    static EXECUTOR: RefCell<Option<Box<Executor>>> = const { RefCell::new(None) };
}

#[derive(Debug)]
pub(crate) struct Simulated;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instant(Duration);

/// A timer: its deadline in true time, and a serial number.
pub(crate) struct Sleep((Duration, u64));

pub(crate) struct Timeout<F>(Pin<Box<F>>, Sleep);

#[derive(Clone, Copy, Default)]
pub(crate) struct Process {
    /// The speed of its monotonic clock, in percent.
    speed: u32,
    pub(crate) is_dead: bool,
    pub(crate) is_paused: bool,
    pub(crate) frozen_until_ms: u64,
    /// If not 0, it gets the CPU for 20 ms in each period of this length, like a throttled container.
    pub(crate) period_ms: u64,
}

struct Executor {
    now: Duration,
    random: SmallRng,
    serial: u64,
    current: usize,
    processes: Vec<Process>,
    tasks: BTreeMap<u64, (usize, BoxFuture<'static, ()>, Waker)>,
    timers: BTreeMap<(Duration, u64), Waker>,
    ready: Arc<Mutex<BTreeSet<u64>>>,
    trace: DefaultHasher,
}

struct TaskWaker(u64, Arc<Mutex<BTreeSet<u64>>>);

/// An executor while it does not run. A thread can have several.
pub(crate) struct Runtime(Option<Box<Executor>>);

/// Takes the executor back from the thread, also after a panic.
struct Entered<'a>(&'a mut Runtime);

impl Runtime {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Some(Box::new(Executor {
            now: Duration::ZERO,
            random: SmallRng::seed_from_u64(seed),
            serial: 0,
            current: OUTSIDE,
            processes: vec![Process {
                speed: 100,
                ..Process::default()
            }],
            tasks: BTreeMap::new(),
            timers: BTreeMap::new(),
            ready: Arc::default(),
            trace: DefaultHasher::new(),
        })))
    }

    /// Runs work that uses the other functions of this module.
    pub(crate) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        self.0 = EXECUTOR.replace(self.0.take());
        let _entered = Entered(self);
        work()
    }

    /// Runs all tasks until `main` has ended.
    pub(crate) fn block_on<T>(&mut self, main: impl Future<Output = T>) -> T {
        self.enter(|| {
            let (mut main, waker) = (pin!(main), with(|it| it.waker(0)));
            loop {
                if let Poll::Ready(result) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return result;
                }
                while let id @ 1.. = with(Executor::next_task) {
                    poll_task(id);
                }
            }
        })
    }
}

fn poll_task(id: u64) {
    trace(id);
    if let Some((process, mut task, waker)) = with(|it| it.tasks.remove(&id))
        && !change(process, |it| it.is_dead)
        && (!with(|it| it.enter(process, id, &waker))
            || task
                .poll_unpin(&mut Context::from_waker(&waker))
                .is_pending())
    {
        with(|it| it.tasks.insert(id, (process, task, waker)));
    }
}

/// Runs a test. Returns its result, and a hash of each poll, call and write to a disk, with their times.
#[cfg(test)]
pub(crate) fn run<T>(seed: u64, test: impl Future<Output = T>) -> (T, u64) {
    use std::hash::Hasher as _;
    use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

    let mut runtime = Runtime::new(seed);
    let result =
        catch_unwind(AssertUnwindSafe(|| runtime.block_on(test))).unwrap_or_else(|panic| {
            eprintln!(
                "failed at {} ms with SPANMILL_SEEDS={seed}..{}",
                runtime.enter(now_ms),
                seed + 1
            );
            resume_unwind(panic)
        });
    (result, runtime.enter(|| with(|it| it.trace.finish())))
}

pub(crate) fn trace(event: impl Hash) {
    if cfg!(test) {
        with(|it| (it.now, event).hash(&mut it.trace));
    }
}

pub(crate) fn now_ms() -> u64 {
    with(|it| it.now.as_millis() as u64)
}

pub(crate) fn random(range: Range<u64>) -> u64 {
    with(|it| it.random.random_range(range))
}

/// Waits in true time, whatever the clock of the process does.
pub(crate) fn wait(millis: u64) -> Sleep {
    with(|it| it.timer(it.now + Duration::from_millis(millis)))
}

pub(crate) fn new_process(speed: u32) -> usize {
    with(|it| {
        it.processes.push(Process {
            speed,
            ..Process::default()
        });
        it.processes.len() - 1
    })
}

pub(crate) fn change<T>(process: usize, change: impl FnOnce(&mut Process) -> T) -> T {
    with(|it| change(&mut it.processes[process]))
}

/// Ends a process. None of its tasks is polled again.
pub(crate) fn kill(process: usize) {
    change(process, |it| it.is_dead = true);
    wake(process);
}

pub(crate) fn wake(process: usize) {
    with(|it| {
        let tasks = it.tasks.iter().filter(|(_, task)| task.0 == process);
        it.ready.lock().extend(tasks.map(|(id, _)| id));
    });
}

pub(crate) fn spawn_in<T: Send + 'static>(
    process: usize,
    task: impl Future<Output = T> + Send + 'static,
) -> BoxFuture<'static, Result<T, &'static str>> {
    let (sender, result) = <<TokioRuntime as AsyncRuntime>::Oneshot as Oneshot>::channel();
    let task = task.boxed().map(|output| drop(sender.send(output))).boxed();
    with(|it| {
        it.serial += 1;
        it.tasks
            .insert(it.serial, (process, task, it.waker(it.serial)));
        it.ready.lock().insert(it.serial);
    });
    result
        .map(|it| it.map_err(|_| "the process has ended"))
        .boxed()
}

fn with<T>(work: impl FnOnce(&mut Executor) -> T) -> T {
    EXECUTOR.with_borrow_mut(|it| work(it.as_mut().unwrap()))
}

impl Executor {
    fn waker(&self, task: u64) -> Waker {
        Arc::new(TaskWaker(task, self.ready.clone())).into()
    }

    fn next_task(&mut self) -> u64 {
        self.current = OUTSIDE;
        while self.ready.lock().is_empty() {
            let ((deadline, _), waker) = self.timers.pop_first().expect("deadlock");
            self.now = self.now.max(deadline);
            waker.wake();
        }
        let mut ready = self.ready.lock();
        let id = *ready
            .iter()
            .nth(self.random.random_range(0..ready.len()))
            .unwrap();
        ready.remove(&id);
        id
    }

    /// Switches to a process, or returns false and wakes the task when the process may run.
    fn enter(&mut self, number: usize, task: u64, waker: &Waker) -> bool {
        let (process, now_ms) = (self.processes[number], self.now.as_millis() as u64);
        let turn_ms = match (now_ms + 137 * number as u64).checked_rem(process.period_ms) {
            Some(phase @ 20..) => now_ms + process.period_ms - phase,
            _ => now_ms,
        };
        let resume_ms = turn_ms.max(process.frozen_until_ms);
        if resume_ms > now_ms {
            self.timers
                .insert((Duration::from_millis(resume_ms), task), waker.clone());
        }
        self.current = number;
        resume_ms == now_ms && !process.is_paused
    }

    fn timer(&mut self, deadline: Duration) -> Sleep {
        self.serial += 1;
        Sleep((deadline, self.serial))
    }
}

impl AsyncRuntime for Simulated {
    type JoinError = &'static str;
    type JoinHandle<T: openraft::OptionalSend + 'static> =
        BoxFuture<'static, Result<T, &'static str>>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = &'static str;
    type Timeout<R, F: Future<Output = R> + openraft::OptionalSend> = Timeout<F>;
    type ThreadLocalRng = SmallRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: openraft::OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(
        task: F,
    ) -> Self::JoinHandle<F::Output> {
        spawn_in(with(|it| it.current), task)
    }

    fn sleep(duration: Duration) -> Sleep {
        Self::sleep_until(Instant::now() + duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        // The nanosecond makes up for rounding, so that no timer fires early.
        let scaled = deadline.0.saturating_sub(UPTIME) * 100;
        with(|it| it.timer(scaled / it.processes[it.current].speed + Duration::from_nanos(1)))
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Timeout<F> {
        Timeout(Box::pin(future), Self::sleep(duration))
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Timeout<F> {
        Timeout(Box::pin(future), Self::sleep_until(deadline))
    }

    // A panic in any task fails the test.
    fn is_panic(_: &&'static str) -> bool {
        false
    }

    fn thread_rng() -> SmallRng {
        SmallRng::seed_from_u64(random(0..u64::MAX))
    }

    fn new(_: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        Runtime::new(0).block_on(future)
    }

    async fn spawn_blocking<F: FnOnce() -> T + Send + 'static, T: Send + 'static>(
        work: F,
    ) -> std::io::Result<T> {
        wait(1).await;
        Ok(work())
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        with(|it| Self(UPTIME + it.now * it.processes[it.current].speed / 100))
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        self.0 += duration;
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        self.0 -= duration;
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        with(|it| {
            if it.now >= self.0.0 {
                return Poll::Ready(());
            }
            it.timers.insert(self.0, context.waker().clone());
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        with(|it| it.timers.remove(&self.0));
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, &'static str>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.0.poll_unpin(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => self.1.poll_unpin(context).map(|()| Err("timeout")),
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.1.lock().insert(self.0);
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.0.0 = EXECUTOR.replace(self.0.0.take());
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        self.enter(|| {
            with(|it| it.processes.iter_mut().for_each(|it| it.is_dead = true));
            while with(|it| it.tasks.pop_first()).is_some() {}
        });
    }
}
