//! Runs a function for many items on several threads.

use std::thread;

use parking_lot::Mutex;

/// Calls `work` for each item, for at most `limit` items at a time, on threads that exist only for
/// this. Blocks until all calls have returned.
///
/// It is for work that mostly waits for the disk, such as syncing files: several waits then
/// overlap. If the system cannot start a thread, the existing ones do the work.
pub fn run_in_parallel<T: Send>(limit: usize, items: Vec<T>, work: impl Fn(T) + Sync) {
    let threads = limit.min(items.len());
    let remaining = Mutex::new(items.into_iter());
    // A function of its own, so that the lock is released before the work.
    let next = || remaining.lock().next();
    let work_through = || std::iter::from_fn(next).for_each(&work);
    thread::scope(|scope| {
        for _ in 1..threads {
            let started = thread::Builder::new().spawn_scoped(scope, work_through);
            if started.is_err() {
                break;
            }
        }
        work_through();
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn each_item_is_processed_once_and_several_at_the_same_time() {
        // Blocks until four threads have reached it.
        let four = Barrier::new(4);
        let sum = AtomicUsize::new(0);
        run_in_parallel(4, (1..=8).collect(), |item: usize| {
            four.wait();
            sum.fetch_add(item, Ordering::Relaxed);
        });
        assert_eq!(sum.into_inner(), 36);
    }

    #[test]
    fn no_more_items_than_the_limit_are_processed_at_the_same_time() {
        let (now, most) = (AtomicUsize::new(0), AtomicUsize::new(0));
        run_in_parallel(3, vec![(); 50], |()| {
            let working = now.fetch_add(1, Ordering::SeqCst) + 1;
            most.fetch_max(working, Ordering::SeqCst);
            thread::yield_now();
            now.fetch_sub(1, Ordering::SeqCst);
        });
        assert!(most.into_inner() <= 3);
        run_in_parallel(3, Vec::<()>::new(), |()| {});
    }
}
