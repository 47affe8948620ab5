use overrides::HistogramMode;

use super::*;

#[test]
fn fingerprint_changes_with_a_span_and_stays_without_one() {
    use HistogramMode::{Both, Classic, Native};
    for mode in [Classic, Native, Both] {
        let (mut config, clock) = (config(), Clock::manual(NOW));
        config.generate_native_histograms = mode;
        let fixture = Fixture {
            instance: instance(&dependencies(config, &clock)),
            clock,
            own: telemetry::new_metrics_registry(),
        };
        let fingerprint = || fixture.instance.copy_fingerprint().unwrap();
        let collect = || {
            fixture.pass(MINUTE / 60);
            fixture.instance.collect(CollectionKind::Periodic).unwrap();
            fingerprint()
        };
        fixture.push(0);
        let (first, second) = (collect(), collect());
        assert_eq!(first, second, "{mode:?}");
        fixture.push(0);
        assert_ne!(fingerprint(), second, "{mode:?}");
    }
}
