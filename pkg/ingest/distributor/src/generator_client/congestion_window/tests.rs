use std::cell::RefCell;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proptest::prelude::*;
use tokio::sync::Semaphore;
use tokio::time::{sleep, sleep_until, timeout};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const SECONDS: u32 = 12;

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("t{number}")).unwrap()
}

/// A model of a generator: it applies one push at a time, at a fixed speed.
struct Generator {
    window: CongestionWindow,
    cpu: Semaphore,
    bytes_per_second: f64,
}

#[derive(Clone, Debug, Default)]
struct Results {
    applied_bytes: f64,
    rejected: u64,
    timed_out: u64,
    longest_in_flight: Duration,
}

impl Generator {
    async fn push(
        &self,
        tenant: &TenantId,
        bytes: usize,
        end: Instant,
        results: &RefCell<Results>,
    ) {
        if self.window.is_full(tenant, bytes) {
            results.borrow_mut().rejected += 1;
            return;
        }
        let (mut slot, turn) = self.window.enter(tenant, bytes);
        if let Some(turn) = turn
            && timeout(SECOND.mul_f64(2.4), turn).await.is_err()
        {
            results.borrow_mut().timed_out += 1;
            return;
        }
        let sent_at = Instant::now();
        let _cpu = self.cpu.acquire().await;
        sleep(SECOND.mul_f64(bytes as f64 / self.bytes_per_second)).await;
        slot.is_applied = true;
        let mut results = results.borrow_mut();
        results.longest_in_flight = results.longest_in_flight.max(sent_at.elapsed());
        if Instant::now() <= end {
            results.applied_bytes += bytes as f64;
        }
    }
}

/// Runs tenants with these sizes of pushes and shares of the generator's speed.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn run(bytes_per_second: f64, loads: &[(usize, f64)]) -> Vec<Results> {
    let generator = &Generator {
        window: CongestionWindow::new(),
        cpu: Semaphore::new(1),
        bytes_per_second,
    };
    let results = vec![RefCell::default(); loads.len()];
    let (start, pushes) = (Instant::now(), FuturesUnordered::new());
    let end = start + SECONDS * SECOND;
    for (number, (&(bytes, share), results)) in loads.iter().zip(&results).enumerate() {
        let pause = SECOND.mul_f64(bytes as f64 / share / bytes_per_second);
        for at in (0..)
            .map(|it| start + pause * it)
            .take_while(|at| *at < end)
        {
            pushes.push(async move {
                sleep_until(at).await;
                generator.push(&tenant(number), bytes, end, results).await;
            });
        }
    }
    pushes.count().await;
    let state = generator.window.0.lock();
    assert_eq!(
        (state.in_flight, state.tenants.len(), state.order.len()),
        (0, 0, 0)
    );
    results.into_iter().map(RefCell::into_inner).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn forall_overloads_heavy_tenants_share_the_generator_and_a_light_one_passes(
        speed in 2e6..4e6,
        light_bytes in 2_000..100_000_usize,
        heavy in prop::collection::vec((50_000..200_000_usize, 1.5..3.0), 1..5),
    ) {
        let mut results = run(speed, &[heavy.as_slice(), &[(light_bytes, 0.02)]].concat());
        let light = results.pop().unwrap();
        prop_assert_eq!(light.rejected + light.timed_out, 0, "{:?}", light);
        let capacity = speed * f64::from(SECONDS);
        let applied: f64 = results.iter().map(|it| it.applied_bytes).sum();
        prop_assert!(applied > 0.9 * capacity, "{results:?}");
        for tenant in &results {
            prop_assert!(tenant.applied_bytes > 0.6 * capacity / heavy.len() as f64, "{results:?}");
            prop_assert!(tenant.rejected > tenant.timed_out, "{results:?}");
            prop_assert!(tenant.longest_in_flight < 3 * TARGET_DELAY, "{results:?}");
        }
    }

    #[test]
    fn forall_loads_within_the_capacity_nothing_is_rejected(
        speed in 2e6..4e6,
        loads in prop::collection::vec((20_000..400_000_usize, 0.01..0.2), 1..5),
    ) {
        for tenant in run(speed, &loads) {
            prop_assert_eq!(tenant.rejected + tenant.timed_out, 0, "{:?}", tenant);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pushes_for_a_silent_generator_wait_for_the_failover_and_a_stuck_tenant_blocks_no_other() {
    let (window, stuck, other) = (CongestionWindow::new(), tenant(0), tenant(1));
    let slots = [(); 3].map(|()| window.enter(&stuck, 4 << 20));
    assert_eq!(
        slots.each_ref().map(|(_, turn)| turn.is_some()),
        [false, true, true]
    );
    sleep(SECOND).await;
    assert!(!window.is_full(&stuck, 4 << 20));
    assert!(window.enter(&other, 4 << 20).1.is_none());
}
