//! The list of all tenants' changes.

use super::*;

impl Process {
    /// Makes a change one second after the last one.
    async fn change_next(&self, tenant: &str, change: OperatorChange) {
        self.clock.set(self.clock.unix_nanos() + 1_000_000_000);
        let (tenant, author) = (TenantId::parse(tenant).unwrap(), Attribution::default());
        Box::pin(self.api.change(&tenant, &change, None, author))
            .await
            .unwrap();
    }

    async fn recent(&self, limit: usize, is_only_named: bool) -> Vec<String> {
        let list = self.api.recent_changes(limit, is_only_named).await.unwrap();
        let lines = list.entries.iter().map(|it| {
            let values = it
                .entry
                .changes
                .iter()
                .map(|it| json!([it.before, it.after]));
            let words = [
                Some(it.entry.action.clone()),
                it.entry.name.clone(),
                Some(it.tenants.join(",")),
                Some(Value::from_iter(values).to_string()),
                it.describe_undone(),
            ];
            Vec::from_iter(words.into_iter().flatten()).join(" ")
        });
        let more = list.has_more.then(|| "more".to_owned());
        lines.chain(more).chain(list.warnings).collect()
    }
}

fn limit(value: u64, name: Option<&str>) -> OperatorChange {
    let request =
        json!({"settings": {"metrics_generator": series(value)}, "name": name, "extends": true});
    OperatorChange::Patch(from_value(request).unwrap())
}

fn undo(name: &str) -> OperatorChange {
    OperatorChange::Undo(from_value(json!({"name": name})).unwrap())
}

#[tokio::test]
async fn named_change_is_one_entry_also_after_a_start_from_the_copy() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.set_own(20, Some(Attribution::default())).await;
    for (tenant, change) in [
        ("b", limit(1, None)),
        ("acme", limit(2, Some("low"))),
        ("c", limit(2, Some("low"))),
        ("b", limit(2, Some("low"))),
        ("b", limit(3, Some("low"))),
        ("c", undo("low")),
        ("d", limit(4, None)),
        ("d", OperatorChange::Rollback(RollbackRequest::default())),
    ] {
        process.change_next(tenant, change).await;
    }
    let want = [
        "rollback d [[4,null]]",
        "change d [[null,4]] undone",
        "undo low c [[2,null]]",
        "change low b,c,acme [[1,3]] undone for 1 of 3",
        "change b [[null,1]]",
        r#"change acme [[null,"20s"]]"#,
    ];
    assert_eq!(process.recent(6, false).await, want);
    assert_eq!(process.recent(6, true).await, want[2..4]);
    for limit in 1..6 {
        let cut = [&want[..limit], &["more"]].concat();
        assert_eq!(process.recent(limit, false).await, cut);
    }
    process.api.follower().save();
    let restarted = Process::start(storage.path(), 1).await.unwrap();
    assert_eq!(restarted.recent(6, false).await, want);

    process.layers.delete_tenant(&acme()).await.unwrap();
    let left = process.recent(6, false).await;
    assert!(
        left.len() == 5 && !left.concat().contains("acme"),
        "{left:?}"
    );
}

#[tokio::test]
async fn copy_keeps_a_named_change_behind_many_others() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    process.change_next("acme", limit(1, Some("old"))).await;
    for value in 2..12 {
        process.change_next("acme", limit(value, None)).await;
    }
    process.api.follower().save();
    let restarted = Process::start(storage.path(), 1).await.unwrap();
    assert_eq!(
        restarted.recent(1, true).await,
        ["change old acme [[null,1]]"]
    );
}

#[tokio::test]
async fn list_reads_only_the_records_of_its_entries() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    for tenant in ["acme", "b"] {
        process.change_next(tenant, limit(1, None)).await;
    }
    fs::write(record_file(storage.path()), "{").unwrap();
    assert_eq!(
        process.recent(1, false).await,
        ["change b [[null,1]]", "more"]
    );
    let both = process.recent(2, false).await;
    assert!(
        both[1].contains("acme are left out, because its record is damaged"),
        "{both:?}"
    );
}

#[tokio::test]
async fn rollback_marks_a_named_change_as_undone_also_in_the_copy() {
    let storage = tempfile::tempdir().unwrap();
    let process = Process::start(storage.path(), 0).await.unwrap();
    let back_to =
        |version: u64| OperatorChange::Rollback(from_value(json!({"version": version})).unwrap());
    process.change_next("acme", limit(1, Some("low"))).await;
    for (name, change, is_undone) in [
        ("a second part", limit(2, Some("low")), false),
        ("a rollback of one part", back_to(1), false),
        ("a rollback of both", back_to(0), true),
        ("a later change", limit(3, None), true),
        ("a return to the change", back_to(2), false),
        ("its undo", undo("low"), true),
        ("a rollback of the undo", back_to(6), false),
        ("a return to a rollback", back_to(4), true),
    ] {
        process.change_next("acme", change).await;
        process.api.follower().save();
        let restarted = Process::start(storage.path(), 1).await.unwrap();
        for node in [&process, &restarted] {
            let mut lines = node.recent(9, true).await;
            lines.retain(|it| it.ends_with("undone"));
            let want = is_undone.then_some("change low acme [[null,2]] undone");
            assert_eq!(lines, Vec::from_iter(want), "{name}");
        }
    }
}

#[tokio::test]
async fn stored_copy_keeps_its_mark_of_a_rollback() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "copy-with-rollback");
    for (_, kept) in format.kept().unwrap() {
        let storage = tempfile::tempdir().unwrap();
        fs::write(storage.path().join("overrides"), "not a directory").unwrap();
        fs::write(storage.path().join(applied_layer::COPY_FILE), kept).unwrap();
        let process = Process::start(storage.path(), 0).await.unwrap();
        let named = process.api.follower().layer.change_times.newest(9, true);
        assert_eq!(Vec::from_iter(named.iter().map(|it| it.undone)), [1]);
    }
}
