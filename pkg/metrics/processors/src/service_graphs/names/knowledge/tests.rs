use model::LabelSetBuf;

use super::*;
use crate::service_graphs::names::targets::Targets;

fn written(knowledge: &Knowledge) -> Vec<u8> {
    let mut bytes = Vec::new();
    knowledge.write(&mut bytes).unwrap();
    bytes
}

/// Has the identifiers of real targets, so that the fixture also notices if these change.
fn sample() -> Knowledge {
    let mut labels = LabelSetBuf::new();
    labels.push("target.address", "pay:9090");
    labels.push("target.rpc", "shop.Pay");
    labels.push("peer.name", "payments");
    let ids = Targets::new(labels.finish(), "web");
    let mut knowledge = Knowledge::default();
    for (id, number) in ids.taught.into_iter().chain(ids.sought).zip(0..) {
        let mut target = Target::new("pay", number == 1, number == 2);
        (target.used_ms, target.changed_ms) = (1_000 + number, 0);
        knowledge.targets.merge(id, target);
    }
    knowledge
        .external_nodes
        .admit("cards.example", 7, Bound::NONE, 2_000);
    knowledge.parents.of(9).merge(30, 2);
    knowledge
}

#[test]
fn every_version_of_the_format_is_read() {
    let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "learned");
    format.check(1, &written(&sample())).unwrap();
    for (version, kept) in format.kept().unwrap() {
        let mut read = Knowledge::default();
        read.merge(&kept[..], Source::Authoritative, [Bound::NONE; 2])
            .unwrap();
        assert_eq!(written(&read), written(&sample()), "{version}");
        let before = read.version();
        read.merge(&kept[..], Source::Authoritative, [Bound::NONE; 2])
            .unwrap();
        assert_eq!(read.version(), before, "known things are no news");
    }
}

#[test]
fn queues_and_databases_follow_all_that_earlier_versions_read() {
    let (mut knowledge, bound) = (sample(), Bound::shared(1));
    let admit_both = |knowledge: &mut Knowledge, names: [&str; 2]| {
        names.map(|name| knowledge.admit(name, "nats", bound, 5))
    };
    assert_eq!(
        admit_both(&mut knowledge, ["a", "b"]),
        [Naming::Own, Naming::Server]
    );
    let records = |bytes: &[u8]| {
        let (mut reader, mut records) = (BlockReader::new(bytes).unwrap(), Vec::new());
        assert!(
            reader.next_block(&mut records).unwrap() && reader.next_block(&mut records).unwrap()
        );
        records
    };
    let bytes = written(&knowledge);
    assert!(records(&bytes).starts_with(&records(&written(&sample()))));
    let mut read = Knowledge::default();
    read.merge(&bytes[..], Source::Authoritative, [Bound::NONE; 2])
        .unwrap();
    assert_eq!(written(&read), bytes);
    assert_eq!(
        admit_both(&mut read, ["b", "a"]),
        [Naming::Server, Naming::Own]
    );
}

const TWO: Bound = Bound::shared(2);

/// Returns the names that keep their own node.
fn admitted(knowledge: &mut Knowledge, names: &str, minute: i64) -> String {
    let is_own =
        |name: &char| knowledge.admit(&name.to_string(), "", TWO, minute * 60_000) == Naming::Own;
    names.chars().filter(is_own).collect()
}

fn exchange(home: &mut Knowledge, helper: &mut Knowledge) {
    let bounds = [Bound::NONE, TWO];
    home.merge(&written(helper)[..], Source::Proposed, bounds)
        .unwrap();
    helper
        .merge(&written(home)[..], Source::Authoritative, bounds)
        .unwrap();
}

#[test]
fn new_helpers_do_not_raise_the_bound() {
    let mut home = Knowledge::default();
    home.keep_names(&BTreeSet::new(), &["x".to_owned()].into(), 0);
    assert_eq!(admitted(&mut home, "a", 0), "a");
    for names in ["bc", "de"] {
        let mut helper = Knowledge::default();
        assert_eq!(admitted(&mut helper, names, 0), names);
        exchange(&mut home, &mut helper);
        assert_eq!(admitted(&mut helper, "edcbax", 0), "bax");
        assert_eq!(admitted(&mut home, "edcba", 0), "ba");
    }
}

#[test]
fn name_that_only_a_helper_uses_keeps_its_place() {
    let (mut home, mut helper) = (Knowledge::default(), Knowledge::default());
    let mut sent = 0;
    for minute in 0..20 {
        assert_eq!(admitted(&mut helper, "ab", minute), "ab");
        if helper.version() != sent {
            exchange(&mut home, &mut helper);
            sent = helper.version();
        }
        assert_eq!(admitted(&mut home, "c", minute), "");
    }
}

#[test]
fn restored_names_take_a_place_only_with_their_first_call() {
    let mut knowledge = Knowledge::default();
    knowledge
        .parents
        .of(crate::service_graphs::store::side_labels::service_hash("m"));
    knowledge.keep_names(
        &BTreeSet::new(),
        &["m", "s", "t", "queue/q"].map(str::to_owned).into(),
        0,
    );
    assert_eq!(admitted(&mut knowledge, "abcmq", 0), "abmq");
}

#[test]
fn changed_or_missing_bytes_are_noticed() {
    let bytes = written(&sample());
    for place in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[place] ^= 1;
        for damaged in [&changed[..], &bytes[..place]] {
            assert!(
                Knowledge::default()
                    .merge(damaged, Source::Authoritative, [Bound::NONE; 2])
                    .is_err(),
                "{place}"
            );
        }
    }
}
