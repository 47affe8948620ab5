//! Virtual time for nodes with real sockets. In real time, a machine that stalls for 1.6 s would make
//! the nodes declare each other dead.
//!
//! Each node has its own paused runtime. They run in turns on the thread of the test, and only while it waits.

use std::cell::RefCell;
use std::fmt::Debug;
use std::rc::{Rc, Weak};
use std::time::Duration;

use model::Clock;
use tokio::runtime::{Builder, Runtime};

/// The length of a turn. It is much shorter than a round of gossip.
const STEP: Duration = Duration::from_millis(5);
/// The virtual time after which a wait fails.
const TIMEOUT: Duration = Duration::from_secs(60);

thread_local! {
    static RUNTIMES: RefCell<Vec<Weak<Runtime>>> = const { RefCell::new(Vec::new()) };
    static CLOCK: Clock = Clock::manual(Clock::system().unix_nanos());
}

/// Returns the wall clock of all nodes.
pub(crate) fn clock() -> Clock {
    CLOCK.with(Clock::clone)
}

/// Creates a runtime that gets turns until it is dropped.
pub(crate) fn new_runtime() -> Rc<Runtime> {
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build();
    let runtime = Rc::new(runtime.unwrap());
    RUNTIMES.with_borrow_mut(|all| all.push(Rc::downgrade(&runtime)));
    runtime
}

/// Gives each runtime one turn.
pub(crate) fn step() {
    CLOCK.with(|clock| clock.set(clock.unix_nanos() + STEP.as_nanos() as u64));
    RUNTIMES.with_borrow(|all| {
        for runtime in all.iter().filter_map(Weak::upgrade) {
            runtime.block_on(async { tokio::time::sleep(STEP).await });
        }
    });
}

/// Lets time pass until `found` returns a value. A failure prints the result of `instead`.
#[track_caller]
pub(crate) fn wait<T, S: Debug>(
    mut found: impl FnMut() -> Option<T>,
    instead: impl Fn() -> S,
) -> T {
    let mut waited = Duration::ZERO;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(waited < TIMEOUT, "still {:#?}", instead());
        step();
        waited += STEP;
    }
}
