//! Crossing reduction: orders the items of each layer so that few lines cross.

use scheduler::{Stopped, checkpoint};

use super::Neighbors;
use super::layer_assignment::Layered;

/// How often all layers are ordered by their neighbors. More changes little.
const SWEEPS: usize = 16;

/// Returns the items of each layer from top to bottom.
pub(super) fn ordered(layered: &Layered) -> Result<Vec<Vec<usize>>, Stopped> {
    let neighbors = Neighbors::of(layered.layers.len(), &layered.lines);
    let mut best = depth_first(layered, &neighbors);
    let mut positions = vec![0; layered.layers.len()];
    let mut fewest = crossings(&best, &neighbors, &mut positions);
    let mut order = best.clone();
    for sweep in 0..SWEEPS {
        checkpoint()?;
        if fewest == 0 {
            break;
        }
        if sweep % 2 == 0 {
            for layer in &mut order {
                sort_by_neighbors(layer, &neighbors.left, &mut positions);
            }
        } else {
            for layer in order.iter_mut().rev() {
                sort_by_neighbors(layer, &neighbors.right, &mut positions);
            }
        }
        switch_neighbors(&mut order, &neighbors, &mut positions);
        let crossings = crossings(&order, &neighbors, &mut positions);
        if crossings < fewest {
            fewest = crossings;
            best.clone_from(&order);
        }
    }
    Ok(best)
}

/// Returns a first order, in which services are near those that they call.
fn depth_first(layered: &Layered, neighbors: &Neighbors) -> Vec<Vec<usize>> {
    let layers = layered.layers.iter().max().map_or(0, |last| last + 1);
    let mut order = vec![Vec::new(); layers];
    let mut seen = vec![false; layered.layers.len()];
    let mut starts: Vec<usize> = (0..layered.layers.len()).collect();
    starts.sort_by_key(|item| layered.layers[*item]);
    for start in starts {
        let mut stack = vec![start];
        while let Some(item) = stack.pop() {
            if seen[item] {
                continue;
            }
            seen[item] = true;
            order[layered.layers[item]].push(item);
            // Dummy nodes come last in the list, and belong in the middle of the map.
            let mut right = neighbors.right[item].clone();
            let nodes = right.partition_point(|item| *item < layered.nodes);
            right[nodes / 2..].rotate_left(nodes - nodes / 2);
            stack.extend(right.into_iter().rev());
        }
    }
    order
}

/// Sorts a layer by the mean position of each item's neighbors; items without any stay.
fn sort_by_neighbors(layer: &mut Vec<usize>, sides: &[Vec<usize>], positions: &mut [usize]) {
    let mut keyed: Vec<(f64, usize)> = Vec::with_capacity(layer.len());
    for (position, item) in layer.iter().enumerate() {
        let side = &sides[*item];
        let sum: usize = side.iter().map(|neighbor| positions[*neighbor]).sum();
        let mean = match side.len() {
            0 => position as f64,
            count => sum as f64 / count as f64,
        };
        keyed.push((mean, *item));
    }
    keyed.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    layer.clear();
    layer.extend(keyed.into_iter().map(|(_, item)| item));
    remember(layer, positions);
}

/// Exchanges adjacent items where that removes crossings.
fn switch_neighbors(order: &mut [Vec<usize>], neighbors: &Neighbors, positions: &mut [usize]) {
    for layer in order.iter_mut() {
        for _ in 0..3 {
            let mut has_changed = false;
            for upper in 1..layer.len() {
                let (one, other) = (layer[upper - 1], layer[upper]);
                let crossings = |one: usize, other: usize| {
                    let (left, right) = (&neighbors.left, &neighbors.right);
                    crossings_of_pair(&left[one], &left[other], positions)
                        + crossings_of_pair(&right[one], &right[other], positions)
                };
                if crossings(other, one) < crossings(one, other) {
                    layer.swap(upper - 1, upper);
                    has_changed = true;
                }
            }
            if !has_changed {
                break;
            }
        }
        remember(layer, positions);
    }
}

/// Counts the crossings between the lines of two items of which `upper` is above `lower`.
fn crossings_of_pair(upper: &[usize], lower: &[usize], positions: &[usize]) -> usize {
    let lower_positions = || lower.iter().map(|neighbor| positions[*neighbor]);
    upper
        .iter()
        .map(|neighbor| {
            let position = positions[*neighbor];
            lower_positions().filter(|lower| *lower < position).count()
        })
        .sum()
}

/// Counts the lines that cross.
fn crossings(order: &[Vec<usize>], neighbors: &Neighbors, positions: &mut [usize]) -> usize {
    for layer in order {
        remember(layer, positions);
    }
    let mut total = 0;
    let mut ends = Vec::new();
    let longest = order.iter().map(Vec::len).max().unwrap_or(0);
    for layer in order {
        // Lines from top to bottom: each crosses those before it that end further down. `seen`
        // is a Fenwick tree that counts ends by position.
        let mut seen = vec![0_usize; longest + 1];
        let mut lines = 0;
        for item in layer {
            ends.clear();
            let right = neighbors.right[*item].iter();
            ends.extend(right.map(|neighbor| positions[*neighbor]));
            ends.sort_unstable();
            for end in &ends {
                let mut not_below = 0;
                let mut node = end + 1;
                while node > 0 {
                    not_below += seen[node];
                    node &= node - 1;
                }
                total += lines - not_below;
                lines += 1;
                let mut node = end + 1;
                while node < seen.len() {
                    seen[node] += 1;
                    node += node & node.wrapping_neg();
                }
            }
        }
    }
    total
}

fn remember(layer: &[usize], positions: &mut [usize]) {
    for (position, item) in layer.iter().enumerate() {
        positions[*item] = position;
    }
}
