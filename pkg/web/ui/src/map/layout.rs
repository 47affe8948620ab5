//! A layered graph layout: callers left, the systems they call right.
//!
//! The steps are those of Sugiyama, Tagawa and Toda: reverse edges until no cycle is left, give
//! each node a layer, order the layers so that few edges cross, then find coordinates. Positions
//! depend only on nodes and edges, so that nothing moves when rates change.

mod crossing_reduction;
mod edge_routing;
mod label_placement;
mod layer_assignment;
mod vertical_coordinates;

use scheduler::{Stopped, reserve};

/// The size of a node with a short name. Others are wider.
pub(crate) const NODE: Size = Size {
    width: 156,
    height: 60,
};

/// The space that the label of an edge takes.
pub(crate) const LABEL: Size = Size {
    width: 56,
    height: 12,
};

/// The length of an arrow head.
pub(crate) const ARROW: i32 = 9;

/// Free space between parts that no edge connects.
const PART_GAP: i32 = 44;

/// The estimated memory for each layer that an edge passes, in bytes: in the layout, and again as markup.
const BYTES_PER_STOP: usize = 200;

/// A width and a height.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) width: i32,
    pub(crate) height: i32,
}

/// A position. `y` grows downwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    pub(crate) x: i32,
    pub(crate) y: i32,
}

/// The line of an edge, from the caller to the called side.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Route {
    /// Pairs of points: between the two of a pair the line is straight and horizontal, between
    /// pairs it is a curve. The first and the last pair are one point each, twice.
    pub(crate) stops: Vec<(Point, Point)>,
    /// The center of its label, if there is room for one.
    pub(crate) label: Option<Point>,
}

/// Positions of all nodes and edges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) size: Size,
    /// The upper left corner of each node.
    pub(crate) nodes: Vec<Point>,
    /// The width of each node: that of the widest one in its column.
    pub(crate) widths: Vec<i32>,
    /// One for each edge; empty for an edge from a node to itself.
    pub(crate) routes: Vec<Route>,
}

/// The neighbors of each item of a graph whose edges lead from left to right.
struct Neighbors {
    left: Vec<Vec<usize>>,
    right: Vec<Vec<usize>>,
}

/// Calculates the positions of nodes with these least widths, each of which has an edge, and of the edges.
pub(crate) fn layout(widths: &[i32], edges: &[(usize, usize)]) -> Result<Layout, Stopped> {
    let nodes = widths.len();
    let mut parts: Vec<(Part, Layout)> = parts(nodes, edges)
        .into_iter()
        .map(|part| {
            let widths: Vec<i32> = part.nodes.iter().map(|node| widths[*node]).collect();
            let layout = connected(&widths, &part.edges)?;
            Ok((part, layout))
        })
        .collect::<Result<_, Stopped>>()?;
    // The sort is stable: parts of the same size stay in the order of their first nodes.
    parts.sort_by_key(|(part, _)| std::cmp::Reverse(part.nodes.len()));

    let area: f64 = parts
        .iter()
        .map(|(_, part)| f64::from(part.size.width) * f64::from(part.size.height))
        .sum();
    let widest = parts.iter().map(|(_, part)| part.size.width).max();
    let row_width = widest.unwrap_or(0).max((area * 1.8).sqrt() as i32);
    let mut whole = Layout {
        size: Size::default(),
        nodes: vec![Point::default(); nodes],
        widths: widths.to_vec(),
        routes: vec![Route::default(); edges.len()],
    };
    let mut corner = Point::default();
    let mut row_height = 0;
    for (part, layout) in parts {
        if corner.x > 0 && corner.x + layout.size.width > row_width {
            corner = Point {
                x: 0,
                y: corner.y + row_height + PART_GAP,
            };
            row_height = 0;
        }
        for (place, node) in part.nodes.iter().enumerate() {
            whole.nodes[*node] = layout.nodes[place].moved(corner);
            whole.widths[*node] = layout.widths[place];
        }
        for (edge, route) in part.edge_ids.iter().zip(layout.routes) {
            whole.routes[*edge] = route.moved(corner);
        }
        whole.size.width = whole.size.width.max(corner.x + layout.size.width);
        whole.size.height = whole.size.height.max(corner.y + layout.size.height);
        row_height = row_height.max(layout.size.height);
        corner.x += layout.size.width + PART_GAP;
    }
    let stops: usize = whole.routes.iter().map(|route| route.stops.len()).sum();
    // For the caller, which draws the routes.
    reserve(stops * BYTES_PER_STOP)?;
    Ok(whole)
}

/// Returns the layout of nodes that are all connected.
fn connected(widths: &[i32], edges: &[(usize, usize)]) -> Result<Layout, Stopped> {
    let layered = layer_assignment::layered(widths.len(), edges)?;
    let order = crossing_reduction::ordered(&layered)?;
    let rows = vertical_coordinates::rows(&layered, &order);
    let mut layout = edge_routing::routed(widths, edges, &layered, &order, &rows);
    label_placement::place(&mut layout, !layered.has_many_dummies());
    Ok(layout)
}

/// A connected part of the graph: nodes numbered from 0, and their edges.
#[derive(Default)]
struct Part {
    nodes: Vec<usize>,
    edges: Vec<(usize, usize)>,
    edge_ids: Vec<usize>,
}

fn parts(nodes: usize, edges: &[(usize, usize)]) -> Vec<Part> {
    // Union-find: following these links leads to the smallest node of a part.
    let mut smaller: Vec<usize> = (0..nodes).collect();
    let root = |smaller: &[usize], mut node: usize| {
        while smaller[node] < node {
            node = smaller[node];
        }
        node
    };
    for (from, to) in edges {
        let (from, to) = (root(&smaller, *from), root(&smaller, *to));
        smaller[from.max(to)] = from.min(to);
    }
    let mut parts: Vec<Part> = (0..nodes).map(|_| Part::default()).collect();
    // The part of each node, and its number there.
    let mut places = Vec::with_capacity(nodes);
    for node in 0..nodes {
        let root = root(&smaller, node);
        places.push((root, parts[root].nodes.len()));
        parts[root].nodes.push(node);
    }
    for (id, &(from, to)) in edges.iter().enumerate() {
        let (root, from) = places[from];
        parts[root].edges.push((from, places[to].1));
        parts[root].edge_ids.push(id);
    }
    parts.retain(|part| !part.nodes.is_empty());
    parts
}

impl Neighbors {
    /// Finds the neighbors of the items from 0 to `items`. An item is not its own neighbor.
    fn of(items: usize, edges: &[(usize, usize)]) -> Self {
        let (mut left, mut right) = (vec![Vec::new(); items], vec![Vec::new(); items]);
        for &(from, to) in edges.iter().filter(|(from, to)| from != to) {
            right[from].push(to);
            left[to].push(from);
        }
        Self { left, right }
    }
}

impl Point {
    pub(crate) fn moved(self, by: Self) -> Self {
        Self {
            x: self.x + by.x,
            y: self.y + by.y,
        }
    }
}

impl Route {
    pub(crate) fn moved(mut self, by: Point) -> Self {
        for (from, to) in &mut self.stops {
            (*from, *to) = (from.moved(by), to.moved(by));
        }
        self.label = self.label.map(|label| label.moved(by));
        self
    }
}

#[cfg(test)]
mod tests;
