//! Layer assignment: gives each node a layer, so that every edge leads to a higher one.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use scheduler::{Stopped, reserve};
use telemetry::Expected as _;

use super::{BYTES_PER_STOP, Neighbors};

/// A layer may have this many nodes on any map, and more on a large one.
const MIN_LAYER_SIZE: usize = 16;
/// With more dummy nodes than this, edges share them.
const MAX_UNSHARED_DUMMIES: usize = 12;
/// With more dummy nodes than this, they are placed close together.
const MANY_DUMMIES: usize = 60;

/// Nodes in layers. An edge that passes a layer has a dummy node there, which keeps space for it.
#[derive(Debug, Default)]
pub(super) struct Layered {
    /// The number of nodes. Items with higher numbers are dummy nodes.
    pub(super) nodes: usize,
    /// The layer of each item: first the nodes, then the dummy nodes.
    pub(super) layers: Vec<usize>,
    /// Lines between items of neighboring layers, from the lower to the higher one.
    pub(super) lines: Vec<(usize, usize)>,
    /// The items of each edge from the lower to the higher layer; empty for a loop.
    pub(super) paths: Vec<Vec<usize>>,
}

impl Layered {
    /// Returns whether too many edges pass layers to have space for their labels there.
    pub(super) fn has_many_dummies(&self) -> bool {
        self.layers.len() - self.nodes > MANY_DUMMIES
    }
}

pub(super) fn layered(nodes: usize, edges: &[(usize, usize)]) -> Result<Layered, Stopped> {
    let sequence = sequence(nodes, edges);
    let mut rank = vec![0; nodes];
    for (position, node) in sequence.iter().enumerate() {
        rank[*node] = position;
    }
    // An edge against the sequence is part of a cycle and is taken the other way around.
    let forward: Vec<(usize, usize)> = edges
        .iter()
        .map(|(from, to)| match rank[*from] <= rank[*to] {
            true => (*from, *to),
            false => (*to, *from),
        })
        .collect();
    let layers = node_layers(&sequence, &forward);

    let mut layered = Layered {
        nodes,
        layers,
        lines: Vec::new(),
        paths: Vec::new(),
    };
    // On a large map, edges with a common end share their dummy nodes: fewer lines are easier to
    // read. Of its two ends, an edge shares with the one that has more long edges.
    let span = |(left, right): &(usize, usize)| {
        layered.layers[*right].saturating_sub(layered.layers[*left] + 1)
    };
    let stops: usize = forward.iter().map(span).sum();
    // In a long chain of services, thousands of edges can pass a thousand layers each.
    reserve(stops * BYTES_PER_STOP)?;
    let is_shared = stops > MAX_UNSHARED_DUMMIES;
    let mut long_edges: BTreeMap<(usize, bool), usize> = BTreeMap::new();
    for (left, right) in &forward {
        if layered.layers[*left] + 1 < layered.layers[*right] {
            *long_edges.entry((*left, true)).or_default() += 1;
            *long_edges.entry((*right, false)).or_default() += 1;
        }
    }
    let mut dummies = BTreeMap::new();
    for (id, ((from, to), (left, right))) in edges.iter().zip(&forward).enumerate() {
        let is_reversed = (from, to) != (left, right);
        let is_from_left = long_edges.get(&(*left, true)) > long_edges.get(&(*right, false));
        let shared = if is_from_left { *left } else { *right };
        let own = (!is_shared).then_some(id);
        let mut path = vec![*left];
        for layer in layered.layers[*left] + 1..layered.layers[*right] {
            let key = (shared, is_from_left, is_reversed, own, layer);
            let dummy = *dummies.entry(key).or_insert_with(|| {
                layered.layers.push(layer);
                layered.layers.len() - 1
            });
            path.push(dummy);
        }
        path.push(*right);
        if left == right {
            path.clear();
        }
        let lines = path.iter().copied().zip(path.iter().copied().skip(1));
        layered.lines.extend(lines);
        layered.paths.push(path);
    }
    layered.lines.sort_unstable();
    layered.lines.dedup();
    Ok(layered)
}

