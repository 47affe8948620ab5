//! Named changes and their undo.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

impl Process {
    async fn set_named(
        &self,
        name: &str,
        generator: Value,
        expires_in: Option<&str>,
    ) -> Result<ChangeResponse, UserOverridesError> {
        let request = json!({"settings": {"metrics_generator": generator}, "name": name, "expires_in": expires_in});
        self.change(OperatorChange::Patch(from_value(request).unwrap()))
            .await
    }

    async fn undo(&self, name: &str) -> ChangeResponse {
        let request = from_value(json!({"name": name})).unwrap();
        self.change(OperatorChange::Undo(request)).await.unwrap()
    }
}

#[tokio::test]
async fn tenant_gets_a_named_change_once_until_it_is_undone() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let set = async |name, limit| process.set_named(name, series(limit), None).await;
    assert_eq!(process.undo("sale").await.of_version, None);
    assert!(set(" Sale\r", 100).await.unwrap().stored);
    process.set(series(200), None).await;
    assert!(!set("sale", 100).await.unwrap().stored);
    assert!(matches!(
        set("sale", 101).await,
        Err(UserOverridesError::NameInUse(1))
    ));
    assert!(matches!(
        set("a b", 100).await,
        Err(UserOverridesError::Invalid(_))
    ));
    for is_first in [true, false] {
        let undone = process.undo("SALE").await;
        assert_eq!(
            (
                undone.stored,
                undone.conflicts.len(),
                process.limits_at(0).0
            ),
            (is_first, 1, 200)
        );
    }
    let last = process.history().await.remove(0);
    assert_eq!(
        (&*last.action, last.name.as_deref()),
        ("undo", Some("sale"))
    );
    assert!(set("sale", 101).await.unwrap().stored);
}

#[tokio::test]
async fn change_with_a_number_as_a_label_is_repeated_with_its_text() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let set = async |shard: Value| {
        let labels = json!({"registry": {"external_labels": {"shard": shard}}});
        process.set_named("a", labels, None).await
    };
    assert!(set(json!(5)).await.unwrap().stored);
    assert!(!set(json!("5")).await.unwrap().stored);
    assert!(matches!(
        set(json!("05")).await,
        Err(UserOverridesError::NameInUse(1))
    ));
}

#[tokio::test]
async fn changes_of_one_setting_are_undone_in_reverse_order() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set_named("a", series(100), None).await.unwrap();
    process.set_named("b", series(200), None).await.unwrap();
    for (name, want) in [("a", 200), ("b", 100), ("a", 7)] {
        process.undo(name).await;
        assert_eq!(process.limits_at(0).0, want);
    }
}

#[tokio::test]
async fn undo_takes_back_a_change_with_its_extensions() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let extend = async |generator| {
        let request =
            json!({"settings": {"metrics_generator": generator}, "name": "a", "extends": true});
        let change = OperatorChange::Patch(from_value(request).unwrap());
        process.change(change).await.unwrap().stored
    };
    let both = json!({"max_active_series": 100, "max_active_entities": 10});
    assert!(extend(both).await);
    process.set(series(200), None).await;
    assert!(extend(series(100)).await);
    assert!(!extend(series(100)).await);
    assert!(extend(json!({"max_active_entities": 20})).await);
    assert_eq!(process.limits_at(0), (100, 20));
    for is_first in [true, false] {
        let undone = process.undo("a").await;
        assert_eq!((undone.stored, process.limits_at(0)), (is_first, (200, 0)));
        assert_eq!(undone.conflicts, ["metrics_generator.max_active_series"]);
    }
    // The name now stands for a new change.
    assert!(extend(series(300)).await);
    let undone = process.undo("a").await;
    assert_eq!(
        (undone.conflicts.len(), process.limits_at(0)),
        (0, (200, 0))
    );
}

#[tokio::test]
async fn undo_warns_if_the_first_part_may_have_left_the_history() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let both = json!({"max_active_series": 100, "max_active_entities": 10});
    process.set_named("b", series(50), None).await.unwrap();
    assert_eq!(process.undo("b").await.warnings, [""; 0]);
    process.set_named("a", both, None).await.unwrap();
    for limit in 200..301 {
        process.set(series(limit), None).await;
    }
    // The second time, the undo before the change shows where it begins.
    for want in [true, false] {
        process.set_named("a", series(100), None).await.unwrap();
        let warnings = process.undo("a").await.warnings.concat();
        assert_eq!(warnings.contains("lacks its oldest changes"), want);
        assert_eq!(process.limits_at(0), (300, 10));
    }
}

/// The model is a tenant that gets all changes except the named one.
#[tokio::test]
async fn forall_histories_an_undo_equals_leaving_the_change_out() {
    for seed in 0..60 {
        let mut random = StdRng::seed_from_u64(seed);
        let storage = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let process = Process::start(storage[0].path(), 0).await.unwrap();
        let model = Process::start(storage[1].path(), 0).await.unwrap();
        let named_step = random.random_range(0..5);
        for step in 0..5 {
            let mut generator = json!({});
            for key in ["max_active_series", "max_active_entities"] {
                if random.random_bool(0.6) {
                    generator[key] = json!(100 + step);
                }
            }
            let expires_in =
                [None, None, Some("1h"), Some("2h"), Some("3h")][random.random_range(0..5)];
            if step == named_step {
                process.set_named("a", generator, expires_in).await.unwrap();
            } else {
                process.set(generator.clone(), expires_in).await;
                model.set(generator, expires_in).await;
            }
        }
        let start = random.random_range(0..2);
        process.limits_at(start);
        assert!(process.undo("a").await.stored);
        for hour in start..4 {
            assert_eq!(
                process.limits_at(hour),
                model.limits_at(hour),
                "seed {seed}, hour {hour}"
            );
        }
    }
}
