//! Places the label of each edge beside its line, where no line crosses it and it covers nothing.

use super::{ARROW, LABEL, Layout, Point, Route};

/// Free space between a label and the middle of a line: half of an arrow head.
const CLEARANCE: i32 = 7;
/// The same for other lines than the label's own, so that it is clear to which one it belongs.
const FOREIGN_CLEARANCE: i32 = 13;
/// The distance between the positions that are tried along a line.
const STEP: usize = 6;
/// With more edges, none has a label: the search takes quadratic time, and finds little room.
const MAX_EDGES: usize = 120;

/// A part of an edge from left to right: a curve between two columns, or a straight line through one.
#[derive(Clone, Copy)]
struct Segment {
    edge: usize,
    start: Point,
    end: Point,
}

/// Sets the position of each label that has room. `fits_in_layers` says that each layer of nodes has
/// room for the labels of the edges that cross it.
pub(super) fn place(layout: &mut Layout, fits_in_layers: bool) {
    if layout.routes.len() > MAX_EDGES {
        return;
    }
    let routes = layout.routes.iter().enumerate();
    let all: Vec<Segment> = routes
        .flat_map(|(edge, route)| segments(edge, route))
        .collect();
    let mut placed: Vec<Point> = Vec::new();
    for (edge, route) in layout.routes.iter_mut().enumerate() {
        // Curves and straight lines alternate.
        let own = segments(edge, route)
            .into_iter()
            .step_by(if fits_in_layers { 1 } else { 2 });
        let mut positions: Vec<(i32, Point)> = own.flat_map(Segment::positions).collect();
        positions.sort_unstable();
        route.label = positions.into_iter().map(|(_, label)| label).find(|label| {
            let covers = |other: &Point| {
                (other.x - label.x).abs() < LABEL.width && (other.y - label.y).abs() < LABEL.height
            };
            let mut others = all.iter().filter(|segment| segment.edge != edge);
            !placed.iter().any(covers) && !others.any(|segment| segment.is_near(*label))
        });
        placed.extend(route.label);
    }
}

fn segments(edge: usize, route: &Route) -> Vec<Segment> {
    let mut points: Vec<Point> = route
        .stops
        .iter()
        .flat_map(|stop| [stop.0, stop.1])
        .collect();
    points.dedup();
    if let [.., before, last] = &mut points[..] {
        last.x -= ARROW * (last.x - before.x).signum();
    }
    let segment = |pair: &[Point]| Segment {
        edge,
        start: pair[0].min(pair[1]),
        end: pair[0].max(pair[1]),
    };
    points.windows(2).map(segment).collect()
}

impl Segment {
    /// Returns centers of labels above and below the line, each with a cost. A label is best above the
    /// middle of a flat part.
    fn positions(self) -> impl Iterator<Item = (i32, Point)> {
        let (margin, distance) = (LABEL.width / 2 + 2, LABEL.height / 2 + CLEARANCE);
        let along = (self.start.x + margin..=self.end.x - margin).step_by(STEP);
        along.flat_map(move |x| {
            let (top, bottom) = self.heights(x);
            let middle = self.y_at(x);
            let off_center = (x - i32::midpoint(self.start.x, self.end.x)).abs();
            [(top - distance, 0), (bottom + distance, 8)]
                .map(|(y, extra)| (4 * (y - middle).abs() + off_center + extra, Point { x, y }))
        })
    }

    fn is_near(self, label: Point) -> bool {
        let reach = LABEL.width / 2 + ARROW;
        if label.x + reach < self.start.x || label.x - reach > self.end.x {
            return false;
        }
        let ((top, bottom), distance) =
            (self.heights(label.x), LABEL.height / 2 + FOREIGN_CLEARANCE);
        (top - distance..=bottom + distance).contains(&label.y)
    }

    /// Returns the least and the greatest `y` of the line over the width of a label at `x`.
    fn heights(self, x: i32) -> (i32, i32) {
        let (left, right) = (
            self.y_at(x - LABEL.width / 2),
            self.y_at(x + LABEL.width / 2),
        );
        (left.min(right), left.max(right))
    }

    /// Finds the point of the Bézier curve by bisection. Both inner control points are halfway, at
    /// the height of their end.
    fn y_at(self, x: i32) -> i32 {
        let wanted = f64::from(x - self.start.x) / f64::from(self.end.x - self.start.x);
        let (mut t, mut step) = (0.5_f64, 0.25);
        for _ in 0..12 {
            let is_left = 1.5 * t * (1.0 - t) + t.powi(3) < wanted;
            t += if is_left { step } else { -step };
            step /= 2.0;
        }
        let share = t * t * (3.0 - 2.0 * t);
        self.start.y + (share * f64::from(self.end.y - self.start.y)).round() as i32
    }
}
