//! Arranges the spans of a trace as a tree, each before its children.

use std::collections::HashMap;

use telemetry::Expected as _;

use super::Span;

/// The spans of a trace, in the order of the page.
#[derive(Debug)]
pub(super) struct Tree {
    pub(super) rows: Vec<Row>,
    /// For each span of the trace the time in which no child was running, in nanoseconds.
    pub(super) own_ns: Vec<u64>,
    /// The start of the first span, in nanoseconds since 1970.
    pub(super) start_ns: u64,
    end_ns: u64,
}

/// A line of the waterfall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The index of the span.
    pub(super) span: usize,
    /// The number of ancestors.
    pub(super) depth: usize,
    /// Whether the span names a parent that is not part of the trace.
    pub(super) lacks_parent: bool,
}

impl Tree {
    /// Arranges spans: roots and siblings by their start.
    pub(super) fn of(spans: &[Span]) -> Self {
        let mut order: Vec<usize> = (0..spans.len()).collect();
        // Of two spans that start together, the longer one is shown first.
        order.sort_by_key(|at| {
            let span = spans.get(*at).expected();
            span.map(|span| (span.start_ns, std::cmp::Reverse(span.duration_ns)))
        });
        let places: HashMap<&str, usize> = spans
            .iter()
            .enumerate()
            .map(|(at, span)| (span.id.as_str(), at))
            .collect();
        let mut children: Vec<Vec<usize>> = vec![Vec::new(); spans.len()];
        let mut roots: Vec<(usize, bool)> = Vec::new();
        for at in order.iter().copied() {
            let span = spans.get(at).expected();
            let parent_id = span.and_then(|span| span.parent_id.as_deref());
            let parent = parent_id.and_then(|id| places.get(id)).copied();
            match parent.filter(|parent| *parent != at) {
                Some(parent) => children
                    .get_mut(parent)
                    .expected()
                    .into_iter()
                    .for_each(|own| own.push(at)),
                None => roots.push((at, parent_id.is_some())),
            }
        }
        // A trace begins with its real root, even if the clock of another host is behind.
        roots.sort_by_key(|(_, lacks_parent)| *lacks_parent);
        let mut rows = Vec::with_capacity(spans.len());
        let mut is_placed = vec![false; spans.len()];
        place(roots, &children, &mut is_placed, &mut rows);
        // Spans that are their own ancestors cannot be reached from a root.
        for at in order {
            if is_placed.get(at).expected() == Some(&false) {
                place(vec![(at, true)], &children, &mut is_placed, &mut rows);
            }
        }
        let ends = spans.iter().map(end_of);
        let start_ns = spans.iter().map(|span| span.start_ns).min().unwrap_or(0);
        Self {
            rows,
            own_ns: own_times(spans, &children),
            start_ns,
            end_ns: ends.max().unwrap_or(0),
        }
    }

    /// Returns the time from the first start to the last end, in nanoseconds.
    pub(super) fn duration_ns(&self) -> u64 {
        self.end_ns.saturating_sub(self.start_ns)
    }

    /// Returns the place of a time on the axis.
    pub(super) fn percent(&self, time_ns: u64) -> String {
        let time_ns = time_ns.clamp(self.start_ns, self.end_ns.max(self.start_ns));
        self.width(time_ns - self.start_ns)
    }

    /// Returns the length of a duration on the axis.
    pub(super) fn width(&self, duration_ns: u64) -> String {
        let share = duration_ns as f64 / self.duration_ns().max(1) as f64;
        format!("{:.2}%", share * 100.0)
    }
}

/// Adds the rows of some trees, without recursion: a trace can be a chain of any length.
fn place(
    roots: Vec<(usize, bool)>,
    children: &[Vec<usize>],
    is_placed: &mut [bool],
    rows: &mut Vec<Row>,
) {
    let mut open: Vec<Row> = Vec::new();
    for (span, lacks_parent) in roots {
        open.push(Row {
            span,
            depth: 0,
            lacks_parent,
        });
        while let Some(row) = open.pop() {
            match is_placed.get_mut(row.span).expected() {
                Some(placed) if !*placed => *placed = true,
                _ => continue,
            }
            rows.push(row);
            let own = children.get(row.span).expected().into_iter().flatten();
            open.extend(own.rev().map(|span| Row {
                span: *span,
                depth: row.depth + 1,
                lacks_parent: false,
            }));
        }
    }
}

/// Returns the time of each span that no child covers. Children are in the order of their start.
fn own_times(spans: &[Span], children: &[Vec<usize>]) -> Vec<u64> {
    let own = |(span, children): (&Span, &Vec<usize>)| {
        let end_ns = end_of(span);
        let (mut covered_until, mut covered) = (span.start_ns, 0);
        for child in children
            .iter()
            .filter_map(|child| spans.get(*child).expected())
        {
            let from = child.start_ns.max(covered_until);
            let until = end_of(child).min(end_ns);
            covered += until.saturating_sub(from);
            covered_until = covered_until.max(until);
        }
        span.duration_ns.saturating_sub(covered)
    };
    spans.iter().zip(children).map(own).collect()
}

fn end_of(span: &Span) -> u64 {
    span.start_ns.saturating_add(span.duration_ns)
}
