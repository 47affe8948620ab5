//! Crashes of a single process: its counters continue from the last values that it has shown, or begin at 0.

use super::*;

const TENANT: &str = "single-tenant";

impl Restarts {
    /// Starts a generator, pushes one call, and returns the generator with its scraped number of calls.
    async fn count_one(&self) -> (Harness, f64) {
        let harness = self.start(&span_metrics());
        self.pass(SECOND);
        self.push(&harness, TENANT, &["a"]);
        let [calls] = harness.all_calls().await.try_into().unwrap();
        (harness, calls)
    }

    fn reboot(&self) {
        let marker = fs::read_to_string(self.marker()).unwrap();
        let changed = marker.replace(r#""boot_id":""#, r#""boot_id":"before-"#);
        assert_ne!(changed, marker);
        fs::write(self.marker(), changed).unwrap();
    }
}

/// Pushes spans one by one, with a saved state and a crash after each. Returns the last generator and its directory.
pub(crate) async fn push_with_crashes(
    config: &TenantConfig,
    spans: impl Iterator<Item = (&'static str, Span)>,
) -> (Harness, TempDir) {
    let restarts = Restarts::new();
    for span in spans {
        let harness = restarts.start(config);
        harness.push_together([span]);
        harness.scrape().await;
        assert!(harness.balances());
    }
    (restarts.start(config), restarts.directory)
}

#[tokio::test]
async fn retries_after_a_crash_count_once_on_both_sides_of_the_cut() {
    let restarts = Restarts::new();
    let names: Vec<_> = (0..300).map(|number| format!("a{number}")).collect();
    let push_all = |harness: &Harness, names: &[String]| {
        names
            .iter()
            .for_each(|name| restarts.push(harness, TENANT, &[name]));
    };
    let first = restarts.start(&span_metrics());
    push_all(&first, &names[..100]);
    let shown = first.all_calls().await;
    push_all(&first, &names[100..]);
    let second = restarts.start(&span_metrics());
    assert_eq!(second.all_calls().await, shown);
    push_all(&second, &names);
    assert_eq!(second.all_calls().await, [1.0; 300]);
}

#[tokio::test]
async fn interrupted_write_keeps_the_state_before_it() {
    let restarts = Restarts::new();
    restarts.count_one().await;
    let valid = restarts.valid_file();
    assert_eq!(restarts.count_one().await.1, 2.0);
    fs::write(valid, b"spanhome, and half of the next state").unwrap();
    assert_eq!(restarts.count_one().await.1, 3.0);
}

#[tokio::test]
async fn torn_file_does_not_bring_back_the_state_before_it() {
    let restarts = Restarts::new();
    restarts.count_one().await;
    for kept_bytes in [0, 10, 100] {
        assert_eq!(restarts.count_one().await.1, 2.0);
        let file = fs::File::options().write(true).open(restarts.valid_file());
        file.unwrap().set_len(kept_bytes).unwrap();
        assert_eq!(restarts.count_one().await.1, 1.0, "{kept_bytes}");
    }
}

#[tokio::test]
async fn only_the_state_of_a_planned_stop_survives_a_reboot() {
    let restarts = Restarts::new();
    restarts.stop(restarts.count_one().await.0);
    restarts.reboot();
    assert_eq!(restarts.count_one().await.1, 2.0);
    restarts.reboot();
    let (harness, calls) = restarts.count_one().await;
    assert_eq!((calls, harness.state("restore_failures")), (1.0, 1));
    assert_eq!(restarts.count_one().await.1, 2.0);
}

/// Earlier versions cannot move a state directory that is a symbolic link, and delete only the files that they know.
#[tokio::test]
async fn state_from_before_a_downgrade_does_not_return() {
    let restarts = Restarts::new();
    let elsewhere = TempDir::new().unwrap();
    std::os::unix::fs::symlink(elsewhere.path(), restarts.directory.path().join("state")).unwrap();
    restarts.stop(restarts.count_one().await.0);
    for directory in fs::read_dir(elsewhere.path()).unwrap().flatten() {
        for known in ["registry", "edges"] {
            let _ = fs::remove_file(directory.path().join(known));
        }
    }
    assert!(restarts.valid_file().exists());
    assert_eq!(restarts.count_one().await.1, 1.0);
}

#[tokio::test]
async fn crash_right_after_an_upgrade_resets_nothing() {
    let restarts = Restarts::new();
    restarts.stop_as_earlier_version(restarts.count_one().await.0);
    drop(restarts.start(&span_metrics()));
    assert_eq!(restarts.count_one().await.1, 2.0);
}

#[tokio::test]
async fn deleted_tenant_does_not_return() {
    let restarts = Restarts::new();
    let (harness, _) = restarts.count_one().await;
    let mut deletion = harness
        .generator
        .begin_deletion(&TenantId::single())
        .unwrap();
    deletion.end_series(Duration::from_secs(60)).unwrap();
    deletion.remove_state().unwrap();
    assert_eq!(restarts.start(&span_metrics()).generator.tenants(), []);
}
