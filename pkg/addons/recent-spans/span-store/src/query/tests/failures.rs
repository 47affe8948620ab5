//! Queries with stopped jobs, deleted tenants and damaged blocks.

use std::fs;

use super::*;

#[test]
fn query_of_a_stopped_job_ends_with_the_reason() {
    let store = Store::with_pushes(&traces(&["a", "b"]), 0b01);
    let query = || {
        let reason = scheduler::reserve(usize::MAX).unwrap_err();
        (
            reason,
            runner()
                .run(&CollectRows(everything()), &store.scope())
                .unwrap_err(),
        )
    };
    let (reason, error) = Scheduler::default()
        .run_here("a", JobClass::REQUEST, query)
        .unwrap();
    assert_eq!(error, QueryError::Stopped(reason));
}

#[test]
fn query_over_a_deleted_tenant_finds_nothing() {
    let store = Store::with_pushes(&traces(&["a", "b"]), 0b01);
    let scope = store.scope();
    store.store.delete_tenant(&store.tenant).unwrap();
    let outcome = runner().run(&CollectRows(everything()), &scope).unwrap();
    assert!(outcome.part.concat().is_empty());
    assert!(outcome.unreadable.is_empty());
}

#[test]
fn missing_file_of_a_block_is_reported() {
    let store = Store::with_pushes(&traces(&["a", "b"]), 0b01);
    let scope = store.scope();
    let path = scope.snapshot.blocks[0].resources_path();
    fs::remove_file(&path).unwrap();
    let outcome = runner().run(&CollectRows(everything()), &scope).unwrap();
    assert_eq!(names(&outcome.part), [text("b")]);
    let unreadable: Vec<_> = outcome.unreadable.iter().map(|it| &it.path).collect();
    assert_eq!(unreadable, [&path]);
}

#[test]
fn flipped_bit_in_a_block_is_reported_or_changes_nothing() {
    let pushes = traces(&["a", "b", "c"]);
    let store = Store::with_pushes(&pushes, 0b100);
    let scope = store.scope();
    let path = scope.snapshot.blocks[0].spans_path();
    let intact = fs::read(&path).unwrap();
    let evaluation = CollectRows(everything());
    let expected = runner().run(&evaluation, &scope).unwrap().part;
    for position in (0..intact.len()).step_by(3) {
        let mut damaged = intact.clone();
        damaged[position] ^= 1 << (position % 8);
        fs::write(&path, damaged).unwrap();
        let outcome = runner().run(&evaluation, &scope).unwrap();
        if outcome.unreadable.is_empty() {
            assert_eq!(outcome.part, expected, "byte {position}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn forall_damaged_blocks_the_others_are_read(
        pushes in pushes(),
        damages in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), 1..=255_u8), 1..4),
        is_cut in any::<bool>(),
    ) {
        let store = Store::with_pushes(&[pushes.clone(), pushes.clone()].concat(), 1 << (pushes.len() - 1));
        let scope = store.scope();
        let block = &scope.snapshot.blocks[0];
        for (file, position, change) in damages {
            let path = if file.index(2) == 0 { block.spans_path() } else { block.resources_path() };
            let mut bytes = fs::read(&path).unwrap();
            if is_cut {
                bytes.truncate(position.index(bytes.len()));
            } else {
                let position = position.index(bytes.len());
                bytes[position] ^= change;
            }
            fs::write(&path, [&bytes[..], b" "].concat()).unwrap();
        }
        let projection = Projection { needs_whole_traces: false, ..everything() };
        let outcome = runner().run(&CollectRows(projection), &scope).unwrap();
        if let [error] = outcome.unreadable.as_slice() {
            prop_assert!(error.path.starts_with(store.directory.path()));
            let mut rows = outcome.part.concat();
            rows.sort();
            prop_assert_eq!(rows, expected_rows(&pushes));
        }
        runner().run(&CollectRows(everything()), &scope).unwrap();
        runner().find_trace(&[1; 16], &scope).unwrap();
        runner().attribute_names(&scope).unwrap();
    }
}
