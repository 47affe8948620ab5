use super::*;

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

/// Reserves memory for requests of so many bytes until one is rejected.
fn flood(budget: &MemoryBudget, id: &str, bytes: u64) -> (Vec<MemoryReservation>, Overloaded) {
    let mut holds = Vec::new();
    loop {
        match budget.reserve(&tenant(id), bytes) {
            Ok(hold) => holds.push(hold),
            Err(rejected) => return (holds, rejected),
        }
    }
}

#[test]
fn one_tenant_leaves_room_for_the_share_of_another() {
    let budget = MemoryBudget::new(100);
    let (noisy, rejected) = flood(&budget, "noisy", 10);
    assert_eq!((noisy.len(), rejected), (5, Overloaded::OverShare));
    let (quiet, rejected) = flood(&budget, "quiet", 10);
    // Its share is a third, and the free share for another tenant is available to it.
    assert_eq!((quiet.len(), rejected), (3, Overloaded::OverShare));
    let (third, rejected) = flood(&budget, "third", 10);
    assert_eq!((third.len(), rejected), (2, Overloaded::Full));
    assert_eq!(budget.used(), 100);
    // Earlier tenants use the whole budget, and the first request of a new one is accepted
    // nevertheless.
    let (fourth, rejected) = flood(&budget, "fourth", 10);
    assert_eq!((fourth.len(), rejected), (1, Overloaded::Full));
    drop((noisy, quiet, third, fourth));
    assert_eq!(budget.used(), 0);
    assert!(budget.0.state.lock().tenants.is_empty());
}

#[test]
fn tenant_above_its_share_shrinks_to_it_as_its_requests_end() {
    let budget = MemoryBudget::new(120);
    let (mut noisy, _) = flood(&budget, "noisy", 10);
    let (mut quiet, _) = flood(&budget, "quiet", 10);
    assert_eq!((noisy.len(), quiet.len()), (6, 4));
    while let Some(ended) = noisy.pop() {
        drop(ended);
        noisy.extend(budget.reserve(&tenant("noisy"), 10));
        quiet.extend(budget.reserve(&tenant("quiet"), 10));
        if noisy.len() <= 4 {
            break;
        }
    }
    assert_eq!((noisy.len(), quiet.len()), (4, 4));
}

#[test]
fn reservation_grows_with_its_request_and_stays_when_growth_is_rejected() {
    let budget = MemoryBudget::new(100);
    let (growing, other) = (tenant("growing"), tenant("other"));
    let hold = budget.reserve(&growing, 10).unwrap();
    let _first = budget.reserve(&other, 10).unwrap();
    assert_eq!(hold.grow_to(70), Ok(()));
    assert_eq!(hold.grow_to(50), Ok(()));
    assert_eq!(budget.used(), 80);
    assert_eq!(hold.grow_to(103), Err(Overloaded::Full));
    assert_eq!(budget.used(), 80);
    let _second = budget.reserve(&other, 20).unwrap();
    drop(hold);
    assert_eq!(budget.used(), 30);
}

#[test]
fn only_request_is_accepted_whatever_its_size() {
    let budget = MemoryBudget::new(100);
    let hold = budget.reserve(&tenant("acme"), 10).unwrap();
    assert_eq!(hold.grow_to(500), Ok(()));
    let rejected = budget.reserve(&tenant("acme"), 1).unwrap_err();
    assert_eq!(rejected, Overloaded::Full);
    drop(hold);
    assert!(budget.reserve(&tenant("acme"), 200).is_ok());
}

#[test]
fn rejection_rates_apply_to_their_tenants_only() {
    let budget = MemoryBudget::unlimited();
    let (half, all, none) = (tenant("half"), tenant("all"), tenant("none"));
    budget.set_rejection_rates(&[(half.clone(), 0.5), (all.clone(), 1.0)]);
    let taken = |tenant| {
        (0..10)
            .filter(|_| budget.reserve(tenant, 1).is_ok())
            .count()
    };
    assert_eq!((taken(&half), taken(&all), taken(&none)), (5, 0, 10));
    budget.reject_all();
    assert_eq!(taken(&none), 0);
    budget.set_rejection_rates(&[]);
    assert_eq!((taken(&half), taken(&all)), (10, 10));
}

#[test]
fn clients_may_retry_after_a_rejection() {
    for (rejected, seconds) in [
        (Overloaded::Full, 1),
        (Overloaded::OverShare, 1),
        (Overloaded::OutOfMemory, 2),
    ] {
        assert_eq!(rejected.retry_after(), Duration::from_secs(seconds));
        assert_eq!(rejected.http_status(), 503);
        let status = rejected.to_grpc();
        assert_eq!(status.code(), Code::Unavailable);
        assert!(!status.details().is_empty());
    }
}

#[test]
fn budget_follows_the_memory_limit() {
    let memory = scheduler::AdjustableLimit::new(100);
    let budget = MemoryBudget::with(memory.limit(), None);
    memory.set(200);
    let (held, _) = flood(&budget, "a", 10);
    assert_eq!(held.len(), 10);
    memory.set(40);
    assert_eq!(held[0].grow_to(11), Err(Overloaded::Full));
    drop(held);
    assert_eq!(flood(&budget, "a", 10).0.len(), 2);
}
