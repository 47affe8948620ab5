use model::LabelSetBuf;

use super::*;
use crate::fingerprint::hash_labels;

#[test]
fn slots_of_a_long_table_have_room_apart() {
    let mut slots = Slots::default();
    let mut labels = LabelSetBuf::new();
    let mut capacities = Vec::new();
    for number in 0..1_025 {
        labels.clear();
        labels.push("number", &number.to_string());
        let labels = labels.finish();
        slots.add(hash_labels(labels.as_bytes()), labels, false, 0);
        capacities.push(slots.heads.capacity());
    }
    capacities.dedup();
    assert_eq!(capacities, [4, 8, 16, 32, 64, 128, 256, 512, 1_024, 13_108]);
}

/// The table compares labels as well as hashes, so colliding label sets get different slots.
#[test]
fn label_sets_with_the_same_hash_have_different_slots() {
    let mut slots = Slots::default();
    let sets = ["a", "b"].map(|value| {
        let mut labels = LabelSetBuf::new();
        labels.push("name", value);
        labels.finish().as_bytes().to_vec()
    });
    let [first, second] = sets.each_ref().map(|set| LabelSet::from_canonical(set));
    let added = [first, second].map(|labels| slots.add(7, labels, false, 0));
    assert_ne!(added[0], added[1]);
    assert_eq!(
        [first, second].map(|labels| slots.find(7, labels).map(|slot| slot.number)),
        added.map(Some)
    );
}