/// Returns the nodes in an order that few edges contradict, by the heuristic of Eades, Lin and
/// Smyth.
fn sequence(nodes: usize, edges: &[(usize, usize)]) -> Vec<usize> {
    let neighbors = Neighbors::of(nodes, edges);
    // The numbers of incoming and outgoing edges, without those of nodes that have their place.
    let mut incoming: Vec<usize> = neighbors.left.iter().map(Vec::len).collect();
    let mut outgoing: Vec<usize> = neighbors.right.iter().map(Vec::len).collect();
    let mut left: Vec<usize> = (0..nodes).collect();
    let (mut first, mut last) = (Vec::new(), Vec::new());
    // Sinks go last and sources first. If there is neither, the one that most looks like a caller
    // breaks a cycle.
    while !left.is_empty() {
        let sink = left.iter().rposition(|node| outgoing[*node] == 0);
        let source = || left.iter().position(|node| incoming[*node] == 0);
        let caller = || {
            let balance = |node: usize| incoming[node].cast_signed() - outgoing[node].cast_signed();
            (0..left.len()).min_by_key(|position| balance(left[*position]))
        };
        let node = left.remove(sink.or_else(source).or_else(caller).expected().unwrap_or(0));
        match sink {
            Some(_) => last.push(node),
            None => first.push(node),
        }
        for next in &neighbors.right[node] {
            incoming[*next] -= 1;
        }
        for previous in &neighbors.left[node] {
            outgoing[*previous] -= 1;
        }
    }
    first.extend(last.into_iter().rev());
    first
}

/// Returns the layer of each node. `edges` lead forward in `sequence`.
fn node_layers(sequence: &[usize], edges: &[(usize, usize)]) -> Vec<usize> {
    let neighbors = Neighbors::of(sequence.len(), edges);
    // The length of the longest chain of calls that begins at a node.
    let mut depths = vec![0_usize; sequence.len()];
    for node in sequence.iter().rev() {
        let called = neighbors.right[*node].iter();
        depths[*node] = called.map(|called| depths[*called] + 1).max().unwrap_or(0);
    }
    // Fills layer by layer. Nodes whose callers all have a layer come next, those with the longest
    // chain of calls first. The size of a layer is limited, or a large map would become too tall.
    let size = MIN_LAYER_SIZE.max((sequence.len() as f64 * 1.7).sqrt() as usize);
    let mut layers = vec![0; sequence.len()];
    let mut waits_for: Vec<usize> = neighbors.left.iter().map(Vec::len).collect();
    let mut ready: Vec<usize> = (0..sequence.len())
        .filter(|node| waits_for[*node] == 0)
        .collect();
    let mut sizes = Vec::new();
    while !ready.is_empty() {
        ready.sort_by_key(|node| (std::cmp::Reverse(depths[*node]), *node));
        let rest = ready.split_off(size.min(ready.len()));
        let placed = std::mem::replace(&mut ready, rest);
        for node in &placed {
            layers[*node] = sizes.len();
            for called in &neighbors.right[*node] {
                waits_for[*called] -= 1;
                if waits_for[*called] == 0 {
                    ready.push(*called);
                }
            }
        }
        sizes.push(placed.len());
    }
    shorten(sequence, &neighbors, &mut layers, &mut sizes, size);
    let first = layers.iter().copied().min().unwrap_or(0);
    layers.iter().map(|layer| layer - first).collect()
}

/// Moves nodes towards the side on which they have more edges, where there is space.
fn shorten(
    sequence: &[usize],
    neighbors: &Neighbors,
    layers: &mut [usize],
    sizes: &mut [usize],
    max_size: usize,
) {
    for _ in 0..4 {
        for node in sequence.iter().rev() {
            let (left, right) = (&neighbors.left[*node], &neighbors.right[*node]);
            let now = layers[*node];
            let lowest = left.iter().map(|caller| layers[*caller] + 1).max();
            let highest = right.iter().map(|called| layers[*called]).min();
            let mut wanted: Box<dyn Iterator<Item = usize>> = match left.len().cmp(&right.len()) {
                Ordering::Less => Box::new((now + 1..highest.unwrap_or(0)).rev()),
                Ordering::Greater => Box::new(lowest.unwrap_or(0)..now),
                Ordering::Equal => continue,
            };
            if let Some(layer) = wanted.find(|layer| sizes[*layer] < max_size) {
                sizes[now] -= 1;
                sizes[layer] += 1;
                layers[*node] = layer;
            }
        }
    }
}
