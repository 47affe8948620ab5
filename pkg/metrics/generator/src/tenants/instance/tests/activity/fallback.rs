//! The verdict after a time in which all spans went to fallback series.

use api::problems::ProblemKind;

use super::*;

/// Lets collections pass with this number of calls before each. Returns the kinds of all problems and notices.
fn findings(tenant: &mut Tenant, collections: u64, calls: u64) -> Vec<ProblemKind> {
    let mut kinds = Vec::new();
    for _ in 0..collections {
        (0..calls).for_each(|_| tenant.call(false));
        tenant.wait(15);
        tenant.instance.collect(CollectionKind::Periodic);
        let verdict = tenant.instance.activity(None).verdict;
        kinds.extend(
            verdict
                .problems
                .iter()
                .chain(&verdict.notices)
                .map(|it| it.kind),
        );
    }
    kinds
}

#[test]
fn gap_makes_no_service_silent() {
    for outage_seconds in [40, 120, 3_600] {
        let mut tenant = Tenant::new(ActivityMemory::new(1 << 20));
        assert_eq!(findings(&mut tenant, 40, 15), []);
        let (state, _) = tenant.instance.role().become_helper();
        tenant.wait(outage_seconds);
        let role = tenant.instance.role();
        let restored = role.restore(&state).unwrap();
        role.become_home(Some((restored, &state)), state.last_sample_ms, i64::MAX);
        // Other generators keep their fallback series for up to 30 s.
        assert_eq!(findings(&mut tenant, 2, 0), [], "{outage_seconds} s");
        assert_eq!(findings(&mut tenant, 8, 15), [], "{outage_seconds} s");
        // The usual values have survived.
        assert!(findings(&mut tenant, 8, 0).contains(&ProblemKind::Silent));
    }
}
