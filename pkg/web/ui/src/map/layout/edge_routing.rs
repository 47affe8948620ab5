//! Edge routing: turns layers and rows into coordinates, and gives each edge its own port at a
//! node's side.

use std::collections::BTreeMap;

use super::layer_assignment::Layered;
use super::{LABEL, Layout, NODE, Point, Route};

/// Free space between two columns: a label and an arrow.
const COLUMN_GAP: i32 = LABEL.width + 24;
/// Distance of edges that end at the same side of a node.
const PORT_GAP: f64 = 9.0;
/// A smaller difference between the ends of an edge is removed.
const MAX_SLOPE: i32 = 4;
/// How far edges stay away from the corners of a node.
const CORNER: f64 = 9.0;

pub(super) fn routed(
    node_widths: &[i32],
    edges: &[(usize, usize)],
    layered: &Layered,
    order: &[Vec<usize>],
    rows: &[f64],
) -> Layout {
    let mut widths = vec![NODE.width; order.len()];
    for (width, layer) in node_widths.iter().zip(&layered.layers) {
        widths[*layer] = widths[*layer].max(*width);
    }
    let columns = columns(layered, &widths, rows);
    let top = rows.iter().copied().fold(f64::MAX, f64::min) - f64::from(NODE.height) / 2.0;
    let y = |row: f64| (row - top).round() as i32;

    let ports = ports(layered, rows);
    let mut layout = Layout::default();
    for (layer, row) in layered.layers.iter().zip(rows).take(layered.nodes) {
        let corner = Point {
            x: columns[*layer],
            y: y(*row) - NODE.height / 2,
        };
        layout.nodes.push(corner);
        layout.widths.push(widths[*layer]);
        layout.size.width = layout.size.width.max(corner.x + widths[*layer]);
    }
    let lowest = rows.iter().copied().fold(0.0, f64::max);
    layout.size.height = y(lowest) + NODE.height / 2;
    for (id, (edge, path)) in edges.iter().zip(&layered.paths).enumerate() {
        let mut stops = Vec::with_capacity(path.len());
        for (step, item) in path.iter().enumerate() {
            let x = columns[layered.layers[*item]];
            let end = x + widths[layered.layers[*item]];
            let (left, right, row) = match step {
                0 => (end, end, ports[&(*item, id, true)]),
                step if step + 1 == path.len() => (x, x, ports[&(*item, id, false)]),
                _ => (x, end, rows[*item]),
            };
            let y = y(row);
            stops.push((Point { x: left, y }, Point { x: right, y }));
        }
        // A line that is nearly straight looks like a mistake.
        if let [start, end] = &mut stops[..]
            && (start.0.y - end.0.y).abs() <= MAX_SLOPE
        {
            (end.0.y, end.1.y) = (start.0.y, start.0.y);
        }
        // Part of a cycle: drawn from right to left.
        if path.first().is_some_and(|first| *first != edge.0) {
            stops.reverse();
            for stop in &mut stops {
                *stop = (stop.1, stop.0);
            }
        }
        layout.routes.push(Route {
            stops,
            ..Route::default()
        });
    }
    layout
}

/// The left side of each layer. Where lines are steep, there is more space for them.
fn columns(layered: &Layered, widths: &[i32], rows: &[f64]) -> Vec<i32> {
    let mut steepest = vec![0.0_f64; widths.len()];
    for (from, to) in &layered.lines {
        let layer = layered.layers[*from];
        let height = (rows[*from] - rows[*to]).abs();
        steepest[layer] = steepest[layer].max(height);
    }
    let mut x = 0;
    steepest
        .into_iter()
        .zip(widths)
        .map(|(height, width)| {
            let column = x;
            x += width + COLUMN_GAP + (height / 8.0).min(160.0) as i32;
            column
        })
        .collect()
}

/// Returns the rows at which edges start and end: by node, edge, and whether it is the node's right
/// side.
fn ports(layered: &Layered, rows: &[f64]) -> BTreeMap<(usize, usize, bool), f64> {
    // By side: the next item on the path of each edge, and the edge.
    let mut sides: BTreeMap<(usize, bool), Vec<(usize, usize)>> = BTreeMap::new();
    for (id, path) in layered.paths.iter().enumerate() {
        if let ([first, second, ..], [.., before, last]) = (&path[..], &path[..]) {
            sides.entry((*first, true)).or_default().push((*second, id));
            sides.entry((*last, false)).or_default().push((*before, id));
        }
    }
    let mut ports = BTreeMap::new();
    for ((node, is_right), mut side) in sides {
        side.sort_by(|(one, one_id), (other, other_id)| {
            let by_row = rows[*one].total_cmp(&rows[*other]);
            by_row.then(one_id.cmp(other_id))
        });
        // Edges that share a dummy node also share the port.
        let mut places = Vec::with_capacity(side.len());
        let (mut place, mut previous) = (0, None);
        for (next, id) in side {
            let is_shared = next >= layered.nodes && previous == Some(next);
            if previous.is_some() && !is_shared {
                place += 1;
            }
            previous = Some(next);
            places.push((id, place));
        }
        let room = f64::from(NODE.height) - 2.0 * CORNER;
        let gap = PORT_GAP.min(room / f64::from(place.max(1)));
        for (id, at_place) in places {
            let offset = gap * (f64::from(at_place) - f64::from(place) / 2.0);
            ports.insert((node, id, is_right), rows[node] + offset);
        }
    }
    ports
}
