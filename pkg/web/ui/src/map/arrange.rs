//! Places the services without calls below the others, grouped by the reason.

use api::services::Unconnected;
use scheduler::Stopped;

use super::graph::Graph;
use super::layout::{self, NODE, Point, Route, Size};
use super::text::name_width;

/// Free space between nodes of a group.
const GAP: Size = Size {
    width: 24,
    height: 26,
};
/// Space above a group for its heading.
const HEADING: i32 = 40;
/// The least number of columns of a group, if the rest of the map is narrower.
const MIN_COLUMNS: i32 = 3;
/// Free space around the map, because labels and borders are larger than the nodes.
const MARGIN: i32 = 24;
/// Free space on both sides of a name in its node.
pub(super) const PADDING: i32 = 13;

/// Positions of everything on the map.
pub(super) struct Arrangement {
    pub(super) size: Size,
    /// One for each node.
    pub(super) nodes: Vec<Point>,
    /// The width of each node.
    pub(super) widths: Vec<i32>,
    /// One for each edge.
    pub(super) routes: Vec<Route>,
    /// For each group of services without calls: the position of its heading, the reason and the
    /// count.
    pub(super) headings: Vec<(Point, Option<Unconnected>, usize)>,
}

pub(super) fn arrange(graph: &Graph<'_>) -> Result<Arrangement, Stopped> {
    let mut has_calls = vec![false; graph.nodes.len()];
    for edge in &graph.edges {
        has_calls[edge.ends.0] = true;
        has_calls[edge.ends.1] = true;
    }
    let (connected, lonely): (Vec<_>, Vec<_>) =
        (0..graph.nodes.len()).partition(|node| has_calls[*node]);
    let place = |node: usize| connected.partition_point(|other| *other < node);
    let ends = graph.edges.iter().map(|edge| edge.ends);
    let edges: Vec<_> = ends.map(|(from, to)| (place(from), place(to))).collect();
    let names = graph.nodes.iter().map(|node| name_width(node.name));
    let mut widths: Vec<i32> = names
        .map(|name| NODE.width.max(name + 2 * PADDING))
        .collect();
    let least_widths: Vec<i32> = connected.iter().map(|node| widths[*node]).collect();
    let layout = layout::layout(&least_widths, &edges)?;

    let margin = Point {
        x: MARGIN,
        y: MARGIN,
    };
    let mut nodes = vec![Point::default(); graph.nodes.len()];
    for (place, node) in connected.iter().enumerate() {
        nodes[*node] = layout.nodes[place].moved(margin);
        widths[*node] = layout.widths[place];
    }
    let mut size = layout.size;
    let mut headings = Vec::new();
    let reasons = [
        Some(Unconnected::Unpaired),
        Some(Unconnected::OnlyInternalSpans),
        Some(Unconnected::ProcessorOff),
        None,
    ];
    for reason in reasons {
        let mut group = lonely.clone();
        group.retain(|node| graph.nodes[*node].unconnected == reason);
        let Some(width) = group.iter().map(|node| widths[*node]).max() else {
            continue;
        };
        let top = match size.height {
            0 => HEADING,
            height => height + HEADING + GAP.height,
        };
        // As wide as the rest of the map, or about square if there is no rest.
        let count = i32::try_from(group.len()).unwrap_or(i32::MAX);
        let columns = ((size.width + GAP.width) / (width + GAP.width))
            .max(f64::from(count).sqrt() as i32)
            .max(MIN_COLUMNS);
        let heading = Point { x: 0, y: top - 16 };
        // The members of a folded group may well call each other.
        if group.iter().all(|node| graph.nodes[*node].group.is_none()) {
            headings.push((heading.moved(margin), reason, group.len()));
        }
        for (node, place) in group.into_iter().zip(0..) {
            let corner = Point {
                x: place % columns * (width + GAP.width),
                y: top + place / columns * (NODE.height + GAP.height),
            };
            size.height = size.height.max(corner.y + NODE.height);
            widths[node] = width;
            nodes[node] = corner.moved(margin);
        }
        // The heading may be longer than a few nodes.
        let heading = MIN_COLUMNS * (NODE.width + GAP.width);
        let row = count.min(columns) * (width + GAP.width) - GAP.width;
        size.width = size.width.max(heading).max(row);
    }
    Ok(Arrangement {
        size: Size {
            width: size.width + 2 * MARGIN,
            height: size.height + 2 * MARGIN,
        },
        nodes,
        widths,
        routes: layout
            .routes
            .into_iter()
            .map(|route| route.moved(margin))
            .collect(),
        headings,
    })
}
