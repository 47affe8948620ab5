//! `&&` and the structural operators between sets of spans.

use std::ops::Range;

use query_syntax::ast::{Relation, RelationSelection, SpansetOperator};

use super::Groups;
use crate::columns::batch::Batch;
use crate::columns::tree::{TREE_BYTES_PER_SPAN, TraceTree};
use crate::eval::bitmap::Bitmap;

/// Combines two sets of spans, trace by trace.
struct Combiner<'a> {
    batch: &'a Batch<'a>,
    operator: SpansetOperator,
    tree: TraceTree,
    found: Bitmap,
}

/// Combines two sets of spans, separately for each trace or group.
pub(super) fn combine(
    batch: &Batch<'_>,
    operator: SpansetOperator,
    left: &Bitmap,
    right: &Bitmap,
    groups: Option<&Groups>,
) -> Bitmap {
    let mut combiner = Combiner {
        batch,
        operator,
        tree: TraceTree::default(),
        found: Bitmap::new(left.len(), false),
    };
    match groups {
        None => batch
            .traces()
            .for_each(|trace| combiner.combine(trace, left, right)),
        Some(groups) => combiner.combine_groups(left, right, groups),
    }
    combiner.found
}

impl Combiner<'_> {
    /// Combines the spans of each group separately.
    fn combine_groups(&mut self, left: &Bitmap, right: &Bitmap, groups: &Groups) {
        // The spans of one group on both sides. They are empty between groups.
        let mut left_members = Bitmap::new(left.len(), false);
        let mut right_members = left_members.clone();
        for trace in self.batch.traces() {
            let mut members: Vec<(Option<u32>, usize)> = trace
                .clone()
                .filter(|row| left.contains(*row) || right.contains(*row))
                .map(|row| (groups.of_rows.get(row).copied(), row))
                .collect();
            members.sort_unstable();
            for group in members.chunk_by(|(left, _), (right, _)| left == right) {
                if scheduler::checkpoint().is_err() {
                    return;
                }
                for (_, row) in group {
                    if left.contains(*row) {
                        left_members.insert(*row);
                    }
                    if right.contains(*row) {
                        right_members.insert(*row);
                    }
                }
                self.combine(trace.clone(), &left_members, &right_members);
                for (_, row) in group {
                    left_members.remove(*row);
                    right_members.remove(*row);
                }
            }
        }
    }

    fn combine(&mut self, trace: Range<usize>, left: &Bitmap, right: &Bitmap) {
        // A long trace with many groups takes long. The result of a canceled query is discarded.
        if !right.has_any_in(trace.clone())
            || scheduler::reserve(trace.len() * TREE_BYTES_PER_SPAN).is_err()
        {
            return;
        }
        let has_left = left.has_any_in(trace.clone());
        match self.operator {
            // `Or` never gets here: `Spansets::evaluate` unites both sides itself.
            SpansetOperator::And | SpansetOperator::Or => {
                if has_left {
                    self.insert(left.rows_in(trace.clone()));
                    self.insert(right.rows_in(trace));
                }
            }
            SpansetOperator::Structural {
                relation,
                selection,
            } => {
                if has_left {
                    self.relate(trace, left, right, relation, selection);
                } else if selection == RelationSelection::NotRelated {
                    self.insert(right.rows_in(trace));
                }
            }
        }
    }

    fn relate(
        &mut self,
        trace: Range<usize>,
        left: &Bitmap,
        right: &Bitmap,
        relation: Relation,
        selection: RelationSelection,
    ) {
        self.tree.build(self.batch.spans, trace.clone());
        let members = |rows: &Bitmap| {
            trace
                .clone()
                .map(|row| rows.contains(row))
                .collect::<Vec<_>>()
        };
        let (left_members, right_members) = (members(left), members(right));
        let first = trace.start;
        let is_set = |found: &[bool], row: usize| found.get(row - first).copied().unwrap_or(false);

        let related = self.tree.related(relation, &left_members);
        let expected = selection != RelationSelection::NotRelated;
        self.insert(
            right
                .rows_in(trace.clone())
                .filter(|row| is_set(&related, *row) == expected),
        );
        if selection == RelationSelection::BothSides {
            let related = self.tree.related(inverse(relation), &right_members);
            self.insert(left.rows_in(trace).filter(|row| is_set(&related, *row)));
        }
    }

    fn insert(&mut self, rows: impl Iterator<Item = usize>) {
        rows.for_each(|row| self.found.insert(row));
    }
}

fn inverse(relation: Relation) -> Relation {
    match relation {
        Relation::Child => Relation::Parent,
        Relation::Descendant => Relation::Ancestor,
        Relation::Parent => Relation::Child,
        Relation::Ancestor => Relation::Descendant,
        Relation::Sibling => Relation::Sibling,
    }
}
