//! A semaphore with max-min fairness: the tenant with the fewest permits gets the next one, and equal tenants take
//! turns.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// A semaphore that is fair between tenants. Cloning is cheap and shares it.
///
/// A tenant without permits can get one above the total, up to twice the total and two. So it does not wait for a few
/// tenants that keep their permits for long.
#[derive(Clone, Debug)]
pub(crate) struct FairSemaphore(Arc<Mutex<State>>);

/// A permit, or the place in the queue for one, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    semaphore: FairSemaphore,
    tenant: Arc<str>,
    ticket: u64,
}

#[derive(Debug, Default)]
struct State {
    total: usize,
    per_tenant: usize,
    granted: usize,
    /// A logical clock, which advances with each request and grant.
    clock: u64,
    tenants: HashMap<Arc<str>, TenantQueue>,
}

#[derive(Debug, Default)]
struct TenantQueue {
    granted: usize,
    /// The time of its last grant, or of its arrival.
    served_at: u64,
    /// The waiters with their tickets.
    waiting: VecDeque<(u64, oneshot::Sender<()>)>,
}

impl FairSemaphore {
    pub(crate) fn new(total: usize, per_tenant: usize) -> Self {
        Self(Arc::new(Mutex::new(State {
            total,
            per_tenant,
            ..State::default()
        })))
    }

    /// Returns the number of a tenant's waiters.
    pub(crate) fn waiting(&self, tenant: &str) -> usize {
        let state = self.0.lock();
        state
            .tenants
            .get(tenant)
            .map_or(0, |queue| queue.waiting.len())
    }

    /// Waits for a permit. An urgent waiter goes before the others of its tenant. Cancel-safe.
    pub(crate) async fn acquire(&self, tenant: &Arc<str>, is_urgent: bool) -> Permit {
        let (grant, granted) = oneshot::channel();
        // The permit exists before the wait, so that a canceled waiter leaves the queue or returns its
        // grant.
        let permit = Permit {
            semaphore: self.clone(),
            tenant: Arc::clone(tenant),
            ticket: self.0.lock().enqueue(tenant, is_urgent, grant),
        };
        // The sender exists until the grant, because `permit` does.
        let _ = granted.await;
        permit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *self.semaphore.0.lock();
        let Some(queue) = state.tenants.get_mut(&self.tenant) else {
            return;
        };
        let waiters = queue.waiting.len();
        queue.waiting.retain(|(ticket, _)| *ticket != self.ticket);
        // A ticket that is no longer in the queue has been granted.
        if queue.waiting.len() == waiters {
            queue.granted -= 1;
            state.granted -= 1;
        }
        if queue.granted == 0 && queue.waiting.is_empty() {
            state.tenants.remove(&self.tenant);
        }
        while state.grant_next().is_some() {}
    }
}

impl State {
    fn enqueue(&mut self, tenant: &Arc<str>, is_urgent: bool, grant: oneshot::Sender<()>) -> u64 {
        self.clock += 1;
        let ticket = self.clock;
        let queue = self
            .tenants
            .entry(Arc::clone(tenant))
            .or_insert_with(|| TenantQueue {
                served_at: ticket,
                ..TenantQueue::default()
            });
        if is_urgent {
            queue.waiting.push_front((ticket, grant));
        } else {
            queue.waiting.push_back((ticket, grant));
        }
        self.grant_next();
        ticket
    }

    /// Grants a permit; `None` if no waiter can have one.
    fn grant_next(&mut self) -> Option<()> {
        let waiting = self
            .tenants
            .values_mut()
            .filter(|queue| !queue.waiting.is_empty());
        let queue = waiting.min_by_key(|queue| (queue.granted, queue.served_at))?;
        let total = if queue.granted == 0 {
            2 * self.total + 2
        } else {
            self.total
        };
        if self.granted >= total || queue.granted >= self.per_tenant {
            return None;
        }
        let (_, grant) = queue.waiting.pop_front()?;
        self.clock += 1;
        self.granted += 1;
        queue.granted += 1;
        queue.served_at = self.clock;
        // Fails if the waiter is being dropped. Its `Permit` then releases the grant.
        let _ = grant.send(());
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// A request for a permit, and the permit once it is granted.
    struct Waiter(Pin<Box<dyn Future<Output = Permit>>>, Option<Permit>);

    impl Waiter {
        fn has_permit(&mut self) -> bool {
            let context = &mut Context::from_waker(Waker::noop());
            if self.1.is_none()
                && let Poll::Ready(permit) = self.0.as_mut().poll(context)
            {
                self.1 = Some(permit);
            }
            self.1.is_some()
        }
    }

    /// Requests a permit for each letter, which names the tenant.
    fn request(semaphore: &FairSemaphore, tenants: &str) -> Vec<Waiter> {
        let request = |tenant: char| {
            let (semaphore, tenant) = (semaphore.clone(), tenant.to_string().into());
            let mut waiter = Waiter(
                Box::pin(async move { semaphore.acquire(&tenant, false).await }),
                None,
            );
            waiter.has_permit();
            waiter
        };
        tenants.chars().map(request).collect()
    }

    fn grants(waiters: &mut [Waiter]) -> String {
        waiters
            .iter_mut()
            .map(|waiter| if waiter.has_permit() { '+' } else { '-' })
            .collect()
    }

    #[test]
    fn permits_go_to_the_tenant_with_the_fewest() {
        for (case, total, per_tenant, tenants, at_first, after_first_ends) in [
            ("limit of a tenant", 8, 2, "aaab", "++-+", "+++"),
            ("first permit above the total", 1, 9, "aabb", "+-+-", "++-"),
            ("fewest first", 4, 9, "aaabab", "++++--", "+++-+"),
            (
                "bounded excess, in turns",
                1,
                9,
                "abcdefe",
                "++++---",
                "++++--",
            ),
        ] {
            let semaphore = FairSemaphore::new(total, per_tenant);
            let mut waiters = request(&semaphore, tenants);
            assert_eq!(grants(&mut waiters), at_first, "{case}");
            waiters.remove(0);
            assert_eq!(grants(&mut waiters), after_first_ends, "{case}");
            waiters.reverse();
            drop(waiters);
            let state = semaphore.0.lock();
            assert_eq!((state.granted, state.tenants.len()), (0, 0), "{case}");
        }
    }
}
