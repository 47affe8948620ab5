//! Coordinate assignment: a vertical position for each item, close to its neighbors and without
//! overlaps.

use super::layer_assignment::Layered;
use super::{NODE, Neighbors};

/// Free space between two nodes of a layer.
const NODE_GAP: f64 = 20.0;
/// Free space around a dummy node: enough for the label of an edge.
const DUMMY_GAP: f64 = 34.0;
/// The same on a map with many dummy nodes, which would become too high: enough for a badge.
const NARROW_DUMMY_GAP: f64 = 18.0;
/// How much nodes prefer the middle of the map to a short edge, so that layers stay side by side.
const PULL: f64 = 0.15;
/// How often positions are improved. More changes little.
const ROUNDS: usize = 24;

/// Returns the vertical center of each item. The smallest upper edge of a node is near 0.
pub(super) fn rows(layered: &Layered, order: &[Vec<usize>]) -> Vec<f64> {
    let neighbors = Neighbors::of(layered.layers.len(), &layered.lines);
    let is_dummy = |item: usize| item >= layered.nodes;
    let dummy_gap = match layered.has_many_dummies() {
        true => NARROW_DUMMY_GAP,
        false => DUMMY_GAP,
    };
    let mut rows = vec![0.0; layered.layers.len()];
    // Offsets in a layer without any spare space.
    let mut offsets = vec![0.0; layered.layers.len()];
    for layer in order {
        let mut offset = 0.0;
        let mut previous = None;
        for item in layer {
            offset += match (previous, is_dummy(*item)) {
                (None, _) => 0.0,
                (Some(false), false) => f64::from(NODE.height) + NODE_GAP,
                (Some(true), true) => dummy_gap,
                (Some(_), _) => f64::from(NODE.height) / 2.0 + dummy_gap,
            };
            previous = Some(is_dummy(*item));
            offsets[*item] = offset;
        }
        for item in layer {
            rows[*item] = offsets[*item] - offset / 2.0;
        }
    }
    // Long edges should be straight between their dummy nodes. A line between two nodes may bend.
    let weight = |one: usize, other: usize| match (is_dummy(one), is_dummy(other)) {
        (true, true) => 8.0,
        (false, false) => 1.0,
        _ => 2.0,
    };
    let middle = rows.clone();
    let mut wanted_rows = Vec::new();
    for round in 0..ROUNDS {
        let to_right = round % 2 == 0;
        // The last rounds balance both sides.
        let sees_both = round + 6 >= ROUNDS;
        let (sees_left, sees_right) = (to_right || sees_both, !to_right || sees_both);
        for step in 0..order.len() {
            let layer = match to_right {
                true => &order[step],
                false => &order[order.len() - 1 - step],
            };
            wanted_rows.clear();
            for item in layer {
                let left = sees_left.then_some(&neighbors.left[*item]);
                let right = sees_right.then_some(&neighbors.right[*item]);
                let pull = if is_dummy(*item) || sees_both {
                    0.0
                } else {
                    PULL
                };
                let (mut sum, mut total) = (pull * middle[*item], pull);
                for neighbor in left.into_iter().chain(right).flatten() {
                    let weight = weight(*item, *neighbor);
                    sum += weight * rows[*neighbor];
                    total += weight;
                }
                let offset = offsets[*item];
                wanted_rows.push(match total > 0.0 {
                    true => (sum / total - offset, total),
                    false => (rows[*item] - offset, 0.1),
                });
            }
            for (item, shift) in layer.iter().zip(ascending(&wanted_rows)) {
                rows[*item] = offsets[*item] + shift;
            }
        }
    }
    rows
}

/// Returns the ascending numbers with the least weighted squared distance to the wanted ones (the
/// pool adjacent violators algorithm).
fn ascending(wanted_rows: &[(f64, f64)]) -> Vec<f64> {
    let mut pools: Vec<(f64, f64, usize)> = Vec::with_capacity(wanted_rows.len());
    for (value, weight) in wanted_rows {
        let mut pool = (*value, *weight, 1);
        while let Some(last) = pools.pop_if(|last| last.0 >= pool.0) {
            let weight = last.1 + pool.1;
            let mean = (last.0 * last.1 + pool.0 * pool.1) / weight;
            pool = (mean, weight, last.2 + pool.2);
        }
        pools.push(pool);
    }
    pools
        .into_iter()
        .flat_map(|(value, _, count)| std::iter::repeat_n(value, count))
        .collect()
}
